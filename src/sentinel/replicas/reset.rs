//! Protects replicas from SENTINEL RESET. If the master's state differs from the ledger, an unreachable
//! replica may hold the last copy of writes that WAIT acknowledged. A replica that answers as a member of the
//! group is not stale either.

use crate::model::Address;
use crate::model::event::EventKind;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::Bundled;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::Instant;

impl Sentinel {
    /// Removes protected replicas from RESET decisions. If the master has restarted, is silent or was never
    /// seen, no replica is forgotten and its down state is not cleared.
    pub(crate) fn protect_replicas_from_reset(&self, now: Instant, decisions: &mut Vec<Decision>) {
        let is_reset = |decision: &Decision| matches!(decision, Decision::Reset { .. });
        if !decisions.iter().any(is_reset) {
            return;
        }
        for decision in decisions.iter_mut() {
            if let Decision::Reset { group, forget } = decision {
                match self.has_serving_master(group, now) {
                    true => forget.retain(|replica| !self.answers_as_member(group, replica)),
                    false => forget.clear(),
                }
            }
        }
        decisions.retain(|decision| match decision {
            Decision::Flag { group, kind: EventKind::ODownEnd, .. } => self.has_serving_master(group, now),
            _ => true,
        });
    }

    /// Notes replicas that returned while their removal was being committed, so that they are added back at
    /// once.
    pub(crate) fn note_returned(&mut self, now: Instant, decisions: &[Decision]) {
        for decision in decisions {
            let Decision::Reset { group, forget } = decision else { continue };
            let is_back = |replica: &&Address| {
                !self.ledger.group(group).is_some_and(|group| group.knows(replica))
                    && self.answers_as_member(group, replica)
            };
            let returned: Vec<Address> = forget.iter().filter(is_back).cloned().collect();
            if let Some(runtime) = self.groups.get_mut(group) {
                runtime.replicas_to_readd.extend(returned.into_iter().map(|replica| (replica, now)));
            }
        }
    }

    /// Whether the server answers as a member of this group, or as a new server without a group. It would be
    /// rediscovered, but until then a master that restarts empty would appear to be the only copy.
    fn answers_as_member(&self, group: &str, replica: &Address) -> bool {
        let Some(master) = self.ledger.group(group).map(|group| &group.master) else { return false };
        self.registry.get(replica).and_then(Instance::current).is_some_and(|facts| {
            // A returning old master still reports the master role.
            let of_fleet = |bundled: &Bundled| bundled.group.is_empty() || bundled.group == group;
            facts.follows(master) || facts.bundled.as_ref().is_some_and(of_fleet)
        })
    }

    fn has_serving_master(&self, group: &str, now: Instant) -> bool {
        let Some(group) = self.ledger.group(group) else { return false };
        let Some(master) = self.registry.get(&group.master) else { return false };
        let serves = |master: &Instance| {
            master.current().is_some_and(|facts| {
                // A stock server that restarted with its data serves again without being confirmed.
                let known = facts.run_id == group.run_id || (facts.bundled.is_none() && facts.holds_data());
                facts.is_master() && !facts.awaiting() && !facts.loading && known
            })
        };
        serves(master) && !sdown::suspect(master, group, now)
    }
}
