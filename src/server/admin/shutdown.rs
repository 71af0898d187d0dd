//! SHUTDOWN and SHUTDOWN ABORT. An unsupervised master first pauses writes and waits up to `shutdown-timeout`
//! for its replicas. A supervised master asks its sentinels for a switchover instead, within the same limit.
//!
//! Invariant: every client that requested a shutdown gets an error if the process does not exit.

use crate::base::config::server::shutdown::{ShutdownConfig, ShutdownOptions};
use crate::base::resp::command::prelude::*;
use crate::base::session::pause::PauseReason;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;
use crate::server::supervision::orders::SwitchoverWait;
use bytes::Bytes;

pub(crate) const FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// State of a pending shutdown.
#[derive(Debug, Default)]
pub(crate) struct ShutdownState {
    /// While waiting for replicas: the deadline, and whether to save afterwards.
    replica_wait: Option<(Instant, Option<bool>)>,
    /// While waiting for a switchover: the wait state, and whether to save afterwards.
    switchover: Option<(SwitchoverWait, Option<bool>)>,
    /// While waiting for the base file that makes the AOF valid: whether to save afterwards.
    base_wait: Option<bool>,
    /// The process exits even though the AOF is not valid.
    skips_base: bool,
    /// FORCE: exit even if the AOF base or the final snapshot fails.
    force: bool,
    /// SAFE without FORCE: give up if the switchover leaves this server a master with slots.
    is_safe_only: bool,
    /// Sessions that sent SHUTDOWN.
    requesters: Vec<SessionId>,
    /// A termination signal deferred by a running script; true for SIGINT.
    deferred_signal: Option<bool>,
}

impl ShutdownState {
    pub(crate) fn is_waiting(&self) -> bool {
        self.replica_wait.is_some()
    }

    /// Time left to wait for replicas or a switchover, in milliseconds.
    pub(crate) fn left_ms(&self, now: Instant) -> Option<u128> {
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

    pub(crate) fn is_forced(&self) -> bool {
        self.force
    }
}

/// Parses the arguments of SHUTDOWN. `None` is SHUTDOWN ABORT.
pub(crate) fn parse_options(args: &[&[u8]]) -> Result<Option<ShutdownOptions>, CommandError> {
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

/// The facts about the other components on which a shutdown depends.
#[derive(Default)]
pub(crate) struct Status {
    pub is_loading: bool,
    pub is_script_busy: bool,
    pub is_saving_for_exit: bool,
    pub can_switch_over: bool,
    pub may_have_unsent_replies: bool,
    pub is_master_of_slots: bool,
    pub has_replicas_behind: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait,
    /// SAFE forbids the shutdown.
    Refuse,
    /// Without a value, `save` depends on whether save points are configured.
    Exit {
        save: Option<bool>,
    },
}

impl ShutdownState {
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context,
        now: Now,
        options: ShutdownOptions,
        status: &Status,
    ) -> Step {
        let is_first = !self.is_waiting() && !self.awaits_switchover() && !status.is_saving_for_exit;
        let timeout_s = cx.config.ending.timeout_s;
        let may_delay = !status.is_loading && timeout_s > 0;
        let asks_for_switchover =
            is_first && (options.failover || !options.now) && may_delay && status.can_switch_over;
        let is_safe_only = options.safe && !options.force;
        if is_safe_only && !asks_for_switchover && status.is_master_of_slots {
            return refuse_unsafe(cx);
        }
        self.force |= options.force;
        self.is_safe_only = is_safe_only;
        let (save, timeout) = (options.save, Duration::from_secs(timeout_s));
        let may_wait = !options.now && may_delay;
        if asks_for_switchover || (may_wait && is_first && status.may_have_unsent_replies) {
            self.switchover = Some((SwitchoverWait::new(now.mono, timeout), save));
        }
        if asks_for_switchover {
            let message = format!(
                "asking the sentinels for a switchover, for up to {timeout_s} s (SHUTDOWN NOW skips this)"
            );
            cx.log(Level::Info, message);
            return Step::Wait;
        }
        // A running script stops the tick that would end the wait.
        if may_wait
            && !status.is_script_busy
            && let Some((_, earlier)) = &mut self.switchover
        {
            *earlier = save.or(*earlier);
            return Step::Wait;
        }
        self.switchover = None;
        if !may_wait || !status.has_replicas_behind || status.is_saving_for_exit {
            self.replica_wait = None;
            return Step::Exit { save };
        }
        if !self.is_waiting() {
            let until = now.mono + timeout;
            self.replica_wait = Some((until, save));
            // Pause slightly past the deadline, so that there is no gap before the next step pauses writes again.
            cx.hub.pause_writes(PauseReason::Shutdown, until + Duration::from_secs(1));
            cx.log(
                Level::Info,
                format!("waiting up to {timeout_s} s for replicas (SHUTDOWN NOW skips this)"),
            );
        }
        Step::Wait
    }

    /// The session gets no reply: its connection closes when the process exits.
    pub(crate) fn add_requester(&mut self, cx: &mut Context, session: &mut Session) {
        cx.block(session);
        self.requesters.push(session.id);
    }

    /// Postpones the final snapshot until ticks resume, because a full sync holds data that the files lack.
    pub(crate) fn wait_for_load(&mut self, cx: &mut Context, now: Now) {
        cx.log(Level::Info, "waiting for the full sync to load (SHUTDOWN NOSAVE skips this)");
        self.replica_wait = Some((now.mono, Some(true)));
    }

    pub(crate) fn base_wait(&self) -> Option<bool> {
        self.base_wait
    }

    pub(crate) fn set_base_wait(&mut self, save: Option<bool>) {
        self.base_wait = save;
    }

    pub(crate) fn skips_base(&self) -> bool {
        self.skips_base
    }

    pub(crate) fn skip_base(&mut self, cx: &mut Context) {
        cx.log(Level::Warning, "exiting without a valid append-only file; a restart may load older data");
        self.skips_base = true;
    }

    pub(crate) fn defer_signal(&mut self, by_interrupt: bool) {
        self.deferred_signal = Some(by_interrupt);
    }

    pub(crate) fn take_deferred_signal(&mut self) -> Option<bool> {
        self.deferred_signal.take()
    }

    pub(crate) fn signal_options(&self, config: &ShutdownConfig, by_interrupt: bool) -> ShutdownOptions {
        let options = if by_interrupt { config.on_interrupt } else { config.on_terminate };
        // A second signal ends the wait for a switchover.
        ShutdownOptions { now: options.now || self.awaits_switchover(), ..options }
    }

    /// Takes the wait so that the engine can advance it, and then either keep or end it.
    pub(crate) fn take_switchover(&mut self) -> Option<(SwitchoverWait, Option<bool>)> {
        self.switchover.take()
    }

    pub(crate) fn keep_switchover(&mut self, wait: SwitchoverWait, save: Option<bool>) -> Step {
        self.switchover = Some((wait, save));
        Step::Wait
    }

    pub(crate) fn end_switchover(
        &self,
        cx: &mut Context,
        save: Option<bool>,
        is_master_of_slots: bool,
    ) -> Step {
        if self.is_safe_only && is_master_of_slots { refuse_unsafe(cx) } else { Step::Exit { save } }
    }

    pub(crate) fn check_replicas(&mut self, cx: &mut Context, now: Now, is_any_behind: bool) -> Step {
        let ended = self.replica_wait.take_if(|(until, _)| !is_any_behind || now.mono >= *until);
        let Some((_, save)) = ended else { return Step::Wait };
        if is_any_behind {
            cx.log(Level::Warning, "a replica has not caught up; shutting down anyway");
        }
        Step::Exit { save }
    }

    /// Cancels the shutdown and sends an error to the sessions that requested it.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        let reply = Bytes::from(format!("-{FAILED}\r\n"));
        let cancelled = std::mem::take(self);
        self.deferred_signal = cancelled.deferred_signal;
        for id in cancelled.requesters {
            cx.unblock(id, reply.clone(), None);
        }
    }
}

fn refuse_unsafe(cx: &mut Context) -> Step {
    cx.log(
        Level::Warning,
        "not shutting down: SAFE was given and this master owns slots; run `vedette failover` first, or add FORCE",
    );
    Step::Refuse
}

#[rustfmt::skip]
pub(crate) const SHUTDOWN: Command =
    Command::new("shutdown", AtLeast(1), ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY,
        "Stops the server.")
        .docs(DocGroup::Server, "1.0.0", "O(N)")
        .args("[nosave_save(NOSAVE|SAVE)] [NOW@7.0.0] [FORCE@7.0.0] [ABORT@7.0.0] [SAFE@9.0.0] \
               [FAILOVER@9.0.0]")
        .history(&[("7.0.0", "`NOW`, `FORCE`, `ABORT`.")]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_waits_for_replicas_until_the_timeout() {
        let (mut shutdown, mut cx) = (ShutdownState::default(), Context::for_test());
        let (now, status) = (cx.started, Status { has_replicas_behind: true, ..Status::default() });
        assert_eq!(shutdown.begin(&mut cx, now, ShutdownOptions::default(), &status), Step::Wait);
        assert!(cx.hub.is_paused(now.mono, true));
        assert_eq!(shutdown.check_replicas(&mut cx, now, true), Step::Wait);
        let later = Now { mono: now.mono + Duration::from_secs(cx.config.ending.timeout_s), ..now };
        assert_eq!(shutdown.check_replicas(&mut cx, later, true), Step::Exit { save: None });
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
