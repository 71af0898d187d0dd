//! Redirects, held commands and the slot map on a data server, with the test as the sentinel.

use super::mock_sentinel::{MockCluster, await_blocked, moved, report};
use crate::support::{Process, WAIT_FOR_CLIENTS_SCRIPT, Wire, eventually};
use vedette::base::model::GroupId;
use vedette::base::model::cluster::{ClusterMap, ExportPhase, SlotSet, key_slot};
use vedette::base::resp::Reply;

fn slot_of(key: &str) -> SlotSet {
    [key_slot(key.as_bytes())].into_iter().collect()
}

#[track_caller]
fn assert_error(reply: &Reply, start: &str) {
    assert!(reply.error().is_some_and(|text| text.starts_with(start)), "expected {start}, got {reply:?}");
}

fn send(server: &Process, line: &str) -> Wire {
    let mut wire = server.connect();
    wire.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
    wire
}

fn words(reply: Option<Reply>) -> Vec<String> {
    let (Some(Reply::Push(items)) | Some(Reply::Array(items))) = reply else { panic!("{reply:?}") };
    let word = |item: &Reply| match item {
        Reply::Array(keys) => keys[0].as_str().unwrap().to_owned(),
        Reply::Integer(count) => count.to_string(),
        other => other.as_str().unwrap_or("null").to_owned(),
    };
    items.iter().map(word).collect()
}

#[test]
fn masters_and_replicas_redirect_what_they_do_not_serve() {
    let cluster = MockCluster::start(2, 1);
    let (own, foreign) = (cluster.key(0, 0), cluster.key(1, 0));
    let (mut master, mut replica) = (cluster.master(0).connect(), cluster.replica(0, 0).connect());
    assert!(master.line(&format!("SET {own} 1")).is_ok());
    assert_eq!(master.line("WAIT 1 0"), Reply::Integer(1));
    for command in ["GET @", "SET @ 1", "EVAL return 1 @", "SPUBLISH @ m", "SSUBSCRIBE @", "MEMORY USAGE @"] {
        let command = command.replace('@', &foreign);
        assert_eq!(master.line(&command), moved(&foreign, cluster.master(1)), "{command}");
    }
    assert_error(&master.line(&format!("MGET {foreign} {own}")), "CROSSSLOT");
    let script = master.ask(&["EVAL", "return redis.call('GET', ARGV[1])", "0", &foreign]);
    assert_error(&script, "ERR Script attempted to access a non local key");

    let to_master = moved(&own, cluster.master(0));
    assert_eq!(replica.line(&format!("GET {own}")), to_master);
    assert_eq!(replica.line(&format!("SPUBLISH {own} m")), Reply::Integer(0));
    assert!(replica.line("READONLY").is_ok());
    assert_eq!(replica.line(&format!("GET {own}")).as_str(), Some("1"));
    let read = "return redis.call('GET', KEYS[1])";
    assert_eq!(replica.ask(&["EVAL_RO", read, "1", &own]).as_str(), Some("1"));
    assert_eq!(
        replica.ask(&["EVAL", &format!("#!lua flags=no-writes\n{read}"), "1", &own]).as_str(),
        Some("1")
    );
    assert_eq!(replica.ask(&["EVAL", "redis.call('DEL', KEYS[1])", "1", &own]), to_master);
    assert_eq!(replica.line(&format!("SET {own} 2")), to_master);
    assert_eq!(replica.line(&format!("GET {foreign}")), moved(&foreign, cluster.master(1)));
    assert_error(&replica.line("FLUSHALL"), "READONLY");
    assert_error(&replica.line("REPLICAOF NO ONE"), "ERR REPLICAOF not allowed in cluster mode");

    replica.send(&["XREAD", "BLOCK", "0", "STREAMS", &format!("{own}s"), "0"]);
    await_blocked(cluster.replica(0, 0), 1);
    master.line(&format!("XADD {own}s * f v"));
    assert_eq!(replica.next().unwrap().as_array().map(<[Reply]>::len), Some(1));
    for reset in ["READWRITE", "RESET"] {
        replica.line("READONLY");
        replica.line(reset);
        assert_eq!(replica.line(&format!("GET {own}")), to_master, "{reset}");
    }
}

#[test]
fn losing_a_slot_notifies_clients_and_deletes_its_keys() {
    let mut cluster = MockCluster::start(2, 1);
    let (key, kept) = (cluster.key(0, 0), cluster.key(0, 1));
    let [mut queued, mut watcher, mut tracker] = [(); 3].map(|()| cluster.master(0).connect());
    for line in [format!("SET {key} 1"), format!("SET {kept} 1"), "MULTI".into(), format!("INCR {key}")] {
        assert_eq!(queued.line(&line).error(), None);
    }
    for line in [format!("WATCH {key}"), "MULTI".into(), format!("INCR {kept}")] {
        assert_eq!(watcher.line(&line).error(), None);
    }
    for line in ["HELLO 3".into(), "CLIENT TRACKING ON".into(), format!("GET {key}")] {
        assert_eq!(tracker.line(&line).error(), None);
    }
    let mut subscribers: Vec<Wire> =
        cluster.shards[0].iter().map(|server| send(server, &format!("SSUBSCRIBE {key}"))).collect();
    subscribers.iter_mut().for_each(|wire| assert_eq!(words(wire.next()), ["ssubscribe", &key, "1"]));
    let mut popping = send(cluster.master(0), &format!("BLPOP {key}list 0"));
    await_blocked(cluster.master(0), 1);

    cluster.assign_slots(&slot_of(&key), 1);
    cluster.publish();
    assert_eq!(popping.next(), Some(moved(&key, cluster.master(1))));
    assert_eq!(queued.line("EXEC"), moved(&key, cluster.master(1)));
    assert_error(&queued.line("EXEC"), "ERR EXEC without MULTI");
    assert_eq!(watcher.line("EXEC"), Reply::Null);
    assert_eq!(words(tracker.next()), ["invalidate", &key]);
    subscribers.iter_mut().for_each(|wire| assert_eq!(words(wire.next()), ["sunsubscribe", &key, "0"]));
    assert_eq!(queued.line("WAIT 1 0"), Reply::Integer(1));
    for server in &cluster.shards[0] {
        assert_eq!(server.connect().line("DBSIZE"), Reply::Integer(1));
        eventually("the key is deleted", || {
            server.connect().line(&format!("DEBUG OBJECT {key}")).error() == Some("ERR no such key")
        });
    }
}

#[test]
fn a_replica_serves_a_gained_slot_only_after_its_master_has_announced_it() {
    let mut cluster = MockCluster::start(2, 1);
    let key = cluster.key(1, 0);
    let mut master = cluster.master(0).connect();
    assert_eq!(master.line("WAIT 1 0"), Reply::Integer(1));
    cluster.assign_slots(&slot_of(&key), 0);
    assert!(cluster.send_map(0, cluster.replica(0, 0)).is_ok());
    let mut reader = cluster.replica(0, 0).connect();
    reader.line("READONLY");
    assert_eq!(reader.line(&format!("GET {key}")), moved(&key, cluster.master(0)));
    cluster.publish();
    assert_eq!(master.line("WAIT 1 0"), Reply::Integer(1));
    assert_eq!(reader.line(&format!("GET {key}")), Reply::Null);
}

#[test]
fn a_switchover_redirects_clients_without_errors_or_disconnects() {
    let mut cluster = MockCluster::start(1, 1);
    let key = cluster.key(0, 0);
    let (mut idle, mut transaction) = (cluster.master(0).connect(), cluster.master(0).connect());
    assert!(idle.line(&format!("SET {key} 1")).is_ok());
    assert_eq!(idle.line("WAIT 1 0"), Reply::Integer(1));
    transaction.line("MULTI");
    transaction.line(&format!("INCR {key}"));
    let popping = send(cluster.master(0), &format!("BLPOP {key}list 0"));
    let mut waiting = send(cluster.master(0), "WAIT 2 0");
    await_blocked(cluster.master(0), 2);
    assert!(cluster.master(0).connect().line("CLIENT PAUSE 60000 WRITE").is_ok());
    let writer = send(cluster.master(0), &format!("INCR {key}"));
    await_blocked(cluster.master(0), 3);

    cluster.choose_master(0, 0);
    cluster.order(0, cluster.replica(0, 0), "FENCE", "");
    assert_eq!(waiting.next(), Some(Reply::Integer(0)));
    transaction.send(&["EXEC"]);
    let reader = send(cluster.replica(0, 0), &format!("GET {key}"));
    let leaving = send(cluster.replica(0, 0), &format!("GET {key}"));
    await_blocked(cluster.replica(0, 0), 5);
    leaving.close();
    await_blocked(cluster.replica(0, 0), 4);
    cluster.assign_roles(0);
    // The new master serves only by a map that names its epoch.
    let mut early = send(cluster.master(0), &format!("INCR {key}"));
    await_blocked(cluster.master(0), 1);
    cluster.publish();
    assert_eq!(early.next(), Some(Reply::Integer(2)));
    for mut wire in [popping, writer, transaction, reader] {
        assert_eq!(wire.next(), Some(moved(&key, cluster.master(0))));
        assert_eq!(wire.line("PING").as_str(), Some("PONG"));
    }
    assert_eq!(idle.line("WAIT 1 0"), Reply::Integer(0));
    await_blocked(cluster.replica(0, 0), 0);
}

#[test]
fn without_a_successor_clients_get_clusterdown_and_are_disconnected() {
    let mut cluster = MockCluster::start(2, 0);
    let (key, foreign) = (cluster.key(0, 0), cluster.key(1, 0));
    let popping = send(cluster.master(0), &format!("BLPOP {key} 0"));
    await_blocked(cluster.master(0), 1);
    cluster.map.shards[0].epoch += 1;
    cluster.order(0, cluster.master(0), "FENCE", "");
    assert_eq!(
        cluster.master(0).connect().line(&format!("GET {foreign}")),
        moved(&foreign, cluster.master(1))
    );
    for mut wire in [popping, send(cluster.master(0), &format!("SET {key} 1"))] {
        assert_error(&wire.next().unwrap(), "CLUSTERDOWN The cluster is down");
        assert_eq!(wire.rest(), b"");
    }
}

#[test]
fn writes_wait_for_an_expired_lease_beyond_down_after() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut cluster = MockCluster::start_with(1, 0, &["--logfile", log.path().to_str().unwrap()]);
    let key = cluster.key(0, 0);
    // A new epoch discards the lease.
    cluster.map.shards[0].epoch += 1;
    cluster.map.version.revision += 1;
    let lease = ["VEDETTE", "LEASE", "shard-0", "2", "1", "0", "0", "1", "", "DOWNAFTER", "100"];
    assert_eq!(cluster.master(0).connect().ask(&lease).error(), None);
    assert!(cluster.send_map(0, cluster.master(0)).is_ok());
    let mut writer = send(cluster.master(0), &format!("INCR {key}"));
    eventually("the write hold times out", || {
        std::fs::read_to_string(log.path()).unwrap().contains("no write lease for")
    });
    assert_eq!(cluster.master(0).connect().line(&format!("GET {key}")), Reply::Null);
    cluster.try_lease(0).unwrap();
    assert_eq!(writer.next(), Some(Reply::Integer(1)));
}

#[test]
fn a_stored_map_serves_nothing_until_a_sentinel_confirms_one() {
    let mut cluster = MockCluster::start(1, 1);
    let key = cluster.key(0, 0);
    let file = cluster.master(0).path(&format!("vedette-{}.slots", cluster.master(0).port));
    eventually("the map is stored", || file.exists());
    cluster.shards[0][0].kill();
    cluster.shards[0][0].restart();
    let restarted = report(cluster.master(0));
    assert_eq!((restarted.version, restarted.confirmed), (cluster.map.version, false));
    assert_eq!(restarted.announced, cluster.map.shards[0].master.announced);
    let mut reader = send(cluster.master(0), &format!("GET {key}"));
    let mut slots = send(cluster.master(0), "CLUSTER SLOTS");
    await_blocked(cluster.master(0), 2);

    cluster.choose_master(0, 0);
    cluster.publish();
    assert_eq!(reader.next(), Some(moved(&key, cluster.master(0))));
    assert_eq!(slots.next(), Some(cluster.master(0).connect().line("CLUSTER SLOTS")));
}

#[test]
fn the_map_file_follows_the_port_and_survives_damage() {
    let mut cluster = MockCluster::start(1, 0);
    let version = cluster.map.version;
    let server = &mut cluster.shards[0][0];
    let file_of = |server: &Process| server.path(&format!("vedette-{}.slots", server.port));
    assert_eq!(server.terminate(), Some(0));
    server.port = crate::support::free_port();
    server.restart();
    assert_eq!(report(server).version, version);
    server.kill();

    std::fs::write(file_of(server), "vedette-slot-map 2\n").unwrap();
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["server", "--cluster-enabled", "yes", "--port", &server.port.to_string(), "--dir"])
        .arg(server.dir())
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains(".slots") && message.contains("newer"), "{message}");

    std::fs::write(file_of(server), "vedette-slot-map 1\n{").unwrap();
    server.restart();
    assert_eq!(report(server).cluster_id, None);
    assert_error(&server.connect().line("GET k"), "CLUSTERDOWN Hash slot not served");
}

#[test]
fn bad_maps_are_refused_and_release_forgets_the_map() {
    let mut cluster = MockCluster::start(1, 0);
    let good = cluster.map.clone();
    let mut wire = cluster.master(0).connect();
    assert!(wire.line("SET k 1").is_ok());
    let mut offer = |edit: fn(&mut ClusterMap)| {
        cluster.map = good.clone();
        edit(&mut cluster.map);
        cluster.send_map(0, cluster.master(0))
    };
    assert_error(&offer(|map| map.version.revision = 0), "STALEMAP 1 1");
    assert_error(&offer(|map| map.id = GroupId::parse(&"d".repeat(32)).unwrap()), "WRONGCLUSTER");
    assert_error(
        &offer(|map| map.shards[0].slots = SlotSet::range(1, 16_383)),
        "ERR the slot map is invalid",
    );
    assert!(offer(|_| ()).is_ok());
    assert_error(&cluster.send_map(1, cluster.master(0)), "WRONGGROUP");
    assert_error(&cluster.send_map(0, &Process::vedette(&[])), "ERR this server is not in cluster mode");
    assert_eq!(ClusterMap::decode(wire.line("VEDETTE GETMAP shard-0").as_bytes().unwrap()), Ok(good));

    let file = cluster.master(0).path(&format!("vedette-{}.slots", cluster.master(0).port));
    eventually("the map is stored", || file.exists());
    assert!(wire.line("VEDETTE RELEASE shard-0").is_ok());
    assert_eq!(wire.line("VEDETTE GETMAP shard-0"), Reply::Null);
    assert_error(&cluster.send_map(0, cluster.master(0)), "NOGROUP");
    let released = report(cluster.master(0));
    assert_eq!((released.keys, released.key_slots), (1, slot_of("k")));
    eventually("the map file is removed", || !file.exists());
}

#[test]
fn a_removed_shard_redirects_everything_and_keeps_its_keys() {
    let mut cluster = MockCluster::start(2, 0);
    let key = cluster.key(1, 0);
    let mut removed = cluster.master(1).connect();
    assert!(removed.line(&format!("SET {key} 1")).is_ok());
    cluster.assign_slots(&SlotSet::all(), 0);
    cluster.map.shards.pop();
    cluster.publish();
    assert_eq!(removed.line(&format!("GET {key}")), moved(&key, cluster.master(0)));
    assert_eq!(removed.line("DBSIZE"), Reply::Integer(1));
    assert_eq!(removed.line("CLUSTER NODES").as_str().unwrap().matches("myself").count(), 1);
}

#[test]
fn a_map_that_arrives_during_a_script_deletes_keys_after_it() {
    let mut cluster = MockCluster::start_with(2, 0, &["--busy-reply-threshold", "1"]);
    let (key, lost) = (cluster.key(0, 0), cluster.key(0, 1));
    let (mut script, mut probe) = (cluster.master(0).connect(), cluster.master(0).connect());
    assert!(probe.line(&format!("SET {lost} 1")).is_ok());
    script.send(&["EVAL", WAIT_FOR_CLIENTS_SCRIPT, "1", &key, "30"]);
    eventually("the script is busy", || probe.line("PING").error().is_some());
    cluster.assign_slots(&slot_of(&lost), 1);
    assert!(cluster.send_map(0, cluster.master(0)).is_ok());
    assert_eq!(probe.line(&format!("GET {lost}")), moved(&lost, cluster.master(1)));
    let _clients: Vec<Wire> = (0..30).map(|_| cluster.master(0).connect()).collect();
    assert_eq!(script.next().unwrap().as_str(), Some("over"));
    assert!(cluster.send_map(1, cluster.master(1)).is_ok());
    eventually("the key is deleted", || {
        probe.line(&format!("DEBUG OBJECT {lost}")).error() == Some("ERR no such key")
    });
}

#[test]
fn a_stopping_master_waits_for_the_map_that_redirects_its_held_clients() {
    let mut cluster = MockCluster::start(1, 1);
    let key = cluster.key(0, 0);
    let mut sentinel = cluster.master(0).connect();
    assert!(cluster.master(0).connect().line(&format!("SET {key} 1")).is_ok());
    assert_eq!(sentinel.line("WAIT 1 0"), Reply::Integer(1));
    // This makes the connection a sentinel's, which is asked for the switchover.
    assert_eq!(sentinel.line("VEDETTE LEASE shard-0 1 60000 0 0 0 127.0.0.1:1 DOWNAFTER 1000").error(), None);
    let _shutdown = send(cluster.master(0), "SHUTDOWN NOSAVE");
    while !words(sentinel.next()).contains(&"vedette-switchover-wanted".to_owned()) {}
    cluster.choose_master(0, 0);
    cluster.order(0, cluster.replica(0, 0), "FENCE", "");
    let mut writer = send(cluster.replica(0, 0), &format!("INCR {key}"));
    // The client that sent SHUTDOWN counts too.
    await_blocked(cluster.replica(0, 0), 2);
    cluster.assign_roles(0);
    assert!(writer.is_silent_for(std::time::Duration::from_millis(300)));
    cluster.map.version.revision += 1;
    assert!(cluster.send_map(0, cluster.replica(0, 0)).is_ok());
    assert_eq!(writer.next(), Some(moved(&key, cluster.master(0))));
    assert_eq!(cluster.shards[0][1].wait(), Some(0));
}

#[test]
fn transactions_and_scripts_cannot_bypass_a_frozen_slot() {
    let mut cluster = MockCluster::start(2, 0);
    let (frozen, other) = (cluster.key(0, 0), cluster.key(0, 1));
    let [mut watcher, mut flusher, mut wire] = [(); 3].map(|()| cluster.master(0).connect());
    for line in [format!("WATCH {frozen}"), "MULTI".into(), format!("INCR {other}")] {
        assert_eq!(watcher.line(&line).error(), None);
    }
    let mut popping = send(cluster.master(0), &format!("BLPOP {frozen} 0"));
    await_blocked(cluster.master(0), 1);
    cluster.add_attempt(slot_of(&frozen), 0, 1, 0);
    cluster.publish();
    eventually("the move is sealed", || {
        report(cluster.master(0)).export.is_some_and(|export| export.phase == ExportPhase::Sealed)
    });
    assert!(wire.line(&format!("SET {other} 1")).is_ok());
    let script = wire.ask(&["EVAL", "redis.call('RPUSH', ARGV[1], 1)", "0", &frozen]);
    assert_error(&script, "ERR Script attempted to access a non local key");
    assert_error(
        &wire.ask(&["EVAL", "redis.call('FLUSHALL')", "0"]),
        "ERR Script attempted to delete all keys",
    );
    flusher.line("MULTI");
    flusher.line("FLUSHALL");
    flusher.send(&["EXEC"]);
    watcher.send(&["EXEC"]);
    wire.send(&["RPUSH", &frozen, "job"]);
    await_blocked(cluster.master(0), 4);

    cluster.map.moves.clear();
    cluster.publish();
    assert_eq!(words(popping.next()), [&frozen, "job"]);
    assert_eq!(wire.next(), Some(Reply::Integer(1)));
    assert_eq!(words(flusher.next()), ["OK"]);
    assert_eq!(watcher.next().unwrap().error(), None);
}
