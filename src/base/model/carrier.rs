//! Records of state that belongs to a group but is not in its keyspace, in forms that stock servers and earlier
//! releases skip: the argument of a `PING` in the replication stream, an auxiliary field of an RDB file, and
//! annotations in the AOF (`server/persistence/aof/records.rs`).
//!
//! A record is `vedette-<kind>:<version>:<payload>`. Readers skip unknown kinds and versions. A record can arrive
//! twice, so applying it must be idempotent.

use super::restore::RestoreId;

/// The name of the RDB auxiliary field, which repeats for each record.
pub(crate) const RDB_FIELD: &[u8] = b"vedette-record";

const LOADED_SCRIPT: &[u8] = b"vedette-script:1:";
const EVAL_SCRIPT: &[u8] = b"vedette-eval-script:1:";
const SCRIPT_EVICTED: &[u8] = b"vedette-script-evicted:1:";
const SCRIPTS_FLUSHED: &[u8] = b"vedette-scripts-flushed:1:";
const SCAN_ORDER: &[u8] = b"vedette-scan-order:1:";
const MESSAGES: &[u8] = b"vedette-messages:1:";
const COMPLETION: &[u8] = b"vedette-session:1:";
const READS: &[u8] = b"vedette-reads:1:";
/// Versioned by the capability `vedette-restore`.
const RESTORED: &[u8] = b"vedette-restored:";

/// Has no `Debug`, because it holds the hash seed and users' scripts.
#[derive(Clone, Copy)]
pub(crate) enum StateRecord<'a> {
    Script {
        text: &'a [u8],
        is_evictable: bool,
    },
    /// Only the master sees which scripts are used, so it chooses for its replicas.
    ScriptEvicted {
        digest: &'a str,
    },
    ScriptsFlushed,
    ScanOrder(ScanOrder),
    /// Tells a replica that missed the marker of this restore that its data follows the marker.
    Restored(RestoreId),
    /// A session of the transparent proxy. `server/proxied/records` defines the payload.
    Completion(&'a [u8]),
    /// The reads whose replies a completion record leaves out. The same module defines the payload.
    Reads(&'a [u8]),
    /// Part of the message history. `server/proxied/messages` defines the payload.
    Messages(&'a [u8]),
}

/// The order in which a server scans keys and elements.
#[derive(Clone, Copy)]
pub(crate) struct ScanOrder {
    /// Equal on servers with the same order. It does not reveal the seed.
    pub(crate) fingerprint: u64,
    /// Identifies the order in a cursor.
    pub(crate) tag: u16,
    pub(crate) seed: Option<u64>,
}

impl ScanOrder {
    pub(crate) const TAG_BITS: u32 = 10;

    /// For streams, which `MONITOR` on a stock replica shows.
    pub(crate) fn without_seed(self) -> Self {
        ScanOrder { seed: None, ..self }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.splitn(3, ':').map(|hex| u64::from_str_radix(hex, 16));
        let (fingerprint, tag) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
        let seed = numbers.next().transpose().ok()?;
        (tag < 1 << Self::TAG_BITS).then_some(ScanOrder { fingerprint, tag: tag as u16, seed })
    }
}

impl<'a> StateRecord<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let text_after = |prefix: &[u8]| std::str::from_utf8(bytes.strip_prefix(prefix)?).ok();
        Some(if let Some(payload) = bytes.strip_prefix(COMPLETION) {
            StateRecord::Completion(payload)
        } else if let Some(payload) = bytes.strip_prefix(READS) {
            StateRecord::Reads(payload)
        } else if let Some(payload) = bytes.strip_prefix(MESSAGES) {
            StateRecord::Messages(payload)
        } else if let Some(text) = bytes.strip_prefix(LOADED_SCRIPT) {
            StateRecord::Script { text, is_evictable: false }
        } else if let Some(text) = bytes.strip_prefix(EVAL_SCRIPT) {
            StateRecord::Script { text, is_evictable: true }
        } else if let Some(digest) = text_after(SCRIPT_EVICTED) {
            StateRecord::ScriptEvicted { digest }
        } else if bytes == SCRIPTS_FLUSHED {
            StateRecord::ScriptsFlushed
        } else if let Some(text) = text_after(SCAN_ORDER) {
            StateRecord::ScanOrder(ScanOrder::parse(text)?)
        } else {
            StateRecord::Restored(text_after(RESTORED)?.parse().ok()?)
        })
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            StateRecord::Script { text, is_evictable: false } => [LOADED_SCRIPT, text].concat(),
            StateRecord::Script { text, is_evictable: true } => [EVAL_SCRIPT, text].concat(),
            StateRecord::ScriptEvicted { digest } => [SCRIPT_EVICTED, digest.as_bytes()].concat(),
            StateRecord::ScriptsFlushed => SCRIPTS_FLUSHED.to_vec(),
            StateRecord::ScanOrder(ScanOrder { fingerprint, tag, seed }) => {
                let seed = seed.map(|seed| format!(":{seed:016x}")).unwrap_or_default();
                [SCAN_ORDER, format!("{fingerprint:016x}:{tag:03x}{seed}").as_bytes()].concat()
            }
            StateRecord::Completion(payload) => [COMPLETION, payload].concat(),
            StateRecord::Reads(payload) => [READS, payload].concat(),
            StateRecord::Messages(payload) => [MESSAGES, payload].concat(),
            StateRecord::Restored(id) => [RESTORED, id.to_string().as_bytes()].concat(),
        }
    }

    /// Whether a client has asked for this change, which then counts as a write. The other records are side effects.
    pub(crate) fn is_write(self) -> bool {
        matches!(self, StateRecord::Script { is_evictable: false, .. } | StateRecord::ScriptsFlushed)
    }
}
