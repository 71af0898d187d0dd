//! Gives the state of another installation new identities, for `restore-from-installation`.
//!
//! Epochs, roles, replication IDs and slots stay, because the new sentinels find the newest copy by them. The
//! group id and the cluster id are derived from names, so all servers agree on them without contact, and an
//! interrupted restore can be repeated.

use super::Record;
use crate::base::model::cluster::{Announcement, ClusterMap};
use crate::base::model::ids::node_uuid;
use crate::base::model::installation::InstallationName;
use crate::base::model::{Address, GroupId};
use crate::base::stdx::Rng;
use sha2::{Digest, Sha256};

/// Replaces the node uuid and all addresses, and returns the new group id. The peers become one placeholder for
/// each of them and one for this server, which tells the sentinels how many servers to wait for.
pub(crate) fn reset_record(record: &mut Record, installation: &InstallationName, seed: u64) -> GroupId {
    // Random, because several servers may be restored from one snapshot.
    record.node = node_uuid(&mut Rng::with_seed(seed));
    if !record.peers.iter().any(Address::is_placeholder) {
        record.peers = (0..=record.peers.len()).map(Address::placeholder).collect();
    }
    record.known.clear();
    record.servers.clear();
    derive_id(installation, "group", &record.group)
}

/// Replaces the cluster id and all nodes, and abandons running moves.
pub(crate) fn reset_map(map: &mut ClusterMap, installation: &InstallationName) {
    map.id = derive_id(installation, "cluster", &map.name);
    map.moves.clear();
    for (number, shard) in map.shards.iter_mut().enumerate() {
        shard.master.address = Address::placeholder(number);
        shard.master.announced = Announcement::assumed(&shard.master.address);
        shard.replicas.clear();
    }
}

fn derive_id(installation: &InstallationName, kind: &str, name: &str) -> GroupId {
    let hash = Sha256::digest(format!("{installation} {kind} {name}"));
    GroupId::from_bytes(std::array::from_fn(|index| hash[index]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_record_names_no_server_of_the_original() {
        let fixture = include_str!("../../../../tests/released/level-10/servers.state");
        let mut record = Record::decode(fixture).unwrap();
        reset_record(&mut record, &"copy".parse().unwrap(), 1);
        assert!(record.peers.iter().all(Address::is_placeholder));
        assert!(record.known.is_empty() && record.servers.is_empty());
    }
}
