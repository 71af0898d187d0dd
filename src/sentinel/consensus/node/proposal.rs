//! Proposals to the leader: data entries and membership changes.

use super::Consensus;
use crate::base::model::NodeId;
use crate::base::stdx::time::Now;
use crate::sentinel::consensus::members::{Change, ChangeError};
use crate::sentinel::consensus::{Action, MAX_PROPOSAL, Role};

/// Why a proposal was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this node is not the leader")]
    NotLeader { leader: Option<NodeId> },
    #[error("too many uncommitted entries, or a leadership transfer is in progress")]
    Busy,
    #[error("a proposal of {bytes} bytes is larger than {MAX_PROPOSAL}")]
    TooLarge { bytes: usize },
}

impl Consensus {
    /// Proposes `data` and returns the index it will have if it commits in this term. If the term changes
    /// before that index is applied, the outcome is unknown.
    pub fn propose(
        &mut self,
        now: Now,
        data: Vec<u8>,
        actions: &mut Vec<Action>,
    ) -> Result<u64, ProposeError> {
        if !self.ended {
            self.advance_time(now, actions);
        }
        let index = self.append_proposal(data);
        self.process_ready(actions);
        index
    }

    /// Like `propose` for several entries, with one durable write for all of them.
    pub(crate) fn propose_all(
        &mut self,
        now: Now,
        all: Vec<Vec<u8>>,
        actions: &mut Vec<Action>,
    ) -> Vec<Result<u64, ProposeError>> {
        if !self.ended {
            self.advance_time(now, actions);
        }
        let indexes = all.into_iter().map(|data| self.append_proposal(data)).collect();
        self.process_ready(actions);
        indexes
    }

    /// Appends to the leader's log. The next `Ready` batch persists and sends the entry.
    fn append_proposal(&mut self, data: Vec<u8>) -> Result<u64, ProposeError> {
        if self.ended || self.role() != Role::Leader {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        if data.len() > MAX_PROPOSAL {
            return Err(ProposeError::TooLarge { bytes: data.len() });
        }
        self.node.propose(Vec::new(), data).map_err(|_| ProposeError::Busy)?;
        Ok(self.node.raft.raft_log.last_index())
    }

    /// Proposes a membership change. Once it commits, it takes effect and `data` is emitted with
    /// [`Action::Apply`]. Only one change can be pending.
    pub fn change_members(
        &mut self,
        now: Now,
        change: Change,
        data: &[u8],
        actions: &mut Vec<Action>,
    ) -> Result<u64, ChangeError> {
        self.propose_change(now, change, change.validation_error(&self.members, self.id), data, actions)
    }

    /// Like `change_members`, to make a member a learner.
    pub(crate) fn demote(
        &mut self,
        now: Now,
        id: NodeId,
        data: &[u8],
        actions: &mut Vec<Action>,
    ) -> Result<u64, ChangeError> {
        let fault = Change::Remove(id).validation_error(&self.members, self.id);
        self.propose_change(now, Change::AddLearner(id), fault, data, actions)
    }

    fn propose_change(
        &mut self,
        now: Now,
        change: Change,
        fault: Option<&'static str>,
        data: &[u8],
        actions: &mut Vec<Action>,
    ) -> Result<u64, ChangeError> {
        if self.ended || self.role() != Role::Leader {
            return Err(ProposeError::NotLeader { leader: self.leader() }.into());
        }
        let entry = change.encode(data);
        if entry.len() > MAX_PROPOSAL {
            return Err(ProposeError::TooLarge { bytes: entry.len() }.into());
        }
        self.advance_time(now, actions);
        if self.role() != Role::Leader {
            return Err(ProposeError::NotLeader { leader: self.leader() }.into());
        }
        // The crate would accept the proposal but commit an empty entry instead.
        if self.node.raft.has_pending_conf() || self.members.is_joint() {
            return Err(ChangeError::Unsettled);
        }
        if let Some(fault) = fault {
            return Err(ChangeError::Invalid(fault));
        }
        self.node.propose_conf_change(entry, change.to_conf_change()).map_err(|_| ProposeError::Busy)?;
        let index = self.node.raft.raft_log.last_index();
        self.process_ready(actions);
        Ok(index)
    }
}
