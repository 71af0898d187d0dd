//! Why the proxy closes a client's connection.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CloseReason {
    ClientLeft,
    Drained,
    ProtocolError,
    Killed,
    Denied,
    LoginRefused,
    OutcomeUnknown,
    WriteLost,
    ReplyLost,
    MessagesLost,
    StateLost,
    BadReply,
    BufferLimit,
    RepeatLimit,
}

impl CloseReason {
    pub(crate) const ALL: [Self; 14] = [
        Self::ClientLeft,
        Self::Drained,
        Self::ProtocolError,
        Self::Killed,
        Self::Denied,
        Self::LoginRefused,
        Self::OutcomeUnknown,
        Self::WriteLost,
        Self::ReplyLost,
        Self::MessagesLost,
        Self::StateLost,
        Self::BadReply,
        Self::BufferLimit,
        Self::RepeatLimit,
    ];

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::ClientLeft => "client_left",
            Self::Drained => "drained",
            Self::ProtocolError => "protocol_error",
            Self::Killed => "killed",
            Self::Denied => "denied",
            Self::LoginRefused => "login_refused",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::WriteLost => "write_lost",
            Self::ReplyLost => "reply_lost",
            Self::MessagesLost => "messages_lost",
            Self::StateLost => "state_lost",
            Self::BadReply => "bad_reply",
            Self::BufferLimit => "buffer_limit",
            Self::RepeatLimit => "repeat_limit",
        }
    }

    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::ClientLeft => "the client closed its connection",
            Self::Drained => "the proxy is stopping",
            Self::ProtocolError => "the client sent a malformed or oversized request",
            Self::Killed => "the server disconnected the client on purpose",
            Self::Denied => "protected mode or maxclients does not admit the client",
            Self::LoginRefused => "the master no longer accepts the client's login",
            Self::OutcomeUnknown => "the proxy could not learn whether a request was executed",
            Self::WriteLost => "the master may lack a write that was acknowledged to the client",
            Self::ReplyLost => "a reply was interrupted and was too large to recover",
            Self::MessagesLost => "the subscriber may have missed messages",
            Self::StateLost => "no master was usable in time, or it did not accept the connection's state",
            Self::BadReply => "the server sent a malformed or unexpected reply",
            Self::BufferLimit => "the client's requests or replies exceed the proxy's buffers",
            Self::RepeatLimit => {
                "several masters or links in a row failed during its request, which may be the cause"
            }
        }
    }

    /// Whether a direct connection to a healthy server could have ended in the same way.
    pub(crate) fn is_normal(self) -> bool {
        matches!(self, Self::ClientLeft | Self::Drained | Self::ProtocolError | Self::Killed)
    }
}
