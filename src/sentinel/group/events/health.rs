//! Reports health changes that the log does not have yet: subjectively down, objectively down, unreachable,
//! and write lease lost. Takes no action on them.

use crate::model::Address;
use crate::model::event::EventKind;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::Duration;

/// How long a master must be without a write lease before an event is emitted.
const LEASE_LOST_AFTER: Duration = Duration::from_secs(1);

impl Work<'_> {
    pub(crate) fn report_health(&mut self, verdict: Verdict) {
        for address in self.group.instances().cloned().collect::<Vec<_>>() {
            let Some(instance) = self.registry.get(&address) else { continue };
            let crashed = address == self.group.master && matches!(verdict, Verdict::Crashed { .. });
            let down = crashed || sdown::down(instance, self.group, self.now);
            let committed = self.group.down.contains(&address);
            if down != committed {
                // A crash that is no longer proven does not mean that the instance has answered.
                if committed && sdown::suspect(instance, self.group, self.now) {
                    continue;
                }
                // Nor has it answered if this process has only just started or was paused.
                if committed && !(instance.up() && instance.ever_valid) {
                    continue;
                }
                if down && self.in_maintenance(&address) {
                    continue;
                }
                let kind = if down { EventKind::SDown } else { EventKind::SDownEnd };
                self.propose_event(&address, kind, "");
            }
        }
        let master = self.group.master.clone();
        let well = verdict == Verdict::Well;
        match verdict {
            Verdict::Down { votes } | Verdict::Crashed { votes } if !self.group.odown => {
                let quorum = self.group.settings.quorum;
                self.decisions.push(Decision::Flag {
                    group: self.group.name.clone(),
                    instance: master.clone(),
                    kind: EventKind::ODown,
                    text: format!("#quorum {votes}/{quorum}"),
                    reason: self.master().and_then(sdown::service_refusal_reason).map(str::to_owned),
                });
            }
            _ if well && self.group.odown => self.propose_event(&master, EventKind::ODownEnd, ""),
            _ => {}
        }
        // A master that just died looks unreachable for as long as its replicas' last received byte is
        // recent.
        if verdict == Verdict::Unreachable {
            let since = *self.runtime.unreachable_since.get_or_insert(self.now);
            let settled = self.now.since(since) > self.group.settings.down_after() / 2;
            if settled && !self.group.unreachable {
                self.propose_event(&master, EventKind::Unreachable, "");
            }
        } else {
            self.runtime.unreachable_since = None;
            if well && self.group.unreachable {
                self.propose_event(&master, EventKind::UnreachableEnd, "");
            }
        }
        self.report_lease(&master);
    }

    fn report_lease(&mut self, master: &Address) {
        if !self.group.bundled || self.group.failover.is_some() {
            self.runtime.lease_lost_since = None;
            return;
        }
        // A first lease may need a commit of its length, a stamp, the grant, and an answer that shows it.
        let limit = LEASE_LOST_AFTER.max(self.lease_round_trip() * 8);
        let fresh = self.runtime.lease.has_lease(self.now, limit / 2);
        if fresh {
            self.runtime.lease_lost_since = None;
            if self.group.lease_lost {
                self.propose_event(master, EventKind::LeaseBack, "");
            }
        } else {
            let since = *self.runtime.lease_lost_since.get_or_insert(self.now);
            if self.now.since(since) > limit && !self.group.lease_lost {
                self.propose_event(master, EventKind::LeaseLost, "");
            }
        }
    }
}
