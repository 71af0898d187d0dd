//! The state machine that decides when to connect, store a segment and take a snapshot.

use super::inventory::{Inventory, Start};
use super::segmenter::Segmenter;
use super::servers::{CaughtUp, Preference, ServerState, Servers};
use super::{Action, Gap, GapCause, Health, LinkRequest, Settings};
use crate::archive::format::{Begins, ObjectKind, SnapshotName};
use crate::archive::timeline::shard::is_future;
use crate::base::model::{Address, Offset, ReplId};
use crate::base::stdx::time::{Duration, Instant, Now};
use std::collections::VecDeque;

/// Leaves the rest of 2 s for replication lag and the upload.
const SEGMENT_INTERVAL: Duration = Duration::from_millis(800);
/// Without writes, a segment only extends the restorable period. The interval grows with the time since the last write.
const IDLE_SEGMENT_INTERVAL_MIN: Duration = Duration::from_secs(5);
const IDLE_SEGMENT_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long a link may deliver nothing while the master is ahead.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Far above the usual time between two ticks.
const BUSY_MIN: Duration = Duration::from_secs(1);
/// How long a server has to buffer the stream for an archiver whose queue is full.
const BACKPRESSURE_MAX: Duration = Duration::from_secs(10);
/// Keeps a replica that lags now and then from causing many reconnects.
const MASTER_LINK_AGE_MIN: Duration = Duration::from_secs(5);
/// Each snapshot ends the error of a write that cannot be replayed. It is reported for this long anyway, so that
/// repeated writes give one lasting error.
const UNSUPPORTED_WRITE_REPORTED_FOR: Duration = Duration::from_secs(5);
const SNAPSHOT_DELAY_MIN: Duration = Duration::from_millis(250);
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(300);

pub struct Recorder {
    settings: Settings,
    segment_interval: Duration,
    /// When the open segment last held more than idle time.
    busy_at: Instant,
    /// Includes the objects that wait for their upload.
    inventory: Inventory,
    servers: Servers,
    link: Option<Link>,
    /// For each object that waits for its upload, the value of `Health::stored_until` after it.
    uploads: VecDeque<Option<Instant>>,
    queue_had_room_at: Instant,
    ticked_at: Instant,
    /// The earliest start of the next snapshot. `None` while one is running.
    next_snapshot: Option<Instant>,
    snapshot_delay: Duration,
    /// The server of the last snapshot that was started.
    snapshot_source: Option<Address>,
    /// The end of the last restorable period, unless a restore has ended it.
    covered_ms: Option<u64>,
    /// Why new writes cannot be restored until the next snapshot.
    error: Option<String>,
    /// The `error` that a snapshot has just ended.
    ended_error: Option<String>,
    unsupported_write_at: Option<Instant>,
    /// The offset after the last command that a replay would reject. A running snapshot may precede it.
    rejected_until: Option<Offset>,
    /// The last snapshot has a function library that does not load.
    has_failing_library: bool,
    /// The libraries may differ from those of the last snapshot.
    has_library_change: bool,
    health: Health,
    /// The cause of `health.gap`.
    gap_cause: GapCause,
    actions: Vec<Action>,
}

/// The delay of snapshots after writes that cannot be replayed. Such writes make standbys take over in turn, so an
/// archiver keeps this while it stands by.
pub(crate) struct SnapshotBackoff {
    next_snapshot: Instant,
    delay: Duration,
    unsupported_write_at: Instant,
    error: Option<String>,
}

struct Link {
    request: LinkRequest,
    /// Until the server accepts a request to resume.
    resume: Option<Start>,
    segmenter: Option<Segmenter>,
    opened_at: Instant,
    heard_at: Instant,
    cut_at: Instant,
    caught_up: CaughtUp,
}

impl Recorder {
    pub fn new(now: Now, settings: Settings, inventory: Inventory) -> Self {
        let covered_ms = inventory.newest_snapshot_ms().map(|ms| ms.max(inventory.last_mark_ms()));
        let age = covered_ms.map(|ms| Duration::from_millis(now.wall.as_millis().saturating_sub(ms)));
        // Otherwise each takeover would make an archive that lacks a snapshot look current.
        let age = age.filter(|_| inventory.has_snapshot_for_last_mark());
        // Of two archivers that start together, one can list the other's snapshot before its first segment.
        let covered_ms = covered_ms.filter(|_| inventory.last_mark_ms() > 0);
        Recorder {
            settings,
            segment_interval: SEGMENT_INTERVAL,
            busy_at: now.mono,
            inventory,
            servers: Servers::default(),
            link: None,
            uploads: VecDeque::new(),
            queue_had_room_at: now.mono,
            ticked_at: now.mono,
            next_snapshot: Some(now.mono),
            snapshot_delay: SNAPSHOT_DELAY_MIN,
            snapshot_source: None,
            covered_ms,
            error: None,
            ended_error: None,
            unsupported_write_at: None,
            rejected_until: None,
            has_failing_library: false,
            has_library_change: false,
            health: Health { stored_until: age.map(|age| now.mono.earlier_by(age)), gap: None },
            gap_cause: GapCause::MissedWrites,
            actions: Vec::new(),
        }
    }

    /// Sets the time between segments while there are writes.
    pub(crate) fn set_segment_interval(&mut self, interval: Duration) {
        self.segment_interval = interval;
    }

    /// Sets the inventory before the first tick. Earlier polls date the writes since its last mark.
    pub(crate) fn resume(&mut self, now: Now, inventory: Inventory) {
        let mut servers = std::mem::take(&mut self.servers);
        servers.forget_marks_before(inventory.last_mark_ms());
        let segment_interval = self.segment_interval;
        *self = Recorder { servers, segment_interval, ..Recorder::new(now, self.settings, inventory) };
    }

    pub(crate) fn snapshot_backoff(&self, now: Now) -> Option<SnapshotBackoff> {
        Some(SnapshotBackoff {
            next_snapshot: self.next_snapshot.unwrap_or(now.mono + self.snapshot_delay),
            delay: self.snapshot_delay,
            unsupported_write_at: self.unsupported_write_at?,
            error: self.error.clone(),
        })
    }

    /// Call it after `resume`.
    pub(crate) fn resume_backoff(&mut self, now: Now, backoff: SnapshotBackoff) {
        if now.mono.since(backoff.unsupported_write_at) > SNAPSHOT_DELAY_MAX {
            return;
        }
        (self.next_snapshot, self.snapshot_delay) = (Some(backoff.next_snapshot), backoff.delay);
        self.unsupported_write_at = Some(backoff.unsupported_write_at);
        // The last archiver was failing too, so the archive must not look current while the snapshot waits.
        if self.inventory.needs_snapshot() {
            self.covered_ms = self.inventory.newest_snapshot_ms();
            let age =
                self.covered_ms.map(|ms| Duration::from_millis(now.wall.as_millis().saturating_sub(ms)));
            self.health.stored_until = age.map(|age| now.mono.earlier_by(age));
            self.inventory.forget_snapshots();
            self.error = backoff.error.or_else(|| Some("a recent write cannot be replayed".to_owned()));
        }
    }

    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub fn health(&self) -> Health {
        self.health
    }

    pub(crate) fn gap(&self) -> Option<Gap> {
        self.health.gap.map(|(from_ms, to_ms)| Gap { from_ms, to_ms, cause: self.gap_cause })
    }

    pub(crate) fn error(&self) -> Option<&str> {
        self.error.as_deref().or(self.ended_error.as_deref())
    }

    /// Call it before `snapshot_ended`, for a snapshot that was stored.
    pub(crate) fn set_has_failing_library(&mut self, has_failing_library: bool) {
        self.has_failing_library = has_failing_library;
    }

    pub(crate) fn require_snapshot(&mut self) {
        self.inventory.require_snapshot();
    }

    /// Whether a replay of the latest state is known to fail.
    pub(crate) fn is_failing(&self) -> bool {
        self.error.is_some() || self.has_failing_library
    }

    /// A position for which the store must have a snapshot and all segments, and the creation time of that
    /// snapshot. `None` during uploads.
    pub(crate) fn stored_position(&self) -> Option<(ReplId, Offset, u64)> {
        let segmenter = self.link.as_ref()?.segmenter.as_ref()?;
        let (replid, offset) = (segmenter.replid(), segmenter.start());
        let &(created_ms, _) = self.inventory.usable_snapshots(replid, offset).first()?;
        self.uploads.is_empty().then(|| (replid.clone(), offset, created_ms))
    }

    /// The store lacks objects that a `stored_position` needs.
    pub(crate) fn objects_missing(&mut self) {
        self.covered_ms = self.inventory.newest_snapshot_ms();
        self.inventory.forget_snapshots();
        self.error = Some("stored objects are missing; check the mount or the bucket's rules".to_owned());
    }

    /// Whether all that the master had at `time` has arrived.
    pub(crate) fn has_received(&self, time: Instant) -> bool {
        self.link.as_ref().is_some_and(|link| link.caught_up.at >= time)
    }

    /// The sentinels' view of the shard.
    pub fn set_members(&mut self, now: Now, members: &[Address], master_run_id: Option<String>) {
        self.servers.set_members(now.mono, members, master_run_id);
    }

    /// The servers whose data a snapshot should not copy.
    pub(crate) fn set_untrusted(&mut self, addresses: Vec<Address>) {
        self.servers.set_untrusted(addresses);
    }

    /// The result of a poll that was answered at `at`.
    pub fn observe(&mut self, at: Now, address: &Address, state: Option<ServerState>) {
        self.servers.observe(at, address, state);
    }

    pub fn connected(&mut self, now: Now, offset: Offset) {
        let Some(link) = &mut self.link else { return };
        let start = link.resume.take().unwrap_or_else(|| Start {
            replid: link.request.replid.clone(),
            offset,
            mark: None,
            begins: Some(Begins::Lost),
            branches: Vec::new(),
        });
        let mut segmenter = Segmenter::new(start, self.settings.is_cluster, self.settings.segment_bytes);
        // A bundled master has run its commands with the code that replays them.
        if self.servers.master().is_some_and(|(_, master)| !master.has_timestamps) {
            segmenter.check_commands();
        }
        link.segmenter = Some(segmenter);
        link.heard_at = now.mono;
    }

    /// An error ends the link.
    pub fn received(&mut self, now: Now, mut bytes: &[u8]) -> Result<(), String> {
        while !bytes.is_empty() {
            self.add_polled_marks();
            let Some(Link { segmenter: Some(segmenter), heard_at, .. }) = &mut self.link else { break };
            *heard_at = now.mono;
            if let Err(error) = segmenter.feed(&mut bytes, now.wall.as_millis()) {
                self.link_failed(now, true);
                return Err(error.to_string());
            }
        }
        self.store_segments(now);
        Ok(())
    }

    /// `is_refused` means that another request for the same offset would fail too.
    pub fn link_failed(&mut self, now: Now, is_refused: bool) {
        if let Some(Link { request, .. }) = &self.link {
            self.servers.link_failed(now.mono, &request.address, request.offset.filter(|_| is_refused));
        }
        self.disconnect(now);
    }

    /// Stores what has arrived and ends the link. The next tick opens another.
    pub fn disconnect(&mut self, now: Now) {
        self.add_polled_marks();
        if let Some(segmenter) = self.segmenter() {
            segmenter.cut();
        }
        self.store_segments(now);
        self.update_coverage();
        if self.link.take().is_some() {
            self.actions.push(Action::Disconnect);
        }
    }

    /// The oldest waiting object is in the store.
    pub fn stored(&mut self) {
        self.health.stored_until = self.health.stored_until.max(self.uploads.pop_front().flatten());
    }

    /// `stored` has the creation time and position of the snapshot, unless it failed.
    pub fn snapshot_ended(&mut self, now: Now, stored: Option<(u64, SnapshotName)>) {
        self.snapshot_delay = (self.snapshot_delay * 2).min(SNAPSHOT_DELAY_MAX);
        let rejected_until = self.rejected_until.take().unwrap_or(0);
        self.has_library_change |= stored.is_none();
        if let Some((created_ms, snapshot)) = stored.filter(|(_, it)| it.offset >= rejected_until) {
            self.inventory.add(created_ms, ObjectKind::Snapshot(snapshot));
            // Each unsupported write needs another snapshot, so repeated ones back off as failures do.
            if !self.has_failing_library
                && self.unsupported_write_at.is_none_or(|at| now.mono.since(at) > SNAPSHOT_DELAY_MAX)
            {
                self.snapshot_delay = SNAPSHOT_DELAY_MIN;
            }
            self.segmenter().into_iter().for_each(Segmenter::make_urgent);
        }
        self.next_snapshot = Some(now.mono + self.snapshot_delay);
    }

    /// Call it about every 50 ms. While `is_queue_full`, the shell does not read from the link.
    pub fn tick(&mut self, now: Now, is_queue_full: bool) {
        // The caller also compresses the segments. While a large one keeps it busy, the link's bytes wait unread.
        let busy = now.mono.since(std::mem::replace(&mut self.ticked_at, now.mono));
        if let Some(link) = self.link.as_mut().filter(|_| busy > BUSY_MIN) {
            link.heard_at = now.mono;
        }
        if !is_queue_full {
            self.queue_had_room_at = now.mono;
        }
        self.add_polled_marks();
        self.store_segments(now);
        self.check_link(now, is_queue_full);
        self.store_branches(now);
        if self.link.is_none() && !is_queue_full {
            self.connect(now);
        }
        if !is_queue_full {
            self.start_snapshot_if_due(now);
        }
        let is_restorable = self.update_coverage();
        self.cut_if_due(now, is_restorable);
        if self.unsupported_write_at.is_none_or(|at| now.mono.since(at) > UNSUPPORTED_WRITE_REPORTED_FOR) {
            self.ended_error = None;
        }
    }

    fn segmenter(&mut self) -> Option<&mut Segmenter> {
        self.link.as_mut()?.segmenter.as_mut()
    }

    /// Also enters the branches that are reached, each after the last marks of its parent.
    fn add_polled_marks(&mut self) {
        let Some(Link { segmenter: Some(segmenter), .. }) = &mut self.link else { return };
        loop {
            if let Some(marks) = self.servers.marks(segmenter.replid()) {
                let arrived = marks.partition_point(|mark| mark.offset <= segmenter.boundary());
                marks.drain(..arrived).for_each(|mark| segmenter.add_mark(mark));
            }
            if !segmenter.enter_branch() {
                return;
            }
        }
    }

    /// A rejected command stays in its segment, so that a replay can skip it and restore the other writes.
    fn apply_findings(&mut self, now: Now) {
        let Some(Link { segmenter: Some(segmenter), .. }) = &mut self.link else { return };
        let findings = segmenter.take_findings();
        self.has_library_change |= findings.has_library_change;
        if let Some((command, offset)) = findings.rejected {
            self.inventory.forget_snapshots_before(segmenter.replid(), offset);
            (self.rejected_until, self.unsupported_write_at) = (Some(offset), Some(now.mono));
            self.error.get_or_insert_with(|| {
                format!("a call of '{command}' cannot be replayed; `vedette archive verify` describes it")
            });
        }
    }

    fn store_segments(&mut self, now: Now) {
        self.apply_findings(now);
        let Some(segmenter) = self.segmenter() else { return };
        let segments = segmenter.take_finished();
        let unsupported_command = segmenter.take_unsupported_command();
        if segmenter.follows_restore() || segments.iter().any(|it| it.name.begins == Some(Begins::Restore)) {
            self.covered_ms = None;
        }
        if let Some(command) = unsupported_command {
            self.unsupported_write_at = Some(now.mono);
            self.error.get_or_insert_with(|| {
                format!("'{command}' cannot be replayed; stop using it and delete the keys that it wrote")
            });
        }
        for segment in segments {
            self.inventory.add(now.wall.as_millis(), ObjectKind::Segment(segment.name.clone()));
            self.uploads.push_back(None);
            self.actions.push(Action::StoreSegment(segment));
        }
    }

    fn store_branches(&mut self, now: Now) {
        for branch in self.servers.lineage().into_iter().rev() {
            if !self.inventory.has_branch(&branch.replid) {
                self.inventory.add(now.wall.as_millis(), ObjectKind::Branch(branch.clone()));
                self.uploads.push_back(None);
                self.actions.push(Action::StoreBranch(branch));
            }
        }
    }

    fn connect(&mut self, now: Now) {
        let Some((_, master)) = self.servers.master() else { return };
        let resume = self.inventory.resume_point(&master.replid);
        let Some((address, offset)) = self.servers.choose(now.mono, resume.as_ref().map(|it| it.offset))
        else {
            return;
        };
        let request = LinkRequest { address, replid: master.replid.clone(), offset };
        self.actions.push(Action::Connect(request.clone()));
        self.link = Some(Link {
            request,
            resume: offset.and(resume),
            segmenter: None,
            opened_at: now.mono,
            heard_at: now.mono,
            cut_at: now.mono.earlier_by(SEGMENT_INTERVAL / 2),
            caught_up: CaughtUp::default(),
        });
    }

    fn check_link(&mut self, now: Now, is_queue_full: bool) {
        let (Some(link), Some((polled_at, master))) = (&mut self.link, self.servers.master()) else { return };
        if link.request.replid != master.replid
            || self.servers.must_leave(&link.request.address)
            || now.mono.since(self.queue_had_room_at) > BACKPRESSURE_MAX
        {
            return self.disconnect(now);
        }
        if let Some(segmenter) = &link.segmenter {
            link.caught_up.update(segmenter.boundary(), (*polled_at, master.offset));
            if is_queue_full || segmenter.boundary() >= master.offset {
                link.heard_at = now.mono;
            }
        }
        if now.mono.since(link.heard_at) > SILENCE_MAX {
            self.link_failed(now, false);
        } else if !is_queue_full && self.has_better_source(now.mono) {
            self.disconnect(now);
        }
    }

    fn has_better_source(&self, now: Instant) -> bool {
        let (Some(link), Some((_, master))) = (&self.link, self.servers.master()) else { return false };
        let Some(offset) = link.segmenter.as_ref().map(Segmenter::resume_offset) else { return false };
        let current = self.servers.preference(&link.request.address);
        // The position must still be in the backlog when the new link is up.
        let behind = master.offset.saturating_sub(offset);
        let may_leave = match current {
            Preference::Replica => false,
            Preference::Master => {
                let rate = self.servers.master_bytes_per_poll();
                now.since(link.opened_at) >= MASTER_LINK_AGE_MIN && behind.max(rate) < master.backlog_size / 8
            }
            Preference::LaggingReplica => behind < master.backlog_size / 4 * 3,
        };
        may_leave
            && (self.servers.choose(now, Some(offset))).is_some_and(|(address, offset)| {
                offset.is_some() && self.servers.preference(&address) < current
            })
    }

    /// Returns whether the last mark can be restored.
    fn update_coverage(&mut self) -> bool {
        let Some(Link { segmenter: Some(segmenter), .. }) = &self.link else { return false };
        let Some((from_ms, mark)) = segmenter.period() else { return false };
        let snapshots = self.inventory.usable_snapshots(segmenter.replid(), segmenter.start());
        let Some((created_ms, _)) = snapshots.iter().filter(|(_, offset)| *offset <= mark.offset).min()
        else {
            return false;
        };
        self.ended_error = self.error.take().or(self.ended_error.take());
        let from_ms = from_ms.max(*created_ms);
        if let Some(covered_ms) = self.covered_ms.filter(|&covered_ms| covered_ms < from_ms) {
            self.health.gap = Some((covered_ms, from_ms));
            let is_stock = self.servers.master().is_some_and(|(_, master)| !master.has_timestamps);
            self.gap_cause = match self.ended_error {
                Some(_) => GapCause::Failure,
                // Recorded bytes lead here from a snapshot that precedes the gap.
                None if is_stock && *created_ms <= covered_ms => GapCause::UndatedWrites,
                None => GapCause::MissedWrites,
            };
        }
        self.covered_ms = self.covered_ms.max(Some(mark.time_ms.max(from_ms)));
        true
    }

    /// The link's server is never behind the recorded bytes, so its snapshot connects to them.
    fn start_snapshot_if_due(&mut self, now: Now) {
        let Some(Link { segmenter: Some(segmenter), request, .. }) = &self.link else { return };
        let trusted = self.servers.snapshot_source(now.mono, &request.address);
        // Every later moment would be replayed from the wrong data.
        if trusted.is_some() && self.snapshot_source.as_ref().is_some_and(|it| self.servers.is_untrusted(it))
        {
            self.inventory.require_snapshot();
        }
        let snapshots = self.inventory.usable_snapshots(segmenter.replid(), segmenter.start());
        // After a rollback to before the newest snapshot, retention may already have deleted the older one.
        let newest_ms =
            self.inventory.newest_snapshot_ms().filter(|ms| snapshots.iter().any(|it| it.0 == *ms));
        let now_ms = now.wall.as_millis();
        // Readers list the segments from a snapshot's time on, so a clock that was set back needs a new one.
        let is_outdated = |ms| {
            is_future(ms, now_ms)
                || Duration::from_millis(now_ms.saturating_sub(ms)) >= self.settings.snapshot_every
        };
        let may_be_repaired = self.has_failing_library && self.has_library_change;
        if *segmenter.replid() == request.replid
            && (self.inventory.needs_snapshot() || may_be_repaired || newest_ms.is_none_or(is_outdated))
            && self.next_snapshot.take_if(|at| now.mono >= *at).is_some()
        {
            self.has_library_change = false;
            // Doubtful data is better than none.
            let source = trusted.unwrap_or_else(|| request.address.clone());
            self.snapshot_source = Some(source.clone());
            self.actions.push(Action::Snapshot(source));
        }
    }

    fn cut_if_due(&mut self, now: Now, is_restorable: bool) {
        let Some(Link { segmenter: Some(segmenter), cut_at, caught_up, .. }) = &mut self.link else { return };
        let until = Some(caught_up.at).filter(|&at| is_restorable && at > Instant::ZERO);
        let is_urgent = segmenter.is_urgent();
        if is_urgent {
            self.busy_at = now.mono;
        }
        let idle_interval =
            (now.mono.since(self.busy_at) / 2).clamp(IDLE_SEGMENT_INTERVAL_MIN, IDLE_SEGMENT_INTERVAL_MAX);
        // A slow store gets fewer and larger segments.
        let interval = match is_urgent && self.uploads.is_empty() {
            true => self.segment_interval,
            false => idle_interval.max(self.segment_interval),
        };
        // The first restorable moment of an archive should not wait for a long interval.
        let is_first = self.health.stored_until.is_none() && self.uploads.is_empty() && is_restorable;
        let interval = if is_first && is_urgent { SEGMENT_INTERVAL } else { interval };
        if now.mono.since(*cut_at) >= interval {
            *cut_at = now.mono;
            segmenter.cut();
            self.store_segments(now);
        } else if is_urgent {
            return;
        }
        let stored_until = self.uploads.back_mut().unwrap_or(&mut self.health.stored_until);
        *stored_until = until.max(*stored_until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::time::Wall;

    #[test]
    fn a_snapshot_without_segments_is_not_a_period_that_a_gap_could_follow() {
        let mut inventory = Inventory::default();
        inventory.add(
            1000,
            ObjectKind::Snapshot(SnapshotName { replid: ReplId::parse("id").unwrap(), offset: 0 }),
        );
        let settings =
            Settings { is_cluster: false, snapshot_every: Duration::from_secs(60), segment_bytes: 1000 };
        let recorder = Recorder::new(Now { mono: Instant::ZERO, wall: Wall(1100) }, settings, inventory);
        assert_eq!(recorder.covered_ms, None);
    }

    fn at(ms: u64) -> Now {
        Now { mono: Instant::from_millis(ms), wall: Wall(ms) }
    }

    fn addresses() -> [Address; 2] {
        ["master", "replica"].map(|host| Address::new(host, 1))
    }

    fn stock_recorder() -> Recorder {
        let settings =
            Settings { is_cluster: false, snapshot_every: Duration::from_secs(60), segment_bytes: 1000 };
        let mut recorder = Recorder::new(at(1000), settings, Inventory::default());
        recorder.set_members(at(1000), &addresses(), Some("master".to_owned()));
        recorder
    }

    fn poll(recorder: &mut Recorder, times: std::ops::Range<u64>, offset: Offset) {
        for now in times.step_by(100).map(at) {
            for (address, run_id) in addresses().iter().zip(["master", "replica"]) {
                let state = ServerState {
                    run_id: run_id.to_owned(),
                    is_master: run_id == "master",
                    replid: ReplId::parse("id").unwrap(),
                    parent: None,
                    offset,
                    backlog_start: Some(0),
                    backlog_size: 1 << 20,
                    can_serve: true,
                    has_timestamps: false,
                };
                recorder.observe(now, address, Some(state));
            }
            recorder.tick(now, false);
        }
    }

    fn end_snapshot(recorder: &mut Recorder, ms: u64, offset: Offset) {
        recorder.snapshot_ended(
            at(ms),
            Some((ms, SnapshotName { replid: ReplId::parse("id").unwrap(), offset })),
        );
    }

    #[test]
    fn a_snapshot_of_a_replica_that_loses_trust_is_taken_again_from_the_master() {
        let (mut recorder, [master, replica]) = (stock_recorder(), addresses());
        let mut sources_after = |untrusted: &[Address], from_ms| {
            recorder.set_untrusted(untrusted.to_vec());
            poll(&mut recorder, from_ms..from_ms + 100, 0);
            if recorder.segmenter().is_none() {
                recorder.connected(at(from_ms), 0);
            }
            poll(&mut recorder, from_ms + 100..from_ms + 1000, 0);
            let mut actions = recorder.take_actions();
            actions.retain(|action| matches!(action, Action::Snapshot(_)));
            if !actions.is_empty() {
                end_snapshot(&mut recorder, from_ms + 1000, 0);
            }
            actions
        };
        assert_eq!(sources_after(&[], 1000), [Action::Snapshot(replica.clone())]);
        assert_eq!(sources_after(&addresses(), 2000), [], "no server is better");
        assert_eq!(sources_after(std::slice::from_ref(&replica), 3000), [Action::Snapshot(master)]);
        assert_eq!(sources_after(&[replica], 4000), []);
    }

    #[test]
    fn an_unsupported_write_is_a_gap_and_its_error_outlasts_the_snapshot() {
        let mut recorder = stock_recorder();
        poll(&mut recorder, 1000..1100, 0);
        recorder.connected(at(1100), 0);
        end_snapshot(&mut recorder, 1100, 0);
        poll(&mut recorder, 1100..2000, 0);
        let write = b"*1\r\n$7\r\nUNKNOWN\r\n";
        let end = write.len() as u64;
        recorder.received(at(2000), write).unwrap();
        poll(&mut recorder, 2000..2500, end);
        assert!(recorder.is_failing());
        end_snapshot(&mut recorder, 2500, end);
        poll(&mut recorder, 2500..4000, end);
        assert!(!recorder.is_failing() && recorder.error().is_some());
        assert_eq!(recorder.health().gap, Some((1900, 2500)));
        assert_eq!(recorder.gap().map(|gap| gap.cause), Some(GapCause::Failure));
        poll(&mut recorder, 4000..8000, end);
        assert_eq!(recorder.error(), None);
    }

    #[test]
    fn only_the_silence_of_the_server_ends_a_link() {
        let mut recorder = stock_recorder();
        poll(&mut recorder, 1000..1100, 0);
        recorder.connected(at(1100), 0);
        poll(&mut recorder, 1100..2000, 10);
        poll(&mut recorder, 6000..7000, 10);
        assert!(!recorder.take_actions().contains(&Action::Disconnect), "the archiver itself was busy");
        poll(&mut recorder, 7000..10_000, 10);
        assert!(recorder.take_actions().contains(&Action::Disconnect));
    }

    #[test]
    fn a_gap_shows_whether_its_writes_were_recorded() {
        let write = b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n";
        let end = write.len() as u64;
        let recording = || {
            let mut recorder = stock_recorder();
            poll(&mut recorder, 1000..1100, 0);
            recorder.connected(at(1100), 0);
            end_snapshot(&mut recorder, 1100, 0);
            poll(&mut recorder, 1100..2000, 0);
            recorder
        };
        let mut undated = recording();
        undated.received(at(2000), write).unwrap();
        poll(&mut undated, 3400..3600, end);
        assert_eq!(undated.gap(), Some(Gap { from_ms: 1900, to_ms: 3400, cause: GapCause::UndatedWrites }));

        let mut missed = recording();
        missed.link_failed(at(2000), false);
        poll(&mut missed, 2400..2500, end);
        for ms in [2500, 2900] {
            // Each server refuses to resume.
            missed.link_failed(at(ms), true);
            poll(&mut missed, ms..ms + 400, end);
        }
        missed.connected(at(3300), end);
        end_snapshot(&mut missed, 3400, end);
        poll(&mut missed, 3400..3600, end);
        assert_eq!(missed.gap(), Some(Gap { from_ms: 1900, to_ms: 3400, cause: GapCause::MissedWrites }));
    }

    #[test]
    fn a_takeover_keeps_the_backoff_only_after_a_recent_unsupported_write() {
        let at =
            |seconds| Now { mono: Instant::ZERO + Duration::from_secs(seconds), wall: Wall(seconds * 1000) };
        let settings =
            Settings { is_cluster: false, snapshot_every: Duration::from_secs(60), segment_bytes: 1000 };
        let mut first = Recorder::new(at(10), settings, Inventory::default());
        (0..8).for_each(|_| first.snapshot_ended(at(10), None));
        assert!(first.snapshot_backoff(at(10)).is_none());
        first.unsupported_write_at = Some(at(10).mono);
        for (takeover, next_snapshot, is_failing) in [(20, 74, true), (400, 400, false)] {
            let mut inventory = Inventory::default();
            inventory.require_snapshot();
            let mut second = Recorder::new(at(takeover), settings, inventory);
            second.resume_backoff(at(takeover), first.snapshot_backoff(at(10)).unwrap());
            assert_eq!(
                (second.next_snapshot, second.is_failing()),
                (Some(at(next_snapshot).mono), is_failing)
            );
        }
    }
}
