//! Proposes the decisions of many groups as one batch. Each group gets its own log entry, because an entry
//! defines an epoch, but the batch costs one disk sync per node. When 60 masters fail at once, their
//! failovers therefore advance in parallel.

use crate::sentinel::Action;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::Now;

/// A group name and the decisions to propose for it.
pub(crate) type Item = (String, Vec<Decision>);

impl Sentinel {
    /// Returns whether anything was proposed. A single-node fleet has already applied it on return, so more
    /// work may be due.
    pub(crate) fn propose_batch(&mut self, now: Now, actions: &mut Vec<Action>) -> bool {
        let (mut names, mut entries) = (Vec::new(), Vec::new());
        for (name, decisions) in std::mem::take(&mut self.proposal_batch) {
            // A dropped decision is derived again at the group's next check.
            if let Ok(entry) = self.encode_entry(now, decisions) {
                names.push(name);
                entries.push(entry);
            }
        }
        if names.is_empty() {
            return false;
        }
        for (index, _) in (self.consensus.last_index() + 1..).zip(&names) {
            self.commits.proposed(index, now.mono);
        }
        let mut out = Vec::new();
        let indexes = self.consensus.propose_all(now, entries, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
        for (name, index) in names.iter().zip(indexes) {
            let open = index.ok().filter(|index| *index > self.ledger.applied);
            if let (Some(index), Some(own)) = (open, self.groups.get_mut(name)) {
                own.proposed(index, now.mono);
            }
        }
        true
    }
}
