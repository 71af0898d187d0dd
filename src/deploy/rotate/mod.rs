//! `vedette rotate`: changes passwords, certificates and the use of TLS on a serving fleet.
//!
//! A change has three steps: accept the new beside the old, use the new, and stop accepting the old. A step
//! edits only this host's files, and only after every daemon of the fleet has completed the step before it.

mod certificates;
mod fleet;
pub(super) mod logins;
mod passwords;
pub(super) mod revoked;
mod scope;
mod status;
pub(super) mod tls;

use crate::client::data::access::ServerAccessOptions;
use crate::client::{Failure, SentinelOptions, duration, print, print_json};
use crate::deploy::config_files::host::{self, Host};
use crate::deploy::config_files::installed::INSTALLED;
use fleet::{Daemon, Fleet, Kind};
use scope::{Scope, Subject};
use serde::Serialize;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Args, Debug)]
pub(crate) struct RotateOptions {
    #[command(subcommand)]
    action: Action,
    /// Directory with this host's files, as `vedette init` installs them
    #[arg(long, global = true, default_value = INSTALLED, value_name = "DIR")]
    config_dir: PathBuf,
    /// Time to wait until the fleet is ready for the step
    #[arg(long, global = true, default_value_t = 30, value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
    timeout: u64,
    /// Take the step without checking the fleet, for example while a host is down
    #[arg(long, global = true)]
    force: bool,
    /// Accept a certificate that lacks this name of the installed one; may be repeated
    #[arg(long, global = true, value_delimiter = ',', value_name = "NAME")]
    drop_name: Vec<String>,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten, next_help_heading = "Connection options")]
    to: SentinelOptions,
}

#[derive(clap::Subcommand, Debug)]
enum Action {
    /// Show each daemon's passwords and transports, and the clients that still use the old ones
    Status {
        #[command(flatten)]
        servers: ServerAccessOptions,
        // These two replace the global flags, which have no effect here, to keep them out of the help.
        #[arg(id = "force", long = "force", hide = true)]
        _force: bool,
        #[arg(id = "drop_name", long = "drop-name", hide = true, value_delimiter = ',', value_name = "NAME")]
        _drop_name: Vec<String>,
    },
    /// Change the password of the data servers
    #[command(subcommand)]
    DataPassword(passwords::Step),
    /// Change the password of the sentinels
    #[command(subcommand)]
    SentinelPassword(passwords::Step),
    /// Turn on TLS without changing any address
    #[command(subcommand)]
    Tls(tls::Step),
    /// Install a renewed certificate on this host
    Certificate {
        /// This host's `tls` folder from `vedette certs`
        dir: PathBuf,
    },
    /// Replace the certificate authority
    #[command(subcommand)]
    Ca(certificates::CaStep),
}

/// What a step works with.
struct Context {
    host: Host,
    fleet: Fleet,
    scope: Scope,
    /// How long to wait for the fleet. `None` skips the checks.
    timeout: Option<Duration>,
    /// Names that a new certificate may lack.
    dropped_names: Vec<String>,
    config_dir: PathBuf,
    to: SentinelOptions,
}

#[derive(Serialize)]
struct Outcome {
    summary: String,
    /// Units that apply the step only at their next start.
    restart: Vec<String>,
    next: String,
}

impl Outcome {
    fn new(summary: impl Into<String>, next: impl Into<String>) -> Self {
        Outcome { summary: summary.into(), restart: Vec::new(), next: next.into() }
    }
}

impl Context {
    /// `sudo vedette rotate WORDS...` as a line that can be pasted, and that uses the same files and fleet.
    fn command(&self, words: &[&str]) -> String {
        let dir = self.config_dir.to_string_lossy();
        let mut line = vec!["rotate"];
        line.extend(words.iter().copied());
        if self.config_dir != Path::new(INSTALLED) {
            line.extend(["--config-dir", &*dir]);
        }
        format!("sudo {}", self.to.command(&line))
    }

    /// Waits until every daemon in the scope answers through `fleet` and `objection` finds nothing wrong with it.
    /// Returns those daemons, or none if the checks are skipped.
    fn require(
        &self,
        fleet: &Fleet,
        condition: &str,
        objection: impl Fn(&Daemon) -> Option<String>,
    ) -> Result<Vec<Daemon>, Failure> {
        let Some(timeout) = self.timeout else { return Ok(Vec::new()) };
        let started = Instant::now();
        let mut is_announced = false;
        loop {
            let mut survey = fleet.survey(&self.fleet.members()?, &self.scope);
            let mut problems = std::mem::take(&mut survey.problems);
            for daemon in &mut survey.daemons {
                daemon.info.forget_logins(&survey.skipped_groups);
                problems
                    .extend(objection(daemon).map(|why| format!("{} {} {why}", daemon.kind, daemon.address)));
            }
            if problems.is_empty() {
                if let Some(note) = survey.skipped_note() {
                    let _ = writeln!(std::io::stderr(), "{note}");
                }
                return Ok(survey.daemons);
            }
            if started.elapsed() >= timeout {
                return Err(Failure::new(format!(
                    "nothing was changed, because this step has to wait until {condition}:\n  {}",
                    problems.join("\n  ")
                )));
            }
            if !std::mem::replace(&mut is_announced, true) {
                let _ =
                    writeln!(std::io::stderr(), "Waiting up to {} s until {condition}.", timeout.as_secs());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

pub(crate) fn run(options: &RotateOptions) -> Result<(), Failure> {
    let fleet = |servers: &ServerAccessOptions| Fleet::new(&options.to, servers);
    let context = || -> Result<Context, Failure> {
        let host = Host::open(&options.config_dir)?;
        let subject = match options.action {
            Action::DataPassword(_) => Subject::DataPassword,
            Action::SentinelPassword(_) => Subject::SentinelPassword,
            _ => Subject::Tls,
        };
        Ok(Context {
            scope: Scope { subject, data_passwords: passwords::data_fingerprints(&host) },
            host,
            fleet: fleet(&ServerAccessOptions::default())?,
            dropped_names: options.drop_name.clone(),
            config_dir: options.config_dir.clone(),
            to: options.to.clone(),
            timeout: (!options.force).then(|| Duration::from_secs(options.timeout)),
        })
    };
    let outcome = match &options.action {
        Action::Status { servers, .. } => return status::run(&fleet(servers)?, options.json),
        Action::DataPassword(step) => passwords::run(&context()?, Kind::Server, step)?,
        Action::SentinelPassword(step) => passwords::run(&context()?, Kind::Sentinel, step)?,
        Action::Tls(step) => tls::run(&context()?, step)?,
        Action::Certificate { dir } => certificates::renew(&context()?, dir)?,
        Action::Ca(step) => certificates::replace_ca(&context()?, step)?,
    };
    if options.json {
        return print_json(&outcome);
    }
    let restart = match outcome.restart.as_slice() {
        [] => String::new(),
        units => format!("This step needs a restart: sudo systemctl restart {}\n", units.join(" ")),
    };
    print(format!("{}\n{restart}{}\n", outcome.summary, outcome.next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Args;

    #[test]
    fn status_accepts_the_flags_of_the_steps_but_does_not_offer_them() {
        let parse = |line: &str| {
            RotateOptions::augment_args(clap::Command::new("rotate")).try_get_matches_from(line.split(' '))
        };
        let help = |line: &str| parse(line).unwrap_err().to_string();
        for flag in ["--force", "--drop-name"] {
            assert!(!help("rotate status --help").contains(flag), "{flag}");
            assert!(help("rotate certificate --help").contains(flag), "{flag}");
        }
        assert!(parse("rotate status --force --drop-name a,b --timeout 2m").is_ok());
        assert!(parse("rotate --force status").is_ok());
    }
}
