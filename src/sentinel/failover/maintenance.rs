//! Expiry of timed maintenance. Each sentinel counts down on its monotonic clock, and the leader proposes the
//! end. A wall-clock jump therefore neither shortens nor extends maintenance. Only a sentinel that started
//! later derives the end from the wall clock.

use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::ledger::{Group, Pause};
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// A group's maintenance deadlines on this process's clock, by instance. The key `None` is the group itself.
#[derive(Debug, Default)]
pub(crate) struct MaintenanceDeadlines {
    ends: BTreeMap<Option<Address>, (Pause, Instant)>,
}

impl MaintenanceDeadlines {
    pub(crate) fn note(&mut self, now: Instant, wall_ms: u64, group: &Group) {
        let policy = &group.policy;
        let own = policy.pause.iter().map(|pause| (None, pause));
        let each = policy.instances.iter().map(|(address, pause)| (Some(address.clone()), pause));
        let committed: BTreeMap<Option<Address>, &Pause> = own.chain(each).collect();
        self.ends.retain(|target, (known, _)| committed.get(target).is_some_and(|pause| *pause == known));
        for (target, pause) in committed {
            let Some(until_ms) = pause.until_ms else { continue };
            let length = until_ms.saturating_sub(pause.since_ms);
            let left = until_ms.saturating_sub(wall_ms).min(length);
            self.ends.entry(target).or_insert_with(|| (pause.clone(), now + Duration::from_millis(left)));
        }
    }

    fn next(&self) -> Option<Instant> {
        self.ends.values().map(|(_, end)| *end).min()
    }

    pub(crate) fn tick(&self, view: &GroupView, out: &mut Output) {
        let now = view.now;
        let over = self.ends.iter().filter(|(_, (_, end))| *end <= now);
        let over: Vec<Option<Address>> = over.map(|(target, _)| target.clone()).collect();
        for instance in over {
            let group = view.group.name.clone();
            let resume = PolicyDecision::Resume { group, instance, expired: true };
            out.propose(Decision::Policy(resume));
        }
        if let Some(next) = self.next().filter(|next| *next > now) {
            out.check_again_at(next);
        }
    }
}
