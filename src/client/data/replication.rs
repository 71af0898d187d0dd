//! A server's replication state, from `INFO replication`.

use super::connection::{Connection, NodeInfo, RequestError};
use crate::base::model::Address;
use std::time::Duration;

/// A field that the server does not report is empty, 0 or false.
pub(crate) struct ReplicationInfo {
    pub(crate) is_master: bool,
    pub(crate) replid: String,
    pub(crate) master_offset: u64,
    /// The offset up to which a replica has applied its master's stream.
    pub(crate) replica_offset: u64,
    pub(crate) connected_replicas: u64,
    /// The master that a replica is configured to follow.
    pub(crate) master: Option<Address>,
    pub(crate) is_link_up: bool,
    /// Whether a replica is receiving or loading a full sync.
    pub(crate) is_syncing: bool,
    pub(crate) sync_read_bytes: u64,
}

impl ReplicationInfo {
    /// Whether the server is a connected replica with this replication ID. Only then are offsets comparable.
    pub(crate) fn is_replicating(&self, replid: &str) -> bool {
        self.is_link_up && self.replid == replid
    }
}

impl NodeInfo {
    pub(crate) fn replication(&self) -> ReplicationInfo {
        let master_port = self.text("master_port").parse::<u16>().ok();
        ReplicationInfo {
            is_master: self.text("role") == "master",
            replid: self.text("master_replid").to_owned(),
            master_offset: self.number("master_repl_offset"),
            replica_offset: self.number("slave_repl_offset"),
            connected_replicas: self.number("connected_slaves"),
            master: master_port.map(|port| Address::new(self.text("master_host"), port)),
            is_link_up: self.text("master_link_status") == "up",
            is_syncing: self.number("master_sync_in_progress") > 0,
            sync_read_bytes: self.number("master_sync_read_bytes"),
        }
    }

    /// Whether the server is configured as a replica of `master`, written the same way.
    pub(crate) fn follows(&self, master: &Address) -> bool {
        self.text("master_host") == master.host && self.text("master_port") == master.port.to_string()
    }
}

impl Connection {
    pub(crate) fn replication(&mut self) -> Result<ReplicationInfo, RequestError> {
        Ok(self.info_section("replication")?.replication())
    }

    /// Polls this replica until it has reached the offset in `master`. Returns false if `should_stop` comes first.
    pub(crate) fn wait_for_offset(
        &mut self,
        master: &ReplicationInfo,
        interval: Duration,
        should_stop: impl Fn() -> bool,
    ) -> Result<bool, RequestError> {
        loop {
            let own = self.replication()?;
            if own.replid == master.replid && own.replica_offset >= master.master_offset {
                return Ok(true);
            } else if should_stop() {
                return Ok(false);
            }
            std::thread::sleep(interval);
        }
    }
}
