//! Reports health changes that the log does not have yet: subjectively down, objectively down, unreachable,
//! and write lease lost. Takes no action on them.

use crate::base::model::event::EventKind;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::rule::{GroupView, Output};

/// How long a master must be without a write lease before an event is emitted.
const LEASE_LOST_AFTER: Duration = Duration::from_secs(1);

/// Reports `+sdown`, `+odown` and an unreachable master, and the end of each.
#[derive(Debug, Default)]
pub(crate) struct HealthReporter {
    unreachable_since: Option<Instant>,
}

/// Reports that a bundled master lost or regained its write lease.
#[derive(Debug, Default)]
pub(crate) struct LeaseReporter {
    lost_since: Option<Instant>,
}

impl HealthReporter {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        for address in view.group.instances() {
            let Some(instance) = view.registry.get(address) else { continue };
            let is_lost_master = *address == view.group.master
                && matches!(verdict, Verdict::Crashed { .. } | Verdict::Down { .. });
            let down = is_lost_master || sdown::down(instance, view.group, view.now);
            let committed = view.group.down.contains(address);
            if down != committed {
                // A crash that is no longer proven does not mean that the instance has answered.
                if committed && sdown::suspect(instance, view.group, view.now) {
                    continue;
                }
                // Nor has it answered if this process has only just started or was paused.
                if committed && !(instance.up() && instance.ever_valid) {
                    continue;
                }
                if down && view.in_maintenance(address) {
                    continue;
                }
                let kind = if down { EventKind::SDown } else { EventKind::SDownEnd };
                out.propose_event(view, address, kind, "");
            }
        }
        let master = &view.group.master;
        let well = verdict == Verdict::Well;
        match verdict {
            Verdict::Down { votes } | Verdict::Crashed { votes } if !view.group.odown => {
                let quorum = view.group.settings.quorum;
                out.propose(Decision::Flag {
                    group: view.group.name.clone(),
                    instance: master.clone(),
                    kind: EventKind::ODown,
                    text: format!("#quorum {votes}/{quorum}"),
                    reason: view.master().and_then(sdown::service_refusal_reason).map(str::to_owned),
                });
            }
            _ if well && view.group.odown => out.propose_event(view, master, EventKind::ODownEnd, ""),
            _ => {}
        }
        // A master that just died looks unreachable for as long as its replicas' last received byte is
        // recent.
        if verdict == Verdict::Unreachable {
            let since = *self.unreachable_since.get_or_insert(view.now);
            let settled = view.now.since(since) > view.group.settings.down_after() / 2;
            if settled && !view.group.unreachable {
                out.propose_event(view, master, EventKind::Unreachable, "");
            }
        } else {
            self.unreachable_since = None;
            if well && view.group.unreachable {
                out.propose_event(view, master, EventKind::UnreachableEnd, "");
            }
        }
    }
}

impl LeaseReporter {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, lease: &LeaseTracker) {
        let master = &view.group.master;
        // A master that rejects the sentinels may still have its lease from its replicas.
        let is_unknown = view.master().is_some_and(Instance::refuses_link);
        if !view.group.bundled || view.group.failover.is_some() || is_unknown {
            self.lost_since = None;
            return;
        }
        // A first lease may take several round trips: committing its length, reading the master's timestamp,
        // the grant, and a reply that confirms it.
        let limit = LEASE_LOST_AFTER.max(view.lease_round_trip() * 8);
        let fresh = lease.has_lease(view.now, limit / 2);
        if fresh {
            self.lost_since = None;
            if view.group.lease_lost {
                out.propose_event(view, master, EventKind::LeaseBack, "");
            }
        } else {
            let since = *self.lost_since.get_or_insert(view.now);
            if view.now.since(since) > limit && !view.group.lease_lost {
                out.propose_event(view, master, EventKind::LeaseLost, "");
            }
        }
    }
}
