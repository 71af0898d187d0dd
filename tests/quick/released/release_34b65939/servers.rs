//! The files of a server, and its links to replicas, proxies, sentinels and other shards.

use super::{fixture, fixture_json, fixture_path, fixture_text};
use crate::released::copy_path;
use crate::released::release_6960f0bb::GROUP_ID;
use crate::released::release_6960f0bb::servers::{
    MockServer, ask, ask_with_payload, assert_has_sample_data, parse_resp, read_resp, send, server_file,
    stopped_server,
};
use crate::released::server::{info, to_json};
use crate::support::{Process, Wire, eventually};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io::{BufRead, Write};
use vedette::base::model::cluster::ClusterMap;
use vedette::base::resp::Reply;

/// The script `return 7`.
const SCRIPT: &str = "59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9";
/// The marker in `replication-stream.resp`.
const VERIFICATION: &str = "362862863020435551";

/// The first command obtains the stamp from which the lease of the second one runs.
fn lease(server: &Process, epoch: &str) {
    let (mut wire, mut stamp) = (server.connect(), "0".to_owned());
    for _ in 0..2 {
        let command =
            ["VEDETTE", "LEASE", "orders", epoch, "60000", &stamp, "0", "1", "", "GROUPID", GROUP_ID];
        stamp = to_json(&wire.ask(&command))[0].as_u64().unwrap().to_string();
    }
}

fn attach(server: &Process) -> Wire {
    let mut link = server.connect();
    assert_eq!(link.line("VPROXY ATTACH 1 127.0.0.1:1").error(), None);
    link
}

fn promote(server: &Process) {
    assert_eq!(ask(&mut server.connect(), &format!("VEDETTE PROMOTE orders 8 GROUPID {GROUP_ID}")), "OK");
    lease(server, "8");
}

fn assert_has_data_script_and_session(server: &Process) {
    assert_has_sample_data(&mut server.connect());
    assert_eq!(ask(&mut server.connect(), &format!("EVALSHA {SCRIPT} 0")), 7);
    let mut link = attach(server);
    link.send(&["VPROXY", "RESUME", &"ab".repeat(16), "1", "0", "0"]).unwrap();
    assert_eq!(link.bytes_until(b":1\r\n"), fixture("session-resumed.resp"));
}

/// The recorded subscriber returns with its ticket, and gets the message that followed.
fn assert_has_message_history(server: &Process) {
    let recorded = fixture_text("subscriber.resp");
    let (notice, message) = recorded.split_once("@T ").unwrap().1.split_once("\r\n").unwrap();
    let (position, ticket) = notice.split_once(' ').unwrap();
    let mut link = attach(server);
    link.send(&["VPROXY", "ID", &"cd".repeat(16)]).unwrap();
    link.send(&["VPROXY", "RESUBSCRIBE", ticket, position, "0", "1", "0", "news"]).unwrap();
    let caught_up = message.lines().next().unwrap().replace("@M", "@P") + "\r\n";
    let received = String::from_utf8(link.bytes_until(caught_up.as_bytes())).unwrap();
    assert!(received.contains(message), "{received}");
}

#[test]
fn a_master_restarts_from_its_directory() {
    let mut server = stopped_server();
    copy_path(&fixture_path("appendonlydir"), &server.path("appendonlydir"));
    for extension in ["state", "shared", "position"] {
        copy_path(&fixture_path(&format!("master.{extension}")), &server_file(&server, extension));
    }
    server.restart_with(&["--appendonly", "yes"]);
    // A checksum or a position that does not match would give the server a new replication ID.
    let loaded = info(&server);
    let position = format!(
        "{} aof {} {}",
        loaded["vedette_epoch"], loaded["master_replid"], loaded["master_repl_offset"]
    );
    assert_eq!(fixture_text("master.position").lines().nth(1), Some(position.as_str()));
    assert_eq!(loaded["maxmemory"], "1073741824");
    assert_eq!(ask(&mut server.connect(), "ACL USERS"), json!(["default", "shop"]));
    promote(&server);
    assert_has_data_script_and_session(&server);
    assert_has_message_history(&server);

    let current = info(&server);
    for (field, released) in fixture_text("master.info").lines().filter_map(|line| line.split_once(':')) {
        let value = current.get(field).unwrap_or_else(|| panic!("INFO lacks {field}"));
        if field == "vedette_capabilities" {
            assert!(released.split(',').all(|old| value.split(',').any(|new| new == old)), "{value}");
        }
    }
}

#[test]
fn a_snapshot_restores_its_state_records() {
    let mut server = stopped_server();
    copy_path(&fixture_path("dump.rdb"), &server.path("dump.rdb"));
    copy_path(&fixture_path("master.state"), &server_file(&server, "state"));
    server.restart();
    promote(&server);
    assert_has_data_script_and_session(&server);
}

#[test]
fn a_replica_of_the_released_master_has_its_checksums_and_takes_over_its_clients() {
    let (master, replica) = (MockServer::new(), Process::vedette(&[]));
    let follow = format!("VEDETTE FOLLOW orders 7 127.0.0.1 {} GROUPID {GROUP_ID}", master.port);
    let wire = &mut replica.connect();
    assert_eq!(ask(wire, &follow), "OK");
    let (mut link, recorded) = (master.accept(), fixture("replication-stream.resp"));
    let mut stream = recorded.as_slice();
    for expected in parse_resp(&fixture("replica-handshake.resp")).iter().map(to_json) {
        if expected[0] == "PSYNC" {
            assert_eq!(to_json(&read_resp(&mut link))[1], "vedette-shared");
            link.write_all(b"-ERR Unrecognized REPLCONF option: vedette-shared\r\n").unwrap();
        }
        let (request, mut reply) = (to_json(&read_resp(&mut link)), String::new());
        assert_eq!([&request[0], &request[1]], [&expected[0], &expected[1]]);
        stream.read_line(&mut reply).unwrap();
        link.write_all(reply.as_bytes()).unwrap();
    }
    // A master sends the commands only after the replica has acknowledged the snapshot.
    let first_command = b"*3\r\n$8\r\nREPLCONF";
    let (snapshot, commands) = stream.split_at(memchr::memmem::find(stream, first_command).unwrap());
    link.write_all(snapshot).unwrap();
    eventually("the snapshot is loaded", || info(&replica)["master_link_status"] == "up");
    link.write_all(commands).unwrap();

    eventually("the scan ends", || ask(wire, &format!("VEDETTE VERIFY STATUS {VERIFICATION}"))[0] == 1);
    let reply = wire.line(&format!("VEDETTE VERIFY RESULT {VERIFICATION}"));
    let mut result = to_json(&reply);
    result[3] = json!(hex::encode(Sha256::digest(reply.as_array().unwrap()[3].as_bytes().unwrap())));
    assert_eq!(result, fixture_json::<Value>("verify-result.json"));
    promote(&replica);
    assert_has_data_script_and_session(&replica);
    assert_has_message_history(&replica);
}

#[test]
fn a_proxy_session_gets_the_same_replies_and_notices() {
    let server = Process::vedette(&[]);
    lease(&server, "7");
    let mut link = attach(&server);
    link.send_raw(&fixture("session-requests.resp"));
    assert_eq!(link.bytes_until(b":1\r\n"), fixture("session-replies.resp"));
}

#[test]
fn shared_state_and_restore_commands_get_the_same_replies() {
    let server = Process::vedette(&[]);
    lease(&server, "7");
    let wire = &mut server.connect();
    for line in fixture_text("supervision.jsonl").lines() {
        let (command, expected): (Vec<String>, Value) = serde_json::from_str(line).unwrap();
        if command[2] == "STATUS" {
            let progress = |reply: &Value| {
                let report: Value = serde_json::from_str(reply.as_str().unwrap()).unwrap();
                ["id", "phase", "holds_clients", "keys", "libraries"].map(|key| report[key].clone())
            };
            eventually(line, || progress(&ask(wire, &command.join(" "))) == progress(&expected));
            continue;
        }
        let latin1 = |word: &String| word.chars().map(|character| u8::try_from(character).unwrap()).collect();
        let words: Vec<Vec<u8>> = command.iter().map(latin1).collect();
        send(wire, &words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        assert_eq!(to_json(&wire.next().unwrap()), expected, "{:?}", &command[..3]);
    }
    assert_has_sample_data(wire);
}

#[test]
fn a_merge_is_refused_but_a_file_that_was_staged_for_one_keeps_the_other_keys() {
    let mut server = Process::vedette(&[]);
    lease(&server, "7");
    for command in ["SET kept 1", "SAVE"] {
        assert_eq!(ask(&mut server.connect(), command), "OK");
    }
    server.kill();
    std::fs::write(server_file(&server, "restore-9-merge"), fixture("dump.rdb")).unwrap();
    server.restart();
    let wire = &mut server.connect();
    assert_eq!(ask(wire, &format!("VEDETTE PROMOTE orders 8 GROUPID {GROUP_ID}")), "OK");
    lease(&server, "8");
    assert!(
        wire.line("VEDETTE RESTORE BEGIN 10 MERGE").error().is_some_and(|it| it.starts_with("ERR expected"))
    );
    assert_eq!(ask(wire, &format!("VEDETTE SWITCH orders 8 9 GROUPID {GROUP_ID}")), "OK");
    eventually("the switch", || ask(wire, "VEDETTE RESTORE STATUS").to_string().contains("switched"));
    assert_eq!(ask(wire, &format!("VEDETTE ENDRESTORE orders 8 9 GROUPID {GROUP_ID}")), "OK");
    assert_eq!(ask(wire, "DBSIZE"), 7);
    assert_eq!(ask(wire, "MGET kept {b}string"), json!(["1", "hello"]));
}

#[test]
fn a_shard_accepts_the_slots_of_the_released_one() {
    let (source, target) = (MockServer::new(), Process::vedette(&["--cluster-enabled", "yes"]));
    let mut map = ClusterMap::decode(&fixture("source.slots")).unwrap();
    assert_eq!(map.encode(), fixture("source.slots"));
    for (shard, port) in map.shards.iter_mut().zip([source.port, target.port]) {
        (shard.master.address.port, shard.master.announced.port) = (port, Some(port));
    }
    let wire = &mut target.connect();
    assert_eq!(wire.ask(&["VEDETTE", "LEASE", "b", "3", "60000", "0", "0", "1", ""]).error(), None);
    assert_eq!(ask_with_payload(wire, "VEDETTE MAP b", &map.encode()), "OK");

    let (mut link, requests) = (target.connect(), parse_resp(&fixture("move-requests.resp")));
    for (step, expected) in [(&requests[..1], "OK"), (&requests[1..3], "SYNCED"), (&requests[3..], "SEALED")]
    {
        for request in step {
            send(
                &mut link,
                &request.as_array().unwrap().iter().filter_map(Reply::as_bytes).collect::<Vec<_>>(),
            );
        }
        let mut replies = std::iter::from_fn(|| link.next().as_ref().map(to_json));
        assert_eq!(replies.find(|reply| !reply.to_string().contains("PROGRESS")).unwrap(), expected);
    }
    let moved = map.moves.remove(0).slots;
    map.shards[0].slots = map.shards[0].slots.difference(&moved);
    map.shards[1].slots = map.shards[1].slots.union(&moved);
    (map.version.layout, map.version.revision) = (2, 3);
    assert_eq!(ask_with_payload(wire, "VEDETTE MAP b", &map.encode()), "OK");
    assert_has_sample_data(wire);
    assert_eq!(ask(wire, &format!("EVALSHA {SCRIPT} 0")), 7);
}
