//! State and role files, `VEDETTE` commands, `INFO` fields and replication between supervised servers.

use super::servers::{
    MockServer, ask, assert_has_sample_data, parse_resp, read_resp, server_file, stopped_server,
};
use super::{GROUP_ID, fixture, fixture_text, fixture_with_ports};
use crate::released::server::{info, to_json};
use crate::support::{Process, eventually};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, Write};
use vedette::base::resp::Reply;

fn follow(master_port: u16) -> Process {
    let replica = Process::vedette(&["--appendonly", "yes"]);
    let command = format!("VEDETTE FOLLOW orders 7 127.0.0.1 {master_port} GROUPID {GROUP_ID}");
    assert_eq!(ask(&mut replica.connect(), &command), "OK");
    replica
}

/// The recorded commands, announcing a port that the test owns.
fn handshake(name: &str, port: u16) -> Vec<String> {
    let command = |request: &Reply| {
        let words: Vec<_> = request.as_array().unwrap().iter().filter_map(Reply::as_str).collect();
        match words[..] {
            ["REPLCONF", "listening-port", _] => format!("REPLCONF listening-port {port}"),
            _ => words.join(" "),
        }
    };
    parse_resp(&fixture(name)).iter().map(command).collect()
}

#[test]
fn state_files_restore_the_group_id_and_the_durability() {
    for (role, node, peer_port) in [
        ("master", "01b3db2a-d9a1-4bac-9967-13893e16babd", 3543),
        ("replica", "07b54917-6861-4245-a80c-a3677876863d", 3544),
    ] {
        let (peer, mut server) = (MockServer::new(), stopped_server());
        let state = fixture_with_ports(&format!("{role}.state"), &[(peer_port, peer.port)]);
        fs::write(server_file(&server, "state"), state).unwrap();
        server.restart();
        let info = info(&server);
        let field = |name: &str| info[&format!("vedette_{name}")].as_str();
        assert_eq!(["node", "group", "group_id", "epoch"].map(field), [node, "orders", GROUP_ID, "7"]);
        assert_eq!(["role", "was"].map(field), ["awaiting", role]);
        assert_eq!(field("last_peers"), format!("127.0.0.1:{}", peer.port));
        if role == "master" {
            assert_eq!(field("last_history"), "0a9e3256ec518c2c313ef843b02f4144a56eb111");
            // A synchronous master may hold writes that were never committed.
            server.connect().assert_closed_by("GET key");
        } else {
            // A former replica keeps its clients, but without data it cannot say that a key is missing.
            let reply = server.connect().line("GET key");
            assert!(reply.error().is_some_and(|error| error.starts_with("LOADING ")), "{reply:?}");
        }
    }
}

#[test]
fn role_files_override_the_configured_role() {
    let (peer, mut master, mut replica) = (MockServer::new(), stopped_server(), stopped_server());
    let port = peer.port.to_string();
    fs::write(server_file(&master, "role"), fixture_with_ports("master.role", &[(3541, peer.port)])).unwrap();
    master.restart_with(&["--replicaof", "127.0.0.1", &port]);
    assert_eq!(info(&master)["role"], "master");

    fs::write(server_file(&replica, "role"), fixture_with_ports("replica.role", &[(3544, peer.port)]))
        .unwrap();
    replica.restart();
    let info = info(&replica);
    assert_eq!([&info["role"], &info["master_host"], &info["master_port"]], ["slave", "127.0.0.1", &port]);
}

#[test]
fn vedette_commands_get_the_same_replies() {
    let (peer, server) = (MockServer::new(), Process::vedette(&[]));
    let mut wire = server.connect();
    let transcript = fixture_with_ports("supervision.jsonl", &[(3543, peer.port)]);
    assert_eq!(transcript.lines().count(), 10);
    for line in transcript.lines() {
        let (command, mut expected): (String, Value) = serde_json::from_str(line).unwrap();
        let reply = wire.line(&command);
        if let Some(expected) = expected.as_str() {
            let text = reply
                .error()
                .map_or_else(|| format!("+{}", reply.as_str().unwrap()), |error| format!("-{error}"));
            // Sentinels read the code and the epoch. The explanation may be reworded.
            let words = if expected.starts_with("-STALEEPOCH") { 2 } else { 1 };
            assert!(text.split(' ').take(words).eq(expected.split(' ').take(words)), "{command}: {text}");
            continue;
        }
        // The stamp, the IDs and the offset differ between runs.
        let reply = to_json(&reply);
        if command.starts_with("VEDETTE LEASE") {
            expected[0] = json!(reply[0].as_u64().unwrap());
        } else {
            let info = info(&server);
            expected[0] = json!(info["vedette_node"]);
            expected[1] = json!(info["master_replid"]);
            expected[2] = json!(info["master_repl_offset"].parse::<u64>().unwrap());
        }
        assert_eq!(reply, expected, "{command}");
    }
}

#[test]
fn a_replica_syncs_from_the_released_master() {
    let master = MockServer::new();
    let replica = follow(master.port);
    let mut link = master.accept();
    let recorded = fixture("replication-stream.resp");
    let mut stream = recorded.as_slice();
    for mut expected in parse_resp(&fixture("replica-handshake.resp")).iter().map(to_json) {
        match expected[1].as_str() {
            Some("listening-port") => expected[2] = json!(replica.port.to_string()),
            Some("vedette-group") => expected[4] = json!(info(&replica)["run_id"]),
            // The release ignores capabilities that it does not know.
            Some("capa") => expected.as_array_mut().unwrap().extend(
                ["vedette-restore", "vedette-records", "vedette-reads", "rdb-channel-repl"]
                    .into_iter()
                    .flat_map(|name| [json!("capa"), json!(name)]),
            ),
            Some("?") => {
                assert_eq!(to_json(&read_resp(&mut link))[1], "vedette-shared");
                link.write_all(b"-ERR Unrecognized REPLCONF option: vedette-shared\r\n").unwrap();
            }
            _ => {}
        }
        assert_eq!(to_json(&read_resp(&mut link)), expected);
        let mut reply = String::new();
        stream.read_line(&mut reply).unwrap();
        link.write_all(reply.as_bytes()).unwrap();
    }
    link.write_all(stream).unwrap();
    let fsynced = json!(["REPLCONF", "ACK", "1671", "FACK", "1671"]);
    eventually("the replica has fsynced the stream", || to_json(&read_resp(&mut link)) == fsynced);
    assert_has_sample_data(&mut replica.connect());
}

#[test]
fn a_master_accepts_the_handshake_of_the_released_replica() {
    let (replica, master) = (MockServer::new(), Process::vedette(&["--repl-diskless-sync-delay", "0"]));
    assert_eq!(ask(&mut master.connect(), &format!("VEDETTE PROMOTE orders 7 GROUPID {GROUP_ID}")), "OK");
    let mut link = master.connect();
    let recorded = fixture("replication-stream.resp");
    let mut replies = recorded.as_slice();
    for command in handshake("replica-handshake.resp", replica.port) {
        if command.starts_with("PSYNC") {
            link.send(&command.split(' ').collect::<Vec<_>>()).unwrap();
        } else {
            assert_eq!(link.line(&command), read_resp(&mut replies), "{command}");
        }
    }
    eventually("a full sync starts", || info(&master)["sync_full"] == "1");
}

/// Sentinels of the release read these fields.
#[test]
fn info_keeps_its_fields_and_capabilities() {
    let master = Process::vedette(&["--appendonly", "yes", "--repl-diskless-sync-delay", "0"]);
    let replica = follow(master.port);
    let options = format!("DURABILITY sync-disk ACKS 1 GROUPID {GROUP_ID}");
    let lease = format!("VEDETTE LEASE orders 7 60000 0 1 1 {} {options}", replica.address());
    assert_eq!(ask(&mut master.connect(), &lease)[1], 7);
    eventually("a write is committed", || {
        master.connect().try_ask(&["SET", "key", "value"]).is_some_and(|reply| reply.is_ok())
    });
    for (name, server) in [("master.info", &master), ("replica.info", &replica)] {
        let info = info(server);
        for (field, released) in fixture_text(name).lines().filter_map(|line| line.split_once(':')) {
            let value = info.get(field).unwrap_or_else(|| panic!("{name}: {field} is missing"));
            match field.trim_start_matches("vedette_") {
                "capabilities" => {
                    assert!(released.split(',').all(|old| value.split(',').any(|new| new == old)), "{value}");
                }
                "role" | "group" | "group_id" | "epoch" | "set_version" | "synced" | "durability"
                | "commit_acks" => {
                    assert_eq!(value, released, "{name}: {field}");
                }
                _ => assert_eq!(
                    value.parse::<i64>().is_ok(),
                    released.parse::<i64>().is_ok(),
                    "{name}: {field}"
                ),
            }
        }
    }
}

#[test]
fn a_master_lists_the_released_server_that_awaits_a_role() {
    let (peer, master) = (MockServer::new(), Process::vedette(&[]));
    assert_eq!(ask(&mut master.connect(), &format!("VEDETTE PROMOTE orders 7 GROUPID {GROUP_ID}")), "OK");
    let mut link = master.connect();
    for command in handshake("awaiting-handshake.resp", peer.port) {
        assert_eq!(link.line(&command).error(), None, "{command}");
    }
    let listed = &info(&master)["slave0"];
    assert!(listed.contains(&format!("port={},state=awaiting", peer.port)), "{listed}");
}

#[test]
fn a_stopping_master_asks_for_a_switchover() {
    let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
    let mut sentinel = master.connect();
    assert_eq!(ask(&mut sentinel, &format!("VEDETTE PROMOTE orders 7 GROUPID {GROUP_ID}")), "OK");
    let replica = follow(master.port);
    let options = format!("DOWNAFTER 60000 GROUPID {GROUP_ID}");
    let lease = format!("VEDETTE LEASE orders 7 60000 0 1 1 {} {options}", replica.address());
    assert_eq!(ask(&mut sentinel, &lease)[1], 7);
    eventually("the replica renews the lease", || info(&master)["vedette_vouched_by"] == "replicas");
    let mut operator = master.connect();
    operator.send(&["SHUTDOWN"]).unwrap();
    assert_eq!(
        [sentinel.next().unwrap(), sentinel.next().unwrap()],
        parse_resp(&fixture("pushes.resp"))[..2]
    );
}

#[test]
fn a_master_without_acknowledgements_asks_for_a_lease() {
    let (replica, master) = (MockServer::new(), Process::vedette(&[]));
    let mut sentinel = master.connect();
    let lease = format!("VEDETTE LEASE orders 7 100 0 1 1 127.0.0.1:{} CALL", replica.port);
    sentinel.send(&lease.split(' ').collect::<Vec<_>>()).unwrap();
    let push = std::iter::from_fn(|| sentinel.next()).find(|reply| matches!(reply, Reply::Push(_))).unwrap();
    // The stamp, and whether the lease has expired by then, depend on timing.
    let stable_fields = |push: &Reply| {
        let Reply::Push(fields) = push else { panic!("{push:?}") };
        let [name, Reply::Integer(_), epoch, Reply::Integer(_), version] = &fields[..] else {
            panic!("{push:?}")
        };
        [name, epoch, version].map(to_json)
    };
    assert_eq!(stable_fields(&push), stable_fields(&parse_resp(&fixture("pushes.resp"))[2]));
}
