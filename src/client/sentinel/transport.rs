//! Transport for operator commands: plain TCP, or TLS with the same flags as redis-cli.

use super::defaults::readable;
use crate::base::config::cli::CliConfig;
use crate::base::config::tls::{ClientFiles, VerifyName};
use crate::base::config::tls_rules::TlsRules;
use crate::base::model::{Address, TlsFault};
use crate::client::Failure;
use crate::io::net::blocking::BlockingClient;
use crate::io::net::tls::{ClientPems, Connector, fault_of};
use crate::io::secrets::tls_files;
use std::io::ErrorKind;
use std::path::PathBuf;

#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct TlsOptions {
    /// Connect with TLS
    #[arg(long, global = true, env = "VEDETTE_TLS", value_parser = clap::builder::FalseyValueParser::new())]
    tls: bool,
    /// CA certificate that signed the sentinel's certificate (PEM)
    #[arg(long, global = true, env = "VEDETTE_CACERT", value_name = "FILE", requires = "tls")]
    cacert: Option<PathBuf>,
    /// Client certificate, if the sentinel requires one (PEM)
    #[arg(long, global = true, env = "VEDETTE_CERT", value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key for --cert (PEM)
    #[arg(long, global = true, env = "VEDETTE_KEY", value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Name to expect in the sentinel's certificate, instead of the host connected to
    #[arg(long, global = true, value_name = "NAME", requires = "tls")]
    sni: Option<String>,
    /// Whether to verify the name in the sentinel's certificate: yes, optional (only if it has a
    /// subjectAltName) or no [default: yes]
    #[arg(long, global = true, env = "VEDETTE_TLS_VERIFY_NAME", value_name = "MODE", value_parser = VerifyName::parse)]
    tls_verify_name: Option<VerifyName>,
}

impl TlsOptions {
    /// The flags that give these options.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let values = [
            ("--cacert", path(&self.cacert)),
            ("--cert", path(&self.cert)),
            ("--key", path(&self.key)),
            ("--sni", self.sni.clone()),
            ("--tls-verify-name", self.tls_verify_name.map(|mode| mode.name().to_owned())),
        ];
        let flags = values.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?]));
        self.tls.then(|| "--tls".to_owned()).into_iter().chain(flags.flatten()).collect()
    }

    /// Takes the options that flags and variables leave open from `cli.yaml`.
    pub(super) fn fill_from(&mut self, file: &CliConfig) -> Result<(), Failure> {
        // If the variable is set, clap has already applied it, and `VEDETTE_TLS=0` must win over the file.
        self.tls |= file.tls && std::env::var_os("VEDETTE_TLS").is_none();
        if self.tls { self.fill_files_from(file) } else { Ok(()) }
    }

    fn fill_files_from(&mut self, file: &CliConfig) -> Result<(), Failure> {
        if self.cacert.is_none() {
            self.cacert = readable(&file.cacert)?;
        }
        if self.cert.is_none() {
            (self.cert, self.key) = (readable(&file.cert)?, readable(&file.key)?);
        }
        self.tls_verify_name = self.tls_verify_name.or(file.tls_verify_name);
        Ok(())
    }

    /// The files for TLS connections that `flag` asks for, with or without `--tls`.
    pub(crate) fn into_files(
        mut self,
        flag: &str,
        defaults: Option<&CliConfig>,
    ) -> Result<(ClientFiles, VerifyName), Failure> {
        if let Some(file) = defaults {
            self.fill_files_from(file)?;
        }
        let ca = self.cacert.ok_or_else(|| missing_ca(flag))?;
        let files = ClientFiles {
            ca,
            identity: self.cert.zip(self.key),
            server_name: self.sni,
            rules: TlsRules::default(),
        };
        Ok((files, self.tls_verify_name.unwrap_or_default()))
    }

    /// Returns the TLS connector, or `None` without `--tls`.
    pub(crate) fn connector(&self) -> Result<Option<Connector>, Failure> {
        if self.tls { self.build_connector().map(Some) } else { Ok(None) }
    }

    fn build_connector(&self) -> Result<Connector, Failure> {
        let ca = self.cacert.as_ref().ok_or_else(|| missing_ca("--tls"))?;
        let read = |flag: &str, path: &PathBuf| tls_files::read(flag, path).map_err(Failure::usage);
        let identity = match (&self.cert, &self.key) {
            (Some(certificate), Some(key)) => Some((read("--cert", certificate)?, read("--key", key)?)),
            _ => None,
        };
        let pems = ClientPems { ca: read("--cacert", ca)?, identity, rules: TlsRules::default() };
        Connector::verifying(&pems, self.sni.clone(), self.tls_verify_name.unwrap_or_default())
            .map_err(|error| Failure::usage(format!("TLS: {error}")))
    }

    /// Starts TLS if `--tls` is set.
    pub(super) fn start(&self, client: &mut BlockingClient, to: &Address) -> Result<(), Failure> {
        let Some(connector) = self.connector()? else { return Ok(()) };
        let made = connector.parts(&to.host);
        let (config, name) = made.map_err(|error| Failure::usage(format!("TLS: {error}")))?;
        client.start_tls(config, name).map_err(|error| Failure::new(format!("TLS: {error}")))?;
        // Complete the handshake now, so that its failures are reported as TLS errors.
        client.handshake().map_err(|error| match fault_of(&error) {
            Some(fault) => failure(to, fault),
            None if error.kind() == ErrorKind::UnexpectedEof => failure(to, TlsFault::Broken),
            None if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Failure::new(format!(
                "no TLS session with the sentinel at {to}: it does not answer the handshake; if that is a \
                 plaintext port, omit --tls"
            )),
            None => Failure::new(format!("no TLS session with the sentinel at {to}: {error}")),
        })
    }
}

fn missing_ca(flag: &str) -> Failure {
    Failure::usage(format!("{flag} needs --cacert FILE: the CA that signed the server's certificate"))
}

pub(crate) fn failure(to: &Address, fault: TlsFault) -> Failure {
    let remedy = match fault {
        TlsFault::UnknownCa => "its certificate is not signed by the CA of --cacert",
        TlsFault::WrongName => {
            "its certificate is for another name; specify that name with --sni NAME, or connect using it"
        }
        TlsFault::NoAltName => {
            "its certificate has no subjectAltName; add --tls-verify-name optional to accept it by its CA as redis-cli does, or give its common name with --sni NAME"
        }
        TlsFault::WantsCertificate => "it requires a client certificate: pass --cert FILE and --key FILE",
        TlsFault::OursRefused => "it does not accept the certificate of --cert",
        other => other.sentence(),
    };
    Failure::new(format!("no TLS session with the sentinel at {to}: {remedy}"))
}
