//! Warns of a change of `maxmemory` or `maxmemory-policy` that makes the servers evict keys at once.

use crate::base::model::server_stats::ServerStats;
use crate::client::dataset::Dataset;
use crate::client::progress::warn;
use crate::monitoring::status::usage::size;
use std::collections::BTreeMap;

const LIMIT: &str = "maxmemory";
const POLICY: &str = "maxmemory-policy";

/// The keys that a policy may evict, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evictable {
    Nothing,
    KeysWithExpiry,
    AllKeys,
}

impl Evictable {
    fn under(policy: &str) -> Self {
        match policy.split('-').next() {
            Some("allkeys") => Evictable::AllKeys,
            Some("volatile") => Evictable::KeysWithExpiry,
            _ => Evictable::Nothing,
        }
    }
}

/// The two settings, as far as a change or the shared state has them.
#[derive(Clone, Copy)]
pub(crate) struct MemorySettings {
    /// `u64::MAX` stands for no limit.
    limit: Option<u64>,
    evictable: Option<Evictable>,
}

impl MemorySettings {
    /// The values must have the form of CONFIG GET.
    pub(crate) fn read<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Self {
        let limit = value_of(LIMIT).and_then(|bytes| bytes.parse::<u64>().ok());
        MemorySettings {
            limit: limit.map(|bytes| if bytes == 0 { u64::MAX } else { bytes }),
            evictable: value_of(POLICY).map(Evictable::under),
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.limit.is_none() && self.evictable.is_none()
    }
}

/// The effect of a change on one server.
#[derive(Debug, PartialEq, Eq)]
struct Eviction {
    used: u64,
    limit: u64,
    evictable: Evictable,
}

impl Eviction {
    fn predict(stats: &ServerStats, shared: MemorySettings, new: MemorySettings) -> Option<Self> {
        let used = stats.memory.used_bytes?;
        let old_limit = stats.memory.limit_bytes.unwrap_or(u64::MAX);
        let old_evictable = Evictable::under(stats.memory.policy.as_deref().unwrap_or_default());
        // The status may predate the last shared change, and CONFIG SET may have overridden that change.
        // So the value that evicts more counts.
        let limit = new.limit.unwrap_or(old_limit.min(shared.limit.unwrap_or(u64::MAX)));
        let evictable =
            new.evictable.unwrap_or(old_evictable.max(shared.evictable.unwrap_or(Evictable::Nothing)));
        let has_candidates = match evictable {
            Evictable::Nothing => false,
            Evictable::KeysWithExpiry => stats.keys.with_expiry > 0,
            Evictable::AllKeys => true,
        };
        // A full cache is usually a little above its limit, because some buffers do not count towards it.
        let is_stricter = limit < old_limit || evictable > old_evictable;
        (has_candidates && is_stricter && used > limit).then_some(Eviction { used, limit, evictable })
    }

    fn bytes(&self) -> u64 {
        self.used - self.limit
    }
}

pub(crate) fn warn_of_set(dataset: &Dataset, shared: &BTreeMap<String, String>, new: MemorySettings) {
    let shared = MemorySettings::read(|key| shared.get(key).map(String::as_str));
    for shard in &dataset.shards {
        // Replicas count too, because any of them may become the master.
        let evictions = shard.group.servers().filter_map(|server| {
            Some((&server.address, Eviction::predict(server.stats.as_deref()?, shared, new)?))
        });
        let Some((address, eviction)) = evictions.max_by_key(|(_, eviction)| eviction.bytes()) else {
            continue;
        };
        let amount = match eviction.evictable {
            Evictable::KeysWithExpiry => format!("up to {} of keys with an expiry", size(eviction.bytes())),
            _ => format!("about {} of keys", size(eviction.bytes())),
        };
        warn(&format!(
            "this change evicts {amount} from {}: {address} uses {}, and maxmemory will be {}",
            shard.group.name,
            size(eviction.used),
            size(eviction.limit)
        ));
    }
}

/// The servers do not report those values, so the amount is unknown.
pub(crate) fn warn_of_unset(name: &str, shared: &BTreeMap<String, String>, is_unset: impl Fn(&str) -> bool) {
    if [LIMIT, POLICY].iter().any(|key| is_unset(key) && shared.contains_key(*key)) {
        warn(&format!(
            "{name} returns to the memory settings that its servers started with, which may evict keys"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::info::Info;

    fn settings(text: &str) -> MemorySettings {
        let words = Vec::from_iter(text.split(' '));
        MemorySettings::read(|key| {
            words.as_chunks::<2>().0.iter().find(|pair| pair[0] == key).map(|pair| pair[1])
        })
    }

    /// The bytes that a server with 1,000 bytes in use evicts.
    fn evicted(limit: u64, policy: &str, expires: u64, shared: &str, new: &str) -> Option<u64> {
        let info = format!(
            "used_memory:1000\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n\
             db0:keys=9,expires={expires}\r\n"
        );
        let stats = ServerStats::read(&Info::parse(&info));
        Eviction::predict(&stats, settings(shared), settings(new)).map(|eviction| eviction.bytes())
    }

    #[test]
    fn a_lower_limit_evicts_only_what_the_policy_allows() {
        assert_eq!(evicted(0, "allkeys-lru", 0, "", "maxmemory 400"), Some(600));
        assert_eq!(evicted(0, "volatile-ttl", 1, "", "maxmemory 400"), Some(600));
        assert_eq!(evicted(0, "volatile-ttl", 0, "", "maxmemory 400"), None);
        assert_eq!(evicted(0, "noeviction", 1, "", "maxmemory 400"), None);
        assert_eq!(evicted(0, "allkeys-lru", 0, "", "maxmemory 400 maxmemory-policy noeviction"), None);
        assert_eq!(evicted(0, "allkeys-lru", 0, "", "maxmemory 1000"), None);
        assert_eq!(evicted(400, "allkeys-lru", 0, "", "maxmemory 0"), None);
    }

    #[test]
    fn a_policy_evicts_if_it_covers_more_keys_of_a_server_above_its_limit() {
        let new = "maxmemory-policy allkeys-lfu";
        assert_eq!(evicted(400, "noeviction", 0, "", new), Some(600));
        assert_eq!(evicted(400, "volatile-lru", 0, "", new), Some(600));
        assert_eq!(evicted(0, "noeviction", 0, "maxmemory 400", new), Some(600));
        assert_eq!(evicted(0, "noeviction", 0, "", new), None);
        assert_eq!(evicted(990, "allkeys-lru", 0, "", new), None);
    }
}
