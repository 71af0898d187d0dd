//! Decides when the leader raises the feature level: once every member of the fleet, learners included, has
//! reported support in its handshake. A disconnected member blocks the raise until it reconnects or is
//! removed. A hold blocks it until an operator confirms the upgrade.
//!
//! Nothing blocks the raise to `MIN_LEVEL`, because a sentinel that lacks that level is refused as a peer.

use super::view::NodeView;
use crate::base::config::policy::HOST_TIMEOUT;
use crate::base::model::NodeId;
use crate::base::model::upgrade::{HOLD_TIMER, HOST_TIMEOUT_LEVEL, MIN_LEVEL};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::decision::{Decision, LOG_VERSION};
use crate::sentinel::ledger::settings::fleet::FleetSettings;

/// Whether a command or this sentinel's configuration keeps the level from rising.
pub(crate) fn is_held(node: &NodeView<'_>) -> bool {
    let is_limit = |max: u16| max.max(node.ledger.writable_level()) < LOG_VERSION;
    node.ledger.fleet.holds_feature_level() || node.config.feature_level_max.is_some_and(is_limit)
}

/// The highest level that the members and the configuration allow, if the fleet is below it.
pub(crate) fn possible_raise(node: &NodeView<'_>, now: Instant) -> Option<u16> {
    let limit = node.config.feature_level_max.map_or(LOG_VERSION, |max| max.min(LOG_VERSION));
    // A new fleet must not lack its protections and alerts because one host never came up.
    let counts =
        |(id, version): &(NodeId, Option<u16>)| version.is_some() || !node.has_never_joined(*id, now);
    let versions = log_versions(node).filter(counts).map(|(_, version)| version);
    next_level(node.ledger.feature_level(), limit, node.ledger.fleet.holds_feature_level(), versions)
}

/// The raise, and then the file's settings that only the new level can store. No command could change those before,
/// so no runtime change is overridden.
pub(crate) fn raise_to(node: &NodeView<'_>, level: u16) -> Vec<Decision> {
    let becomes_storable = (node.ledger.feature_level() + 1..=level).contains(&HOST_TIMEOUT_LEVEL);
    let postponed = node.config.masters.iter().filter(|master| {
        becomes_storable && master.host_timeout_milliseconds > 0 && node.ledger.group(&master.name).is_some()
    });
    let settings = postponed.map(|master| Decision::Set {
        group: master.name.clone(),
        options: vec![(HOST_TIMEOUT.to_owned(), master.host_timeout_milliseconds.to_string())],
    });
    std::iter::once(Decision::FeatureLevel { level }).chain(settings).collect()
}

fn next_level(
    current: u16,
    limit: u16,
    is_held: bool,
    versions: impl Iterator<Item = Option<u16>>,
) -> Option<u16> {
    let allowed = match is_held || current >= limit {
        true => current,
        false => versions.map(|version| version.unwrap_or(0)).fold(limit, u16::min),
    };
    Some(allowed.max(MIN_LEVEL)).filter(|level| *level > current)
}

/// The level to which an operator's confirmation raises the fleet, or the error reply. A fleet of mixed versions keeps its
/// hold, because the level would otherwise rise at some later restart.
pub(crate) fn confirmed_raise(node: &NodeView<'_>) -> Result<Option<u16>, String> {
    let rises = node.ledger.writable_level() < LOG_VERSION;
    if !rises && !is_held(node) {
        return Ok(None);
    }
    match log_versions(node).find(|(_, version)| *version != Some(LOG_VERSION)) {
        None => Ok(rises.then_some(LOG_VERSION)),
        // It may be reconnecting after its upgrade.
        Some((id, None)) => Err(format!(
            "TRYAGAIN sentinel {id} is not connected, so its version is unknown; start it, or run \
             `vedette peer remove {id}`"
        )),
        Some((id, Some(version))) => {
            let older = if version < LOG_VERSION { id } else { node.config.id };
            Err(format!("ERR sentinel {older} still runs an older version; upgrade it first"))
        }
    }
}

/// The decision that ends a committed hold.
pub(crate) fn release(node: &NodeView<'_>) -> Option<Decision> {
    node.ledger.fleet.holds_feature_level().then(|| {
        let default = FleetSettings::default().script_retry_delay_ms;
        Decision::Configure { options: vec![(HOLD_TIMER.to_owned(), default.to_string())] }
    })
}

/// The log version of each other member. One that is down may return with an older binary, so only a live
/// connection counts.
fn log_versions(node: &NodeView<'_>) -> impl Iterator<Item = (NodeId, Option<u16>)> {
    let members = node.consensus.members().ids().into_iter();
    let others =
        members.chain(node.ledger.membership.members.keys().copied()).filter(|id| *id != node.config.id);
    others.map(|id| (id, node.peers.get(&id).filter(|peer| peer.connected).map(|peer| peer.log_version)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEXT: u16 = MIN_LEVEL + 1;

    #[test]
    fn nothing_keeps_a_fleet_below_the_minimum_level() {
        let old = MIN_LEVEL - 1;
        for (limit, is_held, version) in
            [(NEXT, true, Some(NEXT)), (old, false, Some(NEXT)), (NEXT, false, None)]
        {
            assert_eq!(next_level(old, limit, is_held, [version].into_iter()), Some(MIN_LEVEL));
        }
    }

    #[test]
    fn a_higher_level_needs_every_member_and_no_hold() {
        let next = |limit, is_held, version| {
            next_level(MIN_LEVEL, limit, is_held, [Some(NEXT), version].into_iter())
        };
        assert_eq!(next(NEXT, false, Some(NEXT)), Some(NEXT));
        assert_eq!(next(NEXT, true, Some(NEXT)), None);
        assert_eq!(next(MIN_LEVEL, false, Some(NEXT)), None);
        assert_eq!(next(NEXT, false, Some(MIN_LEVEL)), None);
        assert_eq!(next(NEXT, false, None), None);
    }
}
