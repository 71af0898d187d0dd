//! Replicated state of maintenance, holds and failover counts. It is deterministic: time comes only from log
//! entries.

use crate::base::config::policy::Policy as Limits;
use crate::base::model::event::EventKind;
use crate::base::model::named::Name;
use crate::base::model::policy::Guard;
use crate::base::model::{Address, Offset, RunId};
use crate::sentinel::ledger::events::{EventWriter, detail};
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::ledger::{FleetSize, Group, Ledger, SlowMaster};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The policy state of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    pub pause: Option<Pause>,
    /// Replicas and sentinels in maintenance.
    pub instances: BTreeMap<Address, Pause>,
    pub held: Option<Held>,
    /// Unelected masters that are not demoted because they have more data than the elected one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub spared: BTreeSet<Address>,
    /// When the automatic failovers of the current window were published.
    pub automatic_ms: VecDeque<u64>,
    /// The limit was reached, so only one failover per window is allowed.
    pub flapping: bool,
    /// The preferred replica, if it was lagging when the master failed.
    pub handover: Option<Handover>,
    /// The last counted failover, until the sync set is back to its earlier size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_master: Option<SlowMaster>,
    /// When each server lost the master role for being slow. They are promoted last.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub slow_replicas: BTreeMap<Address, u64>,
    /// The last stock master that restarted with data of unknown origin, and when.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unidentified_master: Option<(RunId, u64)>,
    /// The last size at which the group has survived the loss of any host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerant_size: Option<FleetSize>,
}

/// The conditions for removing a failover from the count: the old master's process is gone, and the sync set
/// is as large as before. The limit targets flapping masters, and a successful restart is normal operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    at_ms: u64,
    old_master: Option<RunId>,
    members: usize,
    was_flapping: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub owner: String,
    pub reason: String,
    pub since_ms: u64,
    pub until_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub guard: Guard,
    pub reason: String,
    pub since_ms: u64,
    pub until_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    pub target: Address,
    pub since_ms: u64,
    /// The target's offset at the failover. `best` is the successor's.
    pub had: Offset,
    pub best: Offset,
}

/// All automatic failovers are held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetHeld {
    pub since_ms: u64,
    pub reason: String,
    pub groups: BTreeSet<String>,
    /// An operator released the hold. The record stays until the groups recover, so that they do not trigger
    /// it again.
    pub acknowledged: bool,
}

impl Pause {
    /// A suffix for messages, such as ` by ops (kernel upgrade)`.
    pub(crate) fn describe(&self) -> String {
        let owner = if self.owner.is_empty() { String::new() } else { format!(" by {}", self.owner) };
        let reason = if self.reason.is_empty() { String::new() } else { format!(" ({})", self.reason) };
        format!("{owner}{reason}")
    }
}

impl Policy {
    pub(crate) fn has_counted(&self) -> bool {
        self.flapping || !self.automatic_ms.is_empty()
    }

    /// The earliest time of the next automatic failover (Unix time in milliseconds), or `None` if there is no
    /// restriction.
    pub(crate) fn next_failover_ms(&self, limits: &Limits) -> Option<u64> {
        let last = self.automatic_ms.back()?;
        (self.flapping && limits.failovers_max > 0).then(|| last + limits.failovers_window_ms)
    }

    /// Counts a published automatic failover. The flapping state ends after 2 windows without one.
    pub(crate) fn count(&mut self, at_ms: u64, limits: &Limits) {
        let window = limits.failovers_window_ms;
        if self.automatic_ms.back().is_some_and(|last| at_ms.saturating_sub(*last) >= 2 * window) {
            self.flapping = false;
        }
        self.automatic_ms.retain(|at| at_ms.saturating_sub(*at) < window);
        self.automatic_ms.push_back(at_ms);
        // Keep the list bounded even with no limit or a stopped clock.
        while self.automatic_ms.len() as u64 > crate::base::config::policy::FAILOVERS_MAX {
            self.automatic_ms.pop_front();
        }
        self.flapping |= limits.failovers_max > 0 && self.automatic_ms.len() as u64 >= limits.failovers_max;
    }

    /// Removes the last failover from the count if the conditions of [`Recovery`] are met. Called with each
    /// new sync set.
    pub(crate) fn check_recovery(&mut self, members: &BTreeMap<Address, RunId>) {
        let Some(recovery) = self.recovery.take_if(|recovery| members.len() >= recovery.members) else {
            return;
        };
        let survived = members.values().any(|run_id| Some(run_id) == recovery.old_master.as_ref());
        if !survived && self.automatic_ms.back() == Some(&recovery.at_ms) {
            self.automatic_ms.pop_back();
            self.flapping = recovery.was_flapping;
        }
    }

    pub(crate) fn forget(&mut self, instance: &Address) {
        self.instances.remove(instance);
        self.spared.remove(instance);
        self.slow_replicas.remove(instance);
        if self.handover.as_ref().is_some_and(|handover| handover.target == *instance) {
            self.handover = None;
        }
    }
}

impl Ledger {
    /// Whether automatic failovers are held fleet-wide.
    pub fn holds_all(&self) -> bool {
        self.held.as_ref().is_some_and(|held| !held.acknowledged)
    }

    pub(crate) fn apply_policy(&mut self, decision: &PolicyDecision, writer: &mut EventWriter<'_>) {
        match decision {
            PolicyDecision::HoldAll { groups, reason } => {
                if self.held.is_none() {
                    self.held = Some(FleetHeld {
                        since_ms: writer.at_ms,
                        reason: reason.clone(),
                        groups: groups.clone(),
                        acknowledged: false,
                    });
                    let event = writer.fleet(EventKind::FailoversHeld, reason.clone());
                    let names: Vec<&str> = groups.iter().map(String::as_str).collect();
                    detail(event, "groups", names.join(","));
                }
            }
            PolicyDecision::ReleaseAll { acknowledged } => {
                let Some(held) = &mut self.held else { return };
                let already_released = held.acknowledged;
                let reason = match (acknowledged, self.fleet.blast_radius_percent) {
                    (true, _) => "acknowledged",
                    (false, Some(0)) => "blast-radius-percent was set to 0",
                    (false, _) => "the masters are back",
                };
                if *acknowledged {
                    held.acknowledged = true;
                } else {
                    self.held = None;
                }
                if !already_released {
                    writer.fleet(EventKind::FailoversReleased, reason.to_owned());
                }
            }
            _ => {
                let sentinel = match decision {
                    PolicyDecision::Pause { instance: Some(at), .. }
                    | PolicyDecision::Resume { instance: Some(at), .. }
                        if writer.rules.pauses_sentinels() =>
                    {
                        self.pausable_sentinel(at).map(str::to_owned)
                    }
                    _ => None,
                };
                if let Some(group) = decision.group().and_then(|name| self.groups.get_mut(name)) {
                    group.apply_policy(decision, sentinel.as_deref(), writer);
                }
            }
        }
    }
}

impl Group {
    /// `sentinel` is the run ID of the sentinel that the decision pauses or resumes.
    fn apply_policy(
        &mut self,
        decision: &PolicyDecision,
        sentinel: Option<&str>,
        writer: &mut EventWriter<'_>,
    ) {
        match decision {
            PolicyDecision::Pause { instance, owner, reason, for_ms, .. } => {
                let since_ms = writer.at_ms;
                let until_ms = for_ms.map(|ms| since_ms.saturating_add(ms));
                let pause = Pause { owner: owner.clone(), reason: reason.clone(), since_ms, until_ms };
                let about = match instance {
                    None => {
                        self.policy.pause = Some(pause);
                        self.master.clone()
                    }
                    Some(instance) if self.replicas.contains(instance) || sentinel.is_some() => {
                        self.policy.instances.insert(instance.clone(), pause);
                        instance.clone()
                    }
                    Some(_) => return,
                };
                let length = for_ms.map_or("until resumed".to_owned(), |ms| format!("for {} s", ms / 1000));
                let event = writer.process(EventKind::Pause, self, &about, sentinel, &length);
                for (name, value) in [("owner", owner), ("reason", reason)] {
                    if !value.is_empty() {
                        detail(event, name, value);
                    }
                }
                if let Some(until_ms) = until_ms {
                    detail(event, "until_ms", until_ms);
                }
            }
            PolicyDecision::Resume { instance, expired, .. } => {
                let (gone, about) = match instance {
                    None => (self.policy.pause.take(), self.master.clone()),
                    Some(instance) => (self.policy.instances.remove(instance), instance.clone()),
                };
                if gone.is_some() {
                    let how = if *expired { "expired" } else { "resumed" };
                    writer.process(EventKind::PauseEnd, self, &about, sentinel, how);
                }
            }
            PolicyDecision::Acknowledge { .. } => {
                self.policy.unidentified_master = None;
                if self.policy.has_counted() {
                    self.policy.flapping = false;
                    self.policy.automatic_ms.clear();
                    self.policy.slow_replicas.clear();
                    writer.master(EventKind::Acknowledged, self, &self.master, "");
                }
            }
            PolicyDecision::Hold { guard, reason, until_ms, .. } => {
                if self.policy.held.as_ref().is_some_and(|h| h.guard == *guard && h.reason == *reason) {
                    return;
                }
                let since_ms = writer.at_ms;
                self.policy.held =
                    Some(Held { guard: *guard, reason: reason.clone(), since_ms, until_ms: *until_ms });
                let event = writer.master(EventKind::FailoverHeld, self, &self.master, guard.name());
                detail(event, "guard", guard.name());
                detail(event, "reason", reason);
                if let Some(until_ms) = until_ms {
                    detail(event, "until_ms", until_ms);
                }
            }
            PolicyDecision::Release { .. } => {
                if let Some(held) = self.policy.held.take() {
                    writer.master(EventKind::FailoverReleased, self, &self.master, held.guard.name());
                }
            }
            PolicyDecision::Spare { instance, spared, .. } => {
                if !spared {
                    self.policy.spared.remove(instance);
                } else if self.replicas.contains(instance) {
                    self.policy.spared.insert(instance.clone());
                }
            }
            PolicyDecision::HandoverLater { epoch, target, had, best, .. } => {
                let ours = self.failover.as_ref().is_some_and(|failover| failover.epoch == *epoch);
                if ours && self.replicas.contains(target) {
                    let since_ms = writer.at_ms;
                    self.policy.handover =
                        Some(Handover { target: target.clone(), since_ms, had: *had, best: *best });
                    let event = writer.replica(EventKind::HandoverLater, self, target, "");
                    detail(event, "behind_bytes", best.saturating_sub(*had));
                }
            }
            PolicyDecision::HandoverBegins { target, .. } => {
                if self.policy.handover.take_if(|handover| handover.target == *target).is_some() {
                    writer.replica(EventKind::HandoverBegins, self, target, "");
                }
            }
            PolicyDecision::HandoverEnded { target, reason, .. } => {
                if self.policy.handover.take_if(|handover| handover.target == *target).is_some() {
                    let event = writer.replica(EventKind::HandoverDropped, self, target, "");
                    detail(event, "reason", reason);
                }
            }
            PolicyDecision::HoldAll { .. } | PolicyDecision::ReleaseAll { .. } => {}
        }
    }

    /// Counts a published failover, unless an operator caused it.
    pub(crate) fn count_switch(&mut self, old_master: Option<RunId>, writer: &EventWriter<'_>) {
        let Some(switched) = &self.failover else { return };
        if self.slow_switchover().is_some() {
            self.policy.count(writer.at_ms, &self.settings.policy);
            self.policy.slow_replicas.insert(switched.old_master.clone(), writer.at_ms);
        } else if !switched.cause.planned() && !switched.uncounted {
            let (at_ms, was_flapping) = (writer.at_ms, self.policy.flapping);
            self.policy.count(at_ms, &self.settings.policy);
            if writer.rules.records_failover_recovery() {
                let members = self.sync_set().members.len();
                self.policy.recovery = Some(Recovery { at_ms, old_master, members, was_flapping });
            }
        }
        if let Some(successor) = &switched.successor {
            self.policy.forget(successor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reaching_the_limit_allows_one_failover_per_window() {
        let limits = Limits { failovers_max: 3, failovers_window_ms: 1000, ..Limits::default() };
        let mut policy = Policy::default();
        policy.count(100, &limits);
        policy.count(200, &limits);
        assert_eq!(policy.next_failover_ms(&limits), None);
        policy.count(300, &limits);
        assert_eq!(policy.next_failover_ms(&limits), Some(1300));
        // One per window from here on, although the window is nearly empty again.
        policy.count(1300, &limits);
        assert_eq!(policy.next_failover_ms(&limits), Some(2300));
        // Two quiet windows end it.
        policy.count(3300, &limits);
        assert_eq!(policy.next_failover_ms(&limits), None);
        // No limit, whatever was counted.
        policy.flapping = true;
        assert_eq!(policy.next_failover_ms(&Limits { failovers_max: 0, ..limits }), None);
    }

    #[test]
    fn failovers_far_apart_never_flap() {
        let limits = Limits { failovers_max: 2, failovers_window_ms: 1000, ..Limits::default() };
        let mut policy = Policy::default();
        for at in 1..50 {
            policy.count(at * 1000, &limits);
            assert_eq!(policy.next_failover_ms(&limits), None, "{at}");
        }
    }
}
