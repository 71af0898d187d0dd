//! `vedette archive run` and `vedette archive forget`.

use crate::archive::io::options::{EncryptionOptions, LocationParser};
use crate::archive::io::run::{self as archiver, Sentinels, Settings};
use crate::archive::io::store::{Location, Store};
use crate::base::model::status::{GroupStatus, Status};
use crate::base::resp::{RedisError, Reply};
use crate::cli::small_heap;
use crate::client::data::access::ServerAccessOptions;
use crate::client::dataset::Dataset;
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::sentinel::read_password;
use crate::client::{Failure, SentinelOptions, duration, print};
use crate::deploy::config_files::flags::ProcessOptions;
use crate::io::process::logging::{self, LogLevel};
use crate::io::process::systemd::Notifier;
use std::ops::RangeInclusive;
use std::time::Duration;

const PERIOD_MAX: Duration = Duration::from_secs(36_500 * 86_400);
/// The sentinels report an archive as late after 30 s.
const UPLOAD_PERIODS: RangeInclusive<Duration> = Duration::from_millis(800)..=Duration::from_secs(20);

#[derive(clap::Args)]
pub(crate) struct RunOptions {
    /// Name of a group or cluster
    name: String,
    /// Where to store the archive: s3://BUCKET/PREFIX, file:///PATH or the path of a directory
    #[arg(long, value_name = "URL", value_parser = LocationParser)]
    to: Location,
    /// Time between snapshots; a restore replays the writes since the last one
    #[arg(long, value_name = "DURATION", default_value = "6h", value_parser = period)]
    snapshot_every: Duration,
    /// Keep every moment of this period restorable, and delete what is older; the longest of all archivers applies
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = retention)]
    retain: Retention,
    /// A name for archivers that share their options but change host names, as containers do [default: the host name]
    #[arg(long, value_name = "NAME", env = "VEDETTE_DEPLOYMENT", value_parser = deployment)]
    deployment: Option<String>,
    /// Store new writes this often, up to 20s: fewer requests, but more is lost with all machines [default: 800ms]
    #[arg(long, value_name = "DURATION", value_parser = upload_period)]
    upload_every: Option<Duration>,
    #[command(flatten)]
    encryption: EncryptionOptions,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    sentinel: SentinelOptions,
    #[command(flatten)]
    access: ServerAccessOptions,
}

#[derive(clap::Args)]
pub(crate) struct ForgetOptions {
    /// Name of a group or cluster
    name: String,
    /// Forget only this destination
    #[arg(long, value_name = "URL", value_parser = LocationParser)]
    to: Option<Location>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    sentinel: SentinelOptions,
}

#[derive(Clone)]
struct Retention {
    period: Duration,
    warning: Option<String>,
}

/// In other backup tools, `m` means months.
fn retention(text: &str) -> Result<Retention, &'static str> {
    let period = period(text)?;
    let warning = text.strip_suffix('m').map(|count| {
        let seconds = period.as_secs();
        format!(
            "--retain {text} means {count} minutes, not months; give months in days, such as 180d, or confirm with \
             {seconds}s"
        )
    });
    Ok(Retention { period, warning })
}

/// The limit keeps the name of the policy object within that of a file name.
fn deployment(text: &str) -> Result<String, &'static str> {
    if (1..=63).contains(&text.len()) { Ok(text.to_owned()) } else { Err("expected a name of 1 to 63 bytes") }
}

/// The unit is required, because `--retain 7` would otherwise delete all but the last 7 seconds.
fn period(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text)
        .filter(|period| {
            text.ends_with(char::is_alphabetic) && (Duration::from_secs(1)..=PERIOD_MAX).contains(period)
        })
        .ok_or("expected a duration with a unit, from 1s to 36500d, such as 30m, 6h or 7d")
}

fn upload_period(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text)
        .filter(|period| text.ends_with(char::is_alphabetic) && UPLOAD_PERIODS.contains(period))
        .ok_or("expected a duration with a unit, from 800ms to 20s")
}

pub(crate) fn run(process: &ProcessOptions, options: &RunOptions) -> Result<(), Failure> {
    small_heap::ensure();
    let (access, sentinel) = (options.access.clone(), options.sentinel.clone());
    let settings = Settings {
        name: options.name.clone(),
        store: Store::open(&options.to).map_err(|error| Failure::usage(error.to_string()))?,
        recipients: options.encryption.recipients().map_err(Failure::usage)?,
        access: options.access.load(&options.sentinel)?,
        reload_access: Box::new(move || access.load(&sentinel).ok()),
        snapshot_every: options.snapshot_every,
        retain: options.retain.period,
        deployment: options.deployment.clone(),
        warning: options.retain.warning.clone(),
        upload_every: options.upload_every,
    };
    let target = options.sentinel.resolve()?;
    // The archiver waits for its sentinels, which would hide a wrong path.
    target.password_file.as_deref().map(read_password).transpose()?;
    let mut sentinels = FleetClient::new(target);
    // A service manager, a container or `vedette up` may start the archiver before its cluster is created.
    if !(Notifier::from_environment().is_heard() || std::process::id() == 1 || process.parent.is_some()) {
        check_name(&mut sentinels, &options.name)?;
    }
    let interrupt = Interrupt::listen()?;
    let level = process.log_level.unwrap_or(LogLevel(slog::Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    archiver::run(settings, sentinels, &logger, || interrupt.is_set()).map_err(|error| {
        slog::crit!(logger, "{error}");
        Failure::silent(1)
    })
}

/// Fails only if a working fleet does not know the name.
fn check_name(session: &mut FleetClient, name: &str) -> Result<(), Failure> {
    match session.status_once() {
        Ok(status) if status.fresh && !status.groups.is_empty() => {
            Dataset::find(&status, Some(name)).map(drop)
        }
        _ => Ok(()),
    }
}

pub(crate) fn forget(options: &ForgetOptions) -> Result<(), Failure> {
    let destination = options.to.as_ref().map(archiver::destination);
    let mut args = vec!["SENTINEL", "ARCHIVE", "FORGET", &options.name];
    args.extend(destination.as_deref());
    let mut session = FleetClient::open(&options.sentinel, None, Interrupt::default())?;
    // The name is checked last, because an archive can outlast its group.
    if let Err(failure) = session.request_once(&args) {
        return check_name(&mut session, &options.name).and(Err(failure));
    }
    if options.json {
        return print(format!(
            "{:#}\n",
            serde_json::json!({"name": options.name, "destination": destination})
        ));
    }
    let place = destination.map(|url| format!(" in {url}")).unwrap_or_default();
    print(format!(
        "The sentinels no longer expect an archive of {}{place}. No object was deleted.\n",
        options.name
    ))
}

impl Sentinels for FleetClient {
    fn find(&mut self, name: &str) -> Result<(Status, Vec<GroupStatus>), String> {
        let status = self.status_once().map_err(|failure| failure.message)?;
        if !status.fresh {
            // It may name a master that has been replaced.
            return Err("no sentinel with quorum contact answers".to_owned());
        }
        let dataset = Dataset::find(&status, Some(name)).map_err(|failure| failure.message)?;
        Ok((status, dataset.shards.into_iter().map(|shard| shard.group).collect()))
    }

    fn call(&mut self, args: &[&str]) -> Result<Reply, String> {
        let mut attempt = || {
            self.with_client(|client| match client.call_raw(args)? {
                Reply::Error(error) if RedisError::of(&error) == RedisError::NoQuorum => {
                    Err(Failure::new(error))
                }
                reply => Ok(reply),
            })
        };
        // The loss of one sentinel must not make a standby active.
        match attempt().or_else(|_| attempt()).map_err(|failure| failure.message)? {
            Reply::Error(error) => Err(error),
            reply => Ok(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Args;

    /// Whichever archiver is active stores and deletes for all, so each option needs a decision about a difference.
    #[test]
    fn every_option_is_local_or_belongs_to_the_archive() {
        // `Policy` carries these, and the tests of `real_processes::archive::policy` give archivers different ones.
        let of_the_archive = ["retain", "encrypt_to", "recipients_file"];
        // No value of these makes a moment unrestorable, or exposes data.
        let local = ["name", "to", "deployment", "snapshot_every", "upload_every"];
        let ids = |command: clap::Command| {
            Vec::from_iter(command.get_arguments().map(|it| it.get_id().to_string()))
        };
        let logins = [
            ids(SentinelOptions::augment_args(clap::Command::new("sentinels"))),
            ids(ServerAccessOptions::augment_args(clap::Command::new("servers"))),
        ];
        let mut options = ids(RunOptions::augment_args(clap::Command::new("run")));
        options.retain(|id| !logins.iter().any(|ids| ids.contains(id)));
        let mut decided = [&of_the_archive[..], &local].concat();
        options.sort();
        decided.sort_unstable();
        assert_eq!(options, decided);
    }

    #[test]
    fn only_a_retention_in_minutes_is_a_warning() {
        let warning = |text| retention(text).unwrap().warning;
        assert!(warning("6m").unwrap().starts_with("--retain 6m means 6 minutes, not months"));
        assert_eq!(["360s", "6000ms", "180d"].map(warning), [None, None, None]);
    }
}
