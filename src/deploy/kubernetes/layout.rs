//! The members of a release, as the chart's template `vedette.layout` describes them.
//!
//! Hooks of old revisions read the applied layout in a rollback, so fields may be added but not removed.

use super::tls_step::TlsStep;
use crate::base::model::{Address, NodeId};
use crate::client::Failure;
use serde::Deserialize;

const APPLIED_FILE: &str = "/mnt/vedette/layout/layout.json";

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(super) struct Layout {
    pub(super) cluster: Option<String>,
    pub(super) groups: Vec<Group>,
    pub(super) peers: Vec<Peer>,
    pub(super) quorum: usize,
    pub(super) sync_quorum: usize,
    pub(super) tls_step: TlsStep,
    pub(super) secret_names: Vec<String>,
    server_domain: String,
    sentinel_domain: String,
    /// Differs between layouts whose Jobs differ in anything else.
    checksum: String,
}

#[derive(Deserialize, PartialEq)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) hosts: Vec<String>,
}

#[derive(Deserialize, PartialEq)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) address: Address,
}

impl Layout {
    /// The layout that this Job was rendered for.
    pub(super) fn wanted() -> Result<Self, Failure> {
        Self::parse(&std::env::var("POD_LAYOUT").unwrap_or_default())
    }

    /// The layout of the manifests that were applied last. `None` before an installation.
    pub(super) fn applied() -> Result<Option<Self>, Failure> {
        match std::fs::read_to_string(APPLIED_FILE) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            text => Self::parse(&text?).map(Some),
        }
    }

    fn parse(text: &str) -> Result<Self, Failure> {
        serde_json::from_str(text).map_err(|error| {
            Failure::usage(format!("cannot read the layout ({error}); use the image of the chart's version"))
        })
    }

    pub(super) fn group(&self, name: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.name == name)
    }

    fn hosts(&self) -> impl Iterator<Item = &String> {
        let servers = self.groups.iter().flat_map(|group| &group.hosts);
        servers.chain(self.peers.iter().map(|peer| &peer.address.host))
    }

    /// Members that an operator has added from outside the release are left alone.
    pub(super) fn is_pod(&self, host: &str) -> bool {
        host.split_once('.')
            .is_some_and(|(_, domain)| domain == self.server_domain || domain == self.sentinel_domain)
    }

    pub(super) fn removes(&self, host: &str) -> bool {
        self.is_pod(host) && !self.hosts().any(|kept| kept == host)
    }

    pub(super) fn removes_any_of(&self, earlier: &Layout) -> bool {
        earlier.hosts().any(|host| self.removes(host))
    }
}
