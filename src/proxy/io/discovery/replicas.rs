//! Derives the replicas that may serve reads from the replies of several sentinels to `SENTINEL REPLICAS`.

use crate::base::model::Address;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the list stays valid while no sentinel confirms it. This outlasts an election, but keeps a proxy that is
/// cut off together with a replica from serving ever older data.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// A member of the sync set that one sentinel reaches.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) address: Address,
    pub(super) zone: Option<String>,
    pub(super) run_id: String,
    /// False only while the master is unavailable.
    pub(super) is_linked: bool,
}

#[derive(Default)]
pub(super) struct InSyncReplicas {
    members: BTreeMap<Address, Replica>,
    confirmed_at: Option<Instant>,
}

impl InSyncReplicas {
    /// Takes the lists of the sentinels that are up to date. One of them is enough to keep a replica, so that a
    /// sentinel with a bad link moves no connections.
    pub(super) fn update(&mut self, lists: &[&[Replica]], now: Instant) {
        if lists.is_empty() {
            if self.confirmed_at.is_some_and(|at| now - at >= UNCONFIRMED_MAX) {
                self.members.clear();
            }
            return;
        }
        let old = std::mem::take(&mut self.members);
        for replica in lists.iter().copied().flatten() {
            // A replica that restarted while the master is down may be empty.
            let is_known = old.get(&replica.address).is_some_and(|old| old.run_id == replica.run_id);
            if replica.is_linked || is_known {
                self.members.insert(replica.address.clone(), replica.clone());
            }
        }
        self.confirmed_at = Some(now);
    }

    pub(super) fn with_zones(&self) -> impl Iterator<Item = (&Address, Option<&str>)> {
        self.members.iter().map(|(address, replica)| (address, replica.zone.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(run_id: &str, is_linked: bool) -> Replica {
        Replica { address: Address::new("h", 1), zone: None, run_id: run_id.to_owned(), is_linked }
    }

    /// Each step is a second, the lists of the sentinels, and the number of replicas that then serve reads.
    fn check(steps: &[(u64, &[&[Replica]], usize)]) {
        let (mut replicas, start) = (InSyncReplicas::default(), Instant::now());
        for (second, lists, count) in steps {
            replicas.update(lists, start + Duration::from_secs(*second));
            assert_eq!(replicas.with_zones().count(), *count, "second {second}");
        }
    }

    #[test]
    fn a_replica_outlasts_its_master_unless_it_restarts() {
        check(&[
            (0, &[&[replica("a", true)]], 1),
            (1, &[&[replica("a", false)]], 1),
            (2, &[&[replica("b", false)]], 0),
            (3, &[&[replica("b", true)]], 1),
        ]);
    }

    #[test]
    fn a_replica_needs_the_recent_confirmation_of_one_sentinel() {
        check(&[(0, &[&[], &[replica("a", true)]], 1), (9, &[], 1), (10, &[], 0)]);
    }
}
