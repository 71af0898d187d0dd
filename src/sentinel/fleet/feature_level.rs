//! Decides when the leader raises the feature level: once every member of the fleet, learners included, has
//! reported support in its handshake. A disconnected member blocks the raise until it reconnects or is
//! removed.

use crate::model::NodeId;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::{Decision, LOG_VERSION};
use crate::sentinel::monitor::peer_reports::Peer;
use std::collections::BTreeMap;

/// The decision that raises the level, if all members support a higher one. `others` lists all members except
/// the leader.
pub(crate) fn raise(
    ledger: &Ledger,
    others: impl Iterator<Item = NodeId>,
    peers: &BTreeMap<NodeId, Peer>,
) -> Option<Decision> {
    // A member that is down may return with an older binary, so only a live connection counts.
    let supported = |id| peers.get(&id).filter(|peer| peer.connected).map_or(0, |peer| peer.log_version);
    let level = others.map(supported).fold(LOG_VERSION, u16::min);
    (level > ledger.feature_level()).then_some(Decision::FeatureLevel { level })
}
