//! The write pause of a switchover, and its end after a switch or a rollback.
//!
//! INFO may not show a pause, so a leader that has inherited a switchover assumes that one is in force.

use super::persist_role::persist_role;
use super::sender::{RoleSender, send_all};
use super::wanted::Wanted;
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Failover;
use crate::sentinel::monitor::admission;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const REFUSAL_CHARS_MAX: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct WritePause {
    sent_at: Option<Instant>,
    /// Set by the master's first reply: see [`Self::shown_since`], and its error if it refused.
    reply: Option<(Instant, Option<String>)>,
    pings_suspended: bool,
    /// The switch is committed, and the old master's clients were let go.
    is_released: bool,
}

impl WritePause {
    /// Pauses the master, or renews its pause, unless it has refused. INFO follows the first pause in the same
    /// pipeline, because clients wait for every round trip from here on.
    pub(crate) fn renew(&mut self, view: &GroupView, out: &mut Output, length: Duration) {
        let master = &view.group.master;
        let is_due = self.sent_at.is_none_or(|at| view.now.since(at) >= RENEWAL_INTERVAL);
        if is_due
            && self.refusal().is_none()
            && send_all(view, out, master, Wanted::Paused { length }.commands(view, master))
        {
            if !self.pings_suspended && may_suspend_pings(view) {
                self.pings_suspended = out.send(view, master, Request::SuspendPings);
            }
            if self.sent_at.replace(view.now).is_none() {
                out.request_info(view, master);
            }
        }
    }

    /// `asked_at` is when the pause was sent, and `last_info_at` the same for the last INFO that was answered before it.
    pub(crate) fn record_reply(
        &mut self,
        now: Instant,
        asked_at: Instant,
        last_info_at: Option<Instant>,
        reply: &Reply,
    ) {
        // An INFO can precede the pause at the same instant. Its time then does not tell it from one that follows.
        let shown_since = if last_info_at < Some(asked_at) { asked_at } else { now };
        let refusal = || reply.error().map(|error| error.chars().take(REFUSAL_CHARS_MAX).collect());
        self.reply.get_or_insert_with(|| (shown_since, refusal()));
    }

    /// An INFO that was requested at or after this time ran after the pause. `None` until the master has answered.
    pub(crate) fn shown_since(&self) -> Option<Instant> {
        self.reply.as_ref().map(|(at, _)| *at)
    }

    /// The error with which the master refused the pause. It then takes writes until it is fenced or frozen.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.reply.as_ref()?.1.as_deref()
    }

    /// Whether the master may be paused. `began_here`: no earlier leader can have paused it.
    pub(crate) fn may_be_in_force(&self, began_here: bool) -> bool {
        self.refusal().is_none() && (!began_here || self.sent_at.is_some())
    }

    /// Lets the master of an aborted attempt take writes again.
    pub(crate) fn roll_back(&self, view: &GroupView, out: &mut Output) {
        out.send(view, &view.group.master, Request::ResumeWrites);
    }

    /// Called once a rollback is committed. A CONFIG REWRITE by an operator may have stored the suspended ping period.
    /// After a switch, the demotion rewrites the file. `start_role` notices such a rewrite by itself.
    pub(crate) fn repair_file(&self, view: &GroupView, out: &mut Output) {
        if self.pings_suspended && view.master_matches_ledger() && !view.group.master_starts_as_replica() {
            persist_role(view, out, &view.group.master);
        }
    }

    /// Ends the pause of the old master once the switch is committed, so that its clients ask for the new one.
    pub(crate) fn release(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
        is_inherited: bool,
    ) {
        let old = &failover.old_master;
        if self.is_released || may_have_missed_demotion(view, old) || !close_paused_writers(view, out, old) {
            return;
        }
        if self.refusal().is_none() && !out.send(view, old, Request::ResumeWrites) {
            return;
        }
        self.is_released = true;
        self.resume_pings(view, out, failover, is_inherited);
        if !view.group.bundled {
            roles.demotions.begin_with_drain(view, out, old);
            out.request_info(view, old);
        }
    }

    /// Restores the old master's ping period if this leader or the previous one may have changed it.
    pub(crate) fn resume_pings(
        &self,
        view: &GroupView,
        out: &mut Output,
        failover: &Failover,
        is_inherited: bool,
    ) {
        let is_stock = view.info(&failover.old_master).is_some_and(|info| info.bundled.is_none());
        let is_unknown =
            is_inherited && failover.cause.planned() && is_stock && view.group.settings.manage_min_replicas;
        if self.pings_suspended || is_unknown {
            out.send(view, &failover.old_master, Request::SetPingPeriod);
        }
    }
}

/// A paused stock master still sends PINGs, and one that the standby misses by its promotion forces a full sync of
/// every other server. If `resume_pings` does not reach a managed master, `MinReplicasManager` restores the period.
/// On a former master `persist_role` does.
/// A slow master keeps its PINGs, which show that it is alive.
fn may_suspend_pings(view: &GroupView) -> bool {
    view.group.managed.contains_key(&view.group.master) && view.group.slow_switchover().is_none()
}

/// Disconnects the clients of a demoted master that would execute their paused writes as a writable replica. Returns
/// whether the pause may end.
fn close_paused_writers(view: &GroupView, out: &mut Output, old: &Address) -> bool {
    let Some(server) = view.registry.get(old).filter(|_| !view.group.bundled) else { return true };
    // The INFO that follows the demotion has the setting, and needs no permission.
    let is_demoting = server.current_info().is_some_and(InstanceInfo::is_master)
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
            || server.current_info().is_some_and(|info| !info.is_master())
    });
    !view.group.bundled && view.group.was_slow(old) && !is_demoted
}
