//! The replies of a server in cluster mode: compared with a one-node Redis cluster, and for several shards.

use super::mock_sentinel::{MockCluster, node};
use crate::support::{Authority, Process, eventually, free_port, redis_cli};
use vedette::base::model::cluster::{SlotSet, key_slot};
use vedette::base::resp::Reply;

/// Arguments are separated by spaces, or by `|` if the line has one.
#[rustfmt::skip]
const COMPARED: &[&str] = &[
    "SET {a}1 x", "MSET {a}2 y {a}3 z", "MGET {a}1 {a}2", "MGET a b", "DEL a b", "RENAME a b", "RPUSH l 2 1",
    "ZUNIONSTORE a 1 b", "XREAD STREAMS a b 0 0", "BLPOP a b 1", "SORT l STORE b", "SSUBSCRIBE a b", "WATCH a b",
    "SPUBLISH a m", "PUBLISH a m", "SELECT 0", "SELECT 1", "SELECT x", "MOVE a 0", "SWAPDB 0 0",
    "COPY {a}1 {a}4 DB 0", "COPY {a}1 {a}5 DB 1", "SORT l", "SORT l BY nosort", "SORT l BY w*", "SORT_RO l GET *",
    "SORT l LIMIT 0 1 GET k*", "REPLICAOF NO ONE", "FAILOVER", "ASKING", "READONLY", "READWRITE",
    "CONFIG GET cluster-enabled", "CONFIG SET cluster-enabled no", "CONFIG SET cluster-preferred-endpoint-type x",
    "INFO cluster", "DBSIZE",
    "MULTI", "SET a 1", "SET b 1", "EXEC", "EXEC", "MULTI", "MGET a b", "EXEC",
    "MULTI", "SELECT 1", "INCR a", "EXEC", "WATCH b", "MULTI", "INCR a", "EXEC",
    "EVAL|return 1|2|a|b",
    "EVAL|redis.call('GET', 'a') return redis.call('GET', 'b')|0",
    "EVAL|return redis.call('MGET', 'a', 'b')|0",
    "EVAL|return redis.call('SELECT', 1)|0",
    "EVAL|#!lua\nreturn redis.call('GET', 'b')|1|a",
    "EVAL|#!lua\nredis.call('GET', 'a') return redis.call('GET', 'b')|0",
    "EVAL|#!lua flags=allow-cross-slot-keys\nreturn redis.call('GET', 'b')|1|a",
    "EVAL|#!lua flags=no-cluster\nreturn 1|0",
    "FUNCTION|LOAD|REPLACE|#!lua name=l\nredis.register_function('f', function() return redis.call('GET', 'b') end)",
    "FCALL f 1 a", "FCALL f 1 b",
    "CLUSTER KEYSLOT x{a}y", "CLUSTER COUNTKEYSINSLOT 15495", "CLUSTER COUNTKEYSINSLOT 16384",
    "CLUSTER COUNTKEYSINSLOT x", "CLUSTER GETKEYSINSLOT 11562 9", "CLUSTER GETKEYSINSLOT 1 -1",
    "CLUSTER GETKEYSINSLOT -1 1", "CLUSTER REPLICAS x", "CLUSTER REPLICAS ID", "CLUSTER COUNT-FAILURE-REPORTS ID",
    "CLUSTER COUNT-FAILURE-REPORTS x", "CLUSTER LINKS", "CLUSTER SAVECONFIG", "CLUSTER MYID", "CLUSTER NOTHING",
    "CLUSTER INFO", "CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS",
];

/// The reply as text, with the server's ID and port replaced, and without its replication offset.
fn normalize(reply: &Reply, id: &str, port: u16) -> String {
    let list = |items: Vec<&Reply>| {
        let mut texts: Vec<String> = items.iter().map(|item| normalize(item, id, port)).collect();
        if let Some(at) = texts.iter().position(|text| text.ends_with("replication-offset")) {
            texts.remove(at + 1);
        }
        texts.join(", ")
    };
    let text = match reply {
        Reply::Array(items) => format!("[{}]", list(items.iter().collect())),
        Reply::Map(pairs) => format!("{{{}}}", list(pairs.iter().flat_map(|(k, v)| [k, v]).collect())),
        Reply::Bulk(bytes) => format!("${}", String::from_utf8_lossy(bytes)),
        other => format!("{other:?}"),
    };
    text.replace(id, "ID").replace(&port.to_string(), "PORT")
}

/// Removes the fields of `INFO cluster` and `CLUSTER INFO` that only Vedette has.
fn without_added_fields(reply: Reply) -> Reply {
    const ADDED: [&str; 4] =
        ["cluster_exports_", "cluster_imports_", "cluster_move_", "cluster_stats_messages_dropped:"];
    let strip = |bytes: &[u8]| -> Vec<u8> {
        let lines = bytes.split_inclusive(|&byte| byte == b'\n');
        lines
            .filter(|line| !ADDED.iter().any(|prefix| line.starts_with(prefix.as_bytes())))
            .flatten()
            .copied()
            .collect()
    };
    match reply {
        Reply::Bulk(bytes) => Reply::Bulk(strip(&bytes)),
        Reply::Text(text) => Reply::Text(String::from_utf8(strip(text.as_bytes())).unwrap()),
        other => other,
    }
}

#[test]
fn replies_match_a_redis_cluster_of_one_node() {
    let announce = ["--cluster-announce-ip", "127.0.0.1", "--cluster-announce-bus-port", "777"];
    let bus_port = free_port().to_string();
    let redis =
        Process::redis(&[&announce[..], &["--cluster-enabled", "yes", "--cluster-port", &bus_port]].concat());
    let mut setup = redis.connect();
    let unassigned = Process::vedette(&["--cluster-enabled", "yes"]);
    for line in ["GET a", "CLUSTER SLOTS"] {
        assert_eq!(unassigned.connect().line(line), setup.line(line), "{line}");
    }
    assert!(setup.line("CLUSTER ADDSLOTSRANGE 0 16383").is_ok());
    assert!(setup.line("CLUSTER SET-CONFIG-EPOCH 1").is_ok());
    let cluster = MockCluster::start_with(1, 0, &announce);
    eventually("Redis serves", || setup.line("GET a") == Reply::Null);

    let mut differences = Vec::new();
    for hello in ["HELLO 2", "HELLO 3"] {
        let [ours, theirs] = [cluster.master(0), &redis].map(|server| {
            let mut wire = server.connect();
            let id = wire.line("CLUSTER MYID").as_str().unwrap().to_owned();
            assert!(normalize(&wire.line(hello), &id, server.port).contains("$mode, $cluster"));
            assert!(wire.line("INFO server").as_str().unwrap().contains("redis_mode:cluster"));
            let ask = |line: &&str| {
                let args = line.split(if line.contains('|') { '|' } else { ' ' });
                let args: Vec<&str> = args.map(|arg| if arg == "ID" { &id } else { arg }).collect();
                normalize(&without_added_fields(wire.ask(&args)), &id, server.port)
            };
            COMPARED.iter().map(ask).collect::<Vec<_>>()
        });
        for (line, (ours, theirs)) in COMPARED.iter().zip(ours.iter().zip(&theirs)) {
            if ours != theirs {
                differences.push(format!("{hello}, {line}:\n  ours:  {ours}\n  Redis: {theirs}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn all_servers_describe_the_same_cluster() {
    let mut cluster = MockCluster::start(2, 1);
    cluster.assign_slots(&SlotSet::range(16_383, 16_383), 0);
    cluster.publish();
    let slots = cluster.master(0).connect().line("CLUSTER SLOTS");
    let bounds = |range: &Reply| [0, 1].map(|at| range.as_array().unwrap()[at].as_integer().unwrap());
    let ranges: Vec<_> = slots.as_array().unwrap().iter().map(bounds).collect();
    assert_eq!(ranges, [[0, 8191], [8192, 16_382], [16_383, 16_383]]);
    for server in cluster.shards.iter().flatten() {
        assert_eq!(server.connect().line("CLUSTER SLOTS"), slots);
    }
    let check =
        redis_cli(cluster.master(0).port, &[], &["--cluster", "check", &cluster.replica(1, 0).address()]);
    assert!(check.contains("All nodes agree") && check.contains("All 16384 slots covered"), "{check}");
    let shard_id = |server: &Process| server.connect().line("CLUSTER MYSHARDID");
    assert_eq!(shard_id(cluster.master(0)), shard_id(cluster.replica(0, 0)));
    assert_ne!(shard_id(cluster.master(0)), shard_id(cluster.master(1)));

    cluster.map.shards[1].master.failed = true;
    cluster.map.shards[1].replicas[0].failed = true;
    cluster.publish();
    let mut wire = cluster.replica(0, 0).connect();
    let slots = wire.line("CLUSTER SLOTS");
    let sizes: Vec<_> =
        slots.as_array().unwrap().iter().map(|range| range.as_array().unwrap().len()).collect();
    assert_eq!(sizes, [4, 3, 4], "a failed master stays and a failed replica does not");
    let info = wire.line("CLUSTER INFO");
    for field in
        ["cluster_state:ok", "cluster_slots_fail:8191", "cluster_known_nodes:4", "cluster_my_epoch:3"]
    {
        assert!(info.as_str().unwrap().contains(field), "{field}: {info:?}");
    }
    let [master, replica] = [0, 1].map(|at| node(&cluster.shards[0][at]).announced.id);
    let lines = wire.line(&format!("CLUSTER REPLICAS {master}"));
    let line = lines.as_array().unwrap()[0].as_str().unwrap();
    assert!(
        line.starts_with(&replica) && line.contains(&format!("myself,slave {master} 0 0 3 connected")),
        "{line}"
    );
    assert_eq!(
        wire.line(&format!("CLUSTER SLAVES {replica}")).error(),
        Some("ERR The specified node is not a master")
    );
    for change in ["MEET 127.0.0.1 1", "FORGET x", "REPLICATE x", "RESET", "ADDSLOTS 1", "DELSLOTSRANGE 1 2"]
        .into_iter()
        .chain(["FLUSHSLOTS", "SETSLOT 1 STABLE", "BUMPEPOCH", "SET-CONFIG-EPOCH 1", "FAILOVER FORCE"])
    {
        let reply = wire.line(&format!("CLUSTER {change}"));
        assert!(reply.error().is_some_and(|text| text.contains("`vedette ")), "{change}: {reply:?}");
    }
}

#[test]
fn redirects_use_the_announced_endpoint_and_the_port_of_the_clients_transport() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let (pair, tls_port) = (authority.issue("server"), free_port());
    let mut cluster = MockCluster::start(2, 0);
    let key = cluster.key(1, 0);
    let slot = key_slot(key.as_bytes());
    let announce = "CONFIG SET cluster-announce-ip ::1 cluster-announce-hostname db.example \
                    cluster-announce-port 7000 cluster-announce-tls-port 7001";
    assert!(cluster.master(1).connect().line(announce).is_ok());
    cluster.map.shards[1].master = node(cluster.master(1));
    cluster.publish();

    let mut wire = cluster.master(0).connect();
    assert!(wire.ask(&["CONFIG", "SET", "cluster-announce-ip", "a,b"]).error().is_some());
    for (kind, endpoint, listed) in [
        ("hostname", "db.example", "[$db.example, Integer(7000), $ID, [$ip, $::1]]"),
        ("unknown-endpoint", "", "[Null, Integer(7000), $ID, [$ip, $::1, $hostname, $db.example]]"),
        ("ip", "::1", "[$::1, Integer(7000), $ID, [$hostname, $db.example]]"),
    ] {
        assert!(wire.line(&format!("CONFIG SET cluster-preferred-endpoint-type {kind}")).is_ok());
        assert_eq!(wire.line(&format!("GET {key}")), Reply::Error(format!("MOVED {slot} {endpoint}:7000")));
        let id = &cluster.map.shards[1].master.announced.id;
        let slots = normalize(&wire.line("CLUSTER SLOTS"), id, tls_port);
        assert!(slots.contains(listed), "{slots}");
    }

    let directives = authority.directives(&pair, tls_port);
    let tls = directives.chunks(2).filter(|pair| pair[0].starts_with("--tls"));
    let tls = tls.flat_map(|pair| [&pair[0][2..], &pair[1][..]]);
    let reply = wire.ask(&["CONFIG", "SET"].into_iter().chain(tls).collect::<Vec<_>>());
    assert!(reply.is_ok(), "{reply:?}");
    let redirect = redis_cli(tls_port, &authority.cli(Some(&pair)), &["GET", &key]);
    assert!(redirect.contains(&format!("MOVED {slot} ::1:7001")), "{redirect}");
    assert_eq!(node(cluster.master(0)).announced.tls_port, Some(tls_port));
}

#[test]
fn slot_stats_count_keys_and_requests_of_own_slots() {
    let cluster = MockCluster::start(2, 0);
    let (key, foreign_key) = (cluster.key(0, 0), cluster.key(1, 0));
    let (slot, foreign_slot) = (key_slot(key.as_bytes()), key_slot(foreign_key.as_bytes()));
    let mut wire = cluster.master(0).connect();
    assert!(wire.ask(&["SET", &key, "v"]).is_ok());
    let row = |metrics: &[(&str, i64)]| {
        let fields =
            metrics.iter().flat_map(|(name, value)| [Reply::Bulk((*name).into()), Reply::Integer(*value)]);
        Reply::Array(vec![Reply::Array(vec![Reply::Integer(slot.into()), Reply::Array(fields.collect())])])
    };
    assert_eq!(wire.line("CLUSTER SLOT-STATS ORDERBY key-count LIMIT 1"), row(&[("key-count", 1)]));
    let foreign = wire.line(&format!("CLUSTER SLOT-STATS SLOTSRANGE {foreign_slot} {foreign_slot}"));
    assert_eq!(foreign, Reply::Array(Vec::new()));
    for invalid in
        ["ORDERBY cpu-usec", "ORDERBY key-count LIMIT 0", "ORDERBY key-count ASC DESC", "SLOTSRANGE 2 1"]
    {
        assert!(wire.line(&format!("CLUSTER SLOT-STATS {invalid}")).error().is_some(), "{invalid}");
    }
    assert!(wire.line("CONFIG SET cluster-slot-stats-enabled net").is_ok());
    let request = format!("GET {key}\r\n");
    wire.send_raw(request.as_bytes());
    wire.next();
    let expected =
        row(&[("key-count", 1), ("network-bytes-in", request.len() as i64), ("network-bytes-out", 7)]);
    assert_eq!(wire.line(&format!("CLUSTER SLOT-STATS SLOTSRANGE {slot} {slot}")), expected);
}

#[test]
fn safe_shutdown_keeps_a_master_with_slots_running() {
    let cluster = MockCluster::start(1, 1);
    let mut wire = cluster.master(0).connect();
    assert_eq!(wire.line("SHUTDOWN SAFE NOW").error(), Some("ERR Errors trying to SHUTDOWN. Check logs."));
    assert!(wire.ask(&["SET", &cluster.key(0, 0), "v"]).is_ok());
    assert_eq!(cluster.replica(0, 0).connect().try_ask(&["SHUTDOWN", "SAFE", "NOSAVE"]), None);
    assert_eq!(wire.try_ask(&["SHUTDOWN", "SAFE", "NOW", "FORCE", "NOSAVE"]), None);
}

#[test]
fn no_failover_gives_a_replica_priority_0() {
    let cluster = MockCluster::start_with(1, 1, &["--cluster-slave-no-failover", "yes"]);
    let replica = &cluster.shards[0][1];
    let priority = || super::moves::info_field(replica, "slave_priority");
    assert_eq!(priority(), 0);
    assert!(replica.connect().line("CONFIG SET cluster-replica-no-failover no").is_ok());
    assert_eq!(priority(), 100);
}
