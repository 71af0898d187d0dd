//! Checks that a cluster command keeps the durability of the shards and of the keys that it moves.

use super::view::ClusterView;
use crate::base::model::{Durability, WhenDegraded};
use crate::sentinel::ledger::cluster::{Change, Cluster};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::replicas::durability::{change_refusal, unsupported_reason};

/// Checks new settings against every shard. Returns whether they change anything or are not in force yet, since only
/// the reply to a committed command waits for that.
pub(super) fn check_settings(
    view: ClusterView<'_>,
    cluster: &Cluster,
    durability: Option<Durability>,
    when_degraded: Option<WhenDegraded>,
) -> Result<bool, String> {
    let mut changes = durability.is_some_and(|new| new != cluster.durability)
        || when_degraded.is_some_and(|new| new != cluster.when_degraded);
    for group in view.groups(cluster) {
        let settings = Settings {
            durability: durability.unwrap_or(group.settings.durability),
            when_degraded: when_degraded.unwrap_or(group.settings.when_degraded),
            ..group.settings.clone()
        };
        if let Some(error) = change_refusal(group, view.registry, &settings, view.now) {
            return Err(error);
        }
        changes |=
            settings != group.settings || durability.is_some_and(|mode| group.certain_durability() < mode);
    }
    Ok(changes)
}

/// Refuses a new shard that cannot provide the cluster's durability, and moves to a shard with a weaker one.
pub(super) fn check_change(view: ClusterView<'_>, cluster: &Cluster, change: &Change) -> Result<(), String> {
    if let Some(group) = change.add.as_ref().and_then(|name| view.ledger.group(name)) {
        let settings = group.settings.inheriting(cluster.durability, cluster.when_degraded);
        if let Some(reason) = unsupported_reason(group, view.registry, &settings, view.now) {
            return Err(format!(
                "ERR '{}' cannot have durability {}: {reason}",
                group.name, settings.durability
            ));
        }
    }
    let mode_of = |name: &String| {
        let own = view.ledger.group(name).map(|group| group.settings.durability).unwrap_or_default();
        if change.add.as_ref() == Some(name) { own.max(cluster.durability) } else { own }
    };
    match change.moves.iter().find(|new| mode_of(&new.target) < mode_of(&new.source)) {
        Some(new) => Err(format!(
            "ERR slots would move from '{}' with durability {} to '{}' with {}; give both shards the same durability first",
            new.source,
            mode_of(&new.source),
            new.target,
            mode_of(&new.target)
        )),
        None => Ok(()),
    }
}
