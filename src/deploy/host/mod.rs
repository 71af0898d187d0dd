//! `vedette host`: adds, replaces and removes the hosts of a fleet that `vedette init` installed, and lets the hosts
//! of any fleet take turns for a restart.
//!
//! `add` and `replace` only write the new host's folder. Its `install` script runs `join`, which changes the fleet.
//! Each change is derived from the fleet's current state, so an interrupted command can be repeated.

mod drain;
mod files;
mod fleet;
mod join;
mod machine;
mod placement;
mod prepare;
mod retire;
mod revoked_users;
mod server_settings;
mod source;
mod switchover;
mod turn;
mod units;
mod voters;
mod zones;

use super::init::DEFAULT_DIR;
use super::init::host::Host;
use crate::base::stdx::text::{shell_line, shell_word};
use crate::client::{Failure, duration};
use std::path::{Path, PathBuf};

#[derive(clap::Args, Debug)]
pub(crate) struct HostOptions {
    #[command(subcommand)]
    action: Action,
    /// Folder that `vedette init` wrote
    #[arg(long, global = true, default_value = DEFAULT_DIR)]
    dir: PathBuf,
    /// This machine's installed files, which have the current settings and secrets; if it is no host, DIR is used
    #[arg(long, global = true, default_value = source::INSTALLED, value_name = "DIR")]
    config_dir: PathBuf,
    /// Time to wait for each step; a running sync does not count
    #[arg(long, global = true, default_value_t = 120, value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
    timeout: u64,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand, Debug)]
enum Action {
    /// Wait for this host's turn, move its masters elsewhere, and start its maintenance
    Drain(drain::TurnOptions),
    /// Wait until this host is in sync, and end its maintenance
    Return(drain::ReturnOptions),
    /// Drain this host, restart its units, and return it
    Restart(drain::TurnOptions),
    /// Write the folder of a further host, with a sentinel and replicas
    Add {
        /// Name or IP address of the new host
        host: Host,
        /// Groups or shards that get a replica [default: the smallest, as many as the busiest host has]
        #[arg(long, value_delimiter = ',', value_name = "NAME,...", conflicts_with = "witness")]
        groups: Vec<String>,
        #[command(flatten)]
        role: zones::Role,
        #[command(flatten)]
        tls: files::TlsOptions,
    },
    /// Write the folder of a host that takes over from another, which may be running or lost
    Replace {
        /// The host to retire
        old: Host,
        /// The new host; without it, OLD is rebuilt at the same address
        new: Option<Host>,
        #[command(flatten)]
        role: zones::Role,
        #[command(flatten)]
        tls: files::TlsOptions,
    },
    /// Move a host's masters and vote elsewhere, stop its data servers, and remove it from the fleet
    Remove {
        /// The host to retire, which may be running or lost
        host: Host,
        /// Allow that only two sentinels, or two servers of a group, are left, or fewer in a standby site
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Internal: the changes that a new host's install script makes to the fleet.
    #[command(hide = true)]
    Join(join::JoinOptions),
}

impl HostOptions {
    /// `vedette host WORDS...` as a line that can be pasted, and that uses the same folders.
    fn command(&self, words: &[&str]) -> String {
        let mut line = shell_line(["vedette", "host"].iter().chain(words));
        for (flag, path, default) in
            [("--dir", &self.dir, DEFAULT_DIR), ("--config-dir", &self.config_dir, source::INSTALLED)]
        {
            if path != Path::new(default) {
                line.push_str(&format!(" {flag} {}", shell_word(&path.to_string_lossy())));
            }
        }
        line
    }
}

pub(crate) fn run(options: &HostOptions) -> Result<(), Failure> {
    match &options.action {
        Action::Drain(turn) => drain::drain(options, turn),
        Action::Return(asked) => drain::give_back(options, asked),
        Action::Restart(turn) => drain::restart(options, turn),
        Action::Add { host, groups, role, tls } => prepare::add(options, host, groups, role, tls),
        Action::Replace { old, new, role, tls } => {
            prepare::replace(options, old, new.as_ref().unwrap_or(old), role, tls)
        }
        Action::Remove { host, force, yes } => retire::run(options, host, *force, *yes),
        Action::Join(join) => join::run(options, join),
    }
}
