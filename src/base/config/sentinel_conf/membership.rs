//! Fleet membership from variables. A sentinel.conf can only be converted once its membership is known, which is
//! before the other variables are applied.

use super::{Flags, Fleet};
use crate::base::config::sentinel::PeerConfig;
use crate::base::config::yaml::{self, Sources};
use crate::base::config::{ConfigError, Origins};
use crate::base::model::{Address, NodeId};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Membership {
    id: Option<NodeId>,
    #[serde(default)]
    peers: Vec<PeerConfig>,
    #[serde(default)]
    join: Vec<Address>,
    bootstrap_expect: Option<usize>,
    #[serde(default, with = "crate::base::config::yes_no")]
    observe: bool,
}

/// Completes `flags` with the variables. Also returns whether the sentinel only observes.
pub(super) fn complete(flags: Flags<'_>, sources: Sources<'_>) -> Result<(Fleet, bool), Vec<ConfigError>> {
    let mut origins = Origins::new(sources.prefix);
    let read = yaml::read_with("", "sentinel.yaml", sources, &mut origins);
    let variables: Membership = read.map_err(|errors| origins.locate("", errors))?;
    let mut fleet = flags.fleet.clone();
    fleet.id = fleet.id.or(variables.id);
    fleet.bootstrap_expect = fleet.bootstrap_expect.or(variables.bootstrap_expect);
    if fleet.peers.is_empty() {
        fleet.peers = variables.peers.into_iter().map(|peer| (peer.id, peer.address)).collect();
    }
    if fleet.join.is_empty() {
        fleet.join = variables.join;
    }
    Ok((fleet, flags.observe || variables.observe))
}
