//! SHUTDOWN and SHUTDOWN ABORT. An unsupervised master first pauses writes and waits up to `shutdown-timeout`
//! for its replicas. A supervised master asks its sentinels for a switchover instead, within the same limit.
//!
//! Invariant: every client that requested a shutdown gets an error if the process does not exit.

use super::super::{Level, Server};
use crate::commands::CommandError;
use crate::config::server::shutdown::ShutdownOptions;
use crate::resp::command::prelude::*;
use crate::resp::{Protocol, Writer};
use crate::server::ServerRow;
use crate::server::cluster::topology::Topology;
#[doc(hidden)]
pub use crate::server::compat::in_admin_shutdown::*;
use crate::server::replication::Role;
use crate::server::supervisor::SwitchoverWait;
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
    /// SAFE without FORCE: give up if the switchover leaves this server a master with slots.
    is_safe_only: bool,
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

    /// Number of clients that wait in SHUTDOWN.
    pub(crate) fn waiting_clients(&self) -> usize {
        self.requesters.len()
    }

    pub(crate) fn forget(&mut self, id: SessionId) {
        self.requesters.retain(|requester| *requester != id);
    }

    pub fn is_forced(&self) -> bool {
        self.force
    }
}

/// Parses the arguments of SHUTDOWN. `None` is SHUTDOWN ABORT.
fn parse_options(args: &[&[u8]]) -> Result<Option<ShutdownOptions>, CommandError> {
    let (mut all, mut abort) = (ShutdownOptions::default(), false);
    for arg in args {
        match arg.to_ascii_lowercase().as_slice() {
            b"nosave" if all.save != Some(true) => all.save = Some(false),
            b"save" if all.save != Some(false) => all.save = Some(true),
            b"now" => all.now = true,
            b"force" => all.force = true,
            b"safe" => all.safe = true,
            b"failover" => all.failover = true,
            b"abort" => abort = true,
            _ => return Err(CommandError::Syntax),
        }
    }
    if abort && all != ShutdownOptions::default() {
        return Err(CommandError::Syntax);
    }
    Ok((!abort).then_some(all))
}

fn shutdown(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let Some(options) = parse_options(&argv[1..])? else {
        if !s.is_ending() {
            return Err("ERR No shutdown in progress.".into());
        }
        s.cx.log(Level::Info, format!("shutdown aborted by {}", c.peer_text()));
        s.abort_shutdown(now);
        out.ok();
        return Ok(());
    };
    // Sentinels can replace any supervised master, not only one in a cluster.
    if options.failover && !s.cx.config.cluster.enabled && !s.is_supervised() {
        return Err("ERR SHUTDOWN FAILOVER is only supported in cluster mode.".into());
    }
    s.cx.log(Level::Info, format!("SHUTDOWN requested by {}", c.peer_text()));
    if !s.begin_shutdown(now, options) {
        return Err(FAILED.into());
    }
    // No reply: the connection closes when the process exits.
    s.cx.block(c);
    s.shutdown.requesters.push(c.id);
    Ok(())
}

impl Server {
    /// Whether a shutdown is in progress.
    pub fn is_ending(&self) -> bool {
        self.shutdown.is_waiting()
            || self.shutdown.awaits_switchover()
            || self.persistence.snapshot.is_ending()
    }

    /// Starts a shutdown. Returns false if SAFE forbids it.
    pub(crate) fn begin_shutdown(&mut self, now: Now, options: ShutdownOptions) -> bool {
        let is_first = !self.is_ending();
        let asks_for_switchover = is_first
            && (options.failover || !options.now)
            && self.may_delay_shutdown()
            && self.can_ask_for_switchover();
        let is_safe_only = options.safe && !options.force;
        if is_safe_only && !asks_for_switchover && self.refuse_unsafe_shutdown() {
            return false;
        }
        self.shutdown.force |= options.force;
        self.shutdown.is_safe_only = is_safe_only;
        if is_first {
            self.announce_stopping();
        }
        self.replication.is_stopping = true;
        self.wait_or_shut_down(now, options, asks_for_switchover);
        true
    }

    fn may_delay_shutdown(&self) -> bool {
        !self.persistence.loading && self.cx.config.ending.timeout_s > 0
    }

    /// Whether exiting would leave slots without a master. Logs the reason if so.
    fn refuse_unsafe_shutdown(&mut self) -> bool {
        let shard = self.cluster.topology.as_ref().and_then(Topology::own_shard);
        let is_unsafe = self.replication.is_master() && shard.is_some_and(|shard| !shard.slots.is_empty());
        if is_unsafe {
            self.cx.log(
                Level::Warning,
                "not shutting down: SAFE was given and this master owns slots; run `vedette failover` first, or \
                 add FORCE",
            );
        }
        is_unsafe
    }

    fn wait_or_shut_down(&mut self, now: Now, options: ShutdownOptions, asks_for_switchover: bool) {
        let save = options.save;
        let timeout = Duration::from_secs(self.cx.config.ending.timeout_s);
        let may_wait = !options.now && self.may_delay_shutdown();
        if asks_for_switchover {
            self.shutdown.switchover = Some((SwitchoverWait::new(now.mono, timeout), save));
            let message = format!(
                "asking the sentinels for a switchover, for up to {} s (SHUTDOWN NOW skips this)",
                timeout.as_secs()
            );
            return self.cx.log(Level::Info, message);
        }
        if may_wait && !self.is_ending() && self.may_have_unsent_replies(now.mono) {
            self.shutdown.switchover = Some((SwitchoverWait::new(now.mono, timeout), save));
        }
        // A running script stops the tick that would end the wait.
        if may_wait
            && !self.scripting.is_busy()
            && let Some((_, earlier)) = &mut self.shutdown.switchover
        {
            *earlier = save.or(*earlier);
            return;
        }
        self.shutdown.switchover = None;
        let waits = may_wait && self.has_replicas_behind();
        if !waits || self.persistence.snapshot.is_ending() {
            self.shutdown.replica_wait = None;
            return self.shut_down(now, save);
        }
        if self.shutdown.is_waiting() {
            return;
        }
        let until = now.mono + timeout;
        self.shutdown.replica_wait = Some((until, save));
        // Pause slightly past the deadline, so that there is no gap before the next step pauses writes again.
        self.cx.hub.pause(until + Duration::from_secs(1), true);
        self.cx.log(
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
        if let Some((mut wait, save)) = self.shutdown.switchover.take() {
            match self.await_switchover(now.mono, &mut wait) {
                true => self.shutdown.switchover = Some((wait, save)),
                false if self.shutdown.is_safe_only && self.refuse_unsafe_shutdown() => {
                    self.shutdown_failed()
                }
                false => self.shut_down(now, save),
            }
        }
        let Some((until, save)) = self.shutdown.replica_wait else { return };
        let behind = self.has_replicas_behind();
        if behind && now.mono < until {
            return;
        }
        if behind {
            self.cx.log(Level::Warning, "a replica has not caught up; shutting down anyway");
        }
        self.shutdown.replica_wait = None;
        self.shut_down(now, save);
    }

    fn abort_shutdown(&mut self, now: Now) {
        self.shutdown.replica_wait = None;
        self.persistence.snapshot.forget_ending();
        // During a switchover the sentinels own the pause.
        if !self.shutdown.awaits_switchover() {
            self.cx.hub.end_pause(None);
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
        let ending = std::mem::take(&mut self.shutdown);
        for id in ending.requesters {
            self.cx.unblock(id, reply.clone(), None);
        }
    }
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("shutdown", AtLeast(1), ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY,
        "Stops the server.")
        .docs(DocGroup::Server, "1.0.0", "O(N)")
        .args("[nosave_save(NOSAVE|SAVE)] [NOW@7.0.0] [FORCE@7.0.0] [ABORT@7.0.0] [SAFE@9.0.0] \
               [FAILOVER@9.0.0]")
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
            parse_options(&args).is_ok()
        };
        for line in ["", "nosave", "SAVE", "nosave nosave", "now force save", "abort", "safe failover"] {
            assert!(is_valid(line), "{line}");
        }
        for line in ["save nosave", "nosave save", "abort now", "force abort", "safe abort", "else"] {
            assert!(!is_valid(line), "{line}");
        }
    }
}
