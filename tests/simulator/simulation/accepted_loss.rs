//! Decides which losses I3a, I4 and I5 excuse in a world with one group.
//!
//! Only an operator's choice or an injected fault opens an [`Exemption`]. The sentinels must also report the risk, but
//! that excuses nothing by itself.

use super::values::Values;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Why the master of an epoch may lack confirmed writes, from the narrowest reason to the widest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// Covers a write only if faults destroyed it on as many servers as had to confirm it. The old master's lease
    /// must still be awaited.
    DestroyedCopies,
    Available,
    ForcedFailover,
}

pub struct AcceptedLoss {
    is_safe: bool,
    quorum: usize,
    has_force_command: bool,
    is_attempt_forced: bool,
    /// By server, the writes of which a fault destroyed its copy.
    destroyed: BTreeMap<usize, Values>,
    by_epoch: BTreeMap<u64, Exemption>,
}

impl AcceptedLoss {
    pub fn new(is_safe: bool, quorum: usize) -> Self {
        AcceptedLoss {
            is_safe,
            quorum,
            has_force_command: false,
            is_attempt_forced: false,
            destroyed: BTreeMap::new(),
            by_epoch: BTreeMap::new(),
        }
    }

    pub fn record_force_command(&mut self) {
        self.has_force_command = true;
    }

    pub fn record_destroyed(&mut self, node: usize, writes: &Values) {
        self.destroyed.entry(node).or_default().add(writes);
    }

    pub fn begin_attempt(&mut self, epoch: u64, is_reported_as_forced: bool) {
        self.is_attempt_forced = is_reported_as_forced && self.has_force_command;
        if self.is_attempt_forced {
            self.exempt(epoch, Exemption::ForcedFailover);
        }
    }

    /// What applies if the sentinels report a risk in the current attempt.
    pub fn current_exemption(&self) -> Exemption {
        match (self.is_attempt_forced, self.is_safe) {
            (true, _) => Exemption::ForcedFailover,
            (false, false) => Exemption::Available,
            (false, true) => Exemption::DestroyedCopies,
        }
    }

    pub fn exempt(&mut self, epoch: u64, exemption: Exemption) {
        let widest = self.by_epoch.entry(epoch).or_insert(exemption);
        *widest = exemption.max(*widest);
    }

    /// Whether an operator has accepted any loss, and a second master, in one of these epochs.
    pub fn is_accepted_by_operator(&self, epochs: RangeInclusive<u64>) -> bool {
        self.by_epoch.range(epochs).any(|(_, exemption)| *exemption > Exemption::DestroyedCopies)
    }

    /// The writes that the master of this epoch may lack because of faults alone.
    pub fn destroyed_writes(&self, epoch: u64) -> Values {
        let mut writes = Values::default();
        if self.by_epoch.contains_key(&epoch) {
            self.destroyed.values().for_each(|of_server| writes.add(of_server));
        }
        let copies =
            |write: u64| self.destroyed.values().filter(|of_server| of_server.contains(write)).count();
        writes.newest().filter(|write| copies(*write) > self.quorum).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::simulation::checkers::Checkers;
    use crate::simulation::schedule::Plan;
    use vedette::base::model::event::{Event, EventKind};

    const WRITE: u64 = 7;

    /// Node 0 has confirmed a write, and the sentinels begin epoch 2 with a reported risk.
    fn after_reported_risk(safe: bool, cause: &str, prepare: fn(&mut Checkers)) -> Checkers {
        let mut checkers = Checkers::new(&Plan { bundled: true, safe, nodes: 3, ..Plan::from_seed(1) });
        checkers.acknowledged(0, 0, 1, WRITE, "");
        checkers.client_got_ack(WRITE, 1);
        prepare(&mut checkers);
        for (id, kind) in [(1, EventKind::TryFailover), (2, EventKind::DataLossRisk)] {
            let (group, payload) = Default::default();
            let details = vec![("cause".to_owned(), cause.to_owned())];
            checkers
                .event(0, &Event { id, at_ms: 0, kind, group, epoch: 2, instance: None, payload, details });
        }
        checkers
    }

    fn destroy(checkers: &mut Checkers, node: usize, write: u64) {
        checkers.accepted_loss.record_destroyed(node, &[write].into_iter().collect());
    }

    fn destroy_both_copies(checkers: &mut Checkers) {
        destroy(checkers, 0, WRITE);
        destroy(checkers, 1, WRITE);
    }

    fn force(checkers: &mut Checkers) {
        checkers.accepted_loss.record_force_command();
    }

    #[test]
    fn reported_risk_alone_excuses_no_lost_write() {
        let is_excused = |safe, cause, prepare| {
            let mut checkers = after_reported_risk(safe, cause, prepare);
            checkers.became_master(2, 2, &[], &[WRITE].into_iter().collect());
            !checkers.failed()
        };
        assert!(!is_excused(true, "down", |_| ()));
        assert!(!is_excused(true, "forced", |_| ()), "no operator asked for it");
        assert!(
            !is_excused(true, "down", |checkers| destroy(checkers, 0, WRITE)),
            "a replica confirmed it too"
        );
        assert!(!is_excused(true, "down", |checkers| (0..2).for_each(|node| destroy(
            checkers,
            node,
            WRITE - 1
        ))));
        assert!(is_excused(true, "down", destroy_both_copies));
        assert!(is_excused(true, "forced", force));
        assert!(is_excused(false, "down", |_| ()));
    }

    #[test]
    fn only_an_operator_excuses_a_second_master() {
        let is_excused = |safe, cause, prepare| {
            let mut checkers = after_reported_risk(safe, cause, prepare);
            checkers.still_leased((0, 1), 2, 2, "");
            !checkers.failed()
        };
        assert!(!is_excused(true, "down", destroy_both_copies));
        assert!(is_excused(true, "forced", force));
        assert!(is_excused(false, "down", |_| ()));
    }
}
