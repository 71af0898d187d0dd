//! The timestamps that a bundled master writes into its replication stream for archivers. Each is the argument of a
//! PING, which every replica accepts.

use super::cluster::SlotSet;
use std::fmt;

const PREFIX: &str = "vedette-time:";
/// The REPLCONF option that turns timestamps on until the server restarts.
pub(crate) const TIMESTAMPS_OPTION: &str = "vedette-timestamps";
/// The REPLCONF capability of a connection that reads the stream but must not count as a replica.
pub(crate) const ARCHIVER_CAPABILITY: &str = "vedette-archiver";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Timestamp {
    pub(crate) time_ms: u64,
    /// The time of the last write before this engine turn. It tells what the data was during a stall or a failover.
    pub(crate) unchanged_since_ms: u64,
    /// What this engine turn has appended before the timestamp.
    pub(crate) turn_bytes: u64,
    /// In a cluster: the layout version and the shard's slots.
    pub(crate) ownership: Option<(u64, SlotSet)>,
}

impl Timestamp {
    pub(crate) fn parse(argument: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(argument).ok()?.strip_prefix(PREFIX)?.split(':');
        let mut number = || u64::try_from(fields.next()?.parse::<i64>().ok()?).ok();
        let (time_ms, unchanged_since_ms, turn_bytes) = (number()?, number()?, number()?);
        let ownership = match number() {
            Some(layout) => Some((layout, fields.next()?.parse().ok()?)),
            None => None,
        };
        (time_ms > 0).then_some(Timestamp { time_ms, unchanged_since_ms, turn_bytes, ownership })
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}:{}:{}", self.time_ms, self.unchanged_since_ms, self.turn_bytes)?;
        self.ownership.iter().try_for_each(|(layout, slots)| write!(f, ":{layout}:{slots}"))
    }
}
