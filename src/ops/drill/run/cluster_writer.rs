//! A test client that finds the owner of its key as a cluster client does: it follows MOVED, and tries another
//! server after any other failure.
//!
//! It appends unique numbers to a list, so a write that was applied twice is visible.

use super::DrillTarget;
use super::canary::{ATTEMPTS_MAX, RETRY_DELAY, WAIT_MS, describe_failure};
use crate::base::model::Address;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::time::Instant;
use crate::io::net::client::{Client, ClientError};
use crate::io::process::clock;
use crate::ops::drill::scoring::{Attempt, LossRule};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Long, because a server holds commands during a handover or while it waits for a slot map.
const REPLY_DEADLINE: Duration = Duration::from_secs(10);

pub(super) struct ClusterWriter {
    pub(super) target: DrillTarget,
    pub(super) key: String,
    /// All servers of the cluster.
    pub(super) servers: Vec<Address>,
    pub(super) rule: LossRule,
    pub(super) pause: Duration,
    /// Origin of the recorded timestamps.
    pub(super) start_time: Instant,
    /// Counts the writes that must survive.
    pub(super) confirmed: Arc<AtomicU64>,
}

impl ClusterWriter {
    /// Writes until `stop` is true, beginning on `first`. A redirected write is not recorded, because it is
    /// not an error for a cluster client.
    pub(super) async fn run(self, first: Address, stop: watch::Receiver<bool>) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        let mut server = self.index_of(&first).unwrap_or(0);
        let mut connection = None;
        while !*stop.borrow() && attempts.len() < ATTEMPTS_MAX {
            let mut attempt = Attempt {
                number: attempts.len() as u64 + 1,
                sent_us: self.now_us(),
                acknowledged_us: None,
                server,
                replicas: None,
                error: None,
            };
            let Err(failure) = self.write(&mut connection, &mut attempt).await else {
                attempts.push(attempt);
                tokio::time::sleep(self.pause).await;
                continue;
            };
            connection = None;
            match moved_to(&failure).and_then(|owner| self.index_of(&owner)) {
                Some(owner) => server = owner,
                None => {
                    attempts.push(Attempt { error: Some(failure), ..attempt });
                    server = (server + 1) % self.servers.len().max(1);
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        attempts
    }

    async fn write(&self, connection: &mut Option<Client>, attempt: &mut Attempt) -> Result<(), String> {
        let client = match connection {
            Some(client) => client,
            None => {
                let address = self.servers.get(attempt.server).ok_or("the cluster has no servers")?;
                let connected = self.target.to_server(address, REPLY_DEADLINE).await;
                connection.insert(connected.map_err(|error| error.to_string())?)
            }
        };
        integer(client.call(&["RPUSH", &self.key, &attempt.number.to_string()], REPLY_DEADLINE).await)?;
        attempt.acknowledged_us = Some(self.now_us());
        if let LossRule::Wait(quorum) = self.rule {
            let replicas =
                integer(client.call(&["WAIT", &quorum.to_string(), WAIT_MS], REPLY_DEADLINE).await)?;
            attempt.replicas = Some((replicas, self.now_us()));
        }
        self.confirmed.fetch_add(u64::from(self.rule.confirmed_us(attempt).is_some()), Ordering::Relaxed);
        Ok(())
    }

    fn index_of(&self, address: &Address) -> Option<usize> {
        self.servers.iter().position(|server| server == address)
    }

    fn now_us(&self) -> u64 {
        clock::mono().as_micros().saturating_sub(self.start_time.as_micros())
    }
}

fn integer(outcome: Result<Reply, ClientError>) -> Result<usize, String> {
    match outcome {
        Ok(Reply::Integer(count)) => Ok(usize::try_from(count).unwrap_or(0)),
        other => Err(describe_failure(other)),
    }
}

/// The address in `MOVED <slot> <host>:<port>`.
fn moved_to(error: &str) -> Option<Address> {
    error.split(' ').nth(2).filter(|_| RedisError::of(error) == RedisError::Moved)?.parse().ok()
}
