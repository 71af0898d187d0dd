//! The messages of a slot move. docs/internals/formats.md describes the exchange.
//!
//! The source sends a stream of RESP commands, cut into chunks that travel as `REPLCONF` arguments. Routing, ACL
//! key rules and request size limits therefore never see the commands, and the target can answer while it is
//! not allowed to apply them.

use crate::base::model::GroupId;
use crate::base::resp::{Protocol, Reply, Writer, encode};
use bytes::Bytes;

/// `REPLCONF vedette-import <cluster-id> <attempt> <keys> <estimated-bytes>`
pub(super) const IMPORT: &str = "vedette-import";
/// `REPLCONF vedette-import-data <chunk>`. An empty chunk is a heartbeat.
pub(super) const IMPORT_DATA: &str = "vedette-import-data";
/// In the stream: asks for `Response::Synced` once everything before it is replicated.
pub(super) const BARRIER: &str = "BARRIER";
/// Ends the stream, with the key count of each slot: asks for `Response::Sealed`.
pub(super) const SEAL: &str = "SEAL";
/// What a target waits for while it saves the keys. It then times the wait itself.
pub(super) const SAVING: &str = "its snapshot";
/// Like `SAVING`, while the keys travel to a standby site.
pub(super) const REPLICATING: &str = "its replicas outside the sync set";
/// In the stream, only after these two: has no effect, but the sentinels see the growing byte count as progress.
pub(super) const KEEPALIVE: &str = "PING";
/// In the stream, `SCRIPT LOAD` of this text says that the next script came from EVAL.
pub(super) const EVICTABLE_SCRIPT: &[u8] = b"-- vedette: the next script is evictable";
/// In the stream, `SCRIPT LOAD` of this prefix and a state record of one line.
pub(super) const RECORD_PREFIX: &[u8] = b"--record ";
/// `REPLCONF vedette-stored-layout CLUSTER <cluster-id>`: asks for the layout version in the slot map file.
pub(super) const STORED_LAYOUT: &str = "vedette-stored-layout";

/// Far below the smallest `proto-max-bulk-len`.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// Stream bytes that may be sent before the target has reported them as consumed.
pub(super) const WINDOW_BYTES: usize = 2 << 20;
pub(super) const RESPONSE_BYTES_MAX: usize = 16 * 1024;
/// Reasons appear in logs, events and `INFO`, and may quote a user's script.
const REASON_CHARS_MAX: usize = 400;

pub(super) fn import_request(cluster: &GroupId, attempt: u64, keys: u64, bytes: u64) -> Bytes {
    let (cluster, [attempt, keys, bytes]) =
        (cluster.to_string(), [attempt, keys, bytes].map(|n| n.to_string()));
    let mut request = Vec::new();
    encode::command(&mut request, &["REPLCONF", IMPORT, &cluster, &attempt, &keys, &bytes]);
    request.into()
}

pub(super) fn data_request(chunk: &[u8]) -> Vec<u8> {
    let mut request = Vec::with_capacity(chunk.len() + 128);
    encode::command(&mut request, &[b"REPLCONF", IMPORT_DATA.as_bytes(), chunk]);
    request
}

/// Why an attempt cannot finish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(super) reason: String,
    /// Another attempt would fail too.
    pub(super) is_permanent: bool,
}

impl Failure {
    pub(crate) fn transient(reason: impl AsRef<str>) -> Self {
        Failure { reason: printable(reason.as_ref()), is_permanent: false }
    }

    pub(crate) fn permanent(reason: impl AsRef<str>) -> Self {
        Failure { reason: printable(reason.as_ref()), is_permanent: true }
    }
}

fn printable(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// A message from the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Accepted,
    /// The handshake may succeed in a moment.
    TryAgain(String),
    /// The stream bytes consumed so far, and what the target is waiting for, if anything.
    Progress {
        consumed: u64,
        waiting_for: String,
    },
    Synced,
    Sealed,
    Failed(Failure),
}

impl Response {
    pub(crate) fn write(&self, out: &mut Writer<'_>) {
        match self {
            Response::Accepted => out.ok(),
            Response::TryAgain(reason) => out.error(&format!("TRYAGAIN {reason}")),
            Response::Progress { consumed, waiting_for } => {
                out.simple(format!("PROGRESS {consumed} {waiting_for}").trim_end());
            }
            Response::Synced => out.simple("SYNCED"),
            Response::Sealed => out.simple("SEALED"),
            Response::Failed(Failure { reason, is_permanent }) => {
                out.error(&format!("{} {reason}", if *is_permanent { "REFUSED" } else { "ERR" }));
            }
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        self.write(&mut Writer::new(&mut bytes, Protocol::Resp2));
        bytes.into()
    }

    pub(super) fn decode(reply: &Reply) -> Option<Self> {
        fn split(text: &str) -> (&str, &str) {
            text.split_once(' ').unwrap_or((text, ""))
        }
        Some(match reply {
            Reply::Simple(text) => match split(text) {
                ("OK", "") => Response::Accepted,
                ("SYNCED", "") => Response::Synced,
                ("SEALED", "") => Response::Sealed,
                ("PROGRESS", rest) => {
                    let (consumed, waiting_for) = split(rest);
                    Response::Progress {
                        consumed: consumed.parse().ok()?,
                        waiting_for: printable(waiting_for),
                    }
                }
                _ => return None,
            },
            Reply::Error(text) => match split(text) {
                ("TRYAGAIN", reason) => Response::TryAgain(printable(reason)),
                ("REFUSED", reason) => Response::Failed(Failure::permanent(reason)),
                ("ERR", reason) => Response::Failed(Failure::transient(reason)),
                _ => Response::Failed(Failure::transient(format!("the target answered: {text}"))),
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::reply;

    #[test]
    fn responses_round_trip() {
        for response in [
            Response::Accepted,
            Response::TryAgain("no map yet".to_owned()),
            Response::Progress { consumed: 7, waiting_for: String::new() },
            Response::Progress { consumed: 7, waiting_for: "a write lease".to_owned() },
            Response::Synced,
            Response::Sealed,
            Response::Failed(Failure::transient("two\r\nlines")),
            Response::Failed(Failure::permanent("no memory")),
        ] {
            let (reply, _) = reply::parse(&response.encode(), RESPONSE_BYTES_MAX).unwrap().unwrap();
            assert_eq!(Response::decode(&reply), Some(response));
        }
    }
}
