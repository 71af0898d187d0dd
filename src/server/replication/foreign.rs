//! Commands that Redis or Valkey write to a replication stream or an AOF and that this server does not offer
//! to clients: the records of their slot migration, and writes to data types that are not supported.

use super::apply_error::command_name;
use crate::base::model::cluster::{SLOT_COUNT, Slot};
use crate::base::stdx::number::parse_i64;
use crate::data::rdb::{PayloadRefusal, display_key};

const VECTOR_SET_WRITES: &[&str] = &["vadd", "vrem", "vsetattr"];
const ARRAY_WRITES: &[&str] = &["ardel", "ardelrange", "arinsert", "armset", "arring", "arseek", "arset"];

/// A CLUSTER subcommand that a cluster node propagates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterRecord {
    /// `CLUSTER SYNCSLOTS`: the state of a slot migration. The keys arrive and leave by other commands.
    MigrationState,
    /// Valkey's `CLUSTER FLUSHSLOT`.
    FlushSlot(Slot),
}

impl ClusterRecord {
    pub(crate) fn parse(argv: &[&[u8]]) -> Option<ClusterRecord> {
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let [command, subcommand, args @ ..] = argv else { return None };
        if !is(command, "cluster") {
            return None;
        }
        if is(subcommand, "syncslots") {
            return Some(ClusterRecord::MigrationState);
        }
        let slot = match args {
            [slot] => slot,
            [slot, mode] if is(mode, "sync") || is(mode, "async") => slot,
            _ => return None,
        };
        let slot = Slot::try_from(parse_i64(slot)?).ok().filter(|&slot| usize::from(slot) < SLOT_COUNT)?;
        is(subcommand, "flushslot").then_some(ClusterRecord::FlushSlot(slot))
    }
}

/// A write to a key of a type that this server does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsupportedWrite {
    pub(crate) command: String,
    /// The type, with its article.
    pub(crate) what: &'static str,
    /// Only for the log, because INFO must not show keys.
    pub(crate) key: String,
}

impl UnsupportedWrite {
    /// Classifies a command that is not in the command table.
    pub(crate) fn parse(argv: &[&[u8]]) -> Option<UnsupportedWrite> {
        let [name, key, ..] = argv else { return None };
        let command = command_name(name);
        let lower = command.to_ascii_lowercase();
        let what = match lower.split_once('.') {
            Some(("ft" | "_ft", _)) => "a search index",
            Some(_) => "a module value",
            None if VECTOR_SET_WRITES.contains(&lower.as_str()) => "a vector set",
            None if ARRAY_WRITES.contains(&lower.as_str()) => "an array",
            None => return None,
        };
        Some(UnsupportedWrite { command, what, key: display_key(key) })
    }
}

/// Describes an error reply, given without its leading `-`, if it refuses an undamaged payload because of its
/// version or type. The description names no key.
pub(crate) fn describe_unsupported_payload(error: &[u8]) -> Option<&'static str> {
    PayloadRefusal::parse(error).map(PayloadRefusal::describe_without_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn payload_refusals_keep_their_released_replies() {
        let newer = "ERR the payload has a newer RDB version than this server reads; upgrade Vedette";
        for (refusal, reply) in [
            (PayloadRefusal::NewerVersion, newer),
            (PayloadRefusal::UnsupportedType("cause".into()), "ERR Bad data format: cause"),
        ] {
            assert_eq!(refusal.to_string(), reply);
            assert_eq!(PayloadRefusal::parse(format!("{reply}\r\n").as_bytes()), Some(refusal));
        }
        assert_eq!(PayloadRefusal::parse(b"ERR Bad data format\r\n"), None);
    }

    #[test]
    fn only_well_formed_cluster_records_are_recognized() {
        let parse = |line| ClusterRecord::parse(&words(line));
        assert_eq!(parse("cluster flushslot 7 ASYNC"), Some(ClusterRecord::FlushSlot(7)));
        assert_eq!(parse("CLUSTER SYNCSLOTS ACK"), Some(ClusterRecord::MigrationState));
        for line in ["CLUSTER", "CLUSTER FLUSHSLOT 16384", "CLUSTER FLUSHSLOT 1 2", "CLUSTER DELSLOTS 1"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
