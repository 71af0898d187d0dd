//! The synchronous modes that a configuration file asks for.
//!
//! Other settings are imported only once. A stronger mode is also imported later, because applications would
//! otherwise rely on a protection that they do not have.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::{Durability, WhenDegraded};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::old_levels::ApplyRules;
use crate::sentinel::ledger::settings::group::{DURABILITY, WHEN_DEGRADED};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WantedDurability {
    pub mode: Durability,
    pub when_degraded: WhenDegraded,
}

impl WantedDurability {
    /// The options for `SENTINEL SET`. The default policy is left out, so that it overrides no runtime change.
    pub(crate) fn options(self) -> Vec<(String, String)> {
        let policy = (!self.when_degraded.is_refuse())
            .then(|| (WHEN_DEGRADED.to_owned(), self.when_degraded.to_string()));
        policy.into_iter().chain([(DURABILITY.to_owned(), self.mode.to_string())]).collect()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FileDurability {
    groups: BTreeMap<String, WantedDurability>,
    clusters: BTreeMap<String, WantedDurability>,
}

impl FileDurability {
    pub(crate) fn new(config: &SentinelConfig) -> Self {
        let entry = |name: &String, mode: Durability, when_degraded| {
            (!mode.is_async()).then(|| (name.clone(), WantedDurability { mode, when_degraded }))
        };
        FileDurability {
            groups: config
                .masters
                .iter()
                .filter_map(|m| entry(&m.name, m.durability, m.when_degraded))
                .collect(),
            clusters: config
                .clusters
                .iter()
                .filter_map(|c| entry(&c.name, c.durability, c.when_degraded))
                .collect(),
        }
    }

    /// Drops the modes that the edited file no longer asks for, so that a group that is added again does not get them.
    pub(crate) fn drop_withdrawn(&mut self, edited: &Self) {
        for (own, edited) in [(&mut self.groups, &edited.groups), (&mut self.clusters, &edited.clusters)] {
            own.retain(|name, wanted| edited.get(name).is_some_and(|edited| edited.mode >= wanted.mode));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.clusters.is_empty()
    }

    pub(crate) fn of_name(&self, group: &str) -> Option<WantedDurability> {
        self.groups.get(group).copied()
    }

    /// Also covers a shard that was added by a command, which the file does not list.
    pub(crate) fn of(&self, group: &Group) -> Option<WantedDurability> {
        let of_cluster = group.shard_of().and_then(|cluster| self.clusters.get(cluster)).copied();
        of_cluster.into_iter().chain(self.of_name(&group.name)).max_by_key(|wanted| wanted.mode)
    }
}

impl Group {
    /// Records that the operator has chosen the current setting over `mode`.
    pub(in crate::sentinel::ledger) fn note_overridden_mode(&mut self, mode: Durability, rules: ApplyRules) {
        if rules.records_overridden_durability() && mode > self.settings.durability {
            self.overridden_durability = self.overridden_durability.max(mode);
        }
    }
}
