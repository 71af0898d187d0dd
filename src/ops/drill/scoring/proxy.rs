//! Scores what plain clients saw through the transparent proxy during a drill.

use super::figure;
use crate::base::model::drill::{Check, Scenario};
use crate::base::model::durability::Durability;
use serde::Serialize;
use std::collections::BTreeSet;

/// A client that appended unique numbers to one list, and never repeated a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientRecord {
    pub(crate) connections: Vec<ConnectionRecord>,
    pub(crate) errors: u64,
    pub(crate) first_error: Option<String>,
    pub(crate) longest_pause_us: u64,
    /// The list at the end.
    pub(crate) stored: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionRecord {
    /// Each number with its reply, which is the length of the list.
    pub(crate) acknowledged: Vec<(u64, i64)>,
    pub(crate) was_closed: bool,
}

/// The key `proxy` of a scorecard's JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ProxyScore {
    clients: usize,
    acknowledged: usize,
    errors: u64,
    first_error: Option<String>,
    closed_connections: usize,
    doubled_writes: usize,
    lost_writes: usize,
    /// Lost writes whose connection stayed open.
    silently_lost_writes: usize,
    wrong_replies: usize,
    longest_pause_us: u64,
}

impl ProxyScore {
    pub(crate) fn new(clients: &[ClientRecord]) -> Self {
        let mut score = ProxyScore { clients: clients.len(), ..ProxyScore::default() };
        score.first_error = clients.iter().find_map(|client| client.first_error.clone());
        for client in clients {
            score.add(client);
        }
        score
    }

    fn add(&mut self, client: &ClientRecord) {
        let distinct = BTreeSet::from_iter(&client.stored);
        let last_at = |length: i64| client.stored.get(usize::try_from(length).ok()?.checked_sub(1)?);
        self.errors += client.errors;
        self.doubled_writes += client.stored.len() - distinct.len();
        self.longest_pause_us = self.longest_pause_us.max(client.longest_pause_us);
        for connection in &client.connections {
            self.acknowledged += connection.acknowledged.len();
            self.closed_connections += usize::from(connection.was_closed);
            for (number, length) in &connection.acknowledged {
                if !distinct.contains(number) {
                    self.lost_writes += 1;
                    self.silently_lost_writes += usize::from(!connection.was_closed);
                } else if last_at(*length) != Some(number) {
                    self.wrong_replies += 1;
                }
            }
        }
    }

    /// The lines that open a scorecard on a terminal.
    pub(super) fn figures(&self) -> String {
        let ProxyScore {
            clients, acknowledged, errors, doubled_writes, lost_writes, closed_connections, ..
        } = self;
        let pause = figure(self.longest_pause_us);
        format!(
            "  {clients} clients of the proxy\n  pause     {pause}\n  \
             writes    {acknowledged} acknowledged, {errors} failed, {doubled_writes} doubled\n  \
             lost      {lost_writes} acknowledged\n  closed    {closed_connections} connections\n"
        )
    }

    /// An unplanned failover of an asynchronous group may lose writes, but must then close their connections.
    pub(crate) fn checks(&self, scenario: Scenario, durability: Durability) -> Vec<Check> {
        let may_lose = durability.is_async() && !matches!(scenario, Scenario::Planned | Scenario::Flap);
        let ProxyScore { clients, acknowledged, errors, .. } = self;
        let (closed, lost, silent) = (self.closed_connections, self.lost_writes, self.silently_lost_writes);
        let example = self.first_error.as_ref().map_or(String::new(), |text| format!(" (first: {text})"));
        let excuse = if may_lose && closed > 0 { ", which an async failover allows" } else { "" };
        let unnoticed =
            if lost > 0 { format!(", {silent} on connections that stayed open") } else { String::new() };
        let pause = figure(self.longest_pause_us);
        let check = |name: &str, passed, detail| Check { name: name.to_owned(), passed, detail };
        vec![
            check(
                "proxy-errors",
                *errors == 0,
                format!(
                    "{clients} clients of the proxy got {errors} errors{example}; the longest pause was {pause}"
                ),
            ),
            check(
                "proxy-connections",
                closed == 0 || may_lose,
                format!("the proxy closed {closed} connections{excuse}"),
            ),
            check(
                "proxy-doubled",
                self.doubled_writes == 0 && self.wrong_replies == 0,
                format!(
                    "{} writes through the proxy ran twice, and {} got a wrong reply",
                    self.doubled_writes, self.wrong_replies
                ),
            ),
            check(
                "proxy-lost",
                *acknowledged > 0 && (lost == 0 || (may_lose && silent == 0)),
                format!(
                    "{lost} of {acknowledged} acknowledged writes through the proxy were lost{unnoticed}"
                ),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client whose writes 1 and 2 got the replies 1 and 2.
    fn client(stored: &[u64], was_closed: bool) -> ClientRecord {
        let connections = vec![ConnectionRecord { acknowledged: vec![(1, 1), (2, 2)], was_closed }];
        ClientRecord { connections, stored: stored.to_vec(), ..ClientRecord::default() }
    }

    fn failed(client: ClientRecord, scenario: Scenario, durability: Durability) -> String {
        let checks = ProxyScore::new(&[client]).checks(scenario, durability);
        Vec::from_iter(checks.into_iter().filter(|check| !check.passed).map(|check| check.name)).join(" ")
    }

    #[test]
    fn each_fault_fails_its_check() {
        for (client, expected) in [
            (client(&[1, 2], false), ""),
            (ClientRecord { errors: 1, ..client(&[1, 2], false) }, "proxy-errors"),
            (client(&[1, 2], true), "proxy-connections"),
            (client(&[1, 2, 2], false), "proxy-doubled"),
            (client(&[2, 1], false), "proxy-doubled"),
            (client(&[1], false), "proxy-lost"),
            (ClientRecord::default(), "proxy-lost"),
        ] {
            assert_eq!(failed(client, Scenario::Kill, Durability::Sync), expected);
        }
    }

    #[test]
    fn an_async_group_may_lose_a_write_only_in_a_failover_that_closes_its_connection() {
        let mode = Durability::Async;
        assert_eq!(failed(client(&[1], true), Scenario::Kill, mode), "");
        assert_eq!(failed(client(&[1], false), Scenario::Kill, mode), "proxy-lost");
        assert_eq!(failed(client(&[1], true), Scenario::Planned, mode), "proxy-connections proxy-lost");
    }
}
