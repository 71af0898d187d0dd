//! One shared state, the rules that change it, and its recent revisions.

use super::merge::Merge;
use super::{Scope, SharedChange};
use crate::base::model::shared_state::{
    Entry, REVISION_MAX, Revision, SharedState, Update, UserRequest, entry_bytes,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// A server with an older revision is read before it is updated, which costs one log entry.
const HISTORY_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedRecord {
    pub state: Arc<SharedState>,
    /// An estimate of the size of the encoded state.
    pub bytes: usize,
    /// The revision of the last merge. Merged entries keep their older revisions, which hides a conflict.
    merged: Revision,
    /// Revisions that the state includes or supersedes, each with the id of the request that made it.
    history: VecDeque<(Revision, Option<u64>)>,
    #[serde(skip)]
    recent: RecentChanges,
}

/// For each of the last changes, the revision before it and the users that it has written or dropped. This is a
/// cache, and no part of the replicated state: without it, servers get the whole state.
#[derive(Clone, Debug, Default)]
struct RecentChanges(VecDeque<(Revision, Vec<String>)>);

impl PartialEq for RecentChanges {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentChanges {}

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

    /// How much the state grows by the request.
    pub(crate) fn growth_by(&self, request: &UserRequest) -> usize {
        let old = request.users.keys().filter_map(|name| self.state.users.get_key_value(name));
        let new: usize = request.users.iter().map(|(name, value)| entry_bytes(name, value)).sum();
        new.saturating_sub(old.map(|(name, entry)| entry_bytes(name, &entry.value)).sum())
    }

    fn changes_since(&self, revision: Revision) -> Option<usize> {
        self.recent.0.iter().position(|(before, _)| revision != 0 && *before == revision)
    }

    /// Whether [`Self::update_since`] is the whole state.
    pub(crate) fn needs_whole_state(&self, revision: Revision) -> bool {
        self.changes_since(revision).is_none()
    }

    /// What a server with this revision lacks.
    pub(crate) fn update_since(&self, revision: Revision) -> Update {
        let Some(first) = self.changes_since(revision) else {
            return Update::new(0, Arc::clone(&self.state), Vec::new());
        };
        let names = BTreeSet::from_iter(self.recent.0.range(first..).flat_map(|(_, names)| names));
        let dropped = names.iter().filter(|name| !self.state.users.contains_key(**name));
        let dropped = dropped.map(|name| (*name).clone()).collect();
        Update::new(revision, Arc::new(self.state.with_users(names)), dropped)
    }

    /// The next change of the merge of a server's state, and whether it is the last. Each fits into a log entry.
    pub(crate) fn next_merge_step(&self, scope: &Scope, other: &SharedState) -> (SharedChange, bool) {
        Merge::of(scope, &self.state, other).first_step(&self.state, other)
    }

    pub(super) fn check(&self, change: &SharedChange) -> Result<(), String> {
        let other_revision = match change {
            SharedChange::Users(request) if self.conflicts_with(request) => {
                return Err("TRYAGAIN the user was changed at the same time".to_owned());
            }
            SharedChange::Users(_) | SharedChange::Settings(_) => 0,
            SharedChange::Merge(other) | SharedChange::MergePart(other) => other.revision,
            SharedChange::Supersede(revision) | SharedChange::Forget { up_to: revision, .. } => *revision,
        };
        // Later revisions of all groups exceed this one, and must stay valid.
        if other_revision > REVISION_MAX / 2 {
            return Err("ERR the revision of the shared state is not a plausible time".to_owned());
        }
        Ok(())
    }

    /// Applies a change that has passed [`Self::check`]. Returns what has another value, such as `user shop`.
    pub(super) fn apply(&mut self, scope: &Scope, change: &SharedChange, revision: Revision) -> Vec<String> {
        let (settings, users) = self.write(scope, change, revision);
        describe(&settings, &users)
    }

    /// The next update of each server is then the whole state.
    pub(in crate::sentinel::ledger) fn forget_recent_changes(&mut self) {
        self.recent.0.clear();
    }

    /// Returns the settings and the users that have another value.
    pub(in crate::sentinel::ledger) fn write(
        &mut self,
        scope: &Scope,
        change: &SharedChange,
        revision: Revision,
    ) -> (Vec<String>, Vec<String>) {
        let mut entries = Merge::default();
        let (mut owner, mut request_id, mut other_revision) = (scope.name(), None, None);
        let mut next_revision = revision;
        match change {
            SharedChange::Users(request) => {
                entries.users = with_revision(&request.users, revision);
                request_id = Some(request.id);
            }
            SharedChange::Settings(settings) => entries.settings = with_revision(settings, revision),
            SharedChange::Merge(other) | SharedChange::MergePart(other) => {
                // Until its next change, a renamed group or former shard recognizes its servers by the earlier name.
                if matches!(scope, Scope::Group(_)) {
                    owner = &other.owner;
                }
                entries = Merge::of(scope, &self.state, other);
                other_revision = matches!(change, SharedChange::Merge(_)).then_some(other.revision);
                next_revision = revision.max(other.revision + 1);
                self.merged = next_revision;
            }
            SharedChange::Supersede(other) => {
                other_revision = Some(*other);
                next_revision = revision.max(other + 1);
                self.merged = next_revision;
            }
            SharedChange::Forget { names, up_to } => {
                let is_old =
                    |name: &&String| self.state.users.get(*name).is_some_and(|it| it.revision <= *up_to);
                entries.dropped = names.iter().filter(is_old).cloned().collect();
                entries.compacted = *up_to;
                next_revision = revision.max(up_to + 1);
                if !self.state.owner.is_empty() {
                    owner = &self.state.owner;
                }
            }
        }
        let owner = owner.to_owned();
        if let Some(other) = other_revision {
            self.remember(other, None);
        }
        self.remember(next_revision, request_id);
        if self.recent.0.len() >= HISTORY_MAX {
            self.recent.0.pop_front();
        }
        let written = entries.users.keys().chain(&entries.dropped).cloned().collect();
        self.recent.0.push_back((self.state.revision, written));

        let state = Arc::make_mut(&mut self.state);
        (state.owner, state.revision) = (owner, next_revision);
        state.compacted = state.compacted.max(entries.compacted);
        for (name, entry) in entries.dropped.iter().filter_map(|name| state.users.remove_entry(name)) {
            self.bytes = self.bytes.saturating_sub(entry_bytes(&name, &entry.value));
        }
        let settings = insert(&mut state.settings, entries.settings, &mut self.bytes);
        (settings, insert(&mut state.users, entries.users, &mut self.bytes))
    }

    fn remember(&mut self, revision: Revision, request_id: Option<u64>) {
        if self.history.len() >= HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back((revision, request_id));
    }
}

fn with_revision<T: Clone>(
    values: &BTreeMap<String, Option<T>>,
    revision: Revision,
) -> BTreeMap<String, Entry<T>> {
    values.iter().map(|(name, value)| (name.clone(), Entry { revision, value: value.clone() })).collect()
}

/// Returns the names that have another value.
fn insert<T: PartialEq + Serialize>(
    entries: &mut BTreeMap<String, Entry<T>>,
    new: BTreeMap<String, Entry<T>>,
    bytes: &mut usize,
) -> Vec<String> {
    let mut changed = Vec::new();
    for (name, entry) in new {
        let old = entries.get(&name);
        let old_bytes = old.map_or(0, |old| entry_bytes(&name, &old.value));
        *bytes = (*bytes + entry_bytes(&name, &entry.value)).saturating_sub(old_bytes);
        if old.and_then(|old| old.value.as_ref()) != entry.value.as_ref() {
            changed.push(name.clone());
        }
        entries.insert(name, entry);
    }
    changed
}

pub(in crate::sentinel::ledger) fn describe(settings: &[String], users: &[String]) -> Vec<String> {
    let settings = settings.iter().map(|name| format!("setting {}", name.escape_debug()));
    settings.chain(users.iter().map(|name| format!("user {}", name.escape_debug()))).collect()
}
