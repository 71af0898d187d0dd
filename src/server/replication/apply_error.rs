//! Decides whether a command from the master failed on this replica, and describes the failure.
//!
//! The description goes to INFO, and from there to events and webhooks. It never contains a key or a value.
//!
//! Besides error replies, a conditional write that has no effect counts as a failure, such as `RPUSHX` to a key
//! that the replica has evicted.

use crate::data::rdb::RdbError;

const NAME_BYTES_MAX: usize = 32;

/// Error texts that quote no argument and are safe to show. Other errors are shown by code only, or
/// generically if the code is unknown.
const FIXED_ERRORS: &[&str] = &[
    "ERR syntax error",
    "ERR no such key",
    "ERR index out of range",
    "ERR value is not an integer or out of range",
    "ERR value is not a valid float",
    "ERR DUMP payload version or checksum are wrong",
    "ERR payload version or checksum are wrong",
    "ERR Bad data format",
    "ERR Error registering functions",
    "ERR Error compiling function",
    "ERR Invalid stream ID specified as stream command argument",
];
const ERROR_CODES: &[&str] = &["WRONGTYPE", "BUSYKEY", "BUSYGROUP", "NOGROUP", "NOSCRIPT", "INVALIDOBJ"];

/// Parts of the messages that the Lua interpreter and the sandbox raise by themselves.
const INTERPRETER_ERRORS: &[&str] = &["attempt", "Attempt", "bad argument", "memory", "stack overflow"];

/// Returns the name for display, or `?` if it does not look like a command name. A malformed stream can put
/// user data in that position.
pub(super) fn command_name(word: &[u8]) -> String {
    let is_name = word.len() <= NAME_BYTES_MAX
        && word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte));
    if is_name { String::from_utf8_lossy(word).into_owned() } else { "?".to_owned() }
}

/// Describes an error reply, given without its leading `-`, without revealing keys or values.
pub(super) fn describe_reply(error: &[u8]) -> &'static str {
    let known = FIXED_ERRORS.iter().chain(ERROR_CODES).find(|text| error.starts_with(text.as_bytes()));
    known.copied().unwrap_or("an error reply")
}

pub(super) fn describe_snapshot(error: &RdbError) -> String {
    let holds = |what: &str| {
        format!(
            "it holds {what}, which this server does not support; delete the key named in the log on the master"
        )
    };
    match error {
        RdbError::Unsupported { what, .. } => holds(&format!("a {what}")),
        RdbError::ModuleValue { name, .. } => holds(&format!("a value of the module type '{name}'")),
        RdbError::ModuleMetadata { name, .. } => holds(&format!("metadata of the module class '{name}'")),
        RdbError::UnknownType { kind, .. } => holds(&format!("a value of unknown type {kind}")),
        other => describe_snapshot_with_key(other),
    }
}

/// The description for the log, which may name a key.
pub(super) fn describe_snapshot_with_key(error: &RdbError) -> String {
    match error.is_newer_version() {
        true => format!("{error}; upgrade Vedette"),
        false => error.to_string(),
    }
}

/// Whether a command stores data only if a condition holds. A master propagates such a command only if it
/// stored data. If it changes nothing on a replica, that replica is missing the write even though there was
/// no error.
///
/// Commands that only remove data are not listed, because the data is absent either way.
pub(super) fn is_conditional_write(name: &str) -> bool {
    matches!(
        name,
        "set"
            | "setnx"
            | "msetnx"
            | "msetex"
            | "hsetex"
            | "hsetnx"
            | "renamenx"
            | "copy"
            | "move"
            | "lpushx"
            | "rpushx"
            | "linsert"
            | "lmove"
            | "rpoplpush"
            | "smove"
            | "xadd"
    )
}

/// Whether a script raised this error on purpose, with `error()` or by returning an error table.
///
/// Masters before Redis 7 can propagate a script verbatim, even one that wrote and then raised an error. Such
/// a script stops at the same point on the replica. An interpreter error may instead mean that this server
/// lacks a Lua feature.
pub(super) fn is_raised_by_script(error: &[u8]) -> bool {
    !INTERPRETER_ERRORS.iter().any(|text| memchr::memmem::find(error, text.as_bytes()).is_some())
}
