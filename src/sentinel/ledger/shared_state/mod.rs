//! The users and settings that the servers of a group or cluster share. A group that has none has no record.

mod merge;
mod record;
#[cfg(test)]
mod tests;

pub(crate) use record::SharedRecord;
pub(super) use record::describe;

use super::decision::Decision;
use super::events::{EventWriter, detail};
use super::{ClusterDecision, Group, Ledger};
use crate::base::model::event::EventKind;
use crate::base::model::shared_state::{Revision, SharedState, UserRequest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// For all groups and clusters together, because the ledger must fit into one snapshot.
const TOTAL_BYTES_MAX: usize = 4 << 20;
const EVENT_CHARS_MAX: usize = 200;

/// The servers that share one state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    Group(String),
    Cluster(String),
}

impl Scope {
    pub(crate) fn of(group: &Group) -> Self {
        match group.shard_of() {
            Some(cluster) => Scope::Cluster(cluster.to_owned()),
            None => Scope::Group(group.name.clone()),
        }
    }

    pub(crate) fn name(&self) -> &str {
        let (Scope::Group(name) | Scope::Cluster(name)) = self;
        name
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SharedChange {
    /// Has no effect after a conflicting change, so it is safe to propose it twice.
    Users(UserRequest),
    /// `None` unsets a setting.
    Settings(BTreeMap<String, Option<String>>),
    /// Takes the newer entries of a state that a server holds.
    Merge(SharedState),
    /// Lets the ledger's state replace that of another group, which has this revision.
    Supersede(u64),
    /// Like `Merge`, but the ledger does not yet include the revision of the server's state.
    MergePart(SharedState),
    /// Drops the entries of these users, unless they have changed after `up_to`.
    Forget { names: Vec<String>, up_to: Revision },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SharedRecords {
    groups: BTreeMap<String, SharedRecord>,
    clusters: BTreeMap<String, SharedRecord>,
}

impl SharedRecords {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.clusters.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = &SharedRecord> {
        self.groups.values().chain(self.clusters.values())
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.all().map(|record| record.bytes).sum()
    }

    fn of_mut(&mut self, scope: &Scope) -> &mut SharedRecord {
        match scope {
            Scope::Group(name) => self.groups.entry(name.clone()).or_default(),
            Scope::Cluster(name) => self.clusters.entry(name.clone()).or_default(),
        }
    }
}

pub(crate) fn no_such_scope(name: &str) -> String {
    let name: String = name.escape_debug().take(128).collect();
    format!("ERR '{name}' is neither a group nor a cluster; `vedette status` lists them")
}

impl Ledger {
    /// The state of the group, or of its cluster.
    pub fn shared_state(&self, group: &Group) -> Option<&SharedState> {
        self.shared_record_of(group).map(|record| &*record.state)
    }

    pub(crate) fn shared_record_of(&self, group: &Group) -> Option<&SharedRecord> {
        match group.shard_of() {
            Some(cluster) => self.shared.clusters.get(cluster),
            None => self.shared.groups.get(&group.name),
        }
    }

    pub(crate) fn shared_record(&self, scope: &Scope) -> Option<&SharedRecord> {
        match scope {
            Scope::Group(name) => self.shared.groups.get(name),
            Scope::Cluster(name) => self.shared.clusters.get(name),
        }
    }

    /// A shard's name stands for its cluster.
    pub(crate) fn scope_named(&self, name: &str) -> Option<Scope> {
        let cluster = self.clusters.contains_key(name).then(|| Scope::Cluster(name.to_owned()));
        cluster.or_else(|| self.group(name).map(Scope::of))
    }

    /// Empty if the scope no longer exists.
    pub(crate) fn groups_in<'a>(&'a self, scope: &Scope) -> impl Iterator<Item = &'a Group> + use<'a> {
        let (group, cluster) = match scope {
            Scope::Group(name) => (self.group(name).filter(|group| group.shard_of().is_none()), None),
            Scope::Cluster(name) => (None, self.clusters.get(name)),
        };
        let shards = cluster.into_iter().flat_map(|cluster| &cluster.map.shards);
        group.into_iter().chain(shards.filter_map(|shard| self.group(&shard.name)))
    }

    /// The error reply if the change would have no effect.
    pub(crate) fn check_shared_change(&self, scope: &Scope, change: &SharedChange) -> Result<(), String> {
        if self.groups_in(scope).next().is_none() {
            return Err(no_such_scope(scope.name()));
        }
        self.shared_record(scope).unwrap_or(&SharedRecord::default()).check(change)
    }

    /// The error reply if the state may not grow by `bytes`. Only the leader checks this, so
    /// that it can exempt revocations.
    pub(crate) fn check_shared_growth(&self, bytes: usize) -> Result<(), String> {
        if bytes == 0 || self.shared.total_bytes().saturating_add(bytes) <= TOTAL_BYTES_MAX {
            return Ok(());
        }
        Err(format!(
            "ERR the shared users and settings of all groups would exceed {} MiB; delete users, also from the \
             servers' files, or move groups to another fleet of sentinels",
            TOTAL_BYTES_MAX >> 20
        ))
    }

    /// Unique in the fleet, so that a server from another group never appears to be up to date.
    fn next_shared_revision(&self, at_ms: u64) -> Revision {
        self.shared.all().map(|record| record.state.revision + 1).fold(at_ms.max(1), u64::max)
    }

    /// Returns what has changed, or `None` if the change is refused.
    fn change_record(&mut self, scope: &Scope, change: &SharedChange, at_ms: u64) -> Option<Vec<String>> {
        self.groups_in(scope).next()?;
        self.shared_record(scope).unwrap_or(&SharedRecord::default()).check(change).ok()?;
        let revision = self.next_shared_revision(at_ms);
        if self.apply_rules().allows_large_shared_states() {
            return Some(self.shared.of_mut(scope).apply(scope, change, revision));
        }
        let (record, changed) = self.bounded_shared_record(scope, change, revision)?;
        *self.shared.of_mut(scope) = record;
        Some(changed)
    }

    pub(super) fn apply_shared(
        &mut self,
        scope: &Scope,
        change: &SharedChange,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(changed) = self.change_record(scope, change, writer.at_ms) else { return };
        let summary: String = match change {
            SharedChange::Supersede(_) => "replaces the state of another group".to_owned(),
            _ if changed.is_empty() => return,
            _ => changed.join(", ").chars().take(EVENT_CHARS_MAX).collect(),
        };
        let event = writer.fleet(EventKind::SharedState, format!("{} {summary}", scope.name()));
        match scope {
            Scope::Group(name) => event.group.clone_from(name),
            Scope::Cluster(name) => detail(event, "cluster", name),
        }
        detail(event, "revision", self.shared.of_mut(scope).state.revision);
    }

    /// Follows a decision that may have removed a scope, or made a group a shard. A new cluster combines the states
    /// of its shards. A later shard takes the cluster's state, so that adding it changes no server that has data.
    pub(super) fn update_shared_scopes(&mut self, decision: &Decision, writer: &mut EventWriter<'_>) {
        if !matches!(decision, Decision::Remove { .. } | Decision::Cluster(_) | Decision::Shard(_)) {
            return;
        }
        self.shared.clusters.retain(|name, _| self.clusters.contains_key(name));
        self.shared.groups.retain(|name, _| self.groups.contains_key(name));
        let joined: Vec<(String, Scope)> = (self.shared.groups.keys())
            .filter_map(|name| self.group(name).filter(|group| group.shard_of().is_some()))
            .map(|group| (group.name.clone(), Scope::of(group)))
            .collect();
        let is_new_cluster = matches!(decision, Decision::Cluster(ClusterDecision::Create { .. }));
        for (group, scope) in joined {
            let Some(SharedRecord { state, .. }) = self.shared.groups.remove(&group) else { continue };
            let change = if is_new_cluster || state.owner == scope.name() {
                SharedChange::Merge(SharedState::clone(&state))
            } else {
                SharedChange::Supersede(state.revision)
            };
            self.apply_shared(&scope, &change, writer);
        }
    }
}
