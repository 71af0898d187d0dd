//! The channels whose messages stay on the shard that produces them.

use crate::base::resp::proxy_messages::SubscriptionKind;
use crate::base::session::tracking::CHANNEL;

const KEYSPACE_PREFIXES: [&[u8]; 2] = [b"__keyspace@", b"__keyevent@"];

/// Whether the subscription may receive keyspace notifications or invalidations, which stay on their shard.
pub(super) fn needs_all_shards(kind: SubscriptionKind, name: &[u8]) -> bool {
    match kind {
        SubscriptionKind::Channel => name == CHANNEL || is_keyspace_channel(name),
        SubscriptionKind::Pattern => {
            let literal = name.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
            is_keyspace_channel(literal) || KEYSPACE_PREFIXES.iter().any(|prefix| prefix.starts_with(literal))
        }
        SubscriptionKind::ShardChannel => false,
    }
}

pub(super) fn is_keyspace_channel(name: &[u8]) -> bool {
    KEYSPACE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
