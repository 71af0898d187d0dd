//! `vedette restore`: writes a backup into a serving group or cluster.
//!
//! The keys go to the current masters as ordinary writes. The replicas therefore follow, no role changes, and no
//! replica can overwrite the result. The backup is read twice: first to verify it, and then to write it.

mod check;
mod link;
mod load;
mod writer;

use super::dataset::Dataset;
use super::files::{Input, is_standard_stream};
use super::report::BackupReport;
use super::{now_ms, progress};
use crate::backup::{Contents, Requirements, Selector};
use crate::cli::cluster::session::Session;
use crate::cli::interrupt::Interrupt;
use crate::cli::output::summary::counted;
use crate::cli::transfer::access::ServerAccessOptions;
use crate::cli::transfer::connection::Access;
use crate::cli::{Failure, SentinelOptions, print, print_json};
use crate::model::Address;
use crate::model::cluster::SlotSet;
use crate::stdx::text::one_line;
use serde::Serialize;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct RestoreOptions {
    /// Name of the group or cluster to restore into
    name: String,
    /// A file from `vedette backup` or any dump.rdb, or - for standard input
    file: PathBuf,
    /// Restore only the keys that match this glob pattern, and keep all other keys and the functions
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// Verify the backup, check the servers and show what would be replaced, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Print the result as JSON; progress goes to stderr
    #[arg(long)]
    json: bool,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    sentinel: SentinelOptions,
    #[command(flatten)]
    access: ServerAccessOptions,
}

/// A verified backup, and how to restore it.
struct Job {
    input: Input,
    contents: Contents,
    selector: Selector,
    requirements: Requirements,
    /// False with `--match`.
    replaces_all: bool,
    access: Arc<Access>,
}

#[derive(Serialize)]
struct RestoreReport {
    name: String,
    dry_run: bool,
    #[serde(rename = "match")]
    pattern: Option<String>,
    backup: BackupReport,
    /// Keys that were, or would be, restored.
    keys: u64,
    expired_keys: u64,
    function_libraries: usize,
    shards: Vec<ShardReport>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct ShardReport {
    name: String,
    master: Address,
    keys_before: u64,
    keys: u64,
    /// The next two are `None` in a dry run.
    keys_after: Option<u64>,
    confirmed_by_replicas: Option<usize>,
}

pub(in crate::cli) fn run(options: &RestoreOptions) -> Result<(), Failure> {
    let mut input = Input::open(&options.file)?;
    let terminal = if options.yes || options.dry_run { None } else { Some(open_terminal(options)?) };
    let access = options.access.load(&options.sentinel)?;
    let mut session = Session::open(&options.sentinel, None, Interrupt::default())?;
    // A wrong name is reported before the verification, which may take long.
    Dataset::find(&session.status()?, Some(&options.name))?;

    input.rewind()?;
    let pattern = options.pattern.as_ref().map(|pattern| pattern.as_encoded_bytes());
    let (selector, mut requirements) = (Selector::new(pattern, fastrand::u64(..)), Requirements::default());
    let began_ms = now_ms();
    let mut skipped = crate::backup::SkippedModules::default();
    let verified = super::read(&mut input, "verifying", &mut |item| {
        skipped.note(&item);
        requirements.add(item, &selector, began_ms);
        Ok(())
    });
    let contents = verified.map_err(|error| {
        Failure::new(format!("{} is not a usable backup: {error}; nothing was changed", input.name))
    })?;
    let mut job = Job { input, contents, selector, requirements, replaces_all: pattern.is_none(), access };

    let (mut dataset, mut report) = plan(options, &job, &mut session)?;
    report.warnings.extend(skipped.warning());
    report.warnings.iter().for_each(|warning| progress::warn(warning));
    if options.dry_run {
        return match options.json {
            true => print_json(&report),
            false => print(format!("{}Dry run: nothing was changed.\n", report.describe_plan())),
        };
    }
    progress::note(report.describe_plan().trim_end());
    if let Some(terminal) = terminal {
        confirm(terminal)?;
        // The answer may have taken long.
        (dataset, report) = plan(options, &job, &mut session)?;
    }
    let shown_warnings = report.warnings.len();
    load::run(&mut job, &dataset, &mut session, &mut report)?;
    report.warnings[shown_warnings..].iter().for_each(|warning| progress::warn(warning));
    if options.json { print_json(&report) } else { print(report.describe_result()) }
}

fn plan(
    options: &RestoreOptions,
    job: &Job,
    session: &mut Session,
) -> Result<(Dataset, RestoreReport), Failure> {
    let pattern = options.pattern.as_ref().map(|pattern| pattern.to_string_lossy().into_owned());
    let keys = job.requirements.keys_in(&SlotSet::all());
    if let Some(pattern) = pattern.as_ref().filter(|_| keys == 0) {
        let expired = job.requirements.expired_keys;
        let detail =
            if expired > 0 { format!(", except {expired} that have expired") } else { String::new() };
        let pattern = one_line(pattern);
        return Err(Failure::new(format!(
            "no key in the backup matches '{pattern}'{detail}; nothing was changed"
        )));
    }
    let dataset = Dataset::find(&session.status()?, Some(&options.name))?;
    let findings =
        check::run(job, &dataset).map_err(|error| Failure::new(format!("{error}; nothing was changed")))?;
    if !findings.problems.is_empty() {
        return Err(Failure::new(format!(
            "the backup cannot be restored into {}, and nothing was changed:\n  - {}",
            dataset.name,
            findings.problems.join("\n  - ")
        )));
    }
    let backup = BackupReport::new(&options.file, &job.contents, &[]);
    let report = RestoreReport {
        name: dataset.name.clone(),
        dry_run: options.dry_run,
        pattern,
        warnings: backup.warnings.iter().cloned().chain(findings.warnings).collect(),
        backup,
        keys,
        expired_keys: job.requirements.expired_keys,
        function_libraries: if job.replaces_all { job.requirements.library_count() } else { 0 },
        shards: findings.shards,
    };
    Ok((dataset, report))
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

fn keys(count: u64) -> String {
    counted(count as usize, "key")
}

impl RestoreReport {
    fn describe_plan(&self) -> String {
        let mut text = format!("The backup is valid: {}.\n", self.backup.summary());
        if self.expired_keys > 0 {
            text += &format!("Left out because of expiry: {}.\n", keys(self.expired_keys));
        }
        let name = &self.name;
        text += &match &self.pattern {
            Some(pattern) => format!(
                "The restore replaces the keys of {name} that are in the backup and match '{}'. Other keys stay.\n",
                one_line(pattern)
            ),
            None => format!(
                "The restore DELETES ALL keys and functions of {name}. Until it ends, clients see only some of the \
                 restored keys.\n"
            ),
        };
        for ShardReport { name, master, keys_before, keys: restored, .. } in &self.shards {
            text += &format!("  {name} ({master}): has {}, gets {}\n", keys(*keys_before), keys(*restored));
        }
        text
    }

    fn describe_result(&self) -> String {
        let replicas = self.shards.iter().filter_map(|shard| shard.confirmed_by_replicas).sum();
        let libraries = match self.function_libraries {
            0 => String::new(),
            1 => " and 1 function library".to_owned(),
            count => format!(" and {count} function libraries"),
        };
        let (restored, replicas) = (keys(self.keys), counted(replicas, "replica"));
        format!("Restored {restored}{libraries} into {}, confirmed by {replicas}.\n", self.name)
    }
}
