//! The decisions that a new leader proposes first: its `Lead` entry, the initial membership, the feature
//! level, the groups and settings of its configuration file, and the records of the connected sentinels.

use crate::base::model::upgrade::HOST_TIMEOUT_LEVEL;
use crate::base::stdx::time::Instant;
use crate::sentinel::fleet::membership::voter_decision;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::fleet::{feature_level, migrate};
use crate::sentinel::ledger::decision::{Decision, ENTRY_BYTES_MAX};
use crate::sentinel::ledger::settings::fleet::{BLAST_RADIUS, LONGEST_LEASE, RESOLVE_HOSTNAMES};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{GROUPS_MAX, MemberDecision};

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
    let raise = feature_level::possible_raise(node, now);
    decisions.extend(raise.into_iter().flat_map(|level| feature_level::raise_to(node, level)));
    decisions.extend(migrate::decisions(node.config, node.ledger));
    decisions.extend(configured_groups(node, raise.unwrap_or(node.ledger.feature_level())));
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
    // With nothing in flight, an earlier proposal of this, or of a hold, is either applied or lost.
    feature_level::possible_raise(node, now)
        .filter(|_| node.consensus.applied() == node.consensus.last_index())
        .map(|level| feature_level::raise_to(node, level))
}

/// The decisions of `SENTINEL UPGRADE CONFIRM`, or the error reply.
pub(crate) fn confirm_upgrade(node: &NodeView<'_>) -> Result<Vec<Decision>, String> {
    let raise = feature_level::confirmed_raise(node)?.map(|level| feature_level::raise_to(node, level));
    // A command is one entry. The status reports any further settings as differences from the file.
    let decisions = feature_level::release(node).into_iter().chain(raise.into_iter().flatten());
    Ok(decisions.take(DECISIONS_PER_ENTRY).collect())
}

/// Imports the configured groups that fit into the ledger. Each name is imported only once,
/// so a file never overrides runtime changes.
fn configured_groups(node: &NodeView<'_>, level: u16) -> Vec<Decision> {
    let new = node.config.masters.iter().filter(|master| {
        !node.ledger.configured.contains(&master.name) && node.ledger.group(&master.name).is_none()
    });
    // A group whose address another group uses is not marked as imported, so that a corrected file still
    // adds it.
    let new = new.filter(|master| node.ledger.group_of(&master.address).is_none());
    let room = GROUPS_MAX.saturating_sub(node.ledger.groups.len());
    let decisions = new.take(room).flat_map(|master| {
        let mut settings = Settings::from_config(master);
        if level < HOST_TIMEOUT_LEVEL {
            // It follows with the raise.
            settings.host_timeout_ms = 0;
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

/// Splits decisions into log entries of limited size.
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
    entries
}
