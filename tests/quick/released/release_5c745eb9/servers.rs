//! The files of a server, and its links to sentinels and proxies.

use super::{fixture, fixture_path, fixture_text};
use crate::released::copy_path;
use crate::released::release_6960f0bb::json::assert_keeps_values;
use crate::released::release_6960f0bb::servers::{ask, assert_has_sample_data, server_file, stopped_server};
use crate::released::server::{info, to_json};
use crate::support::Process;
use serde_json::{Value, json};

const GROUP_ID: &str = "67387af23548549153e24e634cf332bb";
/// The process that wrote the files.
const RUN_ID: &str = "a058a19f8ba434bc296eecdf7bfe13c916fb1e61";

/// The first command obtains the stamp from which the lease of the second one runs.
fn lease(server: &Process, epoch: &str) {
    let (mut wire, mut stamp) = (server.connect(), "0".to_owned());
    for _ in 0..2 {
        let command =
            ["VEDETTE", "LEASE", "orders", epoch, "60000", &stamp, "0", "1", "", "GROUPID", GROUP_ID];
        stamp = to_json(&wire.ask(&command))[0].as_u64().unwrap().to_string();
    }
}

fn assert_has_shared_state(server: &Process) {
    assert_eq!(info(server)["maxmemory"], "1073741824");
    assert_eq!(ask(&mut server.connect(), "ACL USERS"), json!(["default", "shop"]));
    assert_eq!(ask(&mut server.connect(), "AUTH shop secret"), "OK");
}

#[test]
fn a_master_restarts_from_its_directory_with_the_proofs_of_its_last_process() {
    let mut server = stopped_server();
    for name in ["appendonlydir", "appendonlydir.appendonly.aof.writer", "dump.rdb"] {
        copy_path(&fixture_path(name), &server.path(name));
    }
    for extension in ["state", "shared", "position", "saved"] {
        copy_path(&fixture_path(&format!("master.{extension}")), &server_file(&server, extension));
    }
    server.restart_with(&["--appendonly", "yes"]);
    let loaded = info(&server);
    let position = format!(
        "{} aof {} {}",
        loaded["vedette_epoch"], loaded["master_replid"], loaded["master_repl_offset"]
    );
    assert_eq!(fixture_text("master.position").lines().nth(1), Some(position.as_str()));
    assert_eq!([&loaded["vedette_saved_by"], &loaded["vedette_log_written_by"]], [RUN_ID; 2]);
    assert_has_shared_state(&server);

    assert_eq!(ask(&mut server.connect(), &format!("VEDETTE PROMOTE orders 25 GROUPID {GROUP_ID}")), "OK");
    lease(&server, "25");
    assert_has_sample_data(&mut server.connect());
}

#[test]
fn updates_of_the_shared_state_get_the_same_replies() {
    let server = Process::vedette(&[]);
    lease(&server, "7");
    let wire = &mut server.connect();
    for line in fixture_text("supervision.jsonl").lines() {
        let (command, expected): (Vec<String>, Value) = serde_json::from_str(line).unwrap();
        let words = Vec::from_iter(command.iter().map(String::as_str));
        assert_eq!(to_json(&wire.ask(&words)), expected, "{line}");
    }
    assert_has_shared_state(&server);

    let (released, current) = (fixture_text("master.info"), info(&server));
    let field =
        |name: &str| released.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap();
    let report = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let mut kept = report(field("vedette_shared"));
    // The last release reads its absence as an unknown digest.
    kept.as_object_mut().unwrap().remove("users_digest");
    assert_keeps_values(&report(&current["vedette_shared"]), &kept);
    let capabilities = Vec::from_iter(current["vedette_capabilities"].split(','));
    assert!(
        field("vedette_capabilities").split(',').all(|it| capabilities.contains(&it)),
        "{capabilities:?}"
    );
}

#[test]
fn a_proxy_continues_a_session_on_another_link() {
    let server = Process::vedette(&[]);
    lease(&server, "7");
    let mut first = server.connect();
    first.send_raw(&fixture("session-open.resp"));
    first.bytes_until(b"@W\r\n+OK\r\n");

    let mut second = server.connect();
    second.send_raw(&fixture("session-rejoin.resp"));
    let current = String::from_utf8(second.bytes_until(b":2\r\n")).unwrap();
    // The recorded group was synchronous.
    let released = fixture_text("session-rejoined.resp").replace(" sync\r\n", " async\r\n");
    let [(attached, replies), (released_attached, released_replies)] =
        [&current, &released].map(|text| text.split_once("\r\n").unwrap());
    assert_eq!(replies, released_replies);
    for field in released_attached.split(' ').filter(|field| !field.starts_with("id=")) {
        assert!(attached.split(' ').any(|it| it == field), "{attached} lacks {field}");
    }
}
