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
    /// The configured `repl-diskless-load`. With any value, a replica receives the RDB snapshot into an
    /// anonymous file and loads it completely before replacing its data.
    pub load: String,
}

impl Default for SyncConfig {
    fn default() -> Self {
        SyncConfig { delay_s: 0, replicas_max: 0, backlog_ttl_s: 3600, load: "disabled".into() }
    }
}
