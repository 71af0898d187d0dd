//! Validates the settings and the stored log at startup. The raft crate panics on an inconsistent log, so
//! this returns an error with the location and the fix instead.

use super::{Settings, SnapshotRecord, Stored, members};
use crate::base::model::NodeId;

/// Why a node cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    #[error("{what}; correct the configuration")]
    Settings { what: String },
    #[error(
        "node {id} is not one of the voters {voters:?} of its own log; set `id` to the number this \
         data directory was made for, or give this node a data directory of its own"
    )]
    NotAMember { id: NodeId, voters: Vec<NodeId> },
    #[error(
        "the stored raft log is inconsistent: {what}. It is damaged or was assembled from files of \
         different ages, so this node must not vote with it"
    )]
    Contradiction { what: String },
    #[error(
        "entry {index} of the stored raft log changes the membership in a way that this version does not know; \
         start the version that wrote it"
    )]
    Membership { index: u64 },
}

fn settings_error<T>(what: impl Into<String>) -> Result<T, StartError> {
    Err(StartError::Settings { what: what.into() })
}

fn contradiction<T>(what: String) -> Result<T, StartError> {
    Err(StartError::Contradiction { what })
}

/// Returns the snapshot to start from. For an empty log, it only lists the bootstrap voters.
pub(super) fn check(settings: &Settings, stored: &Stored) -> Result<SnapshotRecord, StartError> {
    check_settings(settings)?;
    let bootstrap_snapshot =
        || SnapshotRecord { voters: settings.voters.clone(), ..SnapshotRecord::default() };
    let snapshot = stored.snapshot.clone().unwrap_or_else(bootstrap_snapshot);
    // A joining node has received nothing yet.
    let joins = snapshot.index == 0 && snapshot.voters.is_empty();
    if joins && !stored.entries.is_empty() {
        return contradiction("it has entries but no voters".to_owned());
    }
    if !joins {
        if let Some(what) = members_error(&snapshot.voters, &snapshot.learners) {
            return contradiction(format!("its snapshot {what}"));
        }
        if !snapshot.voters.contains(&settings.id) && !snapshot.learners.contains(&settings.id) {
            return Err(StartError::NotAMember { id: settings.id, voters: snapshot.voters });
        }
    }
    if (snapshot.index == 0) != (snapshot.term == 0) {
        let SnapshotRecord { index, term, .. } = snapshot;
        return contradiction(format!("its snapshot has index {index} but term {term}"));
    }
    let (mut index, mut term) = (snapshot.index, snapshot.term);
    for entry in &stored.entries {
        if entry.index != index + 1 {
            return contradiction(format!("entry {} follows entry {index}", entry.index));
        }
        if entry.term < term || entry.term == 0 {
            return contradiction(format!(
                "entry {} has term {} but the previous entry has term {term}",
                entry.index, entry.term
            ));
        }
        let known = entry.kind == 0 || (entry.kind == 2 && members::decode(&entry.data).is_ok());
        if !known {
            return Err(StartError::Membership { index: entry.index });
        }
        (index, term) = (entry.index, entry.term);
    }
    let hard_state = stored.hard_state;
    if hard_state.term < term {
        return contradiction(format!(
            "its last entry has term {term} but the node's own term is {}",
            hard_state.term
        ));
    }
    if hard_state.commit < snapshot.index || hard_state.commit > index {
        return contradiction(format!(
            "the commit index is {} but the log holds entries {} to {index}",
            hard_state.commit,
            snapshot.index + 1,
        ));
    }
    Ok(snapshot)
}

fn check_settings(settings: &Settings) -> Result<(), StartError> {
    if settings.id == 0 {
        return settings_error("the node id is 0, which is reserved");
    }
    let is_bootstrap = !settings.voters.is_empty();
    if let Some(what) = members_error(&settings.voters, &[]).filter(|_| is_bootstrap) {
        return settings_error(format!("the list of peers {what}"));
    }
    let Settings { heartbeat_ms, election_ms_min: min, election_ms_max: max, .. } = *settings;
    if heartbeat_ms == 0 || heartbeat_ms > 60_000 {
        return settings_error(format!("a raft heartbeat of {heartbeat_ms} ms is not within 1 to 60000"));
    }
    if min < heartbeat_ms * 2 {
        return settings_error(format!(
            "the shortest election timeout, {min} ms, is less than two heartbeats of {heartbeat_ms} ms"
        ));
    }
    if max < min + heartbeat_ms || max > 3_600_000 {
        return settings_error(format!(
            "the longest election timeout, {max} ms, must exceed the shortest, {min} ms, by a heartbeat, \
             and not exceed an hour"
        ));
    }
    Ok(())
}

/// Describes what is wrong with a member set. The text has no subject, so that callers can add one.
pub(super) fn members_error(voters: &[NodeId], learners: &[NodeId]) -> Option<String> {
    if voters.is_empty() {
        return Some("names no voter".to_owned());
    }
    if voters.contains(&0) || learners.contains(&0) {
        return Some("names a voter 0, which is reserved".to_owned());
    }
    // The crate would panic on every start if an ID were both a voter and a learner.
    let mut sorted = [voters, learners].concat();
    sorted.sort_unstable();
    let twice = sorted.windows(2).find(|pair| pair[0] == pair[1])?;
    Some(format!("names voter {} twice", twice[0]))
}
