//! Safety checks for starting a drill on a live fleet. All must pass, and each failure is reported with its
//! remedy.

use super::{DrillCoordinator, DrillView};
use crate::base::config::drills::DrillConfig;
use crate::base::model::drill::Scenario;
use crate::base::model::message::Message;
use crate::base::model::situation::Situation;
use crate::base::stdx::time::{Duration, Now};
use crate::sentinel::ledger::Rule;
use crate::sentinel::monitor::sdown;

const COOL_DOWN_REMEDY: &str = "wait, or lower --cool-down (cool-down-seconds for a scheduled drill)";

/// A request to start a drill.
#[derive(Clone, Copy, Debug)]
pub(super) struct DrillRequest<'a> {
    pub group: &'a str,
    pub scenario: Scenario,
    pub cool_down: Duration,
}

impl DrillCoordinator {
    /// Returns every reason why the drill must not start, or an empty list. Called on the leader.
    pub(super) fn blockers(&self, now: Now, view: &DrillView<'_>, request: DrillRequest<'_>) -> Vec<String> {
        let node = &view.node;
        let mut blockers = Vec::new();
        let mut refuse = |text: String| blockers.push(text);
        let wall = now.wall.as_millis();
        let Some(group) = node.ledger.group(request.group) else {
            return vec![format!("there is no group named '{}'", request.group)];
        };
        if !node.is_fresh(now.mono) || !node.is_active_leader() {
            refuse(
                "the leader has lost contact with the majority of the sentinels; try again later".to_owned(),
            );
        }
        if let Some(running) = &node.ledger.drills.running {
            refuse(format!(
                "drill {} ({} on {}) is already running; wait for it to end or run SENTINEL DRILL ABORT",
                running.id,
                running.plan.scenario.name(),
                running.plan.group
            ));
        }
        let disconnected: Vec<String> = node
            .peers
            .iter()
            .filter(|(_, peer)| !peer.learner && (!peer.connected || peer.rejected))
            .map(|(id, _)| id.to_string())
            .collect();
        if !disconnected.is_empty() {
            refuse(format!(
                "sentinel {} is not connected, and a drill needs all sentinels",
                disconnected.join(", ")
            ));
        }
        let found =
            view.groups.get(request.group).map(|runtime| runtime.assessment().clone()).unwrap_or_default();
        if found.situation != Situation::Ok {
            refuse(format!("the group is not healthy: {}.", found.finding));
        }
        if group.policy.pause.is_some() || !group.policy.instances.is_empty() {
            refuse(
                "the group or one of its replicas is in maintenance; end the maintenance first (`vedette resume`)"
                    .to_owned(),
            );
        }
        if group.policy.held.is_some() || node.ledger.held.is_some() {
            refuse("automatic failovers are held; release the hold first (`vedette acknowledge`)".to_owned());
        }
        if group.policy.flapping {
            refuse("the group has failed over too often recently".to_owned());
        }
        if let Some(other) = node.ledger.groups.values().find(|group| group.failover.is_some()) {
            refuse(format!("a failover of {} is in progress", other.name));
        }
        for address in group.instances() {
            let instance = view.registry.get(address);
            let is_healthy = instance
                .is_some_and(|i| i.up() && i.current_info().is_some() && !sdown::suspect(i, group, now.mono));
            if !is_healthy {
                refuse(format!("{address} does not answer"));
            } else if *address != group.master
                && !group.is_standby(address)
                && !group.sync_set().members.contains_key(address)
            {
                refuse(format!("{address} is not in sync yet"));
            }
        }
        if let short @ (Rule::Short { .. } | Rule::NoReplicaInSync) =
            group.promotion_rule(&group.sync_set().members)
        {
            refuse(format!("no replica could be promoted: {}", short.explain()));
        }
        if request.scenario != Scenario::Planned && !group.bundled {
            refuse(format!(
                "'{}' needs bundled servers on a live fleet; for stock servers, use 'planned'",
                request.scenario.name()
            ));
        }
        let cooled_down = |since: Option<u64>| {
            since.is_none_or(|at| wall.saturating_sub(at) >= request.cool_down.as_millis() as u64)
        };
        if !cooled_down(group.last_switch_ms) {
            refuse(format!(
                "the group failed over less than {} s ago (the cool-down): {COOL_DOWN_REMEDY}",
                request.cool_down.as_secs()
            ));
        }
        let last_drill = Some(node.ledger.drills.last_ended_ms).filter(|at| *at > 0);
        if !cooled_down(last_drill) {
            refuse(format!(
                "the last drill ended less than {} s ago (the cool-down): {COOL_DOWN_REMEDY}",
                request.cool_down.as_secs()
            ));
        }
        let windows: Vec<&DrillConfig> = node
            .config
            .drills
            .iter()
            .filter(|drill| drill.group == request.group && drill.window.is_some())
            .collect();
        if !windows.is_empty() && !windows.iter().any(|drill| drill.window_allows(wall)) {
            let texts: Vec<&str> = windows.iter().filter_map(|drill| drill.window.as_deref()).collect();
            refuse(format!(
                "the current time is outside this group's drill windows ({} UTC)",
                texts.join(", ")
            ));
        }
        if let Some(error) =
            self.preflight.result(now.mono, request.group).and_then(|known| known.error.as_ref())
            && !(request.scenario == Scenario::Planned
                && matches!(Message::parse(error), Some(Message::DrillFaultRefused { .. })))
        {
            refuse(error.clone());
        }
        blockers
    }
}
