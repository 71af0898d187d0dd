//! The results of connecting and logging in to a data server, as a link reports them to the core that uses it.

use super::RedisError;
use crate::base::model::TlsFault;
use std::fmt;

/// A request number, unique within one process.
pub(crate) type RequestId = u64;

/// Why a link is down. Failure detection depends on the kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkError {
    /// The host answered that nothing listens there.
    Refused,
    /// An established connection was closed or reset by the other side.
    Reset,
    /// No answer to the connection attempt within its deadline.
    Timeout,
    /// No route, unknown host name, or another local error.
    Unreachable,
    /// The server requires a password that is not configured, or rejected ours.
    AuthRefused,
    /// The server is reachable, but the TLS handshake failed.
    Tls(TlsFault),
    /// The server sent invalid RESP.
    Malformed,
    /// The server answered with an error and closed the connection.
    Rejected(Rejection),
}

/// The server's answer to a login on a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginResult {
    /// Accepted without a password for the default user: as another user, or without credentials.
    Accepted,
    /// Accepted with the default user's password, which the server requires.
    PasswordRequired,
    /// Accepted, but the default user has no password although the sentinel has one for it.
    NoPassword,
    CredentialsRefused,
    Rejected(Rejection),
    /// The TLS handshake failed.
    Tls(TlsFault),
    /// Consecutive connections failed or got no answer.
    Unanswered,
}

impl LoginResult {
    pub(crate) fn is_accepted(self) -> bool {
        matches!(self, LoginResult::Accepted | LoginResult::PasswordRequired | LoginResult::NoPassword)
    }
}

/// Why a server rejects new connections. It still serves existing clients, so no failover is justified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    MaxClients,
    ProtectedMode,
}

impl Rejection {
    /// Recognises the text of an error reply.
    pub(crate) fn of(error: &str) -> Option<Self> {
        match RedisError::of(error) {
            RedisError::MaxClients => Some(Rejection::MaxClients),
            RedisError::Denied => Some(Rejection::ProtectedMode),
            _ => None,
        }
    }

    /// The reason and the remedy.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Rejection::MaxClients => {
                "max number of clients reached; close idle connections or raise maxclients"
            }
            Rejection::ProtectedMode => {
                "protected mode denies connections from other hosts; set a password there, or protected-mode no"
            }
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.sentence())
    }
}
