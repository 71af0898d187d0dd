//! `vedette cluster import` against real clusters of redis-server.

use super::workload::{Client, keys_in};
use crate::support::fleet::{Daemon, info_field};
use crate::support::{Ended, Peer, Process, Wire, eventually, free_port, spawn_vedette};
use rustix::process::{Pid, Signal, kill_process};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use vedette::base::model::cluster::SlotSet;
use vedette::base::model::status::Status;
use vedette::base::resp::Reply;

/// Uneven and not contiguous, so that an even split cannot pass for a copy of it.
const LAYOUT: [&str; 3] = ["0-999,16383", "1000-8999", "9000-16382"];
const LIBRARY: &str = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)";

/// An old cluster, empty new servers and one sentinel.
struct Setup {
    old: Vec<Process>,
    new: Vec<Process>,
    sentinel: Daemon,
    dir: tempfile::TempDir,
}

fn slots(shard: usize) -> SlotSet {
    LAYOUT[shard].parse().unwrap()
}

fn ports(processes: &[Process]) -> Vec<u16> {
    processes.iter().map(|process| process.port).collect()
}

#[track_caller]
fn ok(process: &Process, line: &str) {
    assert_eq!(process.connect().line(line).error(), None, "{line}");
}

fn node_id(node: &Process) -> String {
    node.connect().line("CLUSTER MYID").as_str().unwrap().to_owned()
}

fn has_field(process: &Process, field: &str, value: &str) -> bool {
    info_field(process.port, field).as_deref() == Some(value)
}

/// Three masters. A fourth node replicates the first.
fn start_old_cluster(start_node: impl Fn(&[&str]) -> Process) -> Vec<Process> {
    let buses = [(); 4].map(|()| free_port().to_string());
    let directives =
        "--cluster-enabled yes --cluster-node-timeout 3000 --repl-diskless-sync-delay 0 --cluster-port";
    let start = |bus: &String| start_node(&directives.split(' ').chain([bus.as_str()]).collect::<Vec<_>>());
    let nodes: Vec<Process> = buses.iter().map(start).collect();
    for (index, node) in nodes.iter().enumerate() {
        ok(node, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
        for range in LAYOUT.get(index).map(|_| slots(index)).unwrap_or_default().ranges() {
            ok(node, &format!("CLUSTER ADDSLOTSRANGE {} {}", range.start(), range.end()));
        }
        for (other, bus) in nodes.iter().zip(&buses).take(index) {
            ok(node, &format!("CLUSTER MEET 127.0.0.1 {} {bus}", other.port));
        }
    }
    let replicate = format!("CLUSTER REPLICATE {}", node_id(&nodes[0]));
    eventually("the fourth node is a replica", || nodes[3].connect().line(&replicate).is_ok());
    eventually("the old cluster is up", || {
        let is_up = |node: &Process| {
            node.connect().line("CLUSTER INFO").as_str().unwrap().contains("cluster_state:ok")
                // Masters ignore a failover request until gossip tells them that its sender is a replica.
                && node.connect().line("CLUSTER NODES").as_str().unwrap().contains("slave")
        };
        nodes.iter().all(is_up) && has_field(&nodes[3], "master_link_status", "up")
    });
    nodes
}

impl Setup {
    fn start(servers: usize) -> Setup {
        Setup::start_with(servers, Process::redis)
    }

    fn start_with(servers: usize, start_old_node: impl Fn(&[&str]) -> Process) -> Setup {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let config = dir.path().join("sentinel.yaml");
        let yaml = format!(
            "id: 1\nbind: 127.0.0.1\nport: {port}\nhttp: 127.0.0.1:{}\ndir: {}\npeers:\n  - {{ id: 1, address: \"127.0.0.1:{port}\" }}\n",
            free_port(),
            dir.path().join("state").display()
        );
        std::fs::write(&config, yaml).unwrap();
        let args = vec!["sentinel".to_owned(), "--config".to_owned(), config.display().to_string()];
        let program = env!("CARGO_BIN_EXE_vedette").into();
        let mut sentinel = Daemon::new("sentinel".to_owned(), port, program, args, dir.path().join("log"));
        sentinel.start();
        let new = (0..servers)
            .map(|_| Process::vedette(&["--cluster-enabled", "yes", "--require-supervision", "yes"]))
            .collect();
        let setup = Setup { old: start_old_cluster(start_old_node), new, sentinel, dir };
        eventually("the sentinel leads", || {
            setup.status().is_some_and(|status| status.fresh && !status.cluster_id.is_empty())
        });
        setup
    }

    fn status(&self) -> Option<Status> {
        let reply = Wire::try_connect(self.sentinel.port)?.try_ask(&["SENTINEL", "STATUS"])?;
        serde_json::from_slice(reply.as_bytes()?).ok()
    }

    fn spawn(&self, servers: &[u16], flags: &str) -> Child {
        let servers: Vec<String> = servers.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let line = format!(
            "cluster import {} --name shop --servers {} --sentinel 127.0.0.1:{} {flags}",
            self.old[1].address(),
            servers.join(","),
            self.sentinel.port
        );
        spawn_vedette(line.split_whitespace())
    }

    fn import(&self, flags: &str) -> Ended {
        Ended::of(self.spawn(&ports(&self.new), flags))
    }

    /// The import failed for `reason`, the old cluster takes writes, and nothing else has a trace of it.
    #[track_caller]
    fn assert_unchanged(&self, ended: &Ended, reason: &str) {
        assert!(matches!(ended.code, Some(1 | 2)) && ended.stderr.contains(reason), "{reason}: {ended:?}");
        for (shard, master) in self.old.iter().take(3).enumerate() {
            ok(master, &format!("SET {} 1", keys_in(&slots(shard), "probe", 1)[0]));
        }
        for server in &self.new {
            assert!(
                has_field(server, "role", "master") && has_field(server, "vedette_role", "unsupervised"),
                "{ended:?}"
            );
            assert!(has_field(server, "vedette_require_supervision", "1"), "{ended:?}");
            ok(server, "CONFIG SET require-supervision no");
            assert_eq!(server.connect().line("DBSIZE"), Reply::Integer(0));
            assert_eq!(server.connect().line("FUNCTION LIST"), Reply::Array(Vec::new()));
            ok(server, "CONFIG SET require-supervision yes");
        }
        let status = self.status().unwrap();
        assert!(status.groups.is_empty() && status.clusters.is_empty(), "{ended:?}");
    }
}

/// Increments one counter on the old cluster until its connections fail.
struct Counter {
    key: String,
    acknowledged: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Counter {
    fn start(old: &[Process], shard: usize) -> Counter {
        let key = keys_in(&slots(shard), "counter", 1).remove(0);
        let acknowledged = Arc::new(AtomicU64::new(0));
        let (mut client, name, count) = (Client::new(&ports(old)), key.clone(), acknowledged.clone());
        let thread = std::thread::spawn(move || {
            while let Some(reply) = client.try_ask(&name, &["INCR", &name]) {
                count.fetch_add(u64::from(matches!(reply, Reply::Integer(_))), Ordering::Relaxed);
                std::thread::sleep(std::time::Duration::from_micros(500));
            }
        });
        eventually("the counter runs", || acknowledged.load(Ordering::Relaxed) > 0);
        Counter { key, acknowledged, thread }
    }
}

/// Makes an old master refuse or accept new replicas, which holds the import in its first phase.
fn allow_replication(master: &Process, is_allowed: bool) {
    ok(
        master,
        if is_allowed { "ACL SETUSER default +psync +sync" } else { "ACL SETUSER default -psync -sync" },
    );
}

#[test]
fn import_under_writes_and_across_a_failover_loses_nothing() {
    let mut setup = Setup::start(6);
    let keys = keys_in(&SlotSet::all(), "key", 300);
    let mut old_client = Client::new(&ports(&setup.old));
    for key in &keys {
        old_client.ask(&["SET", key, key, "EX", "3600"]);
    }
    for master in &setup.old[..3] {
        assert_eq!(master.connect().ask(&["FUNCTION", "LOAD", LIBRARY]).as_str(), Some("lib"));
    }
    for node in &setup.old {
        ok(node, "ACL SETUSER mover on >secret ~* &* +@all");
    }
    let password = setup.dir.path().join("password");
    std::fs::write(&password, "secret\n").unwrap();
    let counters: Vec<Counter> = (0..3).map(|shard| Counter::start(&setup.old, shard)).collect();

    for server in &setup.new {
        assert!(server.connect().ask(&["CONFIG", "SET", "save", "3600 1"]).is_ok());
    }
    ok(&setup.old[2], "ACL SETUSER mover -psync -sync");
    let flags = format!("--json --source-user mover --source-password-file {}", password.display());
    let import = setup.spawn(&ports(&setup.new), &flags);
    eventually("the first shard is copied", || has_field(&setup.new[0], "master_link_status", "up"));
    ok(&setup.old[3], "CLUSTER FAILOVER");
    eventually("the first shard follows the new master", || {
        has_field(&setup.new[0], "master_port", &setup.old[3].port.to_string())
    });
    ok(&setup.old[2], "ACL SETUSER mover +psync +sync");
    let ended = Ended::of(import);
    assert_eq!(ended.code, Some(0), "{ended:?}\n{}", setup.sentinel.log());
    assert!(!ended.stdout.contains("secret") && !ended.stderr.contains("secret"));
    assert!(setup.new.iter().all(|server| server.path("dump.rdb").exists()));

    let report = ended.json();
    assert!(report["pause_ms"].is_u64() && report["old_cluster"]["stopped"] == false, "{report}");
    assert_eq!(
        report["seeds"],
        serde_json::json!(setup.new[..3].iter().map(Process::address).collect::<Vec<_>>())
    );
    let cluster = setup.status().unwrap().clusters.remove(0);
    assert_eq!(cluster.shards.iter().map(|shard| shard.slots.to_string()).collect::<Vec<_>>(), LAYOUT);
    assert!(cluster.serving && cluster.shards.iter().all(|shard| shard.replicas.len() == 1), "{cluster:?}");
    let mut client = Client::new(&ports(&setup.new));
    client.assert_filled(&keys);
    assert!(client.ask(&["TTL", &keys[0]]).as_integer() > Some(0));
    for master in &setup.new[..3] {
        assert_eq!(master.connect().line("FCALL answer 0"), Reply::Integer(42));
        assert_eq!(master.connect().line("CONFIG GET masterauth").as_array().unwrap()[1].as_str(), Some(""));
    }

    // Each counter is now blocked in a write that the old cluster must never acknowledge.
    for master in &setup.old[1..] {
        eventually("a write is blocked", || has_field(master, "blocked_clients", "1"));
    }
    setup.old.clear();
    for Counter { key, acknowledged, thread } in counters {
        thread.join().unwrap();
        assert_eq!(
            client.ask(&["INCR", &key]),
            Reply::Integer(acknowledged.load(Ordering::Relaxed) as i64 + 1)
        );
    }
}

#[test]
fn an_imported_cluster_keeps_its_persistence_and_has_the_data_on_disk() {
    for directive in [["--save", "3600 1"], ["--appendonly", "yes"]] {
        let mut setup = Setup::start_with(4, |others| Process::redis(&[others, &directive].concat()));
        for (shard, master) in setup.old.iter().take(3).enumerate() {
            ok(master, &format!("SET {} 1", keys_in(&slots(shard), "key", 1)[0]));
        }
        allow_replication(&setup.old[2], false);
        setup.assert_unchanged(&setup.import("--link-timeout 1"), "was undone");
        assert!(setup.new.iter().all(|server| has_field(server, "vedette_persistence", "none")));
        allow_replication(&setup.old[2], true);

        let ended = setup.import("");
        assert_eq!(ended.code, Some(0), "{ended:?}");
        setup.sentinel.kill();
        setup.new.iter_mut().for_each(Process::kill);
        for server in &mut setup.new {
            server.restart();
            // The check after the undo has written the second key.
            let keys = info_field(server.port, "db0");
            assert!(keys.is_some_and(|keys| keys.starts_with("keys=2,")), "{directive:?}: {ended:?}");
            server.kill();
        }
    }
}

#[test]
fn refusals_and_failures_change_nothing_and_allow_another_try() {
    let mut setup = Setup::start(3);
    let new = ports(&setup.new);
    let with_third = |third: u16| Ended::of(setup.spawn(&[new[0], new[1], third], ""));
    assert_eq!(setup.old[0].connect().ask(&["FUNCTION", "LOAD", LIBRARY]).as_str(), Some("lib"));

    setup.assert_unchanged(
        &Ended::of(setup.spawn(&new[..2], "")),
        "has 3 masters, but --servers lists only 2",
    );
    setup.assert_unchanged(&with_third(new[0]), "are the same server");
    setup.assert_unchanged(&with_third(setup.old[3].port), "is not a Vedette server");
    let standalone = Process::vedette(&[]);
    setup.assert_unchanged(&with_third(standalone.port), "is not in cluster mode");
    let unsupervised = Process::vedette(&["--cluster-enabled", "yes"]);
    setup.assert_unchanged(&with_third(unsupervised.port), "add `require-supervision yes`");
    let without_config = Process::vedette(&[
        "--cluster-enabled",
        "yes",
        "--require-supervision",
        "yes",
        "--rename-command",
        "CONFIG",
        "",
    ]);
    setup.assert_unchanged(&with_third(without_config.port), "refuses CONFIG");
    let as_replica = Ended::of(setup.spawn(&[new[0], new[1], new[2], without_config.port], "--dry-run"));
    assert!(
        as_replica.code == Some(0) && as_replica.stderr.contains("keeps the copied data"),
        "{as_replica:?}"
    );
    ok(&standalone, "SET mine 1");
    ok(&standalone, "SAVE");
    let mut full = Process::vedette(&["--cluster-enabled", "yes"]);
    full.kill();
    std::fs::copy(standalone.path("dump.rdb"), full.path("dump.rdb")).unwrap();
    full.restart();
    setup.assert_unchanged(&with_third(full.port), "is not empty");
    assert_eq!(full.connect().line("DBSIZE"), Reply::Integer(1));

    ok(&setup.old[2], &format!("CLUSTER SETSLOT 5 IMPORTING {}", node_id(&setup.old[0])));
    setup.assert_unchanged(&setup.import(""), "is moving slots 5");
    ok(&setup.old[2], "CLUSTER SETSLOT 5 STABLE");

    let mut sentinel = Wire::connect(setup.sentinel.port);
    assert!(sentinel.line(&format!("SENTINEL MONITOR shop-2 127.0.0.1 {} 1", standalone.port)).is_ok());
    let ended = setup.import("");
    assert!(sentinel.line("SENTINEL REMOVE shop-2").is_ok());
    setup.assert_unchanged(&ended, "a group named 'shop-2' already exists");

    let plan = setup.import("--dry-run --json").json();
    assert_eq!(
        (&plan["shards"][0]["slots"], &plan["pause_ms"]),
        (&LAYOUT[0].into(), &serde_json::Value::Null)
    );

    // Ctrl-C, and then a slot move, while data is being copied.
    allow_replication(&setup.old[2], false);
    let start_copy = || {
        let import = setup.spawn(&new, "");
        eventually("the first shard is copied", || has_field(&setup.new[0], "master_link_status", "up"));
        import
    };
    let import = start_copy();
    kill_process(Pid::from_child(&import), Signal::INT).unwrap();
    setup.assert_unchanged(&Ended::of(import), "interrupted; the import was undone");
    let import = start_copy();
    ok(&setup.old[2], &format!("CLUSTER SETSLOT 5 IMPORTING {}", node_id(&setup.old[0])));
    setup.assert_unchanged(&Ended::of(import), "is moving slots 5");
    ok(&setup.old[2], "CLUSTER SETSLOT 5 STABLE");
    allow_replication(&setup.old[2], true);

    // A failure during the pause, after the promotion: without a cluster secret, the sentinel stores no password.
    for server in &setup.new {
        ok(server, "ACL SETUSER admin on >secret ~* &* +@all");
    }
    let password = setup.dir.path().join("password");
    std::fs::write(&password, "secret").unwrap();
    let ended = setup.import(&format!("--server-user admin --server-password-file {}", password.display()));
    assert!(ended.stderr.contains("pausing writes"), "{ended:?}");
    setup.assert_unchanged(&ended, "requires a cluster secret");

    ok(&setup.old[2], "SAVE");
    let ended = setup.import("--stop-source");
    assert_eq!(ended.code, Some(0), "{ended:?}\n{}", setup.sentinel.log());
    assert!(ended.stdout.contains("is shut down") && ended.stdout.contains("ACL users"), "{ended:?}");
    assert!(setup.old.iter_mut().all(|node| node.wait() == Some(0)));
    let probe = &keys_in(&slots(2), "probe", 1)[0];
    assert_eq!(Client::new(&new).ask(&["GET", probe]).as_str(), Some("1"));

    // A restart ends the import's pause, so the sentinel pauses the node again.
    setup.old[2].restart();
    let is_reported = |status: Status| status.groups[2].summary.contains("has its writes paused");
    eventually("the old master is paused again", || setup.status().is_some_and(is_reported));
}

#[test]
fn source_with_search_indexes_is_refused() {
    if Peer::Redis8.server_program().is_none() {
        return;
    }
    // The search module is not installed, and TIME also replies with two strings.
    let stand_in = ["--rename-command", "TIME", "FT._LIST"];
    let start = |directives: &[&str]| Process::peer(Peer::Redis8, &[directives, &stand_in].concat()).unwrap();
    let setup = Setup::start_with(3, start);
    setup.assert_unchanged(&setup.import(""), "has search indexes (2 in all)");
}

fn import_field_expiry_from(peer: Peer) {
    if peer.server_program().is_none() {
        return;
    }
    let setup = Setup::start_with(3, |directives| Process::peer(peer, directives).unwrap());
    // The slots of `b` and `c` belong to the second master.
    ok(&setup.old[1], "HSETEX b PXAT 4102444800000 FIELDS 1 f v");
    if peer == Peer::Redis8 {
        ok(&setup.old[1], "ARSET c 0 x");
        setup.assert_unchanged(&setup.import(""), "the key 'c' in database 0 on the old master");
        ok(&setup.old[1], "DEL c");
    }
    let ended = setup.import("");
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let expiry = Client::new(&ports(&setup.new)).ask(&["HPEXPIRETIME", "b", "FIELDS", "1", "f"]);
    assert_eq!(expiry, Reply::Array(vec![Reply::Integer(4_102_444_800_000)]));
}

#[test]
fn import_from_redis_8_refuses_arrays_and_keeps_field_expiry() {
    import_field_expiry_from(Peer::Redis8);
}

#[test]
fn import_from_valkey_9_keeps_field_expiry() {
    import_field_expiry_from(Peer::Valkey9);
}
