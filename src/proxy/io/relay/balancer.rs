//! Ranks the servers that may serve reads, and spreads new connections over the best ones.

use super::greeting::Protocol;
use crate::base::model::Address;
use crate::proxy::io::discovery::View;
use parking_lot::Mutex;
use slog::{Logger, info};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a server that did not answer is tried last.
const BACKOFF: Duration = Duration::from_secs(5);

/// Best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    ReplicaInZone,
    Replica,
    Master,
}

pub(super) type Ranks = BTreeMap<Address, Rank>;

#[derive(Default)]
struct Usage {
    /// Each connection holds a clone.
    connections: Arc<()>,
    /// By protocol, because a healthy plaintext server may leave a misconfigured TLS client without an answer.
    failed_at: BTreeMap<Protocol, Instant>,
}

/// A chosen server. It counts as one connection until it is dropped.
pub(super) struct Target {
    pub(super) address: Address,
    pub(super) rank: Rank,
    pub(super) has_failed: bool,
    _connection: Arc<()>,
}

pub(super) struct Balancer {
    zone: Option<String>,
    ranks: watch::Sender<Ranks>,
    usage: Mutex<BTreeMap<Address, Usage>>,
    logger: Logger,
}

impl Balancer {
    pub(super) fn new(zone: Option<String>, logger: &Logger) -> Self {
        Balancer { zone, ranks: watch::Sender::default(), usage: Mutex::default(), logger: logger.clone() }
    }

    pub(super) fn ranks(&self) -> watch::Receiver<Ranks> {
        self.ranks.subscribe()
    }

    pub(super) fn update(&self, view: &View) {
        let mut ranks = Ranks::new();
        for (address, zone) in view.in_sync_replicas() {
            let is_in_zone = zone.is_some() && zone == self.zone.as_deref();
            ranks.insert(address.clone(), if is_in_zone { Rank::ReplicaInZone } else { Rank::Replica });
        }
        ranks.extend(view.group_route().for_new_connections().map(|master| (master.clone(), Rank::Master)));
        if ranks == *self.ranks.borrow() {
            return;
        }
        let description = self.describe(&ranks);
        if description != self.describe(&self.ranks.borrow()) {
            info!(self.logger, "{description}");
        }
        self.usage.lock().retain(|address, usage| {
            ranks.contains_key(address) || Arc::strong_count(&usage.connections) > 1
        });
        self.ranks.send_replace(ranks);
    }

    fn describe(&self, ranks: &Ranks) -> String {
        let best = ranks.values().min();
        let servers = ranks.iter().filter(|(_, rank)| Some(*rank) == best);
        let servers = Vec::from_iter(servers.map(|(address, _)| address.to_string())).join(", ");
        match (best, &self.zone) {
            (None, _) => "no server can serve reads".to_owned(),
            (Some(Rank::Master), _) => {
                format!("reads go to the master {servers}; no replica is known to be in sync")
            }
            (Some(Rank::Replica), Some(zone)) => {
                format!("reads go to {servers}; zone {zone} has no replica in sync")
            }
            _ => format!("reads go to {servers}"),
        }
    }

    /// Among the best servers that were not `tried`, the one with the fewest connections.
    pub(super) fn choose(&self, protocol: Protocol, tried: &[Address]) -> Option<Target> {
        let (ranks, mut usage) = (self.ranks.borrow(), self.usage.lock());
        let candidates =
            ranks.iter().filter(|(address, _)| !tried.contains(address)).map(|(address, rank)| {
                let usage = usage.entry(address.clone()).or_default();
                let has_failed = usage.failed_at.get(&protocol).is_some_and(|at| at.elapsed() < BACKOFF);
                // Ties are broken at random, because short connections would otherwise all go to the same server.
                (has_failed, *rank, Arc::strong_count(&usage.connections), fastrand::u32(..), address)
            });
        let (has_failed, rank, _, _, address) = candidates.min()?;
        Some(Target {
            address: address.clone(),
            rank,
            has_failed,
            _connection: usage[address].connections.clone(),
        })
    }

    pub(super) fn record_attempt(&self, address: &Address, protocol: Protocol, has_answered: bool) {
        if let Some(usage) = self.usage.lock().get_mut(address) {
            if has_answered {
                usage.failed_at.remove(&protocol);
            } else {
                usage.failed_at.insert(protocol, Instant::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn balancer(ranks: &[Rank]) -> Balancer {
        let balancer = Balancer::new(None, &Logger::root(slog::Discard, slog::o!()));
        balancer.ranks.send_replace(
            ranks.iter().zip(1..).map(|(rank, port)| (Address::new("h", port), *rank)).collect(),
        );
        balancer
    }

    #[test]
    fn equal_replicas_get_equal_shares() {
        let balancer = balancer(&[Rank::ReplicaInZone, Rank::ReplicaInZone, Rank::Replica, Rank::Master]);
        let targets = [(); 10].map(|()| balancer.choose(Protocol::Plaintext, &[]).unwrap());
        let share = |port| targets.iter().filter(|target| target.address.port == port).count();
        assert_eq!([1, 2].map(share), [5, 5]);
    }

    #[test]
    fn a_client_with_the_wrong_protocol_does_not_divert_the_others() {
        let balancer = balancer(&[Rank::Replica, Rank::Master]);
        let choose = |protocol| balancer.choose(protocol, &[]).unwrap();
        balancer.record_attempt(&choose(Protocol::Tls).address, Protocol::Tls, false);
        assert_eq!(choose(Protocol::Tls).rank, Rank::Master);
        assert_eq!(choose(Protocol::Plaintext).rank, Rank::Replica);
    }
}
