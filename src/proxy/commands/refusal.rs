//! Requests that do not run: those that the proxy refuses, and those that a server refuses on a plain link.

use super::has_keyword;
use crate::base::model::cluster::key_slot;
use crate::base::resp::{Protocol, Writer, proxy};
use crate::proxy::framing::string;
use crate::server::pipeline::admit::unknown;

/// Every server rejects this request for its arity, which makes an open transaction abort at EXEC.
pub(crate) const FAILING_REQUEST: &[u8] = b"*1\r\n$4\r\nECHO\r\n";

/// The beginnings of the errors that another master or a wait resolves.
const REFUSALS: &[&str] = &[
    "READONLY ",
    "LOADING ",
    "NOREPLICAS ",
    "MASTERDOWN ",
    "CLUSTERDOWN ",
    "MOVED ",
    "REDIRECT ",
    "UNBLOCKED force unblock",
];

/// The errors with which a server refuses to start a script.
const SCRIPT_REFUSALS: &[&str] = &[
    "READONLY Can not run script with write flag on readonly replica",
    "READONLY This master is not vouched for",
    "READONLY This server is not the master",
    "LOADING Redis is loading the dataset in memory",
    "LOADING Valkey is loading the dataset in memory",
    "MASTERDOWN Link with MASTER is down",
    "CLUSTERDOWN The cluster is down",
    "CLUSTERDOWN Hash slot not served",
];

/// The errors of a refused write. Within one script, a server refuses either all writes or none.
const WRITE_REFUSALS: &[&str] = &[
    "READONLY You can't write against a read only replica.",
    "NOREPLICAS Not enough good replicas to write.",
];

/// Writes the error for a request of `Class::Refused`.
pub(crate) fn write_refusal(argv: &[&[u8]], out: &mut Vec<u8>) {
    let text = if argv.first().is_some_and(|name| proxy::is_command(name)) {
        unknown(argv).to_string()
    } else {
        let has_subcommand = has_keyword(argv, 0, "client") || has_keyword(argv, 0, "script");
        let name = argv[..argv.len().min(1 + usize::from(has_subcommand))].join(&b' ').to_ascii_uppercase();
        format!("ERR {} is not supported through the proxy; connect to a server", name.escape_ascii())
    };
    Writer::new(out, Protocol::Resp2).error(&text);
}

/// Whether this error reply means that the request did not run, and could run later or on another master.
pub(crate) fn is_refusal(argv: &[&[u8]], reply: &[u8]) -> bool {
    let Some(error) = string(reply).and_then(|text| std::str::from_utf8(text).ok()) else { return false };
    let is_one_of = |names: &[&str]| names.iter().any(|name| has_keyword(argv, 0, name));
    if is_one_of(&["eval", "evalsha", "fcall", "eval_ro", "evalsha_ro", "fcall_ro"]) {
        return is_script_refusal(argv, error);
    }
    let error = error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error);
    // DEBUG ERROR returns any text.
    REFUSALS.iter().any(|start| error.starts_with(start)) && !is_one_of(&["debug"])
}

/// A script can write and then return an error with any code, so only the servers' own texts count.
fn is_script_refusal(argv: &[&[u8]], error: &str) -> bool {
    // A function, or a script that declares its flags, is refused before it starts. The error then lacks the place of
    // the call, like one that a script returns.
    let may_declare_flags =
        !has_keyword(argv, 0, "eval") || argv.get(1).is_some_and(|s| s.starts_with(b"#!"));
    let is_refused_write = |text: &&str| match error.strip_prefix(text) {
        Some("") => may_declare_flags,
        Some(place) => place.starts_with(" script: "),
        // The form of Redis 6.
        None => error.starts_with("ERR Error running script") && error.trim_end().ends_with(text),
    };
    SCRIPT_REFUSALS.iter().any(|start| error.starts_with(start))
        || WRITE_REFUSALS.iter().any(is_refused_write)
        || argv.get(3).is_some_and(|key| error.starts_with(&format!("MOVED {} ", key_slot(key))))
}

/// Whether EVAL_RO failed for a reason that EVAL would not have had.
pub(crate) fn rejects_read_only_script(reply: &[u8]) -> bool {
    let contains = |text: &&str| memchr::memmem::find(reply, text.as_bytes()).is_some();
    reply.starts_with(b"-") && ["NOPERM", "read-only scripts", "*_ro command"].iter().any(contains)
}
