//! The size at which a group has survived the loss of any host. Without this record, a fleet that was shrunk would look
//! like one that was set up small.

use super::decision::Decision;
use super::{Group, Ledger};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetSize {
    pub servers: usize,
    pub sentinels: usize,
    /// Of the servers.
    #[serde(default)]
    pub hosts: usize,
}

impl Ledger {
    pub(crate) fn size_for(&self, group: &Group) -> FleetSize {
        let hosts = BTreeSet::from_iter(group.instances().map(|server| &server.host)).len();
        FleetSize { servers: 1 + group.replicas.len(), sentinels: self.membership.members.len(), hosts }
    }

    /// The group's recorded size, if it has fewer servers, hosts or sentinels now.
    pub(crate) fn size_before_shrinking(&self, group: &Group) -> Option<FleetSize> {
        let now = self.size_for(group);
        group.policy.tolerant_size.filter(|before| {
            now.servers < before.servers || now.hosts < before.hosts || now.sentinels < before.sentinels
        })
    }

    /// Records that the group's smaller size is intended, if it has shrunk.
    pub(super) fn accept_size(&self, group: &Group) -> Option<Decision> {
        self.size_before_shrinking(group)
            .map(|_| Decision::TolerantSize { group: group.name.clone(), size: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::sentinel::ledger::settings::group::Settings;

    #[test]
    fn a_second_server_on_a_host_does_not_replace_a_lost_host() {
        let ledger = Ledger::default();
        let mut group = Group::new("m", &Address::new("a", 1), &Settings::with_quorum(2), 0);
        group.replicas = [Address::new("b", 1), Address::new("c", 1)].into();
        group.policy.tolerant_size = Some(ledger.size_for(&group));
        for (host, has_shrunk) in [("d", false), ("b", true)] {
            group.replicas = [Address::new("b", 1), Address::new(host, 2)].into();
            assert_eq!(ledger.size_before_shrinking(&group).is_some(), has_shrunk);
        }
    }
}
