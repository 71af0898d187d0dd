//! MONITOR: sends each command as a line to the monitoring clients. Passwords and administrative commands are
//! not shown. A monitor that does not read is disconnected like a slow subscriber. Without monitors the cost
//! is one branch.

use super::{Metrics, Recorder};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::acl::catalogue;
use crate::base::session::{Class, Outbox, Session, SessionId};
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::common::table::CommandId;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Monitors {
    by_session: BTreeMap<SessionId, Arc<Outbox>>,
}

impl Monitors {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    pub(crate) fn forget(&mut self, id: SessionId) {
        self.by_session.remove(&id);
    }
}

pub(crate) fn monitor(
    metrics: &mut Metrics,
    session: &mut Session,
    in_exec: bool,
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    if in_exec {
        return Err("ERR MONITOR isn't allowed for DENY BLOCKING client".into());
    }
    metrics.monitors.by_session.insert(session.id, session.outbox.clone());
    session.monitors = true;
    out.ok();
    Ok(())
}

/// The client address shown in a MONITOR line.
fn client_address(session: &Session) -> String {
    session.unix.as_ref().map_or_else(|| session.peer.to_string(), |path| format!("unix:{path}"))
}

impl Recorder<'_> {
    /// Shows a script call before the commands it runs. All other commands are shown after they have run.
    pub(crate) fn show_script(&self, now: Now, session: &Session, id: CommandId, argv: &[&[u8]]) {
        if self.table.entry(id).spec.has(RUNS_SCRIPT) {
            self.show(now, session.db, &client_address(session), argv);
        }
    }

    pub(crate) fn show_command(&self, now: Now, session: &Session, id: CommandId, argv: &[&[u8]]) {
        let spec = &self.table.entry(id).spec;
        let is_admin = catalogue::of_request(argv)
            .is_none_or(|index| catalogue::entries()[index].categories & acl::ADMIN != 0);
        if !is_admin && !spec.has(SUPERVISOR) && !spec.has(RUNS_SCRIPT) {
            // A script's session has its caller's address, but MONITOR shows `lua`.
            let source = if session.in_script { "lua".to_owned() } else { client_address(session) };
            self.show(now, session.db, &source, argv);
        }
    }

    /// Sends one line to all monitors. `source` is a client address or `lua`.
    pub(crate) fn show(&self, now: Now, db: usize, source: &str, argv: &[&[u8]]) {
        let us = self.metrics.wall_micros(now);
        let mut line = format!("+{}.{:06} [{db} {source}]", us / 1_000_000, us % 1_000_000);
        for (at, arg) in argv.iter().enumerate() {
            line.push(' ');
            if is_secret(argv, at) {
                line.push_str("\"(redacted)\"");
            } else {
                quote(arg, &mut line);
            }
        }
        line.push_str("\r\n");
        // The copy has no spare capacity, which the output limit would not count.
        let line = Bytes::copy_from_slice(line.as_bytes());
        let bytes_max = self.hub.settings.output_bytes_max(Class::PubSub);
        self.metrics.monitors.by_session.values().for_each(|outbox| outbox.push_message(&line, bytes_max));
    }
}

/// Whether the argument may be a credential of AUTH, HELLO or MIGRATE.
fn is_secret(argv: &[&[u8]], at: usize) -> bool {
    let is = |at: usize, name: &[u8]| argv.get(at).is_some_and(|arg| arg.eq_ignore_ascii_case(name));
    if is(0, b"auth") {
        return at > 0;
    }
    // A SETNAME value may also be `AUTH`. Redacting too much is safer than too little.
    (is(0, b"hello") && (is(at.wrapping_sub(1), b"auth") || is(at.wrapping_sub(2), b"auth")) && at > 2)
        || is(0, b"migrate") && at > 5
}

/// Quotes and escapes an argument so that redis-cli can parse it.
fn quote(arg: &[u8], line: &mut String) {
    line.push('"');
    for &byte in arg {
        match byte {
            b'\\' => line.push_str("\\\\"),
            b'"' => line.push_str("\\\""),
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            7 => line.push_str("\\a"),
            8 => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(byte)),
            _ => {
                let _ = write!(line, "\\x{byte:02x}");
            }
        }
    }
    line.push('"');
}

#[rustfmt::skip]
pub(crate) const MONITOR: Command =
    Command::new("monitor", Exactly(1), ADMIN | NO_SCRIPT | LOADING | STALE, "Shows every command.")
        .docs(DocGroup::Server, "1.0.0", "");
