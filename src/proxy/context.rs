//! What the components of one client share, and where its links leave their results.

use super::commands::ConnectionState;
use super::ordering::SendLimits;
use super::replies::{ReplyQueue, Sequence};
use super::request::{Generation, Request};
use super::subscriptions::{LinkInfo, Pushes};
use super::{Action, CloseReason, Counter, Shared, Topology};
use crate::base::resp::proxy::SessionToken;
use crate::base::stdx::time::{Duration, Instant};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

/// Even a healthy master needs time for a handshake.
pub(super) const WAIT_MIN: Duration = Duration::from_millis(100);
const IDLE_PAUSE_MS: Range<u64> = 100..3000;

pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) peer: SocketAddr,
    pub(super) now: Instant,
    /// The topology by which requests are routed. Links may already use the masters of a newer one.
    pub(super) topology: Arc<Topology>,
    /// Replaced on a change, so that a link compares only pointers.
    pub(super) state: Arc<ConnectionState>,
    /// Whether the servers require a login. `None` until one has answered.
    pub(super) requires_login: Option<bool>,
    pub(super) replies: ReplyQueue,
    pub(super) pushes: Pushes,
    /// The request that `pushes` is executing.
    pub(super) push_request: Option<Sequence>,
    /// The earliest time from which `--wait` counts for `pushes`.
    pub(super) pushes_wait_from: Instant,
    /// In a cluster, the servers leave their `timeout` to the proxy.
    pub(super) idle_timeout: Option<Duration>,
    /// A link reads no further frame until the client has taken this.
    pub(super) inspected: Option<InspectedReply>,
    pub(super) parts: Vec<PartReply>,
    pub(super) actions: VecDeque<Action>,
    /// A link has answered or taken back requests on its own, which may let other components continue.
    pub(super) needs_another_pass: bool,
    /// A maintenance notification may be due. Without this, the request path does not look for one.
    pub(super) may_need_notification: bool,
    /// For the link that is being polled.
    pub(super) send_limits: SendLimits,
    /// The client has sent more than was handed to the links.
    pub(super) has_undispatched_input: bool,
    /// Why no master could serve the client, if it is closed for that.
    pub(super) timeout_cause: Option<Box<str>>,
    seed: [u8; 16],
    last_id: u64,
}

pub(super) struct InspectedReply {
    pub(super) request: Request,
    pub(super) reply: Vec<u8>,
    pub(super) shard: usize,
    pub(super) source: Source,
}

pub(super) struct PartReply {
    pub(super) part: u32,
    pub(super) reply: Vec<u8>,
    pub(super) shard: usize,
    pub(super) source: Source,
}

/// Where a reply comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The link's current connection ran the request.
    Connection(Generation),
    /// An earlier connection ran the request.
    Record,
    /// The request did not run.
    Proxy,
}

impl Context {
    pub(super) fn new(
        shared: Arc<Shared>,
        peer: SocketAddr,
        seed: [u8; 16],
        topology: Arc<Topology>,
        now: Instant,
    ) -> Self {
        Context {
            shared,
            peer,
            now,
            topology,
            state: Arc::default(),
            requires_login: None,
            replies: ReplyQueue::default(),
            pushes: Pushes::new(derive_secret(&seed, 0)),
            push_request: None,
            pushes_wait_from: now,
            idle_timeout: None,
            inspected: None,
            parts: Vec::new(),
            actions: VecDeque::new(),
            needs_another_pass: false,
            may_need_notification: false,
            send_limits: SendLimits::up_to(Sequence::MAX),
            has_undispatched_input: false,
            timeout_cause: None,
            seed,
            last_id: 0,
        }
    }

    pub(super) fn wait(&self) -> Duration {
        self.shared.settings.wait.max(WAIT_MIN)
    }

    /// How long a link without work waits before it reconnects. It differs between clients, so that thousands of idle
    /// ones do not delay the busy ones at a new master.
    pub(super) fn idle_pause(&self) -> Duration {
        let Range { start, end } = IDLE_PAUSE_MS;
        Duration::from_millis(start + derive_secret(&self.seed, u64::MAX) as u64 % (end - start))
    }

    pub(super) fn set_idle_timeout(&mut self, seconds: Option<u64>) {
        self.idle_timeout =
            seconds.filter(|it| (1..=u64::from(u32::MAX)).contains(it)).map(Duration::from_secs);
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn next_session_token(&mut self) -> SessionToken {
        let id = self.next_id();
        SessionToken(derive_secret(&self.seed, id))
    }

    /// Whether the client is known to need a login that it has not given.
    pub(super) fn lacks_login(&self) -> bool {
        self.requires_login == Some(true) && !self.state.has_login()
    }

    pub(super) fn link_info(&self, shard: usize) -> LinkInfo<'_> {
        LinkInfo { topology: &self.topology, shard, protocol: self.state.protocol() }
    }

    /// Calls `pushes` for a shard's link, and delivers the messages that it writes.
    #[inline]
    pub(super) fn with_pushes<T>(
        &mut self,
        shard: usize,
        call: impl FnOnce(&mut Pushes, LinkInfo<'_>, &mut Vec<u8>) -> T,
    ) -> T {
        let info = LinkInfo { topology: &self.topology, shard, protocol: self.state.protocol() };
        let mut messages = Vec::new();
        let result = call(&mut self.pushes, info, &mut messages);
        if !messages.is_empty() {
            self.replies.push_message(&messages);
        }
        result
    }

    pub(super) fn answer_push_request(&mut self, reply: &[u8]) {
        let Some(sequence) = self.push_request.take() else { return };
        // Confirmations of subscriptions are messages, which CLIENT REPLY does not suppress.
        if matches!(reply.first(), Some(b'*' | b'>')) {
            self.replies.unmute_next();
        }
        self.replies.complete(sequence, reply);
    }

    /// Returns the reason for closing a client whose request has waited for `--wait`.
    pub(super) fn close_after_timeout(&mut self, cause: &str) -> CloseReason {
        self.shared.add(Counter::WaitTimeouts, 1);
        self.timeout_cause = Some(cause.into());
        CloseReason::StateLost
    }

    /// The reply to a request that has waited for `--wait`.
    pub(super) fn timeout_reply(&self, cause: &str) -> Vec<u8> {
        self.shared.add(Counter::WaitTimeouts, 1);
        format!("-MASTERDOWN the proxy cannot reach a master, so the request was not executed: {cause}\r\n")
            .into()
    }
}

/// One secret reveals nothing about the client's others.
fn derive_secret(seed: &[u8; 16], id: u64) -> u128 {
    let digest = Sha256::new().chain_update(seed).chain_update(id.to_le_bytes()).finalize();
    digest.iter().take(16).fold(0, |secret, &byte| secret << 8 | u128::from(byte))
}
