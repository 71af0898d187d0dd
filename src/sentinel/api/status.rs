//! Builds the status for SENTINEL STATUS, the status page and metrics. Committed state comes from the ledger and
//! observations from the registry. This module makes no decisions.

use super::conditions;
use super::state_view::{StateView, distinct_replicas, ms};
use crate::base::model::condition::MissingCondition;
use crate::base::model::named::Named;
use crate::base::model::policy::{HeldStatus, PauseStatus, PausedProcess, PolicyStatus};
use crate::base::model::status::{
    FailoverStatus, GroupStatus, InstanceStatus, PeerStatus, ProbeStatus, ReportedRole, Status,
};
use crate::base::model::{Address, RunId};
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::drill;
use crate::sentinel::failover::modified_master;
use crate::sentinel::fleet::feature_level;

use crate::base::model::policy::Guard;
use crate::sentinel::hooks::webhooks;
use crate::sentinel::ledger::{Group, Pause};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::monitor::servers::standing::Standing;
use crate::sentinel::monitor::wanted_durability;
use std::ops::Bound;

/// Number of recent events in the status.
const EVENTS_SHOWN: usize = 50;

/// Builds the fleet status from group statuses that the caller has already collected.
pub(crate) fn status_with(state: &StateView<'_>, now: Now, groups: Vec<GroupStatus>) -> Status {
    let node = &state.node;
    let newest = node.ledger.events.len().saturating_sub(EVENTS_SHOWN);
    Status {
        tolerance: state.forecaster(now.mono).tolerance(&groups),
        groups,
        events: node.ledger.events.iter().skip(newest).cloned().collect(),
        incidents: node.ledger.incidents.iter().map(|it| it.clone().for_readers()).collect(),
        ..sentinels_status(state, now)
    }
}

/// The part of the status that describes the sentinels themselves.
pub(crate) fn sentinels_status(state: &StateView<'_>, now: Now) -> Status {
    let (node, mono) = (&state.node, now.mono);
    Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: node.ledger.cluster_id.clone(),
        node: node.config.id,
        run_id: node.local.identity().run_id.clone(),
        uptime_ms: ms(mono.since(node.local.started_at())),
        time_ms: now.wall.as_millis(),
        raft_role: node.consensus.role().name().to_owned(),
        raft_term: node.consensus.term(),
        raft_leader: node.consensus.leader(),
        raft_applied: node.consensus.applied(),
        feature_level: node.ledger.feature_level(),
        feature_level_held: feature_level::is_held(node),
        commits: state.commits.status(),
        fresh: node.is_fresh(mono),
        removed: node.local.is_removed(),
        observing: node.config.observe,
        unreplaced_sentinels: node.ledger.unreplaced_sentinels(),
        sentinels_in_maintenance: (node.peers.iter())
            .filter(|(_, peer)| {
                peer.address.as_ref().is_some_and(|at| node.ledger.is_host_in_maintenance(at))
            })
            .map(|(id, _)| *id)
            .collect(),
        paused_sentinels: Some(Vec::from_iter(node.ledger.paused_sentinels().map(
            |(group, address, pause)| PausedProcess {
                group: group.name.clone(),
                address: address.clone(),
                pause: pause_status(pause),
            },
        ))),
        peers: node
            .peers
            .iter()
            .filter_map(|(id, peer)| {
                Some(PeerStatus {
                    id: *id,
                    address: peer.address.clone()?,
                    run_id: peer.run_id.clone(),
                    connected: peer.connected,
                    last_heard_ms: peer.heard_at.map(|at| ms(mono.since(at))),
                    down: node.ledger.groups.values().any(|group| group.silent.contains(id))
                        || node.has_never_joined(*id, mono),
                    learner: peer.learner,
                })
            })
            // A learner lists itself, because readers assume that a sentinel missing from its own list is a
            // voter.
            .chain(node.is_learner().then(|| PeerStatus {
                id: node.config.id,
                address: node.local.address().clone(),
                run_id: node.local.identity().run_id.clone(),
                connected: true,
                last_heard_ms: Some(0),
                down: false,
                learner: true,
            }))
            .collect(),
        too_old_sentinels: node.peers.too_old(mono).collect(),
        peer_versions: node
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.version.clone()?)))
            .collect(),
        held: node.ledger.held.as_ref().filter(|held| !held.acknowledged).map(|held| HeldStatus {
            guard: Named::Known(Guard::BlastRadius),
            reason: held.reason.clone(),
            since_ms: held.since_ms,
            until_ms: None,
        }),
        archives: state.archives.statuses(node, now),
        backups: node.ledger.backup_statuses(),
        drills: drill::status(node, now),
        webhooks: webhooks::statuses(node),
        webhook_paths: node.readiness.webhook_table(node.config.id).statuses(),
        proxies: Vec::new(),
        sentinel_differences: node.peers.setting_differences(),
        ..Status::default()
    }
}

/// Up to `count` groups whose names sort after `after`, so that a large fleet can be read in parts.
pub(crate) fn group_statuses(
    state: &StateView<'_>,
    now: Instant,
    after: Option<&str>,
    count: usize,
) -> Vec<GroupStatus> {
    let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let groups = state.node.ledger.groups.range::<str, _>(range).take(count);
    groups.map(|(_, group)| group_status(state, group, now)).collect()
}

pub(crate) fn group_status(state: &StateView<'_>, group: &Group, now: Instant) -> GroupStatus {
    let set = group.sync_set();
    let runtime = state.groups.get(&group.name);
    let assessment = runtime.map(|runtime| runtime.assessment().clone()).unwrap_or_default();
    let situation = Named::Known(assessment.situation);
    let master = instance_status(state, group, &group.master, None, now);
    let master_offset = master.offset;
    let abandoned = group.is_abandoned();
    let diagnosis =
        super::diagnosis::of_group(group, &state.node.ledger.incidents, state.registry, assessment, now);
    GroupStatus {
        name: group.name.clone(),
        epoch: group.epoch,
        mode: Named::Known(group.settings.mode),
        quorum: group.settings.quorum,
        down_after_ms: group.settings.down_after_ms,
        replicas: distinct_replicas(group, state.registry)
            .map(|a| instance_status(state, group, a, master_offset, now))
            .collect(),
        master,
        situation,
        summary: match abandoned {
            true => "The shard was abandoned and has no slots.".to_owned(),
            false => diagnosis.summary(),
        },
        policy: policy_status(group),
        sync_set: set.members.keys().cloned().collect(),
        sync_set_on_disk: set.on_disk && group.has_writes_on_disk(),
        sync_quorum: set.quorum,
        failover: group.failover.as_ref().map(|failover| FailoverStatus {
            epoch: failover.epoch,
            phase: failover.phase_name().to_owned(),
            cause: group.cause_name(failover.cause).to_owned(),
            successor: failover.successor.clone(),
            started_ms: failover.started_ms,
        }),
        failovers: group.failovers,
        last_switch_ms: group.last_switch_ms,
        scheduled_ms: group.scheduled.as_ref().map(|scheduled| scheduled.at_ms),
        lease_lost: group.lease_lost,
        master_withheld: naming::withheld(group, state.registry).is_some(),
        durability: super::durability::status(group, state.registry, now),
        missing_conditions: missing_conditions(state, group, now),
        master_chosen: group.has_chosen_master() && !group.verification.different.is_empty(),
        abandoned,
        restore: group.restore_status().cloned(),
        differences: super::differences::of_group(state.node.ledger, state.registry, group, now),
        diagnosis: Some(diagnosis),
        tolerance: runtime
            .map(|runtime| state.forecaster(now).group_tolerance(group, runtime))
            .unwrap_or_default(),
        prefer_zone: group.settings.policy.prefer_zone.clone(),
        standby_zone: group.settings.standby_zone.clone(),
    }
}

fn missing_conditions(state: &StateView<'_>, group: &Group, now: Instant) -> Vec<MissingCondition> {
    // An observer gives no guarantees.
    if state.node.config.observe {
        return Vec::new();
    }
    let registry = state.registry;
    let wanted = wanted_durability::uncommitted(group, registry, state.file_durability);
    let uncommitted = wanted.filter(|_| !state.node.ledger.may_lack_overrides()).map(|wanted| wanted.mode);
    conditions::missing(&conditions::Facts { group, ledger: state.node.ledger, registry, now, uncommitted })
}

fn instance_status(
    state: &StateView<'_>,
    group: &Group,
    address: &Address,
    master_offset: Option<u64>,
    now: Instant,
) -> InstanceStatus {
    let instance = state.registry.get(address);
    let ours = instance.filter(|instance| instance.ownership.foreign().is_none());
    let facts = ours.and_then(|instance| instance.last_known_info.as_ref());
    let is_master = *address == group.master;
    let runtime = state.groups.get(&group.name);
    let reachable = instance.is_some_and(|i| i.up() && !sdown::suspect(i, group, now));
    // A master that loads its data counts as unreachable, but it answers INFO.
    let answering = ours.filter(|i| i.possibly_foreign_info().is_some() && (reachable || i.loads()));
    // Offsets and the sync set describe the data from before the files changed.
    let is_comparable = !modified_master::has_modified_keys(group, state.registry);
    let standby = group.is_standby(address);
    let sees_master = || state.registry.get(&group.master).is_some_and(|it| !sdown::suspect(it, group, now));
    let is_streaming =
        || !is_master && reachable && facts.is_some_and(|facts| facts.link_up) && sees_master();
    let lag = runtime
        .zip(ours)
        .filter(|_| standby || is_streaming())
        .and_then(|(runtime, it)| runtime.lag_samples().of(group, it, now))
        .filter(|lag| standby || lag.at_least.as_secs() > 0);
    InstanceStatus {
        address: address.clone(),
        run_id: facts.and_then(|facts| facts.run_id.as_ref()).map(RunId::to_string),
        role: Named::Known(match facts.map(InstanceInfo::is_master) {
            Some(true) => ReportedRole::Master,
            Some(false) => ReportedRole::Replica,
            None => ReportedRole::Unknown,
        }),
        bundled: facts.is_some_and(|facts| facts.bundled.is_some()),
        reachable,
        sdown: instance.is_some_and(|i| sdown::down(i, group, now)),
        odown: is_master && group.odown,
        last_reply_ms: instance.and_then(|i| i.answered_at).map(|at| ms(now.since(at))),
        offset: facts.map(|facts| facts.offset),
        lag_bytes: master_offset
            .filter(|_| is_comparable)
            .zip(facts)
            .map(|(master_offset, facts)| master_offset.saturating_sub(facts.offset)),
        link_up: facts.filter(|facts| !facts.is_master()).map(|facts| facts.link_up),
        follows: facts.and_then(|facts| facts.master.clone()),
        // A restarted replica counts again once it has caught up.
        in_sync_set: is_comparable
            && group.sync_set().members.get(address).is_some_and(|member| {
                facts.and_then(|facts| facts.run_id.as_ref()).is_none_or(|run_id| run_id == member)
            }),
        priority: facts.map(|facts| facts.priority),
        lease_ms: runtime
            .filter(|_| is_master && group.bundled && state.node.is_active_leader())
            .map(|runtime| ms(runtime.lease().end().since(now))),
        by_replicas: runtime.is_some_and(|runtime| is_master && runtime.lease().is_renewed_by_replicas(now)),
        paused: group.policy.instances.get(address).map(pause_status),
        zone: group.zone(address).map(str::to_owned),
        standby,
        // A master that this sentinel cannot read may still take writes.
        lag_ms: lag.and_then(|lag| if sees_master() { Some(lag.at_least) } else { lag.at_most }).map(ms),
        complete_ms_ago: lag.filter(|_| standby).and_then(|lag| lag.at_most).map(ms),
        probe: instance.map(|i| ProbeStatus { linked: i.up(), ..i.probe }).unwrap_or_default(),
        stats: answering.and_then(|i| i.stats.clone()),
        certificate: None,
        fault: ours.and_then(Instance::fault),
        copy_obstacle: Standing::of(group, state.registry, address, now).copy_obstacle().map(str::to_owned),
        login_fault: ours.and_then(|i| i.login_fault(group, state.registry)),
    }
}

fn pause_status(pause: &Pause) -> PauseStatus {
    PauseStatus {
        owner: pause.owner.clone(),
        reason: pause.reason.clone(),
        since_ms: pause.since_ms,
        until_ms: pause.until_ms,
    }
}

fn policy_status(group: &Group) -> PolicyStatus {
    let policy = &group.policy;
    PolicyStatus {
        paused: policy.pause.as_ref().map(pause_status),
        held: policy.held.as_ref().map(|held| HeldStatus {
            guard: Named::Known(held.guard),
            reason: held.reason.clone(),
            since_ms: held.since_ms,
            until_ms: held.until_ms,
        }),
        failovers_counted: policy.automatic_ms.len() as u64,
        failovers_max: group.settings.policy.failovers_max,
        failovers_window_ms: group.settings.policy.failovers_window_ms,
        flapping: policy.flapping,
        handover_to: policy.handover.as_ref().map(|handover| handover.target.clone()),
    }
}
