//! Decides when the leader raises the feature level: once every member of the fleet, learners included, has
//! reported support in its handshake. A disconnected member blocks the raise until it reconnects or is
//! removed. A hold blocks it until an operator confirms the upgrade.

use super::view::NodeView;
use crate::base::model::NodeId;
use crate::base::model::upgrade::HOLD_TIMER;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::decision::{Decision, LOG_VERSION};
use crate::sentinel::ledger::settings::fleet::FleetSettings;

/// Whether a command or this sentinel's configuration keeps the level from rising.
pub(crate) fn is_held(node: &NodeView<'_>) -> bool {
    let is_limit = |max: u16| max.max(node.ledger.feature_level()) < LOG_VERSION;
    node.ledger.fleet.holds_feature_level() || node.config.feature_level_max.is_some_and(is_limit)
}

/// The decision that raises the level as far as the members and the configuration allow.
pub(crate) fn raise(node: &NodeView<'_>, now: Instant) -> Option<Decision> {
    let current = node.ledger.feature_level();
    let allowed = node.config.feature_level_max.map_or(LOG_VERSION, |max| max.min(LOG_VERSION));
    if current >= allowed || node.ledger.fleet.holds_feature_level() {
        return None;
    }
    // A new fleet must not lack its protections and alerts because one host never came up.
    let counts =
        |(id, version): &(NodeId, Option<u16>)| version.is_some() || !node.has_never_joined(*id, now);
    let level =
        log_versions(node).filter(counts).map(|(_, version)| version.unwrap_or(0)).fold(allowed, u16::min);
    (level > current).then_some(Decision::FeatureLevel { level })
}

/// The raise that an operator's confirmation causes, or the error reply. A fleet of mixed versions keeps its
/// hold, because the level would otherwise rise at some later restart.
pub(crate) fn confirmed_raise(node: &NodeView<'_>) -> Result<Option<Decision>, String> {
    let rises = node.ledger.feature_level() < LOG_VERSION;
    if !rises && !is_held(node) {
        return Ok(None);
    }
    match log_versions(node).find(|(_, version)| *version != Some(LOG_VERSION)) {
        None => Ok(rises.then_some(Decision::FeatureLevel { level: LOG_VERSION })),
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
