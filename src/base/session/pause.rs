//! CLIENT PAUSE: requests of ordinary clients wait in their connections until the end of a pause,
//! so that a switchover can let the replicas catch up.

use super::{Hub, Session, SessionId};
use crate::base::stdx::time::Instant;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Why clients are paused. Each reason has its own end, so that it neither extends nor ends another's pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PauseReason {
    /// The only reason that can pause reads.
    Client,
    Switchover,
    Failover,
    Migrate,
    Shutdown,
    Drill,
}

#[derive(Debug)]
pub(crate) struct Pause {
    /// When writes resume.
    pub until: Instant,
    /// Reads are not paused.
    pub writes_only: bool,
    ends: BTreeMap<PauseReason, Instant>,
    /// Sessions with a paused request.
    waiting: BTreeSet<SessionId>,
    /// Disconnect clients when the pause ends: those with a paused request after that request, the others
    /// immediately.
    disconnects: bool,
}

impl Pause {
    /// When the pause ends for one of its reasons.
    pub(crate) fn next_end(&self) -> Instant {
        self.ends.values().copied().fold(self.until, Instant::min)
    }
}

impl Hub {
    /// CLIENT PAUSE. If one is active, the later end and the stricter mode apply.
    pub(crate) fn pause(&mut self, until: Instant, writes_only: bool) {
        self.pause_writes(PauseReason::Client, until);
        if let Some(pause) = &mut self.pause {
            pause.writes_only &= writes_only;
        }
    }

    pub(crate) fn pause_writes(&mut self, reason: PauseReason, until: Instant) {
        let (ends, waiting) = (BTreeMap::new(), BTreeSet::new());
        let pause =
            self.pause.get_or_insert(Pause { until, writes_only: true, ends, waiting, disconnects: false });
        pause.ends.entry(reason).and_modify(|end| *end = until.max(*end)).or_insert(until);
        // A pending disconnect must not be postponed.
        if !pause.disconnects {
            pause.until = pause.until.max(until);
        }
    }

    /// Like [`Hub::pause_writes`], but may also shorten the pause.
    pub(crate) fn set_pause_end(&mut self, reason: PauseReason, until: Instant) {
        if let Some(pause) = &mut self.pause {
            pause.ends.remove(&reason);
        }
        self.pause_writes(reason, until);
    }

    pub(crate) fn unpause(&mut self, reason: PauseReason) {
        self.end_pause_reasons(|other, _| other == reason);
    }

    /// CLIENT UNPAUSE. FAILOVER, SHUTDOWN and a drill keep their pause, because they would lose the writes.
    pub(super) fn client_unpause(&mut self) {
        let is_leaving = self.is_leaving();
        self.end_pause_reasons(|reason, _| {
            is_leaving
                || !matches!(reason, PauseReason::Failover | PauseReason::Shutdown | PauseReason::Drill)
        });
    }

    /// Whether a request must wait. `writes` says whether it is a write.
    pub(crate) fn is_paused(&self, now: Instant, writes: bool) -> bool {
        self.pause.as_ref().is_some_and(|pause| now < pause.until && (writes || !pause.writes_only))
    }

    /// Registers the session to retry its next request when the pause ends.
    pub(crate) fn wait_for_end_of_pause(&mut self, id: SessionId) {
        if let Some(pause) = &mut self.pause {
            pause.waiting.insert(id);
        }
    }

    /// Lets a demoted master refuse the paused requests of attached links at once, so that they are not in doubt when
    /// the proxy moves to the successor.
    pub(crate) fn resume_attached_links(&mut self) {
        let Some(pause) = &mut self.pause else { return };
        for session in self.sessions.values().flatten() {
            if session.is_attached && pause.waiting.remove(&session.id) {
                session.outbox.resume(Bytes::new(), None);
            }
        }
    }

    /// Whether a request of this session waits for the end of a pause.
    pub(crate) fn waits_for_end_of_pause(&self, id: SessionId) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.waiting.contains(&id))
    }

    /// Closes the sessions that match `which`, after their outstanding replies. During a pause the new master is not
    /// known yet, so closing is deferred until the pause ends, at `until` at the latest; see [`Hub::takes_leave`]. A
    /// session with a resumed request closes after that request.
    pub(crate) fn send_away(&mut self, until: Instant, which: impl Fn(&Session) -> bool) {
        if let Some(pause) = &mut self.pause {
            pause.disconnects = true;
            pause.until = pause.until.min(until);
            return;
        }
        for session in self.others().filter(|session| which(session) && !session.leaves) {
            session.outbox.close_gracefully();
        }
    }

    /// Whether a sentinel has paused writes for a planned switchover.
    pub(crate) fn is_paused_for_switchover(&self) -> bool {
        self.announcing
    }

    /// Whether clients will be disconnected when the pause ends. Until then, all their data commands wait.
    pub(crate) fn is_leaving(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.disconnects)
    }

    /// Returns true once after the end of a pause that requires clients to be disconnected.
    pub(crate) fn takes_leave(&mut self) -> bool {
        std::mem::take(&mut self.disconnect_due)
    }

    /// How many sessions wait for the end of the pause.
    pub(crate) fn paused(&self) -> usize {
        self.pause.as_ref().map_or(0, |pause| pause.waiting.len())
    }

    /// Ends what has expired of the pause at `now`, or all of it if `now` is `None`.
    pub(crate) fn end_pause(&mut self, now: Option<Instant>) {
        self.end_pause_reasons(|_, end| now.is_none_or(|now| now >= end));
    }

    fn end_pause_reasons(&mut self, is_over: impl Fn(PauseReason, Instant) -> bool) {
        let Some(mut pause) = self.pause.take() else { return };
        let had_switchover = pause.ends.contains_key(&PauseReason::Switchover);
        pause.ends.retain(|&reason, end| !is_over(reason, pause.until.min(*end)));
        let last_end = pause.ends.values().copied().max();
        if last_end.is_none() || (had_switchover && !pause.ends.contains_key(&PauseReason::Switchover)) {
            self.announce_end();
        }
        let resumes_reads =
            !pause.writes_only && !pause.disconnects && !pause.ends.contains_key(&PauseReason::Client);
        if last_end.is_none() || resumes_reads {
            pause.writes_only = true;
            self.disconnect_due |= pause.disconnects;
            // A request that is still paused registers again.
            for id in std::mem::take(&mut pause.waiting) {
                if let Some(session) = self.session_mut(id) {
                    session.leaves |= pause.disconnects;
                    session.outbox.resume(Bytes::new(), None);
                }
            }
        }
        self.pause = last_end.map(|end| Pause { until: end.min(pause.until), ..pause });
    }
}

impl Session {
    /// Whether the client has the name that sentinels give their connections.
    pub(crate) fn is_named_sentinel(&self) -> bool {
        self.name.starts_with("sentinel-")
    }
}
