//! One sentinel's row of the readiness table, which it sends to its peers every second.

use super::webhooks::WebhookReport;
use crate::base::model::{Address, NodeId};
use crate::sentinel::monitor::readiness::{AccessFault, Proof};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Bounds a report while a whole site is down.
pub(super) const SERVERS_MAX: usize = 1024;
pub(crate) const BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The peers with which it has a working link.
    pub(super) linked: BTreeSet<NodeId>,
    /// Why a new connection fails, for some of those peers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) dial_faults: BTreeMap<NodeId, String>,
    /// Its access to the servers. Only those that are not proven are listed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) servers: BTreeMap<Address, Proof<AccessFault>>,
    /// There were too many to list, so the others are unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disk_fault: Option<String>,
    #[serde(skip_serializing_if = "WebhookReport::is_empty")]
    pub(super) webhooks: WebhookReport,
    /// The stock groups whose transparent proxy is connected to it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) proxied_groups: BTreeSet<String>,
    /// The machine that its container runs on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) machine: Option<String>,
}

impl Report {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    pub(super) fn access(&self, server: &Address) -> &Proof<AccessFault> {
        self.servers.get(server).unwrap_or(if self.is_truncated { &Proof::Unknown } else { &Proof::Proven })
    }
}
