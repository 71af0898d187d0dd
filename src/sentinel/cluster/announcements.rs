//! Commits how each server in cluster mode presents itself to clients. This also runs for groups that are not
//! shards yet, so that the first map of a cluster already has the right node IDs and addresses.

use crate::sentinel::ledger::cluster::ClusterDecision;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::rule::{GroupView, Output};

pub(crate) fn commit_announcements(view: &GroupView, out: &mut Output) {
    for address in view.group.instances() {
        let Some(info) = view.info(address) else { continue };
        let announced = info.cluster().map(|report| &report.announced);
        if announced != view.group.announced.get(address) {
            out.propose(Decision::Cluster(ClusterDecision::Announce {
                group: view.group.name.clone(),
                address: address.clone(),
                announced: announced.cloned(),
            }));
        }
    }
}
