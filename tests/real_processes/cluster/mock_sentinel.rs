//! A cluster of real servers in which the test plays the sentinel: it assigns roles, grants leases and sends
//! slot maps. Shard `n` is the group `shard-n`.

use crate::replication::{follows, info};
use crate::support::{Process, Wire, eventually};
use vedette::base::model::cluster::{
    ClusterMap, MapVersion, MoveAttempt, Node, SLOT_COUNT, ServerReport, Shard, Slot, SlotSet, key_slot,
};
use vedette::base::model::{Address, GroupId};
use vedette::base::resp::Reply;

pub struct MockCluster {
    /// The next map to send. A test that edits it calls [`MockCluster::publish`].
    pub map: ClusterMap,
    /// The servers of each shard, master first.
    pub shards: Vec<Vec<Process>>,
}

impl MockCluster {
    /// Starts the servers, splits the slots evenly and sends the first map.
    pub fn start(shards: usize, replicas: usize) -> MockCluster {
        MockCluster::start_with(shards, replicas, &[])
    }

    pub fn start_with(shard_count: usize, replicas: usize, directives: &[&str]) -> MockCluster {
        // No leader would commit an ACL change.
        let directives = [&["--cluster-enabled", "yes", "--share-users", "no"], directives].concat();
        let start_shard = |_| (0..=replicas).map(|_| Process::vedette(&directives)).collect();
        let shards: Vec<Vec<Process>> = (0..shard_count).map(start_shard).collect();
        let boundary = |index: usize| (index * SLOT_COUNT / shard_count) as Slot;
        let describe = |(index, servers): (usize, &Vec<Process>)| Shard {
            name: format!("shard-{index}"),
            slots: SlotSet::range(boundary(index), boundary(index + 1) - 1),
            epoch: 1,
            config_epoch: index as u64 + 1,
            master: node(&servers[0]),
            replicas: servers[1..].iter().map(node).collect(),
        };
        let map = ClusterMap {
            name: "mock".to_owned(),
            id: GroupId::parse(&"c".repeat(32)).unwrap(),
            version: MapVersion { layout: 1, revision: 0 },
            shards: shards.iter().enumerate().map(describe).collect(),
            moves: Vec::new(),
        };
        let mut cluster = MockCluster { map, shards };
        (0..shard_count).for_each(|shard| cluster.assign_roles(shard));
        cluster.publish();
        (0..shard_count).for_each(|shard| cluster.await_replicas(shard));
        cluster
    }

    pub fn master(&self, shard: usize) -> &Process {
        &self.shards[shard][0]
    }

    pub fn replica(&self, shard: usize, index: usize) -> &Process {
        &self.shards[shard][1 + index]
    }

    /// A key that the map gives to the shard. Keys with different `index` are in different slots.
    pub fn key(&self, shard: usize, index: usize) -> String {
        let slot = self.map.shards[shard].slots.iter().nth(index).expect("the shard has enough slots");
        key_in_slot(slot)
    }

    /// Raises the revision, sends the map to every running server and renews the masters' leases.
    pub fn publish(&mut self) {
        self.map.version.revision += 1;
        for (shard, servers) in self.shards.iter().enumerate() {
            for server in servers.iter().filter(|server| Wire::try_connect(server.port).is_some()) {
                let reply = self.send_map(shard, server);
                assert!(reply.is_ok(), "{reply:?}");
            }
        }
        for shard in 0..self.map.shards.len() {
            self.try_lease(shard);
        }
    }

    /// Sends the map to one server of the shard, without changing its version.
    pub fn send_map(&self, shard: usize, server: &Process) -> Reply {
        let map = String::from_utf8(self.map.encode()).unwrap();
        server.connect().ask(&["VEDETTE", "MAP", &format!("shard-{shard}"), &map])
    }

    /// Sends `VEDETTE <verb> <group> <epoch> <args>` with the shard's epoch in the map.
    #[track_caller]
    pub fn order(&self, shard: usize, server: &Process, verb: &str, args: &str) -> Reply {
        let Shard { name, epoch, .. } = &self.map.shards[shard];
        let reply = server.connect().line(&format!("VEDETTE {verb} {name} {epoch} {args}"));
        assert_eq!(reply.error(), None, "{verb}");
        reply
    }

    /// Grants the master a lease of 60 s, with all replicas in the sync set. `None` if it is down or no master.
    pub fn try_lease(&self, shard: usize) -> Option<()> {
        let Shard { name, epoch, replicas, .. } = &self.map.shards[shard];
        let set = replicas.iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(",");
        let mut wire = Wire::try_connect(self.master(shard).port)?;
        let (epoch, mut stamp) = (epoch.to_string(), 0);
        // A lease runs from a stamp of the server, which the first reply supplies.
        for _ in 0..2 {
            let args = ["VEDETTE", "LEASE", name, &epoch, "60000", &stamp.to_string(), "0", "1", &set];
            let reply = wire.try_ask(&[&args[..], &["DOWNAFTER", "1000"]].concat())?;
            stamp = reply.as_array()?[0].as_integer()?;
        }
        Some(())
    }

    /// Promotes the shard's first server and makes the other running ones follow it.
    pub fn assign_roles(&self, shard: usize) {
        let master = self.master(shard);
        self.order(shard, master, "PROMOTE", "");
        self.try_lease(shard).expect("the master accepts a lease");
        for replica in
            self.shards[shard][1..].iter().filter(|server| Wire::try_connect(server.port).is_some())
        {
            self.order(shard, replica, "FOLLOW", &format!("127.0.0.1 {}", master.port));
        }
    }

    pub fn await_replicas(&self, shard: usize) {
        for replica in
            self.shards[shard][1..].iter().filter(|server| Wire::try_connect(server.port).is_some())
        {
            eventually("the replica follows its master", || follows(replica));
        }
    }

    /// Swaps the master with a replica at a new epoch and drops the shard's move attempt. Sends nothing.
    pub fn choose_master(&mut self, shard: usize, replica: usize) {
        self.shards[shard].swap(0, 1 + replica);
        let config_epoch = self.next_config_epoch();
        let entry = &mut self.map.shards[shard];
        std::mem::swap(&mut entry.master, &mut entry.replicas[replica]);
        (entry.epoch, entry.config_epoch) = (entry.epoch + 1, config_epoch);
        let name = entry.name.clone();
        self.map.moves.retain(|attempt| attempt.source != name && attempt.target != name);
    }

    /// A complete failover to the replica. The old master, if it runs, takes the replica's place.
    pub fn fail_over(&mut self, shard: usize, replica: usize) {
        self.choose_master(shard, replica);
        self.assign_roles(shard);
        self.publish();
        self.await_replicas(shard);
    }

    /// Lists a move attempt in the next map and returns its number. Sends nothing.
    pub fn add_attempt(&mut self, slots: SlotSet, source: usize, target: usize, acks: usize) -> u64 {
        let attempt = self.map.version.revision + 1;
        let [source, target] = [source, target].map(|shard| self.map.shards[shard].name.clone());
        self.map.moves.push(MoveAttempt { attempt, slots, source, target, acks, rate: 0 });
        attempt
    }

    /// Gives the slots to the shard in the next map, and drops the attempts that move them. Sends nothing.
    pub fn assign_slots(&mut self, slots: &SlotSet, target: usize) {
        self.map.version.layout += 1;
        self.map.moves.retain(|attempt| attempt.slots.intersection(slots).is_empty());
        self.map.shards[target].config_epoch = self.next_config_epoch();
        for (index, shard) in self.map.shards.iter_mut().enumerate() {
            shard.slots =
                if index == target { shard.slots.union(slots) } else { shard.slots.difference(slots) };
        }
    }

    fn next_config_epoch(&self) -> u64 {
        1 + self.map.shards.iter().map(|shard| shard.config_epoch).max().unwrap()
    }
}

/// The `vedette_cluster` field of the server's INFO.
pub fn report(server: &Process) -> ServerReport {
    let field = info(&mut server.connect(), "vedette_cluster").expect("the server is in cluster mode");
    ServerReport::decode(&field).unwrap_or_else(|| panic!("{field}"))
}

pub fn node(server: &Process) -> Node {
    Node {
        address: Address::new("127.0.0.1", server.port),
        announced: report(server).announced,
        failed: false,
    }
}

/// A key in this slot. It consists of a hash tag, so any suffix keeps the slot.
pub fn key_in_slot(slot: Slot) -> String {
    (0u32..).map(|number| format!("{{{number}}}")).find(|key| key_slot(key.as_bytes()) == slot).unwrap()
}

/// The error that redirects a command for `key` to `server`.
pub fn moved(key: &str, server: &Process) -> Reply {
    Reply::Error(format!("MOVED {} {}", key_slot(key.as_bytes()), server.address()))
}

/// Waits until the server has exactly this many blocked or held clients.
#[track_caller]
pub fn await_blocked(server: &Process, count: usize) {
    let (mut wire, field) = (server.connect(), format!("blocked_clients:{count}\r\n"));
    eventually(&field, || wire.line("INFO clients").as_str().is_some_and(|text| text.contains(&field)));
}
