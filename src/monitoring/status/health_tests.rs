//! Table tests of the health responses.

use super::*;
use crate::base::model::status::PUBLISHED;
use crate::monitoring::status::{aged, sample};

fn code(answer: &Answer) -> u16 {
    assert!(answer.body["text"].as_str().is_some_and(|text| text.ends_with('.')), "a sentence: {answer:?}");
    assert_eq!(answer.body["ok"], answer.code == 200);
    answer.code
}

fn ask(status: &Status, path: &str) -> u16 {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let (kind, group) = path[1..].split_once('/').unwrap();
    let field = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let question = Question { group, address: field("address"), lag: field("lag") };
    code(&if kind == "master" { master(status, &question) } else { replica(status, &question) })
}

/// Each row gives the status code when healthy, without quorum contact in safe mode, and with the master down
/// and both replica links broken.
#[test]
fn status_codes_by_fleet_state() {
    let healthy = sample::healthy();
    let mut lost = sample::healthy();
    lost.fresh = false;
    let mut dead = sample::failing_over();
    dead.groups.swap(0, 1);
    dead.groups[0].name = "mymaster".into();
    dead.groups[0].master.address = healthy.groups[0].master.address.clone();
    dead.groups[0].replicas[0].address = healthy.groups[0].replicas[0].address.clone();
    let table = [
        ("/master/mymaster", 200, 503, 200),
        ("/master/mymaster?address=10.0.0.1:6379", 200, 503, 503),
        ("/master/mymaster?address=10.0.0.2:6379", 503, 503, 503),
        ("/master/mymaster?address=10.9.9.9:6379", 503, 503, 503),
        ("/master/mymaster?address=nonsense", 400, 400, 400),
        ("/replica/mymaster", 200, 503, 503),
        ("/replica/mymaster?address=10.0.0.2:6379", 200, 503, 503),
        ("/replica/mymaster?address=10.0.0.1:6379", 503, 503, 503),
        ("/replica/mymaster?address=10.9.9.9:6379", 503, 503, 503),
        ("/replica/mymaster?lag=lots", 400, 503, 400),
        ("/master/unknown", 404, 503, 404),
        ("/replica/unknown", 404, 503, 404),
    ];
    for (path, when_healthy, when_lost, when_dead) in table {
        let codes = (ask(&healthy, path), ask(&lost, path), ask(&dead, path));
        assert_eq!(codes, (when_healthy, when_lost, when_dead), "{path}");
    }
}

/// A restarted master that is waiting for its role replies READONLY, so it must not get clients.
#[test]
fn a_master_that_refuses_writes_gets_no_clients() {
    let at_master = |status: &Status| ask(status, "/master/mymaster?address=10.0.0.1:6379");
    for (broken, code) in [
        ((|group: &mut GroupStatus| group.master.role = "slave".into()) as fn(&mut GroupStatus), 503),
        (|group| group.lease_lost = true, 503),
        // This sentinel has no observation yet, or one from before the promotion, so the committed state
        // decides.
        (|group| group.master.role = "unknown".into(), 200),
        (
            |group| {
                group.master.role = "slave".into();
                group.failover = sample::failing_over().groups[1].failover.clone();
                group.failover.as_mut().unwrap().phase = PUBLISHED.into();
            },
            200,
        ),
    ] {
        let mut status = sample::healthy();
        broken(&mut status.groups[0]);
        assert_eq!(at_master(&status), code, "{:?}", status.groups[0].why_not_served());
        assert_eq!(ask(&status, "/master/mymaster"), 200, "the designated master is still known");
    }
}

#[test]
fn available_mode_answers_from_committed_state_and_marks_it_stale() {
    let mut status = sample::healthy();
    status.fresh = false;
    status.groups[0].mode = "available".into();
    let question = Question { group: "mymaster", address: Some("10.0.0.1:6379"), lag: None };
    let answer = master(&status, &question);
    assert_eq!((code(&answer), &answer.body["fresh"]), (200, &Value::Bool(false)));
    assert_eq!(answer.body["address"], "10.0.0.1:6379");
}

#[test]
fn a_replica_is_offered_only_within_the_lag_asked_for() {
    let mut status = sample::healthy();
    let at =
        |status: &Status, lag| ask(status, &format!("/replica/mymaster?address=10.0.0.2:6379&lag={lag}"));
    status.groups[0].replicas[0].lag_bytes = Some(1025);
    assert_eq!(at(&status, "1k"), 503);
    assert_eq!(at(&status, "1025"), 200);
    assert_eq!(at(&status, "1MB"), 200);
    status.groups[0].replicas[0].lag_bytes = None;
    assert_eq!(at(&status, "1gb"), 503, "an unknown lag is not within the limit");
    assert_eq!(ask(&status, "/replica/mymaster?address=10.0.0.2:6379"), 200, "no limit was given");
    for broken in [
        |replica: &mut InstanceStatus| replica.sdown = true,
        |replica: &mut InstanceStatus| replica.reachable = false,
        |replica: &mut InstanceStatus| replica.link_up = Some(false),
        |replica: &mut InstanceStatus| replica.link_up = None,
        |replica: &mut InstanceStatus| replica.role = "master".into(),
    ] {
        let mut status = sample::healthy();
        broken(&mut status.groups[0].replicas[0]);
        assert_eq!(ask(&status, "/replica/mymaster?address=10.0.0.2:6379"), 503);
        let all = replica(&status, &Question { group: "mymaster", ..Question::default() });
        assert_eq!(all.body["addresses"], json!(["10.0.0.3:6379"]));
    }
}

#[test]
fn certain_distinguishes_unknown_from_unhealthy() {
    let verdict = |status: &Status, address| {
        let answer = master(status, &Question { group: "mymaster", address: Some(address), lag: None });
        (code(&answer), answer.body["certain"].as_bool().unwrap())
    };
    let mut status = sample::healthy();
    assert_eq!(verdict(&status, "10.0.0.1:6379"), (200, true));
    assert_eq!(verdict(&status, "10.0.0.2:6379"), (503, true));
    status.groups[0].master.role = "slave".into();
    assert_eq!(verdict(&status, "10.0.0.1:6379"), (503, true));
    status.groups[0].master.reachable = false;
    assert_eq!(verdict(&status, "10.0.0.1:6379"), (503, false), "the role may be from before its promotion");
    status.groups[0].master.odown = true;
    assert_eq!(verdict(&status, "10.0.0.1:6379"), (503, true));
    status.fresh = false;
    assert_eq!(verdict(&status, "10.0.0.1:6379"), (503, false));
    assert_eq!(verdict(&status, "10.0.0.2:6379"), (503, false));
}

#[test]
fn a_server_with_a_host_name_is_found_by_its_ip_address() {
    let mut status = sample::healthy();
    status.groups[0].master.address = Address::new("a", 6379);
    status.groups[0].replicas[0].address = Address::new("b", 6379);
    let verdict = |status: &Status, known: &[(&str, &str)], address| {
        let resolved = |host: &str| -> Vec<IpAddr> {
            known.iter().filter(|(name, _)| *name == host).map(|(_, ip)| ip.parse().unwrap()).collect()
        };
        let question = Question { group: "mymaster", address: Some(address), lag: None };
        let answer = with_host_names(status, &question, &resolved, master);
        (code(&answer), answer.body["certain"].as_bool().unwrap())
    };
    let known = [("a", "fd00::1"), ("a", "10.1.0.1"), ("b", "10.1.0.2")];
    for address in ["a:6379", "10.1.0.1:6379", "[fd00::1]:6379"] {
        assert_eq!(verdict(&status, &known, address), (200, true), "{address}");
    }
    for address in ["10.1.0.2:6379", "10.1.0.1:6380", "10.9.9.9:6379"] {
        assert_eq!(verdict(&status, &known, address), (503, true), "{address}");
    }
    assert_eq!(verdict(&status, &[], "10.1.0.1:6379"), (503, false), "not looked up yet");
    let own_name = [("a", "127.0.1.1"), ("b", "10.1.0.2")];
    assert_eq!(verdict(&status, &own_name, "10.1.0.1:6379"), (503, false), "may be the master behind NAT");
    assert_eq!(verdict(&status, &own_name, "10.1.0.2:6379"), (503, true));
    let question = Question { group: "mymaster", address: Some("10.1.0.2:6379"), lag: None };
    let resolved = |host: &str| vec![IpAddr::from(if host == "b" { [127, 0, 1, 1] } else { [10, 1, 0, 1] })];
    assert_eq!(with_host_names(&status, &question, &resolved, replica).body["certain"], false);
    assert_eq!(with_host_names(&status, &question, &resolved, master).body["certain"], true);
    let reused = [("a", "10.1.0.1"), ("b", "10.1.0.1")];
    status.groups[0].replicas[0].reachable = false;
    assert_eq!(verdict(&status, &reused, "10.1.0.1:6379"), (200, true));
}

#[test]
fn ready_needs_quorum_contact_and_a_leader() {
    let mut status = sample::healthy();
    assert_eq!(code(&ready(&status)), 200);
    status.raft_leader = None;
    assert_eq!(code(&ready(&status)), 503);
    status.raft_leader = Some(2);
    status.fresh = false;
    assert_eq!(code(&ready(&status)), 503);
    assert_eq!(code(&alive(&status)), 200);
}

#[test]
fn stale_snapshot_gives_503() {
    let status = sample::healthy();
    assert!(aged(&status, 3_000).is_none());
    let old = aged(&status, 3_001).unwrap();
    assert_eq!(ask(&old, "/master/mymaster"), 503);
    assert_eq!(code(&ready(&old)), 503);
}

#[test]
fn sizes_and_haproxy_state_are_read_strictly() {
    for (text, bytes) in [("0", Some(0)), ("512k", Some(524_288)), ("2gb", Some(2 << 30)), ("10b", Some(10))]
    {
        assert_eq!(parse_bytes(text), bytes, "{text}");
    }
    for bad in ["", "b", "k", "-1", "1.5m", "99999999999999999999", "99999999999g", "é"] {
        assert_eq!(parse_bytes(bad), None, "{bad}");
    }
    let state = "UP 2/3; address=10.0.0.1; port=6379; name=redis/r1; node=lb1; weight=1/1; scur=0/0; qcur=0";
    assert_eq!(haproxy_server(state).as_deref(), Some("10.0.0.1:6379"));
    assert_eq!(haproxy_server("UP; address=fd00::1; port=6379").as_deref(), Some("[fd00::1]:6379"));
    assert_eq!(haproxy_server("UP 2/3; name=redis/r1"), None);
}

#[test]
fn standby_lag_and_lost_tolerance_are_problems() {
    use crate::base::model::{problems, remedy::Finding};
    let group = crate::monitoring::status::sample::group("orders", "10.0.0");
    let mut status = Status { fresh: true, groups: vec![group], ..Status::default() };
    status.groups[0].replicas[0].standby = true;
    status.groups[0].replicas[0].lag_ms = Some(5000);
    assert!(problems::is_healthy(&status));
    status.groups[0].replicas[0].lag_ms = Some(5001);
    status.groups[0].tolerance.lost = Some(Finding::new("a limit would block the failover"));
    let alerts = problems::derive(&status).into_iter().filter(|it| it.is_unhealthy());
    assert_eq!(Vec::from_iter(alerts.map(|it| it.kind.to_string())), ["standby-behind", "tolerance-lost"]);
}
