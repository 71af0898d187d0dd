//! The source of a move attempt. It copies the slots, forwards writes to the slots that it has copied, freezes
//! the slots when the target is nearly caught up, and reports the target's confirmation.

use super::copy::{SlotCopy, SlotState};
use super::estimate;
use super::protocol::{
    self, BARRIER, CHUNK_BYTES, Failure, KEEPALIVE, REPLICATING, RESPONSE_BYTES_MAX, Response, SAVING, SEAL,
};
use super::send_queue::SendQueue;
use crate::base::model::carrier::StateRecord;
use crate::base::model::cluster::{ExportPhase, ExportReport, MoveAttempt, Slot};
use crate::base::model::{Address, GroupId};
use crate::base::resp::reply;
use crate::base::session::open_batch::BatchNumber;
use crate::base::stdx::buffer::{BufferCounter, BufferKind};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Action;
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkId, LinkIds};
use crate::server::context::Context;
use crate::server::durability::Commits;

const HANDSHAKE_RETRY_PERIOD: Duration = Duration::from_millis(10);
const HEARTBEAT_PERIOD: Duration = Duration::from_millis(200);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter, because clients are waiting. A few round trips are added.
const FROZEN_TIMEOUT: Duration = Duration::from_secs(1);
const FROZEN_ROUND_TRIPS: u32 = 4;
/// Shorter than the time for which clients of the frozen slots are held.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// An fsync can complete a commit without causing a step.
const COMMIT_POLL_PERIOD: Duration = Duration::from_millis(2);
/// A longer gap between steps is a stall of this server, which must not count against the target.
const STEP_GAP_MAX: Duration = Duration::from_millis(500);
/// The slots are frozen if at most this much was written while a barrier was confirmed. The limit doubles
/// every second round, because a long round trip or a high write rate may never meet it.
const CATCH_UP_BYTES: u64 = 64 * 1024;
/// The throttle keeps the backlog far lower, unless a single slot takes gigabytes.
const BUFFERED_BYTES_MAX: usize = 1 << 30;

/// Where `DEBUG CLUSTER-HOLD-MOVE` stops an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HoldPoint {
    Connecting,
    /// After half of the keys.
    Copying,
    Streaming,
    /// Frozen, before the key counts are sent.
    Frozen,
    /// Confirmed by the target, but still reported as frozen.
    Sealed,
}

/// What an export needs from the components above the cluster.
pub(crate) struct ExportInput<'a, 'b> {
    /// The cached scripts after `Cluster::last_exported_script`: digest, source, and whether it can be evicted.
    pub(crate) scripts: &'a mut dyn Iterator<Item = (&'b str, &'b [u8], bool)>,
    pub(crate) libraries: &'a mut dyn Iterator<Item = &'b [u8]>,
    pub(crate) commits: &'a Commits,
    pub(crate) is_migrate_running: bool,
}

enum State {
    Connecting {
        /// When to send the handshake. `None` while its reply is awaited.
        send_at: Option<Instant>,
    },
    /// Sending the script cache, in the order of the digests.
    Scripts {
        after: String,
    },
    Copying,
    Streaming {
        rounds: u32,
    },
    /// The target is nearly caught up, so the next step freezes the slots.
    CaughtUp,
    /// Frozen, until this shard has committed the writes that the target has received. Otherwise a write could survive
    /// on the target while a failover here loses its completion record, and a proxy would run it again.
    Committing {
        batch: BatchNumber,
        deadline: Instant,
    },
    /// The key counts have been sent if a barrier is pending.
    Frozen,
    Confirmed,
    Sealed,
    Failed(Failure),
}

pub(super) struct Export {
    pub(super) attempt: MoveAttempt,
    pub(super) cluster_id: GroupId,
    target: Address,
    state: State,
    /// Never reset, not even by a failure: the target may have confirmed, and the leader may still commit.
    is_frozen: bool,
    is_throttled: bool,
    link: Option<LinkId>,
    /// An incomplete response.
    input: Vec<u8>,
    queue: SendQueue,
    copy: SlotCopy,
    keys_total: u64,
    estimated_bytes: u64,
    must_send_libraries: bool,
    /// The stream position after the `BARRIER` or `SEAL` that awaits its response.
    barrier: Option<u64>,
    /// What the target last said that it is waiting for.
    target_waits_for: String,
    /// The duration of the last handshake, an upper bound of the round-trip time.
    round_trip: Duration,
    last_sent_at: Instant,
    last_progress_at: Instant,
    last_step_at: Instant,
}

impl Export {
    pub(super) fn new(
        now: Instant,
        cluster_id: GroupId,
        attempt: MoveAttempt,
        target: Address,
        keys: u64,
        buffers: &BufferCounter,
    ) -> Self {
        Export {
            copy: SlotCopy::new(&attempt.slots, buffers),
            attempt,
            cluster_id,
            target,
            state: State::Connecting { send_at: Some(now) },
            is_frozen: false,
            is_throttled: false,
            link: None,
            input: Vec::new(),
            queue: SendQueue::new(buffers),
            keys_total: keys,
            estimated_bytes: 0,
            must_send_libraries: true,
            barrier: None,
            target_waits_for: String::new(),
            round_trip: Duration::ZERO,
            last_sent_at: now,
            last_progress_at: now,
            last_step_at: now,
        }
    }

    /// For an attempt that another process, or this one in another role, may have sealed.
    pub(super) fn freeze_and_fail(&mut self, reason: &str) {
        self.is_frozen = true;
        self.fail(Failure::transient(reason));
    }

    /// Does nothing once the attempt has failed or the target has confirmed it.
    pub(super) fn fail(&mut self, failure: Failure) {
        if self.is_transferring() {
            self.state = State::Failed(failure);
            self.queue.discard();
        }
    }

    fn is_transferring(&self) -> bool {
        !matches!(self.state, State::Confirmed | State::Sealed | State::Failed(_))
    }

    pub(super) fn phase(&self) -> ExportPhase {
        match &self.state {
            State::Connecting { .. } => ExportPhase::Connecting,
            State::Scripts { .. } | State::Copying => ExportPhase::Copying,
            State::Streaming { .. } | State::CaughtUp => ExportPhase::Streaming,
            State::Committing { .. } | State::Frozen | State::Confirmed => ExportPhase::Frozen,
            State::Sealed => ExportPhase::Sealed,
            State::Failed(failure) if failure.is_permanent => ExportPhase::Refused,
            State::Failed(_) => ExportPhase::Failed,
        }
    }

    pub(super) fn report(&self) -> ExportReport {
        ExportReport {
            attempt: self.attempt.attempt,
            phase: self.phase(),
            keys_sent: self.copy.keys_copied(),
            keys_total: self.keys_total,
            bytes_sent: self.queue.sent(),
            error: if let State::Failed(failure) = &self.state { Some(failure.reason.clone()) } else { None },
        }
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// Queues the keys that writes have forced out ahead of the copy. They count like the writes themselves, so the
    /// throttle bounds them.
    pub(super) fn queue_early_keys(&mut self, cx: &mut Context) {
        if matches!(self.state, State::Copying) {
            let bytes = self.copy.drain_sink(&mut cx.keyspace, &mut self.queue);
            self.queue.charge_to_writers(bytes);
        }
    }

    /// Whether commands for the slots must wait.
    pub(super) fn holds_commands(&self) -> bool {
        self.is_frozen || self.is_throttled
    }

    pub(super) fn owns_link(&self, link: LinkId) -> bool {
        self.link == Some(link)
    }

    /// Forwards the effect of a write to `slots`, the slots of its keys.
    pub(super) fn forward(&mut self, argv: &[&[u8]], mut slots: impl Iterator<Item = Slot>) {
        let Some(slot) = slots.next().filter(|_| self.is_transferring()) else { return };
        let state_of = |slot| match self.attempt.slots.contains(slot) {
            true => self.copy.state_of(slot),
            false => SlotState::Pending,
        };
        let state = state_of(slot);
        if slots.any(|other| {
            other != slot && (state, state_of(other)) != (SlotState::Pending, SlotState::Pending)
        }) {
            return self.fail(Failure::transient("a command on the source wrote to keys of several slots"));
        }
        if state == SlotState::Pending {
            return;
        }
        if self.barrier.is_some() && self.is_frozen {
            return self.fail(Failure::transient("a frozen slot was written on the source"));
        }
        self.queue.push_write(argv, state == SlotState::Copying);
        if self.queue.buffered_bytes() > BUFFERED_BYTES_MAX {
            self.fail(Failure::transient(
                "more than 1 GiB of writes to the moving slots is waiting to be sent",
            ));
        }
    }

    pub(super) fn forward_script(&mut self, text: &[u8], is_evictable: bool) {
        if matches!(self.state, State::Connecting { .. }) || !self.is_transferring() || self.is_frozen {
            return;
        }
        self.queue.forward_script(text, is_evictable);
        if self.queue.buffered_bytes() > BUFFERED_BYTES_MAX {
            self.fail(Failure::transient("more than 1 GiB of scripts and writes is waiting to be sent"));
        }
    }

    pub(super) fn last_script(&self) -> &str {
        if let State::Scripts { after } = &self.state { after } else { "" }
    }

    pub(super) fn libraries_changed(&mut self) {
        self.must_send_libraries = true;
    }

    /// Only records the event, because a script may be suspended. `step` acts on it.
    pub(super) fn on_link_event(&mut self, now: Instant, event: &LinkEvent) {
        match event {
            // The target's progress reports bound the bytes in flight.
            LinkEvent::Written { .. } => {}
            LinkEvent::Received { bytes, .. } => {
                self.input.extend_from_slice(bytes);
                if let Err(failure) = self.read_responses(now) {
                    self.fail(failure);
                }
            }
            LinkEvent::Closed { reason, .. } => {
                self.link = None;
                self.fail(Failure::transient(format!(
                    "no connection to the target {}: {reason}",
                    self.target
                )));
            }
        }
    }

    fn read_responses(&mut self, now: Instant) -> Result<(), Failure> {
        let input = std::mem::take(&mut self.input);
        let mut rest = &input[..];
        while self.is_transferring() {
            let parsed = reply::parse(rest, RESPONSE_BYTES_MAX).map_err(|_| invalid_response())?;
            let Some((reply, used)) = parsed else {
                self.input = rest.to_vec();
                break;
            };
            rest = &rest[used..];
            self.on_response(now, Response::decode(&reply).ok_or_else(invalid_response)?)?;
        }
        Ok(())
    }

    fn on_response(&mut self, now: Instant, response: Response) -> Result<(), Failure> {
        match (response, &self.state, self.barrier) {
            (Response::Failed(failure), ..) => return Err(failure),
            (Response::TryAgain(reason), State::Connecting { send_at: None }, _) => {
                self.target_waits_for = reason;
                self.state = State::Connecting { send_at: Some(now + HANDSHAKE_RETRY_PERIOD) };
                return Ok(());
            }
            (Response::Accepted, State::Connecting { send_at: None }, _) => {
                self.round_trip = now.since(self.last_sent_at);
                self.target_waits_for.clear();
                self.state = State::Scripts { after: String::new() };
            }
            (_, State::Connecting { .. }, _) => return Err(invalid_response()),
            (Response::Progress { consumed, waiting_for }, _, barrier) => {
                let before = self.queue.consumed();
                if !self.queue.acknowledge(consumed) {
                    return Err(invalid_response());
                }
                self.target_waits_for = waiting_for;
                let is_storing =
                    [SAVING, REPLICATING].contains(&self.target_waits_for.as_str()) && !self.is_frozen;
                if is_storing && now.since(self.last_progress_at) >= HEARTBEAT_PERIOD {
                    self.queue.push_command(&[KEEPALIVE]);
                    self.last_progress_at = now;
                }
                // Later writes keep flowing past a barrier that the target's replicas never confirm.
                let is_at_barrier = barrier.is_some_and(|barrier| before >= barrier);
                if is_at_barrier || (consumed == before && consumed < self.queue.sent()) {
                    return Ok(());
                }
            }
            (Response::Synced, &State::Streaming { rounds }, Some(barrier)) => {
                self.barrier = None;
                let is_close = self.queue.end() - barrier <= CATCH_UP_BYTES << (rounds / 2).min(20);
                self.state = if is_close { State::CaughtUp } else { State::Streaming { rounds: rounds + 1 } };
            }
            (Response::Sealed, State::Frozen, Some(_)) => self.state = State::Confirmed,
            _ => return Err(invalid_response()),
        }
        self.last_progress_at = now;
        Ok(())
    }

    /// Does the work that is due. Call it only between commands, and not while a script is suspended.
    pub(super) fn step(
        &mut self,
        cx: &mut Context,
        link_ids: &mut LinkIds,
        input: &mut ExportInput<'_, '_>,
        now: Instant,
        hold: Option<HoldPoint>,
    ) {
        self.check_timeout(now);
        match self.state {
            State::Connecting { send_at: Some(at) } if at <= now => {
                self.send_handshake(cx, link_ids, now, hold)
            }
            State::Scripts { .. } if self.queue.has_room_for_copy() => self.queue_scripts(cx, input),
            State::Copying if self.next_slice_at(hold).is_some_and(|at| at <= now) => {
                self.copy.step(now, self.attempt.rate, &mut cx.keyspace, &mut self.queue);
            }
            // MIGRATE deletes its keys when it ends, and that must still reach the target.
            State::CaughtUp if input.is_migrate_running => self.state = State::Streaming { rounds: 0 },
            State::CaughtUp if hold == Some(HoldPoint::Streaming) => {
                self.state = State::Streaming { rounds: 0 }
            }
            State::CaughtUp => {
                self.state =
                    State::Committing { batch: input.commits.last_write(), deadline: now + COMMIT_TIMEOUT };
                self.is_frozen = true;
                self.last_progress_at = now;
            }
            State::Confirmed if hold != Some(HoldPoint::Sealed) => self.state = State::Sealed,
            _ => {}
        }
        if matches!(self.state, State::Copying) && self.copy.is_complete() && hold != Some(HoldPoint::Copying)
        {
            self.state = State::Streaming { rounds: 0 };
        }
        self.check_commit(input.commits, now);
        self.queue_barrier(cx, input, hold);
        if !self.is_transferring() {
            self.close(cx);
        } else if !matches!(self.state, State::Connecting { .. }) {
            self.send_chunks(cx, now);
        }
        self.is_throttled = self.queue.must_throttle();
    }

    fn check_commit(&mut self, commits: &Commits, now: Instant) {
        let State::Committing { batch, deadline } = self.state else { return };
        if !commits.is_active() || commits.is_committed(batch) {
            (self.state, self.last_progress_at) = (State::Frozen, now);
        } else if now >= deadline || commits.is_refusing() {
            self.fail(Failure::transient("the source cannot commit its last writes; check its replicas"));
        }
    }

    pub(super) fn awaits_commit(&self) -> bool {
        matches!(self.state, State::Committing { .. })
    }

    fn check_timeout(&mut self, now: Instant) {
        let gap = now.since(std::mem::replace(&mut self.last_step_at, now));
        if gap > STEP_GAP_MAX {
            self.last_progress_at = (self.last_progress_at + gap).min(now);
        }
        let timeout = match self.is_frozen {
            true => (FROZEN_TIMEOUT + self.round_trip * FROZEN_ROUND_TRIPS).min(PROGRESS_TIMEOUT),
            false => PROGRESS_TIMEOUT,
        };
        if self.is_transferring() && now.since(self.last_progress_at) > timeout {
            let mut reason =
                format!("the target {} made no progress for {} ms", self.target, timeout.as_millis());
            if !self.target_waits_for.is_empty() {
                reason += &format!(": it is waiting for {}", self.target_waits_for);
            }
            self.fail(Failure::transient(reason));
        }
    }

    fn send_handshake(
        &mut self,
        cx: &mut Context,
        link_ids: &mut LinkIds,
        now: Instant,
        hold: Option<HoldPoint>,
    ) {
        if hold == Some(HoldPoint::Connecting) {
            self.state = State::Connecting { send_at: Some(now + HEARTBEAT_PERIOD) };
            self.last_progress_at = now;
            return;
        }
        let link = *self.link.get_or_insert_with(|| {
            let link = link_ids.next();
            cx.actions.push(Action::Link(LinkAction::Open { link, address: self.target.clone() }));
            self.estimated_bytes = estimate::slot_bytes(&cx.keyspace, &self.attempt.slots);
            link
        });
        let bytes = protocol::import_request(
            &self.cluster_id,
            self.attempt.attempt,
            self.keys_total,
            self.estimated_bytes,
        );
        cx.actions.push(Action::Link(LinkAction::Send { link, bytes }));
        self.state = State::Connecting { send_at: None };
        self.last_sent_at = now;
    }

    /// Libraries go first, so that a conflict ends the attempt before any key is copied.
    fn queue_scripts(&mut self, cx: &Context, input: &mut ExportInput<'_, '_>) {
        self.queue_libraries(input);
        let (mut bytes, mut next) = (0, State::Copying);
        for (digest, text, is_evictable) in &mut input.scripts {
            bytes += self.queue.push_script(text, is_evictable);
            if bytes >= CHUNK_BYTES {
                next = State::Scripts { after: digest.to_owned() };
                break;
            }
        }
        if matches!(next, State::Copying) {
            let order = StateRecord::ScanOrder(cx.keyspace.scan_order().without_seed());
            self.queue.push_script(&[protocol::RECORD_PREFIX, &order.encode()].concat(), false);
        }
        self.state = next;
    }

    fn queue_libraries(&mut self, input: &mut ExportInput<'_, '_>) {
        if std::mem::take(&mut self.must_send_libraries) {
            for text in &mut input.libraries {
                self.queue.push_command(&[&b"FUNCTION"[..], b"LOAD", text]);
            }
        }
    }

    fn queue_barrier(&mut self, cx: &Context, input: &mut ExportInput<'_, '_>, hold: Option<HoldPoint>) {
        match self.state {
            _ if self.barrier.is_some() => return,
            State::Streaming { .. } if hold != Some(HoldPoint::Streaming) && !input.is_migrate_running => {
                self.queue_libraries(input);
                self.queue.push_command(&[BARRIER]);
            }
            State::Frozen if hold != Some(HoldPoint::Frozen) => {
                self.queue_libraries(input);
                let counts = self.attempt.slots.iter().map(|slot| cx.keyspace.slot_len(slot).to_string());
                self.queue.push_command(&std::iter::once(SEAL.to_owned()).chain(counts).collect::<Vec<_>>());
            }
            _ => return,
        }
        self.barrier = Some(self.queue.end());
    }

    fn send_chunks(&mut self, cx: &mut Context, now: Instant) {
        let Some(link) = self.link else { return };
        let mut send = |chunk: &[u8]| {
            let bytes = cx.buffers.buffer(BufferKind::SlotMove, protocol::data_request(chunk)).freeze();
            cx.actions.push(Action::Link(LinkAction::Send { link, bytes }));
        };
        while let Some(chunk) = self.queue.pop_chunk() {
            send(&chunk);
            self.last_sent_at = now;
        }
        if now >= self.last_sent_at + HEARTBEAT_PERIOD {
            send(&[]);
            self.last_sent_at = now;
        }
    }

    /// Releases the link and the keyspace's slot copy.
    pub(super) fn close(&mut self, cx: &mut Context) {
        self.copy.close(&mut cx.keyspace);
        self.queue.discard();
        if let Some(link) = self.link.take() {
            cx.actions.push(Action::Link(LinkAction::Close { link }));
        }
    }

    fn next_slice_at(&self, hold: Option<HoldPoint>) -> Option<Instant> {
        let is_held = hold == Some(HoldPoint::Copying)
            && (self.copy.keys_copied() * 2 >= self.keys_total || self.copy.is_complete());
        (!is_held && self.queue.has_room_for_copy()).then(|| self.copy.next_slice_at())
    }

    /// Whether forwarded writes or a failure need a step now. Smaller writes wait for the next one, because a
    /// wakeup after every batch would slow the clients.
    pub(super) fn needs_step(&self) -> bool {
        let is_ending = !self.is_transferring() && self.link.is_some();
        is_ending || self.queue.has_full_chunk_to_send() || self.queue.must_throttle() != self.is_throttled
    }

    pub(super) fn next_wakeup(&self, now: Instant, hold: Option<HoldPoint>) -> Option<Instant> {
        let work_at = match self.state {
            State::Confirmed if hold != Some(HoldPoint::Sealed) => return Some(now),
            State::Confirmed | State::Sealed | State::Failed(_) => return None,
            State::Connecting { send_at } => send_at,
            State::Scripts { .. } => self.queue.has_room_for_copy().then_some(now),
            State::Copying => self.next_slice_at(hold),
            State::CaughtUp => Some(now),
            State::Committing { .. } => Some(self.last_step_at + COMMIT_POLL_PERIOD),
            State::Streaming { .. } | State::Frozen => None,
        };
        let timers_at = self.last_step_at + HEARTBEAT_PERIOD / 2;
        Some(work_at.map_or(timers_at, |at| at.min(timers_at)))
    }
}

fn invalid_response() -> Failure {
    Failure::transient("the target sent an invalid response")
}
