//! Tracks the write leases that this leader granted to a master, and when the last one expires.
//!
//! A lease starts at the master's own timestamp, which the leader dates by the time it *received* it. A lease
//! is shortened by the time since a majority last confirmed this leader, so the next leader only has to wait
//! one lease length after its election.
//!
//! A master whose replicas renew its lease needs no grants. It is polled at the PING interval, and pushes a
//! lease request when that changes.

mod extension;
pub(crate) mod length;
pub(crate) mod relay;

use crate::base::model::{Address, Durability, Epoch, NodeId, lease};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::{Group, Phase};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::{probe, timers};
use crate::sentinel::rule::{GroupView, Output};
use extension::LeaseExtension;
use relay::{Path, send_lease};

/// A grant starts at the timestamp of the previous reply, so renewing every quarter lease tolerates two
/// missed renewals.
pub(crate) const RENEWALS_PER_LEASE: u32 = 4;
/// How long to wait for the reply to a LEASE before trying another path.
pub(crate) fn reply_timeout(lease: Duration) -> Duration {
    lease * 3 / 10
}

/// The state of the group's other components that affects lease grants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupActivity {
    /// The running failover attempt has not yet told the master to give up its role.
    pub master_keeps_role: bool,
    /// The group is degraded or has an operation in progress.
    pub unhealthy: bool,
    /// The master is shutting down and waits for a switchover.
    pub switchover_requested: bool,
}

#[derive(Debug)]
pub(crate) struct LeaseTracker {
    /// The master's latest timestamp and when it was received.
    stamp: Option<(u64, Instant)>,
    /// The server and path that the timestamp came from. A timestamp is meaningless on any other clock.
    holder: Option<(Address, Path)>,
    /// When this path was selected.
    path_since: Instant,
    /// Send time of the oldest unanswered LEASE.
    unanswered_since: Option<Instant>,
    next_at: Instant,
    /// When all leases granted so far, by this leader or an earlier one, have expired.
    end: Instant,
    /// The sync set version that the master uses, and when that was learned.
    adopted_set: Option<(u64, Instant)>,
    /// From the master's last reply: whether it holds a write lease, and whether its replicas renew it.
    has_lease: bool,
    renewed_by_replicas: bool,
    /// The `quorum` of the last LEASE that was sent.
    quorum_sent: usize,
    /// The sync set version of the last LEASE that was sent.
    version_sent: u64,
    /// The master has asked for a grant since the last LEASE.
    grant_requested: bool,
    /// The master has confirmed that its replicas do not renew its lease.
    quorum_withdrawn: bool,
    extension: LeaseExtension,
}

impl LeaseTracker {
    /// When all leases granted so far, by this leader or an earlier one, have expired.
    pub(crate) fn end(&self) -> Instant {
        self.end
    }

    /// When this leader learned that the master uses this version of the sync set. A higher one is from another log.
    pub(crate) fn adopted_at(&self, version: u64) -> Option<Instant> {
        self.adopted_set.filter(|(adopted, _)| *adopted == version).map(|(_, at)| at)
    }

    /// When the master last answered a LEASE.
    fn answered_at(&self) -> Option<Instant> {
        self.stamp.map(|(_, at)| at)
    }

    /// Notes the answer to a LEASE with this `quorum`. Returns whether it is the first to confirm a withdrawal.
    pub(crate) fn quorum_answered(&mut self, from: &Address, quorum: usize, reply: &Reply) -> bool {
        let confirms =
            quorum == 0 && self.quorum_sent == 0 && self.has_acknowledged(from) && reply.error().is_none();
        confirms && !std::mem::replace(&mut self.quorum_withdrawn, true)
    }

    /// Whether this server has answered a LEASE from this leader, so that the lease length it applies to
    /// replica acknowledgements is known.
    pub(crate) fn has_acknowledged(&self, master: &Address) -> bool {
        self.adopted_set.is_some() && self.holder.as_ref().is_some_and(|(address, _)| address == master)
    }

    pub(crate) fn new(now: Instant) -> Self {
        LeaseTracker {
            stamp: None,
            holder: None,
            path_since: now,
            unanswered_since: None,
            next_at: now,
            end: now,
            adopted_set: None,
            has_lease: false,
            renewed_by_replicas: false,
            quorum_sent: 0,
            version_sent: 0,
            grant_requested: false,
            quorum_withdrawn: false,
            extension: LeaseExtension::default(),
        }
    }

    /// Whether the master last reported a valid lease and has not left a LEASE unanswered for `timeout`.
    pub(crate) fn has_lease(&self, now: Instant, timeout: Duration) -> bool {
        self.has_lease && self.is_responsive(now, timeout)
    }

    /// Whether the replicas renew the master's lease, so that it needs no grant.
    pub(crate) fn is_renewed_by_replicas(&self, now: Instant) -> bool {
        self.renewed_by_replicas && self.is_responsive(now, Duration::from_millis(500))
    }

    /// Whether no LEASE has been unanswered for `timeout` or longer.
    fn is_responsive(&self, now: Instant, timeout: Duration) -> bool {
        self.unanswered_since.is_none_or(|at| now.since(at) < timeout)
    }

    /// Handles a master's lease request, which carries the same fields as a LEASE reply. The next grant
    /// becomes due at once.
    pub(crate) fn on_lease_request(
        &mut self,
        now: Instant,
        from: &Address,
        generation: u64,
        stamped: LeaseReply,
    ) -> bool {
        let path = Path::Direct { generation };
        let known = self.holder.as_ref().is_some_and(|(address, by)| address == from && *by == path);
        if known {
            self.record_reply(now, stamped);
            self.next_at = now;
            self.grant_requested = true;
        }
        known
    }

    /// A new leader knows only that its predecessor's grants end within `lease`.
    pub(crate) fn for_new_term(&self, now: Instant, lease: Duration) -> Self {
        LeaseTracker { end: self.end.max(now + with_margin(lease)), ..LeaseTracker::new(now) }
    }

    /// Extends `end` to cover leases of length `longest` that an earlier leader may have granted until
    /// `since`.
    pub(crate) fn cover_earlier_leases(&mut self, since: Instant, longest: Duration) {
        self.end = self.end.max(since + with_margin(longest));
    }

    /// Records the reply to a LEASE. A late reply from a previous master is ignored. Returns whether anything
    /// changed.
    pub(crate) fn answered(&mut self, now: Instant, from: &Address, generation: u64, reply: &Reply) -> bool {
        let path = Path::Direct { generation };
        if self.holder.as_ref().is_none_or(|(address, by)| address != from || *by != path) {
            return false;
        }
        let Some(stamped) = LeaseReply::read(reply) else { return true };
        self.record_reply(now, stamped)
    }

    /// Injected bug: accepts a reply from any server on any path.
    pub(crate) fn accept_any_reply(&mut self, now: Instant, from: &Address, generation: u64, reply: &Reply) {
        if let Some((holder, _)) = &self.holder {
            let stamped = LeaseReply::read(reply).filter(|_| holder != from || generation > 0);
            stamped.map(|stamped| self.record_reply(now, stamped));
        }
    }

    /// Records a reply relayed by `peer`, whose connection to the master has this `generation`.
    pub(crate) fn relayed(
        &mut self,
        now: Instant,
        from: &Address,
        peer: NodeId,
        generation: u64,
        stamped: LeaseReply,
    ) {
        let Some((address, Path::Via { peer: by, generation: known })) = &mut self.holder else { return };
        if address != from || *by != peer || known.is_some_and(|known| known != generation) {
            return;
        }
        *known = Some(generation);
        self.record_reply(now, stamped);
    }

    fn record_reply(
        &mut self,
        now: Instant,
        LeaseReply { stamp, has_lease, renewed_by_replicas, version }: LeaseReply,
    ) -> bool {
        let first = self.stamp.is_none();
        if first {
            self.next_at = now;
        }
        let had_lease = std::mem::replace(&mut self.has_lease, has_lease);
        self.unanswered_since = None;
        self.renewed_by_replicas = renewed_by_replicas;
        self.stamp = Some((stamp, now));
        let newly_adopted = self.adopted_set.is_none_or(|(known, _)| known != version);
        if newly_adopted {
            self.adopted_set = Some((version, now));
        }
        first || newly_adopted || has_lease != had_lease
    }

    /// Switches to another server or path, discarding what was learned on the previous one.
    fn set_path(&mut self, now: Instant, holder: Address, path: Path) {
        if self.holder.as_ref().is_some_and(|(address, by)| *address == holder && *by == path) {
            return;
        }
        self.holder = Some((holder, path));
        self.path_since = now;
        self.unanswered_since = None;
        self.stamp = None;
        self.adopted_set = None;
        self.has_lease = false;
        self.renewed_by_replicas = false;
        self.quorum_withdrawn = false;
        self.next_at = now;
    }
}

/// A master's reply to LEASE: its clock, whether it holds a write lease, and its sync set version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseReply {
    pub stamp: u64,
    pub has_lease: bool,
    /// Never set in a relayed reply: a master that needs a relay is not treated as healthy.
    pub renewed_by_replicas: bool,
    pub version: u64,
}

impl LeaseReply {
    /// Parses the array: timestamp, epoch, lease state, sync set version.
    pub(crate) fn read(reply: &Reply) -> Option<Self> {
        LeaseReply::of(reply.as_array()?)
    }

    pub(crate) fn of(fields: &[Reply]) -> Option<Self> {
        let [stamp, _, has_lease, version] = fields else { return None };
        let number = |reply: &Reply| reply.as_integer().and_then(|n| u64::try_from(n).ok());
        Some(LeaseReply {
            stamp: number(stamp)?,
            has_lease: matches!(has_lease.as_integer(), Some(1 | 2)),
            renewed_by_replicas: has_lease.as_integer() == Some(2),
            version: number(version)?,
        })
    }
}

/// Adds the safety margin to wait beyond a lease before a successor may serve. Two clocks may differ in rate
/// by 1%.
pub(crate) fn with_margin(length: Duration) -> Duration {
    length + length / 100 + Duration::from_millis(5)
}

impl LeaseTracker {
    /// Requests a timestamp from a replica that is being promoted, so that its first lease need not wait for
    /// one. The request grants nothing: it has no length, echo or members.
    pub(crate) fn request_timestamp(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        standby: &Address,
        epoch: Epoch,
    ) {
        let Some(generation) = view.registry.get(standby).map(|instance| instance.generation) else { return };
        self.set_path(view.now, standby.clone(), Path::Direct { generation });
        let request = Request::Lease {
            group: view.group.name.clone(),
            epoch,
            ttl_ms: 0,
            echo: 0,
            quorum: 0,
            version: 0,
            members: Vec::new(),
            on_call: false,
            durability: Durability::Async,
            acks: 0,
        };
        out.send(view, standby, request);
    }

    /// In `available` mode a new replica is registered only after the master has stopped relying on the others. It could
    /// otherwise be promoted while they keep renewing the master's lease.
    pub(super) fn must_withdraw_quorum(&self, view: &GroupView) -> bool {
        view.group.bundled
            && !view.group.settings.safe()
            && !view.group.sync_set().members.is_empty()
            && !self.quorum_withdrawn
            && view.master_matches_ledger()
            && master_lists_non_member(view.group, view.registry)
    }

    /// Renews the lease of the committed bundled master, provided that its state matches the ledger.
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, activity: GroupActivity) {
        if !view.group.bundled || view.group.confirm {
            return;
        }
        // While a planned switchover has only paused writes, the master must be able to resume.
        let planned =
            view.group.failover.as_ref().is_some_and(|f| f.cause.planned() && f.phase == Phase::Begun);
        if view.group.failing_over() && !(planned && activity.master_keeps_role) {
            return;
        }
        let Some(authority) = view.authority else { return };
        let Some(path) = self.lease_path(view, authority.lease) else { return };
        let quorum = replica_quorum(view.group, view.registry);
        self.set_path(view.now, view.group.master.clone(), path);
        let set = view.group.sync_set();
        let direct = matches!(path, Path::Direct { .. });
        let on_call = direct && lease::allows_on_demand_lease(authority.lease);
        let informed = self.adopted_set.is_some_and(|(version, _)| version == set.version);
        // A master that waits for a switchover treats frequent leases as proof that a leader is active.
        let busy = activity.unhealthy || activity.switchover_requested;
        let idle = on_call && self.renewed_by_replicas && informed && quorum == self.quorum_sent && !busy;
        let usual = authority.lease / RENEWALS_PER_LEASE;
        let pace = if idle { probe::healthy_ping_interval(view.group, view.ping_period) } else { usual };
        if !idle {
            // The current deadline may have been set while the master was idle.
            self.next_at = self.next_at.min(view.now + usual);
        }
        let is_synchronous = view.group.sets.iter().any(|set| !set.durability.is_async());
        if self.version_sent != set.version && (is_synchronous || !set.members.is_empty()) {
            // Writes or `WAIT` may be waiting for the new version.
            self.next_at = view.now;
        }
        if self.next_at > view.now {
            out.check_again_at(self.next_at);
            return;
        }
        // Aligned across groups and with their PINGs: requests sent together cost one wakeup, and their
        // replies few.
        self.next_at = timers::aligned_deadline(view.now, pace, &view.group.master, view.registry.len());
        out.check_again_at(self.next_at);
        // The lease is shortened by the time since a majority confirmed this leader.
        let unconfirmed = if view.bugs.lease_never_shortened {
            Duration::ZERO
        } else {
            view.now.since(authority.confirmed_at)
        };
        let length = authority.lease.saturating_sub(unconfirmed);
        self.version_sent = set.version;
        if length < authority.lease / 4 {
            return;
        }
        // A grant outlasts the acknowledgements of a synchronous master and would delay its failover. While its
        // replicas renew the lease, it gets one only on request. A LEASE without an echo grants nothing.
        let needs_no_grant = !view.group.certain_durability().is_async()
            && on_call
            && self.renewed_by_replicas
            && quorum == self.quorum_sent
            && !view.group.failing_over();
        let stamp = self.stamp.filter(|_| !needs_no_grant || self.grant_requested);
        self.grant_requested = false;
        let echo = stamp.map_or(0, |(stamp, _)| stamp);
        if let Some((_, received)) = stamp {
            self.end = self.end.max(received + with_margin(length));
        }
        self.unanswered_since.get_or_insert(view.now);
        self.quorum_sent = quorum;
        self.quorum_withdrawn &= quorum == 0;
        let request = Request::Lease {
            group: view.group.name.clone(),
            epoch: view.group.epoch,
            ttl_ms: length.as_millis() as u64,
            echo,
            quorum,
            version: set.version,
            members: set
                .members
                .iter()
                .map(|(at, run_id)| view.group.listed_address(at, run_id).clone())
                .collect(),
            on_call,
            durability: set.durability.max(view.minimum_durability()),
            acks: view.group.sync_set().required_acks(),
        };
        send_lease(view, out, path, request);
        // A PING that is due before the next renewal goes with this one.
        if view.master().is_some_and(|master| master.next_ping <= view.now + pace) {
            out.ping_now(&view.group.master);
        }
    }
}

/// The number of members whose acknowledgements together renew the master's lease. 0 means that only
/// sentinels renew it. In `available` mode any replica may be promoted without freezing another, so the lease
/// must depend on every replica.
pub(crate) fn replica_quorum(group: &Group, registry: &Registry) -> usize {
    let members = &group.sync_set().members;
    let is_covered = |address: &Address| {
        members.contains_key(address) || registry.get(address).is_some_and(|i| i.ownership.is_alias())
    };
    let is_sound = group.settings.safe()
        || (group.replicas.iter().all(is_covered) && !master_lists_non_member(group, registry));
    if is_sound { group.lease_quorum() } else { 0 }
}

fn master_lists_non_member(group: &Group, registry: &Registry) -> bool {
    let members = &group.sync_set().members;
    let is_member =
        |address: &Address| members.iter().any(|(at, run_id)| group.listed_address(at, run_id) == address);
    let master = registry.get(&group.master).and_then(Instance::current_info);
    master.is_some_and(|info| info.replicas.iter().any(|listed| !is_member(&listed.address)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a previous master's late timestamp were echoed to the new master, it could lie far in the future on
    /// that clock.
    #[test]
    fn timestamp_from_other_master_or_connection_is_ignored() {
        let (now, old, new) = (Instant::from_millis(10), Address::new("h", 1), Address::new("h", 2));
        let answer = Reply::Array([900_000, 3, 1, 4].map(Reply::Integer).to_vec());
        let mut tracker = LeaseTracker::new(now);
        tracker.answered(now, &old, 1, &answer);
        assert_eq!(tracker.stamp, None, "no LEASE was sent yet");
        tracker.holder = Some((new.clone(), Path::Direct { generation: 7 }));
        tracker.answered(now, &old, 7, &answer);
        tracker.answered(now, &new, 6, &answer);
        assert_eq!(
            (tracker.stamp, tracker.adopted_set),
            (None, None),
            "another server's clock, or another connection's answer"
        );
        tracker.answered(now, &new, 7, &answer);
        assert_eq!((tracker.stamp, tracker.adopted_set), (Some((900_000, now)), Some((4, now))));
    }

    #[test]
    fn lease_request_is_served_only_for_current_master() {
        let (at, master) = (Instant::from_millis, Address::new("h", 1));
        let stamped = LeaseReply { stamp: 900_000, has_lease: true, renewed_by_replicas: false, version: 4 };
        let mut tracker = LeaseTracker::new(at(10));
        tracker.set_path(at(10), master.clone(), Path::Direct { generation: 7 });
        tracker.next_at = at(1000);
        assert!(!tracker.on_lease_request(at(20), &master, 6, stamped), "another connection's clock");
        assert!(!tracker.on_lease_request(at(20), &Address::new("h", 2), 7, stamped));
        assert_eq!((tracker.stamp, tracker.next_at), (None, at(1000)));
        assert!(tracker.on_lease_request(at(20), &master, 7, stamped));
        assert_eq!((tracker.stamp, tracker.next_at), (Some((900_000, at(20))), at(20)));
    }

    #[test]
    fn timeout_starts_at_first_unanswered_lease() {
        let (at, master) = (Instant::from_millis, Address::new("h", 1));
        let timeout = Duration::from_millis(100);
        let mut tracker = LeaseTracker::new(at(0));
        tracker.set_path(at(0), master, Path::Direct { generation: 1 });
        tracker.record_reply(
            at(10),
            LeaseReply { stamp: 1, has_lease: true, renewed_by_replicas: true, version: 1 },
        );
        assert!(tracker.has_lease(at(5000), timeout), "no LEASE is outstanding");
        tracker.unanswered_since = Some(at(5000));
        assert!(tracker.has_lease(at(5099), timeout));
        assert!(!tracker.has_lease(at(5100), timeout));
    }

    #[test]
    fn only_the_same_version_counts_as_adopted() {
        let now = Instant::from_millis(10);
        let mut tracker = LeaseTracker::new(now);
        tracker.record_reply(
            now,
            LeaseReply { stamp: 1, has_lease: true, renewed_by_replicas: true, version: 3 },
        );
        assert_eq!([2, 3, 4].map(|version| tracker.adopted_at(version)), [None, Some(now), None]);
    }

    #[test]
    fn reply_reports_lease_source() {
        let parse = |kind| LeaseReply::read(&Reply::Array([7, 3, kind, 4].map(Reply::Integer).to_vec()));
        let of = |kind| parse(kind).map(|stamped| (stamped.has_lease, stamped.renewed_by_replicas));
        assert_eq!([0, 1, 2].map(of), [Some((false, false)), Some((true, false)), Some((true, true))]);
    }

    #[test]
    fn timestamp_from_other_relay_or_connection_is_ignored() {
        let (now, master) = (Instant::from_millis(10), Address::new("h", 1));
        let stamped = LeaseReply { stamp: 900_000, has_lease: true, renewed_by_replicas: false, version: 4 };
        let mut tracker = LeaseTracker::new(now);
        tracker.set_path(now, master.clone(), Path::Via { peer: 2, generation: None });
        tracker.answered(now, &master, 5, &Reply::Array([900_000, 3, 1, 4].map(Reply::Integer).to_vec()));
        tracker.relayed(now, &master, 3, 5, stamped);
        tracker.relayed(now, &Address::new("h", 2), 2, 5, stamped);
        assert_eq!(tracker.stamp, None);
        tracker.relayed(now, &master, 2, 5, stamped);
        assert_eq!(tracker.stamp, Some((900_000, now)));
        tracker.relayed(now, &master, 2, 6, LeaseReply { stamp: 5, ..stamped });
        assert_eq!(tracker.stamp, Some((900_000, now)), "the relay's connection is another one");
        tracker.set_path(now, master, Path::Direct { generation: 5 });
        assert_eq!(tracker.stamp, None, "a timestamp from one path is not echoed on another");
    }
}
