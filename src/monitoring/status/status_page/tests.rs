//! Tests of the status page's escaping and headline.

use super::*;
use crate::base::model::event::EventKind;
use crate::monitoring::status::sample;

const HOSTILE: &str = "<script>alert('x')</script>\"&\u{202e}";

#[test]
fn untrusted_names_never_become_markup() {
    let mut status = sample::failing_over();
    status.version = HOSTILE.into();
    status.cluster_id = HOSTILE.into();
    status.raft_role = HOSTILE.into();
    status.peers[0].address.host = HOSTILE.into();
    for group in &mut status.groups {
        group.name = HOSTILE.into();
        group.mode = HOSTILE.into();
        group.situation = HOSTILE.into();
        group.summary = HOSTILE.into();
        group.master.role = HOSTILE.into();
        group.master.address.host = HOSTILE.into();
        group.replicas[0].address.host = HOSTILE.into();
        if let Some(failover) = &mut group.failover {
            failover.phase = HOSTILE.into();
            failover.cause = HOSTILE.into();
        }
    }
    for event in &mut status.events {
        event.group = HOSTILE.into();
        event.payload = HOSTILE.into();
    }
    status.clusters = crate::monitoring::status::sample_clusters::rebalancing().clusters;
    let cluster = &mut status.clusters[0];
    cluster.name = HOSTILE.into();
    cluster.warnings[0] = HOSTILE.into();
    cluster.shards[0].name = HOSTILE.into();
    cluster.shards[0].master.host = HOSTILE.into();
    for slot_move in &mut cluster.moves {
        slot_move.source = HOSTILE.into();
        slot_move.target = HOSTILE.into();
        slot_move.reason = Some(HOSTILE.into());
    }
    status.webhooks[0].name = HOSTILE.into();
    status.webhooks[0].last_error = Some(HOSTILE.into());
    status.problems = crate::base::model::problems::derive(&status);
    status.problems[0].remedy = format!("Run `{HOSTILE}`.");
    let page = html(&status, &Viewer::default());
    assert_eq!(page.matches("<script>").count(), 1, "only the page's own");
    assert!(!page.contains("alert('x')") && !page.contains('\u{202e}'));
    assert!(page.matches("&lt;script&gt;alert(&#39;x&#39;)&lt;/script&gt;&quot;&amp;\u{fffd}").count() > 20);
    // The JSON tree for live updates must hold untrusted names only as text, never in attributes.
    let tree = serde_json::to_value(tree(&status)).unwrap();
    assert_attributes_are_safe(&tree);
}

/// Asserts that no attribute holds an untrusted name, an external URL or an event handler.
fn assert_attributes_are_safe(node: &serde_json::Value) {
    let Some(parts) = node.as_array() else { return };
    for (name, value) in parts[1].as_object().unwrap() {
        let value = value.as_str().unwrap();
        assert!(!name.starts_with("on") && name != "style" && name != "src", "{name}");
        assert!(!value.contains("alert"), "{name}={value}");
        assert!(name != "href" || ["/status.json", "/metrics", "/api/incidents"].contains(&value), "{value}");
    }
    parts[2..].iter().for_each(assert_attributes_are_safe);
}

#[test]
fn a_report_from_before_the_end_of_a_switchover_is_no_alarm() {
    let mut status = sample::healthy();
    status.groups[0].replicas[0].link_up = Some(false);
    for (age_ms, is_alarm) in [(100, false), (6000, true)] {
        let planned_switchover_ms = Some(status.time_ms - age_ms);
        status.groups[0].diagnosis =
            Some(crate::base::model::remedy::Diagnosis { planned_switchover_ms, ..Default::default() });
        assert_eq!(html(&status, &Viewer::default()).contains("node replica warn"), is_alarm, "{age_ms}");
    }
}

#[test]
fn page_is_self_contained_with_strict_csp() {
    let page = html(&sample::healthy(), &Viewer::default());
    for outside in ["http://", "https://", "//cdn", " src=", "@import", "url(", " style=", "javascript:"] {
        let found = page.replace("http://www.w3.org/2000/svg", "");
        assert!(!found.contains(outside), "{outside}");
    }
    let policy = content_security_policy();
    assert!(policy.starts_with("default-src 'none'; style-src 'sha256-"));
    assert!(!policy.contains("unsafe"));
    // The CSP hashes must cover exactly the contents of the style and script tags.
    let between = |open: &str, close: &str| {
        let start = page.find(open).unwrap() + open.len();
        let end = page[start..].find(close).unwrap();
        STANDARD.encode(Sha256::digest(&page.as_bytes()[start..start + end]))
    };
    assert!(policy.contains(&between("<style>", "</style>")));
    assert!(policy.contains(&between("<script>", "</script>")));
}

#[test]
fn headline_names_the_worst_problem() {
    let assert_shows = |status: &Status, text: &str| {
        let page = html(status, &Viewer::default());
        assert!(page.contains(text), "missing: {text}");
    };
    let mut status = sample::healthy();
    assert_shows(&status, "<h1>The fleet is healthy</h1><p>2 groups, 4 replicas. 3 sentinels connected.</p>");
    status.peers[0].connected = false;
    assert_shows(&status, "Only 2 of 3 sentinels connected.");
    status.peers[0].down = true;
    assert_shows(&status, "<h1>1 warning</h1>");
    assert_shows(&status, ") is down: 2 of 3 are left, and a failover needs 2.</p>");
    status.peers[0].down = false;
    status.groups[0].replicas[0].sdown = true;
    status.groups[0].situation = "replica-away".into();
    assert_shows(&status, "<h1>1 warning</h1>");
    status = sample::failing_over();
    status.groups[1].situation = "master-down".into();
    assert_shows(&status, "<h1>1 critical problem");
    let page = html(&status, &Viewer::default());
    let parts = ["Remedy: ", ">sessions</h2>", ">mymaster</h2>", ">Sentinels</h3>", ">Events</h3>"];
    assert!(parts.map(|part| page.find(part).unwrap()).is_sorted());
    assert_shows(&status, "<li class=\"now\">Promote and confirm</li>");
    assert_shows(&status, "selected for promotion");
    status.fresh = false;
    assert_shows(&status, "<strong>no-majority</strong>");
    assert_shows(&status, "Sentinel 3 (10.0.9.1:26381) is unreachable: 2 of 3 are reachable");
    assert_shows(&status, "which may be outdated");
    assert_shows(&Status { fresh: true, ..Status::default() }, "No groups to monitor");
}

#[test]
fn master_without_a_lease_is_marked_before_it_is_down() {
    let mut status = sample::healthy();
    status.groups[0].master.lease_ms = Some(0);
    assert!(html(&status, &Viewer::default()).contains("\"poor\"><dt>lease from</dt><dd>no lease</dd>"));
}

#[test]
fn failures_and_recoveries_have_different_colours() {
    use crate::base::model::event::EventKind;
    for (kind, class) in [(EventKind::SDown, "event warn"), (EventKind::SDownEnd, "event good")] {
        let mut status = sample::healthy();
        status.events.iter_mut().for_each(|event| event.kind = kind);
        assert!(html(&status, &Viewer::default()).contains(class), "{class}");
    }
}

/// A master that refuses every write must be shown as failed.
#[test]
fn master_with_replica_role_is_shown_as_failed() {
    let mut status = sample::healthy();
    status.groups[0].situation = "held".into();
    status.groups[0].master.role = "slave".into();
    let page = html(&status, &Viewer::default());
    for words in ["verdict bad", "up, not serving", "node master bad"] {
        assert!(page.contains(words), "missing: {words}");
    }
}

/// A follower knows neither lease state nor webhook errors, so it must not display them.
#[test]
fn follower_omits_leader_only_state() {
    let mut status = sample::healthy();
    status.raft_leader = Some(status.node);
    status.webhooks[0].pending = 4;
    let page = html(&status, &Viewer::default());
    assert!(page.contains("lease from") && !page.contains("dot idle") && !page.contains("see its page"));
    status.raft_leader = Some(status.node + 1);
    status.groups.iter_mut().for_each(|group| group.master.lease_ms = None);
    let page = html(&status, &Viewer::default());
    assert!(!page.contains("lease from") && page.contains("dot idle"), "nothing is claimed");
    assert!(page.contains(&format!("sentinel {} delivers", status.node + 1)));
    status.webhooks[0].pending = 0;
    assert!(!html(&status, &Viewer::default()).contains("dot idle"), "completed deliveries are committed");
}

#[test]
fn figures_are_readable() {
    assert_eq!(thousands(0), "0");
    assert_eq!(thousands(48_213_377).replace('\u{202f}', " "), "48 213 377");
    assert_eq!(ago(999), "999 ms");
    assert_eq!(ago(73_000), "1 min 13 s");
    assert_eq!(ago(90_000_000), "1 d 1 h");
}

#[test]
fn page_size_is_bounded_with_many_events() {
    let mut status = sample::healthy();
    let event = status.events[0].clone();
    status.events = (1..=10_000).map(|id| crate::base::model::event::Event { id, ..event.clone() }).collect();
    assert_eq!(event.kind, EventKind::Monitor);
    assert!(html(&status, &Viewer::default()).len() < 64 * 1024);
}

#[test]
fn server_figures_and_warnings_are_shown() {
    let assert_shows = |status: &Status, text: &str| {
        assert!(html(status, &Viewer::default()).contains(text), "missing: {text}");
    };
    let mut status = sample::healthy();
    for text in [
        "1.5 GiB of 4.0 GiB",
        "allkeys-lru",
        "3 blocked",
        "90% hits",
        "5 evicted",
        "AOF on",
        "vedette 0.2.0",
        "2028-08-16",
    ] {
        assert_shows(&status, text);
    }
    let stats = std::sync::Arc::make_mut(status.groups[0].master.stats.as_mut().unwrap());
    stats.persistence.aof_write_ok = Some(false);
    assert_shows(&status, "<strong>persistence-failing</strong>");
    assert_shows(&status, "The last AOF write of 10.0.0.1:6379 failed");
}

#[test]
fn durability_is_shown_only_for_synchronous_groups() {
    let render = |status: &Status| {
        let mut page = String::new();
        tree(status).html(&mut page);
        page
    };
    assert!(!render(&sample::healthy()).contains("Durability"));
    let mut status = sample::synchronous();
    let page = render(&status);
    assert!(page.contains("p50 0.18 ms, p99 1.2 ms") && page.contains("The fleet is healthy"), "{page}");
    status.groups[0].durability.degraded = true;
    let page = render(&status);
    assert!(page.contains("verdict bad") && page.contains("The master refuses writes"), "{page}");
}

#[test]
fn an_outage_is_in_the_title_and_its_details_agree() {
    let mut status = sample::failing_over();
    status.groups[0].situation = "master-down".into();
    status.groups[0].master.reachable = false;
    status.groups[0].master.sdown = true;
    for replica in &mut status.groups[0].replicas {
        (replica.in_sync_set, replica.link_up) = (true, Some(false));
    }
    let event = status.events.last_mut().unwrap();
    event.kind = EventKind::AbortNoGoodReplica;
    let page = html(&status, &Viewer::default());
    for expected in [" - Vedette</title>", "disconnected, still in sync set", "no replica may be promoted"] {
        assert!(page.contains(expected), "{expected} is missing");
    }
    assert!(!page.contains("the text says"));
    assert_eq!(title(&[]), "Vedette");
}
