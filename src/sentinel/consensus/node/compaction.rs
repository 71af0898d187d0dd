//! Log compaction: when a snapshot is due, and when it is not allowed.

use super::Consensus;
use crate::sentinel::consensus::{Action, MAX_STATE, Persist, SnapshotRecord};

/// The state is larger than [`MAX_STATE`] and could not be sent to a peer; nothing was compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a state of {bytes} bytes is larger than {MAX_STATE} and could not be sent to a peer")]
pub struct StateTooLarge {
    pub bytes: usize,
}

impl Consensus {
    /// Whether a snapshot should be taken: enough entries follow the latest one, or a newly added member
    /// needs one that lists it. Never true in a joint configuration.
    pub fn snapshot_due(&self) -> bool {
        let behind = self.applied.saturating_sub(self.snapshot().index);
        let wanted = behind > 0 && self.node.store().snapshot_wanted();
        let is_allowed = !self.ended && !self.members.is_joint() && self.applied >= self.compact_next;
        // A node that is no longer a member could not restart from a snapshot that does not list it.
        is_allowed && self.members.contains(self.id) && (wanted || behind >= self.compact_after)
    }

    /// Takes a snapshot and discards the entries up to `index`. `state` is the result of applying them. Does
    /// nothing if `index` is not after the last snapshot, is before the last membership change, or is not
    /// applied yet.
    pub fn compact(
        &mut self,
        index: u64,
        state: Vec<u8>,
        actions: &mut Vec<Action>,
    ) -> Result<(), StateTooLarge> {
        if state.len() > MAX_STATE {
            self.compact_next = self.applied + self.compact_after;
            return Err(StateTooLarge { bytes: state.len() });
        }
        let log = self.node.store();
        let Some(term) = log.term_at(index) else { return Ok(()) };
        if self.ended || index <= log.snapshot_record().index || index > self.applied {
            return Ok(());
        }
        if self.members.is_joint() || index < self.members_since {
            return Ok(());
        }
        let voters = self.members.voters.iter().copied().collect();
        let learners = self.members.learners.iter().copied().collect();
        let snapshot = SnapshotRecord { index, term, voters, learners, state };
        // Also write the current hard state, because the stored commit index may be lower than the snapshot's
        // index.
        let hard_state = Some(self.hard_state());
        self.commit(Persist { snapshot: Some(snapshot), hard_state, ..Persist::default() }, actions);
        Ok(())
    }

    /// The newest snapshot.
    pub fn snapshot(&self) -> &SnapshotRecord {
        self.node.store().snapshot_record()
    }

    /// Entries held in memory: those since the newest snapshot.
    pub fn entry_count(&self) -> u64 {
        self.node.store().entry_count()
    }
}
