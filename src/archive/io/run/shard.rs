//! The thread of one shard, which connects its `Recorder` to the pollers, the link, snapshots and uploads.

use super::fleet::Members;
use super::link::{self, LinkError, LinkEvent};
use super::presence::PresenceCheck;
use super::shared::{ErrorSlot, Shared, Stop, StopOnDrop};
use super::snapshot::Taken;
use super::upload::{self, Uploader};
use super::{TICK, gap_check, poll, snapshot};
use crate::archive::format::{ObjectKind, Segment, ShardPath};
use crate::archive::io::prune;
use crate::archive::io::store::Recipients;
use crate::archive::record::{Action, Gap, Health, Inventory, LinkRequest, Recorder, ServerState, Settings};
use crate::base::model::Address;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::{Duration, Instant, Now, Wall};
use crate::io::net::clock;
use parking_lot::Mutex;
use slog::{info, warn};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::JoinHandle;

/// The open segments of all shards together.
const OPEN_SEGMENT_BYTES: usize = 4 << 20;
const SEGMENT_BYTES_MIN: usize = 128 << 10;
const EVENTS_MAX: usize = 8;
/// How long a stop waits for the writes that preceded it.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Long enough for a mark after the last write.
const DRAIN_MIN: Duration = Duration::from_millis(120);
/// Longer than a usual failover.
const NO_SOURCE_REPORT_DELAY: Duration = Duration::from_secs(3);

pub(super) enum Event {
    Polled(Now, Address, Result<ServerState, String>),
    /// The signal tells whether the link has been given up since.
    Link(Stop, LinkEvent),
    /// With the fingerprint of the keys at the start of the listing.
    Listed(Box<Inventory>, u16),
    Stored,
    SnapshotEnded(Result<Taken, String>),
}

pub(super) struct ShardHandle {
    running: StopOnDrop,
    thread: JoinHandle<()>,
    health: Arc<Mutex<Health>>,
}

impl ShardHandle {
    pub(super) fn start(shared: &Arc<Shared>, path: ShardPath, shards: usize) -> Self {
        let (running, stop) = StopOnDrop::new();
        let health = Arc::<Mutex<Health>>::default();
        let published = health.clone();
        let thread = shared.spawn(move |shared| {
            let settings = Settings {
                is_cluster: path.is_cluster,
                snapshot_every: shared.settings.snapshot_every,
                segment_bytes: (OPEN_SEGMENT_BYTES / shards).max(SEGMENT_BYTES_MIN),
            };
            let mut recorder = Recorder::new(clock::now(), settings, Inventory::default());
            if let Some(interval) = shared.settings.upload_every {
                recorder.set_segment_interval(interval);
            }
            let (sender, events) = mpsc::sync_channel(EVENTS_MAX);
            let mut shard = Shard::new(shared, path, recorder, sender);
            if shard.stand_by(&events, &stop) {
                shard.run(events, &published, &stop);
            }
        });
        ShardHandle { running, thread, health }
    }

    pub(super) fn health(&self) -> Health {
        *self.health.lock()
    }

    /// The thread ends when its last segment is stored.
    pub(super) fn stop(self) -> JoinHandle<()> {
        drop(self.running);
        self.thread
    }
}

/// Waits until this archiver is active and the store answers.
fn list_when_active(shared: &Arc<Shared>, path: &ShardPath, events: &SyncSender<Event>, stop: &Stop) {
    let errors = ErrorSlot::new(shared);
    while !stop.is_set() {
        let fingerprint = shared.recipients().fingerprint();
        if !shared.may_store(path) {
            std::thread::sleep(TICK);
        } else if let Some(inventory) = errors.check(upload::list(shared, path, None)) {
            let _ = events.send(Event::Listed(Box::new(inventory), fingerprint));
            // A lowered --retain must not wait for the next snapshot, for which a full disk has no room.
            let (store, retain) = (&shared.settings.store, shared.applied.lock().retain);
            if prune::has_expired_snapshot(store, path, retain, shared.retention_time_ms()).unwrap_or(true) {
                shared.prune_due.lock().insert(path.clone());
            }
            return;
        } else {
            std::thread::sleep(upload::RETRY_DELAY);
        }
    }
}

struct Shard {
    shared: Arc<Shared>,
    path: ShardPath,
    recorder: Recorder,
    events: SyncSender<Event>,
    uploader: Uploader,
    members: Members,
    pollers: BTreeMap<Address, StopOnDrop>,
    link: Option<(LinkRequest, StopOnDrop)>,
    had_link_at: Instant,
    snapshot: Option<(JoinHandle<()>, StopOnDrop)>,
    /// When the last snapshot with unsupported values was stored, and its creation time.
    raw_snapshot: Option<(Instant, u64)>,
    /// Identifies the keys for which the last snapshot was requested.
    fingerprint: u16,
    link_errors: ErrorSlot,
    snapshot_errors: ErrorSlot,
    recorder_errors: ErrorSlot,
    library_errors: ErrorSlot,
    presence: PresenceCheck,
    last_gap: Option<Gap>,
}

impl Shard {
    fn new(shared: &Arc<Shared>, path: ShardPath, recorder: Recorder, events: SyncSender<Event>) -> Self {
        Shard {
            shared: shared.clone(),
            path,
            recorder,
            uploader: Uploader::start(shared, events.clone()),
            events,
            members: Members::default(),
            pollers: BTreeMap::new(),
            link: None,
            had_link_at: clock::mono(),
            snapshot: None,
            raw_snapshot: None,
            fingerprint: 0,
            link_errors: ErrorSlot::new(shared),
            snapshot_errors: ErrorSlot::new(shared),
            recorder_errors: ErrorSlot::new(shared),
            library_errors: ErrorSlot::new(shared),
            presence: PresenceCheck::new(shared, clock::mono()),
            last_gap: None,
        }
    }

    /// Only polls the servers until recording can begin. Returns false if it is stopped first.
    fn stand_by(&mut self, events: &Receiver<Event>, stop: &Stop) -> bool {
        let (path, sender, signal) = (self.path.clone(), self.events.clone(), stop.clone());
        self.shared.spawn(move |shared| list_when_active(shared, &path, &sender, &signal));
        while !stop.is_set() {
            self.update_members(clock::now());
            match events.recv_timeout(TICK) {
                Ok(Event::Polled(at, address, state)) => self.recorder.observe(at, &address, state.ok()),
                Ok(Event::Listed(inventory, fingerprint)) => {
                    self.fingerprint = fingerprint;
                    self.recorder.resume(clock::now(), *inventory);
                    if let Some(backoff) = self.shared.snapshot_backoffs.lock().remove(&self.path) {
                        self.recorder.resume_backoff(clock::now(), backoff);
                    }
                    self.had_link_at = clock::mono();
                    return true;
                }
                _ => {}
            }
        }
        false
    }

    fn run(mut self, events: Receiver<Event>, health: &Mutex<Health>, stop: &Stop) {
        let (mut next_tick, mut stopped_at) = (Instant::ZERO, None);
        loop {
            let now = clock::now();
            if stop.is_set() {
                let at = *stopped_at.get_or_insert(now.mono);
                if self.recorder.has_received(at + DRAIN_MIN) || now.mono >= at + DRAIN_MAX {
                    break;
                }
            }
            if now.mono >= next_tick {
                next_tick = now.mono + TICK;
                self.tick(now, health);
            } else if let Ok(event) = events.recv_timeout(next_tick - now.mono) {
                self.handle(clock::now(), event);
            }
            self.execute_actions();
        }
        self.recorder.disconnect(clock::now());
        self.execute_actions();
        if let Some(backoff) = self.recorder.snapshot_backoff(clock::now()) {
            self.shared.snapshot_backoffs.lock().insert(self.path.clone(), backoff);
        }
        drop((events, self.pollers));
        let snapshot = self.snapshot.map(|(thread, _)| thread);
        self.uploader.finish();
        // A cancelled snapshot removes its unfinished upload.
        super::wait_for(snapshot.as_slice(), DRAIN_MAX);
    }

    fn tick(&mut self, now: Now, published: &Mutex<Health>) {
        self.update_members(now);
        let is_queue_full = self.shared.is_queue_full();
        self.presence.tick(now.mono, &self.shared, &self.path, &mut self.recorder);
        match self.recorder.error() {
            Some(error) => {
                self.recorder_errors.set(format!("{} needs a new snapshot: {error}", self.path.shard))
            }
            None => self.recorder_errors.clear(),
        }
        // The current keys alone must be enough to restore the latest state.
        if self.fingerprint != self.shared.recipients().fingerprint() {
            self.recorder.require_snapshot();
        }
        self.recorder.tick(now, is_queue_full);
        if self.link.is_some() || is_queue_full {
            self.had_link_at = now.mono;
        }
        if let Some(gap) = self.recorder.gap().filter(|gap| self.last_gap != Some(*gap)) {
            self.last_gap = Some(gap);
            gap_check::add(&self.shared, &self.path, gap);
        }
        *published.lock() = self.recorder.health();
    }

    fn update_members(&mut self, now: Now) {
        let changed = self.shared.topology.lock().get(&self.path).filter(|it| **it != self.members).cloned();
        let Some(members) = changed else { return };
        self.recorder.set_members(now, &members.addresses, members.master_run_id.clone());
        self.recorder.set_untrusted(members.obstacles.keys().cloned().collect());
        self.pollers.retain(|address, _| members.addresses.contains(address));
        for address in &members.addresses {
            self.pollers.entry(address.clone()).or_insert_with(|| {
                let ((running, stop), address, events) =
                    (StopOnDrop::new(), address.clone(), self.events.clone());
                self.shared.spawn(move |shared| poll::run(shared, &address, &events, &stop));
                running
            });
        }
        self.members = members;
    }

    fn handle(&mut self, now: Now, event: Event) {
        match event {
            Event::Polled(at, address, state) => {
                let is_master = self.members.addresses.first() == Some(&address);
                if is_master && now.mono.since(self.had_link_at) > NO_SOURCE_REPORT_DELAY {
                    self.report_no_source(&state);
                }
                self.recorder.observe(at, &address, state.ok());
            }
            Event::Link(stop, _) if stop.is_set() => {}
            Event::Link(_, event) => self.handle_link(now, event),
            Event::Listed(..) => {}
            Event::Stored => self.recorder.stored(),
            Event::SnapshotEnded(result) => self.handle_snapshot(now, result),
        }
    }

    fn handle_snapshot(&mut self, now: Now, result: Result<Taken, String>) {
        let result = result.and_then(|taken| match taken {
            Taken::Replayable { created_ms, snapshot, failing_library } => {
                self.report_library(failing_library);
                Ok((created_ms, snapshot))
            }
            Taken::Unsupported { stored_ms } => {
                self.raw_snapshot = stored_ms.map(|ms| (now.mono, ms)).or(self.raw_snapshot);
                let last = self.raw_snapshot.map_or(0, |(_, ms)| ms);
                Err(format!(
                    "a key has an unsupported type, so only whole snapshots can be restored, the last from {}, with \
                     `vedette archive export --snapshot`; the archiver's log names the key",
                    rfc3339(Wall(last))
                ))
            }
        });
        self.recorder.snapshot_ended(now, self.snapshot_errors.check(result));
    }

    fn report_library(&mut self, failing: Option<String>) {
        self.recorder.set_has_failing_library(failing.is_some());
        let Some(name) = failing else { return self.library_errors.clear() };
        self.library_errors.set(format!(
            "the function library '{name}' cannot be replayed, so a restore needs --skip-failed-commands; replace or \
             delete the library"
        ));
    }

    fn report_no_source(&self, master: &Result<ServerState, String>) {
        let reason = match master {
            _ if self.link.is_some() => return,
            Err(error) => error.as_str(),
            Ok(state) if state.is_master && !state.can_serve => {
                "no replica is in sync, and the master would count the archiver for min-replicas-to-write; start a replica"
            }
            Ok(_) => "it has no serving master",
        };
        self.link_errors.set(format!("cannot read the writes of {}: {reason}", self.path.shard));
    }

    fn handle_link(&mut self, now: Now, event: LinkEvent) {
        let Some((LinkRequest { address, offset: resumed, .. }, _)) = &self.link else { return };
        match event {
            LinkEvent::Connected(offset) => {
                let verb = if resumed.is_some() { "resuming" } else { "starting" };
                info!(self.shared.logger, "{}: {verb} at offset {offset} on {address}", self.path.shard);
                self.link_errors.clear();
                self.recorder.connected(now, offset);
            }
            LinkEvent::Received(bytes) => {
                if let Err(error) = self.recorder.received(now, &bytes) {
                    self.link_errors.set(format!("{address}: {error}"));
                }
            }
            LinkEvent::Failed(LinkError::Refused) => {
                self.link_errors
                    .set(format!("the backlog of {address} lacks the next writes; raise repl-backlog-size"));
                self.recorder.link_failed(now, true);
            }
            LinkEvent::Failed(LinkError::Other(error)) => {
                self.link_errors.set(error);
                self.recorder.link_failed(now, false);
            }
        }
    }

    fn execute_actions(&mut self) {
        for action in self.recorder.take_actions() {
            match action {
                Action::Connect(request) => {
                    let ((running, stop), events) = (StopOnDrop::new(), self.events.clone());
                    self.link = Some((request.clone(), running));
                    self.shared.spawn(move |shared| link::run(shared, &request, &events, &stop));
                }
                Action::Disconnect => self.link = None,
                Action::StoreSegment(segment) => self.store_segment(segment),
                Action::StoreBranch(branch) => {
                    self.store(ObjectKind::Branch(branch), &[], &self.shared.recipients())
                }
                Action::Snapshot(address) => self.start_snapshot(address),
            }
        }
    }

    fn store_segment(&self, segment: Segment) {
        let recipients = self.shared.recipients();
        let encode = || -> io::Result<Vec<u8>> {
            let buffer = Vec::with_capacity(segment.stream.len() + segment.stream.len() / 64);
            segment.encode(recipients.encrypt(buffer)?)?.finish()
        };
        // Only a lack of memory can fail here, and skipping the segment would leave a hole.
        let errors = ErrorSlot::new(&self.shared);
        loop {
            match errors.check(encode().map_err(|error| format!("cannot encode a segment: {error}"))) {
                Some(content) => {
                    return self.store(ObjectKind::Segment(segment.name.clone()), &content, &recipients);
                }
                None => std::thread::sleep(upload::RETRY_DELAY),
            }
        }
    }

    fn store(&self, kind: ObjectKind, content: &[u8], recipients: &Recipients) {
        let mut name = self.shared.object_name(&self.path, clock::now().wall.as_millis(), kind, recipients);
        // The next archiver reads only names. Another key fingerprint makes it take and check a snapshot.
        if self.recorder.is_failing() {
            name.writer ^= u32::MAX << 16;
        }
        self.uploader.push(&self.shared, name.to_string(), content);
    }

    fn start_snapshot(&mut self, address: Address) {
        if let Some(obstacle) = self.members.obstacles.get(&address) {
            warn!(self.shared.logger, "{address} {obstacle}, but no other server can give a snapshot");
        }
        let ((running, stop), path, events) = (StopOnDrop::new(), self.path.clone(), self.events.clone());
        // The attempts in between only find out whether the unsupported keys are gone.
        let every = self.shared.settings.snapshot_every;
        let stores_raw = self.raw_snapshot.is_none_or(|(at, _)| clock::mono().since(at) >= every);
        self.fingerprint = self.shared.recipients().fingerprint();
        let thread = self.shared.spawn(move |shared| {
            let result = snapshot::take(shared, &path, &address, stores_raw, &stop)
                .map_err(|error| format!("the snapshot of {} from {address} failed: {error}", path.shard));
            let _ = events.send(Event::SnapshotEnded(result));
        });
        self.snapshot = Some((thread, running));
    }
}
