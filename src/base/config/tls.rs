//! TLS settings: certificate files and client authentication. The sentinel's keys and the server's directives
//! both use the Redis names.

use super::ConfigError;
use super::sentinel::{MasterConfig, SentinelConfig};
use super::tls_rules::{TlsRules, Versions, parse_tls12_suites, parse_tls13_suites};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

pub(super) const PLAINTEXT_WARNING: &str = "tls-allow-plaintext is on: the TLS port also accepts clients without \
                                            encryption or a certificate; turn it off when `vedette rotate \
                                            status` shows no plaintext connection";

/// `tls-auth-clients`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthClients {
    #[default]
    #[serde(alias = "true")]
    Yes,
    /// A client certificate is requested, and verified if presented.
    Optional,
    #[serde(alias = "false")]
    No,
}

impl AuthClients {
    pub(crate) fn name(self) -> &'static str {
        match self {
            AuthClients::Yes => "yes",
            AuthClients::Optional => "optional",
            AuthClients::No => "no",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        [AuthClients::Yes, AuthClients::Optional, AuthClients::No]
            .into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(text))
    }
}

/// `tls-verify-name`: whether a server's certificate must name the server. Its CA is verified in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VerifyName {
    #[default]
    #[serde(alias = "true")]
    Yes,
    /// Verify the name only if the certificate has a subjectAltName.
    Optional,
    /// As in Redis.
    #[serde(alias = "false")]
    No,
}

impl VerifyName {
    pub(crate) fn name(self) -> &'static str {
        match self {
            VerifyName::Yes => "yes",
            VerifyName::Optional => "optional",
            VerifyName::No => "no",
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let all = [VerifyName::Yes, VerifyName::Optional, VerifyName::No];
        let found = all.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| "expected yes, optional or no".to_owned())
    }

    /// A warning if this mode accepts certificates that the default rejects.
    pub(crate) fn warning(self) -> Option<String> {
        let accepted = match self {
            VerifyName::Yes => return None,
            VerifyName::Optional => "a certificate without a subjectAltName",
            VerifyName::No => "every certificate",
        };
        Some(format!(
            "tls-verify-name is {}: {accepted} is verified by its CA alone, as in Redis; yes also requires the server's name",
            self.name()
        ))
    }
}

/// TLS files for accepting connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServerFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// A CA file or a directory of CA files.
    pub ca: Option<PathBuf>,
    pub rules: TlsRules,
}

/// TLS files for outgoing connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientFiles {
    pub ca: PathBuf,
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Name expected in the remote certificate, instead of the dialled host.
    pub server_name: Option<String>,
    pub rules: TlsRules,
}

impl SentinelConfig {
    /// The allowed versions and cipher suites, or the invalid key and the reason.
    fn parse_tls_rules(&self) -> Result<TlsRules, (&'static str, String)> {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        Ok(TlsRules {
            versions: Versions::parse(&text(&self.tls_protocols)).map_err(|why| ("tls-protocols", why))?,
            suites: [
                parse_tls12_suites(&text(&self.tls_ciphers)).map_err(|why| ("tls-ciphers", why))?,
                parse_tls13_suites(&text(&self.tls_ciphersuites)).map_err(|why| ("tls-ciphersuites", why))?,
            ],
            server_chooses: self.tls_prefer_server_ciphers,
        })
    }

    /// `validate` has refused invalid rules.
    fn tls_rules(&self) -> TlsRules {
        self.parse_tls_rules().unwrap_or_default()
    }

    /// The certificate and key for outgoing connections.
    fn tls_identity(&self) -> Option<(PathBuf, PathBuf)> {
        let own = self.tls_client_cert_file.clone().zip(self.tls_client_key_file.clone());
        own.or_else(|| self.tls_cert_file.clone().zip(self.tls_key_file.clone()))
    }

    /// TLS files for the TLS port and HTTPS.
    pub(crate) fn tls_server(&self) -> Option<ServerFiles> {
        let mut rules = self.tls_rules();
        // Peers connect with TLS 1.3 only.
        if self.tls_peers && rules.versions == Versions::Older {
            rules.versions = Versions::All;
        }
        Some(ServerFiles {
            certificate: self.tls_cert_file.clone()?,
            key: self.tls_key_file.clone()?,
            ca: self.tls_ca_cert_file.clone(),
            rules,
        })
    }

    /// TLS files for connections to peers. `None` means plaintext.
    pub(crate) fn tls_to_peers(&self) -> Option<ClientFiles> {
        self.tls_peers.then_some(())?;
        Some(ClientFiles {
            ca: self.tls_ca_cert_file.clone()?,
            identity: self.tls_identity(),
            server_name: self.tls_peer_name.clone(),
            rules: TlsRules { versions: Versions::Newest, ..self.tls_rules() },
        })
    }

    /// TLS files for connections to a group's data servers. `None` means plaintext. A group that is not in
    /// the file follows `tls-replication`.
    pub(crate) fn tls_to_group(&self, name: &str) -> Option<ClientFiles> {
        let group = self.masters.iter().find(|master| master.name == name);
        group.and_then(|group| group.tls).unwrap_or(self.tls_replication).then_some(())?;
        let own = |pick: fn(&MasterConfig) -> &Option<PathBuf>| group.and_then(|group| pick(group).clone());
        let identity = own(|group| &group.tls_cert_file).zip(own(|group| &group.tls_key_file));
        Some(ClientFiles {
            ca: own(|group| &group.tls_ca_cert_file).or_else(|| self.tls_ca_cert_file.clone())?,
            identity: identity.or_else(|| self.tls_identity()),
            server_name: group.and_then(|group| group.tls_server_name.clone()),
            rules: self.tls_rules(),
        })
    }
}

pub(crate) fn validate(config: &SentinelConfig, errors: &mut Vec<ConfigError>) {
    let mut refuse = |key: &str, message: &str| errors.push(ConfigError::key(key, message));
    if config.port == 0 && config.tls_port == 0 {
        refuse("port", "0 disables the plaintext port, so `tls-port` is required; the usual port is 26379");
    }
    if config.port != 0 && config.port == config.tls_port {
        refuse(
            "tls-port",
            "must differ from `port`; use another number, or set `port: 0` to accept TLS only",
        );
    }
    if config.tls_cert_file.is_some() != config.tls_key_file.is_some() {
        refuse(
            "tls-cert-file",
            "a certificate and its key are both required: set tls-cert-file and tls-key-file",
        );
    }
    if config.tls_client_cert_file.is_some() != config.tls_client_key_file.is_some() {
        refuse(
            "tls-client-cert-file",
            "a certificate and its key are both required: set tls-client-cert-file and tls-client-key-file",
        );
    }
    if let Err((key, why)) = config.parse_tls_rules() {
        refuse(key, &why);
    }
    let serves = config.tls_port != 0 || config.tls_http;
    if serves && config.tls_server().is_none() {
        refuse("tls-port", "TLS needs a certificate: set tls-cert-file and tls-key-file");
    }
    if config.tls_port != 0 && config.tls_auth_clients != AuthClients::No && config.tls_ca_cert_file.is_none()
    {
        refuse(
            "tls-auth-clients",
            "a CA is needed to verify client certificates: set tls-ca-cert-file, or `tls-auth-clients: no`",
        );
    }
    if config.tls_peers && config.tls_ca_cert_file.is_none() {
        refuse("tls-peers", "a CA is needed to verify peers: set tls-ca-cert-file");
    }
    if config.tls_peers && config.tls_port == 0 {
        refuse("tls-peers", "peers will connect over TLS, so this sentinel needs a `tls-port`");
    }
    let has_peers = config.peers.len() > 1 || config.joins() || config.founds();
    if config.port == 0
        && config.tls_port != 0
        && !config.tls_peers
        && !config.tls_allow_plaintext
        && has_peers
    {
        refuse(
            "tls-peers",
            "`port: 0` disables the plaintext port that peers connect to: set `tls-peers: yes` on every \
             sentinel, or use a nonzero `port`",
        );
    }
    for (index, master) in config.masters.iter().enumerate() {
        let wants = master.tls.unwrap_or(config.tls_replication);
        if wants && config.tls_to_group(&master.name).is_none() {
            errors.push(ConfigError::key(
                format!("masters[{index}].tls"),
                "a CA is needed to verify the group's servers: set tls-ca-cert-file for the group or globally",
            ));
        }
        if master.tls_cert_file.is_some() != master.tls_key_file.is_some() {
            errors.push(ConfigError::key(
                format!("masters[{index}].tls-cert-file"),
                "a certificate and its key are both required: set tls-cert-file and tls-key-file",
            ));
        }
    }
}
