//! Errors with which a running data server closes every new connection.

use crate::base::resp::RedisError;
use std::fmt;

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
