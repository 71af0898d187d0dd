//! The command line and the output of each command.
//!
//! Results go to stdout and everything else to stderr. An error is one sentence that includes a remedy. The
//! exit status is 0 (success), 1 (the operation failed, or the fleet is unhealthy) or 2 (invalid command line
//! or configuration, including an unknown group, server, sentinel or webhook). `vedette lock` exits with the
//! status of its command.

mod admin;
mod archive;
mod check_aof;
mod cluster;
mod config;
#[cfg(test)]
mod conventions;
mod daemons;
mod help;
mod inspect;
mod lock;
mod man;
#[cfg(test)]
mod reference_pages;
mod small_heap;

use crate::client::{Failure, SentinelOptions, print};
use crate::deploy::config_files::flags::{ProcessOptions, SentinelStart};
use crate::deploy::config_files::{self, fleet_options::FleetOptions};
use crate::deploy::{check, drill, host, init, kubernetes, rotate, up};
use crate::io::process::reload;
use crate::ops::{backup, failover, migrate, restore, verify};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Parser)]
#[command(name = "vedette", version, propagate_version = true, max_term_width = help::WIDTH_MAX)]
#[command(about = "High availability for Redis: Raft-based sentinels and a Redis-compatible data server")]
#[command(after_help = "Try it: vedette up\nOptions of a command: vedette help COMMAND")]
struct Cli {
    #[command(flatten)]
    process: ProcessOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a local fleet (a master, replicas and sentinels as real processes) or cluster, and show it live
    Up(up::UpOptions),
    /// Write a folder per host with configuration, passwords, certificates and an install script
    ///
    /// On the folder of an earlier run, it applies the options that have changed, and keeps all secrets and edits.
    #[command(after_help = "Example: vedette init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --tls")]
    Init(Box<init::InitOptions>),
    /// Internal: the changes that an install script makes to the files of an installed host.
    #[command(hide = true)]
    InitApply(init::installed::ApplyOptions),
    /// Issue or renew the hosts' TLS certificates, and create a CA if there is none
    Certs(init::certs::CertsOptions),
    /// Restart, drain, add, replace or remove a host
    ///
    /// `drain`, `return` and `restart` may start on all hosts at once, which then take turns. Run the others with sudo on
    /// a host of the fleet, next to the folder that `vedette init` wrote. On another machine they use
    /// the settings and secrets in that folder, which lack later edits and rotations.
    Host(host::HostOptions),
    /// Run a data server, configured by a redis.conf or by directives on the command line
    ///
    /// FILE is a redis.conf, or `-` for standard input. Directives are those of Redis: --port 6379 --bind 127.0.0.1 --dir DIR --save "" --replicaof "HOST PORT"
    #[command(override_usage = "vedette server [FILE | -] [--DIRECTIVE VALUE ...]")]
    Server {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        args: Vec<std::ffi::OsString>,
    },
    /// Run a sentinel: it monitors the groups and agrees with its peers on each group's master
    Sentinel {
        #[command(flatten)]
        options: SentinelStart,
    },
    /// Show, add, replace and remove sentinels of a running fleet
    Peer {
        #[command(subcommand)]
        action: admin::peer::PeerAction,
    },
    /// Show and change the replicated settings, and compare them with the configuration files
    Config(config::ConfigOptions),
    /// List, add and remove monitored groups
    Group(admin::group::GroupOptions),
    /// Remove a replica that is gone
    Replica {
        #[command(subcommand)]
        action: admin::replica::ReplicaAction,
    },
    /// Rebuild the fleet from one stopped sentinel, after a majority of the sentinels is permanently lost
    ///
    /// Pass the same file and flags that this sentinel is started with. Groups, settings and incidents are
    /// kept.
    Recover(daemons::recover::RecoverOptions),
    /// Summarize the fleet, then list its problems, groups and sentinels; exit status 1 if it is unhealthy
    Status {
        /// Show only this group or cluster
        name: Option<String>,
        #[command(flatten)]
        to: SentinelOptions,
        /// Print the full status as JSON
        #[arg(long)]
        json: bool,
        /// List every problem and group, with epochs, quorums, offsets, leases and the newest raw events
        #[arg(long, short)]
        verbose: bool,
    },
    /// Show the fleet live; without a terminal, one line per event
    Watch {
        #[command(flatten)]
        to: SentinelOptions,
        /// Print each event as one line of JSON
        #[arg(long)]
        json: bool,
    },
    /// Promote a replica of a group without losing writes, and print the outcome
    Failover(failover::FailoverOptions),
    /// Continue in the standby site after the loss of the main site, and report the writes that may be lost
    Takeover(failover::takeover::TakeoverOptions),
    /// Move a live group from Redis or Valkey onto Vedette's data servers, with a way back
    ///
    /// With --servers it checks compatibility, attaches the new servers as replicas, compares the data and switches over
    /// without losing writes. The old servers then follow the new master until `migrate confirm` or
    /// `migrate rollback`.
    Migrate(Box<migrate::MigrateOptions>),
    /// Take a verified snapshot of a group or cluster from its replicas, or verify a backup
    ///
    /// The backup has every write that was acknowledged before the command began. A group's backup is an RDB file, and
    /// a cluster's is a tar archive with one RDB file for each shard.
    Backup(Box<backup::BackupOptions>),
    /// Record every write in an object store or directory, so that any past second can be restored
    Archive(Box<archive::ArchiveOptions>),
    /// Check that the replicas of a serving group or cluster hold their master's data
    ///
    /// Compares them while writes continue, and names the keys that differ. The exit status is 0 if all are
    /// identical, 1 if any differs, and 3 if the comparison is incomplete.
    Verify(Box<verify::command::VerifyOptions>),
    /// Replace the data of a serving group or cluster from a backup or an archive
    ///
    /// It verifies the backup, checks the servers and asks. Bundled servers then switch to it atomically. On stock
    /// servers it saves the current data, writes the keys through the masters, and rolls back after a failure.
    Restore(Box<restore::RestoreOptions>),
    /// Create, inspect and reshape clusters: shards, slot moves and rebalancing
    Cluster {
        #[command(flatten, next_help_heading = "Connection options")]
        to: SentinelOptions,
        #[command(subcommand)]
        action: cluster::ClusterAction,
    },
    /// List recent failovers, newest first: time, old and new master, outage and data loss
    Incidents {
        /// List only the failovers of this group or cluster
        name: Option<String>,
        #[command(flatten)]
        to: SentinelOptions,
        /// Print the full records as JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the timeline of one failover: observations, deciding sentinels, offsets and data loss
    Incident {
        /// Incident ID from `vedette incidents`, for example `mymaster-17`
        id: String,
        #[command(flatten)]
        to: SentinelOptions,
        /// Print the full record as JSON
        #[arg(long)]
        json: bool,
    },
    /// Show which replica would be promoted if the master failed now, why, and what would block the failover
    Explain {
        /// A group, or a cluster for all its shards [default: the only one]
        name: Option<String>,
        #[command(flatten)]
        to: SentinelOptions,
        /// Show what the loss of this host or zone would do instead; exit status 1 if the fleet would not survive. Repeat it for losses at the same time
        #[arg(long, value_name = "HOST|ZONE")]
        lose: Vec<String>,
        /// Print the explanation as JSON
        #[arg(long)]
        json: bool,
    },
    /// Start maintenance of a group, cluster or replica: no automatic failover and no reconfiguration
    Pause(admin::policy::PauseOptions),
    /// End maintenance
    Resume(admin::policy::ResumeOptions),
    /// Acknowledge a group's failovers or its smaller size, or release a fleet-wide failover hold
    Acknowledge(admin::policy::AcknowledgeOptions),
    /// List, test and re-enable webhooks, and replay failed deliveries
    Webhooks {
        #[command(flatten)]
        to: SentinelOptions,
        #[command(subcommand)]
        action: admin::webhooks::WebhookAction,
    },
    /// Change a password, turn on TLS or renew certificates while the fleet keeps serving
    ///
    /// Run each step on every host before the next step. A step changes only this host, and waits until all daemons
    /// are ready for it.
    Rotate(rotate::RotateOptions),
    /// Hold the feature level so that an upgrade can be undone, then confirm the upgrade
    Upgrade(admin::upgrade::UpgradeOptions),
    /// Run a failover drill on a temporary or live fleet and print a scorecard
    Drill(drill::DrillOptions),
    /// Run a command while holding a lock on a majority of independent servers; like flock(1), for many machines
    Lock(lock::LockOptions),
    /// Internal: ties this process to its parent, then executes the command.
    #[command(hide = true)]
    LockChild {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        args: Vec<std::ffi::OsString>,
    },
    /// Run next to a stock Redis server and pause its writes while it is not confirmed as master
    Agent {
        /// Path of the agent.yaml. Optional if the settings are in VEDETTE_AGENT_* variables
        #[arg(long, short, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Probe a server, sentinel or proxy on this machine; exit status 0 if it is healthy, otherwise 1
    Health(daemons::health::HealthOptions),
    /// Serve a group or cluster at one address, for clients without Sentinel or cluster support
    ///
    /// By default it is a relay for one group, and a failover closes the connections. With --mode transparent, as in
    /// `vedette up --proxy`, connections stay open and it also serves a cluster.
    Proxy(daemons::proxy::ProxyOptions),
    /// Convert a Redis sentinel.conf to a sentinel.yaml, and report what was left out
    Import {
        /// Path of the sentinel.conf; the file is not modified
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        fleet: FleetOptions,
        /// Write to this file instead of stdout, and write passwords to files next to it (mode 0600)
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Print the result as JSON, with the sentinel.yaml as a string
        #[arg(long)]
        json: bool,
    },
    /// Validate sentinel, server and agent files, and report what would fail at start on this host
    ///
    /// A file that an installed systemd unit reads is judged with that unit's user, credentials and
    /// directories. The exit status is 2 if any file has an error; warnings leave it at 0.
    Check(check::CheckOptions),
    /// Check an append-only file offline; with --fix, cut it before its first fault and keep the original
    ///
    /// It checks the format, the command names and the checksums, without running the commands. The exit status is 0
    /// if the file is valid or was repaired, and otherwise 1.
    CheckAof(check_aof::CheckAofOptions),
    /// Internal: what the Helm chart runs in its pods.
    #[command(hide = true)]
    Kubernetes(Box<kubernetes::KubernetesOptions>),
    /// Print shell completions
    Completions { shell: clap_complete::Shell },
    /// Print the manual page (roff)
    Man {
        /// Instead, write the pages of vedette and of every subcommand to this directory
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

pub fn main() -> ExitCode {
    let cli = Cli::from_arg_matches(&help::group_commands(Cli::command()).get_matches())
        .unwrap_or_else(|error| error.format(&mut Cli::command()).exit());
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                // `eprintln!` would panic if the terminal was closed.
                let _ = writeln!(std::io::stderr(), "vedette: {}", failure.message);
            }
            ExitCode::from(failure.status)
        }
    }
}

/// Parses a `vedette ...` line, split as a shell splits it, without running it.
/// Tests use this on the commands that remedies print.
pub fn check_command_line(line: &str) -> Result<(), String> {
    let words = shlex::split(line).ok_or("the line ends inside a quotation or after a backslash")?;
    Cli::try_parse_from(words).map(drop).map_err(|error| error.to_string())
}

fn run(cli: Cli) -> Result<(), Failure> {
    if let Some(parent) = cli.process.parent {
        exit_with_parent(parent)?;
    }
    if matches!(
        cli.command,
        Command::Server { .. } | Command::Sentinel { .. } | Command::Agent { .. } | Command::Proxy(_)
    ) {
        reload::prepare();
    }
    match cli.command {
        Command::Up(options) => up::run(&options),
        Command::Init(options) => init::run(&options),
        Command::InitApply(options) => init::installed::run(&options),
        Command::Certs(options) => init::certs::run(&options),
        Command::Host(options) => host::run(&options),
        Command::Server { args } => daemons::server(&cli.process, &args),
        Command::Sentinel { options } => daemons::sentinel(&cli.process, &options),
        Command::Peer { action } => admin::peer::run(&action),
        Command::Upgrade(options) => admin::upgrade::run(&options),
        Command::Config(options) => config::run(&options),
        Command::Group(options) => admin::group::run(&options),
        Command::Replica { action } => admin::replica::run(&action),
        Command::Recover(options) => daemons::recover::run(&options),
        Command::Status { name, to, json, verbose } => {
            inspect::status::run(&to, name.as_deref(), json, verbose)
        }
        Command::Watch { to, json } => inspect::watch::run(&to, json),
        Command::Failover(options) => failover::run(&options),
        Command::Takeover(options) => failover::takeover::run(&options),
        Command::Migrate(options) => migrate::run(&options),
        Command::Verify(options) => verify::command::run(&options),
        Command::Archive(options) => archive::run(&cli.process, &options),
        Command::Backup(options) => backup::run(&options),
        Command::Restore(options) => restore::run(&options),
        Command::Cluster { to, action } => cluster::run(&to, action),
        Command::Incidents { name, to, json } => inspect::incidents::list(&to, name.as_deref(), json),
        Command::Incident { id, to, json } => inspect::incidents::show(&to, &id, json),
        Command::Explain { name, to, lose, json } if !lose.is_empty() => {
            inspect::forecast::run(&to, name.as_deref(), &lose, json)
        }
        Command::Explain { name, to, json, .. } => inspect::explain::run(&to, name.as_deref(), json),
        Command::Pause(options) => admin::policy::pause(&options),
        Command::Resume(options) => admin::policy::resume(&options),
        Command::Acknowledge(options) => admin::policy::acknowledge(&options),
        Command::Webhooks { to, action } => admin::webhooks::run(&to, &action),
        Command::Rotate(options) => rotate::run(&options),
        Command::Drill(options) => drill::run(&options),
        Command::Lock(options) => lock::run(&options),
        Command::LockChild { args } => Err(lock::child::exec_command(&args)),
        Command::Agent { config } => daemons::agent(&cli.process, config.as_deref()),
        Command::Health(options) => daemons::health::run(&cli.process, &options),
        Command::Proxy(options) => daemons::proxy::run(&cli.process, &options),
        Command::Import { file, fleet, output, json } => {
            config_files::import::run(&file, &fleet, output.as_ref(), json)
        }
        Command::Check(options) => check::run(&options),
        Command::CheckAof(options) => check_aof::run(&options),
        Command::Kubernetes(options) => kubernetes::run(*options, |args| run(Cli::parse_from(args))),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "vedette", &mut script);
            print(&script)
        }
        Command::Man { dir } => man::run(Cli::command(), dir.as_deref()),
    }
}

/// Asks the kernel to kill this process when its parent exits, even by SIGKILL. A parent that has already
/// exited is detected by the changed parent pid.
fn exit_with_parent(parent: i32) -> Result<(), Failure> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .map_err(|error| Failure::new(format!("cannot set the parent-death signal: {error}")))?;
    let now = rustix::process::getppid().map_or(0, |pid| pid.as_raw_nonzero().get());
    if now == parent {
        Ok(())
    } else {
        Err(Failure::new(format!("the parent process {parent} is gone; not starting")))
    }
}
