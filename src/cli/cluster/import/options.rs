//! The flags of `vedette cluster import`, and the credentials that they name.

use super::connection::Access;
use crate::cli::Failure;
use crate::cli::connection::read_password;
use crate::config::tls::VerifyName;
use crate::config::tls_rules::TlsRules;
use crate::daemon::secrets::tls_files;
use crate::model::Address;
use crate::net::tls::{ClientPems, Connector};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct ImportOptions {
    /// Address of any node of the Redis or Valkey cluster
    #[arg(value_name = "SEED")]
    pub(super) seed: Address,
    /// Name of the new cluster
    #[arg(long, value_name = "NAME")]
    pub(super) name: String,
    /// Empty Vedette servers with cluster-enabled yes: one for each old master, and the rest as replicas
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT,...")]
    pub(super) servers: Vec<Address>,
    /// Sentinels that must agree that a master is down [default: a majority]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) quorum: Option<u16>,
    /// Time without a reply after which a server is considered down [default: that of the fleet]
    #[arg(long, value_name = "MILLISECONDS", value_parser = crate::cli::drill::down_after())]
    pub(super) down_after: Option<u64>,
    /// Undo the import if the new cluster cannot be created within this time after writes were paused
    #[arg(long, default_value_t = 30, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(super) max_pause: u64,
    /// Undo the import if a replication link or the old cluster stays down for this long
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) link_timeout: u64,
    /// Shut the old cluster down after the cutover, instead of leaving it paused
    #[arg(long)]
    pub(super) stop_source: bool,
    /// Run the checks and print the plan, but change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Cut over as soon as the data is copied, without asking on a terminal
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Print the result as JSON; progress goes to stderr
    #[arg(long)]
    pub(super) json: bool,

    /// Log in to the old cluster as this user
    #[arg(long, value_name = "NAME", help_heading = SOURCE)]
    source_user: Option<String>,
    /// File with the old cluster's password; without it, VEDETTE_SOURCE_PASSWORD is used if set
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    source_password_file: Option<PathBuf>,
    /// Connect to the old cluster with TLS
    #[arg(long, requires = "source_cacert", help_heading = SOURCE)]
    source_tls: bool,
    /// CA certificate that signed the old nodes' certificates (PEM)
    #[arg(long, value_name = "FILE", requires = "source_tls", help_heading = SOURCE)]
    source_cacert: Option<PathBuf>,
    /// Client certificate, if the old nodes require one (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["source_tls", "source_key"], help_heading = SOURCE)]
    source_cert: Option<PathBuf>,
    /// Private key for --source-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "source_cert", help_heading = SOURCE)]
    source_key: Option<PathBuf>,
    /// Whether to verify the name in the old nodes' certificates: yes, optional or no [default: yes]
    #[arg(long, value_name = "MODE", requires = "source_tls", value_parser = VerifyName::parse, help_heading = SOURCE)]
    source_tls_verify_name: Option<VerifyName>,

    /// Log in to the new servers as this user; the sentinels get the same login
    #[arg(long, value_name = "NAME", help_heading = SERVERS)]
    server_user: Option<String>,
    /// File with the new servers' password; without it, VEDETTE_SERVER_PASSWORD is used if set
    #[arg(long, value_name = "FILE", help_heading = SERVERS)]
    server_password_file: Option<PathBuf>,
    /// Connect to the new servers with TLS
    #[arg(long, requires = "server_cacert", help_heading = SERVERS)]
    server_tls: bool,
    /// CA certificate that signed the new servers' certificates (PEM)
    #[arg(long, value_name = "FILE", requires = "server_tls", help_heading = SERVERS)]
    server_cacert: Option<PathBuf>,
    /// Client certificate, if the new servers require one (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["server_tls", "server_key"], help_heading = SERVERS)]
    server_cert: Option<PathBuf>,
    /// Private key for --server-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "server_cert", help_heading = SERVERS)]
    server_key: Option<PathBuf>,
    /// Whether to verify the name in the new servers' certificates: yes, optional or no [default: yes]
    #[arg(long, value_name = "MODE", requires = "server_tls", value_parser = VerifyName::parse, help_heading = SERVERS)]
    server_tls_verify_name: Option<VerifyName>,
}

const SOURCE: &str = "Access to the old cluster";
const SERVERS: &str = "Access to the new servers";

/// One group of access flags.
struct AccessFlags<'a> {
    prefix: &'static str,
    user: &'a Option<String>,
    password_file: &'a Option<PathBuf>,
    password_variable: &'static str,
    cacert: &'a Option<PathBuf>,
    identity: Option<(&'a PathBuf, &'a PathBuf)>,
    verify_name: Option<VerifyName>,
}

impl ImportOptions {
    pub(super) fn source_access(&self, runtime: &Handle) -> Result<Arc<Access>, Failure> {
        let flags = AccessFlags {
            prefix: "--source-",
            user: &self.source_user,
            password_file: &self.source_password_file,
            password_variable: "VEDETTE_SOURCE_PASSWORD",
            cacert: &self.source_cacert,
            identity: self.source_cert.as_ref().zip(self.source_key.as_ref()),
            verify_name: self.source_tls_verify_name,
        };
        flags.load(runtime)
    }

    pub(super) fn server_access(&self, runtime: &Handle) -> Result<Arc<Access>, Failure> {
        let flags = AccessFlags {
            prefix: "--server-",
            user: &self.server_user,
            password_file: &self.server_password_file,
            password_variable: "VEDETTE_SERVER_PASSWORD",
            cacert: &self.server_cacert,
            identity: self.server_cert.as_ref().zip(self.server_key.as_ref()),
            verify_name: self.server_tls_verify_name,
        };
        flags.load(runtime)
    }
}

impl AccessFlags<'_> {
    fn load(&self, runtime: &Handle) -> Result<Arc<Access>, Failure> {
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
        Ok(Arc::new(Access {
            user: self.user.clone(),
            password,
            tls,
            flag_prefix: prefix,
            runtime: runtime.clone(),
        }))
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
