//! What INFO said of one data server, as facts with a time, and what follows from them. The moment of asking
//! counts as the moment of the facts: a byte that an answer speaks of had arrived by when it was answered, never
//! later.

mod bundled;
mod info;
#[cfg(test)]
mod tests;

use super::ledger::Group;
use crate::model::{Address, Offset, ReplId, RunId};
use crate::stdx::time::{Duration, Instant};
pub use bundled::{Bundled, BundledRole};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Master,
    Replica,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub address: Address,
    pub online: bool,
    /// It follows nobody and waits for a role; it only shows itself there.
    pub awaiting: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub asked_at: Instant,
    /// The connection that answered: one process for as long as it lives.
    pub generation: u64,
    pub run_id: Option<RunId>,
    pub role: Role,
    pub history: Option<ReplId>,
    pub offset: Offset,
    pub history2: Option<ReplId>,
    /// How far `history2` reaches.
    pub offset2: Offset,
    pub master: Option<Address>,
    pub link_up: bool,
    pub syncing: bool,
    /// Since the last byte of its master: never less than the truth.
    pub silence: Option<Duration>,
    pub loading: bool,
    /// Its last snapshot failed, or its log or the record of its role cannot be written.
    pub cannot_persist: bool,
    /// 0: never to be master.
    pub priority: i64,
    /// Whether clients are to be told of it.
    pub is_announced: bool,
    pub replicas: Vec<Listed>,
    /// Of all its databases.
    pub keys: u64,
    /// A restart with its data gives it a new replication id and drops the old one: it writes an
    /// append-only file, or is older than Redis 7.
    pub forgets_history: bool,
    /// Nobody wrote to it since it started: what its stream grew by is messages, ours above all.
    pub untouched: bool,
    /// How long ago it started with nothing, where that is certain: no data came from its disk and none from a
    /// master, so all it holds was written to it since. In whole seconds, cut down.
    pub began_empty: Option<Duration>,
    /// Only the full INFO reports it.
    pub connected_clients: Option<u64>,
    pub bundled: Option<Bundled>,
    /// Seconds since the last acknowledgement of each replica that is listed as online.
    replica_lags: Vec<u64>,
    /// Older ones take one section at most.
    takes_sections: bool,
}

/// Lines of replicas that are read from one INFO.
const LISTED_MAX: usize = 128;

impl Facts {
    pub fn is_master(&self) -> bool {
        self.role == Role::Master
    }

    pub fn awaiting(&self) -> bool {
        self.bundled.as_ref().is_some_and(|bundled| bundled.role == BundledRole::Awaiting)
    }

    /// A bundled server that has taken an order from some fleet.
    pub fn supervised(&self) -> Option<&Bundled> {
        self.bundled.as_ref().filter(|bundled| bundled.epoch > 0)
    }

    pub fn node(&self) -> Option<&str> {
        self.bundled.as_ref()?.node.as_deref().filter(|node| !node.is_empty())
    }

    pub fn apply_error(&self) -> Option<&str> {
        self.bundled.as_ref()?.apply_error.as_deref()
    }

    pub fn lists(&self, replica: &Address) -> bool {
        self.replicas.iter().any(|listed| listed.address == *replica)
    }

    /// How many online replicas have acknowledged within this many seconds.
    pub(crate) fn replicas_with_lag_up_to(&self, lag_s: u64) -> usize {
        self.replica_lags.iter().filter(|lag| **lag <= lag_s).count()
    }

    pub fn follows(&self, master: &Address) -> bool {
        self.master.as_ref() == Some(master)
    }

    /// Where the history of the group, as its master has it, went on without this server, when it has more than that. Of
    /// a history that nobody here has heard of all is its own.
    pub fn fork(&self, group: &Group, master: &Facts) -> Option<(ReplId, Offset)> {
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

    /// Whether what it holds was once the whole of its history. A stock replica that has no stream to
    /// go on from, because it never had one or because a full sync failed, says offset 1 (Redis,
    /// `genRedisInfoString`); one that follows a master nobody has written to yet truly is at 0.
    pub fn completed_sync(&self) -> bool {
        match &self.bundled {
            Some(bundled) => bundled.synced,
            None => self.role == Role::Master || self.offset != 1,
        }
    }

    /// A stock server that read its append-only file has its keys, and its offset is read as 0.
    pub fn is_empty(&self) -> bool {
        !self.holds_data() && (self.bundled.is_some() || self.keys == 0)
    }

    pub fn holds_data(&self) -> bool {
        self.offset > 0 && self.bundled.as_ref().is_none_or(|bundled| bundled.synced)
    }
}
