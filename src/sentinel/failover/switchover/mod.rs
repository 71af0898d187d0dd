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
mod standby;

use super::FailoverAttempt;
use super::preview::preview_failover;
use crate::model::{Address, Offset};
use crate::resp::Reply;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::failover_args::FailoverRequest;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{AbortKind, Cause};
use crate::sentinel::ledger::{Failover, Rule, StandBy};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::situation::Situation;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Instant};
use paused_master::StreamWatch;

/// How long writes may be paused before a rollback, unless the operator gives a timeout.
const PAUSE_LIMIT: Duration = Duration::from_secs(2);
/// How long the standby may take to become master after the command.
const PROMOTION_LIMIT: Duration = Duration::from_secs(2);

/// This leader's progress in a planned switchover.
#[derive(Debug, Default)]
pub(crate) struct SwitchoverAttempt {
    /// This leader chose the standby, so no earlier leader acted in this epoch.
    began_here: bool,
    /// The master was lost, or a forced switchover timed out, so this continues as an unplanned failover.
    unplanned: bool,
    /// Since when writes may be paused.
    stopped_since: Option<Instant>,
    pause_sent_at: Option<Instant>,
    /// When the master answered CLIENT PAUSE.
    paused_at: Option<Instant>,
    /// The error if it refused the pause. It then takes writes until it is fenced or frozen.
    refusal: Option<String>,
    stream: StreamWatch,
    /// The stopped master's final offset, and when it was read.
    goal: Option<(Offset, Instant)>,
    fenced: bool,
    promote_sent_at: Option<Instant>,
    released: bool,
}

impl SwitchoverAttempt {
    /// Records the reply to CLIENT PAUSE.
    pub fn paused(&mut self, now: Instant, reply: &Reply) {
        if self.paused_at.is_none() {
            self.paused_at = Some(now);
            self.refusal = reply.error().map(|error| error.chars().take(200).collect());
        }
    }

    /// Whether no server was sent a command whose effect outlasts the pause.
    pub fn untouched(&self) -> bool {
        self.began_here && !self.unplanned && !self.fenced && self.promote_sent_at.is_none()
    }

    /// Whether this switchover may have paused writes.
    pub fn may_be_paused(&self) -> bool {
        self.refusal.is_none() && (!self.began_here || self.pause_sent_at.is_some())
    }

    /// Whether the master has not been told to give up its role.
    pub fn master_keeps_role(&self) -> bool {
        !self.unplanned && !self.fenced && self.promote_sent_at.is_none()
    }
}

impl Failover {
    /// The committed standby or the operator's target, if any.
    pub(crate) fn wanted(&self) -> Option<&Address> {
        self.standby.as_ref().map(|standby| &standby.address).or(self.target.as_ref())
    }

    /// The pause, the master's offset, the standby's offset and the fence take a round trip each.
    fn pause_limit(&self, attempt: &FailoverAttempt) -> Duration {
        if self.timeout_ms == 0 {
            attempt.timeout(PAUSE_LIMIT, 10)
        } else {
            Duration::from_millis(self.timeout_ms)
        }
    }
}

fn promotion_limit(attempt: &FailoverAttempt) -> Duration {
    attempt.timeout(PROMOTION_LIMIT, 6)
}

/// Poll interval while waiting for all sentinels to learn of the new master.
pub(crate) const PROPAGATION_POLL: Duration = Duration::from_millis(1);

impl Work<'_> {
    /// Runs the next step of a planned switchover. Returns false if no master can take part, or if a forced
    /// switchover continues without it.
    pub(crate) fn switch_over(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) -> bool {
        let master = self.group.master.clone();
        let gone = !self.can_hand_over();
        if attempt.switchover.master_keeps_role() && self.is_paused_entirely(attempt) {
            attempt.switchover.unplanned = gone;
            self.hang_up_master();
            return !gone;
        }
        let Some(standby) = &failover.standby else {
            attempt.switchover.unplanned |=
                gone && (failover.cause == Cause::Forced || self.has_lost_master());
            if attempt.switchover.unplanned {
                return false;
            }
            // A previous leader may have fenced servers after losing the master, and that leaves no trace in
            // the log.
            attempt.switchover.began_here = self.runtime.inherited_failover != Some(failover.epoch);
            if gone {
                if self.now.since(attempt.since) > failover.pause_limit(attempt) {
                    let reason = format!(
                        "{master} does not answer, and a quorum does not find it down; FORCE replaces it all the same"
                    );
                    self.abort(failover, attempt, AbortKind::RolledBack, reason);
                }
                return true;
            }
            return self.choose_standby(failover, attempt);
        };
        if let Some(taken) = self.promoted_standby(failover, standby, attempt) {
            self.commit_switch(failover, standby, attempt, taken);
            return true;
        }
        if attempt.switchover.unplanned {
            return false;
        }
        if let Some(at) = attempt.switchover.promote_sent_at {
            if self.now.since(at) > promotion_limit(attempt) {
                let why = self.runtime.refusals.replicaof_refusal(&standby.address);
                let reason = format!(
                    "{} did not become master within {} ms{}",
                    standby.address,
                    promotion_limit(attempt).as_millis(),
                    why.map_or_else(String::new, |why| why.replace("#command", ":"))
                );
                self.abort(failover, attempt, AbortKind::ReplicaTimeout, reason);
            } else {
                self.promote_standby(failover, standby, attempt);
            }
            return true;
        }
        let since = *attempt.switchover.stopped_since.get_or_insert(self.now);
        if failover.cause == Cause::Forced {
            let stopped = attempt.switchover.goal.is_some()
                && (!self.group.bundled || attempt.stopped_master.is_some());
            let late = self.now.since(since) > failover.pause_limit(attempt);
            if late || (gone && !stopped) {
                attempt.switchover.unplanned = true;
                return false;
            }
        }
        let cannot_move = |address| Some((address, self.runtime.refusals.replicaof_refusal(address)?));
        if let Some((address, why)) = cannot_move(&standby.address).filter(|_| !self.group.bundled) {
            let reason = format!("at {address}: {}", why.trim_start_matches("#command "));
            self.abort(failover, attempt, AbortKind::RolledBack, reason);
            return true;
        }
        if self.now.since(since) > failover.pause_limit(attempt) {
            let reason = self.timeout_reason(failover, standby, attempt);
            self.abort(failover, attempt, AbortKind::RolledBack, reason);
            return true;
        }
        self.stop_writes(failover, attempt);
        if self.standby_caught_up(standby, attempt) && self.fence_old_master(failover, attempt) {
            self.promote_standby(failover, standby, attempt);
        }
        true
    }

    /// Whether the master is reachable and has its role. A restarted bundled master has no role: it takes no
    /// writes and no replica streams from it.
    pub(crate) fn can_hand_over(&self) -> bool {
        let reachable = self.master().and_then(Instance::current);
        reachable.is_some_and(|facts| !self.group.bundled || facts.run_id == self.group.run_id)
    }

    /// Whether the master restarted or is objectively down. A briefly unreachable master keeps serving and
    /// has writes that its replicas lack, and a switchover request does not permit losing them.
    fn has_lost_master(&self) -> bool {
        self.group.odown || self.master().and_then(Instance::current).is_some()
    }

    fn timeout_reason(&self, failover: &Failover, standby: &StandBy, attempt: &FailoverAttempt) -> String {
        let limit = failover.pause_limit(attempt).as_millis();
        let master = &self.group.master;
        if let Some(refusal) =
            attempt.switchover.refusal.as_ref().filter(|_| attempt.stopped_master.is_none())
        {
            let other = self
                .runtime
                .refusals
                .replicaof_refusal(master)
                .unwrap_or_default()
                .trim_start_matches("#command");
            return format!("{master} did not stop taking writes within {limit} ms: {refusal}{other}");
        }
        match (attempt.switchover.goal, attempt.switchover.paused_at) {
            (Some((goal, _)), _) => {
                let had = self.registry.get(&standby.address).and_then(Instance::current).map(|f| f.offset);
                format!(
                    "{} did not catch up with offset {goal} within {limit} ms (it has {})",
                    standby.address,
                    had.map_or_else(|| "not answered".to_owned(), |had| had.to_string())
                )
            }
            (None, _) => {
                format!("{master} did not say within {limit} ms that it holds writes back")
            }
        }
    }

    /// After the switch is committed, unpauses the old master's clients, but only once every sentinel names
    /// the new master. A new stock master persists its role.
    pub(crate) fn finish_switch(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) {
        let old = &failover.old_master;
        if self.runtime.is_switch_propagating() {
            self.next_check = self.next_check.min(self.now + PROPAGATION_POLL);
        } else if failover.cause.planned() && !attempt.switchover.released {
            attempt.switchover.released =
                attempt.switchover.refusal.is_some() || self.send(old, Request::ResumeWrites);
            if attempt.switchover.released && !self.group.bundled {
                self.runtime.demoted.insert(old.clone(), self.now);
                self.request_info(old);
            }
        }
        if !self.group.bundled && !attempt.role_written && self.master_matches_ledger() {
            let master = self.group.master.clone();
            attempt.role_written = self.persist_role(&master);
        }
    }
}

impl Sentinel {
    /// The error, in Redis Sentinel's format, if this leader's observations rule out a switchover. An open
    /// failover is reported elsewhere and takes precedence.
    pub(crate) fn switchover_error(&self, now: Instant, command: &Command) -> Option<String> {
        let Command::Failover { name, wish: FailoverRequest::Now(how) } = command else { return None };
        let group = self.ledger.group(name).filter(|group| group.failover.is_none())?;
        if group.run_id.is_none()
            && let Some(Situation::MasterWrongRole(why)) = self.groups.get(name).map(|own| &own.situation)
        {
            return Some(format!("NOGOODSLAVE No suitable replica to promote: {why}"));
        }
        let live = |address: &Address| {
            self.registry.get(address).filter(|i| i.current().is_some() && !sdown::suspect(i, group, now))
        };
        let master = live(&group.master).and_then(Instance::current);
        let well = master.is_some_and(|f| f.is_master() && !f.awaiting() && f.run_id == group.run_id);
        if how.coordinated && !well {
            return Some(format!(
                "NOGOODPRIMARY {} does not answer as the committed master; omit COORDINATED to replace it \
                 like a failed master",
                group.master
            ));
        }
        let refuse = |why: &str| Some(format!("NOGOODSLAVE No suitable replica to promote: {why}"));
        let reachable: Vec<&Address> =
            group.replicas.iter().filter(|address| live(address).is_some()).collect();
        // A restarted master may get its role back even if all replicas are unreachable.
        let current = self.registry.get(&group.master).and_then(Instance::current);
        let restarted =
            |facts: &InstanceInfo| facts.awaiting() || (facts.is_master() && facts.run_id != group.run_id);
        if how.force && reachable.is_empty() && current.is_some_and(restarted) {
            return None;
        }
        if reachable.is_empty() {
            let all: Vec<String> = group.replicas.iter().map(Address::to_string).collect();
            let name = &group.name;
            let gone = match group.run_id {
                Some(_) => String::new(),
                None => format!(
                    "; if that is gone for good, SENTINEL REMOVE {name}, then REPLICAOF NO ONE at a server that has its data, \
                     and SENTINEL MONITOR {name} with its address"
                ),
            };
            return refuse(&format!("none answers; start {}{gone}", all.join(" or ")));
        }
        let may = |address: &&&Address| {
            let facts = live(address).and_then(Instance::current);
            facts.is_some_and(|facts| facts.priority != 0)
        };
        if !reachable.iter().any(|address| may(&address)) {
            return refuse("replica-priority is 0 on each that answers");
        }
        // An earlier refusal still applies if nothing has changed.
        let offsets = &self.groups.get(name)?.offset_history;
        let short = || preview_failover(group, &self.registry, offsets, now).rule != Rule::Met;
        let refused = group.refused.as_deref().filter(|_| group.settings.safe() && !how.force && !well);
        refused.filter(|_| short()).and_then(refuse)
    }
}
