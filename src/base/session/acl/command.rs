//! The ACL command and its subcommands.

use super::catalogue;
use super::{Denied, Order, Selector};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::client::{unknown_subcommand, wrong_subcommand};
use crate::base::session::handshake;
use crate::base::session::{Close, Hub, Session, SessionCommand, SessionError, SessionRow};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Now;

type Done = Result<(), SessionError>;

const GENPASS_BITS_MAX: i64 = 4096;
const NO_FILE: &str = "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis configuration.";

fn acl(hub: &mut Hub, session: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let count = argv.len();
    let subcommand = argv[1].to_ascii_lowercase();
    let arity = |fits: bool| {
        let name = String::from_utf8_lossy(&subcommand);
        match &*name {
            _ if fits => Ok(()),
            "cat" | "genpass" | "log" => Err(wrong_subcommand("acl", argv)),
            _ => Err(SessionError::Arity(format!("acl|{name}"))),
        }
    };
    match subcommand.as_slice() {
        b"whoami" => {
            arity(count == 2)?;
            out.bulk(session.user.as_bytes());
        }
        b"users" => {
            arity(count == 2)?;
            let names: Vec<&str> = hub.auth.acl.users().map(|user| user.name.as_str()).collect();
            out.array(names.len());
            names.iter().for_each(|name| out.bulk(name.as_bytes()));
        }
        b"list" => {
            arity(count == 2)?;
            let acl = &hub.auth.acl;
            let lines: Vec<String> = acl.users().map(|user| user.text_in(acl.has_latest_forms)).collect();
            out.array(lines.len());
            lines.iter().for_each(|line| out.bulk(line.as_bytes()));
        }
        b"cat" => {
            arity(count == 2 || count == 3)?;
            cat(hub, argv.get(2).copied(), out)?;
        }
        b"getuser" => {
            arity(count == 3)?;
            get_user(hub, argv[2], out);
        }
        b"setuser" => {
            arity(count >= 3)?;
            let name = text(argv[2]);
            let rules: Vec<Vec<u8>> = argv[3..].iter().map(|rule| rule.to_vec()).collect();
            hub.auth.acl.set_user(&name, &rules).map_err(error)?;
            hub.drop_forbidden_listeners(session);
            out.ok();
        }
        b"deluser" => {
            arity(count >= 3)?;
            if argv[2..].contains(&&b"default"[..]) {
                return Err("ERR The 'default' user cannot be removed".into());
            }
            let names: Vec<String> = argv[2..].iter().map(|name| text(name)).collect();
            let deleted: Vec<String> = names.into_iter().filter(|name| hub.auth.acl.delete(name)).collect();
            hub.kill_where(|other| deleted.contains(&other.user));
            if deleted.contains(&session.user) {
                session.outbox.kill(Close::AfterFlush);
                session.close = true;
            }
            out.integer(deleted.len() as i64);
        }
        b"genpass" => {
            arity(count == 2 || count == 3)?;
            genpass(hub, argv.get(2).copied(), out)?;
        }
        b"dryrun" => {
            arity(count >= 4)?;
            dry_run(hub, session, &argv[2..], out)?;
        }
        b"log" => {
            arity(count == 2 || count == 3)?;
            log(hub, argv.get(2).copied(), now, out)?;
        }
        b"load" | b"save" => {
            arity(count == 2)?;
            if !hub.auth.acl.has_file {
                return Err(NO_FILE.into());
            }
            let save = subcommand == b"save";
            let text = save.then(|| hub.auth.acl.text());
            // The daemon replies after reading or writing the file.
            hub.auth.acl.order = Some(text.map_or(Order::Load, |text| Order::Save { text }));
        }
        b"help" => help::write(out, "acl", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("acl", argv)),
    }
    Ok(())
}

fn text(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg).into_owned()
}

fn error(why: String) -> SessionError {
    SessionError::Text(format!("ERR {why}"))
}

fn cat(hub: &Hub, name: Option<&[u8]>, out: &mut Writer<'_>) -> Done {
    let Some(name) = name else {
        out.array(catalogue::CATEGORIES.len());
        catalogue::CATEGORIES.iter().for_each(|name| out.bulk(name.as_bytes()));
        return Ok(());
    };
    let unknown = || SessionError::Text(format!("ERR Unknown category '{}'", text(name)));
    let bit = catalogue::category(&text(name)).ok_or_else(unknown)?;
    let has = |entry: &&catalogue::Entry| {
        let command = entry.name.split('|').next().unwrap_or_default();
        entry.categories & bit != 0 && hub.settings.port.knows.is_none_or(|knows| knows(command))
    };
    let found: Vec<&str> = catalogue::entries().iter().filter(has).map(|entry| entry.name).collect();
    out.array(found.len());
    found.iter().for_each(|name| out.bulk(name.as_bytes()));
    Ok(())
}

fn get_user(hub: &Hub, name: &[u8], out: &mut Writer<'_>) {
    let Some(user) = hub.auth.acl.user(&text(name)) else { return out.null() };
    let has_latest_forms = hub.auth.acl.has_latest_forms;
    let shows_databases = user.shows_databases(has_latest_forms);
    out.map(6 + usize::from(shows_databases));
    out.bulk(b"flags");
    let flags = user.flags_in(has_latest_forms);
    out.set(flags.len());
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    let hashes: Vec<String> = user.hashes().collect();
    out.array(hashes.len());
    hashes.iter().for_each(|hash| out.bulk(hash.as_bytes()));
    describe(user.root(), shows_databases, has_latest_forms, out);
    out.bulk(b"selectors");
    out.array(user.selectors().len());
    for selector in user.selectors() {
        out.map(3 + usize::from(shows_databases));
        describe(selector, shows_databases, has_latest_forms, out);
    }
}

fn describe(selector: &Selector, shows_databases: bool, as_written: bool, out: &mut Writer<'_>) {
    for (name, value) in [
        ("commands", selector.commands_text(as_written)),
        ("keys", selector.keys_text()),
        ("channels", selector.channels_text()),
    ] {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
    if shows_databases {
        out.bulk(b"databases");
        out.bulk(selector.databases_text().trim_start_matches("resetdbs").as_bytes());
    }
}

fn genpass(hub: &Hub, bits: Option<&[u8]>, out: &mut Writer<'_>) -> Done {
    let bad = "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096";
    let bits = match bits {
        None => 256,
        Some(arg) => Some(parse_i64(arg).ok_or("ERR value is not an integer or out of range")?)
            .filter(|bits| (1..=GENPASS_BITS_MAX).contains(bits))
            .ok_or(bad)?,
    };
    let digits = (bits as usize).div_ceil(4);
    let mut bytes = vec![0; digits.div_ceil(2)];
    let fill = hub.settings.port.entropy.ok_or("ERR no random source is available to generate a password")?;
    if !fill(&mut bytes) {
        return Err("ERR cannot read random bytes from the system to generate a password".into());
    }
    let mut hex = hex::encode(bytes);
    hex.truncate(digits);
    out.bulk(hex.as_bytes());
    Ok(())
}

fn dry_run(hub: &Hub, session: &Session, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let user = hub.auth.acl.user(&text(argv[0]));
    let user = user.ok_or_else(|| error(format!("User '{}' not found", text(argv[0]))))?;
    let argv = &argv[1..];
    let name = text(argv[0]).to_ascii_lowercase();
    // Commands that need no authentication are allowed regardless of ACL rules.
    if handshake::COMMANDS.iter().any(|row| row.spec.name == name && row.spec.has(NO_AUTH)) {
        out.ok();
        return Ok(());
    }
    let known = hub.settings.port.knows.is_none_or(|knows| knows(&name));
    // The first argument of a container command is always its subcommand.
    let is_unknown_subcommand = |index: usize| {
        let is_subcommand = catalogue::entries()[index].name.contains('|');
        argv.len() > 1 && !is_subcommand && catalogue::subcommands(index).next().is_some()
    };
    let index = catalogue::of_request(argv).filter(|index| known && !is_unknown_subcommand(*index));
    let index = index.ok_or_else(|| error(format!("Command '{}' not found", text(argv[0]))))?;
    if let Some(command) = catalogue::command(index).filter(|_| hub.auth.acl.has_latest_forms)
        && command.is_documented()
        && !command.spec.arity.accepts(argv.len())
    {
        return Err(error(format!("wrong number of arguments for '{}' command", command.spec.name)));
    }
    let keys = match hub.settings.port.keys {
        Some(keys) => keys(argv).map_err(SessionError::Text)?,
        None => Vec::new(),
    };
    match hub.auth.acl.check(user, Some(index), argv, keys.iter().copied(), hub.db_context(session)) {
        None => out.ok(),
        Some(denied) => {
            let shown = |at: usize| argv.get(at).map(|arg| text(arg)).unwrap_or_default();
            let message = match denied {
                _ if hub.auth.acl.has_latest_forms => denied.explanation(&user.name, argv, true),
                Denied::Database(_) => denied.explanation(&user.name, argv, true),
                Denied::Command => format!(
                    "This user has no permissions to run the '{}' command",
                    catalogue::entries()[index].name
                ),
                Denied::Key(at) => format!("This user has no permissions to access the '{}' key", shown(at)),
                Denied::Channel(at) => {
                    format!("This user has no permissions to access the '{}' channel", shown(at))
                }
            };
            out.bulk(message.as_bytes());
        }
    }
    Ok(())
}

fn log(hub: &mut Hub, arg: Option<&[u8]>, now: Now, out: &mut Writer<'_>) -> Done {
    let has_latest_forms = hub.auth.acl.has_latest_forms;
    let log = &mut hub.auth.acl.log;
    let count = match arg {
        None => 10,
        Some(arg) if arg.eq_ignore_ascii_case(b"reset") => {
            log.entries.clear();
            out.ok();
            return Ok(());
        }
        Some(arg) => {
            let count = parse_i64(arg).ok_or(SessionError::NotInteger)?;
            usize::try_from(count).unwrap_or(0)
        }
    };
    let shown = log.entries.len().min(count);
    out.array(shown);
    for entry in log.entries.iter().take(shown) {
        out.map(if has_latest_forms { 10 } else { 7 });
        out.bulk(b"count");
        out.integer(entry.count as i64);
        let age_ms = now.wall.as_millis().saturating_sub(entry.at.as_millis());
        for (name, value) in [
            ("reason", entry.reason.as_bytes()),
            ("context", entry.context.as_bytes()),
            ("object", &entry.object),
            ("username", entry.user.as_bytes()),
        ] {
            out.bulk(name.as_bytes());
            out.bulk(value);
        }
        out.bulk(b"age-seconds");
        out.double(age_ms as f64 / 1000.0);
        out.bulk(b"client-info");
        out.bulk(entry.client.as_bytes());
        if has_latest_forms {
            for (name, value) in [
                ("entry-id", entry.id),
                ("timestamp-created", entry.created.as_millis()),
                ("timestamp-last-updated", entry.at.as_millis()),
            ] {
                out.bulk(name.as_bytes());
                out.integer(value as i64);
            }
        }
    }
    Ok(())
}

#[rustfmt::skip]
pub(crate) const SUBCOMMANDS: &[Command] = &[
    Command::new("acl|cat", AtLeast(2), NO_SCRIPT | LOADING | STALE,
        "Lists the ACL categories, or the commands in one category.")
        .docs(DocGroup::Server, "6.0.0", "O(1)").args("[categoryname]"),
    Command::new("acl|deluser", AtLeast(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Deletes users and closes their connections.")
        .docs(DocGroup::Server, "6.0.0", "O(1)").args("username..."),
    Command::new("acl|dryrun", AtLeast(4), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Checks whether a user may run a command, without running it.")
        .docs(DocGroup::Server, "7.0.0", "O(1)").args("username command [arg...]"),
    Command::new("acl|genpass", AtLeast(2), NO_SCRIPT | LOADING | STALE,
        "Returns a random password in hexadecimal, of 256 bits by default.")
        .docs(DocGroup::Server, "6.0.0", "O(1)").args("[bits:int]"),
    Command::new("acl|getuser", Exactly(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns the flags, password hashes and permissions of a user.")
        .docs(DocGroup::Server, "6.0.0", "O(N)").args("username")
        .history(&[("6.2.0", "Patterns of channels."), ("7.0.0", "Selectors; patterns are shown as rules.")]),
    Command::new("acl|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "6.0.0", "O(1)"),
    Command::new("acl|list", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns the rules of every user, in the format of the ACL file.")
        .docs(DocGroup::Server, "6.0.0", "O(N)"),
    Command::new("acl|load", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Replaces all users with those in the ACL file.")
        .docs(DocGroup::Server, "6.0.0", "O(N)"),
    Command::new("acl|log", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns recent denials and failed logins (10 by default), or clears them.")
        .docs(DocGroup::Server, "6.0.0", "O(N)").args("[operation(count:int|RESET)]"),
    Command::new("acl|save", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Writes all users to the ACL file.")
        .docs(DocGroup::Server, "6.0.0", "O(N)"),
    Command::new("acl|setuser", AtLeast(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Applies rules to a user, and creates the user if necessary.")
        .docs(DocGroup::Server, "6.0.0", "O(N)").args("username [rule...]")
        .history(&[("6.2.0", "Patterns of channels."), ("7.0.0", "Selectors, and rights by key.")]),
    Command::new("acl|users", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE, "Lists the user names.")
        .docs(DocGroup::Server, "6.0.0", "O(N)"),
    Command::new("acl|whoami", Exactly(2), NO_SCRIPT | LOADING | STALE,
        "Returns the user of this connection.")
        .docs(DocGroup::Server, "6.0.0", "O(1)"),
];

#[rustfmt::skip]
pub(crate) const ROWS: &[SessionRow] = &[
    Command::new("acl", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI,
        "Inspects and modifies ACL users.")
        .docs(DocGroup::Server, "6.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).run(acl),
];

pub(crate) const COMMANDS: &[SessionCommand] = &SessionCommand::from_rows::<{ ROWS.len() }>(ROWS);
