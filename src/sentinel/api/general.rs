//! Commands of the sentinel port other than SENTINEL, and their table.

use super::facts::ApiSnapshot;
use super::{Outcome, commands, info, quoted};
use crate::base::resp::Writer;
use crate::base::resp::spec::{
    ADMIN, Arity, CommandSpec, FAST, Flags, LOADING, NO_AUTH, NO_KEYS, PUBSUB, STALE,
};

pub(crate) const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";

type Run = fn(&ApiSnapshot, &[&[u8]], &mut Writer<'_>) -> Outcome;

pub(crate) fn execute(facts: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    let name = argv[0];
    let Some((spec, run)) = TABLE.iter().find(|(spec, _)| name.eq_ignore_ascii_case(spec.name.as_bytes()))
    else {
        // Every argument is followed by a space, including the last, because client test suites expect it.
        let args: String = argv[1..].iter().take(8).map(|word| format!("'{}' ", quoted(word))).collect();
        reply.error(&format!("ERR unknown command '{}', with args beginning with: {}", quoted(name), args));
        return Outcome::Replied;
    };
    if !spec.arity.accepts(argv.len()) {
        reply.error(&format!("ERR wrong number of arguments for '{}' command", spec.name));
        return Outcome::Replied;
    }
    run(facts, argv, reply)
}

/// Whether the sentinel port has a command of this name.
pub(crate) fn knows(name: &str) -> bool {
    TABLE.iter().any(|(spec, _)| spec.name.eq_ignore_ascii_case(name))
}

fn ping(_: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    match argv {
        [_] => reply.simple("PONG"),
        [_, text] => reply.bulk(text),
        _ => reply.error("ERR wrong number of arguments for 'ping' command"),
    }
    Outcome::Replied
}

fn info_text(facts: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    // A plain bulk string in RESP3 too, as in Redis Sentinel.
    reply.bulk(info::text(facts, &argv[1..]).as_bytes());
    Outcome::Replied
}

fn role(facts: &ApiSnapshot, _: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    reply.array(2);
    reply.bulk(b"sentinel");
    reply.array(facts.groups.len());
    for group in &facts.groups {
        reply.bulk(group.name.as_bytes());
    }
    Outcome::Replied
}

fn publish(_: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    if argv[1] != HELLO_CHANNEL {
        reply.error("ERR Only HELLO messages are accepted by Sentinel instances.");
        return Outcome::Replied;
    }
    reply.integer(1);
    Outcome::Publish
}

fn shutdown(_: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    let known = [&b"NOSAVE"[..], b"SAVE", b"NOW", b"FORCE"];
    if argv[1..].iter().any(|word| !known.iter().any(|known| word.eq_ignore_ascii_case(known))) {
        reply.error("ERR syntax error");
        return Outcome::Replied;
    }
    Outcome::Shutdown
}

fn echo(_: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    reply.bulk(argv[1]);
    Outcome::Replied
}

/// A sentinel holds no data, but clients configured with a database number still send SELECT.
fn select(_: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    match argv[1] {
        b"0" => reply.ok(),
        _ => reply.error("ERR DB index is out of range"),
    }
    Outcome::Replied
}

fn quit(_: &ApiSnapshot, _: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    reply.ok();
    Outcome::Close
}

/// The specifications of these commands, for COMMAND.
pub(super) fn specs() -> impl Iterator<Item = &'static CommandSpec> {
    TABLE.iter().map(|(spec, _)| spec)
}

const fn spec(
    name: &'static str,
    arity: Arity,
    flags: Flags,
    category: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec { name, arity, flags: flags | LOADING | STALE, keys: NO_KEYS, category, summary }
}

/// SENTINEL has a row here so that COMMAND lists it. Its subcommands have their own table.
fn sentinel(facts: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    super::family::execute(facts, argv, reply)
}

const TABLE: &[(CommandSpec, Run)] = &[
    (
        spec("command", Arity::AtLeast(1), 0, "@connection", "Returns details about commands."),
        commands::command,
    ),
    (spec("echo", Arity::Exactly(2), FAST, "@connection", "Returns the given text."), echo),
    (spec("info", Arity::AtLeast(1), 0, "@dangerous", "Returns information about this sentinel."), info_text),
    (spec("ping", Arity::AtLeast(1), FAST, "@connection", "Returns PONG."), ping),
    (spec("publish", Arity::Exactly(3), PUBSUB | FAST, "@pubsub", "Accepts hello messages only."), publish),
    (spec("quit", Arity::AtLeast(1), FAST | NO_AUTH, "@connection", "Closes the connection."), quit),
    (spec("role", Arity::Exactly(1), FAST, "@admin", "Returns the role and the monitored masters."), role),
    (spec("select", Arity::Exactly(2), FAST, "@connection", "Only database 0."), select),
    (spec("sentinel", Arity::AtLeast(2), ADMIN, "@admin", "A container for Sentinel commands."), sentinel),
    (spec("shutdown", Arity::AtLeast(1), ADMIN, "@admin", "Shuts down this sentinel."), shutdown),
];
