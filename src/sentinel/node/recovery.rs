//! Recovery from the permanent loss of a sentinel majority: turns the log of one survivor into the log of a fleet of one.
//!
//! Every stored entry is applied, also beyond the stored commit index. That index is written lazily, so such entries
//! were most likely committed, and a Raft leader with this log would commit them too.

use super::{Sentinel, StartError};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::tally;
use crate::base::stdx::time::Now;
use crate::sentinel::Identity;
use crate::sentinel::consensus::{HardState, MAX_STATE, Persist, SnapshotRecord, Stored};
use crate::sentinel::ledger::{Ledger, Survivor, Voter};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("{0}; recover from another survivor")]
    Unusable(#[from] StartError),
    #[error("it never received the state of a fleet; recover from another survivor")]
    Empty,
    #[error("its state of {0} bytes is larger than a snapshot may be ({MAX_STATE})")]
    TooLarge(usize),
}

/// A computed recovery that is not stored yet.
#[derive(Debug)]
pub struct Plan {
    /// Replaces the whole log in one commit.
    pub persist: Persist,
    /// The state at the end of the survivor's log.
    pub(crate) before: Ledger,
    /// The cluster name that the log is bound to afterwards.
    pub(crate) cluster: String,
    /// The other voters, each with the addresses at which it may answer.
    pub(crate) others: BTreeMap<NodeId, Vec<Address>>,
    /// The voters at the stored commit index and at the end of the log. Either set may be the one in force.
    voter_sets: [BTreeSet<NodeId>; 2],
}

impl Plan {
    /// Whether `id` can elect itself without a recovery.
    pub(crate) fn is_only_voter(&self, id: NodeId) -> bool {
        self.voter_sets.iter().all(|voters| voters.iter().eq([&id]))
    }

    /// Whether these sentinels may be able to elect a leader.
    pub(crate) fn is_majority(&self, ids: &BTreeSet<NodeId>) -> bool {
        self.voter_sets.iter().any(|voters| voters.intersection(ids).count() >= tally::majority(voters.len()))
    }
}

/// Computes the recovery from the survivor's stored log. `nonce` must be a random number.
pub fn plan(
    config: &SentinelConfig,
    identity: Identity,
    mut stored: Stored,
    now: Now,
    nonce: u32,
) -> Result<Plan, RecoveryError> {
    let replay = |stored| Sentinel::new(config, identity.clone(), stored, 0, now, BTreeMap::new());
    let (committed, _) = replay(stored.clone())?;
    if let Some(last) = stored.entries.last() {
        stored.hard_state.commit = stored.hard_state.commit.max(last.index);
    }
    let (sentinel, _) = replay(stored)?;
    let before = sentinel.ledger.clone();
    if before.cluster_id.is_empty() {
        return Err(RecoveryError::Empty);
    }
    let id = config.id;
    let addresses = |voter: NodeId| {
        let in_file = config.peers.iter().filter(|peer| peer.id == voter).map(|peer| &peer.address);
        let known =
            [&before, &committed.ledger].into_iter().filter_map(|ledger| ledger.membership.address(voter));
        let mut all: Vec<Address> = known.chain(in_file).cloned().collect();
        all.dedup();
        (voter, all)
    };
    let voter_sets = [&committed, &sentinel].map(|at| at.consensus.members().voters.clone());
    let voters = voter_sets
        .iter()
        .flatten()
        .chain(&before.admissions.rejoining)
        .chain(&before.admissions.standby)
        .copied();
    let others = voters.filter(|voter| *voter != id).map(addresses).collect();

    let address = sentinel.address().clone();
    let voter = Voter { uuid: identity.uuid, run_id: identity.run_id, address: Some(address.clone()) };
    let (index, term) = (sentinel.consensus.last_index() + 1, sentinel.consensus.term() + 1);
    let mut ledger = before.clone();
    ledger.recover(Survivor { id, address, voter }, index, now.wall.as_millis(), nonce);
    let state = ledger.encode();
    if state.len() > MAX_STATE {
        return Err(RecoveryError::TooLarge(state.len()));
    }
    let voters = vec![sentinel.consensus.id()];
    let persist = Persist {
        snapshot: Some(SnapshotRecord { index, term, voters, learners: Vec::new(), state }),
        hard_state: Some(HardState { term, vote: 0, commit: index }),
        ..Persist::default()
    };
    Ok(Plan { persist, before, cluster: ledger.cluster_name(), others, voter_sets })
}
