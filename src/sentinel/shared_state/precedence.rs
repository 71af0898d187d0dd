//! Orders the ledger's changes after those of earlier sentinels, whose clocks may have been ahead.
//!
//! A server that was absent since a reinstall or recovery holds only changes from before it. Whatever this process has
//! seen committed is newer, even with a lower revision.

use crate::base::model::Address;
use crate::base::model::shared_state::{Entry, Revision, SharedState};
use crate::sentinel::ledger::shared_state::{Scope, SharedChange};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Precedence {
    committed: BTreeMap<Scope, Names>,
    /// Servers that have had the ledger's state. A second fleet may have changed it since, so revisions decide.
    reached: BTreeSet<Address>,
}

#[derive(Debug, Default)]
struct Names {
    users: BTreeSet<String>,
    settings: BTreeSet<String>,
}

impl Precedence {
    /// `state` is the ledger's after the change.
    pub(super) fn note_commit(&mut self, scope: &Scope, change: &SharedChange, state: &SharedState) {
        let names = self.committed.entry(scope.clone()).or_default();
        match change {
            SharedChange::Users(request) => add(&mut names.users, &request.users, &state.users),
            SharedChange::Settings(settings) => add(&mut names.settings, settings, &state.settings),
            _ => {}
        }
    }

    pub(super) fn note_current_server(&mut self, address: &Address, is_member: impl Fn(&Address) -> bool) {
        if !self.reached.contains(address) {
            self.reached.retain(is_member);
            self.reached.insert(address.clone());
        }
    }

    pub(super) fn retain_scopes(&mut self, exists: impl Fn(&Scope) -> bool) {
        self.committed.retain(|scope, _| exists(scope));
    }

    /// Changes the state that was read from `address`, so that its merge with `own` undoes no later change.
    pub(super) fn protect(
        &self,
        scope: &Scope,
        own: &SharedState,
        address: &Address,
        other: &mut SharedState,
    ) {
        if let Some(names) = self.committed.get(scope).filter(|_| !self.reached.contains(address)) {
            overwrite(&names.users, &own.users, &mut other.users, other.compacted);
            overwrite(&names.settings, &own.settings, &mut other.settings, other.compacted);
        }
    }
}

fn add<T: PartialEq>(
    names: &mut BTreeSet<String>,
    changes: &BTreeMap<String, Option<T>>,
    entries: &BTreeMap<String, Entry<T>>,
) {
    // The ledger may have refused the change.
    let applied =
        changes.iter().filter(|(name, value)| entries.get(*name).is_some_and(|it| it.value == **value));
    names.extend(applied.map(|(name, _)| name.clone()));
    // Dropped tombstones are removed in batches, so that a change does not cost a pass over all names.
    if names.len() > 2 * entries.len() {
        names.retain(|name| entries.contains_key(name));
    }
}

/// A name that `others` lacks counts as deleted at `compacted`.
fn overwrite<T: Clone>(
    names: &BTreeSet<String>,
    own: &BTreeMap<String, Entry<T>>,
    others: &mut BTreeMap<String, Entry<T>>,
    compacted: Revision,
) {
    for (name, entry) in names.iter().filter_map(|name| own.get_key_value(name)) {
        if entry.revision <= others.get(name).map_or(compacted, |other| other.revision) {
            others.insert(name.clone(), entry.clone());
        }
    }
}
