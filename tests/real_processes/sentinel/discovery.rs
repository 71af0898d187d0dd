//! Discovery replies of a sentinel right after startup, without a quorum, and with many groups.

use crate::support::fleet::{Data, Fleet, GROUP, PATIENT_RAFT, field};
use crate::support::{Wire, free_port};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use vedette::base::resp::Reply;

const PATIENCE: Duration = Duration::from_secs(60);

fn flags(list: &Reply) -> Vec<String> {
    let list = list.as_array().unwrap_or_else(|| panic!("not a list: {list:?}"));
    list.iter().map(|map| field(map, "flags").unwrap()).collect()
}

#[test]
fn discovery_waits_for_the_majority_and_flags_what_may_be_out_of_date() {
    let mut fleet = Fleet::start();
    let index = (fleet.leader() + 1) % 3;
    let port = fleet.sentinels[index].port;
    let connect = |fleet: &Fleet| {
        let mut wire = None;
        fleet.wait("the port is open", PATIENCE, || {
            wire = Wire::with_timeout(port, PATIENCE);
            wire.is_some()
        });
        wire.unwrap()
    };

    // On a busy machine, startup may outlast the time for which a request is held, so retry the restart.
    let answered_at_once = (0..5).any(|_| {
        fleet.sentinels[index].kill();
        fleet.sentinels[index].start();
        let mut wire = connect(&fleet);
        wire.try_send_raw(format!("SENTINEL MASTERS\r\nSENTINEL MASTER {GROUP}\r\nPING\r\n").as_bytes())
            .unwrap();
        let (masters, master) = (wire.next().unwrap(), wire.next().unwrap());
        assert_eq!(wire.next().unwrap().as_str(), Some("PONG"), "replies keep their order");
        let fresh = |map: &Reply| field(map, "vedette-fresh").as_deref() == Some("yes");
        masters.as_array().is_some_and(|list| list.len() == 1 && fresh(&list[0])) && fresh(&master)
    });
    assert!(answered_at_once, "{}", fleet.logs());

    fleet.await_ready(2);
    let mut wire = connect(&fleet);
    for other in (0..3).filter(|other| *other != index) {
        fleet.sentinels[other].kill();
    }
    fleet.wait("it names no master", PATIENCE, || fleet.named_by(&fleet.sentinels[index]).is_none());
    assert_eq!(flags(&wire.try_ask(&["SENTINEL", "MASTERS"]).unwrap()), ["s_down,master,disconnected"]);
    let replicas = flags(&wire.try_ask(&["SENTINEL", "REPLICAS", GROUP]).unwrap());
    assert_eq!(replicas.iter().filter(|flags| flags.starts_with("s_down,slave,disconnected")).count(), 2);
    let master = wire.try_ask(&["SENTINEL", "MASTER", GROUP]).unwrap();
    assert!(master.error().is_some_and(|text| text.starts_with("NOQUORUM")), "{master:?}");
}

#[test]
fn requests_to_a_new_fleet_wait_for_its_first_leader() {
    const TOKEN: &str = "a-token-for-the-http-api";
    let mut secret = tempfile::NamedTempFile::new().unwrap();
    secret.write_all(TOKEN.as_bytes()).unwrap();
    let user = format!("http-users: [{{ name: ops, secret-file: {}, may: act }}]\n", secret.path().display());
    let fleet = Fleet::builder().nodes(1).extra(user + PATIENT_RAFT).launch();
    let connect = |index: usize| {
        let mut wire = None;
        fleet.wait("the port is open", PATIENCE, || {
            wire = Wire::with_timeout(fleet.sentinels[index].port, PATIENCE);
            wire.is_some()
        });
        wire.unwrap()
    };
    let mut wires = [0, 1, 2, 0].map(connect);
    let requests = [
        format!("SENTINEL MONITOR other 127.0.0.1 {} 2", free_port()),
        format!("SENTINEL SET {GROUP} parallel-syncs 2"),
        format!("SENTINEL MASTER {GROUP}"),
        format!("SENTINEL SHARED STATUS {GROUP}"),
    ];
    for (wire, request) in wires.iter_mut().zip(&requests) {
        wire.send_raw(format!("{request}\r\n").as_bytes());
    }

    let config = std::fs::read_to_string(fleet.dir.path().join("sentinel-1.yaml")).unwrap();
    let http = config.lines().find_map(|line| line.strip_prefix("http: ")).unwrap();
    fleet.wait("the HTTP port is open", PATIENCE, || TcpStream::connect(http).is_ok());
    let mut stream = TcpStream::connect(http).unwrap();
    let head = format!("POST /api/v1/groups/{GROUP}/pause HTTP/1.0\r\nAuthorization: Bearer {TOKEN}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains(" 200 OK"), "{response}");
    for (wire, request) in wires.iter_mut().zip(&requests) {
        let reply = wire.next().unwrap();
        assert!(reply.error().is_none(), "{request}: {reply:?}");
    }
}

#[test]
fn the_status_has_all_events_in_one_list() {
    let fleet = Fleet::start();
    let mut wire = Wire::connect(fleet.sentinels[0].port);
    let group = fleet.group_status();
    let report = json!({ "epoch": group.epoch, "different": [group.replicas[0].address], "unverified": [] });
    assert_eq!(wire.ask(&["SENTINEL", "VERIFIED", GROUP, &report.to_string()]).as_str(), Some("OK"));
    fleet.wait("the status has the event", PATIENCE, || {
        let reply = Wire::connect(fleet.sentinels[0].port).line("SENTINEL STATUS");
        let status: Value = serde_json::from_str(reply.as_str().unwrap()).unwrap();
        assert_eq!(status.get("newer_events"), None);
        status["events"].as_array().unwrap().iter().any(|event| event["kind"] == "+data-differs")
    });
}

#[test]
fn config_set_takes_settings_of_every_scope_at_once() {
    let fleet = Fleet::start();
    let port = fleet.sentinels[(fleet.leader() + 1) % 3].port;
    let ask = |line: &str| {
        Wire::with_timeout(port, PATIENCE).unwrap().try_ask(&line.split(' ').collect::<Vec<_>>()).unwrap()
    };
    let value = |name: &str| field(&ask(&format!("SENTINEL CONFIG GET {name}")), name).unwrap();
    let values = || ["resolve-hostnames", "sentinel-user", "loglevel"].map(value);

    let before = values();
    let taken = fleet.sentinels[fleet.leader()].port;
    let refused =
        ask(&format!("SENTINEL CONFIG SET resolve-hostnames no loglevel warning announce-port {taken}"));
    assert!(refused.error().is_some_and(|text| text.contains("another sentinel")), "{refused:?}");
    assert_eq!(values(), before, "a refusal changes nothing");

    let reply = ask("SENTINEL CONFIG SET resolve-hostnames no loglevel warning sentinel-user ops");
    assert!(reply.is_ok(), "{reply:?}");
    fleet.wait("every setting has changed", PATIENCE, || values() == ["no", "ops", "warning"]);
}

/// Uses more groups than one event loop iteration reads, and a master that is monitored by host name.
#[test]
fn http_lists_every_group_and_matches_host_name_by_ip() {
    let mut fleet = Fleet::builder().data(Data::Stock).nodes(1).launch();
    let master = fleet.data[0].port;
    let file = fleet.dir.path().join("sentinel-1.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    let http = text.lines().find_map(|line| line.strip_prefix("http: ")).unwrap().to_owned();
    for sentinel in &mut fleet.sentinels {
        sentinel.kill();
    }
    // These groups only have to exist.
    let unused = free_port();
    let port = fleet.sentinels[0].port;
    let mut text = format!(
        "id: 1\nbind: 127.0.0.1\nport: {port}\nhttp: {http}\ndir: {}\npeers: [{{ id: 1, address: '127.0.0.1:{port}' }}]\n\
         masters:\n  - {{ name: named, address: 'localhost:{master}', quorum: 1 }}\n",
        fleet.dir.path().join("alone").display()
    );
    for n in 2..=70 {
        text.push_str(&format!("  - {{ name: g{n}, address: '127.0.0.{n}:{unused}', quorum: 1 }}\n"));
    }
    std::fs::write(&file, text).unwrap();
    fleet.sentinels[0].start();

    let get = |path: &str| {
        let mut stream = TcpStream::connect(&http).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok().map(|_| answer)
    };
    fleet.wait("the master is offered by its IP address", PATIENCE, || {
        get(&format!("/master/named?address=127.0.0.1:{master}")).is_some_and(|text| text.contains(" 200 OK"))
    });
    let other = get(&format!("/master/named?address=127.0.0.2:{master}")).unwrap();
    assert!(other.contains("is not the master") && other.contains("x-vedette-certain: yes"), "{other}");
    fleet.wait("every group is in the status once", PATIENCE, || {
        get("/status.json").is_some_and(|text| text.matches("\"sync_quorum\"").count() == 70)
    });
    let metrics = get("/metrics").unwrap();
    assert_eq!(metrics.lines().filter(|line| line.starts_with("vedette_group_epoch{")).count(), 70);
}
