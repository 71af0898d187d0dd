//! The CLIENT command. An unsupported subcommand gets an error that names it, and the connection stays open.

use super::SessionError;
use super::client_filter::{kill, list};
use super::handshake::client_name;
use super::pause::PauseReason;
use super::{Class, Hub, ReplyMode, Session, SessionCommand, SessionRow};
use super::{maintenance, tracking};
use crate::base::resp::command::prelude::*;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Duration, Instant, Now};
use std::fmt::Write;

type Done = Result<(), SessionError>;

fn client(hub: &mut Hub, session: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let arity = |fits: bool, name: &str| {
        if fits { Ok(()) } else { Err(SessionError::Arity(format!("client|{name}"))) }
    };
    let count = argv.len();
    let subcommand = argv[1].to_ascii_lowercase();
    match subcommand.as_slice() {
        b"id" => {
            arity(count == 2, "id")?;
            out.integer(hub.client_ids.client_id(session.id) as i64);
        }
        b"info" => {
            arity(count == 2, "info")?;
            out.verbatim("txt", line_of(hub, session, now.mono));
        }
        b"getname" => {
            arity(count == 2, "getname")?;
            if session.name.is_empty() { out.null() } else { out.bulk(session.name.as_bytes()) }
        }
        b"setname" => {
            arity(count == 3, "setname")?;
            session.name = client_name(argv[2])?;
            out.ok();
        }
        b"setinfo" => {
            arity(count == 4, "setinfo")?;
            set_info(session, argv[2], argv[3])?;
            out.ok();
        }
        b"list" => list(hub, session, now.mono, &argv[2..], out)?,
        b"kill" => {
            arity(count > 2, "kill")?;
            kill(hub, session, now.mono, &argv[2..], out)?;
        }
        b"capa" => {
            arity(count > 2, "capa")?;
            // Unknown capabilities are ignored, so that newer clients can connect.
            session.follows_redirects |= argv[2..].iter().any(|name| name.eq_ignore_ascii_case(b"redirect"));
            out.ok();
        }
        b"no-evict" => {
            arity(count == 3, "no-evict")?;
            session.no_evict = on_off(argv[2])?;
            out.ok();
        }
        b"no-touch" => {
            arity(count == 3, "no-touch")?;
            session.no_touch = on_off(argv[2])?;
            out.ok();
        }
        b"reply" => {
            arity(count == 3, "reply")?;
            session.reply_mode = match argv[2].to_ascii_lowercase().as_slice() {
                b"on" => {
                    out.ok();
                    ReplyMode::On
                }
                b"off" => ReplyMode::Off,
                b"skip" if session.reply_mode == ReplyMode::Off => ReplyMode::Off,
                b"skip" => ReplyMode::SkipNext,
                _ => return Err(SessionError::Syntax),
            };
        }
        b"pause" => {
            arity(count == 3 || count == 4, "pause")?;
            let writes_only = match argv.get(3) {
                None => false,
                Some(kind) if kind.eq_ignore_ascii_case(b"all") => false,
                Some(kind) if kind.eq_ignore_ascii_case(b"write") => true,
                Some(_) => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
            };
            let timeout = parse_i64(argv[2]).ok_or("ERR timeout is not an integer or out of range")?;
            let timeout = u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?;
            let until = now.mono + Duration::from_millis(timeout);
            // A pause that has just expired must not pass its mode on.
            hub.end_pause(Some(now.mono));
            match writes_only && session.is_named_sentinel() {
                true => hub.pause_writes(PauseReason::Switchover, until),
                false => hub.pause(until, writes_only),
            }
            out.ok();
        }
        b"unpause" => {
            arity(count == 2, "unpause")?;
            hub.client_unpause();
            out.ok();
        }
        b"getredir" => {
            arity(count == 2, "getredir")?;
            out.integer(hub.tracking.shown(session.id).1);
        }
        b"tracking" => {
            arity(count > 2, "tracking")?;
            tracking::command::tracking(hub, session, &argv[2..], out)?;
        }
        b"caching" => {
            arity(count == 3, "caching")?;
            tracking::command::caching(hub, session, argv[2], out)?;
        }
        b"maint_notifications" => {
            arity(count > 2, "maint_notifications")?;
            maintenance::command(session, &argv[2..], out)?;
        }
        b"trackinginfo" => {
            arity(count == 2, "trackinginfo")?;
            tracking::command::info(hub, session, out);
        }
        b"help" => help::write(out, "client", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("client", argv)),
    }
    Ok(())
}

/// The Redis error for an unknown subcommand.
pub(crate) fn unknown_subcommand(command: &str, argv: &[&[u8]]) -> SessionError {
    let name = String::from_utf8_lossy(&argv[1][..argv[1].len().min(128)]);
    let unknown = || format!("ERR unknown subcommand '{name}'. Try {} HELP.", command.to_uppercase());
    SessionError::Text(super::unsupported::subcommand_error(command, &name).unwrap_or_else(unknown))
}

/// The Redis error for a known subcommand with the wrong number of arguments.
pub(crate) fn wrong_subcommand(command: &str, argv: &[&[u8]]) -> SessionError {
    let name = String::from_utf8_lossy(&argv[1][..argv[1].len().min(128)]);
    SessionError::Text(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {} HELP.",
        command.to_uppercase()
    ))
}

fn on_off(arg: &[u8]) -> Result<bool, SessionError> {
    if arg.eq_ignore_ascii_case(b"on") {
        Ok(true)
    } else if arg.eq_ignore_ascii_case(b"off") {
        Ok(false)
    } else {
        Err(SessionError::Syntax)
    }
}

fn set_info(session: &mut Session, option: &[u8], value: &[u8]) -> Done {
    let name = String::from_utf8_lossy(option).to_lowercase();
    let text = client_name(value).map_err(|_| {
        SessionError::Text(format!("ERR {name} cannot contain spaces, newlines or special characters."))
    })?;
    match name.as_str() {
        "lib-name" => session.lib_name = text,
        "lib-ver" => session.lib_version = text,
        _ => return Err(SessionError::Text(format!("ERR Unrecognized option '{name}'"))),
    }
    Ok(())
}

/// One line of CLIENT LIST.
pub(super) fn line_of(hub: &Hub, session: &Session, now: Instant) -> String {
    let (flags, redirect) = hub.tracking.shown(session.id);
    format_client_line(hub.client_ids.client_id(session.id), session, now, flags, redirect)
}

/// A CLIENT LIST line without tracking information.
pub(super) fn line(session: &Session, now: Instant) -> String {
    format_client_line(session.id, session, now, "", -1)
}

/// The `flags` field of CLIENT LIST.
pub(super) fn flags_of(session: &Session, tracking: &str) -> String {
    let mut flags = String::new();
    match session.class {
        Class::Replica => flags.push('S'),
        Class::PubSub => flags.push('P'),
        Class::Normal if session.is_master_link => flags.push('M'),
        Class::Normal => {}
    }
    if session.monitors {
        flags.push('O');
    }
    if session.multi.is_some() {
        flags.push('x');
    }
    if session.blocked {
        flags.push('b');
    }
    flags.push_str(tracking);
    if session.is_readonly {
        flags.push('r');
    }
    if session.unix.is_some() {
        flags.push('U');
    }
    if session.no_evict {
        flags.push('e');
    }
    if session.no_touch {
        flags.push('T');
    }
    if flags.is_empty() {
        flags.push('N');
    }
    flags
}

fn format_client_line(id: u64, session: &Session, now: Instant, tracking: &str, redirect: i64) -> String {
    let flags = flags_of(session, tracking);
    let waiting = session.outbox.len();
    let mut text = String::with_capacity(256);
    let _ = writeln!(
        text,
        "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={} psub={} ssub={} multi={} watch={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem={} rbs=0 rbp=0 obl=0 oll={} omem={waiting} tot-mem={} events=r cmd={} user={} redir={redirect} resp={} lib-name={} lib-ver={}",
        id,
        session.peer_text(),
        session.local_text(),
        session.name,
        now.since(session.created).as_secs(),
        now.since(session.last_interaction).as_secs(),
        session.db,
        session.channels.len(),
        session.patterns.len(),
        session.shard_channels.len(),
        session.multi.map_or(-1, |queued| queued as i64),
        session.watching,
        session.outbox.input(),
        session.multi.map_or(0, |_| session.multi_bytes),
        usize::from(waiting > 0),
        session.memory_bytes(),
        session.last_command,
        session.user,
        if session.protocol == Protocol::Resp3 { 3 } else { 2 },
        session.lib_name,
        session.lib_version,
    );
    text
}

/// The filters of CLIENT LIST and CLIENT KILL, as HELP shows them.
macro_rules! filter_usage {
    () => {
        "[[NOT-]ID <id> ...] [[NOT-](TYPE | USER | ADDR | LADDR | IP | NAME | LIB-NAME | LIB-VER | DB | FLAGS | \
         CAPA) <value>] [(MAXAGE | IDLE) <seconds>] [SKIPME (YES | NO)]"
    };
}

#[rustfmt::skip]
pub(super) const SUBCOMMANDS: &[Command] = &[
    Command::new("client|caching", Exactly(3), NO_SCRIPT | LOADING | STALE,
        "Decides whether the next command's keys are tracked, in OPTIN or OPTOUT mode.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.0.0", "O(1)").args("mode(YES|NO)"),
    Command::new("client|capa", AtLeast(3), NO_SCRIPT | LOADING | STALE | ALLOW_BUSY,
        "Declares capabilities of this client. With REDIRECT, a replica sends it to the master.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "8.0.0", "O(1)").args("capability..."),
    Command::new("client|getname", Exactly(2), NO_SCRIPT | LOADING | STALE,
        "Returns the name of this connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "2.6.9", "O(1)"),
    Command::new("client|getredir", Exactly(2), NO_SCRIPT | LOADING | STALE,
        "Returns the ID of the connection that receives this connection's invalidations.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.0.0", "O(1)"),
    Command::new("client|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "5.0.0", "O(1)"),
    Command::new("client|id", Exactly(2), NO_SCRIPT | LOADING | STALE, "Returns the ID of this connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "5.0.0", "O(1)"),
    Command::new("client|info", Exactly(2), NO_SCRIPT | LOADING | STALE,
        "Describes this connection, in the format of CLIENT LIST.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.2.0", "O(1)").tips("nondeterministic_output"),
    Command::new("client|kill", AtLeast(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Closes the connections that match an address or all filters. SKIPME defaults to YES.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "2.4.0", "O(N)")
        .args("filter(ip:port!2.8.12|new-format([ID=client-id:int@2.8.12]|\
               [TYPE=normal_master_slave_pubsub@2.8.12(NORMAL|MASTER@3.2.0|SLAVE|REPLICA@5.0.0|\
               PUBSUB)]|[USER=username]|[ADDR=ip:port]|[LADDR=ip:port@6.2.0]|[SKIPME=yes/no])...)")
        .usage(concat!("<ip:port> | ", filter_usage!()))
        .history(&[
            ("2.8.12", "Filters by name and value."),
            ("2.8.12", "`ID`."),
            ("3.2.0", "`TYPE master`."),
            ("5.0.0", "`TYPE replica`; `slave` is still understood."),
            ("6.2.0", "`LADDR`."),
        ]),
    Command::new("client|list", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Describes the open connections, one per line.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "2.4.0", "O(N)")
        .args("[TYPE=normal_master_replica_pubsub@5.0.0(NORMAL|MASTER|REPLICA|PUBSUB)] \
               [ID=id@6.2.0(client-id:int...)]")
        .usage(filter_usage!())
        .tips("nondeterministic_output")
        .history(&[
            ("2.8.12", "Field `id`."),
            ("5.0.0", "`TYPE`."),
            ("6.0.0", "Field `user`."),
            ("6.2.0", "Fields `argv-mem`, `tot-mem`, `laddr`, `redir`, `ID`."),
            ("7.0.0", "Fields `resp`, `multi-mem`, `rbs`, `rbp`."),
            ("7.0.3", "Field `ssub`."),
        ]),
    Command::new("client|maint_notifications", AtLeast(2), NO_SCRIPT | LOADING | STALE,
        "Turns push messages about planned switchovers on or off.")
        .acl(acl::CONNECTION)
        .usage("ON [MOVING-ENDPOINT-TYPE <type>] | OFF"),
    Command::new("client|no-evict", Exactly(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Exempts this connection from client eviction.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "7.0.0", "O(1)").args("enabled(ON|OFF)"),
    Command::new("client|no-touch", Exactly(3), NO_SCRIPT | LOADING | STALE,
        "Stops this connection's commands from updating key access times.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "7.2.0", "O(1)").args("enabled(ON|OFF)"),
    Command::new("client|pause", AtLeast(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Delays all commands, or only writes, for the timeout in milliseconds.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "2.9.50", "O(1)").args("timeout:int [mode@6.2.0(WRITE|ALL)]")
        .history(&[("6.2.0", "`WRITE` and `ALL`.")]),
    Command::new("client|reply", Exactly(3), NO_SCRIPT | LOADING | STALE,
        "Turns replies on or off, or skips the next one.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "3.2.0", "O(1)").args("on_off_skip(ON|OFF|SKIP)"),
    Command::new("client|setinfo", Exactly(4), NO_SCRIPT | LOADING | STALE,
        "Records the name or version of the client library for CLIENT LIST.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "7.2.0", "O(1)").args("attr(LIB-NAME=libname|LIB-VER=libver)")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
    Command::new("client|setname", Exactly(3), NO_SCRIPT | LOADING | STALE, "Names this connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "2.6.9", "O(1)").args("connection-name"),
    Command::new("client|tracking", AtLeast(3), NO_SCRIPT | LOADING | STALE,
        "Turns invalidation messages for client-side caching on or off.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.0.0", "O(1)")
        .args("status(ON|OFF) [REDIRECT=client-id:int] [PREFIX=prefix]... [BCAST] [OPTIN] [OPTOUT] \
               [NOLOOP]"),
    Command::new("client|trackinginfo", Exactly(2), NO_SCRIPT | LOADING | STALE,
        "Returns the tracking settings of this connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.2.0", "O(1)"),
    Command::new("client|unblock", AtLeast(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Ends the blocking command of another connection, as a timeout by default.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "5.0.0", "O(log N)")
        .args("client-id:int [timeout_error(TIMEOUT|ERROR)]"),
    Command::new("client|unpause", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE, "Ends a CLIENT PAUSE.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.2.0", "O(N)"),
];

#[rustfmt::skip]
pub(crate) const ROWS: &[SessionRow] = &[
    Command::new("client", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Inspects and manages client connections.")
        .docs(DocGroup::Connection, "2.4.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).run(client),
];

pub(crate) const COMMANDS: &[SessionCommand] = &SessionCommand::from_rows::<{ ROWS.len() }>(ROWS);
