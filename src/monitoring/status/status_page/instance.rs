//! One data server, as master or replica.

use super::ago_or_none;
use crate::base::model::problems::has_recent_switchover;
use crate::base::model::status::ReportedRole;
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::monitoring::status::overview;
use crate::monitoring::status::usage::size;
use crate::monitoring::status::view::{Element, el};

pub(super) fn row(
    instance: &InstanceStatus,
    role: &'static str,
    group: &GroupStatus,
    is_switching: bool,
    now_ms: u64,
) -> Element {
    let (tone, state) = state(instance, role);
    // A server's last report can precede the end of the switchover, without being a problem.
    let is_catching_up = tone != "ok" && has_recent_switchover(group, now_ms);
    let (tone, state) = match (is_switching || is_catching_up) && !instance.sdown && !instance.odown {
        true => ("busy", "switching over"),
        false => (tone, state),
    };
    let successor = group.failover.as_ref().and_then(|failover| failover.successor.as_ref());
    let chosen = role == "replica" && successor == Some(&instance.address);
    let head = el("div", "nodehead")
        .child(el("span", &format!("role {role}")).text(role))
        .child(el("span", "address").text(instance.address.to_string()))
        .child(el("span", &format!("state {tone}")).text(state));
    let mut values = el("dl", "values");
    let mut value = |name: &str, class: &str, text: String| {
        let pair = el("div", class).child(el("dt", "").text(name)).child(el("dd", "").text(text));
        values = std::mem::replace(&mut values, el("dl", "values")).child(pair);
    };
    if role == "replica" {
        // The last report of an unreachable replica is stale.
        let is_up = instance.reachable && !instance.sdown;
        let (class, text) = match overview::lag(group, instance).filter(|_| is_up) {
            Some(0) => ("good", "none".to_owned()),
            Some(lag) => ("", size(lag)),
            None => ("", "unknown".to_owned()),
        };
        value("lag", class, text);
        let (class, text) = match instance.link_up.filter(|_| is_up) {
            Some(true) => ("good", "up"),
            Some(false) => ("poor", "down"),
            None => ("", "unknown"),
        };
        value("link", class, text.to_owned());
    }
    value("last reply", "", ago_or_none(instance.last_reply_ms));
    let mut tags = el("div", "tags").child(el("span", "tag version").text(overview::version(instance)));
    let mut tag = |class: &str, text: String| {
        tags = std::mem::replace(&mut tags, el("div", "tags")).child(el("span", class).text(text));
    };
    if instance.paused.is_some() {
        tag("tag warn", "in maintenance".to_owned());
    }
    if let Some(zone) = &instance.zone {
        tag("tag", format!("zone {zone}"));
    }
    if chosen {
        tag("tag busy", "selected for promotion".to_owned());
    }
    if let Some(source) =
        instance.follows.as_ref().filter(|w| role == "replica" && **w != group.master.address)
    {
        tag("tag warn", format!("follows {source}"));
    }
    if role == "replica" {
        if overview::is_in_sync(instance) {
            tag("tag ok", "in sync".to_owned());
        } else if instance.standby {
            tag("tag", format!("standby, {}", overview::standby_lag(instance)));
        } else if let Some(seconds) = instance.seconds_behind() {
            tag("tag warn", format!("{seconds} s behind"));
        } else if instance.in_sync_set {
            tag("tag", "disconnected, still in sync set".to_owned());
        } else {
            tag("tag", "not in sync set".to_owned());
        }
    }
    let expected = if role == "master" { ReportedRole::Master } else { ReportedRole::Replica };
    if instance.reachable && instance.role != expected && instance.role != ReportedRole::Unknown {
        tag("tag warn", format!("reports role {}", instance.role));
    }
    if let Some(priority) = instance.priority.filter(|&priority| priority != 100) {
        tag("tag", if priority == 0 { "never promoted".to_owned() } else { format!("priority {priority}") });
    }
    el("li", &format!("node {role} {tone}")).child(head).child(tags).child(values)
}

pub(super) fn state(instance: &InstanceStatus, role: &str) -> (&'static str, &'static str) {
    match instance {
        _ if instance.odown || instance.sdown => ("bad", "down"),
        _ if !instance.reachable => ("warn", "unreachable"),
        _ if role == "master" && instance.role == ReportedRole::Replica => ("bad", "up, not serving"),
        _ if role == "replica" && instance.link_up == Some(false) => ("warn", "up, not streaming"),
        _ => ("ok", "up"),
    }
}
