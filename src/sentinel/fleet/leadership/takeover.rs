//! The decisions that a new leader proposes first: its `Lead` entry, the initial membership, the feature
//! level, the groups and settings of its configuration file, and the records of the connected sentinels.

use crate::base::config::ignored_replicas::{self, IGNORE_REPLICAS};
use crate::base::stdx::time::Instant;
use crate::sentinel::fleet::feature_level;
use crate::sentinel::fleet::membership::voter_decision;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::ZONES_LEVEL;
use crate::sentinel::ledger::decision::{Decision, ENTRY_BYTES_MAX};
use crate::sentinel::ledger::settings::file::FileSettings;
use crate::sentinel::ledger::settings::file_durability::FileDurability;
use crate::sentinel::ledger::settings::fleet::{BLAST_RADIUS, LONGEST_LEASE, RESOLVE_HOSTNAMES};
use crate::sentinel::ledger::settings::group::{DURABILITY, SWITCHOVER_WHEN_SLOW, Settings, WHEN_DEGRADED};
use crate::sentinel::ledger::{
    ClusterDecision, DURABILITY_LEVEL, IGNORED_REPLICAS_LEVEL, LAST_COPY_LEVEL, MemberDecision, groups_max,
};

/// Approximate limit on decisions per entry when importing groups from the configuration file.
const DECISIONS_PER_ENTRY: usize = 100;

/// The decisions that begin a term, in the order in which they are applied.
pub(crate) fn first_decisions(node: &NodeView<'_>, now: Instant) -> Vec<Decision> {
    let mut decisions = vec![Decision::Lead {
        node: node.config.id,
        uuid: node.local.identity().uuid.clone(),
        run_id: node.local.identity().run_id.clone(),
        // Used only by the first leader ever.
        cluster_id: node.local.identity().run_id.clone(),
    }];
    if node.ledger.membership.members.is_empty() {
        let voters = &node.consensus.members().voters;
        let initial_voters = node.config.peers.iter().filter(|peer| voters.contains(&peer.id));
        let members = initial_voters.map(|peer| (peer.id, peer.address.clone())).collect();
        decisions.push(Decision::Member(MemberDecision::Founded { members }));
    }
    decisions.extend(import_file(node, feature_level::raise(node, now)));
    decisions.extend(voter_decision(
        node.ledger,
        node.config.id,
        &node.local.identity().uuid,
        &node.local.identity().run_id,
        node.local.address(),
    ));
    for (id, peer) in node.peers.iter().filter(|(_, peer)| peer.connected && !peer.rejected) {
        if let Some(address) = &peer.address {
            decisions.extend(voter_decision(node.ledger, *id, &peer.uuid, &peer.run_id, address));
        }
    }
    let mut options = Vec::new();
    if node.ledger.fleet.blast_radius_percent.is_none() {
        options.push((BLAST_RADIUS.to_owned(), node.config.blast_radius_percent.to_string()));
    }
    if node.ledger.fleet.resolve_hostnames.is_none() {
        let value = if node.config.resolve_hostnames { "yes" } else { "no" };
        options.push((RESOLVE_HOSTNAMES.to_owned(), value.to_owned()));
    }
    // A lease longer than the committed length is granted only after the new length is committed.
    if node.ledger.fleet.lease_ms.is_none_or(|committed| committed < node.config.lease_milliseconds) {
        options.push((LONGEST_LEASE.to_owned(), node.config.lease_milliseconds.to_string()));
    }
    if !options.is_empty() {
        decisions.push(Decision::Configure { options });
    }
    decisions
}

/// The decisions that raise the feature level, if it can rise now.
pub(crate) fn raise_feature_level(node: &NodeView<'_>, now: Instant) -> Option<Vec<Decision>> {
    let raise = feature_level::raise(node, now)?;
    // With nothing in flight, an earlier proposal of this, or of a hold, is either applied or lost.
    (node.consensus.applied() == node.consensus.last_index()).then(|| import_file(node, Some(raise)))
}

/// The decisions of `SENTINEL UPGRADE CONFIRM`, or the error reply.
pub(crate) fn confirm_upgrade(node: &NodeView<'_>) -> Result<Vec<Decision>, String> {
    let raised = feature_level::confirmed_raise(node)?.map(|raise| import_file(node, Some(raise)));
    Ok(feature_level::release(node).into_iter().chain(raised.unwrap_or_default()).collect())
}

/// The `raise` of the feature level, followed by everything in the configuration file that the level allows.
fn import_file(node: &NodeView<'_>, raise: Option<Decision>) -> Vec<Decision> {
    let before = node.ledger.feature_level();
    let level = match &raise {
        Some(Decision::FeatureLevel { level }) => *level,
        _ => before,
    };
    let mut decisions: Vec<Decision> = raise.into_iter().chain(configured_groups(node, level)).collect();
    if before < DURABILITY_LEVEL && level >= DURABILITY_LEVEL {
        decisions.extend(postponed_durability(node));
    } else if before < LAST_COPY_LEVEL && level >= LAST_COPY_LEVEL {
        decisions.extend(earlier_overrides(node));
    }
    if before < LAST_COPY_LEVEL && level >= LAST_COPY_LEVEL {
        decisions.extend(postponed_slow_master_settings(node));
    }
    if before < IGNORED_REPLICAS_LEVEL && level >= IGNORED_REPLICAS_LEVEL {
        decisions.extend(postponed_ignored_replicas(node));
    }
    if before < ZONES_LEVEL && level >= ZONES_LEVEL {
        decisions.extend(postponed_zone_settings(node));
    }
    decisions
}

/// The file's durability settings for groups and clusters that were imported at a lower level. No command could change these
/// settings at that level, so no runtime change is overridden.
fn postponed_durability(node: &NodeView<'_>) -> Vec<Decision> {
    let known = node.config.masters.iter().filter(|master| node.ledger.group(&master.name).is_some());
    let groups = known.filter(|master| Settings::from_config(master).uses_durability()).map(|master| {
        let options = vec![
            (WHEN_DEGRADED.to_owned(), master.when_degraded.to_string()),
            (DURABILITY.to_owned(), master.durability.to_string()),
        ];
        Decision::Set { group: master.name.clone(), options }
    });
    let known = node.config.clusters.iter().filter(|config| node.ledger.clusters.contains_key(&config.name));
    let clusters = known.filter(|config| config.uses_durability()).map(|config| {
        Decision::Cluster(ClusterDecision::SetDurability {
            cluster: config.name.clone(),
            durability: Some(config.durability),
            when_degraded: Some(config.when_degraded),
        })
    });
    // A shard's own settings may be stronger than its cluster's, so they come last.
    clusters.chain(groups).collect()
}

/// Applies the file's `switchover-when-slow: no` in the entry that enables such switchovers.
fn postponed_slow_master_settings(node: &NodeView<'_>) -> Vec<Decision> {
    let known = node.config.masters.iter().filter(|master| node.ledger.group(&master.name).is_some());
    let decisions = known.filter(|master| !master.switchover_when_slow).map(|master| Decision::Set {
        group: master.name.clone(),
        options: vec![(SWITCHOVER_WHEN_SLOW.to_owned(), "no".to_owned())],
    });
    decisions.collect()
}

/// The file's `ignore-replicas` for groups that were imported at a lower level.
fn postponed_ignored_replicas(node: &NodeView<'_>) -> Vec<Decision> {
    let known = node.config.masters.iter().filter(|master| node.ledger.group(&master.name).is_some());
    let decisions = known.filter(|master| !master.ignore_replicas.is_empty()).map(|master| Decision::Set {
        group: master.name.clone(),
        options: vec![(IGNORE_REPLICAS.to_owned(), ignored_replicas::to_text(&master.ignore_replicas))],
    });
    decisions.collect()
}

/// The file's zone settings for groups that were imported at a lower level.
fn postponed_zone_settings(node: &NodeView<'_>) -> Vec<Decision> {
    let known = node.config.masters.iter().filter(|master| node.ledger.group(&master.name).is_some());
    let decisions = known.filter_map(|master| {
        let options = Settings::from_config(master).zone_options();
        (!options.is_empty()).then(|| Decision::Set { group: master.name.clone(), options })
    });
    decisions.collect()
}

/// Marks the file's mode as overridden in groups that have a weaker one, so that an upgrade changes no mode. Lower
/// levels did not record that. For an existing group, `Monitor` changes no setting.
fn earlier_overrides(node: &NodeView<'_>) -> Vec<Decision> {
    let file = FileDurability::new(node.config);
    let marks = node.ledger.groups.values().filter_map(|group| {
        let durability = file.of(group).filter(|wanted| wanted.mode > group.settings.durability)?.mode;
        let settings = Settings { durability, ..group.settings.clone() };
        Some(Decision::Monitor {
            group: group.name.clone(),
            address: group.master.clone(),
            settings,
            configured: true,
        })
    });
    marks.collect()
}

/// Imports the configured groups that fit into the ledger at this level. Each name is imported only once,
/// so a file never overrides runtime changes.
fn configured_groups(node: &NodeView<'_>, level: u16) -> Vec<Decision> {
    let new = node.config.masters.iter().filter(|master| {
        !node.ledger.configured.contains(&master.name) && node.ledger.group(&master.name).is_none()
    });
    // A group whose address another group uses is not marked as imported, so that a corrected file still
    // adds it.
    let new = new.filter(|master| node.ledger.group_of(&master.address).is_none());
    let room = groups_max(level).saturating_sub(node.ledger.groups.len());
    let decisions = new.take(room).flat_map(|master| {
        let mut settings = Settings::from_config(master);
        settings.switchover_when_slow |= level < LAST_COPY_LEVEL;
        if level < IGNORED_REPLICAS_LEVEL {
            settings.ignore_replicas.clear();
        }
        if level < ZONES_LEVEL {
            (settings.standby_zone, settings.return_to_zone_after_ms) = (None, 0);
        }
        if level < DURABILITY_LEVEL {
            // The group is monitored meanwhile. `postponed_durability` adds these settings later.
            (settings.durability, settings.when_degraded) = Default::default();
        }
        let monitor = Decision::Monitor {
            group: master.name.clone(),
            address: master.address.clone(),
            settings,
            configured: true,
        };
        let named = master.replicas.iter().map(move |address| Decision::AddReplica {
            group: master.name.clone(),
            address: address.clone(),
        });
        std::iter::once(monitor).chain(named)
    });
    decisions.collect()
}

/// Groups whose committed settings differ from this sentinel's file, each with the differences.
pub(crate) fn differences_from_file(node: &NodeView<'_>) -> Vec<(String, String)> {
    let (file, masters) = (FileSettings::new(node.config), node.config.masters.iter());
    let unlike = masters.filter_map(|master| {
        let settings = &node.ledger.group(&master.name)?.settings;
        let mut in_file = Settings::from_config(master);
        in_file.quorum = file.quorum(&master.name, &in_file, node.ledger);
        Some((master.name.clone(), settings.unlike(&in_file).join(", ")))
    });
    unlike.filter(|(_, differences)| !differences.is_empty()).collect()
}

/// Splits decisions into log entries of limited size. An entry that needs a raised feature level repeats the raise,
/// because it is proposed before the earlier entries are applied.
pub(crate) fn split_into_entries(decisions: Vec<Decision>) -> Vec<Vec<Decision>> {
    let mut entries: Vec<Vec<Decision>> = Vec::new();
    let mut bytes = 0;
    for decision in decisions {
        // A group is imported only once, so all its configured servers must be in the same entry.
        let belongs = matches!(decision, Decision::AddReplica { .. });
        let size = serde_json::to_vec(&decision).map_or(0, |json| json.len());
        let has_room =
            |entry: &Vec<Decision>| entry.len() < DECISIONS_PER_ENTRY && bytes + size <= ENTRY_BYTES_MAX / 2;
        match entries.last_mut().filter(|entry| belongs || has_room(entry)) {
            Some(entry) => entry.push(decision),
            None => {
                entries.push(vec![decision]);
                bytes = 0;
            }
        }
        bytes += size;
    }
    let is_raise = |decision: &&Decision| matches!(decision, Decision::FeatureLevel { .. });
    if let Some(raise) = entries.iter().flatten().find(is_raise).cloned() {
        for entry in entries.iter_mut().filter(|entry| !entry.contains(&raise)) {
            if entry.iter().any(|decision| decision.feature_level() >= DURABILITY_LEVEL) {
                entry.insert(0, raise.clone());
            }
        }
    }
    entries
}
