//! Limits that are enforced when an entry is applied. They are part of the log format, so they can change
//! only with the feature level.
//!
//! Applying cannot report an error, so this module also builds the warnings and client errors for items that
//! exceed a limit.

use super::webhooks::WEBHOOKS_MAX;
use super::{GROUPS_MAX, Ledger, REPLICAS_MAX};
use crate::base::config::limits;
use crate::base::config::sentinel::MasterConfig;
use std::collections::BTreeMap;

// A file that passes validation must fit an empty ledger.
const _: () = assert!(
    limits::REPLICAS_MAX <= REPLICAS_MAX
        && limits::WEBHOOKS_MAX <= WEBHOOKS_MAX
        && limits::SENTINELS_MAX <= crate::sentinel::consensus::MEMBERS_MAX
);

impl Ledger {
    /// Why no further group can be added, with the remedy. The whole ledger must fit one snapshot of 8 MiB. A group with
    /// two replicas takes 1.5 to 2.5 KiB, and up to 2.5 KiB more for the replication IDs of past failovers.
    pub(crate) fn capacity_error(&self) -> Option<String> {
        (self.groups.len() >= GROUPS_MAX).then(|| {
            format!(
                "No more than {GROUPS_MAX} groups can be monitored; remove a group with vedette group remove, or use \
                 another fleet of sentinels"
            )
        })
    }

    /// One warning for each group or server of `configured` that the ledger cannot take, and for each limit that
    /// has been reached.
    pub(crate) fn limit_warnings(&self, configured: &[MasterConfig]) -> Vec<String> {
        let owners: BTreeMap<_, _> = (self.groups.values())
            .flat_map(|group| group.instances().map(move |address| (address, &group.name)))
            .collect();
        let full = self.capacity_error();
        let mut warnings = Vec::new();
        for master in configured {
            let name = &master.name;
            if self.groups.contains_key(name) {
                warnings.extend(master.replicas.iter().filter_map(|replica| {
                    let owner = owners.get(replica).filter(|owner| **owner != name)?;
                    Some(format!(
                        "the replica {replica} of '{name}' in the configuration file belongs to the group '{owner}'; correct the file"
                    ))
                }));
                continue;
            }
            let reason = match owners.get(&master.address) {
                Some(owner) => Some(format!(
                    "{} belongs to the group '{owner}'; correct the file, and add it with vedette config apply",
                    master.address
                )),
                None if self.was_removed(name) => None,
                // The ledger does not record which of the two happened.
                None if full.is_none() && self.configured.contains(name) => Some(
                    "it was removed, or did not fit when it was first read; add it with vedette group add, or delete it from the file"
                        .to_owned(),
                ),
                None => full.clone(),
            };
            warnings.extend(
                reason.map(|reason| format!("'{name}' of the configuration file is not monitored: {reason}")),
            );
        }
        for group in self.groups.values().filter(|group| group.replicas.len() >= REPLICAS_MAX) {
            warnings.push(format!(
                "'{0}' has reached the limit of {REPLICAS_MAX} replicas, and further ones are not monitored; vedette replica forget removes those that are gone",
                group.name
            ));
        }
        if self.webhook_states.len() >= WEBHOOKS_MAX {
            warnings.push(format!(
                "dead letters are kept for {WEBHOOKS_MAX} webhook names, the limit, and none are kept for a new name; reuse an earlier name"
            ));
        }
        warnings
    }
}
