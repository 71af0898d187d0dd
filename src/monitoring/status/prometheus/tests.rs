//! Tests of the Prometheus output, which parse every line of it.

use super::*;
use crate::base::model::policy::PauseStatus;
use crate::monitoring::status::{sample, sample_clusters};
use std::collections::{BTreeMap, BTreeSet};

fn scrape(status: &Status) -> String {
    let mut events = EventCounts::default();
    events.observe(status);
    text(status, &events, &[]).unwrap()
}

/// Every sample as (name with labels, value); fails on anything that is not exposition text.
fn samples(text: &str) -> BTreeMap<String, f64> {
    let (mut helped, mut typed) = (BTreeSet::new(), BTreeSet::new());
    let mut histograms = BTreeSet::new();
    let mut samples = BTreeMap::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').expect("a help text");
            assert!(help.ends_with('.') || help.contains(';') || help.contains(':'), "a sentence: {help}");
            assert!(helped.insert(name.to_owned()), "{name} twice");
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a type");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{name}");
            histograms.extend((kind == "histogram").then_some(name));
            typed.insert(name.to_owned());
        } else {
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let name = series.split('{').next().unwrap();
            let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
            let name = family.filter(|family| histograms.contains(*family)).unwrap_or(name);
            assert!(name.starts_with("vedette_"), "{name}");
            assert!(helped.contains(name) && typed.contains(name), "{name} has HELP and TYPE");
            assert!(samples.insert(series.to_owned(), value.parse().unwrap()).is_none(), "{series} twice");
        }
    }
    samples
}

#[test]
fn a_paused_replica_has_the_same_address_label_as_in_other_metrics() {
    let mut status = sample::healthy();
    let pause = PauseStatus { owner: "ann".into(), reason: "disk".into(), since_ms: 1, until_ms: None };
    status.groups[0].replicas[0].paused = Some(pause);
    let series =
        r#"vedette_instance_paused{address="10.0.0.2:6379",group="mymaster",instance="10.0.0.2:6379"}"#;
    assert_eq!(samples(&scrape(&status)).get(series), Some(&1.0));
}

#[test]
fn every_metric_has_help_and_type_and_matches_the_snapshot() {
    let samples = samples(&scrape(&sample::failing_over()));
    let master = r#"address="10.0.1.1:6379",group="sessions",role="master""#;
    let replica = r#"address="10.0.0.2:6379",group="mymaster",role="replica""#;
    for (series, value) in [
        ("vedette_fresh".to_owned(), 1.0),
        ("vedette_raft_term".to_owned(), 12.0),
        (r#"vedette_raft_role{role="leader"}"#.to_owned(), 1.0),
        (r#"vedette_raft_role{role="follower"}"#.to_owned(), 0.0),
        (r#"vedette_peer_connected{peer="3"}"#.to_owned(), 0.0),
        (r#"vedette_group_ok{group="mymaster"}"#.to_owned(), 1.0),
        (r#"vedette_group_situation{group="sessions",situation="master_dead"}"#.to_owned(), 1.0),
        (r#"vedette_failovers_total{group="mymaster"}"#.to_owned(), 3.0),
        (r#"vedette_failover_in_progress{group="sessions"}"#.to_owned(), 1.0),
        (r#"vedette_group_master_serves{group="mymaster"}"#.to_owned(), 1.0),
        (r#"vedette_group_master_serves{group="sessions"}"#.to_owned(), 0.0),
        (r#"vedette_last_switch_timestamp_seconds{group="mymaster"}"#.to_owned(), 1_795_300_000.0),
        (format!("vedette_instance_up{{{master}}}"), 0.0),
        (format!("vedette_instance_up{{{replica}}}"), 1.0),
        (format!("vedette_instance_silence_seconds{{{replica}}}"), 0.084),
        (format!("vedette_instance_offset_bytes{{{replica}}}"), 48_213_377.0),
        (format!("vedette_instance_in_sync_set{{{replica}}}"), 1.0),
        (r#"vedette_events_total{kind="+switch-master"}"#.to_owned(), 1.0),
        (r#"vedette_events_total{kind="+data-loss-risk"}"#.to_owned(), 0.0),
        ("vedette_last_event_id".to_owned(), 418.0),
        (r#"vedette_group_situation{group="sessions",situation="ok"}"#.to_owned(), 0.0),
        ("vedette_raft_commits_total".to_owned(), 40.0),
        ("vedette_raft_commit_seconds_total".to_owned(), 0.12),
        (r#"vedette_link_up{address="10.0.0.2:6379",group="mymaster"}"#.to_owned(), 1.0),
        (r#"vedette_webhook_disabled{webhook="ops"}"#.to_owned(), 0.0),
        (r#"vedette_webhook_pending{webhook="ops"}"#.to_owned(), 4.0),
        (r#"vedette_webhook_failures_total{webhook="ops"}"#.to_owned(), 9.0),
    ] {
        assert_eq!(samples.get(&series), Some(&value), "{series}");
    }
    assert!(!samples.contains_key(&format!("vedette_instance_lease_seconds{{{master}}}")), "it has none");
}

#[test]
fn events_are_counted_once_however_often_they_are_seen() {
    let status = sample::healthy();
    let mut events = EventCounts::default();
    events.observe(&status);
    events.observe(&status);
    let mut later = status.clone();
    let again = crate::base::model::event::Event { id: 419, ..later.events[5].clone() };
    later.events.remove(0);
    later.events.push(again);
    events.observe(&later);
    assert_eq!(events.of(EventKind::SwitchMaster), 2);
    assert_eq!(events.of(EventKind::Monitor), 1);
}

#[test]
fn label_values_are_escaped() {
    let mut status = sample::healthy();
    status.groups[0].name = "a\"} 1\nevil 1 \\".into();
    let text = scrape(&status);
    assert!(!text.lines().any(|line| line.starts_with("evil")));
    assert!(text.contains(r#"vedette_group_ok{group="a\"} 1\nevil 1 \\"} 1"#));
}

#[test]
fn empty_snapshot_still_renders_metrics() {
    assert!(samples(&scrape(&Status::default())).contains_key("vedette_fresh"));
}

#[test]
fn cluster_metrics_match_the_snapshot() {
    let samples = samples(&scrape(&sample_clusters::rebalancing()));
    let running = r#"{cluster="shop",source="shop-2",target="shop-4"}"#;
    for (series, value) in [
        (r#"vedette_cluster_serving{cluster="shop"}"#.to_owned(), 1.0),
        (r#"vedette_cluster_open_moves{cluster="shop"}"#.to_owned(), 2.0),
        (r#"vedette_cluster_moving_slots{cluster="shop"}"#.to_owned(), 2731.0),
        (r#"vedette_cluster_moves_failed_total{cluster="shop"}"#.to_owned(), 1.0),
        (r#"vedette_shard_slots{cluster="shop",group="shop-1"}"#.to_owned(), 4096.0),
        (r#"vedette_shard_keys{cluster="shop",group="shop-1"}"#.to_owned(), 286_720.0),
        (r#"vedette_shard_colocated{cluster="shop",group="shop-4"}"#.to_owned(), 1.0),
        (format!("vedette_move_sent_keys{running}"), 59_300.0),
        (format!("vedette_move_keys{running}"), 95_620.0),
    ] {
        assert_eq!(samples.get(&series), Some(&value), "{series}");
    }
    let moves = samples.keys().filter(|series| series.starts_with("vedette_move_slots"));
    assert_eq!(moves.count(), 1, "queued and ended moves have no series");
}

#[test]
fn cluster_metrics_in_the_alert_rules_exist_only_with_a_cluster() {
    let rules = include_str!("../../../../docs/monitoring/vedette.rules.yml");
    let prefixes = ["vedette_cluster_", "vedette_shard_", "vedette_move_"];
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names: Vec<_> = words.filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix))).collect();
    assert!(!names.is_empty());
    let (with, without) = (scrape(&sample_clusters::rebalancing()), scrape(&sample::healthy()));
    for name in names {
        assert!(with.contains(&format!("\n{name}{{")), "{name}");
    }
    assert!(!prefixes.iter().any(|prefix| without.contains(prefix)));
}

#[test]
fn server_figures_have_series_only_while_they_are_known() {
    let mut status = sample::healthy();
    status.groups[0].replicas[0].stats = None;
    let samples = samples(&scrape(&status));
    let of = |name: &str, address: &str| {
        samples.get(&format!(r#"vedette_instance_{name}{{address="{address}",group="mymaster"}}"#)).copied()
    };
    for (name, value) in [
        ("memory_limit_bytes", 4_294_967_296.0),
        ("clients_blocked", 3.0),
        ("error_replies_total", 17.0),
        ("keys_with_expiry", 40.0),
        ("rdb_last_save_timestamp_seconds", 1_795_299_000.0),
        ("aof_last_write_ok", 1.0),
    ] {
        assert_eq!((of(name, "10.0.0.1:6379"), of(name, "10.0.0.2:6379")), (Some(value), None), "{name}");
    }
    assert_eq!(of("certificate_expiry_timestamp_seconds", "10.0.0.1:6379"), Some(1_850_000_000.0));
    let ca = r#"vedette_certificate_expiry_timestamp_seconds{file="/etc/vedette/tls/ca.crt",kind="ca"}"#;
    assert_eq!(samples.get(ca), Some(&1_850_000_000.0));
}

#[test]
fn server_and_certificate_metrics_in_the_rules_and_the_dashboard_exist() {
    let rules = include_str!("../../../../docs/monitoring/vedette.rules.yml");
    let dashboard = include_str!("../../../../docs/monitoring/grafana.json");
    let mut status = sample::healthy();
    let pause = PauseStatus { owner: "ann".into(), reason: "disk".into(), since_ms: 1, until_ms: None };
    status.groups[0].replicas[0].paused = Some(pause);
    let metrics = scrape(&status);
    let words = [rules, dashboard].map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    for name in words.into_iter().flatten() {
        if name.starts_with("vedette_instance_") || name.starts_with("vedette_certificate_") {
            assert!(metrics.contains(&format!("\n{name}{{")), "{name}");
        }
    }
}

#[test]
fn durability_metrics_match_the_snapshot() {
    let samples = samples(&scrape(&sample::synchronous()));
    let master = r#"address="10.0.0.1:6379",group="mymaster""#;
    for (series, value) in [
        (r#"vedette_group_durability{group="mymaster",mode="sync"}"#.to_owned(), 1.0),
        (r#"vedette_group_durability{group="sessions",mode="async"}"#.to_owned(), 1.0),
        (r#"vedette_group_durability_in_force{group="mymaster"}"#.to_owned(), 1.0),
        (r#"vedette_group_degraded_seconds_total{group="mymaster"}"#.to_owned(), 4.0),
        (r#"vedette_group_writes_refused{group="mymaster"}"#.to_owned(), 0.0),
        (format!("vedette_commit_timeouts_total{{{master}}}"), 2.0),
        (format!(r#"vedette_commit_latency_seconds_bucket{{{master},le="0.00025"}}"#), 7.0),
        (format!(r#"vedette_commit_latency_seconds_bucket{{{master},le="1"}}"#), 9.0),
        (format!(r#"vedette_commit_latency_seconds_bucket{{{master},le="+Inf"}}"#), 10.0),
        (format!("vedette_commit_latency_seconds_sum{{{master}}}"), 2.5),
    ] {
        assert_eq!(samples.get(&series), Some(&value), "{series}");
    }
    assert!(!samples.contains_key(r#"vedette_group_degraded{group="sessions"}"#));
}

#[test]
fn group_and_commit_metrics_in_the_rules_and_the_dashboard_exist() {
    let rules = include_str!("../../../../docs/monitoring/vedette.rules.yml");
    let dashboard = include_str!("../../../../docs/monitoring/grafana.json");
    let metrics = scrape(&sample::synchronous());
    let words = [rules, dashboard].map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    for name in words.into_iter().flatten() {
        if name.starts_with("vedette_group_") || name.starts_with("vedette_commit_") {
            assert!(metrics.contains(&format!("\n{name}{{")), "{name}");
        }
    }
}

#[test]
fn only_recent_failovers_that_nobody_requested_count_as_unplanned() {
    use crate::base::model::incident::{Incident, StepKind};
    let mut status = sample::healthy();
    let published = status.incidents.iter().find(|incident| incident.step(StepKind::Published).is_some());
    let incident = Incident::clone(published.unwrap());
    let published_ms = incident.step(StepKind::Published).unwrap().at_ms;
    let series = format!(r#"vedette_failovers_unplanned_last_hour{{group="{}"}}"#, incident.group);
    status.incidents =
        [true, false, false].map(|planned| Incident { planned, ..incident.clone() }.into()).into();
    for (age_ms, count) in [(3_599_999, 2.0), (3_600_000, 0.0)] {
        status.time_ms = published_ms + age_ms;
        assert_eq!(samples(&scrape(&status)).get(&series), Some(&count));
    }
}

#[test]
fn only_the_warnings_about_a_lost_host_are_attributed_to_it() {
    use crate::base::model::problems::Problem;
    let mut status = Status { groups: vec![sample::group("orders", "10.0.0")], ..Status::default() };
    let [lost, other] = [0, 1].map(|index| status.groups[0].replicas[index].address.clone());
    let warning = |kind: &str, group: Option<&str>, at: &crate::base::model::Address| Problem {
        kind: kind.into(),
        group: group.map(str::to_owned),
        servers: vec![at.clone()],
        ..Problem::default()
    };
    status.problems = vec![
        warning("sentinel-down", None, &lost),
        warning("replica-away", Some("orders"), &lost),
        warning("replica-away", Some("orders"), &other),
    ];
    let attributed = |status: &Status| {
        let all = samples(&scrape(status)).into_iter();
        all.filter(|(name, _)| name.starts_with("vedette_problem_of_lost_host"))
            .map(|(_, n)| n as u64)
            .sum::<u64>()
    };
    assert_eq!(attributed(&status), 0, "a server of the host answers");
    status.groups[0].replicas.iter_mut().for_each(|replica| replica.reachable = false);
    assert_eq!(attributed(&status), 1);
}
