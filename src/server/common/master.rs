//! Arguments that describe a new master in REPLICAOF and in the sentinels' orders.
//!
//! A host is an IP address or a name without spaces or separators. Redis accepts any text, which can inject lines
//! into INFO.

use crate::base::model::{Address, Offset, ReplId};
use crate::data::commands::CommandError;

/// The replication ID and offset at which another master continued this server's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fork {
    pub history: ReplId,
    pub offset: Offset,
}

/// The host argument of REPLICAOF and VEDETTE FOLLOW.
pub(crate) fn master_host(arg: &[u8]) -> Result<&str, CommandError> {
    let host = std::str::from_utf8(arg).ok().filter(|host| Address::is_valid_host(host));
    host.ok_or_else(|| {
        "ERR Invalid master host: expected a host name or an IP address, without port or brackets".into()
    })
}
