//! The state that begins and ends with one server connection.

use crate::base::model::Address;
use crate::base::resp::proxy::SessionToken;
use crate::base::stdx::time::Instant;
use crate::proxy::buffer::OutputBuffer;
use crate::proxy::commands::{ConnectionState, LinkScripts, SettingCounts};
use crate::proxy::context::Context;
use crate::proxy::framing::ReplyFramer;
use crate::proxy::replies::Sequence;
use crate::proxy::request::{Generation, Request};
use crate::proxy::subscriptions::LinkPushes;
use crate::proxy::{CloseReason, LinkId};
use std::sync::Arc;

/// The client's requests are sent only in `Ready`. Counts are of the replies that are still to come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Disconnected,
    Connecting,
    Attaching,
    /// Asks a plain server whether it requires a login.
    Probing,
    LoggingIn(usize),
    /// Asks a plain server that has refused a request whether it is still a master.
    CheckingRole,
    /// RESUME or REJOIN is to be sent, after any pause.
    Unresumed,
    Resuming,
    /// Receives stored replies.
    Recovering(usize),
    /// Applies the client's settings.
    Restoring(SettingCounts),
    Opening(SessionToken),
    /// Asks a plain server what `$` means in the next XREAD.
    ResolvingIds(usize),
    /// Asks a plain server whether it accepts writes, before this script is sent again.
    CheckingWrites(Sequence),
    Ready,
}

pub(super) struct Connection {
    pub(super) id: LinkId,
    pub(super) address: Option<Address>,
    pub(super) stage: Stage,
    pub(super) started_at: Instant,
    pub(super) generation: Generation,
    pub(super) output: OutputBuffer,
    /// Received bytes that have not been processed.
    pub(super) input: Vec<u8>,
    /// A degraded plain server's replies to the refused requests, or to the first of them.
    pub(super) refused_replies: Vec<u8>,
    pub(super) framer: ReplyFramer,
    /// The client's state as the server has it, or will have it after the handshake.
    pub(super) state: Arc<ConnectionState>,
    pub(super) pushes: LinkPushes,
    pub(super) scripts: LinkScripts,
    /// `Some` once the IDs for the next XREAD were requested.
    pub(super) id_replies: Option<Vec<Vec<u8>>>,
    /// When the unanswered blocking command was sent.
    pub(super) blocked_at: Option<Instant>,
    /// The proxy ends its output, so that the server drops the blocked command. The client is then closed for
    /// this reason.
    pub(super) cancellation: Option<CloseReason>,
    /// When the topology named another master.
    pub(super) replaced_at: Option<Instant>,
    /// Large replies were arriving when the master was replaced.
    pub(super) has_backlog: bool,
    /// No failover is expected for the master that is down, and it has not accepted this connection since.
    pub(super) is_suspect: bool,
    pub(super) is_loopback: bool,
    pub(super) is_attached: bool,
    /// Requests follow ATTACH without waiting for its reply.
    pub(super) is_attach_pipelined: bool,
    pub(super) awaits_attach: bool,
    /// The REJOIN of a spare session is unanswered.
    pub(super) awaits_spare: bool,
    /// The server numbers this connection's requests for the link's session.
    pub(super) has_session: bool,
    pub(super) has_watch: bool,
    pub(super) is_monitor: bool,
    /// `@W` announced the next reply.
    pub(super) is_reply_recorded: bool,
    /// `@N` announced the next refusal.
    pub(super) allows_unrecorded: bool,
    /// Messages up to this request are published without completion records.
    pub(super) last_unrecorded: Option<Sequence>,
    /// The client has been sent part of the next reply.
    pub(super) is_streaming: bool,
    /// The last reply reported a protocol error, so a close that follows is deliberate.
    pub(super) has_protocol_error: bool,
}

impl Connection {
    pub(super) fn new(cx: &mut Context) -> Self {
        let id = cx.next_id();
        Connection {
            id: LinkId(id),
            address: None,
            stage: Stage::Disconnected,
            started_at: cx.now,
            generation: Generation(id),
            output: OutputBuffer::default(),
            input: Vec::new(),
            refused_replies: Vec::new(),
            framer: ReplyFramer::default(),
            state: cx.state.clone(),
            pushes: LinkPushes::default(),
            scripts: LinkScripts::default(),
            id_replies: None,
            blocked_at: None,
            cancellation: None,
            replaced_at: None,
            has_backlog: false,
            is_suspect: false,
            is_loopback: false,
            is_attached: false,
            is_attach_pipelined: false,
            awaits_attach: false,
            awaits_spare: false,
            has_session: false,
            has_watch: false,
            is_monitor: false,
            is_reply_recorded: false,
            allows_unrecorded: false,
            last_unrecorded: None,
            is_streaming: false,
            has_protocol_error: false,
        }
    }

    #[inline]
    pub(super) fn skips_record(&self, request: &Request) -> bool {
        self.last_unrecorded.is_some_and(|last| request.sequence <= last) && request.is_message()
    }

    /// The server discards the connection's WATCH and MULTI.
    pub(super) fn end_generation(&mut self, cx: &mut Context) {
        self.generation = Generation(cx.next_id());
        self.has_watch = false;
        self.scripts = LinkScripts::default();
    }
}
