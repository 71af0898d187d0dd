//! The size at which a group has survived the loss of any host. Without this record, a fleet that was shrunk would look
//! like one that was set up small.

use super::decision::Decision;
use super::{Group, Ledger};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct FleetSize {
    pub servers: usize,
    pub sentinels: usize,
}

impl Ledger {
    pub(crate) fn size_for(&self, group: &Group) -> FleetSize {
        FleetSize { servers: 1 + group.replicas.len(), sentinels: self.membership.members.len() }
    }

    /// The group's recorded size, if it has fewer servers or sentinels now.
    pub(crate) fn size_before_shrinking(&self, group: &Group) -> Option<FleetSize> {
        let now = self.size_for(group);
        group
            .policy
            .tolerant_size
            .filter(|before| now.servers < before.servers || now.sentinels < before.sentinels)
    }

    /// Records that the group's smaller size is intended, if it has shrunk.
    pub(super) fn accept_size(&self, group: &Group) -> Option<Decision> {
        self.size_before_shrinking(group)
            .map(|_| Decision::TolerantSize { group: group.name.clone(), size: None })
    }
}
