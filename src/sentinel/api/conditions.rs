//! Lists the conditions of the guarantees that a group does not meet, as far as a sentinel can see them.
//!
//! To add one, write a function, list it in [`CHECKS`], and add its kind to `base::model::problems::catalogue` and
//! `docs/reference/problems.md`.

use super::state_view::distinct_replicas;
use crate::base::model::condition::{CHOSEN_DATA, MissingCondition};
use crate::base::model::named::Named;
use crate::base::model::problems::ProblemKind;
use crate::base::model::remedy::{Action, Step};
use crate::base::model::upgrade::{OLDEST_RELEASE, UPGRADE_PATHS};
use crate::base::model::{Address, Durability};
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::refusal;
use crate::sentinel::ledger::{Group, Ledger, quorum_for};
use crate::sentinel::monitor::durability::DurabilityLimit;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::acknowledgers;
use crate::sentinel::replicas::refusals::servers_refusing;

/// A stock master pings its replicas at most once a second, and they report the silence in whole seconds.
const STOCK_DOWN_AFTER_MIN_MS: u64 = 2000;
/// Masters can swap addresses only if both are down at once, so restarts further apart are taken as unrelated.
const SWAP_WINDOW_MS: u64 = 3_600_000;

type Check = fn(&Facts<'_>) -> Option<MissingCondition>;

const CHECKS: &[Check] = &[
    |facts| super::slow_master::condition(facts.group),
    current_info,
    server_version,
    identical_data,
    scheduled_verify,
    durability_committed,
    durability_in_force,
    durability_supported,
    append_only,
    persistence,
    full_quorum,
    require_supervision,
    unmodified_master,
    unmodified_replicas,
    identified_master,
    one_fleet,
    safe_mode,
    sync_quorum,
    current_sync_set,
    reachable_replicas,
    min_replicas,
    stock_down_after,
    config_rewrite,
    starts_as_replica,
    supervised_servers,
    supervised_cluster,
];

pub(super) struct Facts<'a> {
    pub group: &'a Group,
    pub ledger: &'a Ledger,
    pub registry: &'a Registry,
    pub now: Instant,
    /// A stronger mode than the group's setting that this sentinel's file or the servers ask for.
    pub uncommitted: Option<Durability>,
}

pub(super) fn missing(facts: &Facts<'_>) -> Vec<MissingCondition> {
    CHECKS.iter().filter_map(|check| check(facts)).chain(super::stock_conditions::missing(facts)).collect()
}

impl Facts<'_> {
    fn is_synchronous(&self) -> bool {
        !self.group.settings.durability.is_async() || self.uncommitted.is_some()
    }

    fn server(&self, address: &Address) -> Option<&Instance> {
        self.registry.get(address).filter(|server| server.ownership.foreign().is_none())
    }

    /// The servers whose last INFO matches, or `None` if there are none.
    fn servers_with(&self, matches: impl Fn(&InstanceInfo) -> bool) -> Option<Vec<Address>> {
        let all = std::iter::once(&self.group.master).chain(distinct_replicas(self.group, self.registry));
        let info = |address: &Address| self.server(address)?.last_known_info.as_ref();
        non_empty(all.filter(|address| info(address).is_some_and(&matches)))
    }

    /// The master, if it is a stock server that could be failed over.
    fn stock_master(&self) -> Option<Vec<Address>> {
        let group = self.group;
        (group.run_id.is_some() && !group.bundled && !group.replicas.is_empty())
            .then(|| vec![group.master.clone()])
    }

    /// Only a synchronous group promises to keep every write, so only it becomes unhealthy.
    pub(super) fn lacks(
        &self,
        kind: ProblemKind,
        guarantee: &str,
        servers: Vec<Address>,
        problem: &str,
        steps: impl IntoIterator<Item = Step>,
    ) -> MissingCondition {
        MissingCondition {
            name: Named::Known(kind),
            guarantee: guarantee.to_owned(),
            servers,
            problem: problem.to_owned(),
            critical: self.is_synchronous(),
            ..MissingCondition::default()
        }
        .with_steps(steps.into_iter().collect())
    }

    fn set(&self, key: &str, value: &str) -> Step {
        configure("Run").command(&["config", "set", &self.group.name, key, value])
    }
}

fn configure(text: &str) -> Step {
    Step::new(Action::Configure, text)
}

fn non_empty<'a>(servers: impl Iterator<Item = &'a Address>) -> Option<Vec<Address>> {
    let servers: Vec<Address> = servers.cloned().collect();
    (!servers.is_empty()).then_some(servers)
}

fn current_info(facts: &Facts<'_>) -> Option<MissingCondition> {
    let is_outdated =
        |address: &&Address| facts.server(address).is_some_and(|it| it.has_outdated_info(facts.now));
    let servers = non_empty(facts.group.instances().filter(is_outdated))?;
    let problem = "a server's reply to INFO cannot be read, so its role and its replicas are not known";
    let remedy = configure("Allow the sentinels' user to run INFO, or put its new name in rename-commands");
    Some(MissingCondition {
        critical: true,
        ..facts.lacks(ProblemKind::CurrentInfo, "P6", servers, problem, [remedy])
    })
}

fn server_version(facts: &Facts<'_>) -> Option<MissingCondition> {
    let servers = facts.servers_with(InstanceInfo::is_too_old)?;
    let problem = format!("a server runs a release before {OLDEST_RELEASE}, so it is never promoted");
    let condition =
        facts.lacks(ProblemKind::ServerVersion, "P14", servers, &problem, [configure(UPGRADE_PATHS)]);
    Some(MissingCondition { critical: true, ..condition })
}

fn identical_data(facts: &Facts<'_>) -> Option<MissingCondition> {
    let servers = non_empty(facts.group.verification.different.iter())?;
    let name = &facts.group.name;
    let repair = |lead| Step::new(Action::Wipe, lead).losing("the values that only the replicas have");
    let (problem, next_step) = if facts.group.has_chosen_master() {
        let replicas =
            Vec::from_iter(distinct_replicas(facts.group, facts.registry).map(Address::to_string)).join(",");
        let arguments = ["verify", name, "--repair", "--replica", &replicas];
        (CHOSEN_DATA, repair("Then copy the master's data with").command(&arguments))
    } else if facts.group.differs(&facts.group.master) {
        let step = configure("If a replica has the right data, run").template(&[
            "failover",
            name,
            "--to",
            "HOST:PORT",
        ]);
        ("the master was promoted after a verification found its data different", step)
    } else {
        (
            "the last verification found that master and replica hold different data",
            repair("Then add --repair if the master has the right data"),
        )
    };
    let steps =
        [Step::new(Action::Inspect, "Run").command(&["verify", name]).then(" to see the keys"), next_step];
    Some(MissingCondition {
        critical: true,
        ..facts.lacks(ProblemKind::IdenticalData, "P2", servers, problem, steps)
    })
}

/// Only a notice, because two masters that restart at their own addresses look the same.
fn identified_master(facts: &Facts<'_>) -> Option<MissingCondition> {
    let restarted_ms = |group: &Group| {
        let (run_id, at_ms) = group.policy.unidentified_master.as_ref()?;
        (group.run_id.as_ref() == Some(run_id)).then_some(*at_ms)
    };
    let (name, own_ms) = (&facts.group.name, restarted_ms(facts.group)?);
    let other = facts.ledger.groups.values().find(|other| {
        other.name != *name
            && restarted_ms(other).is_some_and(|at_ms| at_ms.abs_diff(own_ms) <= SWAP_WINDOW_MS)
    })?;
    let problem = format!(
        "the stock masters of {name} and {} restarted without their replication IDs, and may have swapped addresses",
        other.name
    );
    let steps = [
        configure("If the master has this group's keys, run").command(&["acknowledge", name]),
        configure("Otherwise remove both groups and add them at their new addresses"),
    ];
    let servers = vec![facts.group.master.clone()];
    Some(MissingCondition {
        critical: false,
        ..facts.lacks(ProblemKind::IdentifiedMaster, "P10", servers, &problem, steps)
    })
}

fn scheduled_verify(facts: &Facts<'_>) -> Option<MissingCondition> {
    let problem =
        format!("the scheduled verification failed: {}", facts.group.verification.failure.as_ref()?);
    let step = Step::new(Action::Inspect, "Remove the cause and run").command(&["verify", &facts.group.name]);
    Some(MissingCondition {
        critical: false,
        ..facts.lacks(ProblemKind::ScheduledVerify, "P2", Vec::new(), &problem, [step])
    })
}

fn durability_committed(facts: &Facts<'_>) -> Option<MissingCondition> {
    let mode = facts.uncommitted?;
    let problem = format!("durability {mode} is configured, but the sentinels have not committed it");
    let remedy = configure("Run").command(&["config", "apply"]);
    Some(facts.lacks(ProblemKind::DurabilityCommitted, "P12", Vec::new(), &problem, [remedy]))
}

fn durability_in_force(facts: &Facts<'_>) -> Option<MissingCondition> {
    let group = facts.group;
    let (mode, wanted) = (group.durability_in_force(), group.settings.durability);
    (mode < wanted).then(|| {
        let problem = format!("durability {wanted} is configured, but only {mode} is in force");
        let remedy = if group.durability_refusal.is_some() {
            configure("Remove the cause of the refusal, which `vedette status` shows")
        } else {
            Step::new(
                Action::RepairNetwork,
                "Make sure that the sentinels reach the master and that a replica is in sync",
            )
        };
        facts.lacks(ProblemKind::DurabilityInForce, "P12", vec![group.master.clone()], &problem, [remedy])
    })
}

fn durability_supported(facts: &Facts<'_>) -> Option<MissingCondition> {
    let mode = facts.group.settings.durability.min(Durability::Sync);
    let servers = facts.servers_with(|info| info.lacks_durability(mode).is_some())?;
    let problem = "a stock server cannot work synchronously";
    Some(facts.lacks(
        ProblemKind::DurabilitySupported,
        "P12",
        servers,
        problem,
        [configure("Run `vedette server` there")],
    ))
}

/// `appendfsync` is no condition, because `sync-disk` overrides it.
fn append_only(facts: &Facts<'_>) -> Option<MissingCondition> {
    let mode = facts.group.settings.durability;
    let servers = facts.servers_with(|info| info.lacks_durability(mode) == Some(DurabilityLimit::NoAof))?;
    Some(facts.lacks(
        ProblemKind::AppendOnly,
        "P12",
        servers,
        "there is no append-only file to fsync",
        [configure("Set `appendonly yes`")],
    ))
}

fn persistence(facts: &Facts<'_>) -> Option<MissingCondition> {
    let needs_disk = facts.group.settings.durability == Durability::SyncDisk;
    let servers = facts.servers_with(|info| needs_disk && info.cannot_persist)?;
    Some(facts.lacks(
        ProblemKind::Persistence,
        "P12",
        servers,
        "writing to disk fails",
        [Step::new(Action::RepairDisk, "Check the server's log and its disk")],
    ))
}

/// A new replica that is still catching up does not count, because the quorum has not fallen for it.
fn full_quorum(facts: &Facts<'_>) -> Option<MissingCondition> {
    let (group, set) = (facts.group, facts.group.sync_set());
    if set.durability.is_async() || group.settings.policy.sync_quorum.is_some() {
        return None;
    }
    let replicas = || distinct_replicas(group, facts.registry).filter(|at| !group.is_standby(at));
    let is_away = |address: &&Address| {
        facts.server(address).is_none_or(|server| sdown::suspect(server, group, facts.now))
    };
    let away = non_empty(replicas().filter(is_away))?;
    let full = quorum_for(replicas().filter(|at| away.contains(at) || set.members.contains_key(*at)).count());
    (set.quorum < full).then(|| {
        let problem =
            format!("replicas are down, so the sync quorum has fallen from {full} to {}", set.quorum);
        let start = Step::new(Action::Start, "Start them");
        let network = Step::new(Action::RepairNetwork, "If they run, repair the network");
        let forget = away.iter().map(|address| {
            let arguments = ["replica", "forget", &group.name, &address.to_string()];
            configure(&format!("If {address} is gone for good, run")).command(&arguments)
        });
        let steps = Vec::from_iter([start, network].into_iter().chain(forget));
        facts.lacks(ProblemKind::FullQuorum, "P12", away, &problem, steps)
    })
}

fn require_supervision(facts: &Facts<'_>) -> Option<MissingCondition> {
    let servers =
        facts.servers_with(|info| info.bundled.as_ref().is_some_and(|server| server.serves_unsupervised))?;
    Some(facts.lacks(
        ProblemKind::RequireSupervision,
        if facts.is_synchronous() { "P12" } else { "P3" },
        servers,
        "a server that restarts without its directory would acknowledge writes that are then lost",
        [configure("Add `require-supervision yes` to its file and apply it with CONFIG SET")],
    ))
}

fn unmodified_master(facts: &Facts<'_>) -> Option<MissingCondition> {
    let master = &facts.group.master;
    facts.server(master)?.current_info()?.holds_modified_data().then(|| {
        let problem = "the master's data files changed while it was stopped";
        let remedy = refusal::keep_modified_step(facts.group);
        facts.lacks(ProblemKind::UnmodifiedMaster, "P2", vec![master.clone()], problem, [remedy])
    })
}

/// Only a warning, because these servers have the master's data again.
fn unmodified_replicas(facts: &Facts<'_>) -> Option<MissingCondition> {
    let servers = facts
        .servers_with(|info| info.bundled.as_ref().is_some_and(|server| server.replaced_modified_data))?;
    let problem = "data files changed while the server was stopped, and a full sync has replaced that data";
    let remedy = Step::new(
        Action::Inspect,
        "If you need it, see divergent-* or damaged-* in the server's directory; a restart ends this warning",
    );
    Some(MissingCondition {
        critical: false,
        ..facts.lacks(ProblemKind::UnmodifiedReplicas, "P2", servers, problem, [remedy])
    })
}

fn one_fleet(facts: &Facts<'_>) -> Option<MissingCondition> {
    let problem = "sentinels outside this fleet monitor the master and can promote a replica";
    facts.group.other_sentinels.then(|| {
        facts.lacks(ProblemKind::OneFleet, "P1", Vec::new(), problem, [Step::new(Action::Stop, "Stop them")])
    })
}

fn safe_mode(facts: &Facts<'_>) -> Option<MissingCondition> {
    let problem = "mode available may promote a replica that lacks confirmed writes";
    (!facts.group.settings.safe())
        .then(|| facts.lacks(ProblemKind::SafeMode, "P2", Vec::new(), problem, [facts.set("mode", "safe")]))
}

fn sync_quorum(facts: &Facts<'_>) -> Option<MissingCondition> {
    let members = facts.group.sync_set().members.len();
    let quorum = facts.group.settings.policy.sync_quorum.filter(|quorum| *quorum > members)?;
    let problem = format!("{members} of the {quorum} replicas that must confirm a write are in sync");
    Some(facts.lacks(
        ProblemKind::SyncQuorum,
        "P2",
        Vec::new(),
        &problem,
        [Step::new(Action::Replace, "Add replicas, or lower sync-quorum")],
    ))
}

fn current_sync_set(facts: &Facts<'_>) -> Option<MissingCondition> {
    facts.group.has_recovered_sync_set().then(|| {
        let problem = "the sync set may be out of date after `vedette recover`";
        let remedy = Step::new(Action::RepairNetwork, "Make sure that the sentinels reach the master");
        facts.lacks(ProblemKind::CurrentSyncSet, "P2", vec![facts.group.master.clone()], problem, [remedy])
    })
}

fn reachable_replicas(facts: &Facts<'_>) -> Option<MissingCondition> {
    let servers = non_empty(acknowledgers::unreachable_quorum(facts.group).into_iter())
        .filter(|_| facts.group.settings.safe())?;
    let problem = "a replica that the sentinels cannot reach confirms writes, so a failover would be refused";
    let steps = [
        Step::new(Action::RepairNetwork, "Let the sentinels reach it, or stop it"),
        super::diagnosis::ignore_step(facts.group, &servers),
    ];
    Some(MissingCondition {
        critical: true,
        ..facts.lacks(ProblemKind::ReachableReplicas, "P6", servers, problem, steps)
    })
}

fn min_replicas(facts: &Facts<'_>) -> Option<MissingCondition> {
    let master = facts.stock_master()?;
    let is_refused = |right| servers_refusing(facts.group, right).next().is_some();
    let remedy = if !facts.group.settings.manage_min_replicas {
        facts.set("manage-min-replicas", "yes")
    } else if is_refused("config|get") || is_refused("config|set") {
        configure("Allow the sentinels to use CONFIG GET and CONFIG SET")
    } else {
        return None;
    };
    let problem =
        "min-replicas-to-write is not managed, so a partitioned master may keep acknowledging writes";
    Some(facts.lacks(ProblemKind::MinReplicas, "P3", master, problem, [remedy]))
}

fn stock_down_after(facts: &Facts<'_>) -> Option<MissingCondition> {
    let master =
        facts.stock_master().filter(|_| facts.group.settings.down_after_ms < STOCK_DOWN_AFTER_MIN_MS)?;
    let problem = "down-after is too short for replicas to report an idle stock master as alive";
    let remedy = facts.set("down-after-milliseconds", &STOCK_DOWN_AFTER_MIN_MS.to_string());
    Some(facts.lacks(ProblemKind::StockDownAfter, "P5", master, problem, [remedy]))
}

fn config_rewrite(facts: &Facts<'_>) -> Option<MissingCondition> {
    Some(facts.lacks(
        ProblemKind::ConfigRewrite,
        "P9",
        non_empty(servers_refusing(facts.group, "config|rewrite"))?,
        "CONFIG REWRITE fails, so a restart would restore an old role",
        [configure("Allow the command, and make the server's file and its directory writable")],
    ))
}

fn starts_as_replica(facts: &Facts<'_>) -> Option<MissingCondition> {
    let group = facts.group;
    let has_failed = group.master_start_role().is_some_and(|role| !role.is_replica);
    let master = facts.stock_master().filter(|_| has_failed && group.settings.manage_min_replicas)?;
    let has_file = facts.server(&group.master)?.last_known_info.as_ref()?.has_config_file == Some(true);
    let switchover = |text| configure(text).command(&["failover", &group.name]);
    let steps = match has_file && !servers_refusing(group, "config|rewrite").any(|at| *at == group.master) {
        true => vec![
            switchover("Let another server take over, whose file is then written, with"),
            configure(
                "Or, if the sentinels may not use CLIENT PAUSE, CLIENT LIST, CLIENT KILL or CONFIG, allow that",
            ),
        ],
        false => vec![
            configure(
                "Give every server a file that it may rewrite, or add --replicaof 127.0.0.1 1 to its command",
            ),
            switchover("Restart the replicas, and before you restart the master, run"),
        ],
    };
    let problem =
        "the master would restart as a master, and could then take writes on old data and wipe its replicas";
    Some(MissingCondition {
        critical: true,
        ..facts.lacks(ProblemKind::StartsAsReplica, "P4", master, problem, steps)
    })
}

/// For example the old replicas of a master that lost its directory while the sentinels were reinstalled.
fn supervised_servers(facts: &Facts<'_>) -> Option<MissingCondition> {
    let master = facts.server(&facts.group.master)?.current_info()?.bundled.as_ref()?;
    let is_unknown = |server: &&Address| !facts.group.knows(server) && !facts.group.ignores(server);
    let servers = non_empty(master.refused_replicas.iter().filter(is_unknown))?;
    let problem = "a running server is not supervised: it has another group id, so the master refuses it with \
                   WRONGGROUP, and it may hold the group's earlier data";
    let steps = [
        Step::new(
            Action::Other,
            "Send it SAVE and keep its files, which `vedette restore` can load into the group",
        ),
        Step::new(Action::Wipe, "Then start it with an empty directory")
            .losing("the data that was not saved"),
    ];
    Some(MissingCondition {
        critical: true,
        ..facts.lacks(ProblemKind::SupervisedServers, "P15", servers, problem, steps)
    })
}

fn supervised_cluster(facts: &Facts<'_>) -> Option<MissingCondition> {
    let Group { master, cluster, .. } = facts.group;
    let report = facts.server(master)?.current_info()?.cluster()?;
    // A shard that was removed before a reinstall has the map without being a member.
    let id = report.cluster_id.as_ref()?;
    (cluster.is_none() && facts.ledger.clusters.values().all(|known| known.map.id != *id)).then(|| {
        let problem = "the master has the slot map of a cluster that these sentinels do not manage, so its slots \
                       would not be served after a restart or failover";
        let remedy = configure("Adopt the cluster with `vedette cluster create NAME GROUP`, giving its name and all its groups");
        MissingCondition { critical: true, ..facts.lacks(ProblemKind::SupervisedCluster, "P6", vec![master.clone()], problem, [remedy]) }
    })
}
