//! Renders a status snapshot as text. The labels and columns are shared by `status`, `watch` and `up`.

mod group;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use group::{durability_lines, headline, instance_columns, instance_row};

use super::{cluster, events, summary};
use crate::base::model::archive_status::ArchiveStatus;
use crate::base::model::event::EventKind;
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::model::{NodeId, problems};
use crate::monitoring::status::overview::{self, GroupProblems};
use comfy_table::{Table, presets};
use std::collections::BTreeMap;

const BACKUPS_SHOWN: usize = 8;
const PROXIES_SHOWN: usize = 8;
const EVENTS_SHOWN: usize = 8;
/// In a larger fleet, healthy groups are only counted.
const GROUPS_SHOWN: usize = 20;
pub(crate) const NO_GROUPS: &str =
    "No group is monitored yet; add one with: vedette group add NAME HOST:PORT";

/// The output of `vedette status`: a one-line summary, the problems, then the details. `verbose` lists all
/// problems and groups, and adds the internals of replication and the newest raw events.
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
    text.extend(groups.iter().map(|group| group::details(group, status, &problems, verbose)));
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
    text.push_str(&labelled(
        "backed up",
        overview::backups(status, if verbose { usize::MAX } else { BACKUPS_SHOWN }),
    ));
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

/// Each sentinel with a description such as `#2 127.0.0.1:26479 leader`. A bare ID would read as a count.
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
        peers.insert(peer.id, format!("#{} {}{role}{lost}{mark}", peer.id, peer.address));
    }
    peers.entry(status.node).or_insert_with(|| {
        let own = status.tolerance.iter().flat_map(|it| &it.sentinels).find(|it| it.id == status.node);
        let address = own.map_or(String::new(), |own| format!(" {}", own.address));
        let leader = if status.raft_leader == Some(status.node) { " leader" } else { "" };
        format!("#{}{address}{leader} (this one)", status.node)
    });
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
