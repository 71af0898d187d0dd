//! Holds writes while a supervised master has no write lease.
//!
//! An expired lease usually means a late renewal, not a lost role. So writes wait in their connections, as under
//! `CLIENT PAUSE WRITE`, and are refused only after down-after without a lease. The reply gate, not this hold, keeps
//! guarantee P3: a write that does run without a lease is not acknowledged.
//!
//! Reads wait here too if they could be stale, and so do the writes that a synchronous master could not commit now.

use super::Replicator;
use crate::base::resp::spec::{CommandSpec, RUNS_SCRIPT};
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Level;
use crate::server::context::Context;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A supervised server ticks every 100 ms. A much longer gap is a stall of this process, in which no lease could be renewed.
const TICK_GAP_MAX: Duration = Duration::from_millis(250);
/// Scripts resume this much later than other writes. A slow script lets the lease expire again, so a series
/// of slow scripts would keep the replies to other writes from ever being sent.
const SCRIPT_DELAY: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(crate) struct WriteHold {
    /// Held sessions, and whether each one's request is a script.
    sessions: BTreeMap<SessionId, bool>,
    scripts_resume_at: Option<Instant>,
    /// Some session waits for the lease and not only for commits.
    awaits_lease: bool,
    /// Time without a lease, not counting stalls.
    waited: Duration,
    /// The last tick that found no lease.
    last_tick: Option<Instant>,
    timed_out: bool,
    /// As of the last tick.
    pub(super) was_isolated: bool,
}

impl WriteHold {
    /// Whether writes without a lease are refused instead of held.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.timed_out
    }

    pub(crate) fn count(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) fn contains(&self, id: SessionId) -> bool {
        self.sessions.contains_key(&id)
    }

    pub(crate) fn forget(&mut self, id: SessionId) {
        self.sessions.remove(&id);
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.scripts_resume_at
    }

    /// Removes and returns the sessions that resume now. Called only while the lease is valid.
    fn take_due(&mut self, now: Instant) -> Vec<SessionId> {
        self.awaits_lease = false;
        let scripts_due = self.scripts_resume_at.take_if(|at| *at <= now).is_some();
        let due = self
            .sessions
            .extract_if(.., |_, is_script| scripts_due || !*is_script)
            .map(|(id, _)| id)
            .collect();
        if !self.sessions.is_empty() {
            self.scripts_resume_at.get_or_insert(now + SCRIPT_DELAY);
        }
        due
    }

    /// Counts one tick without a lease. Returns whether the hold timed out at this tick.
    fn count_tick(&mut self, now: Instant, limit: Duration) -> bool {
        self.scripts_resume_at = None;
        let gap = self.last_tick.replace(now).map_or(Duration::ZERO, |last| now.since(last));
        if gap <= TICK_GAP_MAX {
            self.waited += gap;
        }
        let times_out = !self.timed_out && self.waited >= limit;
        self.timed_out |= times_out;
        times_out
    }

    /// Restarts the timeout, so that writes are held for the full down-after the next time the lease expires.
    pub(crate) fn reset_timer(&mut self) {
        (self.waited, self.last_tick, self.timed_out) = (Duration::ZERO, None, false);
        self.was_isolated = false;
    }
}

impl Replicator {
    /// Whether this is a supervised master without a valid write lease.
    #[inline]
    pub(crate) fn lacks_lease(&self, now: Instant) -> bool {
        !self.gate.has_lease(now) && !self.is_replica()
    }

    /// Queues the session until the lease is renewed or, without `awaits_lease`, until writes can be committed.
    pub(crate) fn hold_request(&mut self, session: &Session, spec: &CommandSpec, awaits_lease: bool) {
        self.hold_session(session.id, spec.has(RUNS_SCRIPT), awaits_lease);
    }

    pub(crate) fn hold_session(&mut self, id: SessionId, is_script: bool, awaits_lease: bool) {
        self.master.write_hold.sessions.insert(id, is_script);
        self.master.write_hold.awaits_lease |= awaits_lease;
    }

    /// Whether the next tick resumes held writes or woken blocking commands.
    pub(crate) fn may_end_write_hold(&self, has_ready_keys: bool) -> bool {
        let waits = self.master.write_hold.count() > 0 || has_ready_keys;
        waits && self.is_retry_due
    }

    /// Returns whether this master has just found that it is isolated.
    pub(crate) fn tick_write_hold(
        &mut self,
        cx: &mut Context,
        now: Instant,
        awaits_commits: bool,
        reads_need_lease: bool,
    ) -> bool {
        self.is_retry_due = false;
        if !self.lacks_lease(now) {
            let hold = &mut self.master.write_hold;
            hold.reset_timer();
            // A resumed write would be held again, and its batch can ask for the next tick at once.
            if awaits_commits && !hold.awaits_lease && hold.scripts_resume_at.is_none_or(|at| now < at) {
                return false;
            }
            let due = hold.take_due(now);
            resume_sessions(cx, due, false);
            return false;
        }
        let limit = self.supervision.down_after;
        if self.master.write_hold.count_tick(now, limit) {
            let message = format!(
                "no write lease for {} ms: writes are refused until it is renewed, and outside cluster mode their \
                 clients are disconnected. {}",
                limit.as_millis(),
                self.supervision.release_hint()
            );
            cx.log(Level::Warning, message);
            self.master.stopped_serving_at = Some(now);
            self.resume_held_writes(cx, false);
        }
        let became_isolated = self.master.write_hold.timed_out && self.tick_isolation(cx, now);
        if self.master.write_hold.timed_out && reads_need_lease {
            // Reads, timeouts of blocking commands and messages wait for the lease too. Closing their connections
            // makes the clients look for the master.
            self.silence();
        }
        became_isolated
    }

    /// Runs held requests again. With `then_close`, each connection is closed after that request, so that the
    /// client looks for the new master.
    pub(crate) fn resume_held_writes(&mut self, cx: &mut Context, then_close: bool) {
        let held = std::mem::take(&mut self.master.write_hold.sessions);
        resume_sessions(cx, held.into_keys(), then_close);
    }
}

fn resume_sessions(cx: &mut Context, ids: impl IntoIterator<Item = SessionId>, then_close: bool) {
    for id in ids {
        if let Some(session) = cx.hub.session_mut(id) {
            session.leaves |= then_close;
            session.outbox.resume(Bytes::new(), None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_resume_after_other_writes() {
        let mut hold = WriteHold { sessions: [(1, true), (2, false)].into(), ..WriteHold::default() };
        assert_eq!(hold.take_due(Instant::ZERO), [2]);
        assert_eq!(hold.take_due(hold.next_wakeup().unwrap()), [1]);
        assert_eq!(hold.next_wakeup(), None);
    }

    #[test]
    fn a_stall_of_the_server_does_not_count_towards_the_timeout() {
        let (mut hold, limit) = (WriteHold::default(), Duration::from_millis(300));
        let mut tick = |ms| hold.count_tick(Instant::from_millis(ms), limit);
        assert_eq!(
            [0, 100, 60_000, 60_100, 60_200, 60_300].map(&mut tick),
            [false, false, false, false, true, false]
        );
        assert!(hold.has_timed_out());
        hold.reset_timer();
        assert!(!hold.has_timed_out());
    }
}
