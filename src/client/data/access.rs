//! The flags that say how to reach data servers, and the credentials that they name.

use super::connection::Access;
use crate::base::config::cli::CliConfig;
use crate::base::config::tls::VerifyName;
use crate::base::config::tls_rules::TlsRules;
use crate::client::sentinel::defaults::readable;
use crate::client::sentinel::read_password;
use crate::client::{Failure, SentinelOptions};
use crate::io::net::tls::{ClientPems, Connector};
use crate::io::secrets::tls_files;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PASSWORD_VARIABLE: &str = "VEDETTE_SERVER_PASSWORD";
const SERVERS: &str = "Access to the data servers that the sentinels monitor";

#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct ServerAccessOptions {
    /// Log in to the data servers as this user
    #[arg(long, value_name = "NAME", help_heading = SERVERS)]
    server_user: Option<String>,
    /// File with the data servers' password; without it, VEDETTE_SERVER_PASSWORD is used if set
    #[arg(long, value_name = "FILE", help_heading = SERVERS)]
    server_password_file: Option<PathBuf>,
    /// Connect to the data servers with TLS
    #[arg(long, requires = "server_cacert", help_heading = SERVERS)]
    server_tls: bool,
    /// CA certificate that signed the data servers' certificates (PEM)
    #[arg(long, value_name = "FILE", requires = "server_tls", help_heading = SERVERS)]
    server_cacert: Option<PathBuf>,
    /// Client certificate, if the data servers require one (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["server_tls", "server_key"], help_heading = SERVERS)]
    server_cert: Option<PathBuf>,
    /// Private key for --server-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "server_cert", help_heading = SERVERS)]
    server_key: Option<PathBuf>,
    /// Whether to verify the name in the data servers' certificates: yes, optional or no [default: yes]
    #[arg(long, value_name = "MODE", requires = "server_tls", value_parser = VerifyName::parse, help_heading = SERVERS)]
    server_tls_verify_name: Option<VerifyName>,
}

/// One group of access flags.
pub(crate) struct AccessFlags<'a> {
    pub(crate) prefix: &'static str,
    pub(crate) user: &'a Option<String>,
    pub(crate) password_file: &'a Option<PathBuf>,
    pub(crate) password_variable: &'static str,
    pub(crate) cacert: &'a Option<PathBuf>,
    pub(crate) identity: Option<(&'a PathBuf, &'a PathBuf)>,
    pub(crate) verify_name: Option<VerifyName>,
}

impl ServerAccessOptions {
    /// Takes what the flags leave open from `cli.yaml`, if it applies to the sentinels `to`.
    pub(crate) fn load(&self, to: &SentinelOptions) -> Result<Arc<Access>, Failure> {
        let mut options = self.clone();
        if let Some(file) = to.defaults()? {
            options.fill_from(file)?;
        }
        options.load_flags()
    }

    fn fill_from(&mut self, file: CliConfig) -> Result<(), Failure> {
        let has_variable = std::env::var_os(PASSWORD_VARIABLE).is_some_and(|password| !password.is_empty());
        if self.server_password_file.is_none() && !has_variable {
            self.server_password_file = readable(&file.server_password_file)?;
        }
        if file.tls && !self.server_tls {
            self.server_cacert = readable(&file.cacert)?;
            (self.server_cert, self.server_key) = (readable(&file.cert)?, readable(&file.key)?);
            self.server_tls_verify_name = file.tls_verify_name;
        }
        self.server_user = self.server_user.take().or(file.server_user);
        Ok(())
    }

    fn load_flags(&self) -> Result<Arc<Access>, Failure> {
        let flags = AccessFlags {
            prefix: "--server-",
            user: &self.server_user,
            password_file: &self.server_password_file,
            password_variable: PASSWORD_VARIABLE,
            cacert: &self.server_cacert,
            identity: self.server_cert.as_ref().zip(self.server_key.as_ref()),
            verify_name: self.server_tls_verify_name,
        };
        flags.load()
    }
}

impl AccessFlags<'_> {
    pub(crate) fn load(&self) -> Result<Arc<Access>, Failure> {
        let prefix = self.prefix;
        let password = match self.password_file {
            Some(file) => Some(read_password(file)?),
            None => std::env::var(self.password_variable).ok().filter(|password| !password.is_empty()),
        };
        if self.user.is_some() && password.is_none() {
            return Err(Failure::usage(format!(
                "{prefix}user needs a password: pass {prefix}password-file FILE or set {}",
                self.password_variable
            )));
        }
        let tls = self.cacert.as_deref().map(|ca| self.connector(ca)).transpose()?.map(Arc::new);
        Ok(Arc::new(Access { user: self.user.clone(), password, tls, flag_prefix: prefix }))
    }

    fn connector(&self, ca: &Path) -> Result<Connector, Failure> {
        let read = |flag: &str, path: &Path| {
            tls_files::read(&format!("{}{flag}", self.prefix), path).map_err(Failure::usage)
        };
        let identity = match self.identity {
            Some((certificate, key)) => Some((read("cert", certificate)?, read("key", key)?)),
            None => None,
        };
        let pems = ClientPems { ca: read("cacert", ca)?, identity, rules: TlsRules::default() };
        Connector::verifying(&pems, None, self.verify_name.unwrap_or_default())
            .map_err(|error| Failure::usage(format!("{}tls: {error}", self.prefix)))
    }
}
