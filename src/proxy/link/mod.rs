//! One client's link to one shard. It outlives its server connections and follows the shard's master.
//!
//! A sent request leaves the link only with its reply, or with proof that it had no effect: it is a read, the
//! server refused it, or the resumed session has no record of it.

mod connection;
mod handshake;
mod impaired;
mod outage;
mod queue;
mod receive;
mod recovery;
mod scans;
mod send;
mod table;
mod timeouts;

use super::commands::SettingCounts;
use super::context::Context;
use super::masters::MasterId;
use super::replies::Sequence;
use super::request::{Effect, Request};
use super::session::Session;
use super::topology::Downtime;
use super::{CloseReason, LinkId, Outcome, Topology};
use crate::base::model::Address;
use crate::base::resp::proxy::Request as Command;
use crate::base::stdx::time::Instant;
use connection::{Connection, Stage};
use outage::Outage;
use queue::RequestQueue;
use scans::PlainScans;

const DISCARD: &[u8] = b"*1\r\n$7\r\nDISCARD\r\n";

pub(super) struct Link {
    name: String,
    /// The index in the context's topology.
    shard: usize,
    master: Option<Address>,
    epoch: u64,
    /// Since when the sentinels have reported the master as down.
    down_since: Option<Instant>,
    downtime: Option<Downtime>,
    /// The shard has run a write of the client.
    has_written: bool,
    /// The command and reply of the last successful WAIT or WAITAOF, unless the client has written since.
    last_wait: Option<(&'static str, Box<[u8]>)>,
    /// The epoch in which the session was last opened or resumed.
    session_epoch: u64,
    /// The epoch in which a request was last sent.
    sent_epoch: u64,
    connection: Connection,
    session: Option<Session>,
    queue: RequestQueue,
    outage: Outage,
    scans: PlainScans,
    /// The last failure or change of master.
    interrupted_at: Option<Instant>,
    writes: UnconfirmedWrites,
    /// Closes the client if the server still rejects its login or settings after `--wait`.
    rejection: Option<CloseReason>,
    /// Connections that a server has accepted.
    connection_count: u32,
    /// The server and client ID of the last attached connection.
    last_attached: Option<(Address, u64)>,
    /// The plain server that last refused a request.
    refused_by: Option<Address>,
    deadline: Option<Instant>,
}

/// The client's writes since its last successful WAIT.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum UnconfirmedWrites {
    None,
    OnMaster,
    /// They went over an earlier connection, and no session shows that the master has them.
    Unknown,
}

impl Link {
    pub(super) fn new(cx: &mut Context, shard: usize) -> Self {
        let connection = Connection::new(cx);
        let listed = &cx.topology.shards()[shard];
        Link {
            name: listed.name.clone(),
            shard,
            master: listed.master.clone(),
            epoch: listed.epoch,
            down_since: cx.topology.is_master_down(&listed.name).then_some(cx.now),
            downtime: cx.topology.downtime(&listed.name),
            has_written: false,
            last_wait: None,
            session_epoch: listed.epoch,
            sent_epoch: listed.epoch,
            connection,
            session: None,
            queue: RequestQueue::default(),
            outage: Outage::default(),
            scans: PlainScans::new(listed.epoch),
            interrupted_at: None,
            writes: UnconfirmedWrites::None,
            rejection: None,
            connection_count: 0,
            last_attached: None,
            refused_by: None,
            deadline: None,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn id(&self) -> LinkId {
        self.connection.id
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn output(&self) -> &[u8] {
        self.connection.output.front()
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.connection.output.consume(count);
    }

    pub(super) fn input_bytes(&self) -> usize {
        self.connection.input.len() + self.connection.refused_replies.len()
    }

    pub(super) fn oldest_request(&self) -> Option<&Request> {
        self.queue.oldest()
    }

    /// All unanswered requests, oldest first.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        self.queue.iter()
    }

    /// Whether the server may be holding a write until the proxy has read the replies before it.
    pub(super) fn may_delay_write(&self) -> bool {
        self.connection.is_attached && self.queue.sent().any(|request| request.effect == Effect::Recorded)
    }

    pub(super) fn is_connected(&self) -> bool {
        !matches!(self.connection.stage, Stage::Disconnected | Stage::Connecting)
    }

    /// Whether the server can send only the short replies of a handshake.
    pub(super) fn is_in_handshake(&self) -> bool {
        !matches!(self.connection.stage, Stage::Ready | Stage::Recovering(_))
            && !self.connection.pushes.is_used()
    }

    /// Whether requests are waiting for a master, or have had to.
    pub(super) fn is_delayed(&self) -> bool {
        self.is_interrupted() || (self.queue.oldest().is_some() && !self.is_connected())
    }

    /// Whether requests have met a failure, a refusal or a change of master.
    pub(super) fn is_interrupted(&self) -> bool {
        self.queue.oldest().is_some_and(|request| {
            self.interrupted_at > Some(request.received_at)
                || self.outage.cause().is_some()
                || self.down_since.is_some()
        })
    }

    pub(super) fn is_monitor(&self) -> bool {
        self.connection.is_monitor
    }

    pub(super) fn blocked_at(&self) -> Option<Instant> {
        self.connection.blocked_at
    }

    /// A server that reads the end of a connection drops its blocked command, but still sends a reply that it has.
    pub(super) fn cancel_blocked(&mut self, reason: CloseReason) {
        self.connection.cancellation = self.connection.blocked_at.map(|_| reason);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.connection.cancellation.is_some()
    }

    pub(super) fn is_master_replaced(&self) -> bool {
        self.connection.replaced_at.is_some()
    }

    pub(super) fn has_written(&self) -> bool {
        self.has_written
    }

    /// The first write that this link cannot send now.
    #[inline]
    pub(super) fn waiting_write(&self, now: Instant) -> Option<Sequence> {
        let connection = &self.connection;
        let can_write = connection.stage == Stage::Ready
            && (connection.has_session || !connection.is_attached)
            && connection.replaced_at.is_none()
            && self.outage.paused_until(now).is_none();
        if can_write { None } else { self.queue.first_unsent_write().map(|request| request.sequence) }
    }

    fn master_id(&self) -> Option<MasterId> {
        self.connection.address.clone().zip(Some(self.epoch))
    }

    #[inline]
    pub(super) fn push(&mut self, request: Request) {
        self.queue.push(request);
    }

    /// Takes the master from the newest topology. A shard that has left keeps its last one, which may have records.
    pub(super) fn follow(&mut self, now: Instant, topology: &Topology) {
        let Some(shard) = topology.position(&self.name).map(|index| &topology.shards()[index]) else {
            return;
        };
        if (&self.master, self.epoch) != (&shard.master, shard.epoch) {
            (self.master, self.epoch) = (shard.master.clone(), shard.epoch);
            self.interrupted_at = Some(now);
            self.down_since = None;
            self.outage.retry_at_once();
        }
        self.down_since = topology.is_master_down(&self.name).then(|| self.down_since.unwrap_or(now));
        let before = std::mem::replace(&mut self.downtime, topology.downtime(&self.name));
        self.connection.is_suspect =
            self.downtime > Some(Downtime::Recent) && (self.connection.is_suspect || self.downtime > before);
        if let (Some(master), Some(address)) = (&self.master, &self.connection.address) {
            // Only a resume shows whether a restarted master has lost writes, whose slots may move away.
            let must_resume = topology.is_cluster()
                && self.connection.has_session
                && self.session_epoch != self.epoch
                && self.session.as_ref().is_some_and(Session::has_async_write);
            self.connection.replaced_at =
                (master != address || must_resume).then(|| self.connection.replaced_at.unwrap_or(now));
        }
    }

    /// Whether routing by `next` can neither reorder this link's requests nor hide a lost write.
    pub(super) fn allows_rerouting(&mut self, cx: &mut Context, next: &Topology) -> bool {
        let stays = |request: &Request| request.route.stays_on(&self.name, next);
        let is_unresumed =
            self.session.is_some() && (!self.connection.has_session || self.connection.replaced_at.is_some());
        if cx.shared.settings.bugs.resolves_at_new_owner && is_unresumed && !self.queue.sent().all(stays) {
            self.queue.take_back(cx, 0);
        }
        let may_have_lost_write = is_unresumed
            && self.session.as_ref().is_some_and(Session::has_async_write)
            && next.position(&self.name).is_some_and(|index| {
                !cx.topology.shards()[self.shard].slots.is_subset(&next.shards()[index].slots)
            })
            && !self.outage.has_lasted(cx.now, cx.wait());
        // A blocking command is the client's only request, and may never end.
        self.queue.sent().all(|request| request.may_block() && stays(request))
            && self.queue.refused().is_empty()
            && !may_have_lost_write
    }

    pub(super) fn pop_unsent(&mut self) -> Option<Request> {
        self.queue.pop_unsent()
    }

    /// The MULTI of the open transaction.
    pub(super) fn transaction_start(&self) -> Option<&Request> {
        self.queue.transaction_start()
    }

    pub(super) fn set_shard(&mut self, shard: usize) {
        self.shard = shard;
        self.outage.retry_at_once();
    }

    /// Ends the open transaction on this link, and returns the requests that open it again.
    pub(super) fn take_transaction(&mut self, cx: &mut Context) -> Vec<Request> {
        if self.queue.is_in_multi(self.connection.generation) {
            self.connection.output.tail().extend_from_slice(DISCARD);
            self.connection.end_generation(cx);
            self.connection.stage = Stage::Restoring(SettingCounts { required: 1, labels: 0 });
        }
        self.queue.take_transaction()
    }

    /// The current connection ran the request that led to the client's present state.
    pub(super) fn note_state_applied(&mut self, cx: &mut Context, is_reset: bool) {
        self.connection.state = cx.state.clone();
        if is_reset {
            self.connection.is_monitor = false;
            self.connection.end_generation(cx);
            cx.pushes.on_reset(&mut self.connection.pushes);
        }
    }

    /// Subscriptions and tracking do not survive RESET or a change of protocol on another link.
    pub(super) fn restart_pushes(&mut self, cx: &mut Context) -> Outcome {
        if self.connection.pushes.is_used() { self.disconnect(cx) } else { Ok(()) }
    }

    /// A session belongs to one user.
    pub(super) fn on_user_changed(&mut self, cx: &mut Context) -> Outcome {
        self.end_session();
        if self.connection.stage == Stage::Ready { Ok(()) } else { self.disconnect(cx) }
    }

    /// Call it when the client is closed. While clients connect often, the next one can use the session.
    pub(super) fn release_session(&mut self, cx: &Context, reason: CloseReason) {
        let connection = &self.connection;
        if reason == CloseReason::ClientLeft
            && connection.is_attach_pipelined
            && connection.stage == Stage::Ready
            && !connection.pushes.is_waiting()
            && self.queue.is_empty()
            && let Some((master, spare)) =
                self.master_id().zip(self.session.take().and_then(Session::into_spare))
            && cx.shared.masters.put_spare(&master, cx.state.logged_in_user(), spare, cx.now)
        {
            return;
        }
        self.end_session();
    }

    fn end_session(&mut self) {
        self.session = None;
        if std::mem::take(&mut self.connection.has_session)
            || matches!(self.connection.stage, Stage::Opening(_))
        {
            Command::End.encode(self.connection.output.tail());
        }
    }

    /// Frees spare capacity here, and the stored replies on the server.
    pub(super) fn release_memory(&mut self) {
        self.queue.release_memory();
        self.connection.output.release_memory();
        if self.connection.input.is_empty() {
            self.connection.input = Vec::new();
        }
        if let Some(session) = self.session.as_mut().filter(|_| self.connection.has_session) {
            session.write_ack(self.connection.output.tail());
        }
    }

    /// Whether `at` has passed. If not, the link is polled again at that time.
    fn is_due(&mut self, now: Instant, at: Instant) -> bool {
        if now < at {
            self.wake_at(at);
        }
        now >= at
    }

    fn wake_at(&mut self, at: Instant) {
        self.deadline = Some(self.deadline.map_or(at, |deadline| deadline.min(at)));
    }
}
