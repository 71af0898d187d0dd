//! Planned switchover: pauses writes on the master, lets a preselected replica (the standby) catch up,
//! promotes it, commits the switch, and redirects the waiting clients. It is rolled back if it takes too
//! long.
//!
//! Invariants: the standby is committed before any write is paused, so only the switch itself must commit
//! while clients wait. The standby is promoted only when it holds everything that the stopped master had.
//! Until then a rollback costs no epoch and loses nothing. A forced switchover takes the same path as far as
//! possible, then continues as an unplanned failover.

mod handover;
pub(crate) mod on_shutdown;
mod paused_master;
pub(crate) mod preferred;
pub(crate) mod replies;
pub(crate) mod scheduled;
pub(crate) mod slow_master;
mod standby;
pub(crate) mod zone_return;

use super::attempt::{Dependencies, FailoverAttempt};
use crate::base::model::event_pairs::id::COMMAND_TAG;
use crate::base::model::{Address, Offset};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{AbortKind, Cause};
use crate::sentinel::ledger::{Failover, StandBy};
use crate::sentinel::monitor::admission;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::persist_role::persist_role;
use crate::sentinel::replicas::reconcile::Reconciler;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::{GroupView, Output, PROPAGATION_POLL};
use paused_master::StreamWatch;

/// How long writes may be paused before a rollback, unless the operator gives a timeout.
const PAUSE_LIMIT: Duration = Duration::from_secs(2);
/// How long the standby may take to become master after the command.
const PROMOTION_LIMIT: Duration = Duration::from_secs(2);

/// This leader's progress in a planned switchover.
#[derive(Debug, Default)]
pub(super) struct SwitchoverAttempt {
    /// This leader chose the standby, so no earlier leader acted in this epoch.
    began_here: bool,
    /// The master was lost, or a forced switchover timed out, so this continues as an unplanned failover.
    unplanned: bool,
    /// When this leader began to stop writes. The pause limit counts from here.
    stopped_since: Option<Instant>,
    pause_sent_at: Option<Instant>,
    /// When the master answered CLIENT PAUSE.
    paused_at: Option<Instant>,
    /// The error if it refused the pause. It then takes writes until it is fenced or frozen.
    refusal: Option<String>,
    pings_suspended: bool,
    stream: StreamWatch,
    /// The stopped master's final offset, and when it was read.
    goal: Option<(Offset, Instant)>,
    fenced: bool,
    promote_sent_at: Option<Instant>,
    /// The stock master was told to follow the standby.
    demotion_sent: bool,
    released: bool,
    /// A rollback resumes writes before it is committed, so it is final even if the standby then answers.
    pub(super) rollback: Option<(AbortKind, String)>,
}

impl SwitchoverAttempt {
    /// Records the reply to CLIENT PAUSE.
    pub(super) fn paused(&mut self, now: Instant, reply: &Reply) {
        if self.paused_at.is_none() {
            self.paused_at = Some(now);
            self.refusal = reply.error().map(|error| error.chars().take(200).collect());
        }
    }

    /// Whether no server was sent a command whose effect outlasts the pause.
    pub(super) fn untouched(&self) -> bool {
        self.began_here && !self.unplanned && !self.fenced && self.promote_sent_at.is_none()
    }

    /// Whether this switchover may have paused writes.
    pub(super) fn may_be_paused(&self) -> bool {
        self.refusal.is_none() && (!self.began_here || self.pause_sent_at.is_some())
    }

    /// Whether the master has not been told to give up its role.
    pub(super) fn master_keeps_role(&self) -> bool {
        !self.unplanned && !self.fenced && self.promote_sent_at.is_none()
    }
}

impl Failover {
    /// The longest allowed write pause.
    fn pause_limit(&self, attempt: &FailoverAttempt) -> Duration {
        if self.timeout_ms == 0 {
            default_pause_limit(attempt)
        } else {
            Duration::from_millis(self.timeout_ms)
        }
    }
}

/// Scales with the round-trip time, because pausing, reading the master's offset, reading the standby's offset and
/// fencing each take a round trip.
fn default_pause_limit(attempt: &FailoverAttempt) -> Duration {
    attempt.timeout(PAUSE_LIMIT, 10)
}

fn promotion_limit(attempt: &FailoverAttempt) -> Duration {
    attempt.timeout(PROMOTION_LIMIT, 6)
}

impl FailoverAttempt {
    /// Makes the retry of a forced failover continue as an unplanned one.
    pub(super) fn skips_standby(&mut self, failover: &Failover) -> bool {
        self.switchover.unplanned |= failover.retry.is_some();
        failover.retry.is_some()
    }

    /// Runs the next step of a planned switchover. Returns false if no master can take part, or if a forced
    /// switchover continues without it.
    pub(super) fn switch_over(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
    ) -> bool {
        if let Some((kind, reason)) = self.switchover.rollback.take() {
            self.abort(view, out, failover, kind, reason);
            return true;
        }
        let master = &view.group.master;
        let gone = !can_hand_over(view);
        let is_slow = view.group.slow_switchover().is_some();
        // The long pause limit must not delay the failover of a master that has died meanwhile.
        if is_slow && view.group.odown && self.switchover.promote_sent_at.is_none() && !self.inherited {
            self.abort(view, out, failover, AbortKind::RolledBack, format!("{master} is down"));
            return true;
        }
        // Packet loss can make a master look paused while it takes writes.
        if !is_slow && self.switchover.master_keeps_role() && self.is_paused_entirely(view) {
            self.switchover.unplanned = gone;
            out.hang_up(master);
            return !gone;
        }
        let Some(standby) = &failover.standby else {
            self.switchover.unplanned |= gone && (failover.cause == Cause::Forced || has_lost_master(view));
            if self.switchover.unplanned {
                return false;
            }
            // A previous leader may have fenced servers after losing the master, and that leaves no trace in
            // the log.
            self.switchover.began_here = !self.inherited;
            if gone {
                if view.now.since(self.since) > failover.pause_limit(self) {
                    let reason = format!(
                        "{master} does not answer, but no quorum reports it as down; use FORCE to replace it anyway"
                    );
                    self.abort(view, out, failover, AbortKind::RolledBack, reason);
                }
                return true;
            }
            return self.choose_standby(view, out, deps.master_sample, failover);
        };
        if let Some(promoted) = self.promoted_standby(view, failover, standby) {
            self.commit_switch(view, out, failover, standby, promoted);
            return true;
        }
        if self.switchover.unplanned {
            return false;
        }
        if let Some(at) = self.switchover.promote_sent_at {
            if view.now.since(at) > promotion_limit(self) {
                let why = deps.refusals.replicaof_refusal(&standby.address);
                let reason = format!(
                    "{} did not become master within {} ms{}",
                    standby.address,
                    promotion_limit(self).as_millis(),
                    why.map_or_else(String::new, |why| why.replace(COMMAND_TAG, ": "))
                );
                self.abort(view, out, failover, AbortKind::ReplicaTimeout, reason);
            } else {
                self.promote_standby(view, out, deps.lease, failover, standby);
            }
            return true;
        }
        let since = *self.switchover.stopped_since.get_or_insert(view.now);
        if failover.cause == Cause::Forced {
            let stopped =
                self.switchover.goal.is_some() && (!view.group.bundled || self.stopped_master.is_some());
            let late = view.now.since(since) > failover.pause_limit(self);
            if late || (gone && !stopped) {
                self.switchover.unplanned = true;
                return false;
            }
        }
        // Stock replicas would copy the restarted master while the switchover waits.
        if !view.group.bundled && failover.cause != Cause::Forced && view.master_restarted() {
            self.abort(view, out, failover, AbortKind::RolledBack, format!("{master} restarted"));
            return true;
        }
        let cannot_move = |address| Some((address, deps.refusals.replicaof_refusal(address)?));
        if let Some((address, why)) = cannot_move(&standby.address).filter(|_| !view.group.bundled) {
            let reason = format!("at {address}: {}", why.trim_start_matches(COMMAND_TAG));
            self.abort(view, out, failover, AbortKind::RolledBack, reason);
            return true;
        }
        if view.now.since(since) > failover.pause_limit(self) {
            let reason = self.timeout_reason(view, deps.refusals, failover, standby);
            self.abort(view, out, failover, AbortKind::RolledBack, reason);
            return true;
        }
        // A timeout above the default is for catching up. Waiting that long for a server that is down would only prolong
        // the pause, or delay the failover.
        if failover.cause != Cause::Forced
            && view.now.since(since) > default_pause_limit(self)
            && (view.group.odown || view.group.down.contains(&standby.address))
        {
            let server = if view.group.odown { master } else { &standby.address };
            self.abort(view, out, failover, AbortKind::RolledBack, format!("{server} is down"));
            return true;
        }
        if self.switchover.refusal.is_some() && failover.cause != Cause::Forced && may_write_when_frozen(view)
        {
            // Only the freeze showed the setting, and the writes since then have not reached the replicas.
            let advice = if self.switchover.fenced { "; run vedette verify" } else { "" };
            let reason = format!(
                "{master} refuses CLIENT PAUSE, and nothing else stops its writes unless it has replica-read-only \
                 yes{advice}"
            );
            self.abort(view, out, failover, AbortKind::RolledBack, reason);
            return true;
        }
        self.stop_writes(view, out, failover);
        // The master and the standby are polled together, so that waiting for both adds no round trip.
        let awaits_replies = self.awaits_replies(view, failover);
        if awaits_replies {
            out.ensure_info_requested(view, master);
        }
        if self.standby_caught_up(view, out, standby)
            && !awaits_replies
            && self.fence_old_master(view, out, failover)
        {
            self.promote_standby(view, out, deps.lease, failover, standby);
        }
        true
    }

    fn timeout_reason(
        &self,
        view: &GroupView,
        refusals: &Refusals,
        failover: &Failover,
        standby: &StandBy,
    ) -> String {
        let limit = failover.pause_limit(self).as_millis();
        let master = &view.group.master;
        if let Some(refusal) = self.switchover.refusal.as_ref().filter(|_| self.stopped_master.is_none()) {
            let other = refusals.replicaof_refusal(master).unwrap_or_default().replace(COMMAND_TAG, " ");
            return format!("{master} did not stop taking writes within {limit} ms: {refusal}{other}");
        }
        match (self.switchover.goal, self.switchover.paused_at) {
            (Some((goal, _)), _) => {
                let had = view.info(&standby.address).map(|f| f.offset);
                if had >= Some(goal) && self.awaits_replies(view, failover) {
                    return format!(
                        "{master} could not acknowledge its last writes within {limit} ms; check its replicas \
                         and its disk, or use FORCE to discard their replies"
                    );
                }
                format!(
                    "{} did not catch up with offset {goal} within {limit} ms (it has {})",
                    standby.address,
                    had.map_or_else(|| "not answered".to_owned(), |had| had.to_string())
                )
            }
            (None, _) => {
                format!("{master} did not report within {limit} ms that writes are paused")
            }
        }
    }

    /// After the switch is committed, unpauses the old master's clients, but only once every sentinel names
    /// the new master. A new stock master persists its role.
    pub(super) fn finish_switch(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        reconciler: &mut Reconciler,
        failover: &Failover,
    ) {
        let old = &failover.old_master;
        if view.switch_propagating {
            out.check_again_at(view.now + PROPAGATION_POLL);
        } else if failover.cause.planned()
            && !self.switchover.released
            && !may_have_missed_demotion(view, old)
            && close_paused_writers(view, out, old)
        {
            self.switchover.released =
                self.switchover.refusal.is_some() || out.send(view, old, Request::ResumeWrites);
            if self.switchover.released {
                self.resume_pings(view, out, failover);
            }
            if self.switchover.released && !view.group.bundled {
                reconciler.note_demoted(view, out, old);
                out.request_info(view, old);
            }
        }
        if !view.group.bundled && !self.role_written && view.master_matches_ledger() {
            let master = &view.group.master;
            self.role_written = persist_role(view, out, master);
        }
    }
}

/// Whether a stock master would still execute writes after a freeze. If its settings cannot be read, those of its
/// replicas are the best evidence.
fn may_write_when_frozen(view: &GroupView) -> bool {
    let is_writable = |address: &Address| admission::is_writable_as_replica(view.registry.get(address)?);
    !view.group.bundled
        && is_writable(&view.group.master)
            .unwrap_or_else(|| view.group.replicas.iter().any(|replica| is_writable(replica) == Some(true)))
}

/// Disconnects the clients of a demoted master that would execute their paused writes as a writable replica. Returns
/// whether the pause may end.
fn close_paused_writers(view: &GroupView, out: &mut Output, old: &Address) -> bool {
    let Some(server) = view.registry.get(old).filter(|_| !view.group.bundled) else { return true };
    // The INFO that follows the demotion has the setting, and needs no permission.
    let is_demoting = server.current().is_some_and(InstanceInfo::is_master)
        && server.awaits(|request| *request == Request::Info)
        && !view.group.was_slow(old);
    match admission::is_writable_as_replica(server) {
        Some(true) => out.send(view, old, Request::Disconnect { subscribers: false }),
        Some(false) => true,
        None => !is_demoting,
    }
}

/// Whether the command that demotes a slow stock master may have been lost with its connection. The end of the pause
/// would then let it acknowledge writes again.
fn may_have_missed_demotion(view: &GroupView, old: &Address) -> bool {
    let is_demoted = view.registry.get(old).is_some_and(|server| {
        server.awaits(|request| matches!(request, Request::ReplicaOf { .. }))
            || server.current().is_some_and(|info| !info.is_master())
    });
    !view.group.bundled && view.group.was_slow(old) && !is_demoted
}

/// Whether the master is reachable and has its role. A restarted bundled master has no role: it takes no
/// writes and no replica streams from it.
pub(super) fn can_hand_over(view: &GroupView) -> bool {
    let reachable = view.master_info().filter(|info| !info.holds_modified_data());
    reachable
        .is_some_and(|info| !(view.group.bundled || info.is_frozen()) || info.run_id == view.group.run_id)
}

/// Whether the master restarted or is objectively down. A briefly unreachable master keeps serving and
/// has writes that its replicas lack, and a switchover request does not permit losing them.
fn has_lost_master(view: &GroupView) -> bool {
    view.group.odown || view.master_info().is_some()
}
