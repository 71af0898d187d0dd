//! `vedette archive drill`: restores an archive into a temporary fleet and compares the data.
//!
//! The moment is replayed once, into a file, because the latest state changes while an archiver runs. That file
//! is given to `vedette restore`, and compared with a backup of the restored fleet.

use super::fleet::{Fleet, FleetDir, TRIES, ready};
use super::{could_not_run, report};
use crate::archive::io::options::{IdentityOptions, LocationParser};
use crate::archive::io::read::{Moment, Source};
use crate::archive::io::store::{Location, Store};
use crate::archive::moment::{AT_HELP, At};
use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::model::drill::Verdict;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::client::output::summary::counted;
use crate::client::progress::{Progress, note, warn};
use crate::client::{Failure, duration, print, print_json};
use crate::data::backup::{self, DataDigest, Snapshot};
use crate::deploy::local_fleet::plan::{self, CLUSTER, ClusterSpec, FleetSpec, GROUP, Plan};
use crate::deploy::secret::random_secret;
use crate::io::disk::atomic_file;
use crate::io::net::clock::now_ms;
use crate::io::process::shutdown::Shutdown;
use crate::ops::drill::run::DrillTarget;
use crate::ops::drill::scoring::archive::ArchiveRecord;
use indicatif::BinaryBytes;
use std::cell::Cell;
use std::fs::{self, File, Permissions};
use std::io::{BufWriter, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;

const REPLAYED_FILE: &str = "archive.rdb";
const RESTORED_FILE: &str = "restored.backup";
const PASSWORD_FILE: &str = "fleet.pass";
const SHARDS_MAX: u8 = 32;
/// Long, because a failover on a machine that is busy with the restore says nothing about the archive.
const DOWN_AFTER_MS: u64 = 10_000;

#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Exit status: 0 if the drill passed, 1 if a check failed or an objective was missed, 2 if it could not be run"
)]
pub(crate) struct Args {
    /// The archive: s3://BUCKET/PREFIX or file:///PATH
    #[arg(value_name = "URL", value_parser = LocationParser)]
    url: Location,
    /// The group or cluster, if the archive has several
    #[arg(long, visible_alias = "archive-name")]
    name: Option<String>,
    #[arg(long, value_name = "MOMENT", help = AT_HELP)]
    at: Option<At>,
    #[command(flatten)]
    identity: IdentityOptions,
    /// Restore into a cluster with this many shards [default: as archived]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(SHARDS_MAX)))]
    shards: Option<u8>,
    /// Keep the temporary fleet's data and logs under DIR; by default they are removed at the end
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Port of the temporary fleet's first server [default: a free port]
    #[arg(long, value_name = "PORT", value_parser = super::port_base())]
    port_base: Option<u16>,
    /// The highest acceptable age of the restored data, such as 1m
    #[arg(long, value_name = "DURATION", value_parser = objective_ms)]
    slo_age: Option<u64>,
    /// The longest acceptable time to replay and restore, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = objective_ms)]
    slo_restore: Option<u64>,
    /// Print the scorecard as JSON; progress goes to stderr
    #[arg(long)]
    json: bool,
    /// Also write the scorecard as JUnit XML, for CI
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Also write the scorecard as one self-contained HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

fn objective_ms(text: &str) -> Result<u64, &'static str> {
    duration::parse(text)
        .map(|limit| limit.as_millis() as u64)
        .ok_or("expected a duration such as 30s or 10m")
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    report::check_writable([&args.junit, &args.html])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(run_and_clean_up(args));
    // After a signal, a thread may still be waiting for the store.
    runtime.shutdown_background();
    let (record, abort_reason) = outcome.map_err(could_not_run)?;
    let card = record.evaluate(abort_reason);
    report::write_file(args.junit.as_deref(), || card.junit())?;
    report::write_file(args.html.as_deref(), || card.html())?;
    // An array, as `vedette drill --json` prints.
    if args.json { print_json(&[&card]) } else { print(format!("\n{}", card.text())) }?;
    match card.verdict {
        Verdict::Passed => Ok(()),
        Verdict::Failed | Verdict::SloMissed => Err(Failure::silent(1)),
        Verdict::Aborted => Err(Failure::silent(2)),
    }
}

/// Also returns why the drill was aborted, if it was.
async fn run_and_clean_up(args: &Args) -> Result<(ArchiveRecord, Option<String>), Failure> {
    let mut shutdown = Shutdown::on_signals_and_hangup()?;
    let started_ms = now_ms();
    let fleet_dir = FleetDir::make(args.dir.as_deref(), &format!("archive-{started_ms}"))?;
    let record = ArchiveRecord {
        url: args.url.to_string(),
        started_ms,
        slo_age_ms: args.slo_age,
        slo_restore_ms: args.slo_restore,
        ..ArchiveRecord::default()
    };
    let mut drill = Drill { args, dir: &fleet_dir.dir, record, fleet: None };
    let result = tokio::select! {
        result = drill.run() => result,
        signal = shutdown.requested() => Err(Stop::Aborted(format!("interrupted by {signal}"))),
    };
    let has_logs = drill.fleet.is_some();
    drill.stop_fleet().await;
    fleet_dir.clean_up(result.is_ok() || !has_logs);
    let mut record = ArchiveRecord { ended_ms: now_ms(), ..drill.record };
    match result {
        Ok(()) => {}
        Err(Stop::Failed { check, detail }) => record.check(check, false, detail),
        Err(Stop::Aborted(reason)) => return Ok((record, Some(reason))),
    }
    Ok((record, None))
}

/// Why a drill ends early.
enum Stop {
    Failed {
        check: &'static str,
        detail: String,
    },
    /// For a reason that says nothing about the archive.
    Aborted(String),
}

impl Stop {
    fn failed(check: &'static str, error: impl ToString) -> Stop {
        Stop::Failed { check, detail: error.to_string() }
    }

    fn aborted(error: impl ToString) -> Stop {
        Stop::Aborted(error.to_string())
    }
}

struct Drill<'a> {
    args: &'a Args,
    dir: &'a Path,
    record: ArchiveRecord,
    /// Kept here, so that it is stopped in order even if `run` is cancelled.
    fleet: Option<Fleet>,
}

impl Drill<'_> {
    async fn run(&mut self) -> Result<(), Stop> {
        // The files hold decrypted production data.
        fs::set_permissions(self.dir, Permissions::from_mode(0o700)).map_err(Stop::aborted)?;
        let began = Instant::now();
        let moment = self.find_moment().await?;
        let archived_shards = moment.shards().clamp(1, SHARDS_MAX.into()) as u8;
        self.record.shards = self.args.shards.or(moment.is_cluster().then_some(archived_shards));
        let snapshot = self.replay(moment).await?;
        let replay_time = began.elapsed();

        let databases = snapshot.keys_by_db.keys().next_back().map_or(1, |last| last + 1);
        let sentinel = self.start_fleet(databases).await?;
        let name = if self.record.shards.is_some() { CLUSTER } else { GROUP };
        self.restore(name, &sentinel, replay_time).await?;
        self.compare(name, &sentinel).await
    }

    async fn find_moment(&mut self) -> Result<Moment, Stop> {
        let args = self.args.clone();
        let (name, moment) = blocking(move || {
            let identities = args.identity.identities().map_err(Stop::Aborted)?;
            let store = Store::open(&args.url).map_err(Stop::aborted)?;
            let archive = Source::open(store, identities, args.name.as_deref()).map_err(Stop::aborted)?;
            match archive.moment(&args.at.unwrap_or_default()) {
                Ok(moment) => Ok((archive.name().to_owned(), moment)),
                Err(error) if error.is_usage() => Err(Stop::aborted(error)),
                Err(error) => Err(Stop::failed("replay", error)),
            }
        })
        .await?;
        moment.warnings().iter().for_each(|warning| warn(warning));
        self.record.group = Some(name);
        self.record.moment = Some(rfc3339(Wall(moment.unix_ms())));
        self.record.age_ms = Some(self.record.started_ms.saturating_sub(moment.complete_until_ms()));
        Ok(moment)
    }

    async fn replay(&mut self, moment: Moment) -> Result<Snapshot, Stop> {
        note(&format!("replaying {}", moment.describe()));
        let (path, stored_bytes) = (self.dir.join(REPLAYED_FILE), moment.stored_bytes());
        let mut file = BufWriter::new(File::create(&path).map_err(Stop::aborted)?);
        let snapshot = blocking(move || {
            let (bar, shown) = (Progress::of_bytes("replaying", Some(stored_bytes)), Cell::new(0));
            let mut rdb = moment.rdb(None, move |done| bar.advance(done.saturating_sub(shown.replace(done))));
            backup::copy_snapshot(&mut rdb, None, &mut file, || {}).map_err(|error| match error {
                backup::BackupError::Write(error) => Stop::Aborted(format!(
                    "cannot write {}: {error}; set TMPDIR to another disk",
                    path.display()
                )),
                // The stream repeats its own error, which names the object.
                error => Stop::failed(
                    "replay",
                    rdb.read(&mut [0]).map_or_else(|cause| cause.to_string(), |_| error.to_string()),
                ),
            })
        })
        .await?;
        self.record.check("replay", true, format!("{} of objects are intact", BinaryBytes(stored_bytes)));
        Ok(snapshot)
    }

    /// Returns the sentinel's address.
    async fn start_fleet(&mut self, databases: u64) -> Result<Address, Stop> {
        note("starting a temporary fleet");
        let mut reason = String::new();
        for attempt in 1..=TRIES {
            self.stop_fleet().await;
            match self.try_start_fleet(&self.dir.join(format!("fleet-{attempt}")), databases).await {
                Ok(sentinel) => return Ok(sentinel),
                Err(failure) => reason = failure.message,
            }
        }
        Err(Stop::Aborted(reason))
    }

    async fn try_start_fleet(&mut self, dir: &Path, databases: u64) -> Result<Address, Failure> {
        // Without replicas, the machine needs memory for only one copy of the data.
        let spec = FleetSpec {
            port_base: self.args.port_base.unwrap_or_else(|| fastrand::u16(10_000..30_000)),
            replicas: 0,
            sentinels: 1,
            down_after_ms: DOWN_AFTER_MS,
            durability: Default::default(),
            cluster: self.record.shards.map(|shards| ClusterSpec { shards, spare_shards: 0 }),
        };
        let (mut plan, _) = Plan::choose(spec, plan::is_free)?;
        // Every user of this machine can connect to the ports.
        let (password, password_file) = (random_secret()?, self.dir.join(PASSWORD_FILE));
        atomic_file::replace_with_mode(&password_file, password.as_bytes(), 0o600)??;
        plan.password_file = Some(password_file);
        plan.lay_out(dir)?;
        let mut nodes = plan.nodes(dir, false);
        for server in nodes.iter_mut().take(plan.data.len()) {
            server.argv.extend(["--databases".to_owned(), databases.to_string()]);
        }
        let fleet = self.fleet.insert(Fleet::start(nodes, dir)?);
        let sentinel = Address::new("127.0.0.1", plan.sentinels[0].port);
        let auth = Some(Auth { user: None, password, command: None });
        let target = DrillTarget::open(GROUP, std::slice::from_ref(&sentinel));
        let target = DrillTarget { sentinel_auth: auth.clone(), data_auth: auth, ..target };
        ready(&plan, &target, &fleet.processes, &watch::channel(None).1).await?;
        Ok(sentinel)
    }

    async fn stop_fleet(&mut self) {
        if let Some(fleet) = self.fleet.take() {
            fleet.end().await;
        }
    }

    async fn restore(&mut self, name: &str, sentinel: &Address, replay_time: Duration) -> Result<(), Stop> {
        note("restoring into the temporary fleet");
        let began = Instant::now();
        self.run_command("restore", &["restore", name, REPLAYED_FILE, "--yes"], sentinel).await?;
        self.record.restore_ms = Some((replay_time + began.elapsed()).as_millis() as u64);
        self.record.check("restore", true, "`vedette restore` succeeded".to_owned());
        Ok(())
    }

    async fn compare(&mut self, name: &str, sentinel: &Address) -> Result<(), Stop> {
        note("comparing the fleet's data with the archive");
        self.run_command("same-data", &["backup", name, "-o", RESTORED_FILE], sentinel).await?;
        // Read after the backup, so that whatever the fleet has expired is left out on both sides.
        let now_ms = now_ms();
        let [expected, found] = [REPLAYED_FILE, RESTORED_FILE].map(|name| self.dir.join(name));
        let (expected, found) =
            blocking(move || Ok((digest(&expected, now_ms)?, digest(&found, now_ms)?))).await?;
        self.record.keys = Some(found.keys());
        let keys = counted(found.keys() as usize, "key");
        if found != expected {
            let detail =
                format!("the data differs; the fleet has {keys}, and the archive {}", expected.keys());
            return Err(Stop::failed("same-data", detail));
        }
        self.record.check("same-data", true, format!("{keys}, expiry times and functions match the archive"));
        Ok(())
    }

    /// Runs `vedette ARGS` against the temporary fleet. If it fails, so does `check`.
    async fn run_command(&self, check: &'static str, args: &[&str], sentinel: &Address) -> Result<(), Stop> {
        let mut command = tokio::process::Command::new(std::env::current_exe().map_err(Stop::aborted)?);
        command.args(["--parent", &std::process::id().to_string()]).args(args);
        command.args(["--sentinel", &sentinel.to_string()]).current_dir(self.dir);
        command.args(["--password-file", PASSWORD_FILE, "--server-password-file", PASSWORD_FILE]);
        // The user's variables and profile name the production fleet.
        command.env_clear().env("VEDETTE_CLI_CONFIG", "").env("TMPDIR", self.dir);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.process_group(0).kill_on_drop(true).spawn().map_err(Stop::aborted)?;
        let mut error = None;
        if let Some(mut lines) = child.stderr.take().map(|stderr| BufReader::new(stderr).lines()) {
            while let Ok(Some(line)) = lines.next_line().await {
                // The production group often has the same name.
                note(&format!("  temporary fleet: {line}"));
                error = line.strip_prefix("vedette: ").map(str::to_owned).or(error);
            }
        }
        match child.wait().await.map_err(Stop::aborted)? {
            status if status.success() => Ok(()),
            status => Err(Stop::failed(check, error.unwrap_or_else(|| status.to_string()))),
        }
    }
}

fn digest(path: &Path, now_ms: u64) -> Result<DataDigest, Stop> {
    let file = File::open(path).map_err(Stop::aborted)?;
    let progress = Progress::of_bytes("comparing", file.metadata().ok().map(|metadata| metadata.len()));
    DataDigest::of(progress.track(file), now_ms, fastrand::u64(..)).map_err(Stop::aborted)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Stop> + Send + 'static,
) -> Result<T, Stop> {
    tokio::task::spawn_blocking(work).await.map_err(Stop::aborted)?
}
