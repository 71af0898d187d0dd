//! Renders a status snapshot as text. The labels and columns are shared by `status`, `watch` and `up`.

use super::{events, policy};
use crate::model::recovery::REMEDY;
use crate::model::status::{GroupStatus, InstanceStatus, Status, Vouched};
use comfy_table::{Table, presets};

const EVENTS_SHOWN: usize = 8;

pub(super) const INSTANCE_COLUMNS: [&str; 7] =
    ["role", "address", "kind", "state", "offset", "lag", "vouched by"];

/// True if this sentinel has quorum contact, no sentinel is down, and every group is `ok`.
pub(super) fn is_healthy(status: &Status) -> bool {
    let all_watch = status.peers.iter().all(|peer| !peer.down);
    status.fresh
        && all_watch
        && status.groups.iter().all(|group| group.situation == "ok" && group.failover.is_none())
}

pub(super) fn status(status: &Status) -> String {
    let mut text = String::new();
    if status.removed {
        text.push_str(
            "This sentinel was removed from the fleet and receives no updates: stop it, and query another \
             one.\n\n",
        );
    } else if !status.fresh {
        text.push_str(&format!(
            "This sentinel has lost contact with the majority: its status may be stale.\nStart the missing \
             sentinels; {REMEDY}.\n\n"
        ));
    }
    if let Some(lost) = status.lost_sentinels() {
        text.push_str(&format!("{lost}\n\n"));
    }
    if let Some(held) = &status.held {
        text.push_str(&format!(
            "All automatic failovers are held since {}: {}. Release them with: vedette acknowledge --fleet\n\n",
            events::clock(held.since_ms),
            held.reason
        ));
    }
    for group in &status.groups {
        text.push_str(&format!("{}\n", headline(group)));
        if !group.summary.is_empty() {
            text.push_str(&format!("  {}\n", group.summary));
        }
        for line in policy::lines(group) {
            text.push_str(&format!("  {line}\n"));
        }
        let mut table = table(&INSTANCE_COLUMNS);
        for instance in instances(group) {
            table.add_row(instance_row(group, instance));
        }
        text.push_str(&indent(&table));
        text.push('\n');
    }
    // A sentinel without quorum contact, or one that has not joined yet, does not know the fleet's groups.
    if status.groups.is_empty() && status.fresh {
        text.push_str("No group is watched yet; add one with SENTINEL MONITOR name host port quorum.\n\n");
    }
    text.push_str(&format!("sentinels  {}\n", sentinels(status)));
    for webhook in
        status.webhooks.iter().filter(|webhook| webhook.pending > 0 || webhook.last_error.is_some())
    {
        let why = webhook.last_error.as_deref().unwrap_or("waiting");
        text.push_str(&format!("webhook    {}: {} pending, {why}\n", webhook.name, webhook.pending));
    }
    let skip = status.events.len().saturating_sub(EVENTS_SHOWN);
    for event in &status.events[skip..] {
        text.push_str(&format!("{}\n", events::line(event)));
    }
    text
}

/// `mymaster  ok  epoch 2  safe  sync quorum 1`
pub(super) fn headline(group: &GroupStatus) -> String {
    let mut line = format!(
        "{}  {}  epoch {}  {}  sync quorum {}",
        group.name, group.situation, group.epoch, group.mode, group.sync_quorum
    );
    if let Some(failover) = &group.failover {
        line.push_str(&format!("  failover: {} ({})", failover.phase, failover.cause));
    }
    line
}

pub(super) fn instances(group: &GroupStatus) -> impl Iterator<Item = &InstanceStatus> {
    std::iter::once(&group.master).chain(&group.replicas)
}

/// One cell per column of [`INSTANCE_COLUMNS`].
pub(super) fn instance_row(group: &GroupStatus, instance: &InstanceStatus) -> [String; 7] {
    let is_master = instance.address == group.master.address;
    let number =
        |value: Option<u64>, unit: &str| value.map_or(String::new(), |value| format!("{value}{unit}"));
    [
        if is_master { "master" } else { "replica" }.to_owned(),
        instance.address.to_string(),
        if instance.bundled { "vedette" } else { "redis" }.to_owned(),
        state(instance, is_master),
        number(instance.offset, ""),
        if is_master { String::new() } else { number(instance.lag_bytes, " B") },
        match instance.vouched() {
            Vouched::ByReplicas => "replicas".to_owned(),
            Vouched::ByLease { .. } => "lease".to_owned(),
            Vouched::ByNobody => "nobody".to_owned(),
            Vouched::Unknown => String::new(),
        },
    ]
}

fn state(instance: &InstanceStatus, is_master: bool) -> String {
    let mut state = match (instance.odown, instance.sdown, instance.reachable) {
        (true, _, _) => "down (agreed)",
        (_, true, _) => "down",
        (_, _, false) => "no answer",
        _ => "up",
    }
    .to_owned();
    if !is_master && instance.link_up == Some(false) {
        state.push_str(", not streaming");
    }
    if instance.paused.is_some() {
        state.push_str(", in maintenance");
    }
    if !is_master && instance.in_sync_set {
        state.push_str(", in sync");
    }
    if instance.reachable && is_master != (instance.role == "master") && instance.role != "unknown" {
        state.push_str(&format!(", says {}", instance.role));
    }
    state
}

/// `1 leader 127.0.0.1:26379, 2 ...`; the queried sentinel is marked with `*`.
pub(super) fn sentinels(status: &Status) -> String {
    let mut peers: Vec<String> = Vec::new();
    for peer in &status.peers {
        let own = peer.id == status.node;
        let leader = if status.raft_leader == Some(peer.id) { " leader" } else { "" };
        let role = if peer.learner { " non-voter" } else { leader };
        let lost = match peer.connected {
            _ if peer.down => " (down)",
            false if !own => " (no link)",
            _ => "",
        };
        let mark = if own { "*" } else { "" };
        peers.push(format!("{}{mark} {}{role}{lost}", peer.id, peer.address));
    }
    if !status.peers.iter().any(|peer| peer.id == status.node) {
        peers.insert(0, format!("{}* {}", status.node, status.raft_role));
    }
    peers.join(", ")
}

pub(super) fn table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns);
    table
}

pub(super) fn indent(table: &Table) -> String {
    table.lines().map(|line| format!(" {}\n", line.trim_end())).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::model::Address;
    use crate::model::status::PeerStatus;

    pub(in crate::cli) fn instance(port: u16, role: &str) -> InstanceStatus {
        InstanceStatus {
            address: Address::new("127.0.0.1", port),
            run_id: None,
            role: role.to_owned(),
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
            probe: Default::default(),
        }
    }

    pub(in crate::cli) fn healthy() -> Status {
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
            }],
            ..Status::default()
        }
    }

    #[test]
    fn healthy_fleet_is_rendered() {
        let text = status(&healthy());
        for words in
            ["mymaster  ok  epoch 2", "127.0.0.1:6380", "in sync", "lease", "2 127.0.0.1:26479 leader"]
        {
            assert!(text.contains(words), "{words} is missing in:\n{text}");
        }
        assert!(is_healthy(&healthy()));
    }

    #[test]
    fn problems_are_shown_and_make_fleet_unhealthy() {
        let mut sick = healthy();
        sick.groups[0].situation = "master down".into();
        sick.groups[0].master.sdown = true;
        sick.groups[0].master.reachable = false;
        sick.peers[2].connected = false;
        let text = status(&sick);
        assert!(!is_healthy(&sick));
        assert!(text.contains("(no link)") && text.contains(" down "), "{text}");

        // The groups are healthy, but losing one more sentinel would prevent failover.
        let mut thin = healthy();
        thin.peers[2].down = true;
        let text = status(&thin);
        assert!(!is_healthy(&thin) && text.contains("(down)"), "{text}");
        let expected = "Sentinel 3 (127.0.0.1:26579) is down: 2 of 3 are left, and a failover needs 2.\n";
        assert!(text.starts_with(expected), "{text}");
        thin.peers[1].down = true;
        assert!(
            status(&thin).starts_with(
                "Sentinels 2 (127.0.0.1:26479) and 3 (127.0.0.1:26579) are down: 1 of 3 are left"
            )
        );

        let mut empty = healthy();
        empty.groups.clear();
        assert!(status(&empty).contains("SENTINEL MONITOR"));
        empty.fresh = false;
        assert!(!status(&empty).contains("SENTINEL MONITOR"), "the fleet may watch some");

        let mut stale = healthy();
        stale.fresh = false;
        assert!(!is_healthy(&stale));
        assert!(status(&stale).starts_with("This sentinel has lost contact"));
        // Without a majority, peers cannot be committed as down.
        stale.peers[0].connected = false;
        stale.peers[1].connected = false;
        stale.peers[2].connected = false;
        let expected = "Sentinels 2 (127.0.0.1:26479) and 3 (127.0.0.1:26579) are out of reach: 1 of 3 are in touch, and a \
                    failover needs 2.\n";
        assert!(status(&stale).contains(expected), "{}", status(&stale));
    }
}
