//! One shared state, the rules that change it, and its recent revisions.

use super::{Scope, SharedChange};
use crate::model::shared_state::{
    BYTES_MAX, Entry, REVISION_MAX, Revision, SharedState, SharedUser, UserRequest,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A server with an older revision is read before it is updated, which costs one log entry.
const HISTORY_MAX: usize = 32;
/// Bounds the state of applications that create and delete users all the time.
pub(super) const TOMBSTONES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedRecord {
    pub state: Arc<SharedState>,
    /// The size of the encoded state.
    pub bytes: usize,
    /// The revision of the last merge. Merged entries keep their older revisions, which hides a conflict.
    merged: Revision,
    /// Revisions that the state includes or supersedes, each with the id of the request that made it.
    history: VecDeque<(Revision, Option<u64>)>,
}

impl SharedRecord {
    /// Whether a server with this revision can be overwritten without loss.
    pub(crate) fn includes(&self, revision: Revision) -> bool {
        revision == 0
            || revision == self.state.revision
            || self.history.iter().any(|(known, _)| *known == revision)
    }

    /// The revision from which on the request is in effect. Cluster clients send one command to every server, so
    /// the same change by another request counts too.
    pub(crate) fn revision_with(&self, request: &UserRequest) -> Option<Revision> {
        let committed = self.history.iter().find(|(_, id)| *id == Some(request.id));
        // A merged entry is written again, because a server that is down may hold a newer one.
        let is_in_effect = request.users.iter().all(|(name, user)| {
            self.state
                .users
                .get(name)
                .is_some_and(|entry| entry.value == *user && entry.revision > self.merged)
        });
        committed.map(|(revision, _)| *revision).or(is_in_effect.then_some(self.state.revision))
    }

    /// Whether one of the request's users may have changed since the server computed it.
    pub(crate) fn conflicts_with(&self, request: &UserRequest) -> bool {
        let changes = request.users.keys().filter_map(|name| Some(self.state.users.get(name)?.revision));
        let newest = changes.fold(self.merged.max(self.state.compacted), u64::max);
        !(newest..=self.state.revision).contains(&request.base)
    }

    pub(super) fn apply(
        &mut self,
        scope: &Scope,
        change: &SharedChange,
        revision: Revision,
    ) -> Result<(), String> {
        let mut state =
            SharedState { owner: scope.name().to_owned(), revision, ..SharedState::clone(&self.state) };
        let (mut request_id, mut other_revision) = (None, None);
        match change {
            SharedChange::Users(request) if self.conflicts_with(request) => {
                return Err("TRYAGAIN the user was changed at the same time".to_owned());
            }
            SharedChange::Users(request) => {
                set(&mut state.users, &request.users, revision);
                request_id = Some(request.id);
            }
            SharedChange::Settings(settings) => set(&mut state.settings, settings, revision),
            SharedChange::Merge(other) => {
                // Until its next change, a renamed group or former shard recognizes its servers by the earlier name.
                if matches!(scope, Scope::Group(_)) {
                    state.owner.clone_from(&other.owner);
                }
                merge(&mut state, other);
                other_revision = Some(other.revision);
            }
            SharedChange::Supersede(other) => other_revision = Some(*other),
        }
        if let Some(other) = other_revision {
            // Later revisions of all groups exceed this one, and must stay valid.
            if other > REVISION_MAX / 2 {
                return Err("ERR the revision of the shared state is not a plausible time".to_owned());
            }
            self.remember(other, None);
            state.revision = revision.max(other + 1);
            self.merged = state.revision;
        }
        self.remember(state.revision, request_id);
        compact(&mut state, TOMBSTONES_MAX);
        self.bytes = state.encode().len();
        if self.bytes > BYTES_MAX {
            compact(&mut state, 0);
            self.bytes = state.encode().len();
        }
        self.state = Arc::new(state);
        Ok(())
    }

    fn remember(&mut self, revision: Revision, request_id: Option<u64>) {
        if self.history.len() >= HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back((revision, request_id));
    }
}

fn set<T: Clone>(
    entries: &mut BTreeMap<String, Entry<T>>,
    values: &BTreeMap<String, Option<T>>,
    revision: Revision,
) {
    entries
        .extend(values.iter().map(|(name, value)| (name.clone(), Entry { revision, value: value.clone() })));
}

/// The newer change of each name wins.
fn merge(state: &mut SharedState, other: &SharedState) {
    let mut users = other.users.clone();
    // An old user that one side lacks was deleted there, and its tombstone was dropped.
    if state.owner == other.owner {
        users.retain(|name, entry| entry.revision > state.compacted || state.users.contains_key(name));
        state.users.retain(|name, entry| entry.revision > other.compacted || other.users.contains_key(name));
        state.compacted = state.compacted.max(other.compacted);
    }
    take_newer(&mut state.users, users);
    take_newer(&mut state.settings, other.settings.clone());
}

fn take_newer<T>(entries: &mut BTreeMap<String, Entry<T>>, others: BTreeMap<String, Entry<T>>) {
    for (name, other) in others {
        if entries.get(&name).is_none_or(|own| own.revision < other.revision) {
            entries.insert(name, other);
        }
    }
}

/// Drops the oldest tombstones of users, so that at most `keep` remain.
fn compact(state: &mut SharedState, keep: usize) {
    let is_tombstone = |entry: &Entry<SharedUser>| {
        matches!(entry.value, None | Some(SharedUser::Deleted { in_files: false }))
    };
    let mut revisions: Vec<Revision> =
        state.users.values().filter(|entry| is_tombstone(entry)).map(|entry| entry.revision).collect();
    revisions.sort_unstable();
    if let Some(&newest_dropped) = revisions.iter().nth_back(keep) {
        state.users.retain(|_, entry| !is_tombstone(entry) || entry.revision > newest_dropped);
        state.compacted = state.compacted.max(newest_dropped);
    }
}
