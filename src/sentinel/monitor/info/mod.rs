//! The parsed INFO of one data server, and properties derived from it. The data is dated by the time of the
//! request, not of the reply, so it is never taken for newer than it is.

mod bundled;
mod parse;
#[cfg(test)]
mod tests;

use crate::base::model::cluster::ServerReport;
use crate::base::model::{Address, Offset, ReplId, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
pub(crate) use bundled::LoadedFiles;
pub(crate) use bundled::{Bundled, BundledRole};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Master,
    Replica,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedReplica {
    pub address: Address,
    pub online: bool,
    /// The server awaits a role. It has contacted this server but does not replicate from it.
    pub awaiting: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceInfo {
    pub asked_at: Instant,
    /// Identifies the connection that answered. One connection always leads to one process.
    pub generation: u64,
    pub run_id: Option<RunId>,
    pub role: Role,
    pub history: Option<ReplId>,
    pub offset: Offset,
    pub history2: Option<ReplId>,
    /// The last offset that belongs to `history2`, the previous replication ID.
    pub offset2: Offset,
    /// The lowest offset from which it can serve a partial sync.
    pub(crate) backlog_start: Option<Offset>,
    pub master: Option<Address>,
    pub link_up: bool,
    pub syncing: bool,
    /// Time since the last byte from its master. Never an underestimate.
    pub silence: Option<Duration>,
    pub loading: bool,
    /// The last RDB save failed, or the AOF or the state file cannot be written.
    pub cannot_persist: bool,
    pub(crate) has_aof: bool,
    /// The AOF cannot be written.
    pub(crate) aof_fails: bool,
    /// The AOF of a bundled server is not valid until its rewrite ends, as after a full sync.
    pub(crate) aof_awaits_rewrite: bool,
    /// The size of a stock server's AOF. `None` while a rewrite is due, because until the first one ends the file is stale.
    pub(crate) stock_aof_bytes: Option<u64>,
    /// Whether it was started from a configuration file. `None` if INFO does not say.
    pub(crate) has_config_file: Option<bool>,
    /// `replica-priority`. 0 means never promote.
    pub priority: i64,
    /// `availability-zone`, if it is a valid name.
    pub(crate) zone: Option<String>,
    /// Whether the replica is listed to clients (`replica-announced`).
    pub is_announced: bool,
    pub replicas: Vec<ListedReplica>,
    /// Key count over all databases.
    pub keys: u64,
    pub(crate) keys_outside_db0: u64,
    /// The server loses its replication ID when it restarts with its data: it uses an AOF or is older than
    /// Redis 7.
    pub forgets_history: bool,
    /// No writes since startup. Any offset growth comes from published messages, mostly the sentinels'
    /// hellos.
    pub untouched: bool,
    /// A stock server has a backlog from its first sync on. Without one, writes do not raise its offset.
    pub(crate) lacks_backlog: bool,
    /// Uptime, rounded down to seconds, if the server certainly started empty: it loaded nothing from disk or
    /// from a master, so all its keys were written since.
    pub began_empty: Option<Duration>,
    /// A bundled server reports it only in the full INFO.
    pub connected_clients: Option<u64>,
    pub bundled: Option<Bundled>,
    /// The server itself reported a previous replication ID. A full sync clears it.
    pub(crate) continues_own_data: bool,
    /// `replica-read-only no`. A master does not report it.
    pub(super) is_writable_replica: Option<bool>,
    /// The highest database that has keys, or 0.
    pub(super) highest_db: u64,
    /// Unlike `bundled`, it is also set in observe mode.
    pub(super) is_vedette: bool,
    /// Older than Redis 6.2.
    pub(super) is_too_old: bool,
    pub(crate) is_in_cluster_mode: bool,
    /// For each replica that is listed as online.
    replica_acks: Vec<LastAck>,
    /// Accepts several sections in one INFO command. Servers before Redis 7 accept at most one.
    takes_sections: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastAck {
    age_s: u64,
    offset: Option<Offset>,
}

/// Bytes of a PING in the replication stream. Every write is longer.
pub(crate) const PING_BYTES: Offset = 14;
/// Limit on replica lines read from one INFO.
const LISTED_MAX: usize = 128;
/// A working replica acknowledges every second, and the master reports its lag in whole seconds.
const WORKING_LAG_MAX_S: u64 = 2;

impl InstanceInfo {
    pub(crate) fn is_master(&self) -> bool {
        self.role == Role::Master
    }

    pub(crate) fn awaiting(&self) -> bool {
        self.bundled.as_ref().is_some_and(|bundled| bundled.role == BundledRole::Awaiting)
    }

    /// The `# Vedette` section, if this is a bundled server that has accepted a command from any fleet.
    pub(crate) fn supervised(&self) -> Option<&Bundled> {
        self.bundled.as_ref().filter(|bundled| bundled.epoch > 0)
    }

    /// Whether it is a bundled server whose release is no longer supported. Such a server is never promoted.
    pub(crate) fn is_too_old(&self) -> bool {
        self.bundled.as_ref().is_some_and(|bundled| bundled.is_too_old)
    }

    /// The report of a server in cluster mode.
    pub(crate) fn cluster(&self) -> Option<&ServerReport> {
        self.bundled.as_ref()?.cluster.as_deref()
    }

    pub(crate) fn node(&self) -> Option<&str> {
        self.bundled.as_ref()?.node.as_deref().filter(|node| !node.is_empty())
    }

    pub(crate) fn apply_error(&self) -> Option<&str> {
        self.bundled.as_ref()?.apply_error.as_deref()
    }

    pub(crate) fn holds_modified_data(&self) -> bool {
        !self.loading && self.bundled.as_ref().is_some_and(|bundled| bundled.holds_modified_data)
    }

    pub(crate) fn has_damaged_files(&self) -> bool {
        self.bundled.as_ref().is_some_and(|bundled| bundled.has_damaged_files)
    }

    pub(crate) fn lists(&self, replica: &Address) -> bool {
        self.replicas.iter().any(|listed| listed.address == *replica)
    }

    /// Whether this replica is online and still sends acknowledgements. Redis lists a dead one for another minute.
    pub(crate) fn is_acknowledged_by(&self, replica: &Address) -> bool {
        self.acks_of(replica).any(|ack| ack.age_s <= WORKING_LAG_MAX_S)
    }

    pub(crate) fn offset_acknowledged_by(&self, replica: &Address) -> Option<Offset> {
        self.acks_of(replica).filter_map(|ack| ack.offset).max()
    }

    /// A half-open connection can be listed beside the replica's new one.
    fn acks_of(&self, replica: &Address) -> impl Iterator<Item = LastAck> {
        let online = self.replicas.iter().filter(|listed| listed.online).zip(&self.replica_acks);
        online.filter(move |(listed, _)| listed.address == *replica).map(|(_, ack)| *ack)
    }

    /// Whether a replica that is listed as online has been silent for a second or more.
    pub(crate) fn has_silent_replica(&self) -> bool {
        self.replica_acks.iter().any(|ack| ack.age_s > 0)
    }

    /// How many online replicas have acknowledged within this many seconds.
    pub(crate) fn replicas_with_lag_up_to(&self, lag_s: u64) -> usize {
        self.replica_acks.iter().filter(|ack| ack.age_s <= lag_s).count()
    }

    /// Whether both ends report a silent link. Redis closes it only after `repl-timeout`.
    pub(crate) fn has_silent_link_to(&self, address: &Address, replica: &InstanceInfo) -> bool {
        self.acks_of(address).next().is_some()
            && !self.is_acknowledged_by(address)
            && replica.silence.is_some_and(|silence| silence.as_secs() > WORKING_LAG_MAX_S)
    }

    pub(crate) fn follows(&self, master: &Address) -> bool {
        self.master.as_ref() == Some(master)
    }

    /// Whether this is a stock server that follows the closed port, so that it accepts no write and serves no sync.
    pub(crate) fn is_frozen(&self) -> bool {
        self.bundled.is_none() && self.follows(&super::request::Request::frozen_master())
    }

    /// The replication ID and offset at which this server diverged from the master, if it holds data beyond
    /// that point. Under an unknown replication ID all its data counts as divergent.
    pub(crate) fn fork(&self, group: &Group, master: &InstanceInfo) -> Option<(ReplId, Offset)> {
        let history = self.history.as_ref()?;
        let of_master = |id: &ReplId| [&master.history, &master.history2].contains(&&Some(id.clone()));
        let share = |id, offset| group.share(id, offset).or_else(|| of_master(id).then_some(offset));
        let up_to = match share(history, self.offset) {
            Some(shared) => shared,
            None if !self.holds_data() || self.keys == 0 => return None,
            None => {
                let before = self.history2.as_ref();
                before.and_then(|id| share(id, self.offset.min(self.offset2))).unwrap_or(0)
            }
        };
        (self.offset > up_to).then(|| (history.clone(), up_to))
    }

    /// Whether the server has completed a sync. A stock replica that never synced, or whose full sync failed,
    /// reports offset 1 (`genRedisInfoString` in Redis). A synced replica of a master without writes
    /// reports 0.
    pub(crate) fn completed_sync(&self) -> bool {
        match &self.bundled {
            Some(bundled) => bundled.synced,
            None => self.role == Role::Master || self.offset != 1,
        }
    }

    /// Whether the server has no data. The key count is checked too, because a stock server that loaded its
    /// AOF has keys although its offset reads as 0.
    pub(crate) fn is_empty(&self) -> bool {
        !self.holds_data() && (self.bundled.is_some() || self.keys == 0)
    }

    pub(crate) fn holds_data(&self) -> bool {
        self.offset > 0 && self.bundled.as_ref().is_none_or(|bundled| bundled.synced)
    }
}
