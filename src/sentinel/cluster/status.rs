//! Builds the status of clusters from the ledger and this sentinel's observations. It makes no decisions.

use super::view::{ClusterView, has_map, is_foreign, projected};
use super::warnings::{self, finding, servers_where, with_ids};
use super::{Clusters, planner};
use crate::base::config::clusters::ClusterConfig;
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus, ShardStatus};
use crate::base::model::cluster::{ClusterMap, ExportPhase, ServerReport};
use crate::base::model::remedy::{Action, ClusterWarning, Finding, Step};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::cluster::{Cluster, Move};

/// A cluster's status, and the values behind its warnings.
type Described = (ClusterStatus, Vec<ClusterWarning>);

fn describe(status: ClusterStatus, warnings: Vec<ClusterWarning>) -> Described {
    (ClusterStatus { warnings: warnings::sentences(&warnings), ..status }, warnings)
}

impl Clusters {
    /// Every cluster, and every configured cluster that could not be created yet. The latter has no shards, and a
    /// warning gives the reason.
    pub(crate) fn statuses(&self, view: ClusterView<'_>, configured: &[ClusterConfig]) -> Vec<Described> {
        let existing = view.ledger.clusters.values().map(|cluster| self.status(view, cluster, configured));
        let waiting = super::awaiting_import(view.ledger, configured).map(|config| {
            let error = self.commands(view, configured).create_configured(config).err();
            let reason = error.as_deref().map_or("the leader has yet to commit it", without_code);
            let status = ClusterStatus {
                name: config.name.clone(),
                rebalance: config.rebalance,
                move_rate: config.move_rate,
                ..ClusterStatus::default()
            };
            let evidence = format!("The cluster in the configuration file is not created yet: {reason}");
            describe(status, with_ids([("not-created", Some(Finding::new(evidence)))]))
        });
        let is_configured = |map: &ClusterMap| configured.iter().any(|config| config.name == map.name);
        let unknown = self.server_maps.unknown(view.ledger).filter(|map| !is_configured(map));
        existing.chain(waiting).chain(unknown.filter_map(|map| unknown_cluster_status(view, map))).collect()
    }

    fn status(&self, view: ClusterView<'_>, cluster: &Cluster, configured: &[ClusterConfig]) -> Described {
        let groups: Vec<&Group> = view.groups(cluster).collect();
        let shards = shard_statuses(view, cluster, &groups);
        let mut moves: Vec<MoveStatus> = cluster
            .ended_moves
            .iter()
            .chain(&cluster.open_moves)
            .map(|of| move_status(view, cluster, of))
            .collect();
        moves.sort_by_key(|status| status.id);
        let mut reports =
            groups.iter().flat_map(|group| group.instances()).filter_map(|address| view.report(address));
        let status = ClusterStatus {
            name: cluster.name().to_owned(),
            id: cluster.map.id.to_string(),
            revision: cluster.map.version.revision,
            serving: shards.iter().all(|shard| shard.serving || shard.slots.is_empty()),
            converged: reports
                .all(|report| has_map(report, cluster) && report.version == cluster.map.version),
            rebalance: cluster.rebalance,
            move_rate: cluster.move_rate,
            unbalanced_slots: planner::unbalanced_slots(&projected(cluster, |_| true)),
            shards,
            moves,
            next_move_id: cluster.next_move_id,
            moves_committed: cluster.moves_committed,
            moves_failed: cluster.moves_failed,
            attempts_aborted: cluster.attempts_aborted,
            warnings: Vec::new(),
        };
        describe(status, self.warnings(view, cluster, &groups, configured))
    }

    fn warnings(
        &self,
        view: ClusterView<'_>,
        cluster: &Cluster,
        groups: &[&Group],
        configured: &[ClusterConfig],
    ) -> Vec<ClusterWarning> {
        let foreign = servers_where(view, groups, |info| {
            info.cluster().is_some_and(|report| is_foreign(report, cluster))
        });
        let foreign = finding(
            "Servers belong to another cluster and get no slot map",
            foreign,
            "If their group has left that cluster, delete their .slots files and restart them; otherwise restart them \
             with an empty directory",
        )
        .map(|found| {
            let steps = found.steps.into_iter().map(|step| step.losing("the keys of those servers"));
            Finding { steps: steps.collect(), ..found }
        });
        let refusals = (groups.iter().flat_map(|group| group.instances()))
            .filter_map(|address| Some(format!("{address} ({})", self.distributor.refusal(address)?)));
        let newer_map = self.server_maps.adoption(view, cluster).and_then(Result::err).map(|error| {
            Finding::new(format!(
                "The servers have a newer slot map that cannot be adopted: {}",
                without_code(&error)
            ))
        });
        let unverified = (cluster.unverified && newer_map.is_none()).then(|| {
            Finding::new("After the recovery, no slot map is sent until every server has answered or is down")
        });
        let silent = unverified.as_ref().and_then(|_| {
            finding(
                "No server of these shards has answered, and they may know of a slot move",
                super::adoption::silent_shards(view, cluster),
                "Start one server of each, with an empty directory if its data is lost",
            )
        });
        let in_file = configured
            .iter()
            .filter(|config| config.name == cluster.name())
            .flat_map(|config| &config.shards);
        let is_shard = |name: &str| view.ledger.group(name).and_then(Group::shard_of) == Some(cluster.name());
        let only_in_file = finding(
            "Shards in the configuration file are not in the cluster, because the file is imported only once",
            in_file
                .filter(|name| !is_shard(name) && !view.ledger.group(name).is_some_and(Group::is_abandoned)),
            "Add them with vedette cluster add-shard, or delete them from the file",
        );
        let mut all = warnings::about_shards(view, groups);
        all.extend(with_ids([
            ("servers-belong-to-another", foreign),
            ("servers-refuse-the-slot", finding("Servers refuse the slot map", refusals, "See their logs")),
            ("the-servers-have-a", newer_map),
            ("after-the-recovery-no", unverified),
            ("no-server-of-these", silent),
        ]));
        for attempt in cluster.map.moves.iter().filter(|attempt| cluster.is_in_doubt(attempt)) {
            let shard = if cluster.is_pending(&attempt.target) { &attempt.target } else { &attempt.source };
            let evidence = format!(
                "Slots {} wait for '{shard}', which alone can know whether their move was committed",
                attempt.slots
            );
            let finding = Finding::new(evidence).step(Step::abandon_shard(cluster.name(), shard));
            all.push(ClusterWarning { id: format!("slots-{}-wait-for", attempt.slots), finding });
        }
        all.extend(with_ids([("shards-in-the-configuration", only_in_file)]));
        all
    }
}

/// A cluster that was created by a command before the sentinels were installed again. A map of one shard is also
/// what `REMOVE-SHARD FORCE` leaves behind.
fn unknown_cluster_status(view: ClusterView<'_>, map: &ClusterMap) -> Option<Described> {
    let has_this_map = |group: &&Group| {
        let servers = group.instances().filter_map(|address| view.registry.get(address));
        let mut reports =
            servers.filter(|server| !server.read_only).filter_map(|server| server.current_info()?.cluster());
        reports.any(|report| report.cluster_id.as_ref() == Some(&map.id))
    };
    let shard =
        &map.shards.iter().filter_map(|shard| view.ledger.group(&shard.name)).find(has_this_map)?.name;
    let name = map.name.clone();
    let adopt = Step::new(Action::Configure, "Adopt it with").command(&["cluster", "create", &name, shard]);
    let finding =
        Finding::new("Only the servers know this cluster, so its shards cannot fail over").step(adopt);
    (map.shards.len() > 1).then(|| {
        describe(ClusterStatus { name, ..ClusterStatus::default() }, with_ids([("unknown", Some(finding))]))
    })
}

fn without_code(error: &str) -> &str {
    error.split_once(' ').map_or(error, |(_, text)| text)
}

fn shard_statuses(view: ClusterView<'_>, cluster: &Cluster, groups: &[&Group]) -> Vec<ShardStatus> {
    let shards = cluster.map.shards.iter().zip(&cluster.shards).zip(groups);
    let statuses = shards.map(|((shard, state), group)| {
        let names_master = |report: &ServerReport| {
            has_map(report, cluster) && report.version.revision >= state.master_revision
        };
        let master = view.working_master(group).filter(|_| !group.lease_lost);
        let info = view.info(&group.master);
        ShardStatus {
            name: shard.name.clone(),
            slots: shard.slots.clone(),
            weight: state.weight,
            master: group.master.clone(),
            replicas: group.replicas.iter().cloned().collect(),
            serving: master
                .is_some_and(|info| info.cluster().map_or(!group.requires_cluster_mode(), names_master)),
            keys: info.map(|info| info.cluster().map_or(info.keys, |report| report.keys)),
            data_bytes: view.report(&group.master).map(|report| report.data_bytes),
            colocated: warnings::is_colocated(group),
        }
    });
    statuses.collect()
}

fn move_status(view: ClusterView<'_>, cluster: &Cluster, of: &Move) -> MoveStatus {
    let mut status = MoveStatus {
        id: of.id,
        slots: of.slots.clone(),
        source: of.source.clone(),
        target: of.target.clone(),
        state: of.state,
        attempts: of.attempts,
        keys_sent: of.keys,
        keys_total: of.keys,
        bytes_sent: of.bytes,
        reason: of.reason.clone(),
        queued_ms: of.queued_ms,
        ended_ms: of.ended_ms,
    };
    if let Some(attempt) = of.attempt.and_then(|number| cluster.attempt(number)) {
        status.state = MoveState::Copying;
        if let Some(export) = view.export(attempt) {
            (status.keys_sent, status.keys_total) = (export.keys_sent, export.keys_total);
            status.bytes_sent = export.bytes_sent;
            if matches!(export.phase, ExportPhase::Streaming | ExportPhase::Frozen | ExportPhase::Sealed) {
                status.state = MoveState::Handover;
            }
        }
    } else if of.state.is_open() {
        let busy = [&of.source, &of.target].into_iter().find(|shard| cluster.map.move_of(shard).is_some());
        let waiting = busy.map(|shard| format!("waiting for another move of '{shard}'"));
        status.reason = waiting.or_else(|| view.obstacle(cluster, of)).or(status.reason);
    }
    status
}
