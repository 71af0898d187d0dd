//! `vedette archive list`: restorable periods, gaps, sizes, flushes and rollbacks.

use super::source::SourceOptions;
use crate::archive::format::ObjectKind;
use crate::archive::io::read::Archive;
use crate::archive::timeline::{Cause, Loss, Period, Timeline};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::Wall;
use crate::client::output::summary::counted;
use crate::client::progress::warn;
use crate::client::{Failure, print_result};
use crate::data::backup::SharedCounts;
use crate::ops::backup::shared::describe;
use indicatif::BinaryBytes;
use serde::Serialize;

#[derive(clap::Args, Debug)]
pub(in crate::cli) struct ListOptions {
    #[command(flatten)]
    source: SourceOptions,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// What `list` and `verify` both report about an installation.
#[derive(Serialize)]
pub(crate) struct Summary {
    name: String,
    directory: String,
    cluster: bool,
    shards: usize,
    /// Whether any object is encrypted.
    encrypted: bool,
    pub(crate) bytes: u64,
    snapshots: Amount,
    segments: Amount,
    periods: Vec<PeriodReport>,
    gaps: Vec<PeriodReport>,
    /// The newest shared users and settings.
    shared: Option<SharedReport>,
}

#[derive(Serialize)]
struct SharedReport {
    /// The time of the last change.
    time: String,
    time_ms: u64,
    #[serde(flatten)]
    counts: SharedCounts,
}

#[derive(Default, Serialize)]
struct Amount {
    count: usize,
    bytes: u64,
}

#[derive(Serialize)]
struct PeriodReport {
    from: String,
    to: String,
    from_ms: u64,
    to_ms: u64,
    /// Only for a gap.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Serialize)]
struct LossReport {
    time: String,
    time_ms: u64,
    #[serde(flatten)]
    kind: LossKind,
    shards: Vec<String>,
    position: String,
    restorable: bool,
}

#[derive(Serialize)]
#[serde(untagged)]
enum LossKind {
    Flush { command: &'static str, db: Option<u32> },
    Rollback { cause: &'static str },
}

/// A snapshot that only `export --snapshot` can read.
#[derive(Serialize)]
struct RawSnapshotReport {
    time: String,
    time_ms: u64,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    summary: Summary,
    flushes: Vec<LossReport>,
    rollbacks: Vec<LossReport>,
    raw_snapshots: Vec<RawSnapshotReport>,
    warnings: Vec<String>,
}

pub(crate) fn run(options: &ListOptions) -> Result<(), Failure> {
    let mut reports = Vec::new();
    for archive in options.source.open_all()? {
        for timeline in archive.timelines() {
            let (flushes, mut warnings) = archive.flushes(timeline);
            let summary = Summary::new(&archive, timeline)?;
            warnings.extend(timeline.missing_objects());
            warnings.extend(summary.warnings());
            warnings.iter().for_each(|warning| warn(warning));
            let raw_times = timeline.raw_snapshots().map(|(name, _)| name.created_ms);
            reports.push(Report {
                summary,
                flushes: flushes.into_iter().map(LossReport::new).collect(),
                rollbacks: archive.rollbacks(timeline).into_iter().map(LossReport::new).collect(),
                raw_snapshots: raw_times
                    .map(|time_ms| RawSnapshotReport { time: rfc3339(Wall(time_ms)), time_ms })
                    .collect(),
                warnings,
            });
        }
    }
    let text = Vec::from_iter(reports.iter().map(Report::render)).join("\n");
    print_result(options.json, &serde_json::json!({ "archives": reports }), text)
}

impl Summary {
    pub(crate) fn new(archive: &Archive, timeline: &Timeline) -> Result<Self, Failure> {
        let (mut snapshots, mut segments) = (Amount::default(), Amount::default());
        let mut encrypted = false;
        for (name, size) in timeline.objects() {
            encrypted |= name.is_encrypted;
            let amount =
                if matches!(name.kind, ObjectKind::Snapshot(_)) { &mut snapshots } else { &mut segments };
            amount.count += 1;
            amount.bytes += size;
        }
        let periods = archive.periods(timeline);
        let shared = archive.newest_shared(timeline)?;
        Ok(Summary {
            name: timeline.name().to_owned(),
            directory: timeline.directory(),
            cluster: timeline.is_cluster(),
            shards: timeline.shard_count(),
            encrypted,
            bytes: snapshots.bytes + segments.bytes,
            snapshots,
            segments,
            gaps: timeline
                .gaps(&periods)
                .into_iter()
                .map(|(gap, why)| PeriodReport::new(gap, Some(why)))
                .collect(),
            periods: periods.into_iter().map(|period| PeriodReport::new(period, None)).collect(),
            shared: shared.map(|(time_ms, counts)| SharedReport {
                time: rfc3339(Wall(time_ms)),
                time_ms,
                counts,
            }),
        })
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.shared.iter().flat_map(|shared| shared.counts.warnings("the archive")).collect()
    }

    pub(crate) fn render(&self) -> String {
        let amount = |it: &Amount, noun| format!("{} ({})", counted(it.count, noun), BinaryBytes(it.bytes));
        let shards =
            if self.cluster { format!(" of {}", counted(self.shards, "shard")) } else { String::new() };
        let encrypted = if self.encrypted { ", encrypted" } else { "" };
        let mut text = format!(
            "{}: {} and {}{shards}{encrypted}\n  directory   {}\n",
            one_line(&self.name),
            amount(&self.snapshots, "snapshot"),
            amount(&self.segments, "segment"),
            self.directory
        );
        if let Some(SharedReport { time, counts, .. }) = &self.shared {
            text += &format!("  shared      {}, last changed {time}\n", describe(*counts));
        }
        let mut periods = Vec::from_iter(self.periods.iter().chain(&self.gaps));
        periods.sort_by_key(|period| period.from_ms);
        for PeriodReport { from, to, reason, .. } in periods {
            text += &match reason {
                None => format!("  restorable  {from} to {to}\n"),
                Some(reason) => format!("  gap         {from} to {to}: {}\n", one_line(reason)),
            };
        }
        if self.periods.is_empty() {
            text += "  restorable  no period: each shard needs a snapshot and a segment after it\n";
        }
        text
    }
}

impl PeriodReport {
    fn new(Period { from_ms, to_ms }: Period, reason: Option<String>) -> Self {
        PeriodReport { from: rfc3339(Wall(from_ms)), to: rfc3339(Wall(to_ms)), from_ms, to_ms, reason }
    }
}

impl LossReport {
    fn new(loss: Loss) -> Self {
        let (name, time_ms) = (loss.cause().name(), loss.id().time_ms);
        LossReport {
            time: rfc3339(Wall(time_ms)),
            time_ms,
            kind: match loss.cause() {
                Cause::FlushAll => LossKind::Flush { command: name, db: None },
                Cause::FlushDb(db) => LossKind::Flush { command: name, db },
                Cause::Rollback(_) | Cause::Restart => LossKind::Rollback { cause: name },
            },
            position: loss.position(),
            restorable: loss.is_restorable,
            shards: loss.shards,
        }
    }
}

impl Report {
    fn render(&self) -> String {
        let mut text = self.summary.render();
        let mut losses = Vec::from_iter(self.flushes.iter().chain(&self.rollbacks));
        losses.sort_by_key(|loss| loss.time_ms);
        for LossReport { time, kind, shards, position, restorable, .. } in losses {
            let (name, db) = match *kind {
                LossKind::Flush { command, db } => (command, db),
                LossKind::Rollback { cause } => (cause, None),
            };
            let place = match (db, &shards[..]) {
                (_, [shard]) if self.summary.cluster => format!(" on {}", one_line(shard)),
                _ if self.summary.cluster => format!(" on {} shards", shards.len()),
                (Some(db), _) => format!(" in database {db}"),
                (None, _) => String::new(),
            };
            let remedy = if *restorable { format!("--at {position}") } else { "not restorable".to_owned() };
            text += &format!("  {name:<10}  {time}{place}: {remedy}\n");
        }
        for RawSnapshotReport { time, .. } in &self.raw_snapshots {
            text += &format!("  snapshot    {time} has unsupported types: export --snapshot --at {time}\n");
        }
        text
    }
}
