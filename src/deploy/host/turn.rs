//! Decides whose turn it is, and whether the fleet can do without a host. It reads a state and changes nothing.
//!
//! A turn is the timed maintenance of a host's processes, which release 0.4.0 stores too. A host commits one entry, and
//! then reads a state that contains it. It has the turn only if that state has no entry of another host. Of two hosts,
//! the later one in the Raft log therefore always sees the other, and withdraws. No clocks are compared.

use super::fleet::{State, has_caught_up};
use super::machine::Machine;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::policy::{PauseStatus, PausedProcess};
use crate::base::model::status::Status;
use crate::base::model::tolerance::{Forecast, host_of};
use std::collections::BTreeMap;

/// The owner of a turn's entries. Only those are ended with the turn.
pub(super) const OWNER: &str = crate::base::model::policy::HOST_DRAIN_OWNER;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Free,
    Own,
    /// The text says whose it is.
    Taken(String),
    /// This host has an entry too, and must withdraw it.
    Contested(String),
}

pub(super) fn turn(entries: &[PausedProcess], machine: &Machine) -> Turn {
    // Maintenance without an end is a lasting state of one server, and would block every other host for ever.
    let other = entries.iter().find(|entry| !machine.has(&entry.address) && entry.pause.until_ms.is_some());
    match (own_entries(entries, machine).next().is_some(), other.map(describe)) {
        (false, None) => Turn::Free,
        (true, None) => Turn::Own,
        (false, Some(other)) => Turn::Taken(other),
        (true, Some(other)) => Turn::Contested(other),
    }
}

pub(super) fn own_entries<'a>(
    entries: &'a [PausedProcess],
    machine: &Machine,
) -> impl Iterator<Item = &'a PausedProcess> {
    entries.iter().filter(|entry| machine.has(&entry.address) && entry.pause.owner == OWNER)
}

fn describe(PausedProcess { group, address, pause }: &PausedProcess) -> String {
    let host = host_of(address);
    match pause.owner == OWNER {
        true => format!("it is the turn of {host}, until `vedette host return {host}`"),
        false => format!("{address} is in maintenance, until `vedette resume {group} --server {address}`"),
    }
}

/// The maintenance of every single process, with that of the sentinels last.
pub(super) fn entries(status: &Status) -> Vec<PausedProcess> {
    let servers = status.groups.iter().flat_map(|group| {
        group.servers().filter_map(|server| {
            let pause = server.paused.clone()?;
            Some(PausedProcess { group: group.name.clone(), address: server.address.clone(), pause })
        })
    });
    let sentinels = status.paused_sentinels.clone().unwrap_or_else(|| paused_in_events(&status.events));
    // No event ends the maintenance that a removed group has stored.
    let has_group = |entry: &PausedProcess| status.groups.iter().any(|group| group.name == entry.group);
    servers.chain(sentinels.into_iter().filter(has_group)).collect()
}

/// A sentinel of 0.4.0 shows the maintenance of sentinels only in its recent events.
fn paused_in_events(events: &[Event]) -> Vec<PausedProcess> {
    let is_about_sentinel = |event: &&Event| {
        matches!(event.kind, EventKind::Pause | EventKind::PauseEnd) && event.payload.starts_with("sentinel ")
    };
    let latest = BTreeMap::from_iter(
        events.iter().filter(is_about_sentinel).map(|it| ((&it.group, &it.instance), it)),
    );
    let paused = latest.into_values().filter(|event| event.kind == EventKind::Pause).filter_map(|event| {
        let text = |name| event.detail(name).unwrap_or_default().to_owned();
        let (since_ms, until_ms) = (event.at_ms, text("until_ms").parse().ok());
        let pause = PauseStatus { owner: text("owner"), reason: text("reason"), since_ms, until_ms };
        Some(PausedProcess { group: event.group.clone(), address: event.instance.clone()?, pause })
    });
    paused.collect()
}

/// A process on another host that is down or behind. One that an operator has paused without an end is not needed.
pub(super) fn missing_elsewhere(state: &State, machine: &Machine) -> Option<String> {
    let is_down = |id| state.status.peers.iter().any(|peer| peer.id == id && peer.down);
    let mut sentinels = state.sentinels.iter().filter(|peer| !machine.has(&peer.address));
    if let Some(peer) = sentinels.find(|peer| !peer.connected || is_down(peer.id)) {
        return Some(format!("the sentinel at {} is down", peer.address));
    }
    state.groups().find_map(|group| {
        let mut others = group.servers().filter(|server| !machine.has(&server.address));
        let server = others.find(|server| {
            !has_caught_up(group, server) && server.paused.as_ref().is_none_or(|it| it.until_ms.is_some())
        })?;
        let fault = if server.reachable { "is not in sync" } else { "is down" };
        Some(format!("{} of {} {fault}", server.address, group.name))
    })
}

/// Why the fleet would not survive what this forecast is about.
pub(super) fn fatal_loss(forecast: &Forecast, machine: &Machine) -> Option<String> {
    let group = forecast.groups.iter().find(|group| !group.outcome.survives());
    let subject = group.map_or("the fleet", |group| &group.group);
    let reason =
        group.and_then(|group| group.reason.as_ref()).map(|it| format!(": {it}")).unwrap_or_default();
    (!forecast.survives).then(|| {
        format!("{subject} would not survive the loss of {machine} (--allow-outage accepts that){reason}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::stdx::Rng;

    fn entry(host: &str, owner: &str, until_ms: Option<u64>) -> PausedProcess {
        let pause = PauseStatus { owner: owner.into(), until_ms, ..PauseStatus::default() };
        PausedProcess { group: "m".into(), address: Address::new(host, 26379), pause }
    }

    #[test]
    fn only_timed_maintenance_of_another_host_takes_the_turn() {
        let of = |entries: &[PausedProcess]| turn(entries, &Machine::new(["a", "10.0.0.1"]));
        assert_eq!(of(&[entry("b", "ops", None), entry("a", "ops", Some(1))]), Turn::Free);
        assert_eq!(of(&[entry("10.0.0.1", OWNER, Some(1))]), Turn::Own);
        assert!(
            matches!(of(&[entry("b", "ops", Some(1))]), Turn::Taken(text) if text.contains("vedette resume m"))
        );
        let both = [entry("a", OWNER, Some(1)), entry("b", OWNER, Some(2))];
        assert!(matches!(of(&both), Turn::Contested(text) if text.contains("host return b")));
    }

    #[test]
    fn the_events_of_an_older_sentinel_show_its_maintenance() {
        let event = |kind, host: &str, payload: &str| Event {
            group: "mymaster".into(),
            instance: Some(Address::new(host, 26379)),
            payload: payload.into(),
            details: vec![("owner".into(), OWNER.into()), ("until_ms".into(), "7".into())],
            ..Event::local(kind, 0)
        };
        let events = [
            event(EventKind::Pause, "a", "sentinel 1"),
            event(EventKind::Pause, "b", "sentinel 2"),
            event(EventKind::Pause, "c", "slave c:26379"),
            event(EventKind::PauseEnd, "a", "sentinel 1"),
        ];
        assert_eq!(
            paused_in_events(&events),
            [PausedProcess { group: "mymaster".into(), ..entry("b", OWNER, Some(7)) }]
        );
    }

    /// Each host reads some state of the log that contains its own last change, and acts on it after any delay.
    #[test]
    fn two_hosts_never_have_the_turn_together_and_each_gets_it() {
        const HOSTS: [&str; 5] = ["a", "b", "c", "d", "e"];
        for seed in 0..300 {
            let rng = &mut Rng::with_seed(seed);
            let mut log: Vec<Vec<PausedProcess>> = vec![Vec::new()];
            let (mut applied, mut read, mut is_done) = ([0; 5], [const { None }; 5], [false; 5]);
            let mut holder = None;
            for _ in 0..20_000 {
                let host = rng.usize(..HOSTS.len());
                let mut commit = |has_entry: bool| {
                    let mut next = log[log.len() - 1].clone();
                    next.retain(|entry| entry.address.host != HOSTS[host]);
                    next.extend(has_entry.then(|| entry(HOSTS[host], OWNER, Some(1))));
                    log.push(next);
                    log.len() - 1
                };
                match read[host].take() {
                    _ if is_done[host] => {}
                    _ if holder == Some(host) => {
                        (applied[host], holder, is_done[host]) = (commit(false), None, true)
                    }
                    Some(Turn::Free) => applied[host] = commit(true),
                    Some(Turn::Contested(_)) => applied[host] = commit(false),
                    Some(Turn::Own) => assert_eq!(holder.replace(host), None, "seed {seed}"),
                    Some(Turn::Taken(_)) | None => {
                        applied[host] = rng.usize(applied[host]..log.len());
                        read[host] = Some(turn(&log[applied[host]], &Machine::new([HOSTS[host]])));
                    }
                }
            }
            assert_eq!(is_done, [true; 5], "seed {seed}");
        }
    }
}
