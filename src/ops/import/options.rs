//! The flags of `vedette cluster import`, and the credentials that they name.

use crate::base::config::tls::VerifyName;
use crate::base::model::Address;
use crate::client::data::access::{AccessFlags, ServerAccessOptions};
use crate::client::data::connection::Access;
use crate::client::{Failure, duration};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ImportOptions {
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
    /// Time without a reply after which a server is considered down; a plain number is milliseconds [default: that of the fleet]
    #[arg(long, value_name = "DURATION", value_parser = duration::down_after())]
    pub(super) down_after: Option<u64>,
    /// Undo the import if the new cluster cannot be created within this time after writes were paused
    #[arg(long, default_value_t = 30, value_name = "DURATION", value_parser = duration::seconds(1..=3600))]
    pub(super) max_pause: u64,
    /// Undo the import if a replication link or the old cluster stays down for this long
    #[arg(long, default_value_t = 60, value_name = "DURATION", value_parser = duration::seconds(1..=86_400))]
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

    #[command(flatten)]
    pub(super) server_access: ServerAccessOptions,
}

const SOURCE: &str = "Access to the old cluster";

impl ImportOptions {
    pub(super) fn source_access(&self) -> Result<Arc<Access>, Failure> {
        let flags = AccessFlags {
            prefix: "--source-",
            user: &self.source_user,
            password_file: &self.source_password_file,
            password_variable: "VEDETTE_SOURCE_PASSWORD",
            cacert: &self.source_cacert,
            identity: self.source_cert.as_ref().zip(self.source_key.as_ref()),
            verify_name: self.source_tls_verify_name,
        };
        flags.load()
    }
}
