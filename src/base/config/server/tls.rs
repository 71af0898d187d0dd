//! TLS directives: port, files, protocol versions and cipher suites.

use super::ServerConfig;
use super::directives::{Directive, live, start};
use super::values::{choice, maybe, number, yes_no, yes_no_text};
use crate::base::config::tls::{AuthClients, ClientFiles, ServerFiles, VerifyName};
use crate::base::config::tls_rules::{TlsRules, Versions, parse_tls12_suites, parse_tls13_suites};
use std::path::PathBuf;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TlsConfig {
    pub rules: TlsRules,
    /// The configured text of this and the next two directives, kept for CONFIG GET.
    pub(super) protocols: String,
    tls12_ciphers: String,
    tls13_ciphers: String,
    /// A directory of CA certificates, as an alternative to a single file.
    pub ca_dir: Option<PathBuf>,
    pub(crate) verify_name: VerifyName,
    /// The TLS port also accepts plaintext.
    pub(crate) allow_plaintext: bool,
}

macro_rules! file {
    ($name:literal, $field:ident) => {
        live(
            $name,
            |c| c.$field.as_ref().map_or_else(String::new, |path| path.display().to_string()),
            |c, w| maybe(w).map(|v| c.$field = v.map(PathBuf::from)),
        )
    };
}

fn no_passphrase(args: &[String]) -> Result<(), String> {
    match args.concat().is_empty() {
        true => Ok(()),
        false => {
            Err("keys with a passphrase are not supported; store the key unencrypted, readable only by \
                 this user"
                .into())
        }
    }
}

impl ServerConfig {
    /// The file or directory with the trusted CA certificates.
    fn tls_ca(&self) -> Option<PathBuf> {
        self.tls_ca_cert_file.clone().or_else(|| self.tls.ca_dir.clone())
    }

    /// The configured certificate and key files.
    pub(crate) fn tls_paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [
            &mut self.tls_cert_file,
            &mut self.tls_key_file,
            &mut self.tls_client_cert_file,
            &mut self.tls_client_key_file,
            &mut self.tls_ca_cert_file,
            &mut self.tls.ca_dir,
        ]
        .into_iter()
        .flatten()
    }

    /// TLS files for the TLS port. `None` if the port is disabled.
    pub(crate) fn tls_server(&self) -> Result<Option<ServerFiles>, String> {
        if self.tls_port == 0 {
            return Ok(None);
        }
        if self.port == self.tls_port {
            return Err("tls-port: must differ from port; set `port 0` to accept TLS only".into());
        }
        let (Some(certificate), Some(key)) = (self.tls_cert_file.clone(), self.tls_key_file.clone()) else {
            return Err("tls-port: TLS needs a certificate; set tls-cert-file and tls-key-file".into());
        };
        if self.tls_auth_clients != AuthClients::No && self.tls_ca().is_none() {
            return Err(
                "tls-auth-clients: a CA is needed to verify client certificates; set tls-ca-cert-file, or \
                 tls-auth-clients no"
                    .into(),
            );
        }
        Ok(Some(ServerFiles { certificate, key, ca: self.tls_ca(), rules: self.tls.rules.clone() }))
    }

    /// TLS files for outgoing connections to a master or a MIGRATE target. `None` if neither uses TLS.
    pub(crate) fn tls_dialling(&self) -> Result<Option<ClientFiles>, String> {
        if !self.tls_replication && !self.tls_cluster {
            return Ok(None);
        }
        let Some(ca) = self.tls_ca() else {
            let name = if self.tls_replication {
                "tls-replication: the master"
            } else {
                "tls-cluster: the target of MIGRATE"
            };
            return Err(format!("{name} must be verified against a CA; set tls-ca-cert-file"));
        };
        let own = self.tls_client_cert_file.clone().zip(self.tls_client_key_file.clone());
        let identity = own.or_else(|| self.tls_cert_file.clone().zip(self.tls_key_file.clone()));
        let (server_name, rules) = (self.tls_server_name.clone(), self.tls.rules.clone());
        Ok(Some(ClientFiles { ca, identity, server_name, rules }))
    }
}

pub(super) const ROWS: &[Directive] = &[
    live("tls-port", |c| c.tls_port.to_string(), |c, w| number(w, 0, 65_535).map(|v| c.tls_port = v as u16)),
    file!("tls-cert-file", tls_cert_file),
    file!("tls-key-file", tls_key_file),
    file!("tls-client-cert-file", tls_client_cert_file),
    file!("tls-client-key-file", tls_client_key_file),
    file!("tls-ca-cert-file", tls_ca_cert_file),
    live(
        "tls-ca-cert-dir",
        |c| c.tls.ca_dir.as_ref().map_or_else(String::new, |path| path.display().to_string()),
        |c, w| maybe(w).map(|v| c.tls.ca_dir = v.map(PathBuf::from)),
    ),
    live(
        "tls-auth-clients",
        |c| c.tls_auth_clients.name().to_owned(),
        |c, w| {
            let mode = choice(w, &["no", "yes", "optional"])?;
            c.tls_auth_clients = AuthClients::parse(&mode).unwrap_or_default();
            Ok(())
        },
    ),
    live(
        "tls-replication",
        |c| yes_no_text(c.tls_replication),
        |c, w| yes_no(w).map(|v| c.tls_replication = v),
    ),
    live(
        "tls-allow-plaintext",
        |c| yes_no_text(c.tls.allow_plaintext),
        |c, w| yes_no(w).map(|v| c.tls.allow_plaintext = v),
    ),
    live("tls-cluster", |c| yes_no_text(c.tls_cluster), |c, w| yes_no(w).map(|v| c.tls_cluster = v)),
    start(
        "tls-server-name",
        |c| c.tls_server_name.clone().unwrap_or_default(),
        |c, w| maybe(w).map(|v| c.tls_server_name = v),
    ),
    start(
        "tls-verify-name",
        |c| c.tls.verify_name.name().to_owned(),
        |c, w| VerifyName::parse(&w.join(" ")).map(|v| c.tls.verify_name = v),
    ),
    live(
        "tls-protocols",
        |c| c.tls.protocols.clone(),
        |c, w| {
            let text = w.join(" ");
            c.tls.rules.versions = Versions::parse(&text)?;
            c.tls.protocols = text;
            Ok(())
        },
    ),
    live(
        "tls-ciphers",
        |c| c.tls.tls12_ciphers.clone(),
        |c, w| {
            let text = w.join(" ");
            c.tls.rules.suites[0] = parse_tls12_suites(&text)?;
            c.tls.tls12_ciphers = text;
            Ok(())
        },
    ),
    live(
        "tls-ciphersuites",
        |c| c.tls.tls13_ciphers.clone(),
        |c, w| {
            let text = w.join(" ");
            c.tls.rules.suites[1] = parse_tls13_suites(&text)?;
            c.tls.tls13_ciphers = text;
            Ok(())
        },
    ),
    live(
        "tls-prefer-server-ciphers",
        |c| yes_no_text(c.tls.rules.server_chooses),
        |c, w| yes_no(w).map(|v| c.tls.rules.server_chooses = v),
    ),
    live("tls-key-file-pass", |_| String::new(), |_, w| no_passphrase(w)),
    live("tls-client-key-file-pass", |_| String::new(), |_, w| no_passphrase(w)),
];
