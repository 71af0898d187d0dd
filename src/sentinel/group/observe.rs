//! The leader's rules in observe mode. The rules that only record state run as usual. The rules that would change
//! a server run against an output that is not carried out, and their results are committed as planned actions.
//! The ledger follows the master that another supervisor chooses.

use super::GroupRuntime;
use super::events::changes;
use super::identity;
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::sentinel::failover::copies::Observed;
use crate::sentinel::failover::preview::Preview;
use crate::sentinel::failover::retry::RetryState;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Observation, PlannedAction, refusal_summary};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::script_kill::ScriptKiller;
use crate::sentinel::replicas::{discovery, expiry, foreign_data};
use crate::sentinel::roles::{Repointer, RoleSender, RoleTable, min_replicas};
use crate::sentinel::rule::{Effect, GroupView, Output};

impl GroupRuntime {
    pub(super) fn run_observer_rules(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        let (leader, configured) = (&mut self.leader, self.configured.as_slice());
        leader.wait_usage.read_ledger(view);
        if leader.returned_replicas.tick(view, out)
            || leader.master_finder.tick(view, out, &mut leader.roles, &leader.lease, configured)
        {
            return;
        }
        self.health_reporter.tick(view, out, verdict);
        self.maintenance.tick(view, out);
        if let Some(promoted) = promoted_server(view) {
            return propose(view, out, Observation::Master(promoted.clone()));
        }
        changes::report_changes(view, out);
        foreign_data::report_foreign_data(view, out);
        identity::record_master_identity(view, out);
        leader.wait_usage.tick(view, out);
        identity::update_server_records(view, out, leader.wait_usage.is_unused());
        discovery::discover_replicas(view, out, &leader.lease, configured);
        leader.sync_set.tick(view, out, &leader.lease, &self.master_sample, leader.wait_usage.is_unused());
        expiry::forget_absent_replicas(view, out, configured);

        // A failover stays planned until its outcome is known.
        let committed = &view.group.planned;
        let is_open = |action: &&PlannedAction| action.is_about_failover() && !view.master_matches_ledger();
        let mut planned: Vec<PlannedAction> = committed.iter().filter(is_open).cloned().collect();
        // It would be over by now, so a later refusal would only reflect the other supervisor's changes.
        let has_failed_over = planned.iter().any(|action| action.kind == EventKind::WouldFailover);
        for action in self.plan(view, out, verdict) {
            let is_moot = has_failed_over && action.is_about_failover();
            if !is_moot && !planned.iter().any(|known| known.is_same(&action)) {
                planned.push(action);
            }
        }
        let is_committed = |action: &PlannedAction| committed.iter().any(|known| known.is_same(action));
        if planned.len() != committed.len() || !planned.iter().all(is_committed) {
            propose(view, out, Observation::Planned(planned));
        } else if view.master_restarted() && serving_master(view, &view.group.master).is_some() {
            propose(view, out, Observation::Master(view.group.master.clone()));
        }
    }

    /// Runs the acting rules with new state, so that no rate limit hides an action that is still due. Only their
    /// probes and discoveries reach `out`.
    fn plan(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) -> Vec<PlannedAction> {
        let mut dry_run = Output::new(view.now + super::health::CHECK_INTERVAL_HEALTHY);
        let mut retry = RetryState::new(view.now);
        self.trigger.tick(view, &mut dry_run, &mut retry, &self.leader.refusals, &self.offsets, verdict);
        let table = RoleTable { view, refusals: &self.leader.refusals, outage: None };
        Repointer::default().tick(&table, &mut dry_run, &mut RoleSender::default(), None);
        ScriptKiller::default().tick(view, &mut dry_run);
        let result = dry_run.finish();
        out.check_again_at(result.next_check);

        let master = &view.group.master;
        let mut planned = Vec::new();
        for decision in result.decisions {
            match decision {
                Decision::Begin { cause, .. } => planned.push(self.planned_failover(view, cause)),
                Decision::Refused { reason, .. } => {
                    planned.push(action(EventKind::WouldRefuse, master, refusal_summary(&reason).to_owned()))
                }
                decision @ Decision::AddReplica { .. } => out.propose(decision),
                _ => {}
            }
        }
        for effect in result.effects {
            let Effect::Send { instance, request } = effect else { continue };
            let text = match request {
                // A rogue master is compared with a recent offset of the master.
                Request::Info if instance == *master => {
                    out.ensure_info_requested(view, master);
                    continue;
                }
                Request::ReplicaOf { master } => format!("it would be made a replica of {master}"),
                Request::KillScript => "its running script would be killed".to_owned(),
                _ => continue,
            };
            planned.push(action(EventKind::WouldReconfigure, &instance, text));
        }
        let (count, lag_s) = min_replicas::wanted_min_replicas(view);
        if view.group.settings.manage_min_replicas && count > 0 {
            let text = format!(
                "min-replicas-to-write would be kept at {count} or more, with min-replicas-max-lag {lag_s}"
            );
            planned.push(action(EventKind::WouldReconfigure, master, text));
        }
        planned
    }

    fn planned_failover(&self, view: &GroupView, cause: Cause) -> PlannedAction {
        let preview = Preview::without_master(Observed::of(view, &self.offsets));
        let successor = preview.successor().map(|promotion| promotion.address);
        let text = match (&successor, cause) {
            (Some(successor), Cause::Restarted) => {
                format!("the master restarted; {successor} would be promoted unless the master holds more")
            }
            (Some(successor), _) => format!("{successor} would be promoted (cause: {})", cause.name()),
            (None, _) => format!("the servers' data would be compared (cause: {})", cause.name()),
        };
        PlannedAction { successor, ..action(EventKind::WouldFailover, &view.group.master, text) }
    }
}

fn action(kind: EventKind, instance: &Address, text: String) -> PlannedAction {
    PlannedAction { kind, instance: instance.clone(), text, successor: None, since_ms: 0 }
}

fn propose(view: &GroupView, out: &mut Output, observation: Observation) {
    out.poll_info_now();
    out.propose(Decision::Observe { group: view.group.name.clone(), epoch: view.group.epoch, observation });
}

/// The INFO of a server of the group that answers as a master.
fn serving_master<'a>(view: &GroupView<'a>, address: &Address) -> Option<&'a InstanceInfo> {
    let instance = view.registry.get(address)?;
    let answers = instance.ownership.is_ours() && !sdown::suspect(instance, view.group, view.now);
    instance.current_info().filter(|info| answers && info.is_master() && !info.loading)
}

/// The server that another supervisor has made master. An old master that returns also reports the master role,
/// so a server counts only if it continues the lost master's history, or if more servers follow it.
fn promoted_server<'a>(view: &GroupView<'a>) -> Option<&'a Address> {
    let group = view.group;
    group.run_id.as_ref()?;
    let followers = |master: &Address| {
        let infos = group.instances().filter_map(|address| view.info(address));
        infos.filter(|info| info.link_up && info.follows(master)).count()
    };
    let is_lost = serving_master(view, &group.master).is_none() || view.master_restarted();
    let is_promoted = |address: &&Address| {
        serving_master(view, address).is_some_and(|info| {
            let continues = info.history2.is_some() && info.history2 == group.history;
            info.run_id != group.run_id
                && ((is_lost && continues) || followers(address) > followers(&group.master))
        })
    };
    group.replicas.iter().filter(is_promoted).max_by_key(|address| followers(address))
}
