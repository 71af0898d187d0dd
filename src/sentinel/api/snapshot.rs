//! Builds the [`ApiSnapshot`] from which commands are answered. Committed state comes from the ledger and
//! observations from the registry. This module makes no decisions.

use super::peers::member_facts;
use super::state_view::{StateView, distinct_replicas, ms};
use super::{ApiSnapshot, GroupFacts, InstanceFacts, PeerFacts, ProcessFacts, ReplicaFacts};
use crate::base::config::hooks::HookKind;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::event::EventKind;
use crate::base::model::named::Name;
use crate::base::model::{Address, RunId};
use crate::base::stdx::time::Instant;
use crate::sentinel::fleet::secrets::sentinel_login;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::hooks::job::{Script, hook_of, script_of};
use crate::sentinel::ledger::decision::{Cause, Stage};
use crate::sentinel::ledger::settings::fleet::{self, FleetSettings};
use crate::sentinel::ledger::{Group, Phase};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::monitor::{probe, sdown};
use crate::sentinel::roles;

/// The master address to return to clients. `None` if the group does not exist, this sentinel may be out of
/// date (P7), or the server at that address has lost the group's data or is a foreign server.
pub(crate) fn master_for_clients<'a>(
    node: &NodeView<'a>,
    registry: &Registry,
    now: Instant,
    name: &str,
) -> Option<&'a Address> {
    let group = node.ledger.group(name)?;
    let current = !group.settings.safe() || node.is_fresh(now);
    (current && naming::withheld(group, registry).is_none()).then_some(&group.master)
}

/// Whether clients receive IP addresses instead of hostnames.
pub(crate) fn hides_hostnames(node: &NodeView<'_>) -> bool {
    let shows = node.ledger.own.get(&node.config.id).and_then(|own| own.announce_hostnames);
    !shows.unwrap_or(node.config.announce_hostnames)
}

/// A snapshot that lists `groups`. The caller supplies the process statistics.
pub(crate) fn build<'a>(
    state: &StateView<'_>,
    now: Instant,
    process: ProcessFacts,
    groups: impl IntoIterator<Item = &'a Group>,
) -> ApiSnapshot {
    let node = &state.node;
    ApiSnapshot {
        my_id: node.local.identity().run_id.clone(),
        node: node.config.id,
        announce: Some(node.local.address().clone()),
        members: member_facts(node),
        left: node.local.is_removed(),
        fresh: node.is_fresh(now),
        raft_role: node.consensus.role().name(),
        raft_term: node.consensus.term(),
        raft_leader: node.consensus.leader(),
        raft_applied: node.consensus.applied(),
        groups: groups.into_iter().map(|group| group_facts(state, group, now)).collect(),
        peers: node
            .peers
            .iter()
            .filter_map(|(id, peer)| {
                Some(PeerFacts {
                    id: *id,
                    run_id: peer.run_id.clone(),
                    address: peer.address.clone()?,
                    connected: peer.connected,
                    learner: peer.learner,
                    heard_ms: peer.heard_at.map(|at| ms(now.since(at))),
                })
            })
            .collect(),
        timers: timers(&node.ledger.fleet, node.config),
        process,
        resolve_hostnames: node.ledger.fleet.resolve_hostnames.unwrap_or(node.config.resolve_hostnames),
        blast_radius_percent: state.blast_radius_percent,
        hides_hostnames: hides_hostnames(node),
        sentinel_login: sentinel_login(node),
        deny_scripts_reconfig: node.config.deny_scripts_reconfig,
        removed: removed_groups(state),
        simulated_failures: state.simulated_failures,
        // Filled in by the daemon, which runs the scripts.
        scripts: Vec::new(),
        webhooks: node.config.webhooks.iter().map(|webhook| webhook.name.clone()).collect(),
    }
}

/// Groups that the retained events show as removed and that were not added again.
fn removed_groups(state: &StateView<'_>) -> Vec<String> {
    let ends = state.node.ledger.events.iter().filter(|event| event.kind == EventKind::MonitorEnd);
    let mut names: Vec<String> = ends.map(|event| event.group.clone()).collect();
    names.sort_unstable();
    names.dedup();
    names.retain(|name| state.node.ledger.was_removed(name));
    names
}

fn group_facts(state: &StateView<'_>, group: &Group, now: Instant) -> GroupFacts {
    let node = &state.node;
    let set = group.sync_set();
    let runtime = state.groups.get(&group.name);
    let active_failover = group.failover.as_ref().filter(|_| group.failing_over());
    let promoted = active_failover.and_then(|failover| failover.successor.as_ref());
    let replica = |address: &Address| {
        let facts = state.registry.get(address).and_then(|i| i.last_known_info.as_ref());
        let link_up = facts.is_some_and(|facts| facts.link_up);
        ReplicaFacts {
            instance: instance_facts(state, group, address, now),
            link_up,
            link_down_ms: facts.filter(|_| !link_up).and_then(|facts| facts.silence).map_or(0, ms),
            follows: facts.and_then(|facts| facts.master.clone()),
            priority: facts.map_or(100, |facts| facts.priority),
            is_announced: facts.is_none_or(|facts| facts.is_announced),
            in_sync: set.members.contains_key(address),
            promoted: promoted == Some(address),
            reconf: group.failover.as_ref().and_then(|failover| match failover.stages.get(address)? {
                Stage::Sent => Some("reconf_sent"),
                Stage::InProgress => Some("reconf_inprog"),
                // Redis keeps a flag until the failover ends, but clients that compare the whole field
                // would then skip a healthy replica.
                Stage::Done => None,
            }),
        }
    };
    GroupFacts {
        restore: group.restore_status().cloned(),
        name: group.name.clone(),
        epoch: group.epoch,
        mode: group.settings.mode,
        quorum: group.settings.quorum,
        down_after_ms: group.settings.down_after_ms,
        failover_timeout_ms: group.settings.failover_timeout_ms,
        parallel_syncs: group.settings.parallel_syncs,
        notification_script: script_of(node.config, group, Script::Notification),
        client_reconfig_script: script_of(node.config, group, Script::ClientReconfig),
        master: instance_facts(state, group, &group.master, now),
        master_fault: state.registry.get(&group.master).and_then(Instance::fault),
        replicas: distinct_replicas(group, state.registry).map(replica).collect(),
        in_sync: set.members.keys().cloned().collect(),
        zones: group
            .replicas
            .iter()
            .filter_map(|at| Some((at.clone(), group.zone(at)?.to_owned())))
            .collect(),
        sync_quorum: set.quorum,
        lease_ms: runtime
            .filter(|_| group.bundled && node.is_active_leader())
            .map(|runtime| ms(runtime.lease().end().since(now))),
        by_replicas: runtime.is_some_and(|runtime| runtime.lease().is_renewed_by_replicas(now)),
        situation: runtime
            .map(|runtime| runtime.assessment().situation.name())
            .unwrap_or("unknown")
            .to_owned(),
        failover_state: active_failover.map(|failover| failover.phase_name().to_owned()),
        scheduled: group.scheduled.clone(),
        failover_forced: active_failover.is_some_and(|failover| failover.cause.planned()),
        switchover_awaits_hook: switchover_awaits_hook(node.config, group),
        durability: super::durability::status(group, state.registry, now),
    }
}

/// The standby is committed after the hook has answered and before writes are paused. A switchover whose master is
/// down continues without one.
fn switchover_awaits_hook(config: &SentinelConfig, group: &Group) -> bool {
    let has_no_standby = group.failover.as_ref().is_some_and(|failover| {
        failover.cause == Cause::Manual && failover.phase == Phase::Begun && failover.standby.is_none()
    });
    has_no_standby && !group.odown && hook_of(config, &group.name, HookKind::PreFailover).is_some()
}

fn instance_facts(state: &StateView<'_>, group: &Group, address: &Address, now: Instant) -> InstanceFacts {
    let fresh = Instance::new(&group.name, now);
    let instance = state.registry.get(address).unwrap_or(&fresh);
    let facts = instance.last_known_info.as_ref();
    let info_age = facts.map(|facts| ms(now.since(facts.asked_at)));
    let down_after = group.settings.down_after();
    // Clients that choose from SENTINEL MASTERS or REPLICAS skip an instance that is flagged as down.
    let unfit = match *address == group.master {
        true => naming::withheld(group, state.registry).is_some(),
        false => !instance.ownership.counts_as_alive() || facts.is_some_and(|f| f.apply_error().is_some()),
    };
    let down = unfit || sdown::down(instance, group, now);
    let s_down_ms = down.then(|| ms(instance.silence(now).saturating_sub(down_after)));
    let is_master = *address == group.master;
    InstanceFacts {
        address: address.clone(),
        run_id: facts.and_then(|facts| facts.run_id.as_ref()).map(RunId::to_string).unwrap_or_default(),
        connected: instance.up(),
        pending: instance.asked.len(),
        ping_sent_ms: instance
            .asked
            .iter()
            .find(|asked| asked.request == crate::sentinel::Request::Ping)
            .map(|asked| ms(now.since(asked.at))),
        last_ok_ms: ms(instance.silence(now)),
        last_reply_ms: instance.answered_at.map_or(ms(instance.silence(now)), |at| ms(now.since(at))),
        s_down_ms,
        o_down_ms: (is_master && group.odown).then(|| s_down_ms.unwrap_or(0)),
        info_age_ms: info_age,
        info: instance.info.clone(),
        // Like Redis, assume the expected role for an instance that cannot be queried.
        reports_master: instance.current_info().map_or(is_master, InstanceInfo::is_master),
        role_reported_ms: ms(now.since(instance.role_since)),
        bundled: facts.is_some_and(|facts| facts.bundled.is_some()),
        offset: facts.map(|facts| facts.offset),
    }
}

/// The timers of Redis Sentinel in its order, followed by Vedette's own. A Redis timer that does not exist
/// here shows its closest equivalent.
fn timers(fleet: &FleetSettings, config: &SentinelConfig) -> Vec<(&'static str, u64)> {
    let raft = &config.raft;
    let own = |name: &'static str| (name, fleet::timer(name).map_or(0, |timer| (timer.get)(fleet)));
    vec![
        own("INFO-PERIOD"),
        own("PING-PERIOD"),
        ("ASK-PERIOD", raft.heartbeat_milliseconds),
        own("PUBLISH-PERIOD"),
        own("DEFAULT-DOWN-AFTER"),
        own("DEFAULT-FAILOVER-TIMEOUT"),
        ("TILT-TRIGGER", 0),
        ("TILT-PERIOD", 0),
        ("SLAVE-RECONF-TIMEOUT", roles::CORRECTION_INTERVAL.as_millis() as u64),
        ("MIN-LINK-RECONNECT-PERIOD", probe::DIAL_PACE_MAX.as_millis() as u64),
        ("ELECTION-TIMEOUT", raft.election_milliseconds_max),
        own("SCRIPT-MAX-RUNTIME"),
        own("SCRIPT-RETRY-DELAY"),
        ("RAFT-HEARTBEAT", raft.heartbeat_milliseconds),
        ("RAFT-ELECTION-MIN", raft.election_milliseconds_min),
        ("RAFT-ELECTION-MAX", raft.election_milliseconds_max),
        ("LEASE", config.lease_milliseconds),
    ]
}
