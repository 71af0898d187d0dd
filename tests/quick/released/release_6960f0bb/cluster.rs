//! The slot map file, the slot move protocol and the cluster bus. Shard `a` moves slots 3300-3301 to `b`.

use super::json::assert_keeps_values;
use super::servers::{
    MockServer, ask, ask_with_payload, assert_has_sample_data, parse_resp, read_resp, send, server_file,
    start_from, stopped_server,
};
use super::{fixture, fixture_text, fixture_with_ports};
use crate::released::server::{info, to_json};
use crate::support::ReadSome;
use crate::support::{DEADLINE, Process, eventually};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use vedette::base::model::cluster::{ClusterMap, ServerReport};
use vedette::base::resp::Reply;

const CLUSTER_MODE: &[&str] = &["--cluster-enabled", "yes"];

fn slot_map(source_port: u16, target_port: u16) -> String {
    fixture_with_ports("target.slots", &[(3549, source_port), (3551, target_port)])
}

fn decoded_map(source_port: u16, target_port: u16) -> ClusterMap {
    ClusterMap::decode(slot_map(source_port, target_port).as_bytes()).unwrap()
}

fn make_master(server: &Process, shard: &str, map: &ClusterMap) {
    let wire = &mut server.connect();
    assert_eq!(to_json(&wire.ask(&["VEDETTE", "LEASE", shard, "3", "60000", "0", "0", "1", ""]))[1], 3);
    assert_eq!(ask_with_payload(wire, &format!("VEDETTE MAP {shard}"), &map.encode()), "OK");
}

fn report(server: &Process) -> Value {
    serde_json::from_str(&info(server)["vedette_cluster"]).unwrap()
}

fn chunk(request: &Reply) -> &[u8] {
    let [command, option, data] = request.as_array().unwrap() else { panic!("{request:?}") };
    assert_eq!([command.as_str(), option.as_str()], [Some("REPLCONF"), Some("vedette-import-data")]);
    data.as_bytes().unwrap()
}

#[test]
fn the_slot_map_file_is_loaded_and_routes_once_confirmed() {
    let (source, mut server) = (MockServer::new(), stopped_server());
    let map = slot_map(source.port, server.port);
    fs::write(server_file(&server, "state"), fixture_with_ports("target.state", &[])).unwrap();
    fs::write(server_file(&server, "slots"), &map).unwrap();
    server.restart_with(CLUSTER_MODE);
    let wire = &mut server.connect();
    assert_eq!(ask(wire, "CLUSTER MYID"), "953c5e18cd8e184dca79b1b3f248c19806c92eca");
    assert_eq!(ask(wire, "VEDETTE GETMAP b"), map);
    assert_eq!(report(&server)["version"], json!({"layout": 1, "revision": 2}));
    assert_eq!(report(&server)["confirmed"], false);
    assert_eq!(ask_with_payload(wire, "VEDETTE MAP b", map.as_bytes()), "OK");
    assert_eq!(wire.line("GET b").error().unwrap(), format!("MOVED 3300 127.0.0.1:{}", source.port));
}

#[test]
fn a_target_imports_the_stream_of_the_released_source() {
    let (source, target) = (MockServer::new(), Process::vedette(CLUSTER_MODE));
    let mut map = decoded_map(source.port, target.port);
    make_master(&target, "b", &map);
    let mut link = target.connect();
    let requests = parse_resp(&fixture("move-requests.resp"));
    // The number of progress replies depends on how the requests arrive.
    let is_milestone = |reply: &Reply| !reply.as_str().is_some_and(|text| text.starts_with("PROGRESS "));
    let mut replies = parse_resp(&fixture("move-replies.resp")).into_iter().filter(is_milestone);
    // A source waits for a reply after its handshake, after BARRIER and after SEAL.
    for step in [&requests[..1], &requests[1..3], &requests[3..]] {
        for request in step {
            let arguments: Vec<_> = request.as_array().unwrap().iter().filter_map(Reply::as_bytes).collect();
            send(&mut link, &arguments);
        }
        let expected = replies.next().unwrap();
        assert_eq!(std::iter::from_fn(|| link.next()).find(is_milestone), Some(expected));
    }

    let moved = map.moves.remove(0).slots;
    map.shards[0].slots = map.shards[0].slots.difference(&moved);
    map.shards[1].slots = map.shards[1].slots.union(&moved);
    (map.version.layout, map.version.revision) = (2, 3);
    assert_eq!(ask_with_payload(&mut target.connect(), "VEDETTE MAP b", &map.encode()), "OK");
    let wire = &mut target.connect();
    assert_has_sample_data(wire);
    assert_eq!(ask(wire, "EVALSHA 59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9 0"), 7);
}

#[test]
fn a_source_sends_the_commands_that_the_released_target_accepted() {
    let (target, source) = (MockServer::new(), start_from("divergent.rdb", "dump.rdb", CLUSTER_MODE));
    source.connect().ask(&["SCRIPT", "LOAD", "return 7"]);
    // A source does not run an attempt that is already in its first map.
    let map = decoded_map(source.port, target.port);
    let mut earlier = map.clone();
    earlier.moves.clear();
    earlier.version.revision = 1;
    make_master(&source, "a", &earlier);
    assert_eq!(ask_with_payload(&mut source.connect(), "VEDETTE MAP a", &map.encode()), "OK");
    let released = parse_resp(&fixture("move-requests.resp"));
    let mut link = target.accept();
    // The last argument is an estimate of the size.
    assert_eq!(read_resp(&mut link).as_array().unwrap()[..5], released[0].as_array().unwrap()[..5]);
    link.write_all(b"+OK\r\n").unwrap();
    let mut sent = Vec::new();
    eventually("the source sends SEAL", || {
        let request = read_resp(&mut link);
        sent.extend(chunk(&request));
        write!(link, "+PROGRESS {}\r\n", sent.len()).unwrap();
        if chunk(&request).ends_with(b"BARRIER\r\n") {
            link.write_all(b"+SYNCED\r\n").unwrap();
        }
        String::from_utf8_lossy(&sent).contains("\r\nSEAL\r\n")
    });
    link.write_all(b"+SEALED\r\n").unwrap();
    eventually("the source reports the seal", || report(&source)["export"]["phase"] == "sealed");

    // Keys are sent in any order, BARRIER may be repeated, and the stream's payload has delivery times.
    let commands = |bytes: &[u8]| {
        let mut commands = std::collections::BTreeSet::new();
        for mut command in parse_resp(bytes).iter().map(to_json) {
            // The released target loads a state record as a script that is only a comment.
            if command[0] == "SCRIPT" && command[2].as_str().unwrap().starts_with("--record ") {
                continue;
            }
            if command[0] == "RESTORE" {
                command[3].take();
            }
            commands.insert(command.to_string());
        }
        commands
    };
    assert_eq!(commands(&sent), commands(&released[1..].iter().map(chunk).collect::<Vec<_>>().concat()));
}

#[test]
fn the_cluster_report_in_info_keeps_its_values() {
    let info = fixture_text("source.info");
    let text = info.lines().find_map(|line| line.strip_prefix("vedette_cluster:")).unwrap();
    let report = ServerReport::decode(text).unwrap();
    assert_keeps_values(
        &serde_json::from_str(&report.encode()).unwrap(),
        &serde_json::from_str(text).unwrap(),
    );
    let export = report.export.unwrap();
    assert_eq!((report.keys, export.attempt, export.keys_sent, export.bytes_sent), (7, 2, 6, 626));
}

#[test]
fn bus_messages_are_delivered_and_sent_unchanged() {
    let (peer, server) = (MockServer::new(), Process::vedette(CLUSTER_MODE));
    // SPUBLISH stays within a shard, so the peer becomes a replica of the only one.
    let mut map = decoded_map(peer.port, server.port);
    let other = map.shards.remove(0);
    map.moves.clear();
    map.shards[0].slots = map.shards[0].slots.union(&other.slots);
    map.shards[0].replicas.push(other.master);
    make_master(&server, "b", &map);

    let (mut subscriber, mut inbound) = (server.connect(), server.connect());
    assert_eq!(ask(&mut subscriber, "SUBSCRIBE news")[2], 1);
    assert_eq!(ask(&mut subscriber, "SSUBSCRIBE a")[2], 1);
    inbound.send_raw(&fixture("bus.resp"));
    assert_eq!(to_json(&inbound.next().unwrap()), "OK");
    assert_eq!(to_json(&subscriber.next().unwrap()), json!(["message", "news", "hello"]));
    assert_eq!(to_json(&subscriber.next().unwrap()), json!(["smessage", "a", "sharded"]));

    assert_eq!(ask(&mut server.connect(), "PUBLISH news hello"), 1);
    assert_eq!(ask(&mut server.connect(), "SPUBLISH a sharded"), 1);
    let released = parse_resp(&fixture("bus.resp"));
    let mut hello = to_json(&released[0]);
    hello[4] = json!(info(&server)["run_id"]);
    let mut outbound = peer.accept();
    assert_eq!(to_json(&read_resp(&mut outbound)), hello);
    outbound.write_all(b"+OK\r\n").unwrap();
    assert_eq!([read_resp(&mut outbound), read_resp(&mut outbound)], released[1..]);
}

#[test]
fn a_master_sends_its_slots_in_the_replication_stream() {
    let source = MockServer::new();
    let master = Process::vedette(&[CLUSTER_MODE, &["--repl-diskless-sync-delay", "0"]].concat());
    make_master(&master, "b", &decoded_map(source.port, master.port));
    let mut link = TcpStream::connect(master.address()).unwrap();
    link.set_read_timeout(Some(DEADLINE)).unwrap();
    link.write_all(b"PSYNC ? -1\r\n").unwrap();
    let record = fixture_text("slots-record.resp");
    let (mut received, mut buffer) = (String::new(), [0; 4096]);
    eventually("the stream has the released record", || {
        let count = link.read_some(&mut buffer).unwrap();
        received += &String::from_utf8_lossy(&buffer[..count]);
        received.contains(&record)
    });
}
