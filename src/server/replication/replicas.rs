//! The replicas of this server, their acknowledged offsets, and their pending output.

use super::dialects::{Reads, Refusal, Refusals};
use super::freshness::Freshness;
use super::rdb_transfer::SyncSnapshot;
use super::replica::{OutputLimit, Phase, Progress, Replica};
use crate::base::model::{Address, Epoch, Offset};
use crate::base::session::{Outbox, SessionId};
use crate::base::stdx::block::BlockSlice;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::rdb::Dialect;
use crate::data::store::FormatNeeds;
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Larger than the maximum size of a sync set.
const DISCONNECTED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    by_session: BTreeMap<SessionId, Replica>,
    /// Last acknowledgements of disconnected replicas. They remain valid, so a master does not lose its write
    /// lease the moment a replica disconnects.
    disconnected: Vec<DisconnectedReplica>,
    /// Bytes sent to disconnected replicas and not yet counted in the statistics.
    disconnected_sent_bytes: u64,
    refusals: Refusals,
    /// Disconnections of removed replicas, until the next check reports them.
    unreported: Vec<ReplicaDisconnect>,
    /// Servers with this group's name and another id, and when each was last refused. No sentinel would learn of them
    /// otherwise.
    other_group_id: BTreeMap<Address, Instant>,
}

const REFUSED_SERVERS_MAX: usize = 8;
/// Longer than the pause between a replica's attempts to connect.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(8);

#[derive(Debug)]
struct DisconnectedReplica {
    address: Address,
    epoch: Epoch,
    fresh_at: Instant,
}

impl Replicas {
    pub(super) fn note_other_group_id(&mut self, address: Address, now: Instant) {
        self.other_group_id.retain(|known, at| *known != address && now.since(*at) < REFUSAL_REPORTED_FOR);
        if self.other_group_id.len() < REFUSED_SERVERS_MAX {
            self.other_group_id.insert(address, now);
        }
    }

    pub(crate) fn with_other_group_id(&self, now: Instant) -> impl Iterator<Item = &Address> {
        let recent = self.other_group_id.iter().filter(move |(_, at)| now.since(**at) < REFUSAL_REPORTED_FOR);
        recent.map(|(address, _)| address)
    }

    /// Returns the session's entry, creating it on its first replication command.
    pub(crate) fn entry(
        &mut self,
        session: SessionId,
        outbox: &Arc<Outbox>,
        came_from: Address,
        now: Instant,
    ) -> &mut Replica {
        self.by_session
            .entry(session)
            .or_insert_with(|| Replica::new(session, outbox.clone(), came_from, now))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        self.by_session.values_mut()
    }

    pub(crate) fn get_mut(&mut self, session: SessionId) -> Option<&mut Replica> {
        self.by_session.get_mut(&session)
    }

    /// Removes a replica whose connection was closed.
    pub(crate) fn remove(&mut self, session: SessionId) -> Option<Replica> {
        let mut replica = self.by_session.remove(&session)?;
        // A replica closes its second connection once it has the whole snapshot.
        let is_cut =
            |main: &&mut Replica| main.channel_session() == Some(session) && main.phase != Phase::Loading;
        self.iter_mut().filter(is_cut).for_each(Replica::connection_closed);
        if replica.is_attached() {
            replica.connection_closed();
        }
        if self.unreported.len() < DISCONNECTED_MAX {
            self.unreported.extend(ReplicaDisconnect::take(&mut replica));
        }
        self.disconnected_sent_bytes += replica.sent_bytes;
        if let Some(dialect) = replica.unconfirmed_dialect {
            self.refusals.sync_failed(&replica.address, dialect);
        }
        if let (Some(epoch), Some(fresh_at)) = (replica.epoch, replica.fresh_at) {
            self.disconnected.retain(|entry| entry.address != replica.address || entry.fresh_at > fresh_at);
            self.disconnected.push(DisconnectedReplica { address: replica.address.clone(), epoch, fresh_at });
            if self.disconnected.len() > DISCONNECTED_MAX {
                self.disconnected.remove(0);
            }
        }
        Some(replica)
    }

    /// Bytes sent to all replicas since the last call.
    pub(crate) fn take_sent_bytes(&mut self) -> u64 {
        let sent = self.by_session.values_mut().map(|replica| std::mem::take(&mut replica.sent_bytes));
        sent.sum::<u64>() + std::mem::take(&mut self.disconnected_sent_bytes)
    }

    /// Replicas that have requested a sync, in connection order.
    pub(crate) fn attached(&self) -> impl Iterator<Item = &Replica> {
        self.readers().filter(|replica| !replica.is_archiver)
    }

    /// Attached replicas and archivers.
    pub(crate) fn readers(&self) -> impl Iterator<Item = &Replica> {
        self.by_session.values().filter(|replica| replica.is_attached())
    }

    /// The entries shown in INFO: attached replicas and servers that await a role.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Replica> {
        let awaits = |replica: &Replica| replica.awaits_role && !replica.is_closed;
        let replicas = self.by_session.values().filter(|replica| !replica.is_archiver);
        replicas.filter(move |replica| replica.is_attached() || awaits(replica))
    }

    pub(crate) fn online(&self) -> impl Iterator<Item = &Replica> {
        self.attached().filter(|replica| replica.is_online())
    }

    /// Sends new stream bytes to all.
    pub(crate) fn forward(&mut self, slice: &BlockSlice, limit: &OutputLimit) {
        for replica in self.by_session.values_mut() {
            replica.forward(slice, limit);
        }
    }

    pub(crate) fn acknowledge(
        &mut self,
        session: SessionId,
        now: Instant,
        offset: Offset,
        freshness: &Freshness,
        limit: &OutputLimit,
    ) {
        let Some(replica) = self.by_session.get_mut(&session) else { return };
        // Before PSYNC a connection has received nothing, so it must not renew the write lease.
        if replica.phase == Phase::Handshake {
            return;
        }
        replica.heard_at = now;
        if replica.unconfirmed_dialect.take().is_some() {
            self.refusals.sync_succeeded(&replica.address);
        }
        replica.acked = replica.acked.max(offset);
        replica.fresh_at = replica.fresh_at.max(freshness.of(replica.acked));
        if replica.phase == Phase::Loading {
            replica.go_online(limit);
        }
    }

    /// Number of replicas that have acknowledged `offset`. With `members`, only sync set members count,
    /// excluding bundled replicas of another epoch, whose acknowledgements prove nothing about the next
    /// failover.
    pub(crate) fn count_acknowledged(&self, offset: Offset, members: Option<(&[Address], Epoch)>) -> usize {
        self.count(members, |progress| progress.applied >= offset)
    }

    /// Like `count_acknowledged`, for fsynced offsets.
    pub(crate) fn count_synced(&self, offset: Offset, members: Option<(&[Address], Epoch)>) -> usize {
        self.count(members, |progress| progress.on_disk.is_some_and(|synced| synced >= offset))
    }

    /// Each member counts once, even if a half-open connection lingers beside its new one.
    fn count(&self, members: Option<(&[Address], Epoch)>, has: impl Fn(Progress) -> bool) -> usize {
        let Some((set, epoch)) = members else {
            return self.online().filter(|replica| has(replica.progress())).count();
        };
        let follows = |replica: &Replica| replica.progress_at(epoch).is_some_and(&has);
        set.iter().filter(|member| self.online().any(|r| r.address == **member && follows(r))).count()
    }

    /// The applied or fsynced offset of each connected bundled member of `epoch`, highest first.
    pub(super) fn member_offsets(&self, set: &[Address], epoch: Epoch, on_disk: bool) -> SmallVec<Offset, 4> {
        let offset_of = |member: &Address| {
            let links =
                self.online().filter(|replica| replica.epoch == Some(epoch) && replica.address == *member);
            links.filter_map(|replica| if on_disk { replica.synced } else { Some(replica.acked) }).max()
        };
        let mut offsets: SmallVec<_, _> = set.iter().filter_map(offset_of).collect();
        offsets.sort_unstable_by(|a: &Offset, b| b.cmp(a));
        offsets
    }

    /// Records that the replica's latest acknowledgement arrived while this master held the write lease.
    pub(super) fn confirm_under_lease(&mut self, session: SessionId) {
        if let Some(replica) = self.by_session.get_mut(&session) {
            replica.under_lease = replica.progress();
        }
    }

    /// Records the fsynced offset that a replica reported.
    pub(crate) fn synced(&mut self, session: SessionId, offset: Offset) {
        if let Some(replica) = self.by_session.get_mut(&session) {
            replica.synced = Some(offset);
        }
    }

    /// For each sync set member in `epoch`, the latest time at which it was certainly following. Sorted
    /// latest first.
    pub(crate) fn fresh_members(&self, set: &[Address], epoch: Epoch) -> Vec<Instant> {
        let mut moments = Vec::with_capacity(set.len());
        for member in set {
            // One address counts once, however many connections claim it.
            let here = self
                .by_session
                .values()
                .filter(|replica| replica.epoch == Some(epoch) && replica.address == *member)
                .filter_map(|replica| replica.fresh_at);
            let gone = self
                .disconnected
                .iter()
                .filter(|entry| entry.epoch == epoch && entry.address == *member)
                .map(|entry| entry.fresh_at);
            moments.extend(here.chain(gone).max());
        }
        moments.sort_unstable_by(|a, b| b.cmp(a));
        moments
    }

    /// For `min-replicas-to-write`: online and heard from within `lag_max`.
    pub(crate) fn count_good(&self, now: Instant, lag_max: Duration) -> usize {
        self.online().filter(|replica| now - replica.heard_at <= lag_max).count()
    }

    pub(crate) fn is_any_waiting(&self) -> bool {
        self.by_session.values().any(Replica::awaits_snapshot)
    }

    /// Like `is_any_waiting`, without exports.
    pub(super) fn is_replica_waiting(&self) -> bool {
        self.by_session.values().any(|replica| replica.awaits_snapshot() && !replica.is_export())
    }

    /// A reader of the running snapshot, if that snapshot serves only exports.
    pub(super) fn export_reader(&self) -> Option<&Replica> {
        let reading = || self.readers().filter(|replica| matches!(replica.phase, Phase::Rdb { .. }));
        reading().next().filter(|_| reading().all(Replica::is_export))
    }

    /// Whether to start a full sync: `enough` replicas are waiting, or one has waited for `delay`.
    pub(crate) fn have_gathered(&self, now: Instant, delay: Duration, enough: usize) -> bool {
        let waiting = || self.by_session.values().filter(|replica| replica.awaits_snapshot());
        let full = enough > 0 && waiting().count() >= enough;
        full || waiting().any(|replica| now.since(replica.asked_at) >= delay)
    }

    /// Sends snapshot chunks to syncing replicas and drops the chunks that all of them have.
    pub(crate) fn serve_rdb(&mut self, rdb: &mut SyncSnapshot, limit: &OutputLimit) {
        let mut slowest = None;
        for replica in self.by_session.values_mut().filter(|replica| !replica.is_closed) {
            rdb.serve(replica, limit);
            if let Phase::Rdb { next_chunk } = replica.phase {
                slowest = Some(slowest.map_or(next_chunk, |low: u64| low.min(next_chunk)));
            }
        }
        rdb.trim(slowest);
    }

    pub(crate) fn is_any_reading_rdb(&self) -> bool {
        self.by_session
            .values()
            .any(|replica| matches!(replica.phase, Phase::Rdb { .. }) && !replica.is_closed)
    }

    /// Whether any syncing replica needs the snapshot's length up front.
    pub(crate) fn is_whole_rdb_needed(&self) -> bool {
        self.by_session.values().any(|replica| {
            matches!(replica.phase, Phase::Rdb { .. }) && !replica.takes_eof_mark && !replica.is_closed
        })
    }

    /// Decides whether the session's replica can get a full sync of data with these needs.
    pub(super) fn check_full_sync(
        &mut self,
        session: SessionId,
        now: Instant,
        needs: FormatNeeds,
    ) -> Result<(), Refusal> {
        let Some(replica) = self.by_session.get(&session) else { return Ok(()) };
        self.refusals.check(now, &replica.address, Reads::of(replica), needs)
    }

    /// The dialect for the replica that has waited longest; exports come last. Disconnects those that cannot hold
    /// what was written since they asked; their next request is refused with the reason.
    pub(super) fn next_dialect(&mut self, needs: FormatNeeds) -> Option<Dialect> {
        self.iter_mut()
            .filter(|replica| replica.awaits_snapshot() && Reads::of(replica).dialect(needs).is_err())
            .for_each(|replica| replica.close_because("cannot read the RDB version that the data needs now"));
        let waiting = self.by_session.values().filter(|replica| replica.awaits_snapshot());
        Reads::of(waiting.min_by_key(|replica| (replica.is_export(), replica.asked_at))?).dialect(needs).ok()
    }

    /// Attaches the waiting replicas that need `dialect` to the snapshot that starts now.
    pub(super) fn join_snapshot(
        &mut self,
        announce: impl Fn(&Replica) -> Bytes,
        limit: &OutputLimit,
        needs: FormatNeeds,
        dialect: Dialect,
    ) {
        // The slowest reader sets the pace, so an export shares no snapshot with a replica.
        let is_export = !self.is_replica_waiting();
        let can_join = |replica: &Replica| {
            replica.is_export() == is_export
                && replica.awaits_snapshot()
                && Reads::of(replica).dialect(needs) == Ok(dialect)
        };
        // A reader that needs the length reads nothing until the end, which would stall one that takes an EOF mark.
        let first = self
            .by_session
            .values()
            .filter(|replica| can_join(replica))
            .min_by_key(|replica| replica.asked_at);
        let takes_eof_mark = first.is_some_and(|first| first.takes_eof_mark);
        for replica in self
            .by_session
            .values_mut()
            .filter(|replica| can_join(replica) && replica.takes_eof_mark == takes_eof_mark)
        {
            let reads = Reads::of(replica);
            if !replica.is_of_old {
                replica.send_rdb(announce(replica), limit);
            }
            replica.phase = Phase::Rdb { next_chunk: 0 };
            // Tools that only fetch a snapshot never acknowledge it.
            let acknowledges = !replica.is_of_old && !replica.reads_rdb_only;
            let is_guess = reads == Reads::Unknown && dialect != Dialect::Redis10;
            replica.unconfirmed_dialect = (is_guess && acknowledges).then_some(dialect);
        }
    }

    /// Sends a newline, which Redis ignores, as a keepalive to replicas waiting for a snapshot.
    pub(crate) fn keep_waiting_alive(&mut self, limit: &OutputLimit) {
        for replica in self.by_session.values_mut().filter(|replica| !replica.is_closed) {
            if replica.awaits_snapshot() || replica.phase == (Phase::Rdb { next_chunk: 0 }) {
                replica.send_rdb(Bytes::from_static(b"\n"), limit);
            }
        }
    }

    /// Disconnects replicas that timed out or read too slowly. A replica that is loading a snapshot may be
    /// silent. Returns all disconnections since the last call.
    pub(crate) fn check_limits(
        &mut self,
        now: Instant,
        timeout: Duration,
        limit: &OutputLimit,
    ) -> Vec<ReplicaDisconnect> {
        for replica in self.by_session.values_mut().filter(|replica| replica.is_attached()) {
            let silent =
                replica.is_stuck(now, timeout) || (replica.is_online() && now - replica.heard_at > timeout);
            if silent {
                replica.close_because("was silent for repl-timeout");
            } else {
                replica.check_soft_limit(now, limit);
                replica.balance_channels(now, limit);
            }
        }
        let closed = self.by_session.values_mut().filter_map(ReplicaDisconnect::take);
        self.unreported.drain(..).chain(closed).collect()
    }

    /// Ends the stream: online replicas receive all of it and are then disconnected.
    pub(crate) fn finish(&mut self) {
        self.by_session.values_mut().for_each(Replica::finish);
    }

    /// Disconnects the replicas that match `which`.
    pub(crate) fn close_where(&mut self, mut which: impl FnMut(&Replica) -> bool) {
        for replica in self.by_session.values_mut() {
            if which(replica) {
                replica.close();
            }
        }
    }

    /// Whether no replica and no archiver reads the stream.
    pub(crate) fn is_empty(&self) -> bool {
        self.readers().next().is_none()
    }
}

/// A disconnected replica and the reason, for logging.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReplicaDisconnect {
    pub address: Address,
    pub why: &'static str,
}

impl ReplicaDisconnect {
    fn take(replica: &mut Replica) -> Option<Self> {
        // An archiver changes its source routinely, and reports its own problems.
        let reason = replica.close_reason.take().filter(|_| !replica.is_archiver);
        reason.map(|why| ReplicaDisconnect { address: replica.address.clone(), why })
    }
}
