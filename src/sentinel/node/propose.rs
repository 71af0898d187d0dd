//! Passes decisions and membership changes to Raft.

use super::Sentinel;
use crate::base::stdx::time::Now;
use crate::sentinel::Action;
use crate::sentinel::consensus::Change;
use crate::sentinel::fleet::proposals::{check_feature_level, refusal};
use crate::sentinel::ledger::MemberDecision;
use crate::sentinel::ledger::decision::{Decision, Entry};

impl Sentinel {
    /// Proposes one entry. Returns the index it will have if it commits in this term.
    pub(super) fn propose(
        &mut self,
        now: Now,
        decisions: Vec<Decision>,
        actions: &mut Vec<Action>,
    ) -> Result<u64, String> {
        let data = self.encode_entry(now, decisions)?;
        let mut out = Vec::new();
        // A single-node fleet commits before `propose` returns.
        self.proposals.proposed(self.consensus.last_index() + 1, now.mono);
        let result = self.consensus.propose(now, data, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
        result.map_err(refusal)
    }

    /// Proposes the batched decisions, one entry per group. Returns whether anything was proposed. A
    /// single-node fleet has already applied it on return, so more work may be due.
    pub(super) fn propose_batch(&mut self, now: Now, actions: &mut Vec<Action>) -> bool {
        let (mut names, mut entries) = (Vec::new(), Vec::new());
        for (name, decisions) in self.proposals.take_batch() {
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
            self.proposals.proposed(index, now.mono);
        }
        let mut out = Vec::new();
        let indexes = self.consensus.propose_all(now, entries, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
        for (name, index) in names.iter().zip(indexes) {
            let open = index.ok().filter(|index| *index > self.ledger.applied);
            if let (Some(index), Some(runtime)) = (open, self.groups.get_mut(name)) {
                runtime.proposed(index, now.mono);
            }
        }
        true
    }

    /// Proposes a Raft membership change and these decisions as one entry. Returns false if it was not
    /// proposed, for example because another change is pending.
    pub(super) fn propose_change(
        &mut self,
        now: Now,
        change: Change,
        decisions: Vec<Decision>,
        actions: &mut Vec<Action>,
    ) -> bool {
        let entry = Entry { at_ms: now.wall.as_millis(), by: self.config.id, decisions };
        let Ok(data) = entry.encode() else { return false };
        let mut out = Vec::new();
        let taken = match entry.decisions[..] {
            [Decision::Member(MemberDecision::Standby { id })] => {
                self.consensus.demote(now, id, &data, &mut out)
            }
            _ => self.consensus.change_members(now, change, &data, &mut out),
        };
        self.handle_consensus_actions(now, out, false, actions);
        taken.is_ok()
    }

    /// Encodes one log entry, adding this sentinel's evidence for the incident records.
    fn encode_entry(&mut self, now: Now, mut decisions: Vec<Decision>) -> Result<Vec<u8>, String> {
        check_feature_level(&self.ledger, &decisions)?;
        self.attach_evidence(now, &mut decisions);
        self.proposals.encode(&Entry { at_ms: now.wall.as_millis(), by: self.config.id, decisions })
    }
}
