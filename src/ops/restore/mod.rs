//! `vedette restore`: replaces the data of a serving group or cluster with a backup or an archived moment.
//!
//! Bundled servers switch to a whole backup atomically (`atomic`). Other servers, and every partial restore, get
//! ordinary writes (`in_place`).

mod atomic;
mod check;
mod in_place;
mod link;
mod load;
mod method;
mod origin;
mod record;
mod report;
mod selection;
mod shared;
mod upload;
mod writer;

use super::backup::files::{TemporaryOptions, is_standard_stream};
use crate::archive::io::read::Moment;
use crate::archive::io::store::Location;
use crate::base::model::cluster::SlotSet;
use crate::client::data::access::ServerAccessOptions;
use crate::client::data::connection::Access;
use crate::client::dataset::Dataset;
use crate::client::flags::GivenFlags;
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::progress;
use crate::client::{Failure, SentinelOptions, print, print_json};
use crate::data::backup::{KeyFilter, Selector};
use method::Method;
use origin::{MomentOptions, Origin, Verified};
use report::RestoreReport;
use shared::{SharedOptions, SharedPlan};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "vedette restore [OPTIONS] [NAME] <FILE|ARCHIVE>")]
pub(crate) struct RestoreOptions {
    #[command(flatten)]
    given: GivenFlags,
    /// Name of the group or cluster to restore into; optional if the fleet has only one
    // Holds the source if it is the only operand. clap's `allow_missing_positional` misreads `NAME --yes FILE`.
    #[arg(value_name = "NAME")]
    first_operand: Option<PathBuf>,
    /// A file from `vedette backup` or any dump.rdb, - for standard input, or the URL or directory of an archive
    #[arg(value_name = "FILE|ARCHIVE")]
    second_operand: Option<PathBuf>,
    /// Set by `resolve_operands`.
    #[arg(skip)]
    name: String,
    /// Set by `resolve_operands`. An archive is always a URL here.
    #[arg(skip)]
    file: PathBuf,
    /// Restore only the keys that match this glob pattern, and keep all other keys and the functions
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// Restore only the keys of this database, and keep all other keys and the functions
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Restore only the keys of these slots, such as 0-5460, and keep all other keys and the functions
    #[arg(long, value_name = "RANGES")]
    slots: Option<SlotSet>,
    /// Verify the backup, check the servers and show what would be replaced, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Print the result as JSON; progress goes to stderr
    #[arg(long)]
    json: bool,
    /// On stock servers, do not save the current data before a whole restore, which then cannot be rolled back
    #[arg(long)]
    no_save: bool,
    #[command(flatten)]
    temporary: TemporaryOptions,
    #[command(flatten, next_help_heading = "Shared users and settings")]
    shared: SharedOptions,
    #[command(flatten, next_help_heading = "Restoring from an archive")]
    moment: MomentOptions,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    sentinel: SentinelOptions,
    #[command(flatten)]
    access: ServerAccessOptions,
}

impl RestoreOptions {
    /// Asks the sentinels for the name if it was left out.
    fn resolve_operands(&self) -> Result<Self, Failure> {
        let is_source = |path: &Path| {
            is_standard_stream(path) || path.exists() || path.to_str().is_some_and(Location::is_url)
        };
        let (name, source) = match (&self.first_operand, &self.second_operand) {
            (Some(name), Some(source)) => (name.to_string_lossy().into_owned(), source),
            (Some(source), None) if is_source(source) => {
                let status = FleetClient::open(&self.sentinel, None, Interrupt::default())?.status()?;
                (Dataset::find(&status, None)?.name, source)
            }
            (Some(word), None) => {
                let word = word.display();
                return Err(Failure::usage(format!(
                    "there is no file {word}; give the backup or archive to restore"
                )));
            }
            (None, _) => return Err(Failure::usage("give the backup or archive to restore")),
        };
        let file = match source.is_dir() && !is_standard_stream(source) {
            true => PathBuf::from(format!("file://{}", std::path::absolute(source)?.display())),
            false => source.clone(),
        };
        Ok(RestoreOptions { name, file, ..self.clone() })
    }

    fn replaces_all(&self) -> bool {
        self.pattern.is_none() && self.db.is_none() && self.slots.is_none()
    }

    fn status_command(&self) -> String {
        self.sentinel.command(&["status"])
    }
}

/// What all steps of one restore share.
struct Job {
    options: RestoreOptions,
    access: Arc<Access>,
    session: FleetClient,
    method: Method,
    /// `None` unless the data comes from an archive.
    moment: Option<Moment>,
    shared: SharedPlan,
    has_shown_plan: bool,
    shown_warnings: BTreeSet<String>,
}

pub(crate) fn run(options: &RestoreOptions) -> Result<(), Failure> {
    let options = &options.resolve_operands()?;
    let mut origin = Origin::open(options)?;
    let terminal = if options.yes || options.dry_run { None } else { Some(open_terminal(options)?) };
    let mut job = Job::open(options, origin.moment().cloned())?;
    if options.shared.needs_record(job.replaces_all()) {
        let field = origin.read_shared().map_err(unchanged)?;
        job.shared = shared::plan(&mut job, &field).map_err(unchanged)?;
    }
    if options.dry_run {
        let (_, report) = job.plan(&mut origin).map_err(unchanged)?;
        job.show_warnings(&report.warnings);
        return match options.json {
            true => print_json(&report),
            false => print(format!("{}Dry run: nothing was changed.\n", report.describe_plan(&job.method))),
        };
    }
    let mut report = if job.method.is_atomic && terminal.is_none() {
        // Staging verifies the backup, so one pass is enough, and a stream needs no temporary file.
        atomic::run(&mut job, &origin)?
    } else {
        let (verified, report) = job.plan(&mut origin).map_err(unchanged)?;
        job.show_plan(&report);
        terminal.map_or(Ok(()), confirm)?;
        match job.method.is_atomic {
            true => atomic::run(&mut job, &origin)?,
            false => in_place::run(&mut job, &origin, &verified)?,
        }
    };
    job.shared.report_result(&mut report);
    job.show_warnings(&report.warnings);
    if options.json { print_json(&report) } else { print(report.describe_result()) }
}

impl Job {
    fn open(options: &RestoreOptions, moment: Option<Moment>) -> Result<Self, Failure> {
        let access = options.access.load(&options.sentinel)?;
        let mut session = FleetClient::open(&options.sentinel, None, Interrupt::default())?;
        let status = session.status()?;
        let dataset = Dataset::find(&status, Some(&options.name))?;
        let method = Method::choose(&session, &status, &dataset, &access, options).map_err(unchanged)?;
        let options = options.clone();
        Ok(Job {
            options,
            access,
            session,
            method,
            moment,
            shared: SharedPlan::default(),
            has_shown_plan: false,
            shown_warnings: BTreeSet::new(),
        })
    }

    fn replaces_all(&self) -> bool {
        self.options.replaces_all()
    }

    fn selector(&self) -> Selector {
        let RestoreOptions { pattern, db, slots, .. } = self.options.clone();
        Selector::new(
            KeyFilter { pattern: pattern.map(OsString::into_encoded_bytes), db, slots },
            fastrand::u64(..),
        )
    }

    /// The current state of the target.
    fn dataset(&mut self) -> Result<Dataset, String> {
        let dataset =
            self.session.status().and_then(|status| Dataset::find(&status, Some(&self.options.name)));
        dataset.map_err(|failure| failure.message)
    }

    /// Verifies the backup and checks the servers, without sending them any data. Except in a dry run, `origin` can
    /// be read again afterwards.
    fn plan(&mut self, origin: &mut Origin) -> Result<(Verified, RestoreReport), String> {
        let directory = (!self.options.dry_run).then(|| self.options.temporary.directory());
        let verified = if self.replaces_all() {
            if let Some(directory) = &directory {
                origin.make_repeatable(directory).map_err(|failure| failure.message)?;
            }
            origin.verify(&self.selector())?
        } else {
            selection::read(origin, &self.selector(), directory.as_deref())?
        };
        let target = check::run(self, &verified.requirements)?;
        let report = RestoreReport::new(self, &verified, &target)?;
        Ok((verified, report))
    }

    fn show_plan(&mut self, report: &RestoreReport) {
        self.show_warnings(&report.warnings);
        if !std::mem::replace(&mut self.has_shown_plan, true) {
            progress::note(report.describe_plan(&self.method).trim_end());
        }
    }

    fn show_warnings(&mut self, warnings: &[String]) {
        for warning in warnings {
            if self.shown_warnings.insert(warning.clone()) {
                progress::warn(warning);
            }
        }
    }
}

/// The failure of a restore that has not touched the data. `reason` may end with a list.
fn unchanged(reason: String) -> Failure {
    let separator = if reason.lines().count() > 1 { "\n" } else { "; " };
    Failure::new(format!("{reason}{separator}nothing was changed"))
}

/// If standard input carries the backup, the answer comes from the controlling terminal.
fn open_terminal(options: &RestoreOptions) -> Result<Box<dyn BufRead>, Failure> {
    if io::stderr().is_terminal() && io::stdin().is_terminal() {
        return Ok(Box::new(io::stdin().lock()));
    }
    let may_ask = io::stderr().is_terminal() && is_standard_stream(&options.file);
    match may_ask.then(|| File::open("/dev/tty")) {
        Some(Ok(terminal)) => Ok(Box::new(BufReader::new(terminal))),
        _ => Err(Failure::usage(
            "a restore replaces data, and there is no terminal to ask on; add --yes, or --dry-run to see the plan",
        )),
    }
}

fn confirm(mut terminal: Box<dyn BufRead>) -> Result<(), Failure> {
    write!(io::stderr(), "Type yes to restore: ")?;
    let mut answer = String::new();
    terminal.read_line(&mut answer)?;
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(Failure::new("the restore was declined; nothing was changed")),
    }
}
