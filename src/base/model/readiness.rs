//! The reply to `VEDETTE CHECK`: what a bundled server has tried of the things that a failover needs from it.

use super::Address;
use serde::{Deserialize, Serialize};

/// Listed in `vedette_capabilities` by every supported release, and by no older one.
pub(crate) const CAPABILITY: &str = "check";
/// `REPLCONF capa` with this value asks whether the user may run `PSYNC`. Other servers ignore it.
pub(crate) const PSYNC_CHECK_CAPABILITY: &str = "vedette-check";
/// Limit on the servers in one request and in one report.
pub(crate) const LOGINS_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServerReport {
    /// A command that a failover needs and that the caller may not run, named as in an ACL rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denied: Option<String>,
    /// The replicas without which it refuses writes as master.
    pub min_replicas: usize,
    pub logins: Vec<LoginCheck>,
    /// Why a test write to its directory failed. A server whose writes do not depend on its disk tries none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_fault: Option<String>,
    /// The directives that were edited in its configuration file, and are not in force.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub edited: Vec<String>,
    /// How long the present checks have been running.
    pub running_ms: u64,
}

/// A replication login on a new connection to another server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoginCheck {
    pub address: Address,
    /// Since the first attempt began.
    pub age_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
}
