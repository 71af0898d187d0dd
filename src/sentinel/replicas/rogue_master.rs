//! Protects unelected masters that hold more data than the elected one, because demoting them would wipe
//! their unique writes. Each is left alone until an operator decides.
//!
//! Invariant: a protected server stays protected while it is unreachable, in maintenance, or overtaken by the
//! elected master, until it is seen to be empty or no longer master.

use crate::model::{Address, ReplId};
use crate::sentinel::failover::limits::Hold;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::{Guard, PolicyDecision};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::stdx::time::Duration;
use std::collections::BTreeSet;

/// An unchanged INFO does not wake the group, so it is checked again after this time.
const ANSWER_EXPECTED: Duration = Duration::from_millis(5);

/// Whether an unelected master is ahead of the elected one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ahead {
    Yes,
    No,
    Unknown,
}

impl Work<'_> {
    /// Returns the servers that must not be reconfigured now. Commits changes to the protected set, and sets
    /// a hold that tells the operator what to do.
    pub(crate) fn protect_rogue_masters(&mut self) -> BTreeSet<Address> {
        let mut untouched = BTreeSet::new();
        let mut to_report = None;
        for address in self.group.replicas.clone() {
            let known = self.group.policy.spared.contains(&address);
            let spared = match self.registry.get(&address).and_then(Instance::current) {
                None => known,
                Some(facts) if facts.loading => known,
                Some(facts) if !facts.is_master() || facts.awaiting() => false,
                Some(facts) if known => facts.keys > 0,
                Some(facts) => match self.is_ahead_of_master(&address, facts) {
                    Ahead::Yes => true,
                    Ahead::No => false,
                    Ahead::Unknown => {
                        let master = self.group.master.clone();
                        self.ensure_info_requested(&master);
                        self.next_check = self.next_check.min(self.now + ANSWER_EXPECTED);
                        untouched.insert(address);
                        continue;
                    }
                },
            };
            if spared != known {
                let (group, instance) = (self.group.name.clone(), address.clone());
                self.decisions.push(Decision::Policy(PolicyDecision::Spare { group, instance, spared }));
            }
            if spared {
                let repaired = self.in_maintenance(&address);
                to_report = to_report.or_else(|| (!repaired).then(|| address.clone()));
                untouched.insert(address);
            }
        }
        if let Some(address) = to_report {
            self.hold_for_rogue_master(&address);
        }
        untouched
    }

    /// Checks a stock server that was promoted externally after it followed the committed master. A returning
    /// old master does not qualify: its epoch is over and its replication ID is known. Neither does a replica
    /// restarted from its snapshot: its replication ID is new but has no writes.
    fn is_ahead_of_master(&self, address: &Address, rogue: &InstanceInfo) -> Ahead {
        let Some(master) = self.master().and_then(Instance::current) else { return Ahead::No };
        // The master may have handed its role over with FAILOVER since it was last asked.
        let promoted_at = self.registry.get(address).map(|instance| instance.role_since);
        if !self.group.bundled && promoted_at.is_some_and(|at| master.asked_at < at) {
            return Ahead::Unknown;
        }
        if self.holds_missed_writes(rogue) {
            return Ahead::Yes;
        }
        // If two servers continued the same replication ID before this fleet existed, either may be the older
        // one.
        let before = |id: &ReplId| self.group.ancestors.iter().any(|ancestor| ancestor.history == *id);
        let before_us = self.group.failovers == 0 && rogue.history2.as_ref().is_some_and(before);
        let made_by_hand = rogue.bundled.is_none()
            && self.group.history.is_some()
            && (rogue.history2 == self.group.history || before_us)
            && rogue.offset > rogue.offset2
            && !rogue.untouched;
        match made_by_hand && rogue.offset > master.offset {
            false => Ahead::No,
            // The master's INFO is older, so it may have caught up since.
            true if master.asked_at < rogue.asked_at => Ahead::Unknown,
            true => Ahead::Yes,
        }
    }

    fn hold_for_rogue_master(&mut self, address: &Address) {
        let (group, master) = (&self.group.name, &self.group.master);
        let reason = format!(
            "{address} was made master by somebody and has more than {master}, the elected one: demoting it would \
             wipe what only it has; save that and make it a replica (REPLICAOF {} {}), or remove {group}, make its other \
             servers replicas of {address}, and monitor it there",
            master.host, master.port
        );
        self.hold = Some(Hold { guard: Guard::RogueMaster, reason, until_ms: None });
    }
}
