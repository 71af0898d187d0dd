//! Clusters that lose whole shards, their sentinels, or both.

use super::workload::{Client, keys_in};
use crate::support::fleet::{DOWN_AFTER_MS, Daemon, info_field, report};
use crate::support::{Ended, Process, Wire, eventually_with_logs, free_ports, spawn_vedette};
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use vedette::base::model::cluster::{ClusterMap, ExportPhase, SlotSet};
use vedette::base::model::status::Status;

/// The cluster `c` of the groups `s0`, `s1` and so on. Unlike with `vedette up`, a killed process stays down.
struct Fleet {
    sentinels: Vec<Daemon>,
    /// The first master and its replica.
    shards: Vec<[Process; 2]>,
    dir: tempfile::TempDir,
}

impl Fleet {
    /// Returns once every shard has its share of `keys`.
    fn start(shards: usize) -> Fleet {
        let server = |more: &[&str]| {
            let common = ["--cluster-enabled", "yes", "--appendonly", "yes", "--enable-debug-command", "yes"];
            Process::vedette(&[&common, more].concat())
        };
        let pair = |_| {
            let master = server(&[]);
            let replica = server(&["--replicaof", &format!("127.0.0.1 {}", master.port)]);
            [master, replica]
        };
        let dir = tempfile::tempdir().unwrap();
        let mut fleet = Fleet { sentinels: Vec::new(), shards: (0..shards).map(pair).collect(), dir };
        fleet.install(&Vec::from_iter(0..shards), true);
        (0..shards).for_each(|shard| fleet.await_replica(shard));
        fleet.await_shards(&Vec::from_iter(0..shards));
        fleet.client().fill(&keys(0, 16383));
        fleet
    }

    fn config(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("sentinel-{id}.yaml"))
    }

    /// Replaces the sentinels with new ones whose files list these shards.
    fn install(&mut self, shards: &[usize], lists_cluster: bool) {
        self.sentinels.clear();
        let ports = free_ports(3);
        let peer = |(id, port)| json!({"id": id, "address": format!("127.0.0.1:{port}")});
        let master = |&shard: &usize| {
            let (name, address) = (format!("s{shard}"), self.shards[shard][0].address());
            json!({"name": name, "address": address, "quorum": 2, "down-after-milliseconds": DOWN_AFTER_MS})
        };
        let masters = Vec::from_iter(shards.iter().map(master));
        for (id, &port) in (1..).zip(&ports) {
            let config = json!({
                "id": id, "bind": "127.0.0.1", "port": port, "dir": self.dir.path().join(port.to_string()),
                "peers": Vec::from_iter((1..4).zip(&ports).map(peer)),
                "masters": masters,
                "clusters": Vec::from_iter(lists_cluster.then(|| json!({"name": "c", "shards": names(shards)}))),
            });
            fs::write(self.config(id), format!("{config:#}")).unwrap();
            self.sentinels.push(Daemon::with_config("sentinel", &port.to_string(), port, &self.config(id)));
        }
    }

    fn kill_sentinels(&mut self) {
        self.sentinels.iter_mut().for_each(Daemon::kill);
    }

    fn recover(&mut self) {
        let ended = Ended::of(spawn_vedette(["recover", self.config(1).to_str().unwrap(), "--yes"]));
        assert_eq!(ended.code, Some(0), "{ended:?}");
        self.sentinels[0].start();
    }

    fn kill_shard(&mut self, shard: usize) {
        self.shards[shard].iter_mut().for_each(Process::kill);
    }

    fn run(&self, args: &str) -> Ended {
        let line = format!("{args} --sentinel 127.0.0.1:{}", self.sentinels[0].port);
        Ended::of(spawn_vedette(line.split(' ')))
    }

    #[track_caller]
    fn ok(&self, args: &str) {
        let ended = self.run(args);
        assert_eq!(ended.code, Some(0), "{args}: {ended:?}");
    }

    fn client(&self) -> Client {
        Client::new(&self.shards[0].each_ref().map(|server| server.port))
    }

    #[track_caller]
    fn wait(&self, what: &str, condition: impl Fn(&Status) -> bool) {
        let logs = || self.sentinels[0].log() + &self.run("cluster status").stdout;
        eventually_with_logs(what, logs, || {
            std::thread::sleep(std::time::Duration::from_millis(30));
            let reply = Wire::once(self.sentinels[0].port, &["SENTINEL", "STATUS"]);
            let status = reply.and_then(|reply| serde_json::from_slice::<Status>(reply.as_bytes()?).ok());
            status.is_some_and(|status| condition(&status))
        });
    }

    /// The sync set from before a recovery does not count. The leader is about to empty it, and a master that is
    /// killed before the replica has joined again has no safe successor.
    #[track_caller]
    fn await_replica(&self, shard: usize) {
        self.wait("the replica is in sync", |status| {
            status.groups.iter().filter(|group| group.name == format!("s{shard}")).any(|group| {
                let is_outdated =
                    group.missing_conditions.iter().any(|it| it.name.name() == "current-sync-set");
                group.sync_set.len() == 1 && !is_outdated
            })
        });
    }

    /// Waits until exactly these shards serve, and every running server of the cluster has the map.
    #[track_caller]
    fn await_shards(&self, shards: &[usize]) {
        self.wait("the shards serve", |status| {
            status.clusters.iter().any(|cluster| {
                let serving = cluster.shards.iter().filter(|shard| shard.serving).map(|shard| &shard.name);
                cluster.converged && serving.eq(&names(shards))
            })
        });
    }

    #[track_caller]
    fn await_warning(&self, text: &str) {
        self.wait(text, |status| {
            status.clusters.iter().any(|cluster| cluster.warnings.concat().contains(text))
        });
    }

    fn master(&self, shard: usize) -> usize {
        let is_master = |server: &Process| info_field(server.port, "role").as_deref() == Some("master");
        self.wait("the shard has a master", |_| self.shards[shard].iter().any(is_master));
        self.shards[shard].iter().position(is_master).unwrap()
    }

    fn kill_master(&mut self, shard: usize) {
        self.await_replica(shard);
        let master = self.master(shard);
        self.shards[shard][master].kill();
    }

    /// Kills the sentinels during a move, which then runs until it waits for its commit.
    fn seal_move(&mut self, slots: &SlotSet, source: usize, target: usize) {
        let port = self.shards[source][self.master(source)].port;
        let hold = |point| assert!(Wire::connect(port).ask(&["DEBUG", "CLUSTER-HOLD-MOVE", point]).is_ok());
        hold("connecting");
        self.ok(&format!("cluster move c --slots {slots} --to s{target} --no-wait"));
        self.wait("every server has stored the attempt", |_| {
            self.shards.iter().flatten().all(|server| !stored_map(server).moves.is_empty())
        });
        self.kill_sentinels();
        hold("off");
        let export = || report(port).unwrap().export.unwrap();
        eventually_with_logs(
            "the move is sealed",
            || format!("{:?}", export()),
            || export().phase == ExportPhase::Sealed,
        );
    }

    /// Starts a shard again, as if it alone had received the commit of its attempt.
    fn restart_with_commit(&mut self, shard: usize) {
        for server in &mut self.shards[shard] {
            let mut map = stored_map(server);
            let attempt = map.moves.remove(0);
            for shard in &mut map.shards {
                let change = if shard.name == attempt.target { SlotSet::union } else { SlotSet::difference };
                shard.slots = change(&shard.slots, &attempt.slots);
            }
            map.version.layout += 1;
            map.version.revision += 1;
            fs::write(map_file(server), map.encode()).unwrap();
            server.restart();
        }
    }
}

fn names(shards: &[usize]) -> Vec<String> {
    shards.iter().map(|shard| format!("s{shard}")).collect()
}

/// The keys in these slots that `Fleet::start` stores.
fn keys(first: u16, last: u16) -> Vec<String> {
    let mut keys = keys_in(&SlotSet::all(), "key", 60);
    keys.retain(|key| (first..=last).contains(&vedette::base::model::cluster::key_slot(key.as_bytes())));
    assert!(!keys.is_empty());
    keys
}

fn map_file(server: &Process) -> PathBuf {
    server.path(&format!("vedette-{}.slots", server.port))
}

fn stored_map(server: &Process) -> ClusterMap {
    ClusterMap::decode(&fs::read(map_file(server)).unwrap()).unwrap()
}

#[test]
fn after_a_recovery_only_the_slots_in_doubt_wait_for_a_dead_shard() {
    let mut fleet = Fleet::start(4);
    fleet.seal_move(&SlotSet::range(0, 1999), 0, 3);
    fleet.kill_shard(3);
    fleet.recover();
    fleet.await_shards(&[0, 1, 2]);
    fleet.await_warning("Slots 0-1999 wait for 's3'");
    // The ledger's layout overtakes that of the missed commit.
    fleet.ok("cluster move c --slots 4096-5000 --to s2");
    fleet.ok("cluster move c --slots 5001-6000 --to s2");
    fleet.kill_master(0);
    fleet.client().assert_filled(&keys(2000, 12287));
    let source = fleet.shards[0][fleet.master(0)].port;
    let mut writer = Wire::connect(source);
    writer.send(&["SET", &keys(0, 1999)[0], "second owner"]);
    fleet.wait("the write is held", |_| info_field(source, "blocked_clients").as_deref() == Some("1"));

    fleet.ok("cluster cancel c");
    fleet.restart_with_commit(3);
    fleet.await_shards(&[0, 1, 2, 3]);
    fleet.wait("the missed commit and the later ones apply", |status| {
        let slots = status.clusters[0].shards.iter().map(|shard| shard.slots.to_string());
        slots.eq(["2000-4095", "6001-8191", "4096-6000,8192-12287", "0-1999,12288-16383"])
    });
    fleet.client().assert_filled(&keys(0, 16383));
}

#[test]
fn a_dead_shards_commit_survives_a_second_loss_of_the_sentinels() {
    for reinstalls in [false, true] {
        let mut fleet = Fleet::start(3);
        fleet.seal_move(&SlotSet::range(0, 1999), 0, 2);
        fleet.kill_shard(2);
        fleet.recover();
        fleet.await_warning("Slots 0-1999 wait for 's2'");
        fleet.await_shards(&[0, 1]);
        fleet.ok("cluster cancel c");
        // This raises the layout of the other shards above that of the missed commit.
        fleet.kill_shard(1);
        fleet.ok("cluster abandon-shard c s1 --yes");
        fleet.kill_sentinels();
        if reinstalls {
            fleet.restart_with_commit(2);
            fleet.install(&[0, 2], true);
        } else {
            fleet.recover();
            fleet.await_warning("Slots 0-1999 wait for 's2'");
            fleet.restart_with_commit(2);
        }
        fleet.await_shards(&[0, 2]);
        fleet.wait("the missed commit applies", |status| status.clusters[0].shards[1].slots.contains(0));
        fleet.client().assert_filled(&keys(0, 5000));
    }
}

#[test]
fn a_shard_that_is_abandoned_during_a_move_is_fenced_and_keeps_its_keys() {
    let mut fleet = Fleet::start(2);
    assert!(fleet.run("cluster abandon-shard c s1").stderr.contains("add --yes"));
    let refused = fleet.run("cluster abandon-shard c s1 --yes");
    assert!(refused.code == Some(1) && refused.stderr.contains("the shard is not lost"), "{refused:?}");
    fleet.seal_move(&SlotSet::range(8192, 12000), 1, 0);
    fleet.kill_shard(1);
    fleet.recover();
    fleet.await_warning("`vedette cluster abandon-shard c s1`");
    fleet.ok("cluster abandon-shard c s1 --yes");
    let (lost, mut client) = (keys(12001, 16383), fleet.client());
    for key in &lost {
        assert_eq!(client.ask(&["EXISTS", key]).as_integer(), Some(0), "{key}");
    }
    client.ask(&["SET", &lost[0], "new"]);

    fleet.restart_with_commit(1);
    let returned = fleet.shards[1][fleet.master(1)].port;
    assert_eq!(Client::new(&[returned]).ask(&["GET", &lost[0]]).as_str(), Some("new"));
    assert_eq!(report(returned).unwrap().keys, keys(8192, 16383).len() as u64);
    client.assert_filled(&keys(0, 12000));
}

#[test]
fn a_complete_import_is_kept_while_its_source_is_lost() {
    let mut fleet = Fleet::start(2);
    fleet.seal_move(&SlotSet::range(8192, 12000), 1, 0);
    fleet.kill_shard(1);
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.wait("the shard has been lost for longer than a move may stall", |status| {
        let mut lost = status.problems.iter().filter(|problem| problem.kind.name() == "shard-lost");
        lost.any(|problem| status.time_ms > problem.since_ms + 5500)
    });
    fleet.ok("cluster abandon-shard c s1 --yes");
    fleet.client().assert_filled(&keys(0, 12000));
}

#[test]
fn reinstalled_sentinels_find_the_shards_in_the_stored_map() {
    let mut fleet = Fleet::start(4);
    fleet.kill_shard(3);
    fleet.wait("the loss is noticed", |_| {
        fleet.run("cluster remove-shard c s3").stderr.contains("abandon-shard")
    });
    fleet.ok("cluster drain-shard c s2 --timeout 60");
    fleet.ok("cluster remove-shard c s2");
    fleet.await_shards(&[0, 1]);

    // The files name a dead master and the removed shard, and lack a serving shard and the dead one.
    fleet.kill_master(0);
    fleet.client().ask(&["SET", &keys(0, 4095)[0], &keys(0, 4095)[0]]);
    fleet.install(&[0, 2], true);
    fleet.await_shards(&[0, 1]);
    fleet.kill_master(1);
    fleet.client().assert_filled(&keys(0, 12287));
    fleet.ok("cluster add-shard c s2");
    fleet.wait("the status names the command", |_| {
        fleet.run("status --json").stdout.contains("abandon-shard c s3")
    });
    fleet.ok("cluster abandon-shard c s3 --yes");
    fleet.wait("only a notice remains", |status| {
        let problems = status.problems.iter().filter(|problem| problem.group.as_deref() == Some("s3"));
        problems.map(|problem| problem.kind.name()).eq(["shard-abandoned"])
    });
    fleet.client().ask(&["SET", &keys(12288, 16383)[0], "new"]);
}

#[test]
fn a_cluster_that_new_sentinels_do_not_know_keeps_serving_and_is_adopted_by_the_printed_command() {
    let mut fleet = Fleet::start(2);
    // New sentinels would otherwise begin with the epoch that the map names.
    fleet.ok("failover s0");
    fleet.await_shards(&[0, 1]);
    fleet.await_replica(0);
    fleet.install(&[0], false);
    fleet.await_warning("`vedette cluster create c s0`");
    let master = &fleet.shards[0][fleet.master(0)];
    let named_epoch = stored_map(master).shards[0].epoch;
    fleet.wait("the new sentinels lease the master", |status| {
        let epoch = status.groups[0].epoch;
        epoch > named_epoch && info_field(master.port, "vedette_epoch") == Some(epoch.to_string())
    });
    fleet.client().fill(&keys(0, 8191));

    // The addresses of the other shard now lead to a server that must be left alone.
    fleet.kill_shard(1);
    let port = fleet.shards[1][0].port;
    let args = format!("server --bind 127.0.0.1 --port {port} --dir {}", fleet.dir.path().display());
    let (args, log) = (args.split(' ').map(str::to_owned).collect(), fleet.dir.path().join("other.log"));
    let _other = Daemon::new("other".into(), port, crate::support::vedette(), args, log).started();
    fleet.wait("the other server runs", |_| info_field(port, "role").is_some());
    fleet.ok("cluster create c s0");
    fleet.ok("cluster abandon-shard c s1 --yes");
    assert_eq!(info_field(port, "vedette_epoch").as_deref(), Some("0"));
    fleet.client().assert_filled(&keys(0, 8191));
}

#[test]
fn operator_moves_a_spare_replica_to_a_shard_that_lost_its_own() {
    let mut fleet = Fleet::start(2);
    let port = free_ports(1)[0];
    let start_spare = |fleet: &Fleet, shard: usize| {
        let dir = fleet.dir.path().join(format!("spare-of-s{shard}"));
        fs::create_dir(&dir).unwrap();
        let master = fleet.shards[shard][0].port;
        let line = format!(
            "server --bind 127.0.0.1 --port {port} --cluster-enabled yes --replicaof 127.0.0.1 {master} --dir"
        );
        let args = line.split(' ').chain(dir.to_str()).map(str::to_owned).collect();
        let program = env!("CARGO_BIN_EXE_vedette").into();
        let spare = Daemon::new("spare".to_owned(), port, program, args, dir.join("log")).started();
        fleet.wait("the spare replica is in sync", |status| {
            status.groups[shard]
                .replicas
                .iter()
                .any(|replica| replica.address.port == port && replica.in_sync_set)
        });
        spare
    };
    let mut spare = start_spare(&fleet, 0);
    fleet.shards[1][1].kill();
    fleet.wait("the shard is reported", |status| status.groups[1].situation.name() != "ok");
    fleet.ok(&format!("replica forget s1 {}", fleet.shards[1][1].address()));
    fleet.await_warning("Shards with no replica cannot fail over: s1;");

    spare.kill();
    fleet.ok(&format!("replica forget s0 127.0.0.1:{port}"));
    let _spare = start_spare(&fleet, 1);
    let key_count = |port| Wire::connect(port).ask(&["DBSIZE"]);
    let expected = key_count(fleet.shards[1][0].port);
    fleet.shards[1][0].kill();
    fleet.wait("the moved replica is promoted", |status| status.groups[1].master.address.port == port);
    fleet.await_shards(&[0, 1]);
    assert_eq!(key_count(port), expected);
}
