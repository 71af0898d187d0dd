//! CLIENT LIST and CLIENT KILL, which select sessions with the same filters.

use super::client::{flags_of, line_of};
use super::{Class, Close, Hub, Session, SessionError, SessionId};
use crate::base::resp::Writer;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Instant;
use std::collections::{BTreeMap, BTreeSet};

type Done = Result<(), SessionError>;

/// The flags that Valkey knows. Those that no session has here match nothing.
const KNOWN_FLAGS: &[u8] = b"AbBcdeEiIMNOPrRStTuUx";
/// The only capability, `redirect`.
const KNOWN_CAPABILITIES: &[u8] = b"r";
const INVALID_ID: &str = "ERR client-id should be greater than 0";

enum Condition<'a> {
    Ids(BTreeSet<SessionId>),
    /// `None` is the link to the master.
    Class(Option<Class>),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    Name(&'a [u8]),
    LibName(&'a [u8]),
    LibVersion(&'a [u8]),
    Db(usize),
    Flags(&'a [u8]),
    Capabilities(&'a [u8]),
    AgeSecondsMin(u64),
    IdleSecondsMin(u64),
}

impl<'a> Condition<'a> {
    /// Parses a filter with one value. `name` is in upper case and may begin with `NOT-`.
    fn parse(hub: &Hub, name: &str, value: &'a [u8]) -> Result<Self, SessionError> {
        let error = |text: String| SessionError::Text(format!("ERR {text}"));
        let shown = String::from_utf8_lossy(value);
        let (is_negated, field) = name.strip_prefix("NOT-").map_or((false, name), |field| (true, field));
        let integer = |label: &str| {
            parse_i64(value).ok_or_else(|| error(format!("{label} is not an integer or out of range")))
        };
        let seconds = |label: &str, min: u64| {
            let seconds = u64::try_from(integer(label)?).ok().filter(|seconds| *seconds >= min);
            seconds.ok_or_else(|| error(format!("{label} should be greater than 0")))
        };
        let letters = |kind: &str, known: &[u8]| {
            if value.iter().all(|letter| known.contains(letter)) {
                return Ok(value);
            }
            let filter = if is_negated { name } else { "provided" };
            Err(error(format!("Unknown {kind} found in the {filter} filter: {shown}")))
        };
        Ok(match field {
            "TYPE" => Condition::Class(class_named(value)?),
            "ADDR" => Condition::Address(value),
            "LADDR" => Condition::LocalAddress(value),
            "IP" => Condition::Ip(value),
            "USER" if hub.auth.acl.user(&shown).is_none() => {
                return Err(error(format!("No such user '{shown}'")));
            }
            "USER" => Condition::User(value),
            "NAME" => Condition::Name(value),
            "LIB-NAME" => Condition::LibName(value),
            "LIB-VER" => Condition::LibVersion(value),
            "DB" => {
                let last = hub.settings.databases.saturating_sub(1);
                let db = usize::try_from(integer(name)?).ok().filter(|db| *db <= last);
                Condition::Db(
                    db.ok_or_else(|| error(format!("{name} number should be between 0 and {last}")))?,
                )
            }
            "FLAGS" => Condition::Flags(letters("flags", KNOWN_FLAGS)?),
            "CAPA" => Condition::Capabilities(letters("capa", KNOWN_CAPABILITIES)?),
            // The latest forms of Redis and Valkey reject `MAXAGE 0`.
            "MAXAGE" if !is_negated => {
                Condition::AgeSecondsMin(seconds("maxage", u64::from(hub.auth.acl.has_latest_forms))?)
            }
            "IDLE" if !is_negated => Condition::IdleSecondsMin(seconds("idle", 1)?),
            _ => return Err(SessionError::Syntax),
        })
    }

    fn holds(&self, hub: &Hub, session: &Session, now: Instant) -> bool {
        // An attribute that was never set matches no value, not even the empty one.
        let is = |attribute: &str, value: &[u8]| !attribute.is_empty() && attribute.as_bytes() == value;
        match self {
            Condition::Ids(ids) => {
                ids.contains(&session.id) || ids.contains(&hub.client_ids.client_id(session.id))
            }
            Condition::Class(class) => *class == (!session.is_master_link).then_some(session.class),
            Condition::Address(value) => is(&session.peer_text(), value),
            Condition::LocalAddress(value) => is(&session.local_text(), value),
            Condition::Ip(value) => session.unix.is_none() && is(&session.peer.ip().to_string(), value),
            Condition::User(value) => is(&session.user, value),
            Condition::Name(value) => is(&session.name, value),
            Condition::LibName(value) => is(&session.lib_name, value),
            Condition::LibVersion(value) => is(&session.lib_version, value),
            Condition::Db(db) => session.db == *db,
            Condition::Flags(wanted) => {
                let flags = flags_of(session, hub.tracking.shown(session.id).0);
                wanted.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            Condition::Capabilities(wanted) => wanted.is_empty() || session.follows_redirects,
            Condition::AgeSecondsMin(seconds) => now.since(session.created).as_secs() >= *seconds,
            Condition::IdleSecondsMin(seconds) => now.since(session.last_interaction).as_secs() >= *seconds,
        }
    }
}

fn class_named(arg: &[u8]) -> Result<Option<Class>, SessionError> {
    match arg.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(Some(Class::Normal)),
        b"pubsub" => Ok(Some(Class::PubSub)),
        b"replica" | b"slave" => Ok(Some(Class::Replica)),
        b"master" | b"primary" => Ok(None),
        _ => Err(SessionError::Text(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(arg)))),
    }
}

/// A session must satisfy every condition.
#[derive(Default)]
struct Filter<'a> {
    /// By filter name, because a repeated filter replaces the earlier one.
    conditions: BTreeMap<String, Condition<'a>>,
    /// SKIPME, if given.
    skips_caller: Option<bool>,
}

impl<'a> Filter<'a> {
    fn parse(hub: &Hub, mut args: &[&'a [u8]]) -> Result<Self, SessionError> {
        let mut filter = Filter::default();
        while !args.is_empty() {
            let [name, value, ..] = *args else { return Err(SessionError::Syntax) };
            let name = String::from_utf8_lossy(name).to_ascii_uppercase();
            let mut value_count = 1;
            match name.as_str() {
                "SKIPME" if value.eq_ignore_ascii_case(b"yes") => filter.skips_caller = Some(true),
                "SKIPME" if value.eq_ignore_ascii_case(b"no") => filter.skips_caller = Some(false),
                "ID" | "NOT-ID" => {
                    value_count = args[1..].iter().take_while(|arg| parse_i64(arg).is_some()).count().max(1);
                    let ids = args[1..=value_count].iter().map(|arg| parse_id(arg).ok_or(INVALID_ID));
                    filter.conditions.insert(name, Condition::Ids(ids.collect::<Result<_, _>>()?));
                }
                _ => {
                    let condition = Condition::parse(hub, &name, value)?;
                    filter.conditions.insert(name, condition);
                }
            }
            args = &args[1 + value_count..];
        }
        Ok(filter)
    }

    fn matches(&self, hub: &Hub, session: &Session, now: Instant) -> bool {
        self.conditions
            .iter()
            .all(|(name, condition)| condition.holds(hub, session, now) != name.starts_with("NOT-"))
    }
}

fn parse_id(arg: &[u8]) -> Option<SessionId> {
    parse_i64(arg).and_then(|id| u64::try_from(id).ok()).filter(|&id| id > 0)
}

pub(super) fn list(hub: &Hub, caller: &Session, now: Instant, args: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let mut sessions: Vec<&Session> = hub
        .others()
        .filter(|session| !session.has_left())
        .chain(hub.master_link.as_deref())
        .chain([caller])
        .collect();
    sessions.sort_by_key(|session| session.id);
    let filter = Filter::parse(hub, args);
    match args {
        // The Redis form `ID id...` keeps the requested order and duplicates, and has its own error.
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"id") && is_id_list(ids, &filter) => {
            let mut listed = Vec::new();
            for id in ids {
                let id = u64::try_from(parse_i64(id).ok_or("ERR Invalid client ID")?).unwrap_or(0);
                let id = hub.client_ids.session_id(id);
                listed
                    .extend(sessions.binary_search_by_key(&id, |session| session.id).map(|at| sessions[at]));
            }
            sessions = listed;
        }
        _ => {
            let filter = filter?;
            let skipped = (filter.skips_caller == Some(true)).then_some(caller.id);
            sessions.retain(|session| Some(session.id) != skipped && filter.matches(hub, session, now));
        }
    }
    out.verbatim("txt", sessions.into_iter().map(|session| line_of(hub, session, now)).collect::<String>());
    Ok(())
}

/// Whether the arguments after `ID` are meant as IDs only, with no further filter.
fn is_id_list(args: &[&[u8]], filter: &Result<Filter<'_>, SessionError>) -> bool {
    match args.iter().position(|arg| parse_i64(arg).is_none()) {
        None => !args.is_empty(),
        Some(at) => at == 0 || matches!(filter, Err(SessionError::Syntax)),
    }
}

pub(super) fn kill(
    hub: &mut Hub,
    caller: &mut Session,
    now: Instant,
    args: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    let filter = match *args {
        [address] => Filter::parse(hub, &[b"ADDR", address, b"SKIPME", b"no"])?,
        _ => Filter::parse(hub, args)?,
    };
    let matches = |session: &Session| filter.matches(hub, session, now);
    // Failover tools disconnect clients so that they look for the master, which a proxy does for its clients.
    let is_for_failover = caller.is_named_sentinel() || hub.role != "master";
    let mut killed = if is_for_failover { hub.close_where(matches) } else { hub.kill_where(matches) };
    let selects_link = hub.master_link.as_ref().is_some_and(|link| filter.matches(hub, link, now));
    if let Some(link) = hub.master_link.as_mut().filter(|_| selects_link) {
        link.close = true;
        killed += 1;
    }
    if filter.skips_caller == Some(false) && filter.matches(hub, caller, now) {
        // A client that kills itself still gets the reply.
        caller.close = true;
        caller.outbox.kill(Close::AfterFlush);
        killed += 1;
    }
    match (args.len(), killed) {
        (1, 0) => return Err("ERR No such client".into()),
        (1, _) => out.ok(),
        _ => out.integer(killed as i64),
    }
    Ok(())
}
