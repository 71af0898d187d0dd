//! Connection commands: HELLO, AUTH, RESET, QUIT, PING, ECHO and SELECT.

use super::SessionError;
use super::auth::AuthResult;
use super::login::Login;
use super::{Class, Hub, ReplyMode, Session, SessionCommand, SessionRow};
use crate::base::resp::command::prelude::*;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Now;

type Done = Result<(), SessionError>;

const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";
const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const AUTH_THROTTLED: &str = "ERR too many failed authentications from this address, try again in a second";
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?";
const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

fn hello(hub: &mut Hub, session: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let mut protocol = session.protocol;
    if let Some(version) = argv.get(1) {
        protocol = match parse_i64(version) {
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
        };
    }
    // Options are read first and take effect together: a bad one leaves the session as it was.
    let (mut login, mut name) = (None, None);
    let mut rest = argv.get(2..).unwrap_or(&[]);
    while let Some((option, more)) = rest.split_first() {
        rest = match more {
            [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                login = Some((user, password));
                rest
            }
            [wanted, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                name = Some(client_name(wanted)?);
                rest
            }
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(SessionError::Text(format!("ERR Syntax error in HELLO option '{option}'")));
            }
        };
    }
    if let Some((user, password)) = login {
        authenticate(hub, session, now, argv[0], user, password)?;
    }
    if !session.authenticated {
        return Err(HELLO_NOAUTH.into());
    }
    if let Some(name) = name {
        session.name = name;
    }
    session.protocol = protocol;
    hub.pubsub.set_protocol(session);
    hub.tracking.set_protocol(session);
    out.set_protocol(protocol);
    // As in Redis, a sentinel reports a mode but no role.
    let has_role = hub.settings.mode != "sentinel";
    let has_zone = !hub.availability_zone.is_empty();
    out.map(6 + usize::from(has_role) + usize::from(has_zone));
    out.bulk(b"server");
    out.bulk(b"redis");
    out.bulk(b"version");
    out.bulk(hub.settings.version.as_bytes());
    out.bulk(b"proto");
    out.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
    out.bulk(b"id");
    out.integer(hub.client_ids.client_id(session.id) as i64);
    out.bulk(b"mode");
    out.bulk(hub.settings.mode.as_bytes());
    if has_role {
        out.bulk(b"role");
        out.bulk(hub.role.as_bytes());
    }
    out.bulk(b"modules");
    out.array(0);
    if has_zone {
        out.bulk(b"availability_zone");
        out.bulk(hub.availability_zone.as_bytes());
    }
    Ok(())
}

fn auth(hub: &mut Hub, session: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match argv {
        [_, password] if !hub.auth.is_required() => {
            // The client would log in with this password again, so giving it to the default user locks nobody out.
            if session.user == "default" {
                hub.auth.logins.insert(session.id, Login::new("default", Some(password)));
            }
            return Err(NO_PASSWORD.into());
        }
        [_, password] => authenticate(hub, session, now, argv[0], b"default", password)?,
        [_, user, password] => authenticate(hub, session, now, argv[0], user, password)?,
        _ => return Err(SessionError::Syntax),
    }
    out.ok();
    Ok(())
}

fn authenticate(
    hub: &mut Hub,
    session: &mut Session,
    now: Now,
    command: &[u8],
    user: &[u8],
    password: &[u8],
) -> Done {
    match hub.auth.check(now.mono, session.remote_ip(), user, password) {
        AuthResult::Right => {
            session.authenticated = true;
            hub.unauthenticated.remove(&session.id);
            session.user = String::from_utf8_lossy(user).into_owned();
            hub.auth.logins.insert(session.id, Login::new(&session.user, Some(password)));
            session.unlimited_at = 0;
            Ok(())
        }
        AuthResult::Wrong => {
            hub.note_failed_login(session, now, user, command);
            Err(WRONGPASS.into())
        }
        AuthResult::Later => Err(AUTH_THROTTLED.into()),
    }
}

/// Validates a client name, so that it cannot break the format of CLIENT LIST.
pub(super) fn client_name(name: &[u8]) -> Result<String, SessionError> {
    match std::str::from_utf8(name) {
        Ok(name) if name.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(name.to_owned()),
        _ => Err(BAD_NAME.into()),
    }
}

fn ping(_: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match argv {
        _ if argv.len() > 2 => return Err(SessionError::Arity("ping".into())),
        _ if session.is_in_subscribe_mode() => {
            out.array(2);
            out.bulk(b"pong");
            out.bulk(argv.get(1).copied().unwrap_or(b""));
        }
        [_, message] => out.bulk(message),
        _ => out.raw(b"+PONG\r\n"),
    }
    Ok(())
}

fn echo(_: &mut Hub, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    out.bulk(argv[1]);
    Ok(())
}

fn select(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let index = parse_i64(argv[1]).ok_or(SessionError::NotInteger)?;
    if i32::try_from(index).is_err() {
        return Err("ERR value is out of range, value must between -2147483648 and 2147483647".into());
    }
    match usize::try_from(index) {
        Ok(db) if db < hub.settings.databases => session.db = db,
        _ => return Err("ERR DB index is out of range".into()),
    }
    out.ok();
    Ok(())
}

fn quit(hub: &mut Hub, session: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    session.close = true;
    // The socket may linger briefly. Unsubscribe now, or PUBLISH would count it as a receiver.
    stop_listening(hub, session);
    out.ok();
    Ok(())
}

fn stop_listening(hub: &mut Hub, session: &mut Session) {
    hub.pubsub.forget(session);
    session.channels.clear();
    session.patterns.clear();
    session.shard_channels.clear();
    session.memory.subscriptions = 0;
    hub.tracking.forget(session.id);
    session.tracks = false;
}

/// Resets the session to its initial state, keeping the ID. The caller resets any state that it holds for the
/// session.
fn reset(hub: &mut Hub, session: &mut Session, now: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    stop_listening(hub, session);
    session.monitors = false;
    session.maintenance = false;
    session.class = Class::Normal;
    session.protocol = Protocol::Resp2;
    session.db = 0;
    session.name.clear();
    session.reply_mode = ReplyMode::On;
    session.no_evict = false;
    session.no_touch = false;
    session.is_readonly = false;
    session.skips_commit = false;
    session.authenticated = !hub.auth.is_required();
    if !session.authenticated {
        hub.unauthenticated.entry(session.id).or_insert(now.mono);
    }
    session.user = "default".to_owned();
    session.unlimited_at = 0;
    out.set_protocol(Protocol::Resp2);
    out.simple("RESET");
    Ok(())
}

#[rustfmt::skip]
pub(crate) const ROWS: &[SessionRow] = &[
    Command::new("hello", AtLeast(1), NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY,
        "Negotiates the protocol version; optionally authenticates and names the connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.0.0", "O(1)")
        .args("[arguments(protover:int [AUTH=username_password(username password)] [SETNAME=clientname])]")
        .history(&[("6.2.0", "`protover` may be left out.")])
        .run(hello),
    Command::new("auth", AtLeast(2), NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY,
        "Authenticates the connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "1.0.0", "O(N)").args("[username@6.0.0] password")
        .history(&[("6.0.0", "A user may be named.")])
        .run(auth),
    // PING fails on a replica that must not serve stale data, which is how sentinels and client pools detect
    // that state.
    Command::new("ping", AtLeast(1), FAST, "Returns PONG, or the given message.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "1.0.0", "O(1)").args("[message]")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .run(ping),
    Command::new("echo", Exactly(2), LOADING | STALE | FAST, "Returns its argument.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "1.0.0", "O(1)").args("message")
        .run(echo),
    Command::new("select", Exactly(2), LOADING | STALE | FAST, "Changes the selected database.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "1.0.0", "O(1)").args("index:int")
        .run(select),
    Command::new("quit", AtLeast(1), NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY,
        "Closes the connection.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "1.0.0", "O(1)")
        .run(quit),
    Command::new("reset", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY,
        "Resets the connection to its initial state.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Connection, "6.2.0", "O(1)")
        .run(reset),
];

pub(crate) const COMMANDS: &[SessionCommand] = &SessionCommand::from_rows::<{ ROWS.len() }>(ROWS);
