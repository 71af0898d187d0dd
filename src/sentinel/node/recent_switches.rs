//! The master switches that this leader has applied, and that another sentinel may not have yet. The old master's
//! clients are disconnected only after that, because they could be given its address again.

use crate::base::stdx::time::{Duration, Instant};
use std::collections::VecDeque;

/// Time for connected sentinels to learn of a new master.
const PROPAGATION_LIMIT: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Switch {
    group: String,
    index: u64,
    deadline: Instant,
}

#[derive(Debug, Default)]
pub(super) struct RecentSwitches {
    /// In the order of the log, which is the order in which the other sentinels learn of them.
    switches: VecDeque<Switch>,
}

impl RecentSwitches {
    /// Records that the entry at `index` switched the group's master.
    pub(super) fn push(&mut self, now: Instant, group: &str, index: u64, fleet_round_trip: Duration) {
        let deadline = now + PROPAGATION_LIMIT.max(fleet_round_trip * 2);
        self.switches.push_back(Switch { group: group.to_owned(), index, deadline });
    }

    /// Whether a sentinel may still name the group's previous master.
    pub(super) fn contains(&self, group: &str) -> bool {
        self.switches.iter().any(|switch| switch.group == group)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.switches.front().map(|switch| switch.deadline)
    }

    /// Removes the oldest switch if all sentinels have it or its time is up, and returns its group.
    pub(super) fn pop_propagated(
        &mut self,
        now: Instant,
        is_known_to_all: impl Fn(u64) -> bool,
    ) -> Option<String> {
        self.switches.front().filter(|oldest| oldest.deadline <= now || is_known_to_all(oldest.index))?;
        self.switches.pop_front().map(|switch| switch.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_is_awaited_until_all_sentinels_have_it_or_the_time_is_up() {
        let (mut switches, at) = (RecentSwitches::default(), Instant::from_millis);
        switches.push(at(0), "a", 7, Duration::ZERO);
        switches.push(at(1), "b", 8, Duration::from_millis(50));
        assert_eq!(switches.next_deadline(), Some(at(20)));
        assert_eq!(switches.pop_propagated(at(2), |index| index <= 6), None);
        assert_eq!(switches.pop_propagated(at(2), |index| index <= 7).as_deref(), Some("a"));
        assert_eq!((switches.contains("a"), switches.contains("b")), (false, true));
        assert_eq!(switches.pop_propagated(at(100), |_| false), None);
        assert_eq!(switches.pop_propagated(at(101), |_| false).as_deref(), Some("b"));
        assert_eq!(switches.next_deadline(), None);
    }
}
