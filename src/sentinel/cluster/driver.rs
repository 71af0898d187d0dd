//! [`MoveDriver`]: starts, watches and ends move attempts. It keeps only timers. The moves and attempts are in the
//! ledger, so a new leader continues where the previous one stopped.

use super::view::ClusterView;
use super::{Context, PROPOSAL_LIMIT, printable};
use crate::base::model::cluster::{ExportPhase, ExportReport, MoveAttempt};
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::cluster::{Cluster, ClusterDecision, Move};
use std::collections::{BTreeMap, BTreeSet};

/// INFO interval for the source of an attempt.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The shortest time for which a server holds a command before it answers `CLUSTERDOWN`.
const HOLD_LIMIT_MIN: Duration = Duration::from_secs(5);
/// A copy may pause for this many hold limits, because it delays no client.
const COPY_STALL_FACTOR: u32 = 3;
/// How long frozen slots wait for the last writes to reach the standby site.
const STANDBY_LIMIT: Duration = Duration::from_secs(2);

/// The timers of one cluster.
#[derive(Debug, Default)]
pub(super) struct MoveDriver {
    /// By attempt number.
    progress: BTreeMap<u64, Progress>,
    /// By move ID: the number of attempts so far, and the earliest start of the next.
    backoff: BTreeMap<u64, (u32, Instant)>,
}

#[derive(Debug)]
struct Progress {
    first_seen: Instant,
    /// The phase, keys and bytes that the source has reported since `changed_at`.
    reported: Option<(ExportPhase, u64, u64)>,
    changed_at: Instant,
    /// When the end of the attempt was proposed.
    proposed_at: Option<Instant>,
    /// When the source first reported the seal, and an offset of the target that includes every key.
    sealed: Option<(Instant, Option<Offset>)>,
}

/// Polls the servers on which the running attempts depend. Followers do so too, for their status.
pub(super) fn poll_servers(context: &mut Context<'_>, cluster: &Cluster) {
    let ledger = context.ledger;
    for source in cluster.map.moves.iter().filter_map(|attempt| ledger.group(&attempt.source)) {
        poll(context, source, &source.master);
    }
    let targets = cluster.map.moves.iter().filter_map(|attempt| ledger.group(&attempt.target));
    for target in targets.filter(|target| target.settings.standby_zone.is_some()) {
        for server in target.instances().filter(|at| **at == target.master || target.is_standby(at)) {
            poll(context, target, server);
        }
    }
}

fn poll(context: &mut Context<'_>, group: &Group, server: &Address) {
    if context.view().info(server).is_some_and(|info| context.now.since(info.asked_at) >= POLL_INTERVAL / 2) {
        context.ensure_info_requested(group, server);
    }
}

impl MoveDriver {
    /// The commits and aborts that are due.
    pub(super) fn end_attempts(&mut self, view: ClusterView<'_>, cluster: &Cluster) -> Vec<ClusterDecision> {
        let now = view.now;
        self.progress.retain(|attempt, _| cluster.attempt(*attempt).is_some());
        let mut decisions = Vec::new();
        for attempt in cluster.map.moves.iter().filter(|attempt| !cluster.is_in_doubt(attempt)) {
            let new = Progress {
                first_seen: now,
                reported: None,
                changed_at: now,
                proposed_at: None,
                sealed: None,
            };
            let progress = self.progress.entry(attempt.attempt).or_insert(new);
            if progress.proposed_at.is_some_and(|at| now.since(at) < PROPOSAL_LIMIT) {
                continue;
            }
            if let Some(decision) = progress.outcome(view, cluster, attempt) {
                progress.proposed_at = Some(now);
                decisions.push(decision);
            }
        }
        decisions
    }

    /// Starts the oldest moves whose shards are ready and idle.
    pub(super) fn start_attempts(
        &mut self,
        view: ClusterView<'_>,
        cluster: &Cluster,
    ) -> Vec<ClusterDecision> {
        let running = cluster.map.moves.iter();
        let mut busy: BTreeSet<&String> =
            running.flat_map(|attempt| [&attempt.source, &attempt.target]).collect();
        self.backoff.retain(|id, _| cluster.open_move(*id).is_some());
        let mut decisions = Vec::new();
        for open in cluster.open_moves.iter().filter(|open| open.attempt.is_none()) {
            if self.is_backing_off(view.now, open)
                || busy.contains(&open.source)
                || busy.contains(&open.target)
                || view.obstacle(cluster, open).is_some()
            {
                continue;
            }
            let (Some(source), Some(target)) =
                (view.ledger.group(&open.source), view.ledger.group(&open.target))
            else {
                continue;
            };
            busy.extend([&open.source, &open.target]);
            decisions.push(ClusterDecision::Start {
                cluster: cluster.name().to_owned(),
                id: open.id,
                source_epoch: source.epoch,
                target_epoch: target.epoch,
            });
        }
        decisions
    }

    fn is_backing_off(&mut self, now: Instant, open: &Move) -> bool {
        let Some(doublings) = open.attempts.checked_sub(1) else { return false };
        let next = (open.attempts, now + (BACKOFF_MIN * (1 << doublings.min(16))).min(BACKOFF_MAX));
        let known = self.backoff.entry(open.id).or_insert(next);
        if known.0 != open.attempts {
            *known = next;
        }
        now < known.1
    }
}

impl Progress {
    fn outcome(
        &mut self,
        view: ClusterView<'_>,
        cluster: &Cluster,
        running: &MoveAttempt,
    ) -> Option<ClusterDecision> {
        let (cluster, attempt) = (cluster.name().to_owned(), running.attempt);
        if let Some(reason) = view.ledger.durability_obstacle(&running.source, &running.target) {
            return Some(ClusterDecision::Abort { cluster, attempt, reason, permanent: false });
        }
        let export = view.export(running);
        let error = || {
            printable(
                export.and_then(|export| export.error.as_deref()).unwrap_or("the source gave no reason"),
            )
        };
        let (reason, permanent) = match export {
            Some(ExportReport { phase: ExportPhase::Sealed, .. }) if !self.is_on_standby(view, running) => {
                self.sealed.filter(|(at, _)| view.now.since(*at) > STANDBY_LIMIT)?;
                ("the keys did not reach the target's standby site".to_owned(), false)
            }
            Some(&ExportReport { phase: ExportPhase::Sealed, keys_sent, bytes_sent, .. }) => {
                return Some(ClusterDecision::Commit {
                    cluster,
                    attempt,
                    keys: keys_sent,
                    bytes: bytes_sent,
                });
            }
            Some(ExportReport { phase: ExportPhase::Refused, .. }) => (error(), true),
            Some(ExportReport { phase: ExportPhase::Failed, .. }) => (error(), false),
            // An abort would delete what may be the last copy of the keys.
            _ if view.is_lost_shard(&running.source) && view.is_import_complete(running) => return None,
            _ => (self.stall(view, running, export)?, false),
        };
        Some(ClusterDecision::Abort { cluster, attempt, reason, permanent })
    }

    /// The source's deletion could otherwise reach the standby site before the copy, and a takeover would lose old keys.
    fn is_on_standby(&mut self, view: ClusterView<'_>, running: &MoveAttempt) -> bool {
        let Some(target) = view.ledger.group(&running.target) else { return true };
        let (_, offset) = self.sealed.get_or_insert((view.now, None));
        *offset = offset.or(view
            .info(&target.master)
            .filter(|_| view.is_import_complete(running))
            .map(|info| info.offset));
        view.standby_has(target, offset.unwrap_or(Offset::MAX))
    }

    /// Records the report. Returns the reason for an abort if it has not changed for too long.
    fn stall(
        &mut self,
        view: ClusterView<'_>,
        running: &MoveAttempt,
        export: Option<&ExportReport>,
    ) -> Option<String> {
        let reported = export.map(|export| (export.phase, export.keys_sent, export.bytes_sent));
        // A lost link is not progress.
        if reported.is_some() && reported != self.reported {
            (self.reported, self.changed_at) = (reported, view.now);
        }
        let source = view.ledger.group(&running.source)?;
        let hold_limit = HOLD_LIMIT_MIN.max(source.settings.down_after() * 2);
        let idle = view.now.since(self.changed_at);
        let (is_stalled, what) = match reported {
            None => (idle > hold_limit, "the source reported nothing"),
            // The abort must reach the source before it gives up on the commands that it holds.
            Some((ExportPhase::Frozen, ..)) => {
                (idle > hold_limit * 4 / 5, "the target did not confirm the last write")
            }
            Some((_, _, bytes)) => {
                // A low rate limit pauses the copy after a large value.
                let paced = Duration::from_secs(bytes.checked_div(running.rate).unwrap_or(0));
                let overdue = view.now.since(self.first_seen).saturating_sub(paced);
                (idle.min(overdue) > hold_limit * COPY_STALL_FACTOR, "the copy made no progress")
            }
        };
        is_stalled.then(|| format!("{what} for {} ms", idle.as_millis()))
    }
}
