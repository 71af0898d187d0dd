//! `vedette config`: shows and changes the replicated settings, and compares them with configuration files.

mod adopt;
mod apply;
pub(crate) mod change;
mod data;
mod durability;
mod eviction;
mod get;
pub(in crate::cli) mod set;
mod show;
mod unset;

use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::{Failure, SentinelOptions};
use std::path::PathBuf;

#[derive(clap::Args)]
pub(in crate::cli) struct ConfigOptions {
    #[command(subcommand)]
    action: Action,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten, next_help_heading = "Connection options")]
    to: SentinelOptions,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show the replicated settings, and the values of the configuration files where they differ
    Show {
        /// Show only this group or cluster
        name: Option<String>,
        /// Compare with this file instead of the sentinels' own files
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List the settings that differ from the configuration files; exit status 1 if there are any
    Diff {
        /// Compare with this file instead of the sentinels' own files
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Print the value of a replicated setting, or all values of a group or cluster
    Get {
        /// The group or cluster [default: the only one]
        name: Option<String>,
        /// A setting such as quorum or maxmemory [default: all, each after its key]
        #[arg(value_name = "KEY")]
        setting: Option<String>,
    },
    /// Change replicated settings of a group, a cluster or the fleet
    ///
    /// A setting of the data servers, such as maxmemory, applies to all present and future servers of the group or
    /// cluster, and overrides their files.
    #[command(override_usage = "vedette config set [OPTIONS] [NAME] KEY VALUE [KEY VALUE ...]")]
    Set {
        /// The group or cluster; omit it for settings of the fleet [default: the only one]
        #[arg(required_unless_present = "auth_pass_file", allow_negative_numbers = true)]
        name: Option<String>,
        /// KEY VALUE or KEY=VALUE. The times of a group take units, such as 5s
        #[arg(value_name = "SETTING", allow_negative_numbers = true)]
        words: Vec<String>,
        /// Also store the password in this file as the group's password for its data servers
        #[arg(long, value_name = "FILE")]
        auth_pass_file: Option<PathBuf>,
        /// What the name refers to, if a group and a cluster share it
        #[arg(long, value_enum)]
        scope: Option<set::NamedScope>,
        /// Print the changes and whether they would evict keys, but make none
        #[arg(long)]
        dry_run: bool,
    },
    /// Undo `config set`, so that the value of the files, or else the default, applies again
    #[command(override_usage = "vedette config unset [OPTIONS] [NAME] KEY [KEY ...]")]
    Unset {
        /// The group or cluster [default: the only one]
        #[arg(required_unless_present = "keys")]
        name: Option<String>,
        /// Settings such as maxmemory
        #[arg(value_name = "KEY")]
        keys: Vec<String>,
    },
    /// Give all bundled servers of a group or cluster the ACL users of one of them
    Adopt(adopt::Options),
    /// Commit the keys that a configuration file names, and add its groups that are not monitored
    ///
    /// It never changes the address of a master and never removes a group.
    Apply {
        /// A sentinel.yaml or sentinel.conf [default: the sentinels' own files, which must agree]
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Print the changes, but make none
        #[arg(long)]
        dry_run: bool,
        /// Also add the groups that were removed from the fleet but are still in the file
        #[arg(long)]
        restore_removed: bool,
    },
}

pub(in crate::cli) fn run(ConfigOptions { action, json, to }: &ConfigOptions) -> Result<(), Failure> {
    let session = &mut FleetClient::open(to, None, Interrupt::default())?;
    // If the name is left out, clap puts the first key in its place.
    let joined = |name: &Option<String>, rest: &[String]| Vec::from_iter(name.iter().chain(rest).cloned());
    match action {
        Action::Show { name, file } => show::show(session, name.as_deref(), file.as_deref(), *json),
        Action::Diff { file } => show::diff(session, file.as_deref(), *json),
        Action::Get { name, setting } => get::run(session, name.as_deref(), setting.as_deref(), *json),
        Action::Set { name, words, auth_pass_file, scope, dry_run } => {
            let options = set::Options { scope: *scope, dry_run: *dry_run, json: *json };
            set::run(session, &joined(name, words), auth_pass_file.as_deref(), options)
        }
        Action::Unset { name, keys } => unset::run(session, &joined(name, keys), *json),
        Action::Adopt(options) => adopt::run(session, options, to, *json),
        Action::Apply { file, dry_run, restore_removed } => {
            let options =
                apply::Options { dry_run: *dry_run, restore_removed: *restore_removed, json: *json };
            apply::run(session, file.as_deref(), &options)
        }
    }
}
