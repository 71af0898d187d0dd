//! What the ledger takes from a state that a server holds. The newer change of each name wins.

use super::{Scope, SharedChange};
use crate::base::model::shared_state::{Entry, PartSize, Revision, SharedState, SharedUser};
use std::collections::BTreeMap;

/// The entries to write and to drop.
#[derive(Default)]
pub(super) struct Merge {
    pub users: BTreeMap<String, Entry<SharedUser>>,
    pub settings: BTreeMap<String, Entry<String>>,
    pub dropped: Vec<String>,
    pub compacted: Revision,
}

impl Merge {
    pub(super) fn of(scope: &Scope, own: &SharedState, other: &SharedState) -> Self {
        let mut merge = Merge {
            users: newer(&own.users, &other.users),
            settings: newer(&own.settings, &other.settings),
            ..Merge::default()
        };
        // An old user that one side lacks was deleted there, and its tombstone was dropped.
        if matches!(scope, Scope::Group(_)) || other.owner == scope.name() {
            let is_deleted_in = |state: &SharedState, name: &str, entry: &Entry<SharedUser>| {
                entry.revision <= state.compacted && !state.users.contains_key(name)
            };
            merge.users.retain(|name, entry| !is_deleted_in(own, name, entry));
            let dropped = own.users.iter().filter(|(name, entry)| is_deleted_in(other, name, entry));
            merge.dropped = dropped.map(|(name, _)| name.clone()).collect();
            merge.compacted = other.compacted;
        }
        merge
    }

    /// The first change that fits into a log entry, and whether it completes the merge. Until then, the server must
    /// not count as behind or as up to date, so each step has a higher revision than its state. `compacted` follows
    /// the entries, because it would mark the missing ones as deleted.
    pub(super) fn first_step(self, own: &SharedState, other: &SharedState) -> (SharedChange, bool) {
        let must_forget = !self.dropped.is_empty() || self.compacted > own.compacted;
        let count = self.users.len() + self.settings.len();
        let mut size = PartSize::default();
        if count == 0 && must_forget && own.revision > other.revision {
            let names = self.dropped.into_iter().take_while(|name| size.add_name(name)).collect();
            return (SharedChange::Forget { names, up_to: self.compacted }, false);
        }
        let settings =
            BTreeMap::from_iter(self.settings.into_iter().take_while(|(name, it)| size.add(name, &it.value)));
        let users =
            BTreeMap::from_iter(self.users.into_iter().take_while(|(name, it)| size.add(name, &it.value)));
        let is_last = users.len() + settings.len() == count && !must_forget;
        let part = SharedState {
            owner: other.owner.clone(),
            revision: other.revision,
            compacted: 0,
            users,
            settings,
        };
        (if is_last { SharedChange::Merge(part) } else { SharedChange::MergePart(part) }, is_last)
    }
}

fn newer<T: Clone>(
    own: &BTreeMap<String, Entry<T>>,
    others: &BTreeMap<String, Entry<T>>,
) -> BTreeMap<String, Entry<T>> {
    let newer =
        others.iter().filter(|(name, other)| own.get(*name).is_none_or(|own| own.revision < other.revision));
    newer.map(|(name, entry)| (name.clone(), entry.clone())).collect()
}
