//! Settings for full syncs and the replication backlog.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncConfig {
    /// How long a full sync waits for more replicas to share it. Redis defaults to 5 s. The default here is
    /// 0, because replicas can still join a sync shortly after it starts.
    pub delay_s: u64,
    /// Start as soon as this many replicas are waiting; 0: wait for the whole delay.
    pub replicas_max: usize,
    /// Free the backlog after this long without replicas; 0: never.
    pub backlog_ttl_s: u64,
    /// The configured `repl-diskless-load`. Only `swapdb` differs from the default: it holds two data sets
    /// in memory. No value drops data for a snapshot that is not verified.
    pub load: String,
}

impl Default for SyncConfig {
    fn default() -> Self {
        SyncConfig { delay_s: 0, replicas_max: 0, backlog_ttl_s: 3600, load: "disabled".into() }
    }
}

/// Settings for sending the replication stream during a full sync, instead of after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChannelConfig {
    /// The protocol of Redis 8, which bundled servers also use with each other.
    pub(crate) rdb_channel: bool,
    /// The protocol of Valkey.
    pub(crate) dual_channel: bool,
    /// Stream bytes that a replica buffers; 0: as many as its disk allows.
    pub(crate) buffer_limit: u64,
}

impl Default for ChannelConfig {
    fn default() -> Self {
        ChannelConfig { rdb_channel: true, dual_channel: false, buffer_limit: 0 }
    }
}
