//! Read-only snapshots for the status page, metrics and SENTINEL commands. Committed state comes from the
//! ledger and observations from the registry. This module makes no decisions.

use crate::config::sentinel::SentinelConfig;
use crate::model::event::EventKind;
use crate::model::policy::{HeldStatus, PauseStatus, PolicyStatus};
use crate::model::status::{FailoverStatus, GroupStatus, InstanceStatus, PeerStatus, ProbeStatus, Status};
use crate::model::{Address, RunId};
use crate::sentinel::api;
use crate::sentinel::hooks::job::Script;
use crate::sentinel::ledger::decision::Stage;
use crate::sentinel::ledger::policy::Guard;
use crate::sentinel::ledger::settings::fleet;
use crate::sentinel::ledger::settings::fleet::FleetSettings;
use crate::sentinel::ledger::settings::group::mode_name;
use crate::sentinel::ledger::{Group, Pause};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::monitor::situation::Situation;
use crate::sentinel::monitor::{probe, sdown};
use crate::sentinel::node::Sentinel;
use crate::sentinel::replicas::refusals;
use crate::sentinel::rule;
use crate::stdx::time::{Duration, Instant, Now};
use std::ops::Bound;

/// Newest events in a snapshot.
const EVENTS_SHOWN: usize = 50;

fn ms(duration: Duration) -> u64 {
    duration.as_millis() as u64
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
            guard: held.guard.name().to_owned(),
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

/// A group's summary: the situation, plus apply errors, refused commands, a sync quorum above 1 and
/// maintenance.
fn group_summary(group: &Group, registry: &Registry, situation: &Situation) -> String {
    let mut text = situation.sentence();
    if let Some(why) =
        naming::withheld(group, registry).filter(|_| !matches!(situation, Situation::MasterForeign(_)))
    {
        text.push_str(&format!(" Clients are not sent to {}: {why}.", group.master));
    }
    if registry.get(&group.master).is_some_and(|master| master.ownership.foreign().is_some()) {
        let name = &group.name;
        text.push_str(&format!(
            " If it is the right server, run SENTINEL REMOVE {name} and SENTINEL MONITOR {name} again."
        ));
    }
    for address in &group.replicas {
        if let Some(error) = registry.get(address).and_then(Instance::current).and_then(|f| f.apply_error()) {
            text.push_str(&format!(" {address} acknowledges nothing: {error}."));
        }
    }
    let essential =
        refusals::sentences(group, true).filter(|_| !matches!(situation, Situation::CommandRefused(_)));
    for refusal in essential.chain(refusals::sentences(group, false)) {
        text.push_str(&format!(" {refusal}"));
    }
    let quorum = group.sync_set().quorum;
    if quorum > 1 && group.settings.policy.sync_quorum.is_none() {
        text.push_str(&format!(
            " The sync quorum is {quorum}: a write needs WAIT {quorum} to be sure to survive a failover."
        ));
    }
    let pause_reported = group.policy.held.as_ref().is_some_and(|held| held.guard == Guard::Pause);
    if let Some(pause) = group.policy.pause.as_ref().filter(|_| !pause_reported) {
        text.push_str(&format!(" In maintenance{}: no automatic failover.", pause.describe()));
    }
    text
}

impl Sentinel {
    /// The address to give to a client that asks for this group's master. `None`: there is no such group, this sentinel
    /// may be out of date (P7), or the server at that address has lost the group's data or is not the group's.
    pub fn master_for_clients(&self, now: Instant, name: &str) -> Option<&Address> {
        let group = self.ledger.group(name)?;
        let current = !group.settings.safe() || self.is_fresh(now);
        (current && naming::withheld(group, &self.registry).is_none()).then_some(&group.master)
    }

    /// The replicas, excluding aliases of the same server.
    fn distinct_replicas<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = &'a Address> {
        let is_alias = |address: &Address| self.registry.get(address).is_some_and(|i| i.ownership.is_alias());
        group.replicas.iter().filter(move |address| !is_alias(address))
    }

    pub fn status(&self, now: Now) -> Status {
        self.status_with(now, self.group_statuses(now.mono, None, usize::MAX))
    }

    /// Up to `count` groups whose names sort after `after`, so that a large fleet can be read in parts.
    pub(crate) fn group_statuses(&self, now: Instant, after: Option<&str>, count: usize) -> Vec<GroupStatus> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let groups = self.ledger.groups.range::<str, _>(range).take(count);
        groups.map(|(_, group)| self.group_status(group, now)).collect()
    }

    /// The status of the fleet, with groups that were read before.
    pub(crate) fn status_with(&self, now: Now, groups: Vec<GroupStatus>) -> Status {
        let mono = now.mono;
        let newest = self.ledger.events.len().saturating_sub(EVENTS_SHOWN);
        Status {
            drills: self.drills_status(now),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self.ledger.cluster_id.clone(),
            node: self.config.id,
            run_id: self.identity.run_id.clone(),
            uptime_ms: ms(mono.since(self.started_at)),
            raft_role: self.consensus.role().name().to_owned(),
            raft_term: self.consensus.term(),
            raft_leader: self.consensus.leader(),
            raft_applied: self.consensus.applied(),
            feature_level: self.ledger.feature_level(),
            commits: self.commits.status(),
            situations: crate::sentinel::monitor::situation::Situation::NAMES,
            fresh: self.is_fresh(mono),
            removed: self.removed,
            peers: self
                .peers
                .iter()
                .filter_map(|(id, peer)| {
                    Some(PeerStatus {
                        id: *id,
                        address: peer.address.clone()?,
                        run_id: peer.run_id.clone(),
                        connected: peer.connected,
                        last_heard_ms: peer.heard_at.map(|at| ms(mono.since(at))),
                        down: self.ledger.groups.values().any(|group| group.silent.contains(id)),
                        learner: peer.learner,
                    })
                })
                // Readers count a sentinel that does not list itself as a voter.
                .chain(self.is_learner().then(|| PeerStatus {
                    id: self.config.id,
                    address: self.address.clone(),
                    run_id: self.identity.run_id.clone(),
                    connected: true,
                    last_heard_ms: Some(0),
                    down: false,
                    learner: true,
                }))
                .collect(),
            groups,
            events: self.ledger.events.iter().skip(newest).cloned().collect(),
            incidents: self.ledger.incidents.iter().cloned().collect(),
            held: self.ledger.held.as_ref().filter(|held| !held.acknowledged).map(|held| HeldStatus {
                guard: Guard::BlastRadius.name().to_owned(),
                reason: held.reason.clone(),
                since_ms: held.since_ms,
                until_ms: None,
            }),
            webhooks: self.webhook_statuses(),
        }
    }

    fn group_status(&self, group: &Group, now: Instant) -> GroupStatus {
        let set = group.sync_set();
        let own = self.groups.get(&group.name);
        let situation = own.map(|own| own.situation().clone()).unwrap_or_default();
        let master = self.instance_status(group, &group.master, None, now);
        let master_offset = master.offset;
        GroupStatus {
            name: group.name.clone(),
            epoch: group.epoch,
            mode: mode_name(group.settings.mode).to_owned(),
            quorum: group.settings.quorum,
            down_after_ms: group.settings.down_after_ms,
            replicas: self
                .distinct_replicas(group)
                .map(|a| self.instance_status(group, a, master_offset, now))
                .collect(),
            master,
            situation: situation.name().to_owned(),
            summary: group_summary(group, &self.registry, &situation),
            policy: policy_status(group),
            sync_set: set.members.keys().cloned().collect(),
            sync_quorum: set.quorum,
            failover: group.failover.as_ref().map(|failover| FailoverStatus {
                epoch: failover.epoch,
                phase: failover.phase_name().to_owned(),
                cause: failover.cause.name().to_owned(),
                successor: failover.successor.clone(),
                started_ms: failover.started_ms,
            }),
            failovers: group.failovers,
            last_switch_ms: group.last_switch_ms,
            scheduled_ms: group.scheduled.as_ref().map(|scheduled| scheduled.at_ms),
            lease_lost: group.lease_lost,
            master_withheld: naming::withheld(group, &self.registry).is_some(),
        }
    }

    fn instance_status(
        &self,
        group: &Group,
        address: &Address,
        master_offset: Option<u64>,
        now: Instant,
    ) -> InstanceStatus {
        let instance = self.registry.get(address);
        let ours = instance.filter(|instance| instance.ownership.foreign().is_none());
        let facts = ours.and_then(|instance| instance.facts.as_ref());
        let is_master = *address == group.master;
        let own = self.groups.get(&group.name);
        InstanceStatus {
            address: address.clone(),
            run_id: facts.and_then(|facts| facts.run_id.as_ref()).map(RunId::to_string),
            role: match facts.map(crate::sentinel::monitor::info::InstanceInfo::is_master) {
                Some(true) => "master",
                Some(false) => "slave",
                None => "unknown",
            }
            .to_owned(),
            bundled: facts.is_some_and(|facts| facts.bundled.is_some()),
            reachable: instance.is_some_and(|i| i.up() && !sdown::suspect(i, group, now)),
            sdown: instance.is_some_and(|i| sdown::down(i, group, now)),
            odown: is_master && group.odown,
            last_reply_ms: instance.and_then(|i| i.answered_at).map(|at| ms(now.since(at))),
            offset: facts.map(|facts| facts.offset),
            lag_bytes: master_offset
                .zip(facts)
                .map(|(master_offset, facts)| master_offset.saturating_sub(facts.offset)),
            link_up: facts.filter(|facts| !facts.is_master()).map(|facts| facts.link_up),
            follows: facts.and_then(|facts| facts.master.clone()),
            // A restarted replica counts again once it has caught up.
            in_sync_set: group.sync_set().members.get(address).is_some_and(|member| {
                facts.and_then(|facts| facts.run_id.as_ref()).is_none_or(|run_id| run_id == member)
            }),
            priority: facts.map(|facts| facts.priority),
            lease_ms: own
                .filter(|_| is_master && group.bundled && self.is_active_leader())
                .map(|own| ms(own.lease().end().since(now))),
            by_replicas: own.is_some_and(|own| is_master && own.lease().is_renewed_by_replicas(now)),
            paused: group.policy.instances.get(address).map(pause_status),
            zone: group.settings.policy.zone(address).map(str::to_owned),
            probe: instance.map(|i| ProbeStatus { linked: i.up(), ..i.probe }).unwrap_or_default(),
        }
    }

    /// The snapshot for SENTINEL commands. The caller supplies the process statistics.
    pub fn facts(&self, now: Instant, process: api::ProcessFacts) -> api::Facts {
        self.facts_about(now, process, self.ledger.groups.values())
    }

    /// The same with only these groups, for a command that concerns no others.
    pub(crate) fn facts_about<'a>(
        &self,
        now: Instant,
        process: api::ProcessFacts,
        groups: impl IntoIterator<Item = &'a Group>,
    ) -> api::Facts {
        api::Facts {
            my_id: self.identity.run_id.clone(),
            node: self.config.id,
            announce: Some(self.address.clone()),
            members: self.member_facts(),
            left: self.removed,
            fresh: self.is_fresh(now),
            raft_role: self.consensus.role().name(),
            raft_term: self.consensus.term(),
            raft_leader: self.consensus.leader(),
            raft_applied: self.consensus.applied(),
            groups: groups.into_iter().map(|group| self.group_facts(group, now)).collect(),
            peers: self
                .peers
                .iter()
                .filter_map(|(id, peer)| {
                    Some(api::PeerFacts {
                        id: *id,
                        run_id: peer.run_id.clone(),
                        address: peer.address.clone()?,
                        connected: peer.connected,
                        learner: peer.learner,
                        heard_ms: peer.heard_at.map(|at| ms(now.since(at))),
                    })
                })
                .collect(),
            timers: timers(&self.ledger.fleet, &self.config),
            process,
            resolve_hostnames: self.ledger.fleet.resolve_hostnames.unwrap_or(self.config.resolve_hostnames),
            blast_radius_percent: self.blast_radius_percent(),
            hides_hostnames: self.hides_hostnames(),
            sentinel_login: self.sentinel_login(),
            deny_scripts_reconfig: self.config.deny_scripts_reconfig,
            removed: self.removed(),
            simulated_failures: self.simulated_failures(),
            // Filled in by the daemon, which runs the scripts.
            scripts: Vec::new(),
            webhooks: self.config.webhooks.iter().map(|webhook| webhook.name.clone()).collect(),
        }
    }

    /// Groups that the retained events show as removed and that were not added again.
    fn removed(&self) -> Vec<String> {
        let ends = self.ledger.events.iter().filter(|event| event.kind == EventKind::MonitorEnd);
        let mut names: Vec<String> = ends.map(|event| event.group.clone()).collect();
        names.sort_unstable();
        names.dedup();
        names.retain(|name| self.ledger.was_removed(name));
        names
    }

    fn group_facts(&self, group: &Group, now: Instant) -> api::GroupFacts {
        let set = group.sync_set();
        let own = self.groups.get(&group.name);
        let hidden = group.failover.as_ref().filter(|_| group.failing_over());
        let promoted = hidden.and_then(|failover| failover.successor.as_ref());
        let replica = |address: &Address| {
            let facts = self.registry.get(address).and_then(|i| i.facts.as_ref());
            let link_up = facts.is_some_and(|facts| facts.link_up);
            api::ReplicaFacts {
                instance: self.instance_facts(group, address, now),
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
        api::GroupFacts {
            name: group.name.clone(),
            epoch: group.epoch,
            mode: group.settings.mode,
            quorum: group.settings.quorum,
            down_after_ms: group.settings.down_after_ms,
            failover_timeout_ms: group.settings.failover_timeout_ms,
            parallel_syncs: group.settings.parallel_syncs,
            notification_script: self.script_of(group, Script::Notification),
            client_reconfig_script: self.script_of(group, Script::ClientReconfig),
            master: self.instance_facts(group, &group.master, now),
            replicas: self.distinct_replicas(group).map(replica).collect(),
            in_sync: set.members.keys().cloned().collect(),
            sync_quorum: set.quorum,
            lease_ms: own
                .filter(|_| group.bundled && self.is_active_leader())
                .map(|own| ms(own.lease().end().since(now))),
            by_replicas: own.is_some_and(|own| own.lease().is_renewed_by_replicas(now)),
            situation: own.map(|own| own.situation().name()).unwrap_or("unknown").to_owned(),
            failover_state: hidden.map(|failover| failover.phase_name().to_owned()),
            scheduled: group.scheduled.clone(),
            failover_forced: hidden.is_some_and(|failover| failover.cause.planned()),
        }
    }

    fn instance_facts(&self, group: &Group, address: &Address, now: Instant) -> api::InstanceFacts {
        let fresh = Instance::new(&group.name, now);
        let instance = self.registry.get(address).unwrap_or(&fresh);
        let facts = instance.facts.as_ref();
        let info_age = facts.map(|facts| ms(now.since(facts.asked_at)));
        let down_after = group.settings.down_after();
        // Clients that choose from SENTINEL MASTERS or REPLICAS skip an instance that is flagged as down.
        let unfit = match *address == group.master {
            true => naming::withheld(group, &self.registry).is_some(),
            false => {
                !instance.ownership.counts_as_alive() || facts.is_some_and(|f| f.apply_error().is_some())
            }
        };
        let down = unfit || sdown::down(instance, group, now);
        let s_down_ms = down.then(|| ms(instance.silence(now).saturating_sub(down_after)));
        let is_master = *address == group.master;
        api::InstanceFacts {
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
            reports_master: instance
                .current()
                .map_or(is_master, crate::sentinel::monitor::info::InstanceInfo::is_master),
            role_reported_ms: ms(now.since(instance.role_since)),
            bundled: facts.is_some_and(|facts| facts.bundled.is_some()),
            offset: facts.map(|facts| facts.offset),
        }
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
        ("SLAVE-RECONF-TIMEOUT", rule::REPEAT_AFTER.as_millis() as u64),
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
