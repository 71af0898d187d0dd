//! The `clusters` key of `sentinel.yaml`: groups that form a cluster. Like a group, each entry is imported once.

use super::ConfigError;
use super::limits::{CLUSTERS, SHARDS};
use super::sentinel::MasterConfig;
use super::validate::is_group_name;
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::{Durability, WhenDegraded};
use serde::{Deserialize, Deserializer, Serialize, de};
use std::collections::{BTreeMap, BTreeSet};

/// 64 MiB per second.
pub(crate) const DEFAULT_MOVE_RATE: u64 = 64 << 20;
pub(crate) const WEIGHT_MAX: u32 = 1_000_000;
const RATE_FORMAT: &str = "bytes per second, as 1048576 or 64mb, or 0 for no limit";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ClusterConfig {
    pub name: String,
    /// Names under `masters`. The slots are split evenly among them.
    pub shards: Vec<String>,
    #[serde(default)]
    pub rebalance: RebalanceMode,
    /// Limit on each slot move, in bytes per second. 0 means no limit.
    #[serde(default = "default_move_rate", deserialize_with = "deserialize_rate")]
    pub move_rate: u64,
    /// This and the next key apply to every shard, also to those that are added later.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub durability: Durability,
    #[serde(default, skip_serializing_if = "WhenDegraded::is_refuse")]
    pub when_degraded: WhenDegraded,
}

impl ClusterConfig {
    /// Whether a durability key differs from its default.
    pub(crate) fn uses_durability(&self) -> bool {
        !self.durability.is_async() || !self.when_degraded.is_refuse()
    }
}

/// Gives each shard the durability of its cluster, unless its own is stronger.
pub(super) fn inherit_durability(clusters: &[ClusterConfig], masters: &mut [MasterConfig]) {
    let by_shard: BTreeMap<&String, &ClusterConfig> = clusters
        .iter()
        .flat_map(|cluster| cluster.shards.iter().map(move |shard| (shard, cluster)))
        .collect();
    for master in masters {
        let Some(cluster) = by_shard.get(&master.name) else { continue };
        master.durability = master.durability.max(cluster.durability);
        if master.when_degraded.is_refuse() {
            master.when_degraded = cluster.when_degraded;
        }
    }
}

fn default_move_rate() -> u64 {
    DEFAULT_MOVE_RATE
}

/// Parses a number of bytes with an optional unit of `redis.conf`.
pub(crate) fn parse_rate(text: &str) -> Result<u64, String> {
    super::server::values::bytes(&[text.to_owned()]).map_err(|_| format!("expected {RATE_FORMAT}"))
}

fn deserialize_rate<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    struct Rate;
    impl de::Visitor<'_> for Rate {
        type Value = u64;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str(RATE_FORMAT)
        }

        fn visit_u64<E: de::Error>(self, rate: u64) -> Result<u64, E> {
            Ok(rate)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
            parse_rate(text).map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
        }
    }
    deserializer.deserialize_any(Rate)
}

/// Appends all errors in `clusters`. `groups` are the names under `masters`.
pub(super) fn check(clusters: &[ClusterConfig], groups: &[&str], errors: &mut Vec<ConfigError>) {
    if let Some(message) = CLUSTERS.exceeded_by(clusters.len()) {
        return errors.push(ConfigError::key("clusters", message));
    }
    let groups: BTreeSet<&str> = groups.iter().copied().collect();
    let (mut names, mut owners) = (BTreeSet::new(), BTreeMap::new());
    for (index, ClusterConfig { name, shards, .. }) in clusters.iter().enumerate() {
        let mut refuse = |field: &str, message: String| {
            errors.push(ConfigError::key(format!("clusters[{index}].{field}"), message));
        };
        if !is_group_name(name) {
            refuse(
                "name",
                format!("'{name}' is not a valid name; use up to 128 letters, digits, '.', '-' and '_'"),
            );
        } else if !names.insert(name) {
            refuse("name", format!("two clusters are named '{name}'; rename one"));
        }
        if shards.is_empty() {
            refuse("shards", "is empty; list at least one group from `masters`".to_owned());
        }
        if let Some(message) = SHARDS.exceeded_by(shards.len()) {
            refuse("shards", message);
            continue;
        }
        for (position, shard) in shards.iter().enumerate() {
            let message = if !groups.contains(shard.as_str()) {
                format!("no group under `masters` is named '{shard}'; add it there, or correct the name")
            } else if let Some(owner) = owners.insert(shard, name) {
                format!("'{shard}' is already a shard of '{owner}'; list each group once")
            } else {
                continue;
            };
            refuse(&format!("shards[{position}]"), message);
        }
    }
}
