//! Describes what changed between two status snapshots, with one line per change that an operator cares about.
//!
//! Failovers are read from the incident records. A snapshot holds only the newest events, and one failover of
//! a large group emits more than that.

use super::{Naming, outcome, sentinels, settled_at_ms};
use crate::base::model::Address;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::incident::Outcome;
use crate::base::model::status::Status;

/// The committed changes from `before` to `now`, oldest first. `now` must not lag behind `before`.
pub(crate) fn changes(before: &Status, now: &Status, naming: Naming) -> Vec<String> {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for incident in now.incidents.iter().rev() {
        let was_settled =
            before.incidents.iter().any(|old| old.id == incident.id && old.outcome != Outcome::Open);
        if !was_settled && let Some(line) = outcome(incident, now, naming) {
            lines.push((settled_at_ms(incident).unwrap_or(0), line));
        }
    }
    let last_id = before.events.last().map_or(0, |event| event.id);
    let events: Vec<&Event> = now.events.iter().filter(|event| event.id > last_id).collect();
    for (index, event) in events.iter().enumerate() {
        let line = match event.kind {
            EventKind::SyncSet => joined_sync_set(event, &events[..index], before, naming),
            _ => describe(event, now, naming),
        };
        lines.extend(line.map(|line| (event.at_ms, line)));
    }
    // The sort is stable, so the events of one log entry keep their order.
    lines.sort_by_key(|(at_ms, _)| *at_ms);
    lines.into_iter().map(|(_, line)| line).collect()
}

/// Reports a lost or regained majority, or a new leader. No event announces these.
pub(crate) fn leadership_change(before: &Status, now: &Status) -> Option<String> {
    match (before.fresh, now.fresh, now.raft_leader) {
        (true, false, _) => {
            Some(format!("sentinel {} has no contact with a majority of the sentinels", now.node))
        }
        (false, true, Some(leader)) => {
            Some(format!("the sentinels have a majority again; sentinel {leader} is the leader"))
        }
        (true, true, Some(leader)) if before.raft_leader != Some(leader) => {
            Some(format!("sentinel {leader} is the leader"))
        }
        _ => None,
    }
}

/// Describes one event. Returns `None` for an intermediate step, and for an event that the outcome line of
/// its failover already covers.
fn describe(event: &Event, now: &Status, naming: Naming) -> Option<String> {
    // An event about a sentinel is repeated for every group.
    if event.detail("same_as").is_some() {
        return None;
    }
    let subject = match (event.affected_sentinel(), &event.instance) {
        (Some(id), _) => format!("sentinel {id}"),
        (None, Some(address)) => naming.of(address),
        (None, None) => event.group.clone(),
    };
    let group = &event.group;
    if let Some(summary) = event.durability_summary() {
        return Some(format!("{group}: {summary}"));
    }
    let is_about_master = event.is_about_master();
    let paused = if is_about_master { group } else { &subject };
    Some(match event.kind {
        EventKind::SDown if event.affected_sentinel().is_some() => {
            format!("{subject} is down; {}", sentinels(now))
        }
        EventKind::SDown if is_about_master || is_replaced_master(event, now) => return None,
        EventKind::SDown => format!("replica {subject} is down"),
        EventKind::SDownEnd => format!("{subject} is back"),
        EventKind::AbortNoGoodReplica if !has_incident(event, now) => {
            format!("{subject} needs a failover, but the sentinels refuse it: {}", explanation(event)?)
        }
        EventKind::DurabilityRefused => format!("{group}: {}", explanation(event)?),
        EventKind::FailoverHeld => format!("{group} is on hold: {}", explanation(event)?),
        EventKind::FailoverReleased => format!("{group} is no longer on hold"),
        EventKind::Pause => format!("{paused} is in maintenance"),
        EventKind::PauseEnd => format!("{paused} is no longer in maintenance"),
        EventKind::LeaseLost => format!("{subject} lost its write lease"),
        EventKind::LeaseBack if event.is_news() => format!("{subject} has a write lease again"),
        EventKind::DivergentWrites => {
            format!(
                "{subject} came back with {} bytes that the new master does not have",
                event.detail("bytes")?
            )
        }
        EventKind::DivergentSaved => {
            format!("{subject} saved its unreplicated writes as {}", event.detail("file")?)
        }
        EventKind::MoveCommitted
        | EventKind::MoveAborted
        | EventKind::MoveFailed
        | EventKind::MoveCancelled => describe_move(event)?,
        EventKind::ShardAdded => format!("{group} was added to {}", event.detail("cluster")?),
        EventKind::ShardRemoved => format!("{group} was removed from {}", event.detail("cluster")?),
        EventKind::RebalanceStarted => format!("{} is rebalancing", event.detail("cluster")?),
        EventKind::RebalanceDone => format!("the rebalance of {} has ended", event.detail("cluster")?),
        EventKind::MoveStarted
        | EventKind::ODown
        | EventKind::SwitchMaster
        | EventKind::Reconfirmed
        | EventKind::DataLossRisk
        | EventKind::RebootEmpty => return None,
        kind if kind.ends_attempt() || !event.is_news() => return None,
        kind => {
            let summary = kind.short_summary().unwrap_or(kind.row().summary);
            let prefix = if subject.is_empty() { String::new() } else { format!("{subject}: ") };
            let details = explanation(event).map_or(String::new(), |text| format!(" ({text})"));
            format!("{prefix}{summary}{details}")
        }
    })
}

fn describe_move(event: &Event) -> Option<String> {
    let (slots, source, target) = (event.detail("slots")?, event.detail("source")?, event.detail("target")?);
    let outcome = match event.kind {
        EventKind::MoveCommitted => return Some(format!("slots {slots} moved from {source} to {target}")),
        EventKind::MoveAborted => "will be retried",
        EventKind::MoveCancelled => "was cancelled",
        _ => "failed",
    };
    let reason = event.detail("reason").map_or(String::new(), |reason| format!(": {reason}"));
    Some(format!("the move of slots {slots} from {source} to {target} {outcome}{reason}"))
}

/// The event's reason, or else the free text of its payload.
fn explanation(event: &Event) -> Option<&str> {
    let payload = event.payload.as_str();
    event
        .detail("reason")
        .or_else(|| payload.split_once('#').map(|(_, text)| text))
        .or_else(|| event.instance.is_none().then_some(payload))
}

/// A failover that is refused before an attempt starts has an abort event but no incident record.
fn has_incident(abort: &Event, now: &Status) -> bool {
    now.incidents
        .iter()
        .any(|incident| incident.group == abort.group && settled_at_ms(incident) == Some(abort.at_ms))
}

/// Whether this `+sdown` only restates, at the master switch, that the old master is down.
fn is_replaced_master(event: &Event, now: &Status) -> bool {
    let instance = event.instance.as_ref().map(Address::to_string);
    now.events.iter().any(|switch| {
        switch.kind == EventKind::SwitchMaster
            && switch.at_ms == event.at_ms
            && switch.detail("from") == instance.as_deref()
    })
}

/// Names the replicas that a `+sync-set` event adds. `earlier` are the events between `before` and `event`.
fn joined_sync_set(event: &Event, earlier: &[&Event], before: &Status, naming: Naming) -> Option<String> {
    let members = |event: &Event| -> Vec<Address> {
        event.detail("members").unwrap_or("").split(',').filter_map(|member| member.parse().ok()).collect()
    };
    let known = match earlier.iter().rfind(|old| old.kind == EventKind::SyncSet && old.group == event.group) {
        Some(previous) => members(previous),
        None => before.groups.iter().find(|group| group.name == event.group)?.sync_set.clone(),
    };
    let joined: Vec<String> = members(event)
        .iter()
        .filter(|member| !known.contains(member))
        .map(|member| naming.of(member))
        .collect();
    let master = naming.of(event.instance.as_ref()?);
    match joined.as_slice() {
        [] => None,
        [one] => Some(format!("{one} is in sync as a replica of {master}")),
        many => Some(format!("{} are in sync as replicas of {master}", many.join(", "))),
    }
}
