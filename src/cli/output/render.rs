//! Renders a status snapshot as text. The labels and columns are shared by `status`, `watch` and `up`.

use super::summary::{self, Naming};
use super::{cluster, events};
use crate::model::durability_status::DurabilityStatus;
use crate::model::event::EventKind;
use crate::model::incident::Outcome;
use crate::model::recovery::REMEDY;
use crate::model::status::{GroupStatus, InstanceStatus, Status, Vouched};
use crate::observe::{durability, usage, warnings};
use comfy_table::{Table, presets};

const EVENTS_SHOWN: usize = 8;
pub(in crate::cli) const NO_GROUPS: &str =
    "No group is monitored yet; add one with: vedette group add NAME HOST:PORT";

pub(in crate::cli) const INSTANCE_COLUMNS: [&str; 7] =
    ["role", "address", "kind", "state", "offset", "lag", "lease from"];

/// The output of `vedette status`: a one-line summary, then the details. `verbose` adds the newest raw events.
pub(in crate::cli) fn status(status: &Status, verbose: bool) -> String {
    let mut text = format!("{}\n\n", summary::fleet(status));
    if status.removed {
        text.push_str("This sentinel receives no updates. Stop it and query another one.\n\n");
    } else if !status.fresh {
        text.push_str(&format!("The details below may be stale. Start the missing sentinels; {REMEDY}.\n\n"));
    }
    if status.observing {
        text.push_str(&observations(status));
    }
    if let Some(lost) = status.lost_sentinels() {
        text.push_str(&format!("{lost}\n\n"));
    }
    let warnings = warnings::of(status);
    if !warnings.is_empty() {
        text.extend(warnings.iter().map(|warning| format!("Warning: {warning}\n")));
        text.push('\n');
    }
    if let Some(held) = &status.held {
        text.push_str(&format!(
            "All automatic failovers have been on hold since {}: {}. Release them with: vedette acknowledge --fleet\n\n",
            events::clock(held.since_ms),
            held.reason
        ));
    }
    for group in &status.groups {
        text.push_str(&format!("{}\n", headline(group)));
        if !group.summary.is_empty() {
            text.push_str(&format!("  {}\n", group.summary));
        }
        let durability = durability_lines(&group.durability, status.time_ms).into_iter();
        for line in durability.chain(policy_lines(group)).chain(last_failover(group, status)) {
            text.push_str(&format!("  {line}\n"));
        }
        let mut table = table(&INSTANCE_COLUMNS);
        for instance in instances(group) {
            table.add_row(instance_row(group, instance));
        }
        text.push_str(&indent(&table));
        // A line of its own, because more columns would not fit in a terminal of 80.
        if let Some(usage) = group.master.stats.as_deref().and_then(usage::summary) {
            text.push_str(&format!("  Master: {usage}\n"));
        }
        text.push('\n');
    }
    // A sentinel without quorum contact, or one that has not joined yet, does not know the fleet's groups.
    if status.groups.is_empty() && status.fresh {
        text.push_str(&format!("{NO_GROUPS}\n\n"));
    }
    for entry in &status.clusters {
        text.push_str(&format!("{}  (details: vedette cluster status)\n", cluster::headline(entry)));
    }
    text.push_str(&format!("sentinels  {}\n", sentinels(status)));
    for webhook in
        status.webhooks.iter().filter(|webhook| webhook.pending > 0 || webhook.last_error.is_some())
    {
        let why = webhook.last_error.as_deref().unwrap_or("waiting");
        text.push_str(&format!("webhook    {}: {} pending, {why}\n", webhook.name, webhook.pending));
    }
    for warning in file_warnings(status) {
        text.push_str(&format!("warning    {warning}\n"));
    }
    if verbose {
        let skip = status.events.len().saturating_sub(EVENTS_SHOWN);
        for event in &status.events[skip..] {
            text.push_str(&format!("{}\n", events::line(event)));
        }
    }
    text
}

/// The report of a fleet in observe mode.
fn observations(status: &Status) -> String {
    let mut text = "This fleet only observes; it changes nothing and will not fail over.\n".to_owned();
    for event in status.events.iter().filter(|event| event.kind.is_observation()) {
        let instance = event.instance.as_ref().map(ToString::to_string).unwrap_or_default();
        let refused = if event.kind == EventKind::WouldRefuse { "a failover would be refused: " } else { "" };
        let (time, reason) =
            (events::clock(event.at_ms), event.payload.split_once('#').unwrap_or_default().1);
        text.push_str(&format!("  {time}  {} {instance}: {refused}{reason}\n", event.group));
    }
    text + "\n"
}

/// One warning for each run of files that differ from the replicated settings in the same way.
fn file_warnings(status: &Status) -> impl Iterator<Item = String> {
    let runs =
        status.config_files.chunk_by(|a, b| (a.invalid, &a.differences) == (b.invalid, &b.differences));
    runs.filter_map(|run| match run {
        [only] => only.warning(),
        _ => {
            let ids: Vec<String> = run.iter().map(|report| report.sentinel.to_string()).collect();
            run.first()?.warning_about(&format!("the files of sentinels {}", ids.join(", ")))
        }
    })
}

/// Aborted attempts are skipped, because the remedy in their reason may no longer apply.
fn last_failover(group: &GroupStatus, status: &Status) -> Option<String> {
    let incident = status.incidents.iter().find(|incident| {
        incident.group == group.name && !matches!(incident.outcome, Outcome::Open | Outcome::Aborted)
    })?;
    let time = events::clock(summary::settled_at_ms(incident)?);
    Some(format!("Last failover, at {time}: {}.", summary::outcome(incident, status, Naming::HostAndPort)?))
}

/// Empty for an asynchronous group.
pub(in crate::cli) fn durability_lines(status: &DurabilityStatus, now_ms: u64) -> Vec<String> {
    if status.is_async() {
        return Vec::new();
    }
    let mut lines = durability::problems(status);
    lines.push(format!("Durability: {}", durability::summary(status, now_ms)));
    lines.extend(
        status.commit_latency.map(|latency| format!("Commit latency: {}", durability::latency(latency))),
    );
    lines
}

/// Status lines about a group's maintenance and holds.
fn policy_lines(group: &GroupStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(pause) = &group.policy.paused {
        let end =
            pause.until_ms.map_or("until resumed".to_owned(), |at| format!("until {}", events::clock(at)));
        lines.push(format!("In maintenance since {}, {end}.", events::clock(pause.since_ms)));
    }
    if group.policy.flapping {
        lines.push(format!(
            "Flapping: limited to one automatic failover per {} s. To clear: vedette acknowledge {}",
            group.policy.failovers_window_ms / 1000,
            group.name
        ));
    }
    if let Some(to) = &group.policy.handover_to {
        lines.push(format!("The preferred replica {to} becomes master once it has caught up."));
    }
    lines
}

/// `mymaster  ok  epoch 2  mode safe  sync quorum 1`
pub(in crate::cli) fn headline(group: &GroupStatus) -> String {
    let mut line = format!(
        "{}  {}  epoch {}  mode {}  sync quorum {}",
        group.name,
        group.state(),
        group.epoch,
        group.mode,
        group.sync_quorum
    );
    if let Some(failover) = &group.failover {
        line.push_str(&format!("  failover: {} ({})", failover.phase, failover.cause));
    }
    line
}

pub(in crate::cli) fn instances(group: &GroupStatus) -> impl Iterator<Item = &InstanceStatus> {
    std::iter::once(&group.master).chain(&group.replicas)
}

/// One cell per column of [`INSTANCE_COLUMNS`].
pub(in crate::cli) fn instance_row(group: &GroupStatus, instance: &InstanceStatus) -> [String; 7] {
    let is_master = instance.address == group.master.address;
    let number =
        |value: Option<u64>, unit: &str| value.map_or(String::new(), |value| format!("{value}{unit}"));
    [
        if is_master { "master" } else { "replica" }.to_owned(),
        instance.address.to_string(),
        match (instance.bundled, instance.offset) {
            (true, _) => "vedette",
            (false, Some(_)) => "redis",
            // It has not answered INFO, for example because it rejects the password.
            (false, None) => "unknown",
        }
        .to_owned(),
        state(instance, is_master),
        number(instance.offset, ""),
        if is_master { String::new() } else { number(instance.lag_bytes, " B") },
        match instance.vouched() {
            Vouched::ByReplicas => "replicas".to_owned(),
            Vouched::ByLease { .. } => "sentinels".to_owned(),
            Vouched::ByNobody => "no lease".to_owned(),
            Vouched::Unknown if is_master && instance.bundled => "ask leader".to_owned(),
            Vouched::Unknown => String::new(),
        },
    ]
}

fn state(instance: &InstanceStatus, is_master: bool) -> String {
    let mut state = match (instance.odown, instance.sdown, instance.reachable) {
        (true, _, _) => "down (quorum)",
        (_, true, _) => "down",
        (_, _, false) => "unreachable",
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
        state.push_str(&format!(", reports role {}", instance.role));
    }
    state
}

/// `1 follower (this one), 2 127.0.0.1:26479 leader, ...`
pub(in crate::cli) fn sentinels(status: &Status) -> String {
    let mut peers: Vec<String> = Vec::new();
    for peer in &status.peers {
        let own = peer.id == status.node;
        let leader = if status.raft_leader == Some(peer.id) { " leader" } else { "" };
        let role = if peer.learner { " non-voter" } else { leader };
        let lost = match peer.connected {
            _ if peer.down => " (down)",
            false if !own => " (not connected)",
            _ => "",
        };
        let mark = if own { " (this one)" } else { "" };
        peers.push(format!("{} {}{role}{lost}{mark}", peer.id, peer.address));
    }
    if !status.peers.iter().any(|peer| peer.id == status.node) {
        peers.insert(0, format!("{} {} (this one)", status.node, status.raft_role));
    }
    peers.join(", ")
}

pub(in crate::cli) fn table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns);
    table
}

pub(in crate::cli) fn indent(table: &Table) -> String {
    table.lines().map(|line| format!(" {}\n", line.trim_end())).collect()
}

#[cfg(test)]
pub(in crate::cli) mod tests {
    use super::summary::is_healthy;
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
            stats: None,
            certificate: None,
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
                durability: Default::default(),
                missing_conditions: Vec::new(),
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
        for expected in
            ["mymaster  ok  epoch 2", "127.0.0.1:6380", "in sync", "lease from", "2 127.0.0.1:26479 leader"]
        {
            assert!(text.contains(expected), "{expected} is missing in:\n{text}");
        }
        assert!(is_healthy(&healthy()));
    }

    #[test]
    fn unknown_kind_and_lease_are_not_guessed() {
        let group = &healthy().groups[0];
        let on_follower = InstanceStatus { lease_ms: None, ..group.master.clone() };
        assert_eq!(instance_row(group, &on_follower)[6], "ask leader");
        let without_info = InstanceStatus { bundled: false, offset: None, ..on_follower };
        assert_eq!(instance_row(group, &without_info)[2], "unknown");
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
        assert!(
            status(&degraded)
                .contains("Sentinels 2 (127.0.0.1:26479) and 3 (127.0.0.1:26579) are down: 1 of 3 are left")
        );

        let mut empty = healthy();
        empty.groups.clear();
        assert!(status(&empty).contains("vedette group add"));
        empty.fresh = false;
        assert!(!status(&empty).contains("vedette group add"), "the fleet may watch some");

        let mut stale = healthy();
        stale.fresh = false;
        assert!(!is_healthy(&stale));
        assert!(status(&stale).starts_with("Unknown: sentinel 1 has no contact"));
        // Without a majority, peers cannot be committed as down.
        stale.peers[0].connected = false;
        stale.peers[1].connected = false;
        stale.peers[2].connected = false;
        let expected = "Sentinels 2 (127.0.0.1:26479) and 3 (127.0.0.1:26579) are unreachable: 1 of 3 are reachable, and a \
                    failover needs 2.\n";
        assert!(status(&stale).contains(expected), "{}", status(&stale));
    }

    #[test]
    fn failed_persistence_is_a_warning_in_a_healthy_fleet() {
        let mut stats = crate::observe::sample::stats();
        stats.persistence.last_save_ok = Some(false);
        let mut fleet = healthy();
        fleet.groups[0].master.stats = Some(stats.into());
        let text = status(&fleet);
        assert!(
            is_healthy(&fleet) && text.contains("Warning: The last RDB save of 127.0.0.1:6380"),
            "{text}"
        );
    }

    #[test]
    fn durability_is_shown_only_for_synchronous_groups() {
        assert!(!status(&healthy()).contains("Durability"));
        let mut fleet = crate::observe::sample::synchronous();
        let text = status(&fleet);
        assert!(is_healthy(&fleet), "{text}");
        assert_eq!(
            text.matches("Durability: sync, when-degraded refuse, degraded for 4 s in total").count(),
            1
        );
        assert!(text.contains("Commit latency: p50 0.18 ms, p99 1.2 ms"), "{text}");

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
        group.policy.paused = Some(crate::model::policy::PauseStatus {
            since_ms: 1000,
            until_ms: Some(61_000),
            ..Default::default()
        });
        group.policy.flapping = true;
        let text = policy_lines(&group).join("\n");
        assert!(text.contains("00:01:01.000Z.") && text.contains("vedette acknowledge mymaster"), "{text}");
    }
}
