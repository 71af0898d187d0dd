//! The check of one group. Every sentinel evaluates the group's health. A leader with quorum contact then
//! runs the rules, in the order of `GroupRuntime::run_leader_rules` below. Each rule recomputes its result
//! from the ledger and the observations, so the next check makes up for a skipped check or a lost proposal.
//!
//! # Adding a rule
//!
//! 1. Write `fn my_rule(view: &GroupView, out: &mut Output)` in a new file:
//!    - in `failover/` if it starts, holds back or runs a failover;
//!    - in `replicas/` if it maintains a group whose master works;
//!    - in `group/events/` if it only reports an event.
//! 2. If it needs state between checks, make it a struct with a `tick` method. Add it to `LeaderState`
//!    if a new Raft term must reset it, and otherwise to [`GroupRuntime`].
//! 3. Call it from `run_leader_rules`.
//!
//! A new cause of a failover belongs in `failover::trigger`, and a reason to wait, keep the master, promote or refuse
//! in `failover::decide`. A new reason to change a server's role is a row in `roles::table`.
//!
//! | file | job |
//! |---|---|
//! | `runtime` | [`GroupRuntime`]: the state of all rules for one group |
//! | `replies` | passes replies and push messages from servers to the rules that wait for them |
//! | `health`, `diagnosis` | the master's verdict and the check interval; the situation shown to operators |
//! | `identity` | commits run ids, replication IDs and epochs |
//! | `adopt`, `recover_master` | finds the master of a new group, or a master that the ledger has lost |
//! | `after_recovery` | adopts failovers that a recovered ledger has missed |
//! | `events/` | reports changes of health and role |
//! | `evidence` | adds observations to the incident records |
//! | `observe` | the rules that replace `run_leader_rules` in observe mode |
//! | `restore` | switches the servers to the data of a committed restore |
//! | `precheck` | rejects a `SENTINEL FAILOVER` that cannot succeed |

mod adopt;
mod after_recovery;
mod diagnosis;
mod events;
pub(crate) mod evidence;
#[cfg(test)]
mod failover_tests;
mod health;
mod identity;
mod observe;
pub(crate) mod precheck;
mod recover_master;
mod replies;
pub(crate) mod restore;
mod runtime;

pub(crate) use replies::Sender;
pub(crate) use runtime::GroupRuntime;

use super::cluster::{abandon, commit_announcements};
use super::failover::attempt::Dependencies;
use super::failover::copies::Observed;
use super::failover::restarted_master::may_lack_writes;
use super::failover::switchover::scheduled;
use super::monitor::odown::Verdict;
use super::replicas::lease::GroupActivity;
use super::replicas::{discovery, durability, expiry, foreign_data};
use super::roles::{RoleTable, persist_role};
use super::rule::{CheckResult, GroupView, Output};
use events::{changes, other_sentinels};
use health::CHECK_INTERVAL_HEALTHY;

impl GroupRuntime {
    /// Checks the group. Returns the verdict on its master and what the rules ask for.
    pub(crate) fn check(&mut self, view: &GroupView) -> (Verdict, CheckResult) {
        let mut out = Output::new((view.now + CHECK_INTERVAL_HEALTHY).down_to(CHECK_INTERVAL_HEALTHY));
        let verdict = self.health.evaluate(view, &mut out, &self.leader.refusals, &self.offsets);
        // Followers record these too, so that a new leader has them at once.
        self.maintenance.note(view.now, view.wall_ms, view.group);
        self.offsets.observe(view);
        self.master_sample.observe(view);
        self.lag_samples.observe(view);
        if view.authority.is_some() && view.observes {
            self.run_observer_rules(view, &mut out, verdict);
        } else if view.authority.is_some() {
            self.run_leader_rules(view, &mut out, verdict);
        }
        self.health.schedule_next_check(view, &mut out, self.leader.failover.attempt().is_some());
        (verdict, out.finish())
    }

    /// The order matters: decisions are applied, and commands are sent, in the order of these calls.
    fn run_leader_rules(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        let (leader, configured) = (&mut self.leader, self.configured.as_slice());
        leader.restore.send_orders(view, out);

        leader.wait_usage.read_ledger(view);

        // 1. Bring the ledger up to date with the servers. The other rules would act on stale state until
        // then.
        if identity::yield_to_other_fleet(view, out)
            || after_recovery::catch_up_after_recovery(view, out)
            || leader.returned_replicas.tick(view, out)
            || self.epoch_raiser.tick(view, out)
            || durability::adopt_stronger_mode(view, out)
            || leader.master_finder.tick(view, out, &mut leader.roles, &leader.lease, configured)
        {
            if out.hold().is_some() {
                out.update_hold(view, verdict);
            }
            // A refused command may be what blocks this step, so report it before returning.
            leader.refusals.tick(view, out, persist_role);
            return;
        }

        // 2. Report observations, kill blocking scripts, end expired maintenance and advance a restore.
        self.health_reporter.tick(view, out, verdict);
        leader.lease_reporter.tick(view, out, &leader.lease);
        self.script_killer.tick(view, out);
        changes::report_changes(view, out);
        foreign_data::report_foreign_data(view, out);
        other_sentinels::report_other_sentinels(view, out);
        leader.refusals.tick(view, out, persist_role);
        self.maintenance.tick(view, out);
        leader.restore.advance(view, out, verdict);

        // 3. Run the open failover, if there is one.
        self.trigger.aof_restart.observe(view, leader.wait_usage.is_unused());
        let mut deps = Dependencies {
            retry: &mut leader.retry,
            lease: &mut leader.lease,
            roles: &mut leader.roles,
            refusals: &leader.refusals,
            offsets: &self.offsets,
            master_sample: &self.master_sample,
            aof_restart: &self.trigger.aof_restart,
        };
        leader.failover.tick(view, out, &mut deps);

        // 4. Start a failover, and give servers the states that cannot wait. `failing_over` ends when the switch is
        // committed, so a new master is handled normally while its replicas are still being reconfigured.
        let mut table = RoleTable { view, refusals: &leader.refusals, outage: None };
        if !view.group.failing_over() {
            identity::record_master_identity(view, out);
            self.trigger.tick(view, out, &mut leader.retry, &leader.refusals, &self.offsets, verdict);
            let is_put_off = out.hold().is_some() || self.trigger.awaits_master();
            table.outage = self.outage.observe(view, verdict, is_put_off, &leader.refusals, |master| {
                !self.trigger.aof_restart.keeps_role(view)
                    && may_lack_writes(Observed::of(view, &self.offsets), master)
            });
            leader.roles.converge(&table, out);
            scheduled::run_scheduled_switchover(view, out, self.health.assessment().situation, verdict);
            leader.shutdown_switchover.tick(view, out, &mut leader.roles, verdict);
            leader.slow_master.tick(view, out, verdict);
        } else if view.group.accepts_identity() {
            identity::record_master_identity(view, out);
        }

        // 5. Renew the master's write lease.
        let activity = GroupActivity {
            master_keeps_role: leader.failover.master_keeps_role(),
            unhealthy: self.health.is_degraded() || self.health.is_urgent(),
            switchover_requested: leader.shutdown_switchover.is_requested(),
        };
        if !abandon::may_claim_slots(view) {
            leader.lease.tick(view, out, activity);
        }

        // 6. Maintain the replicas, and the file of a stock master.
        leader.roles.start_roles.tick(view, out);
        if !view.group.failing_over() {
            leader.wait_usage.tick(view, out);
            identity::update_server_records(view, out, leader.wait_usage.is_unused());
            commit_announcements(view, out);
            discovery::discover_replicas(view, out, &leader.lease, configured);
            leader.sync_set.tick(
                view,
                out,
                &leader.lease,
                &self.master_sample,
                leader.wait_usage.is_unused(),
            );
            leader.min_replicas.tick(view, out, leader.roles.start_roles.is_writing());
            leader.stock_settings.tick(view, out);
            leader.repointer.tick(&table, out, &mut leader.roles, leader.failover.phase_since());
            self.preferred_handover.tick(view, out, verdict);
            leader.zone_return.tick(view, out, verdict);
            expiry::forget_absent_replicas(view, out, configured);
            leader.retired.tick(view, out);
        }

        // 7. Commit the hold that a rule above has set, or release the committed one.
        out.update_hold(view, verdict);
    }
}
