//! Adds the leader's observations to its decisions for the incident records: the evidence at the start of a
//! failover, the frozen replicas at its end, and the old master's return. No decision depends on them.

use super::GroupRuntime;
use crate::base::model::incident::{Copy, Evidence, Outcome, Witness};
use crate::base::model::{Address, Epoch, NodeId, Offset};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::PING_BYTES;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::peer_reports::Peer;
use crate::sentinel::monitor::{odown, probe, sdown};
use std::collections::BTreeMap;

/// Older INFO of a returned master may be from its previous process.
const FRESH: Duration = Duration::from_secs(2);

/// The state of a returned old master before it is resynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReturnedMaster {
    epoch: Epoch,
    offset: Offset,
    /// Stream bytes beyond the fork, including pings and other non-write traffic. `None`: an unrelated
    /// replication ID.
    past_fork: Option<u64>,
}

/// Converts a monotonic time to wall-clock milliseconds.
fn wall_ms(now: Now, moment: Instant) -> u64 {
    let ago = u64::try_from(now.mono.since(moment).as_millis()).unwrap_or(u64::MAX);
    now.wall.as_millis().saturating_sub(ago)
}

/// Read-only access to the leader's observations of all groups.
pub(crate) struct Observations<'a> {
    pub id: NodeId,
    pub started_at: Instant,
    pub ledger: &'a Ledger,
    pub registry: &'a Registry,
    pub peers: &'a BTreeMap<NodeId, Peer>,
    pub groups: &'a BTreeMap<String, Box<GroupRuntime>>,
}

impl Observations<'_> {
    /// Adds evidence to decisions that start or end a failover's selection, so that both commit together.
    pub(crate) fn attach_evidence(&self, now: Now, decisions: &mut Vec<Decision>) {
        let mut evidence = Vec::new();
        for decision in decisions.iter() {
            match decision {
                Decision::Begin { group, .. } => {
                    let attached = decisions
                        .iter()
                        .any(|other| matches!(other, Decision::Evidence { group: of, .. } if of == group));
                    if !attached {
                        evidence.extend(self.evidence(now, group, None));
                    }
                }
                Decision::Promote { group, epoch, .. }
                | Decision::Abort { group, epoch, .. }
                | Decision::Reconfirm { group, epoch, .. } => {
                    evidence.extend(self.copies(now, group, *epoch))
                }
                _ => {}
            }
        }
        decisions.extend(evidence);
    }

    /// Adds evidence to a failover that an operator requested via the sentinel `through`.
    pub(crate) fn attach_request_evidence(&self, now: Now, through: NodeId, decisions: &mut Vec<Decision>) {
        let begun = decisions.iter().find_map(|decision| match decision {
            Decision::Begin { group, .. } => Some(group.clone()),
            _ => None,
        });
        decisions.extend(begun.and_then(|group| self.evidence(now, &group, Some(through))));
    }

    fn evidence(&self, now: Now, name: &str, asked_at: Option<NodeId>) -> Option<Decision> {
        let group = self.ledger.group(name)?;
        let runtime = self.groups.get(name)?;
        let master = self.registry.get(&group.master)?;
        let suspect = sdown::suspect(master, group, now.mono);
        let mut votes = odown::down_voters(self.peers, group, &group.master, now.mono);
        if suspect {
            votes.push(self.id);
            votes.sort_unstable();
        }
        let is_streaming =
            |at| self.registry.get(at).is_some_and(|it| sdown::hears_master(it, group, now.mono));
        let is_only_leader_cut_off = votes == [self.id]
            && odown::reporting_voters(self.peers, now.mono).next().is_some()
            && sdown::down(master, group, now.mono)
            && group.local_replicas().any(is_streaming);
        let info = master.last_known_info.as_ref();
        // The server answered as master when the switch was committed. If it died right after, it may never
        // have been probed again.
        let switched_ms = group.last_switch_ms.unwrap_or(0);
        let watched_since = switched_ms > wall_ms(now, self.started_at);
        let evidence = Evidence {
            observer: self.id,
            // The reply may be from an earlier period as master.
            last_answer_ms: match master.answered_as_master_at {
                Some(at) => Some(wall_ms(now, at).max(switched_ms)),
                None => watched_since.then_some(switched_ms),
            },
            was_lost: (!is_only_leader_cut_off && (suspect || !probe::is_committed_master(master, group)))
                || sdown::is_refusing_service(master),
            complaint: sdown::service_refusal_reason(master).map(str::to_owned),
            suspected_ms: runtime.health.suspected_since().filter(|_| suspect).map(|at| wall_ms(now, at)),
            votes,
            needed: group.settings.quorum.max(1),
            witnesses: group.replicas.iter().map(|address| self.witness(now.mono, group, address)).collect(),
            master_offset: info.map(|info| info.offset),
            master_offset_ms: info.map(|info| wall_ms(now, info.asked_at)),
            asked_at,
        };
        Some(Decision::Evidence { group: name.to_owned(), evidence: Box::new(evidence) })
    }

    fn witness(&self, now: Instant, group: &Group, address: &Address) -> Witness {
        let replica = self.registry.get(address);
        let info = replica.and_then(Instance::current_info);
        Witness {
            address: address.clone(),
            reachable: replica.is_some_and(|i| i.up() && !sdown::suspect(i, group, now)),
            link_up: info.map(|info| info.link_up && info.follows(&group.master)),
            heard_ms_ago: replica
                .and_then(|i| i.streamed_at)
                .and_then(|at| u64::try_from(now.since(at).as_millis()).ok()),
        }
    }

    fn copies(&self, now: Now, name: &str, epoch: Epoch) -> Option<Decision> {
        let group = self.ledger.group(name)?;
        let attempt =
            self.groups.get(name)?.leader.failover.attempt().filter(|attempt| attempt.epoch() == epoch)?;
        let copy = |address: &Address, frozen: &FrozenReplica| Copy {
            address: address.clone(),
            at_ms: wall_ms(now, frozen.at),
            offset: frozen.offset,
            counts: frozen.holds(group).is_some(),
        };
        let (master, replicas) = attempt.copies();
        Some(Decision::Copies {
            group: name.to_owned(),
            epoch,
            master: master.map(|frozen| copy(&group.master, frozen)),
            replicas: replicas.iter().map(|(address, frozen)| copy(address, frozen)).collect(),
        })
    }
}

/// Returned old masters whose return is not committed yet.
#[derive(Debug, Default)]
pub(super) struct ReturnedMasters {
    seen: BTreeMap<Address, ReturnedMaster>,
}

impl ReturnedMasters {
    /// Records the divergent writes of an old master that answers again. They can be measured only before it
    /// is resynced.
    pub(super) fn record(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        group: &Group,
        registry: &Registry,
        decisions: &mut Vec<Decision>,
    ) {
        if group.failing_over() {
            return;
        }
        let mut awaited = ledger.incidents.of(&group.name).filter(|incident| {
            let published = !matches!(incident.outcome, Outcome::Open | Outcome::Aborted | Outcome::Kept);
            published
                && incident.receipt.returned_ms.is_none()
                && group.replicas.contains(&incident.old_master)
        });
        // Only the latest incident: earlier divergence is in the earlier records.
        let Some(incident) = awaited.next() else {
            self.seen.clear();
            return;
        };
        let address = &incident.old_master;
        let Some(info) = registry.get(address).and_then(Instance::current_info) else { return };
        if now.since(info.asked_at) >= FRESH || info.loading {
            return;
        }
        let shared = info.history.as_ref().and_then(|history| group.shared_with(history));
        let past_fork = shared.map(|up_to| info.offset.saturating_sub(up_to));
        let seen = ReturnedMaster { epoch: incident.epoch, offset: info.offset, past_fork };
        let known = self.seen.entry(address.clone()).or_insert(seen);
        // A master that kept taking writes while isolated may show more at a later check.
        if known.epoch != seen.epoch || seen.past_fork > known.past_fork {
            *known = seen;
        }
        let report = info.bundled.as_ref().and_then(|bundled| bundled.diverged.as_ref()).filter(|report| {
            group.ancestors.iter().any(|old| old.history == report.history && report.from <= old.up_to)
        });
        let (divergent_bytes, saved_as) = match (report, known.past_fork) {
            (Some(report), _) => (Some(report.bytes), Some(report.file.clone())),
            // A bundled server counts and saves its divergent writes when it is repointed, so wait for its
            // report.
            (None, Some(1..)) if info.bundled.is_some() && !(info.link_up && info.follows(&group.master)) => {
                return;
            }
            (None, Some(PING_BYTES)) if info.bundled.is_none() => (Some(0), None),
            (None, past_fork) => (past_fork, None),
        };
        decisions.push(Decision::Returned {
            group: group.name.clone(),
            epoch: incident.epoch,
            instance: address.clone(),
            offset: known.offset,
            divergent_bytes,
            saved_as: saved_as.filter(|file| !file.is_empty()),
        });
    }
}
