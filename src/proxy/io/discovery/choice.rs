//! Chooses the master from the answers of several sentinels, which learn of a failover at different times.

use crate::base::model::{Address, Epoch};
use std::time::{Duration, Instant};

/// How long all answers must have an older epoch before one is accepted. A lagging sentinel catches up sooner,
/// whereas a group that was removed and monitored again keeps its lower epoch.
pub(super) const OLDER_EPOCH_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Master(Address, Epoch),
    /// The sentinel has a majority and names no master, or does not know the group.
    NoMaster,
    /// The sentinel cannot be reached, or is cut off from the majority.
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::proxy::io) struct Route {
    /// The last known master. Existing connections end only when it changes.
    pub(in crate::proxy::io) master: Option<Address>,
    /// New connections wait, because another server may have the master's address.
    is_withdrawn: bool,
}

impl Route {
    pub(in crate::proxy::io) fn for_new_connections(&self) -> Option<&Address> {
        self.master.as_ref().filter(|_| !self.is_withdrawn)
    }
}

pub(super) struct Choice {
    answers: Vec<Answer>,
    route: Route,
    epoch: Epoch,
    only_older_since: Option<Instant>,
}

impl Choice {
    pub(super) fn new(sentinels: usize) -> Self {
        Choice {
            answers: vec![Answer::Unknown; sentinels],
            route: Route::default(),
            epoch: 0,
            only_older_since: None,
        }
    }

    pub(super) fn add_sentinel(&mut self) {
        self.answers.push(Answer::Unknown);
    }

    pub(super) fn update(&mut self, sentinel: usize, answer: Answer, now: Instant) -> &Route {
        let previous = std::mem::replace(&mut self.answers[sentinel], answer.clone());
        let newest = self.masters().map(|(_, epoch)| epoch).max();
        self.only_older_since =
            newest.filter(|newest| *newest < self.epoch).map(|_| self.only_older_since.unwrap_or(now));
        if let Answer::Master(address, epoch) = answer
            && self.accepts(epoch, &previous, now)
        {
            (self.route.master, self.epoch) = (Some(address), epoch);
        }
        if self.masters().any(|(address, _)| self.is_current(address)) {
            self.route.is_withdrawn = false;
        } else if self.answers.contains(&Answer::NoMaster) {
            self.route.is_withdrawn = true;
        }
        &self.route
    }

    pub(super) fn route(&self) -> &Route {
        &self.route
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn accepts(&self, epoch: Epoch, previous: &Answer, now: Instant) -> bool {
        if epoch != self.epoch {
            let is_overdue = |since| now.duration_since(since) >= OLDER_EPOCH_DELAY;
            return epoch > self.epoch || self.only_older_since.is_some_and(is_overdue);
        }
        // Within one epoch, follow a sentinel that has just left the current master, not one that lags.
        matches!(previous, Answer::Master(address, _) if self.is_current(address))
            || !self.masters().any(|(address, _)| self.is_current(address))
    }

    fn is_current(&self, address: &Address) -> bool {
        self.route.master.as_ref() == Some(address)
    }

    fn masters(&self) -> impl Iterator<Item = (&Address, Epoch)> {
        self.answers.iter().filter_map(|answer| match answer {
            Answer::Master(address, epoch) => Some((address, *epoch)),
            Answer::NoMaster | Answer::Unknown => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master(port: u16, epoch: Epoch) -> Answer {
        Answer::Master(Address::new("h", port), epoch)
    }

    /// Each step is a second, a sentinel, its answer, and the port that new connections then go to.
    fn check(steps: &[(u64, usize, Answer, Option<u16>)]) {
        let (mut choice, start) = (Choice::new(2), Instant::now());
        for (second, sentinel, answer, port) in steps {
            let route = choice.update(*sentinel, answer.clone(), start + Duration::from_secs(*second));
            assert_eq!(route.for_new_connections().map(|address| address.port), *port, "second {second}");
        }
    }

    #[test]
    fn a_lagging_sentinel_does_not_undo_a_switch() {
        for new_epoch in [1, 2] {
            check(&[
                (0, 0, master(1, 1), Some(1)),
                (1, 1, master(1, 1), Some(1)),
                (2, 0, master(2, new_epoch), Some(2)),
                (3, 1, master(1, 1), Some(2)),
                (60, 1, master(1, 1), Some(2)),
            ]);
        }
    }

    #[test]
    fn an_older_epoch_is_accepted_after_a_delay() {
        check(&[
            (0, 0, master(2, 5), Some(2)),
            (1, 0, master(1, 1), Some(2)),
            (10, 0, master(1, 1), Some(2)),
            (11, 0, master(1, 1), Some(1)),
        ]);
    }

    #[test]
    fn only_an_informed_sentinel_withdraws_the_master() {
        check(&[
            (0, 0, master(1, 1), Some(1)),
            (1, 0, Answer::Unknown, Some(1)),
            (2, 1, Answer::NoMaster, None),
            (3, 1, Answer::Unknown, None),
            (4, 0, master(1, 1), Some(1)),
        ]);
    }
}
