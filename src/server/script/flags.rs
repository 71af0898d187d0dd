//! Scripting-related command flags: which commands a script may not call, and which are served while a script
//! is busy. They follow Redis 7.0, extended for Vedette's own commands. As in Redis 7.2, scripts may call
//! blocking commands, which then do not block.

use crate::resp::spec::{ALLOW_BUSY, Flags, MAY_REPLICATE, NO_SCRIPT};

const NOT_FROM_SCRIPTS: &[&str] = &[
    "acl",
    "auth",
    "bgrewriteaof",
    "bgsave",
    "client",
    "config",
    "debug",
    "discard",
    "eval",
    "eval_ro",
    "evalsha",
    "evalsha_ro",
    "exec",
    "failover",
    "fcall",
    "fcall_ro",
    "function",
    "hello",
    "latency",
    "monitor",
    "multi",
    "psubscribe",
    "psync",
    "punsubscribe",
    "quit",
    "replconf",
    "replicaof",
    "reset",
    "role",
    "save",
    "script",
    "shutdown",
    "slaveof",
    "ssubscribe",
    "subscribe",
    "sunsubscribe",
    "sync",
    "unsubscribe",
    "unwatch",
    "vedette",
    "waitaof",
    "watch",
];

/// As in Redis, only SCRIPT KILL, FUNCTION KILL and FUNCTION STATS of those two containers are allowed.
const WHILE_BUSY: &[&str] = &[
    "auth", "discard", "function", "hello", "multi", "quit", "replconf", "reset", "script", "shutdown",
    "unwatch", "watch",
];

pub fn flags_of(name: &str) -> Flags {
    let mut flags = 0;
    if NOT_FROM_SCRIPTS.contains(&name) {
        flags |= NO_SCRIPT;
    }
    if WHILE_BUSY.contains(&name) {
        flags |= ALLOW_BUSY;
    }
    if matches!(name, "publish" | "spublish") {
        flags |= MAY_REPLICATE;
    }
    flags
}

/// Whether a request is served while a script is busy.
pub fn is_allowed_while_busy(name: &str, flags: Flags, argv: &[&[u8]]) -> bool {
    let word = |words: &[&str]| {
        argv.get(1).is_some_and(|given| words.iter().any(|word| given.eq_ignore_ascii_case(word.as_bytes())))
    };
    match name {
        "script" => word(&["kill"]),
        "function" => word(&["kill", "stats"]),
        // A snapshot must not contain a script's partial writes.
        "shutdown" => argv.iter().skip(1).any(|given| given.eq_ignore_ascii_case(b"nosave")),
        _ => flags & ALLOW_BUSY != 0,
    }
}
