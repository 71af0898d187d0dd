//! The card of one group: its situation, master, replicas and running failover.

use super::actions;
use super::instance;
use super::policy;
use super::topology;
use super::usage;
use super::{ago_or_none, bytes, plural};
use crate::model::status::{FailoverStatus, GroupStatus, REPLICA_AWAY, Status};
use crate::observe::durability;
use crate::observe::view::{Element, el};
use crate::stdx::calendar;
use crate::stdx::time::Wall;

pub(super) fn is_healthy(group: &GroupStatus) -> bool {
    group.state() == "ok" && group.failover.is_none()
}

/// A missing replica does not affect clients, but operators should see it.
pub(super) fn lacks_a_replica(group: &GroupStatus) -> bool {
    group.state() == REPLICA_AWAY && group.failover.is_none()
}

pub(super) fn tone(group: &GroupStatus) -> &'static str {
    match group {
        _ if is_healthy(group) => "ok",
        _ if group.failover.is_some() => "busy",
        _ if group.why_not_served().is_some() || group.master.sdown => "bad",
        _ if group.durability.refuses_writes() => "bad",
        _ => "warn",
    }
}

pub(super) fn card(group: &GroupStatus, status: &Status, key: usize) -> Element {
    let tone = tone(group);
    let situation = if group.failover.is_some() { "failover" } else { group.state() };
    let head = el("div", "cardhead")
        .child(el("h2", "").text(&*group.name))
        .child(el("span", &format!("pill {tone}")).text(situation))
        .children(durability_tag(group))
        .child(
            el("span", "epoch")
                .attr("title", "increases with every failover, usually by more than 1")
                .text(format!("epoch {}", group.epoch)),
        );
    let mut card = el("section", &format!("card group {tone}{}", if status.fresh { "" } else { " old" }))
        .attr("data-key", format!("g{key}"))
        .child(head)
        .child(el("p", "summary").text(&*group.summary))
        .children(durability_notes(group))
        .children(policy::notes(group))
        .children(actions::bar(group));
    if let Some(failover) = &group.failover {
        card = card.child(progress(failover));
    }
    card.child(servers(group, status, key))
        .children(usage::rows(group, status.time_ms))
        .child(facts(group))
        .children(durability_facts(group, status.time_ms))
}

/// The durability mode. `None` for an asynchronous group.
pub(super) fn durability_tag(group: &GroupStatus) -> Option<Element> {
    let status = &group.durability;
    let class = if status.problem().is_some() { "tag warn" } else { "tag" };
    (!status.is_async()).then(|| el("span", class).attr("title", "durability").text(durability::mode(status)))
}

fn durability_notes(group: &GroupStatus) -> impl Iterator<Item = Element> {
    let class = if group.durability.refuses_writes() { "note bad" } else { "note warn" };
    durability::problems(&group.durability).into_iter().map(move |problem| el("p", class).text(problem))
}

fn durability_facts(group: &GroupStatus, now_ms: u64) -> Option<Element> {
    let status = Some(&group.durability).filter(|status| !status.is_async())?;
    let time_degraded = match status.time_degraded_ms(now_ms) {
        0 => "none".to_owned(),
        ms => durability::duration(ms),
    };
    Some(
        el("dl", "facts")
            .child(fact("Durability", durability::mode(status)))
            .child(fact("When degraded", status.when_degraded.to_string()))
            .child(fact("Time degraded", time_degraded))
            .child(fact(
                "Commit latency",
                status.commit_latency.map_or("unknown".to_owned(), durability::latency),
            )),
    )
}

fn fact(name: &str, value: String) -> Element {
    el("div", "").child(el("dt", "").text(name)).child(el("dd", "").text(value))
}

/// The topology drawing, with a card for each server beside it.
fn servers(group: &GroupStatus, status: &Status, key: usize) -> Element {
    let replicas = group.replicas.iter().map(|replica| instance::card(replica, "replica", group));
    let nodes = el("div", "nodes").child(instance::card(&group.master, "master", group)).children(replicas);
    el("div", "servers").child(el("div", "picture").child(topology::drawing(group, status, key))).child(nodes)
}

/// A group in one line, which keeps the page of a large fleet readable.
pub(super) fn line(group: &GroupStatus, key: usize) -> Element {
    let worst = group.replicas.iter().filter_map(|replica| replica.lag_bytes).max();
    let replicas = group.replicas.len();
    let master_usage = group.master.stats.as_deref().and_then(crate::observe::usage::summary);
    el("li", &format!("dot {} groupline", tone(group)))
        .attr("data-key", format!("g{key}"))
        .child(el("strong", "").text(&*group.name))
        .child(el("span", "mono").text(group.master.address.to_string()))
        .child(el("span", "dim").text(format!("{replicas} replica{}", plural(replicas))))
        .child(
            el("span", "dim")
                .text(worst.map_or("lag unknown".to_owned(), |lag| format!("lag {}", bytes(lag)))),
        )
        .children(durability_tag(group))
        .children(master_usage.map(|text| el("span", "dim").text(text)))
        .child(el("span", "epoch").text(format!("epoch {}", group.epoch)))
}

fn facts(group: &GroupStatus) -> Element {
    let quorum = group.sync_quorum;
    let wait_quorum = if quorum == 0 {
        "no replica, no guarantee".to_owned()
    } else {
        match group.sync_set.len() {
            0 => format!("{quorum}, but no replica is in sync"),
            members => format!("{quorum} of {members} in sync"),
        }
    };
    let switched = match group.last_switch_ms {
        Some(at) => calendar::rfc3339(Wall(at)).replace('T', " ").chars().take(19).collect(),
        None => "never".to_owned(),
    };
    el("dl", "facts")
        .child(fact("Mode", group.mode.clone()))
        .child(fact(
            if group.durability.mode.is_async() { "WAIT quorum" } else { "Sync quorum" },
            wait_quorum,
        ))
        .child(fact("Down quorum", format!("{} sentinel{}", group.quorum, plural(group.quorum))))
        .child(fact("Down after", ago_or_none(Some(group.down_after_ms))))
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
    let text = format!("{}. {successor} Epoch {}, since {began}.", trim(&failover.cause), failover.epoch);
    el("div", "failover")
        .child(el("ol", "steps").children(steps))
        .child(el("p", "").child(el("code", "").text(&*failover.phase)).text(" ").text(text))
}

fn trim(cause: &str) -> &str {
    cause.trim_end_matches('.')
}
