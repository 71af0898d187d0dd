//! The text of the status, and the sample fleet that other tests use.

use super::group::policy_lines;
use super::summary::is_healthy;
use super::*;
use crate::base::model::Address;
use crate::base::model::status::{InstanceStatus, PeerStatus};

pub(crate) fn instance(port: u16, role: &str) -> InstanceStatus {
    InstanceStatus {
        address: Address::new("127.0.0.1", port),
        run_id: None,
        role: role.into(),
        bundled: true,
        reachable: true,
        sdown: false,
        odown: false,
        last_reply_ms: Some(3),
        offset: Some(4200),
        lag_bytes: Some(0),
        link_up: Some(true),
        follows: None,
        in_sync_set: role == "slave",
        priority: Some(100),
        lease_ms: (role == "master").then_some(480),
        by_replicas: false,
        paused: None,
        zone: None,
        standby: false,
        lag_ms: None,
        complete_ms_ago: None,
        probe: Default::default(),
        stats: None,
        certificate: None,
        fault: None,
        login_fault: None,
        copy_obstacle: None,
    }
}

pub(crate) fn healthy() -> Status {
    let peer = |id: u64| PeerStatus {
        id,
        address: Address::new("127.0.0.1", 26279 + 100 * id as u16),
        run_id: String::new(),
        connected: true,
        last_heard_ms: Some(10),
        down: false,
        learner: false,
    };
    Status {
        node: 1,
        fresh: true,
        raft_leader: Some(2),
        peers: (1..=3).map(peer).collect(),
        groups: vec![GroupStatus {
            master_withheld: false,
            name: "mymaster".into(),
            epoch: 2,
            mode: "safe".into(),
            quorum: 2,
            down_after_ms: 1000,
            master: instance(6380, "master"),
            replicas: vec![instance(6379, "slave"), instance(6381, "slave")],
            situation: "ok".into(),
            summary: String::new(),
            sync_set: Vec::new(),
            sync_quorum: 1,
            failover: None,
            failovers: 1,
            last_switch_ms: None,
            scheduled_ms: None,
            policy: Default::default(),
            lease_lost: false,
            durability: Default::default(),
            missing_conditions: Vec::new(),
            diagnosis: None,
            tolerance: Default::default(),
            prefer_zone: None,
            standby_zone: None,
            sync_set_on_disk: false,
            master_chosen: false,
            abandoned: false,
            restore: None,
            differences: Default::default(),
        }],
        ..Status::default()
    }
}

fn status(status: &Status) -> String {
    super::status(status, false)
}

#[test]
fn healthy_fleet_is_rendered() {
    let text = status(&healthy());
    for expected in ["mymaster  ok\n", "127.0.0.1:6380", "in sync", "#2 127.0.0.1:26479 leader"] {
        assert!(text.contains(expected), "{expected} is missing in:\n{text}");
    }
    assert!(is_healthy(&healthy()));
}

#[test]
fn only_the_verbose_status_has_internals() {
    let mut fleet = crate::monitoring::status::sample::synchronous();
    fleet.groups[1].master.odown = true;
    let (first_screen, verbose) = (status(&fleet), super::status(&fleet, true));
    for word in ["epoch", "mode", "sync quorum", "(quorum)", "offset", "lease", "p50 0.18 ms, p99 1.2 ms"] {
        assert!(!first_screen.contains(word), "{word} is in:\n{first_screen}");
        assert!(verbose.contains(word), "{word} is missing in:\n{verbose}");
    }
}

#[test]
fn a_group_is_not_ok_without_a_majority() {
    let text = status(&Status { fresh: false, ..healthy() });
    assert!(text.contains("mymaster  unknown\n"), "{text}");
}

#[test]
fn zones_are_shown_if_any_is_set() {
    let mut fleet = healthy();
    assert!(!status(&fleet).contains("Zones"));
    fleet.groups[0].master.zone = Some("west".into());
    fleet.groups[0].replicas[0].zone = Some("east".into());
    let text = status(&fleet);
    assert!(text.contains("Zones: east (127.0.0.1:6379), west (127.0.0.1:6380)"), "{text}");
}

#[test]
fn an_idle_group_shows_no_commands_and_no_lag() {
    let shown = |client_rate: u64, lag: u64| {
        let mut stats = crate::monitoring::status::sample::stats();
        stats.commands.client_per_second = Some(client_rate);
        let mut fleet = healthy();
        fleet.groups[0].master.stats = Some(stats.into());
        fleet.groups[0].replicas[0].lag_bytes = Some(lag);
        status(&fleet)
    };
    assert!(shown(0, 134).contains("commands/s 0") && !shown(0, 134).contains("134 B"));
    assert!(shown(7, 134).contains("134 B"));
    assert!(shown(0, 5120).contains("5.0 KiB"));
}

#[test]
fn unknown_kind_and_lease_are_not_guessed() {
    let group = &healthy().groups[0];
    let on_follower = InstanceStatus { lease_ms: None, ..group.master.clone() };
    assert_eq!(instance_row(group, &on_follower, true)[6], "");
    assert_eq!(instance_columns(&GroupStatus { master: on_follower.clone(), ..group.clone() }, true)[6], "");
    let without_info = InstanceStatus { bundled: false, offset: None, ..on_follower };
    assert_eq!(instance_row(group, &without_info, true)[2], "unknown");
}

#[test]
fn problems_are_shown_and_make_fleet_unhealthy() {
    let mut failing = healthy();
    failing.groups[0].situation = "master down".into();
    failing.groups[0].master.sdown = true;
    failing.groups[0].master.reachable = false;
    failing.peers[2].connected = false;
    let text = status(&failing);
    assert!(!is_healthy(&failing));
    assert!(text.contains("(not connected)") && text.contains(" down "), "{text}");

    // The groups are healthy, but losing one more sentinel would prevent failover.
    let mut degraded = healthy();
    degraded.peers[2].down = true;
    let text = status(&degraded);
    assert!(!is_healthy(&degraded) && text.contains("(down)"), "{text}");
    let expected = "Sentinel 3 (127.0.0.1:26579) is down: 2 of 3 are left, and a failover needs 2.\n";
    assert!(text.starts_with("Unhealthy: ") && text.contains(expected), "{text}");
    degraded.peers[1].down = true;
    for name in ["2 (127.0.0.1:26479)", "3 (127.0.0.1:26579)"] {
        assert_eq!(
            status(&degraded).matches(&format!("Sentinel {name} is down: 1 of 3 are left")).count(),
            1
        );
    }

    let mut empty = healthy();
    empty.groups.clear();
    assert!(status(&empty).contains("vedette group add"));
    empty.fresh = false;
    assert!(!status(&empty).contains("vedette group add"), "the fleet may watch some");

    let mut stale = healthy();
    stale.fresh = false;
    assert!(!is_healthy(&stale));
    assert!(status(&stale).starts_with("Unknown: sentinel 1 has no contact"));
    stale.cluster_id = "fleet".to_owned();
    stale.peers.iter_mut().for_each(|peer| peer.last_heard_ms = Some(100));
    let text = status(&stale);
    assert!(text.contains("Wait for the election") && !text.contains("vedette recover"), "{text}");
    // Without a majority, peers cannot be committed as down.
    stale.peers[0].connected = false;
    stale.peers[1].connected = false;
    stale.peers[2].connected = false;
    let expected = "Sentinels 2 (127.0.0.1:26479) and 3 (127.0.0.1:26579) are unreachable: 1 of 3 are reachable, and a \
                    failover needs 2.\n";
    assert!(status(&stale).contains(expected), "{}", status(&stale));
}

#[test]
fn failed_persistence_is_listed_once() {
    let mut stats = crate::monitoring::status::sample::stats();
    stats.persistence.last_save_ok = Some(false);
    let mut fleet = healthy();
    fleet.groups[0].master.stats = Some(stats.into());
    let text = status(&fleet);
    assert_eq!(text.matches("The last RDB save of 127.0.0.1:6380").count(), 1, "{text}");
}

#[test]
fn problem_has_its_start_and_is_not_repeated_below() {
    let mut fleet = healthy();
    fleet.groups[0].situation = "replica-away".into();
    fleet.groups[0].summary = "The master is up, but 127.0.0.1:6379 is down. The sync quorum is 2.".into();
    fleet.problems = problems::derive(&fleet);
    (fleet.problems[0].since_ms, fleet.time_ms) = (61_000, 361_000);
    let text = status(&fleet);
    assert_eq!(text.lines().nth(2), Some("WARNING  replica-away  mymaster  since 00:01:01 UTC (5 min)"));
    assert_eq!((text.matches("is down").count(), text.matches("quorum is 2").count()), (1, 1), "{text}");
}

#[test]
fn durability_is_shown_only_for_synchronous_groups() {
    assert!(!status(&healthy()).contains("Durability"));
    let mut fleet = crate::monitoring::status::sample::synchronous();
    let text = status(&fleet);
    assert!(is_healthy(&fleet), "{text}");
    assert_eq!(text.matches("Durability: sync, when-degraded refuse, degraded for 4 s in total").count(), 1);

    fleet.groups[0].durability.degraded = true;
    let text = status(&fleet);
    assert!(
        text.starts_with("Unhealthy: 1 of 2 groups needs attention (mymaster: writes-refused)"),
        "{text}"
    );
}

#[test]
fn maintenance_is_shown_in_status() {
    let mut group = healthy().groups.remove(0);
    assert!(policy_lines(&group).is_empty());
    group.policy.paused = Some(crate::base::model::policy::PauseStatus {
        since_ms: 1000,
        until_ms: Some(61_000),
        ..Default::default()
    });
    let mut fleet = healthy();
    fleet.groups[0].policy.flapping = true;
    let text = policy_lines(&group).join("\n") + &status(&fleet);
    assert!(text.contains("00:01:01.000Z.") && text.contains("vedette acknowledge mymaster"), "{text}");
}
