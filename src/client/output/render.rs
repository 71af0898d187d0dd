//! Renders a status snapshot as text. The labels and columns are shared by `status`, `watch` and `up`.

use super::summary::{self, Naming};
use super::{cluster, events};
use crate::base::model::archive_status::ArchiveStatus;
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::event::EventKind;
use crate::base::model::incident::Outcome;
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::status::{GroupStatus, InstanceStatus, LeaseStatus, Status};
use crate::base::model::{NodeId, problems};
use crate::monitoring::status::overview::{self, GroupProblems};
use crate::monitoring::status::{durability, usage};
use comfy_table::{Table, presets};
use std::collections::BTreeMap;

const PROXIES_SHOWN: usize = 8;
const EVENTS_SHOWN: usize = 8;
/// In a larger fleet, healthy groups are only counted.
const GROUPS_SHOWN: usize = 20;
pub(crate) const NO_GROUPS: &str =
    "No group is monitored yet; add one with: vedette group add NAME HOST:PORT";

/// The output of `vedette status`: a one-line summary, the problems, then the details. `verbose` lists all
/// problems and groups, and adds the newest raw events.
pub(crate) fn status(status: &Status, verbose: bool) -> String {
    let open = problems::of(status);
    let problems = GroupProblems::new(status, &open);
    let tolerance = status.tolerance.iter().filter(|_| status.fresh).map(|it| format!("{}\n", it.summary));
    let mut text = format!("{}\n{}\n", summary::fleet(status), String::from_iter(tolerance));
    text.push_str(&super::problems::text(&open, status.time_ms, verbose));
    if status.observing {
        text.push_str(&observations(status));
    }
    let mut groups = worst_first(status, &problems);
    if !verbose && groups.len() > GROUPS_SHOWN {
        groups.truncate(GROUPS_SHOWN);
        groups.retain(|group| problems.is_notable(group));
    }
    text.extend(groups.iter().map(|group| group_details(group, status, &problems)));
    if groups.len() < status.groups.len() {
        let rest = summary::counted(status.groups.len() - groups.len(), "group");
        text.push_str(&format!("Not shown: {rest}. List all with: vedette status --verbose\n\n"));
        text.push_str(&server_versions(&status.groups));
    }
    // A sentinel without quorum contact, or one that has not joined yet, does not know the fleet's groups.
    if status.groups.is_empty() && status.fresh {
        text.push_str(&format!("{NO_GROUPS}\n\n"));
    }
    for entry in &status.clusters {
        text.push_str(&format!("{}  (details: vedette cluster status)\n", cluster::headline(entry)));
    }
    text.push_str(&sentinel_versions(status));
    text.push_str(&proxies(&Vec::from_iter(&status.proxies), verbose));
    let archives = status.archives.iter();
    match archives.len() {
        count if count > GROUPS_SHOWN && !verbose => {
            text.push_str(&format!("archives   {}\n", overview::tally(archives.map(|it| it.state.name()))));
        }
        _ => text.extend(archives.map(archive)),
    }
    for webhook in
        status.webhooks.iter().filter(|webhook| webhook.pending > 0 || webhook.last_error.is_some())
    {
        let why = webhook.last_error.as_deref().unwrap_or("waiting");
        if !overview::has_webhook_problem(&open, &webhook.name) {
            text.push_str(&format!("webhook    {}: {} pending, {why}\n", webhook.name, webhook.pending));
        }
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

pub(super) fn worst_first<'a>(status: &'a Status, problems: &GroupProblems<'_>) -> Vec<&'a GroupStatus> {
    let mut groups: Vec<_> = status.groups.iter().collect();
    groups.sort_by_key(|group| problems.rank(group));
    groups
}

fn group_details(group: &GroupStatus, status: &Status, problems: &GroupProblems<'_>) -> String {
    let mut text = format!("{}\n", headline(group, problems));
    let lines = problems
        .remaining_summary(group)
        .into_iter()
        .chain(durability_facts(&group.durability, status.time_ms));
    for line in lines
        .chain(zones(group))
        .chain(standby(group))
        .chain(policy_lines(group))
        .chain(last_failover(group, status))
    {
        text.push_str(&format!("  {line}\n"));
    }
    let mut table = table(&instance_columns(group));
    for instance in group.servers() {
        table.add_row(instance_row(group, instance));
    }
    text.push_str(&indent(&table));
    // A line of its own, because more columns would not fit in a terminal of 80.
    if let Some(usage) = group.master.stats.as_deref().and_then(usage::summary) {
        text.push_str(&format!("  Master: {usage}\n"));
    }
    text + "\n"
}

/// One line per version. If there are several, as during an upgrade, each names its first servers.
pub(super) fn server_versions<'a>(groups: impl IntoIterator<Item = &'a GroupStatus>) -> String {
    let mut by_version = BTreeMap::<String, Vec<String>>::new();
    for server in groups.into_iter().flat_map(GroupStatus::servers) {
        let software = server.stats.as_ref().and_then(|stats| stats.software.as_ref());
        let version = software.map_or("version unknown".to_owned(), ToString::to_string);
        by_version.entry(version).or_default().push(server.address.to_string());
    }
    let lines = by_version.iter().map(|(version, servers)| match by_version.len() {
        1 => format!("{version}: all {}", servers.len()),
        _ => format!("{version}: {}", overview::first_servers(servers)),
    });
    labelled("servers", lines)
}

/// One line per sentinel.
pub(super) fn sentinel_versions(status: &Status) -> String {
    let lines = sentinels(status).into_iter().map(|(id, text)| match status.sentinel_version(id) {
        Some(version) => format!("{text}, vedette {version}"),
        None => text,
    });
    labelled("sentinels", lines)
}

pub(super) fn archive(archive: &ArchiveStatus) -> String {
    let state =
        format!("{}: {}, {}", archive.name, archive.state.name(), overview::archive_progress(archive));
    labelled("archive", [state, archive.destination.clone()].into_iter().filter(|line| !line.is_empty()))
}

pub(super) fn proxies(proxies: &[&ProxyStatus], verbose: bool) -> String {
    let shown = if verbose { proxies.len() } else { PROXIES_SHOWN.min(proxies.len()) };
    let line = |proxy: &&ProxyStatus| {
        format!("{} for {}: {}, {}", proxy.id(), proxy.name, proxy.state(), overview::proxy_details(proxy))
    };
    let more = (shown < proxies.len())
        .then(|| format!("{} more; see vedette status --verbose", proxies.len() - shown));
    labelled("proxies", proxies[..shown].iter().map(line).chain(more))
}

fn labelled(label: &str, lines: impl Iterator<Item = String>) -> String {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("{label:<11}{line}\n")).collect()
}

/// Aborted attempts are skipped, because the remedy in their reason may no longer apply.
fn last_failover(group: &GroupStatus, status: &Status) -> Option<String> {
    let incident = status.incidents.iter().find(|incident| {
        incident.group == group.name && !matches!(incident.outcome, Outcome::Open | Outcome::Aborted)
    })?;
    let time = events::clock(summary::settled_at_ms(incident)?);
    Some(format!("Last failover, at {time}: {}.", summary::outcome(incident, status, Naming::HostAndPort)?))
}

/// The problems and facts of a group's durability, for output without the list of problems.
pub(crate) fn durability_lines(status: &DurabilityStatus, now_ms: u64) -> Vec<String> {
    [durability::problems(status), durability_facts(status, now_ms)].concat()
}

/// Empty for an asynchronous group.
fn durability_facts(status: &DurabilityStatus, now_ms: u64) -> Vec<String> {
    if status.is_async() {
        return Vec::new();
    }
    let mut lines = vec![format!("Durability: {}", durability::summary(status, now_ms))];
    lines.extend(
        status.commit_latency.map(|latency| format!("Commit latency: {}", durability::latency(latency))),
    );
    lines
}

/// `Zones: east (a:6379, b:6379), west (c:6379)`. `None` if no server has one.
fn zones(group: &GroupStatus) -> Option<String> {
    let mut by_zone = BTreeMap::<&str, Vec<String>>::new();
    for server in group.servers() {
        if let Some(zone) = server.zone.as_deref() {
            by_zone.entry(zone).or_default().push(server.address.to_string());
        }
    }
    let zones =
        Vec::from_iter(by_zone.iter().map(|(zone, servers)| format!("{zone} ({})", servers.join(", "))));
    (!zones.is_empty()).then(|| format!("Zones: {}", zones.join(", ")))
}

/// The lag of the replica that a takeover would choose.
fn standby(group: &GroupStatus) -> Option<String> {
    let best =
        group.replicas.iter().filter(|it| it.standby).min_by_key(|it| it.lag_ms.unwrap_or(u64::MAX))?;
    Some(format!("Standby site: {}", overview::standby_lag(best)))
}

/// Status lines about a group's maintenance, planned switchover and restore.
fn policy_lines(group: &GroupStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(pause) = &group.policy.paused {
        let end =
            pause.until_ms.map_or("until resumed".to_owned(), |at| format!("until {}", events::clock(at)));
        lines.push(format!("In maintenance since {}, {end}.", events::clock(pause.since_ms)));
    }
    if let Some(restore) = &group.restore {
        lines.push(format!("Since {}, the {}.", events::clock(restore.since_ms), restore.summary()));
    }
    if let Some(to) = &group.policy.handover_to {
        lines.push(format!("The preferred replica {to} becomes master once it has caught up."));
    }
    lines
}

/// `mymaster  ok  epoch 2  mode safe  sync quorum 1`
pub(super) fn headline(group: &GroupStatus, problems: &GroupProblems<'_>) -> String {
    let mut line = format!(
        "{}  {}  epoch {}  mode {}  sync quorum {}",
        group.name,
        problems.state(&group.name),
        group.epoch,
        group.mode,
        group.sync_quorum
    );
    if let Some(failover) = &group.failover {
        line.push_str(&format!("  failover: {} ({})", failover.phase, failover.cause));
    }
    line
}

/// The last column is blank for a stock master, which has no lease, and on a follower, which does not know it.
pub(super) fn instance_columns(group: &GroupStatus) -> [&'static str; 7] {
    let lease = if group.master.lease_status() == LeaseStatus::Unknown { "" } else { "lease from" };
    ["role", "address", "version", "state", "offset", "lag", lease]
}

/// One cell per column of [`instance_columns`].
pub(crate) fn instance_row(group: &GroupStatus, instance: &InstanceStatus) -> [String; 7] {
    let is_master = instance.address == group.master.address;
    [
        if is_master { "master" } else { "replica" }.to_owned(),
        instance.address.to_string(),
        overview::version(instance),
        state(instance, is_master),
        instance.offset.map(|offset| offset.to_string()).unwrap_or_default(),
        overview::lag(group, instance).filter(|_| !is_master).map(usage::size).unwrap_or_default(),
        match instance.lease_status() {
            LeaseStatus::ByReplicas => "replicas".to_owned(),
            LeaseStatus::ByLease { .. } => "sentinels".to_owned(),
            LeaseStatus::NoLease => "no lease".to_owned(),
            LeaseStatus::Unknown => String::new(),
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
    if instance.standby {
        state.push_str(", standby");
    }
    if instance.paused.is_some() {
        state.push_str(", in maintenance");
    }
    if let Some(seconds) = instance.seconds_behind().filter(|_| !instance.standby) {
        state.push_str(&format!(", {seconds} s behind"));
    } else if !is_master && instance.in_sync_set {
        state.push_str(if overview::is_in_sync(instance) { ", in sync" } else { ", in sync set" });
    }
    if instance.reachable && is_master != (instance.role == "master") && instance.role != "unknown" {
        state.push_str(&format!(", reports role {}", instance.role));
    }
    state
}

/// Each sentinel with a description such as `2 127.0.0.1:26479 leader`.
pub(super) fn sentinels(status: &Status) -> BTreeMap<NodeId, String> {
    let mut peers = BTreeMap::new();
    for peer in &status.peers {
        let own = peer.id == status.node;
        let leader = if status.raft_leader == Some(peer.id) { " leader" } else { "" };
        let role = match peer.learner {
            true if status.is_standby_sentinel(peer.id) => " standby",
            true => " non-voter",
            false => leader,
        };
        let lost = match peer.connected {
            _ if peer.down => " (down)",
            false if !own => " (not connected)",
            _ => "",
        };
        let mark = if own { " (this one)" } else { "" };
        peers.insert(peer.id, format!("{} {}{role}{lost}{mark}", peer.id, peer.address));
    }
    peers.entry(status.node).or_insert_with(|| format!("{} {} (this one)", status.node, status.raft_role));
    peers
}

pub(crate) fn table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns);
    table
}

pub(crate) fn indent(table: &Table) -> String {
    table.lines().map(|line| format!(" {}\n", line.trim_end())).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::summary::is_healthy;
    use super::*;
    use crate::base::model::Address;
    use crate::base::model::status::PeerStatus;

    pub(crate) fn instance(port: u16, role: &str) -> InstanceStatus {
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
        for expected in
            ["mymaster  ok  epoch 2", "127.0.0.1:6380", "in sync", "lease from", "2 127.0.0.1:26479 leader"]
        {
            assert!(text.contains(expected), "{expected} is missing in:\n{text}");
        }
        assert!(is_healthy(&healthy()));
    }

    #[test]
    fn a_group_is_not_ok_without_a_majority() {
        let text = status(&Status { fresh: false, ..healthy() });
        assert!(text.contains("mymaster  unknown  epoch 2"), "{text}");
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
        assert_eq!(instance_row(group, &on_follower)[6], "");
        assert_eq!(instance_columns(&GroupStatus { master: on_follower.clone(), ..group.clone() })[6], "");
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
        fleet.groups[0].summary =
            "The master is up, but 127.0.0.1:6379 is down. The sync quorum is 2.".into();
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
}
