//! Expiry of timed maintenance. Each sentinel counts down on its monotonic clock, and the leader proposes the
//! end. A wall-clock jump therefore neither shortens nor extends maintenance. Only a sentinel that started
//! later derives the end from the wall clock.

use crate::model::Address;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::ledger::{Group, Pause};
use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// A group's maintenance deadlines on this process's clock, by instance. The key `None` is the group itself.
#[derive(Debug, Default)]
pub(crate) struct MaintenanceDeadlines {
    ends: BTreeMap<Option<Address>, (Pause, Instant)>,
}

impl MaintenanceDeadlines {
    pub fn note(&mut self, now: Instant, wall_ms: u64, group: &Group) {
        let policy = &group.policy;
        let own = policy.pause.iter().map(|pause| (None, pause));
        let each = policy.instances.iter().map(|(address, pause)| (Some(address.clone()), pause));
        let committed: BTreeMap<Option<Address>, &Pause> = own.chain(each).collect();
        self.ends.retain(|about, (known, _)| committed.get(about).is_some_and(|pause| *pause == known));
        for (about, pause) in committed {
            let Some(until_ms) = pause.until_ms else { continue };
            let length = until_ms.saturating_sub(pause.since_ms);
            let left = until_ms.saturating_sub(wall_ms).min(length);
            self.ends.entry(about).or_insert_with(|| (pause.clone(), now + Duration::from_millis(left)));
        }
    }

    fn next(&self) -> Option<Instant> {
        self.ends.values().map(|(_, end)| *end).min()
    }
}

impl Work<'_> {
    pub(crate) fn end_maintenance(&mut self) {
        let now = self.now;
        let over = self.runtime.maintenance.ends.iter().filter(|(_, (_, end))| *end <= now);
        let over: Vec<Option<Address>> = over.map(|(about, _)| about.clone()).collect();
        for instance in over {
            let group = self.group.name.clone();
            let resume = PolicyDecision::Resume { group, instance, expired: true };
            self.decisions.push(Decision::Policy(resume));
        }
        if let Some(next) = self.runtime.maintenance.next().filter(|next| *next > now) {
            self.next_check = self.next_check.min(next);
        }
    }

    /// Whether this instance is in maintenance. Its silence is then ignored and it is not promoted
    /// automatically.
    pub(crate) fn in_maintenance(&self, instance: &Address) -> bool {
        self.group.policy.instances.contains_key(instance)
    }
}
