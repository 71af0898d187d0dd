//! The flags of `vedette migrate`.

use crate::base::model::Address;
use crate::client::SentinelOptions;
use crate::client::data::access::ServerAccessOptions;

#[derive(clap::Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("action").args(["servers", "confirm", "rollback", "cancel"]))]
pub(crate) struct MigrateOptions {
    /// Group name, for example `mymaster`. With no other flag, shows how far its migration is
    pub(super) name: String,
    /// Empty Vedette servers; the first one becomes the master
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    pub(super) servers: Vec<Address>,
    /// Run the compatibility checks, but change nothing
    #[arg(long, requires = "servers")]
    pub(super) dry_run: bool,
    /// Stop after the comparison, with the new servers as replicas
    #[arg(long, requires = "servers")]
    pub(super) no_switch: bool,
    /// Do not read and compare the data before the switchover
    #[arg(long, requires = "servers")]
    pub(super) skip_comparison: bool,
    /// Switch over without asking on a terminal
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Fail if a new server makes no progress for this long
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) link_timeout: u64,
    /// Finish: shut the old servers down and remove them from the group
    #[arg(long)]
    pub(super) confirm: bool,
    /// Switch back to an old server without losing writes; the new servers stay as replicas
    #[arg(long)]
    pub(super) rollback: bool,
    /// Give up while an old server is the master: shut the new servers down and remove them from the group
    #[arg(long)]
    pub(super) cancel: bool,
    /// Print the result as JSON; progress goes to stderr
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    pub(super) sentinel: SentinelOptions,
    #[command(flatten)]
    pub(super) access: ServerAccessOptions,
}
