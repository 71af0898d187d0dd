//! Collects the decisions of many groups in one batch. Each group gets its own log entry, because an entry
//! defines an epoch, but the batch costs one disk sync per node. When 60 masters fail at once, their
//! failovers therefore advance in parallel.

use super::Proposals;
use crate::sentinel::ledger::decision::Decision;

impl Proposals {
    pub(crate) fn is_batched(&self, group: &str) -> bool {
        self.batch.iter().any(|(name, _)| name == group)
    }

    pub(crate) fn add_to_batch(&mut self, group: &str, decisions: Vec<Decision>) {
        self.batch.push((group.to_owned(), decisions));
    }

    /// Each group's name and decisions, in the order in which they were added.
    pub(crate) fn take_batch(&mut self) -> Vec<(String, Vec<Decision>)> {
        std::mem::take(&mut self.batch)
    }
}
