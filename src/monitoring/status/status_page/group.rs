//! Lists of groups and shards. Each is one line that opens to its servers, settings and running failover.

use super::{actions, ago_or_none, fold, instance, plural, policy, problems};
use crate::base::model::problems::{Problem, Severity};
use crate::base::model::status::{FailoverStatus, GroupStatus, Status};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::overview::{self, GroupProblems};
use crate::monitoring::status::view::{Element, el};
use crate::monitoring::status::{durability, usage};
use std::collections::{BTreeMap, BTreeSet};

/// A longer list folds its healthy groups, and the unhealthy ones beyond this count.
const LINES_SHOWN: usize = 8;
/// The number of unhealthy groups that are open at first.
const OPEN_MAX: usize = 2;
/// Every live update has the whole page. In a larger fleet, only this many notable groups therefore have all
/// figures of their servers.
const WITH_FIGURES_MAX: usize = 24;
/// For the same reason, the other groups of a still larger fleet are lines that do not open.
const WITH_SERVERS_MAX: usize = 128;

/// What a group shows in addition if it is a shard.
pub(super) struct ShardParts {
    /// The CSS class of its colour in the slot map.
    pub colour: String,
    pub tags: Vec<Element>,
    pub size: String,
    pub facts: Vec<Element>,
}

pub(super) struct Groups<'a> {
    pub status: &'a Status,
    problems: GroupProblems<'a>,
    by_name: BTreeMap<&'a str, &'a GroupStatus>,
    /// At most [`WITH_FIGURES_MAX`] names, most severe first.
    notable: Vec<&'a str>,
    /// The groups that are in a planned switchover.
    switching: BTreeSet<&'a str>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(status: &'a Status, open: &'a [Problem]) -> Self {
        let problems = GroupProblems::new(status, open);
        let mut notable: Vec<_> = status.groups.iter().filter(|group| problems.is_notable(group)).collect();
        notable.sort_by_key(|group| problems.rank(group));
        let notable = notable.into_iter().take(WITH_FIGURES_MAX).map(|group| group.name.as_str()).collect();
        let by_name = status.groups.iter().map(|group| (group.name.as_str(), group)).collect();
        let switchovers = open.iter().filter(|problem| problems::is_switchover(problem));
        let switching = switchovers.filter_map(|problem| problem.group.as_deref()).collect();
        Groups { status, problems, by_name, notable, switching }
    }

    pub(super) fn is_switching(&self, name: &str) -> bool {
        self.switching.contains(name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a GroupStatus> {
        self.by_name.get(name).copied()
    }

    /// Lists unhealthy groups first. `name` identifies the list's fold.
    pub(super) fn list(
        &self,
        name: &str,
        noun: &str,
        mut groups: Vec<(&GroupStatus, Option<ShardParts>)>,
    ) -> Element {
        groups.sort_by_key(|(group, _)| self.problems.rank(group));
        let notable = groups.iter().filter(|(group, _)| self.problems.is_notable(group)).count();
        let shown = if groups.len() > LINES_SHOWN { notable.min(LINES_SHOWN) } else { groups.len() };
        let adjective = if notable <= shown && self.status.fresh { "healthy" } else { "more" };
        let rows = groups.into_iter().map(|(group, shard)| self.row(group, shard)).collect();
        fold::list(name, &format!("{adjective} {noun}"), rows, shown)
    }

    fn row(&self, group: &GroupStatus, shard: Option<ShardParts>) -> Element {
        let (tone, state) = match self.problems.severity(&group.name) {
            None if !self.status.fresh => ("idle", "unknown"),
            None if group.failover.is_some() => ("busy", "failover"),
            Some(Severity::Notice) if self.is_switching(&group.name) => ("busy", "switching over"),
            severity => (problems::tone(severity), self.problems.state(&group.name)),
        };
        let is_shard = shard.is_some();
        let (name, tags, size, shard_facts) = match shard {
            Some(shard) => {
                (el("h3", &format!("name {}", shard.colour)), shard.tags, Some(shard.size), shard.facts)
            }
            None => {
                let memory = group.master.stats.as_ref().and_then(|stats| usage::memory(&stats.memory));
                (el("h2", "name"), Vec::new(), memory, Vec::new())
            }
        };
        let total = self.status.groups.len();
        let position = self.notable.iter().position(|name| *name == group.name);
        let can_open = position.is_some() || total <= WITH_SERVERS_MAX;
        let head = el(if can_open { "summary" } else { "div" }, "grouphead")
            .child(name.text(&*group.name))
            .child(el("span", &format!("pill {tone}")).text(state))
            .children(durability_tag(group))
            .children(group.policy.paused.as_ref().map(|_| el("span", "tag busy").text("in maintenance")))
            .children(tags)
            .child(el("span", "brief dim").text(brief(group, size, is_shard, can_open)));
        let row = el("li", "group").attr("data-key", fold::id(&group.name));
        if !can_open {
            return row.child(head);
        }
        let is_open = total == 1 || position.is_some_and(|position| position < OPEN_MAX);
        let has_figures = position.is_some() || total <= WITH_FIGURES_MAX;
        let body = self.body(group, shard_facts, has_figures);
        row.child(fold::new(&format!("group {}", group.name), head, is_open).child(body))
    }

    fn body(&self, group: &GroupStatus, shard_facts: Vec<Element>, has_figures: bool) -> Element {
        let now_ms = self.status.time_ms;
        let notes = el("div", "")
            .children(self.problems.remaining_summary(group).map(|text| el("p", "summary").text(text)))
            .children(policy::notes(group))
            .children(group.failover.as_ref().map(progress));
        let replicas = group.replicas.iter().map(|replica| (replica, "replica"));
        let servers = std::iter::once((&group.master, "master")).chain(replicas).map(|(server, role)| {
            instance::row(server, role, group, self.is_switching(&group.name), now_ms)
                .children(super::usage::of_server(server, now_ms, has_figures))
        });
        let details = fold::closed(&format!("details {}", group.name), "Settings and counters".to_owned());
        el("div", "groupbody")
            .child(notes)
            .child(el("ul", "nodes").children(servers))
            .children((!shard_facts.is_empty()).then(|| el("dl", "facts").children(shard_facts)))
            .child(details.child(facts(group).children(durability_facts(group, now_ms))))
            .children(actions::bar(group))
    }
}

/// The figures in a group's line.
fn brief(group: &GroupStatus, size: Option<String>, is_shard: bool, can_open: bool) -> String {
    let mut parts = Vec::from_iter(size);
    parts.push(format!("{}/{} in sync", overview::replicas_in_sync(group), group.local_replicas().count()));
    if is_shard || !can_open {
        parts.push(format!("master {}", group.master.address));
    }
    if !can_open {
        parts.extend(group.servers().map(overview::version).collect::<BTreeSet<_>>());
    }
    parts.join(" \u{b7} ")
}

/// The durability mode. `None` for an asynchronous group.
fn durability_tag(group: &GroupStatus) -> Option<Element> {
    let status = &group.durability;
    (!status.is_async()).then(|| el("span", "tag").attr("title", "durability").text(durability::mode(status)))
}

fn durability_facts(group: &GroupStatus, now_ms: u64) -> Vec<Element> {
    let status = &group.durability;
    if status.is_async() {
        return Vec::new();
    }
    let time_degraded = match status.time_degraded_ms(now_ms) {
        0 => "none".to_owned(),
        ms => super::ago(ms),
    };
    vec![
        fact("Durability", durability::mode(status)),
        fact("When degraded", status.when_degraded.to_string()),
        fact("Time degraded", time_degraded),
        fact("Commit latency", status.commit_latency.map_or("unknown".to_owned(), durability::latency)),
    ]
}

pub(super) fn fact(name: &str, value: String) -> Element {
    el("div", "").child(el("dt", "").text(name)).child(el("dd", "").text(value))
}

fn facts(group: &GroupStatus) -> Element {
    let quorum = group.sync_quorum;
    let wait_quorum = if quorum == 0 {
        "no replica, no guarantee".to_owned()
    } else {
        match group.sync_set.len() {
            0 => format!("{quorum}, but no replica is in sync"),
            members => format!("{quorum} of {members}"),
        }
    };
    let switched = match group.last_switch_ms {
        Some(at) => calendar::rfc3339(Wall(at)).replace('T', " ").chars().take(19).collect(),
        None => "never".to_owned(),
    };
    el("dl", "facts")
        .child(fact("Mode", group.mode.to_string()))
        .child(fact(
            if group.durability.mode.is_async() { "WAIT quorum" } else { "Sync quorum" },
            wait_quorum,
        ))
        .child(fact("Down quorum", format!("{} sentinel{}", group.quorum, plural(group.quorum))))
        .child(fact("Down after", ago_or_none(Some(group.down_after_ms))))
        .child(fact("Epoch", group.epoch.to_string()))
        .child(fact("Failovers", group.failovers.to_string()))
        .child(fact("Last failover", switched))
}

/// Display names of the failover steps, with the Redis phases that each covers.
const STEPS: &[(&str, &[&str])] = &[
    ("Freeze and select", &["none", "wait_start", "select_slave"]),
    ("Promote and confirm", &["send_slaveof_noone", "wait_promotion"]),
    ("Reconfigure replicas", &["reconf_slaves", "update_config"]),
];

fn progress(failover: &FailoverStatus) -> Element {
    let current = STEPS.iter().position(|(_, phases)| phases.contains(&failover.phase.as_str()));
    let steps = STEPS.iter().enumerate().map(|(index, (name, _))| {
        let class = match current {
            Some(current) if index < current => "done",
            Some(current) if index == current => "now",
            _ => "",
        };
        el("li", class).text(*name)
    });
    let successor = match &failover.successor {
        Some(address) => format!("New master: {address}."),
        None => "No replica is selected yet.".to_owned(),
    };
    let began = calendar::time_of_day(Wall(failover.started_ms));
    let text = format!("{}. {successor} Since {began}.", trim(&failover.cause));
    el("div", "failover")
        .child(el("ol", "steps").children(steps))
        .child(el("p", "").child(el("code", "").text(&*failover.phase)).text(" ").text(text))
}

fn trim(cause: &str) -> &str {
    cause.trim_end_matches('.')
}
