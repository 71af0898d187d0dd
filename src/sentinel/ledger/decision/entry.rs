//! One entry of the log, and its bounded codec.

use super::Decision;
use crate::base::model::NodeId;
use serde::{Deserialize, Serialize};

/// One log entry: decisions that are committed atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The proposing leader's wall clock time.
    pub at_ms: u64,
    /// The proposing node. Informational only.
    pub by: NodeId,
    pub decisions: Vec<Decision>,
}

/// The maximum entry size. Larger entries are rejected before they are proposed.
pub const ENTRY_BYTES_MAX: usize = crate::sentinel::consensus::MAX_PROPOSAL;
const VERSION: u8 = 1;
/// Bytes of context shown before the position of a parse error.
const ERROR_CONTEXT_BYTES: usize = 80;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEntry {
    #[error(
        "a log entry of {0} bytes is longer than the limit of {ENTRY_BYTES_MAX}; change fewer groups or settings at once"
    )]
    Long(usize),
    #[error("a log entry of version {0}: this sentinel is too old for its fleet, upgrade it")]
    Version(u8),
    #[error("a log entry that this sentinel cannot read ({0}): it is too old for its fleet, upgrade it")]
    Unknown(String),
    /// Committing such an entry would crash every sentinel on every start.
    #[error(
        "this was not proposed, since no sentinel could read it from the log ({why}, after `{near}`): please report it"
    )]
    Unreadable { why: String, near: String },
}

impl Entry {
    /// Encodes a version byte followed by JSON, which is readable and cheap enough for the few, small
    /// entries. The result is parsed again as a check, because a committed entry cannot be removed.
    pub fn encode(&self) -> Result<Vec<u8>, BadEntry> {
        let mut bytes = vec![VERSION];
        serde_json::to_writer(&mut bytes, self).map_err(|e| BadEntry::Unknown(e.to_string()))?;
        if bytes.len() > ENTRY_BYTES_MAX {
            return Err(BadEntry::Long(bytes.len()));
        }
        match serde_json::from_slice::<Entry>(&bytes[1..]) {
            Ok(_) => Ok(bytes),
            Err(error) => {
                // Byte 0 is the version and the JSON is a single line, so columns equal byte offsets.
                let before = bytes.get(1..=error.column()).unwrap_or_default();
                let near =
                    String::from_utf8_lossy(&before[before.len().saturating_sub(ERROR_CONTEXT_BYTES)..])
                        .into_owned();
                Err(BadEntry::Unreadable { why: error.to_string(), near })
            }
        }
    }

    /// The version is checked first: a newer one may have other limits.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadEntry> {
        match bytes {
            [VERSION, ..] if bytes.len() > ENTRY_BYTES_MAX => Err(BadEntry::Long(bytes.len())),
            [VERSION, json @ ..] => {
                serde_json::from_slice(json).map_err(|e| BadEntry::Unknown(e.to_string()))
            }
            [version, ..] => Err(BadEntry::Version(*version)),
            [] => Err(BadEntry::Unknown("empty".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::{Address, RunId};
    use crate::sentinel::ledger::decision::Cause;
    use std::collections::BTreeMap;

    #[test]
    fn entries_round_trip_and_invalid_ones_are_rejected() {
        let entry = Entry {
            at_ms: 1,
            by: 2,
            decisions: vec![
                Decision::Begin {
                    group: "m".into(),
                    after: 4,
                    cause: Cause::Silent,
                    target: None,
                    timeout_ms: 0,
                },
                Decision::Promote {
                    group: "m".into(),
                    epoch: 5,
                    successor: Address::new("::1", 1),
                    run_id: RunId::parse("a").unwrap(),
                    offset: 7,
                    equals: BTreeMap::new(),
                    offsets: vec![(Address::new("h", 2), 7)],
                    risk: None,
                    branch: None,
                    apart: false,
                },
            ],
        };
        let bytes = entry.encode().unwrap();
        assert_eq!(Entry::decode(&bytes), Ok(entry));
        assert_eq!(Entry::decode(&[9]), Err(BadEntry::Version(9)));
        assert!(matches!(Entry::decode(b"\x01{\"at_ms\":1"), Err(BadEntry::Unknown(_))));
    }

    /// An unparsable entry in the log would crash every sentinel on every start.
    #[test]
    fn unparsable_entry_is_not_encoded() {
        let decisions = vec![Decision::AddReplica { group: "m".into(), address: Address::new("-", 0) }];
        let refused = Entry { at_ms: 1, by: 2, decisions }.encode().unwrap_err();
        assert!(matches!(refused, BadEntry::Unreadable { .. }));
        assert!(refused.to_string().contains("\"-:0\""), "it names the culprit: {refused}");
    }
}
