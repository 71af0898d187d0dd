//! Supervision state of a data server: its epoch, the role assigned by the sentinels, and its write lease.
//! These enforce guarantees P3 (a master without a lease acknowledges no writes) and P4 (no data is taken
//! from an older epoch). The protocol is specified in `docs/internals/formats.md` and parsed in [`commands`].
//!
//! This module does no I/O: persistent state leaves as a [`Record`] in an action, and the reply is sent after
//! it is written.

pub mod commands;
pub(crate) mod identity;
pub(in crate::server) mod options;
pub(in crate::server) mod orders;
pub mod record;
mod released_role;
pub mod restore;

use crate::base::model::{Address, Durability, Epoch, GroupId, ReplId, lease};
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant};
pub(crate) use identity::GroupIdentity;
pub use record::{AssignedRole, Record};
pub use released_role::ReleasedRole;
use std::collections::BTreeSet;

/// Equal to the sentinels' default. It applies until a sentinel sends `DOWNAFTER`.
const DOWN_AFTER_DEFAULT: Duration = Duration::from_secs(5);

/// The current source of the write lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseSource {
    Lease,
    Replicas,
    NoSource,
}

#[derive(Debug)]
pub(crate) struct Supervision {
    pub node: String,
    pub group: String,
    /// Set by the first accepted order that carries one, and never changed afterwards.
    pub group_id: Option<GroupId>,
    /// The epoch of the last SUPPLY. It has an effect only while the server is fenced at that epoch.
    pub supply_epoch: Option<Epoch>,
    /// 0 if the server is not supervised.
    pub epoch: Epoch,
    pub assigned_role: Option<AssignedRole>,
    /// The role recorded before the restart. Cleared by the first role assignment.
    pub stored_role: Option<AssignedRole>,
    /// The last write of the state file failed.
    pub is_forgetful: bool,
    /// Other servers of the group: the master for a replica, the sync set for a master.
    pub peers: Vec<Address>,
    /// Former peers, most recent first.
    pub known: Vec<Address>,
    /// All other servers of the group, as the last LEASE or FOLLOW listed them. Only sentinels use this list, after
    /// they have lost their log.
    pub servers: Vec<Address>,
    /// The replication ID from when this server was last master.
    pub history: Option<ReplId>,
    /// Clients may still take this server for the master: it started with a state file, or was demoted.
    pub is_sought: bool,
    /// When it was last made a replica while `is_sought` was set.
    pub demoted_at: Option<Instant>,
    /// When it was promoted. Cleared once the clients that read from it as a replica are disconnected.
    pub promoted_at: Option<Instant>,
    /// Expiry of the lease granted by a sentinel.
    pub lease_until: Instant,
    /// The TTL of the last LEASE.
    pub ttl: Duration,
    /// Number of sync set members whose acknowledgements extend the lease. 0 disables this (mode `available`,
    /// or no replica).
    pub quorum: usize,
    pub set: Vec<Address>,
    pub set_version: u64,
    /// A sync set has been received in this epoch.
    pub has_set: bool,
    /// The session that granted the last lease, if it accepts lease requests.
    pub lessor: Option<SessionId>,
    /// Sessions that have sent VEDETTE commands. Role changes do not disconnect them.
    pub supervisors: BTreeSet<SessionId>,
    /// The group's down-after: the limit for held writes and for a silent replication link.
    pub down_after: Duration,
    /// The last LEASE came from a sentinel that starts a switchover when this master shuts down.
    pub leader_can_switch_over: bool,
    pub last_order_at: Instant,
    /// The mode of this server's current or last time as master.
    pub durability: Durability,
    /// The mode in the last record that was handed to the state file.
    pub stored_durability: Durability,
    /// Number of members that must acknowledge a write before it is committed, or confirmed by WAIT. `None` until a
    /// LEASE of this epoch names it, which that of an asynchronous group does only above 1.
    pub acks: Option<usize>,
}

/// The reason for refusing an order.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("STALEEPOCH {0}")]
    Stale(Epoch),
    #[error("NOTMASTER this server is not the master of its group")]
    NotMaster,
    #[error(
        "WRONGGROUP this server belongs to group '{0}'; to move it, send VEDETTE RELEASE {0}, or stop it and remove its vedette-PORT.state"
    )]
    OtherGroup(String),
    #[error("EPOCHTAKEN this server already has another role in epoch {0}")]
    Taken(Epoch),
}

impl Supervision {
    pub(crate) fn new(node: String) -> Self {
        Supervision {
            node,
            group: String::new(),
            group_id: None,
            supply_epoch: None,
            epoch: 0,
            assigned_role: None,
            stored_role: None,
            is_forgetful: false,
            peers: Vec::new(),
            known: Vec::new(),
            servers: Vec::new(),
            history: None,
            is_sought: false,
            demoted_at: None,
            promoted_at: None,
            lease_until: Instant::ZERO,
            ttl: Duration::ZERO,
            quorum: 0,
            set: Vec::new(),
            set_version: 0,
            has_set: false,
            lessor: None,
            supervisors: BTreeSet::new(),
            down_after: DOWN_AFTER_DEFAULT,
            leader_can_switch_over: false,
            last_order_at: Instant::ZERO,
            durability: Durability::Async,
            stored_durability: Durability::Async,
            acks: None,
        }
    }

    pub(crate) fn is_supervised(&self) -> bool {
        self.epoch > 0
    }

    /// The hint that is appended to errors caused by supervision.
    pub(crate) fn release_hint(&self) -> String {
        format!("If the group is no longer monitored, VEDETTE RELEASE {} ends supervision.", self.group)
    }

    /// `None` until the server has been supervised.
    pub(crate) fn identity(&self) -> Option<GroupIdentity> {
        (!self.group.is_empty())
            .then(|| GroupIdentity { name: self.group.clone(), id: self.group_id.clone() })
    }

    pub(crate) fn is_fenced_at(&self, epoch: Epoch) -> bool {
        self.epoch == epoch && self.assigned_role == Some(AssignedRole::Still)
    }

    /// Whether this fenced server may serve full syncs and stock replicas (`VEDETTE SUPPLY`).
    pub(crate) fn is_supplying(&self) -> bool {
        self.supply_epoch.is_some_and(|epoch| self.is_fenced_at(epoch))
    }

    /// Restores the state file at startup. The epoch is kept, but the role is not.
    pub(crate) fn restore(&mut self, record: Record) {
        self.node = record.node;
        self.group = record.group;
        self.epoch = record.epoch;
        self.assigned_role = None;
        self.stored_role = Some(record.assigned_role);
        self.peers = record.peers;
        self.known = record.known;
        self.servers = record.servers;
        self.history = record.history;
        self.is_sought = true;
        (self.durability, self.stored_durability) = (record.durability, record.durability);
    }

    /// For a server that awaits its role. After a fence, only a former master has a recorded replication ID.
    pub(crate) fn was_master(&self) -> bool {
        self.stored_role == Some(AssignedRole::Master) || self.history.is_some()
    }

    /// Checks that an order is for this group and not from an older epoch.
    pub(crate) fn check(&self, group: &str, epoch: Epoch) -> Result<(), Refusal> {
        if epoch < self.epoch || epoch == 0 {
            Err(Refusal::Stale(self.epoch))
        } else if !self.group.is_empty() && self.group != group {
            Err(Refusal::OtherGroup(self.group.clone()))
        } else {
            Ok(())
        }
    }

    /// Checks an assignment of `role` at `epoch`. Returns `Ok(false)` if it is already in effect. A server
    /// gets one role per epoch, so a delayed FENCE or a repeated PROMOTE changes nothing.
    pub(crate) fn check_order(&self, group: &str, epoch: Epoch, role: AssignedRole) -> Result<bool, Refusal> {
        self.check(group, epoch)?;
        if epoch > self.epoch {
            return Ok(true);
        }
        match (self.assigned_role, role) {
            (None | Some(AssignedRole::Still), _) => Ok(self.assigned_role != Some(role)),
            (Some(AssignedRole::Master), AssignedRole::Master) => Ok(false),
            // The order may name a different master, so it is executed again.
            (Some(AssignedRole::Replica), AssignedRole::Replica) => Ok(true),
            (Some(_), AssignedRole::Still) => Err(Refusal::Stale(self.epoch)),
            (Some(_), _) => Err(Refusal::Taken(self.epoch)),
        }
    }

    /// Enters a role and epoch. If either changes, the previous lease and sync set are discarded.
    pub(crate) fn enter(&mut self, group: &str, epoch: Epoch, role: AssignedRole) {
        if epoch > self.epoch || self.assigned_role != Some(role) {
            self.lease_until = Instant::ZERO;
            self.quorum = 0;
            self.set.clear();
            self.set_version = 0;
            self.has_set = false;
            self.acks = None;
            self.lessor = None;
        }
        self.group = group.to_owned();
        self.epoch = epoch;
        self.assigned_role = Some(role);
        self.stored_role = None;
        if role == AssignedRole::Replica {
            self.history = None;
        }
    }

    /// The record to persist for the state after [`Supervision::enter`].
    pub(crate) fn record_of(
        &self,
        group: &str,
        epoch: Epoch,
        role: AssignedRole,
        peers: Option<Vec<Address>>,
    ) -> Record {
        let (node, group) = (self.node.clone(), group.to_owned());
        let (old, known, servers) = (self.peers.clone(), self.known.clone(), self.servers.clone());
        let history = self.history.clone().filter(|_| role != AssignedRole::Replica);
        let durability = if role == AssignedRole::Replica { Durability::Async } else { self.durability };
        let record = Record {
            node,
            group,
            epoch,
            assigned_role: role,
            peers: old,
            known,
            history,
            durability,
            servers,
        };
        match peers {
            Some(peers) => record.with_peers(peers),
            None => record,
        }
    }

    /// Replaces the peers and moves the former ones to `known`.
    pub(crate) fn know(&mut self, peers: Vec<Address>) {
        let record = self.record_of("", 0, AssignedRole::Still, Some(peers));
        (self.peers, self.known) = (record.peers, record.known);
    }

    /// Applies a LEASE of the current epoch. The lease runs from the echoed timestamp, which this server
    /// issued, so network delay cannot extend it.
    pub(crate) fn renew(&mut self, now: Instant, grant: Grant) {
        let echo = Instant::from_millis(grant.echo_ms);
        if grant.echo_ms > 0 && echo <= now {
            self.lease_until = self.lease_until.max(echo + grant.ttl);
        }
        if !self.has_set || grant.version >= self.set_version {
            self.ttl = grant.ttl;
            self.quorum = grant.quorum;
            self.set = grant.members;
            self.set_version = grant.version;
            self.has_set = true;
        }
    }

    /// Like [`Supervision::renew`], and takes the commit rule that belongs to the grant's sync set.
    pub(crate) fn renew_with(&mut self, now: Instant, grant: Grant, rule: CommitRule) {
        let version = grant.version;
        self.renew(now, grant);
        // Version 0 only asks for a timestamp.
        if version > 0 && version == self.set_version {
            (self.durability, self.acks) = (rule.durability, rule.acks);
        }
    }

    /// The time until which this master may acknowledge writes. `fresh` holds, latest first, when each sync
    /// set member was last known to be following.
    pub(crate) fn lease_end(&self, fresh: &[Instant]) -> Instant {
        self.lease_until.max(self.by_replicas(fresh))
    }

    /// The lease expiry based on replica acknowledgements alone.
    pub(crate) fn by_replicas(&self, fresh: &[Instant]) -> Instant {
        self.quorum
            .checked_sub(1)
            .and_then(|last| fresh.get(last))
            .map_or(Instant::ZERO, |&moment| moment + lease::ack_validity_in(self.durability, self.ttl))
    }

    pub(crate) fn lease_source(&self, now: Instant, fresh: &[Instant]) -> LeaseSource {
        if now < self.lease_until {
            LeaseSource::Lease
        } else if now < self.lease_end(fresh) {
            LeaseSource::Replicas
        } else {
            LeaseSource::NoSource
        }
    }
}

/// The content of a LEASE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub ttl: Duration,
    pub echo_ms: u64,
    pub quorum: usize,
    pub version: u64,
    pub members: Vec<Address>,
}

/// What a master waits for before it acknowledges a write.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitRule {
    pub(crate) durability: Durability,
    acks: Option<usize>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(echo_ms: u64, version: u64, quorum: usize) -> Grant {
        let members = vec![Address::new("127.0.0.1", 1), Address::new("127.0.0.1", 2)];
        Grant { ttl: Duration::from_millis(500), echo_ms, quorum, version, members }
    }

    fn master() -> Supervision {
        let mut state = Supervision::new("node".into());
        state.enter("orders", 3, AssignedRole::Master);
        state
    }

    #[test]
    fn lease_runs_from_the_echoed_timestamp() {
        let mut state = master();
        state.renew(Instant::from_millis(10_000), grant(9_000, 1, 0));
        assert_eq!(state.lease_until, Instant::from_millis(9_500));
        assert_eq!(state.lease_source(Instant::from_millis(10_000), &[]), LeaseSource::NoSource);
        state.renew(Instant::from_millis(10_000), grant(9_900, 1, 0));
        assert_eq!(state.lease_source(Instant::from_millis(10_399), &[]), LeaseSource::Lease);
        assert_eq!(state.lease_source(Instant::from_millis(10_400), &[]), LeaseSource::NoSource);
        state.renew(Instant::from_millis(10_000), grant(50_000, 1, 0));
        assert_eq!(state.lease_until, Instant::from_millis(10_400), "a future timestamp is ignored");
        state.renew(Instant::from_millis(10_000), grant((1 << 61) + 10_000, 1, 0));
        assert_eq!(state.lease_until, Instant::from_millis(10_400), "a huge timestamp does not wrap around");
        state.renew(Instant::from_millis(10_000), grant(0, 1, 0));
        assert_eq!(state.lease_until, Instant::from_millis(10_400), "the first LEASE has nothing to echo");
    }

    #[test]
    fn replica_lease_needs_a_quorum_of_fresh_acks() {
        let mut state = master();
        state.renew(Instant::from_millis(1), grant(0, 1, 2));
        let at = Instant::from_millis;
        assert_eq!(state.lease_end(&[at(100)]), Instant::ZERO);
        assert_eq!(state.lease_end(&[at(100), at(70)]), at(445));
        state.renew(at(1), grant(0, 2, 0));
        assert_eq!(state.lease_end(&[at(100), at(70)]), Instant::ZERO);
    }

    #[test]
    fn older_sync_set_is_ignored_and_new_epoch_clears_it() {
        let mut state = master();
        state.renew(Instant::from_millis(10), grant(5, 7, 1));
        state.renew(Instant::from_millis(10), grant(5, 6, 2));
        assert_eq!((state.set_version, state.quorum), (7, 1));
        state.enter("orders", 4, AssignedRole::Master);
        assert_eq!((state.has_set, state.lease_until), (false, Instant::ZERO));
    }

    #[test]
    fn one_epoch_gives_one_role() {
        let mut state = Supervision::new("node".into());
        assert_eq!(state.check_order("orders", 1, AssignedRole::Still), Ok(true));
        state.enter("orders", 1, AssignedRole::Still);
        assert_eq!(state.check_order("orders", 1, AssignedRole::Still), Ok(false));
        assert_eq!(state.check_order("orders", 1, AssignedRole::Master), Ok(true));
        state.enter("orders", 1, AssignedRole::Master);
        assert_eq!(state.check_order("orders", 1, AssignedRole::Master), Ok(false));
        assert_eq!(state.check_order("orders", 1, AssignedRole::Still), Err(Refusal::Stale(1)));
        assert_eq!(state.check_order("orders", 1, AssignedRole::Replica), Err(Refusal::Taken(1)));
        assert_eq!(state.check_order("orders", 0, AssignedRole::Still), Err(Refusal::Stale(1)));
        assert_eq!(
            state.check_order("other", 2, AssignedRole::Still),
            Err(Refusal::OtherGroup("orders".into()))
        );
        assert_eq!(state.check_order("orders", 2, AssignedRole::Still), Ok(true));
    }
}
