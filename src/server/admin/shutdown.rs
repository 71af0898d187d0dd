//! SHUTDOWN and SHUTDOWN ABORT. An unsupervised master first pauses writes and waits up to `shutdown-timeout`
//! for its replicas. A supervised master asks its sentinels for a switchover instead, within the same limit.
//!
//! Invariant: every client that requested a shutdown gets an error if the process does not exit.

use super::super::{Level, Server};
use crate::commands::CommandError;
use crate::resp::command::prelude::*;
use crate::resp::{Protocol, Writer};
use crate::server::ServerRow;
#[doc(hidden)]
pub use crate::server::compat::in_admin_shutdown::*;
use crate::server::replication::Role;
use crate::server::supervised::shutdown_switchover::SwitchoverWait;
use crate::session::{Session, SessionId};
use crate::stdx::time::{Duration, Instant, Now};
use bytes::Bytes;

type Done = Result<(), CommandError>;

const FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// State of a pending shutdown.
#[derive(Debug, Default)]
pub struct ShutdownState {
    /// While waiting for replicas: the deadline, and whether to save afterwards.
    replica_wait: Option<(Instant, Option<bool>)>,
    /// While waiting for a switchover: the wait state, and whether to save afterwards.
    switchover: Option<(SwitchoverWait, Option<bool>)>,
    /// FORCE: exit even if the final snapshot fails.
    pub(crate) force: bool,
    /// Sessions that sent SHUTDOWN.
    requesters: Vec<SessionId>,
}

impl ShutdownState {
    pub fn is_waiting(&self) -> bool {
        self.replica_wait.is_some()
    }

    /// Time left to wait for replicas or a switchover, in milliseconds.
    pub fn left_ms(&self, now: Instant) -> Option<u128> {
        let switchover = self.switchover.as_ref().map(|(wait, _)| wait.deadline());
        self.replica_wait.map(|(until, _)| until).or(switchover).map(|until| until.since(now).as_millis())
    }

    pub(crate) fn awaits_switchover(&self) -> bool {
        self.switchover.is_some()
    }

    pub(crate) fn decline_switchover(&mut self) {
        if let Some((wait, _)) = &mut self.switchover {
            wait.decline();
        }
    }

    pub(crate) fn was_requested_by(&self, id: SessionId) -> bool {
        self.requesters.contains(&id)
    }

    pub fn is_forced(&self) -> bool {
        self.force
    }
}

#[derive(Default)]
struct ShutdownOptions {
    save: Option<bool>,
    now: bool,
    force: bool,
    abort: bool,
}

impl ShutdownOptions {
    fn parse(args: &[&[u8]]) -> Result<ShutdownOptions, CommandError> {
        let mut all = ShutdownOptions::default();
        for arg in args {
            match arg.to_ascii_lowercase().as_slice() {
                b"nosave" if all.save != Some(true) => all.save = Some(false),
                b"save" if all.save != Some(false) => all.save = Some(true),
                b"now" => all.now = true,
                b"force" => all.force = true,
                b"abort" => all.abort = true,
                _ => return Err(CommandError::Syntax),
            }
        }
        if all.abort && (all.save.is_some() || all.now || all.force) {
            return Err(CommandError::Syntax);
        }
        Ok(all)
    }
}

fn shutdown(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let args = ShutdownOptions::parse(&argv[1..])?;
    if args.abort {
        if !s.is_ending() {
            return Err("ERR No shutdown in progress.".into());
        }
        s.log(Level::Info, format!("shutdown aborted by {}", c.peer_text()));
        s.abort_shutdown(now);
        out.ok();
        return Ok(());
    }
    s.log(Level::Info, format!("SHUTDOWN requested by {}", c.peer_text()));
    // No reply: the connection closes when the process exits.
    s.block(c);
    s.admin.ending.requesters.push(c.id);
    s.admin.ending.force |= args.force;
    s.begin_shutdown(now, args.save, args.now);
    Ok(())
}

impl Server {
    /// Whether a shutdown is in progress.
    pub fn is_ending(&self) -> bool {
        self.admin.ending.is_waiting()
            || self.admin.ending.awaits_switchover()
            || self.admin.snapshot.is_ending()
    }

    /// Starts a shutdown. With `at_once`, waits neither for replicas nor for a switchover.
    pub(crate) fn begin_shutdown(&mut self, now: Now, save: Option<bool>, at_once: bool) {
        let is_first = !self.is_ending();
        if is_first {
            self.announce_stopping();
        }
        self.replication.is_stopping = true;
        let timeout = Duration::from_secs(self.config.ending.timeout_s);
        let may_wait = !at_once && !self.loading && !timeout.is_zero();
        if may_wait && is_first && self.can_ask_for_switchover() {
            self.admin.ending.switchover = Some((SwitchoverWait::new(now.mono, timeout), save));
            let message = format!(
                "asking the sentinels for a switchover, for up to {} s (SHUTDOWN NOW skips this)",
                timeout.as_secs()
            );
            return self.log(Level::Info, message);
        }
        // A running script stops the tick that would end the wait.
        if may_wait
            && !self.scripting.is_busy()
            && let Some((_, earlier)) = &mut self.admin.ending.switchover
        {
            *earlier = save.or(*earlier);
            return;
        }
        self.admin.ending.switchover = None;
        let waits = may_wait && self.has_replicas_behind();
        if !waits || self.admin.snapshot.is_ending() {
            self.admin.ending.replica_wait = None;
            return self.shut_down(now, save);
        }
        if self.admin.ending.is_waiting() {
            return;
        }
        let until = now.mono + timeout;
        self.admin.ending.replica_wait = Some((until, save));
        // Pause slightly past the deadline, so that there is no gap before the next step pauses writes again.
        self.hub.pause(until + Duration::from_secs(1), true);
        self.log(
            Level::Info,
            format!("waiting up to {} s for replicas (SHUTDOWN NOW skips this)", timeout.as_secs()),
        );
    }

    fn has_replicas_behind(&self) -> bool {
        let replication = &self.replication;
        let offset = replication.stream.offset();
        matches!(replication.role, Role::Master)
            && !self.is_supervised()
            && replication.replicas.online().any(|replica| replica.acked < offset)
    }

    /// Advances a pending shutdown. Call it several times per second.
    pub(crate) fn tick_shutdown(&mut self, now: Now) {
        if let Some((mut wait, save)) = self.admin.ending.switchover.take() {
            match self.await_switchover(now.mono, &mut wait) {
                true => self.admin.ending.switchover = Some((wait, save)),
                false => self.shut_down(now, save),
            }
        }
        let Some((until, save)) = self.admin.ending.replica_wait else { return };
        let behind = self.has_replicas_behind();
        if behind && now.mono < until {
            return;
        }
        if behind {
            self.log(Level::Warning, "a replica has not caught up; shutting down anyway");
        }
        self.admin.ending.replica_wait = None;
        self.shut_down(now, save);
    }

    fn abort_shutdown(&mut self, now: Now) {
        self.admin.ending.replica_wait = None;
        self.admin.snapshot.forget_ending();
        // During a switchover the sentinels own the pause.
        if !self.admin.ending.awaits_switchover() {
            self.hub.end_pause(None);
        }
        self.shutdown_failed();
        self.serve_ready(now);
    }

    /// Cancels the shutdown and sends an error to the sessions that requested it.
    pub(crate) fn shutdown_failed(&mut self) {
        let mut reply = Vec::new();
        Writer::new(&mut reply, Protocol::Resp2).error(FAILED);
        let reply = Bytes::from(reply);
        self.replication.is_stopping = false;
        let ending = std::mem::take(&mut self.admin.ending);
        for id in ending.requesters {
            self.unblock(id, reply.clone(), None);
        }
    }
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("shutdown", AtLeast(1), ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY,
        "Stops the server.")
        .docs(DocGroup::Server, "1.0.0", "O(N)")
        .args("[nosave_save(NOSAVE|SAVE)] [NOW@7.0.0] [FORCE@7.0.0] [ABORT@7.0.0]")
        .history(&[("7.0.0", "`NOW`, `FORCE`, `ABORT`.")])
        .run(shutdown),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::resp::{Batch, Limits, Parser, encode};
    use crate::server::{Action, Input};
    use crate::session::{Outbox, Stop};
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    #[test]
    fn writes_block_once_exit_is_decided() {
        let now = Now::at_millis(1_000_000);
        let config = ServerConfig { save: Vec::new(), ..ServerConfig::default() };
        let mut server = Server::new(config, 1, now);
        let at = SocketAddr::from((Ipv4Addr::LOCALHOST, 5));
        let (id, _) = server.open(now, at, at, Arc::new(Outbox::default())).unwrap();
        let send = |server: &mut Server, args: &[&[u8]]| {
            let mut request = Vec::new();
            encode::command(&mut request, args);
            let mut batch = Batch::default();
            batch.fill(&mut Parser::default(), &request, &Limits::AFTER_AUTH, usize::MAX).unwrap();
            let mut out = Vec::new();
            let turn = server.execute_batch(now, id, &batch, &request, &|| now.mono, &mut out);
            (String::from_utf8(out).unwrap(), turn.stop)
        };
        send(&mut server, &[b"SET", b"a", b"1"]);
        let mut actions = Vec::new();
        server.handle(now, Input::Terminate { by_interrupt: false }, &mut actions);
        assert!(actions.iter().any(|action| matches!(action, Action::Exit { code: 0 })), "{actions:?}");
        assert_eq!(send(&mut server, &[b"GET", b"a"]), ("$1\r\n1\r\n".into(), Stop::No));
        // The file is closed, so clients must not see writes that a restart would lose.
        assert_eq!(send(&mut server, &[b"SET", b"a", b"2"]), (String::new(), Stop::Blocked));
    }

    #[test]
    fn option_combinations_match_redis() {
        let is_valid = |line: &str| {
            let args: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
            ShutdownOptions::parse(&args).is_ok()
        };
        for line in ["", "nosave", "SAVE", "nosave nosave", "now force save", "abort"] {
            assert!(is_valid(line), "{line}");
        }
        for line in ["save nosave", "nosave save", "abort now", "force abort", "else"] {
            assert!(!is_valid(line), "{line}");
        }
    }
}
