//! DEBUG: the subcommands that client test suites use. Those that depend on Redis internals are rejected.

use super::super::{Action, Level};
use super::digest;
use crate::base::resp::command::prelude::*;
use crate::base::resp::{Protocol, Writer};
use crate::base::session::Session;
use crate::base::stdx::number::{parse_f64, parse_i64};
use crate::base::stdx::time::{Duration, Now};
use crate::data::commands::CommandError;
use crate::data::rdb;
use crate::data::store::access::KeyUsage;
use crate::data::store::{Keyspace, Str, Value};
use crate::server::context::Context;

type Done = Result<(), CommandError>;

/// Upper limit for DEBUG SLEEP, so that a typo cannot hang the server indefinitely.
const SLEEP_MAX_S: f64 = 3600.0;

/// A subcommand that another component carries out.
pub(crate) enum Request<'a> {
    HoldMove(&'a [u8]),
    Reload,
    ActiveExpiry(bool),
}

pub(crate) fn debug<'a>(
    cx: &mut Context,
    c: &mut Session,
    now: Now,
    in_exec: bool,
    argv: &[&'a [u8]],
    out: &mut Writer<'_>,
) -> Result<Option<Request<'a>>, CommandError> {
    let allowed = match cx.config.enable_debug_command.as_str() {
        "yes" => true,
        "local" => c.is_loopback(),
        _ => false,
    };
    if !allowed {
        return Err("ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from a local connection, otherwise you need to set this option in the configuration file, and then restart the server.".into());
    }
    match (argv[1].to_ascii_lowercase().as_slice(), &argv[2..]) {
        (b"sleep", [seconds]) => {
            let seconds = parse_f64(seconds).filter(|s| (0.0..=SLEEP_MAX_S).contains(s));
            let duration = Duration::from_secs_f64(seconds.ok_or(CommandError::NotFloat)?);
            // Block the engine itself to simulate a hung server. The reply is sent afterwards.
            cx.metrics.add_stall(duration);
            cx.actions.push(Action::Stall { duration });
            if in_exec {
                // A transaction has a single reply, so the sleep happens after EXEC completes.
                out.ok();
            } else {
                cx.block(c);
                let reply = bytes::Bytes::from_static(b"+OK\r\n");
                cx.actions.push(Action::Respond { session: c.id, reply });
            }
        }
        (b"object", [key, ..]) => out.simple(&object(cx, now, c.db, key)?),
        (b"cluster-hold-move", [point]) => return Ok(Some(Request::HoldMove(point))),
        (b"digest", []) => out.simple(&digest::of_keyspace(&cx.keyspace).hex()),
        (b"digest-value", keys) => {
            out.array(keys.len());
            keys.iter().for_each(|key| out.simple(&digest::of_entry(cx.keyspace.entry(c.db, key)).hex()));
        }
        (b"error", [text]) => {
            out.error(&String::from_utf8_lossy(text).replace(['\r', '\n'], " "));
        }
        (b"log", [text]) => {
            cx.log(Level::Warning, format!("DEBUG LOG: {}", text.escape_ascii()));
            out.ok();
        }
        #[expect(clippy::panic, reason = "DEBUG PANIC must panic")]
        (b"panic", []) => panic!("DEBUG PANIC was sent"),
        (b"populate", [count, rest @ ..]) if rest.len() <= 2 => populate(cx, c.db, count, rest, out)?,
        (b"protocol", [name]) => protocol(name, out)?,
        (b"reload", []) => return Ok(Some(Request::Reload)),
        (b"set-active-expire", [arg]) => return Ok(Some(Request::ActiveExpiry(arg != b"0"))),
        (b"help", []) => help::write(out, "debug", SUBCOMMANDS),
        _ => {
            let name = String::from_utf8_lossy(&argv[1][..argv[1].len().min(128)]);
            return Err(CommandError::Text(format!(
                "ERR unknown subcommand or wrong number of arguments for '{name}'. Try DEBUG HELP."
            )));
        }
    }
    Ok(None)
}

fn object(cx: &Context, now: Now, db: usize, key: &[u8]) -> Result<String, CommandError> {
    let place = cx.keyspace.locate(db, key);
    let entry = cx.keyspace.at(place).ok_or(CommandError::NoSuchKey)?;
    let now_s = (now.wall.as_millis() / 1000) as u32;
    let idle_s = match cx.keyspace.used(place, now_s) {
        Some(KeyUsage::IdleS(idle_s)) => idle_s,
        _ => 0,
    };
    let value = entry.value();
    // The DUMP type byte and footer are not part of the value.
    let serialized = rdb::dump(value).len().saturating_sub(1 + rdb::DUMP_FOOT_BYTES);
    let nodes = match value {
        Value::List(list) if value.encoding() == "quicklist" => {
            let nodes = list.parts().max(1);
            format!(" ql_nodes:{nodes} ql_avg_node:{:.2}", list.len() as f64 / nodes as f64)
        }
        _ => String::new(),
    };
    Ok(format!(
        "Value at:0x0 refcount:1 encoding:{} serializedlength:{serialized} lru:{} lru_seconds_idle:{idle_s}{nodes}",
        value.encoding(),
        now_s.saturating_sub(idle_s) & 0x00ff_ffff,
    ))
}

/// DEBUG POPULATE. As in Redis, the keys are not propagated and existing keys are left unchanged.
fn populate(cx: &mut Context, db: usize, count: &[u8], rest: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let positive = |arg: &[u8]| {
        let value = parse_i64(arg).and_then(|value| u32::try_from(value).ok());
        value.ok_or(CommandError::from("ERR value is out of range, must be positive"))
    };
    let count = positive(count)?;
    let prefix = rest.first().copied().unwrap_or(b"key");
    let size = rest.get(1).map(|arg| positive(arg)).transpose()?;
    if u64::from(size.unwrap_or(0)) > cx.config.proto_max_bulk_bytes {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    for number in 0..count {
        let key = [prefix, format!(":{number}").as_bytes()].concat();
        if cx.keyspace.entry(db, &key).is_none() {
            let mut value = format!("value:{number}").into_bytes();
            if let Some(size) = size {
                value.resize(size as usize, 0);
            }
            cx.keyspace.insert(db, &key, Value::Str(Str::new(&value)), None);
        }
    }
    out.ok();
    Ok(())
}

/// DEBUG PROTOCOL: a sample reply of the given type, with the same contents as in Redis.
fn protocol(name: &[u8], out: &mut Writer<'_>) -> Done {
    let is_resp3 = out.protocol() == Protocol::Resp3;
    match name.to_ascii_lowercase().as_slice() {
        b"string" => out.bulk(b"Hello World"),
        b"integer" => out.integer(12345),
        b"double" => match is_resp3 {
            true => out.raw(b",3.141\r\n"),
            false => out.bulk(b"3.141"),
        },
        b"bignum" => match is_resp3 {
            true => out.raw(b"(1234567999999999999999999999999999999\r\n"),
            false => out.bulk(b"1234567999999999999999999999999999999"),
        },
        b"null" => out.null(),
        b"array" => {
            out.array(3);
            (0..3).for_each(|number| out.integer(number));
        }
        b"set" => {
            out.set(3);
            (0..3).for_each(|number| out.integer(number));
        }
        b"map" => {
            out.map(3);
            for number in 0..3 {
                out.integer(number);
                out.boolean(number == 1);
            }
        }
        b"attrib" => {
            if is_resp3 {
                out.raw(b"|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n");
            }
            out.bulk(b"Some real reply following the attribute");
        }
        b"push" if is_resp3 => {
            out.push(2);
            out.bulk(b"server-cpu-usage");
            out.integer(42);
            out.bulk(b"Some real reply following the push reply");
        }
        b"push" => return Err("ERR RESP2 is not supported by this command".into()),
        b"verbatim" => out.verbatim("txt", "This is a verbatim\nstring"),
        b"true" => out.boolean(true),
        b"false" => out.boolean(false),
        _ => {
            return Err("ERR Wrong protocol type name. Please use one of the following: string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false".into());
        }
    }
    Ok(())
}

/// DEBUG RELOAD: round-trips every value through the RDB encoding.
pub(crate) fn reloaded(cx: &mut Context) -> Result<Keyspace, CommandError> {
    let mut fresh = Keyspace::with_layout(cx.keyspace.seed().secret(), cx.keyspace.layout());
    fresh.set_limits(cx.keyspace.limits());
    for db in cx.keyspace.occupied() {
        for entry in cx.keyspace.iter(db) {
            let read = rdb::restore(&rdb::dump(entry.value()), fresh.seed());
            let value = read.map_err(|error| {
                let key = entry.key().escape_ascii();
                CommandError::Text(format!("ERR failed to reload the value of '{key}': {error}"))
            })?;
            fresh.insert_loaded(db, entry.key(), value, entry.expire_at_ms(), Some(entry.access()));
        }
    }
    Ok(fresh)
}

/// Only for HELP. As in Redis, COMMAND and ACL rules treat DEBUG as a command without subcommands.
const SUBCOMMANDS: &[Command] = &[
    Command::new("debug|cluster-hold-move", Exactly(3), 0, "Stops slot exports at a point, until it is OFF.")
        .args("point(CONNECTING|COPYING|STREAMING|FROZEN|SEALED|OFF)"),
    Command::new("debug|digest", Exactly(2), 0, "Returns a checksum of the whole data set."),
    Command::new("debug|digest-value", AtLeast(2), 0, "Returns a checksum of each key's value.")
        .args("[key...]"),
    Command::new("debug|error", Exactly(3), 0, "Replies with the text as an error.").args("text"),
    Command::new("debug|help", Exactly(2), 0, "Lists the subcommands."),
    Command::new("debug|log", Exactly(3), 0, "Writes the text to the log as a warning.").args("text"),
    Command::new("debug|object", AtLeast(3), 0, "Returns a key's encoding, serialized length and idle time.")
        .args("key"),
    Command::new("debug|panic", Exactly(2), 0, "Crashes the server with a panic."),
    Command::new(
        "debug|populate",
        AtLeast(3),
        0,
        "Creates the strings key:0, key:1, ... without propagating them.",
    )
    .usage("<count> [<prefix> [<value-bytes>]]"),
    Command::new("debug|protocol", Exactly(3), 0, "Returns a sample reply of a RESP type.")
        .args("type(STRING|INTEGER|DOUBLE|BIGNUM|NULL|ARRAY|SET|MAP|ATTRIB|PUSH|VERBATIM|TRUE|FALSE)"),
    Command::new(
        "debug|reload",
        Exactly(2),
        0,
        "Encodes every value as RDB and decodes it again, in memory.",
    ),
    Command::new("debug|set-active-expire", Exactly(3), 0, "Turns background expiry of keys off or on.")
        .usage("(0 | 1)"),
    Command::new("debug|sleep", Exactly(3), 0, "Blocks the whole server for up to 3600 seconds.")
        .args("seconds:double"),
];

#[rustfmt::skip]
pub(crate) const DEBUG: Command =
    Command::new("debug", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE, "Debugging and test commands.")
        .docs(DocGroup::Server, "1.0.0", "Depends on the subcommand.").internal();
