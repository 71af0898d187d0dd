//! One client connection with `--replicas`: connects it to the best server that answers, and ends it when that
//! server is out of sync or a better one is available.

use super::Shared;
use super::balancer::{Balancer, Rank, Ranks, Target};
use super::connection::{self, CONNECT_TIMEOUT, Connected, RETRY_INTERVAL};
use super::greeting::{Greeting, Protocol};
use crate::base::model::Address;
use crate::io::net::listener::keep_alive;
use crate::proxy::io::listener::{self, KEEPALIVE};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// Short, so that the next server is reached within the client's timeout.
const REPLICA_TIMEOUT: Duration = Duration::from_millis(500);
/// Every replica leaves the sync set for a moment when the master changes. That should close no connection.
const OUT_OF_SYNC_GRACE: Duration = Duration::from_secs(2);
/// How long a better replica must have been in sync. It is a range, so that clients do not all reconnect at once.
const MOVE_DELAY_MS: Range<u64> = 2000..5000;
const CHECK_VALIDITY: Duration = Duration::from_secs(2);

/// A connection attempt that precedes a move.
struct Check {
    at: Instant,
    has_answered: bool,
}

pub(super) struct Reads {
    pub(super) balancer: Balancer,
    /// Locked during a check, so that connections share one.
    checks: Mutex<BTreeMap<(Address, Protocol), Check>>,
}

impl Reads {
    pub(super) fn new(balancer: Balancer) -> Self {
        Reads { balancer, checks: Mutex::default() }
    }

    pub(super) async fn serve(&self, mut client: TcpStream, peer: SocketAddr, shared: &Shared) {
        keep_alive(&client, KEEPALIVE);
        let greeting = tokio::select! {
            biased;
            greeting = Greeting::for_client(&mut client) => greeting,
            () = shared.stages.draining() => return,
        };
        let Ok(greeting) = greeting else { return };
        match self.connect(&greeting, shared).await {
            Ok((connected, target)) => {
                let address = &target.address;
                // While no master is named, the last one has no rank, but keeps its connections.
                let is_master = || shared.route.borrow().master.as_ref() == Some(address);
                let out_of_sync =
                    self.holds_for(OUT_OF_SYNC_GRACE, |ranks| !ranks.contains_key(address) && !is_master());
                let better_server = self.better_replica_answers(address, &greeting, shared);
                connection::relay(client, peer, connected, shared, out_of_sync, better_server).await;
            }
            Err(problem) => {
                shared.warnings.log_refusal(&format!("no replica or master is reachable: {problem}"));
                listener::close(client).await;
            }
        }
    }

    /// Tries every server at least once, however short `--wait` is.
    async fn connect(&self, greeting: &Greeting, shared: &Shared) -> Result<(Connected, Target), String> {
        let deadline = Instant::now() + shared.settings.wait;
        let mut problem = None;
        loop {
            let mut tried = Vec::new();
            while let Some(target) = self.balancer.choose(greeting.protocol(), &tried) {
                let is_last_resort = target.has_failed || target.rank == Rank::Master;
                let limit = if is_last_resort { CONNECT_TIMEOUT } else { REPLICA_TIMEOUT };
                match self.attempt(&target.address, target.rank, limit, greeting, shared).await {
                    Ok(connected) => {
                        return Ok((Connected { was_held: problem.is_some(), ..connected }, target));
                    }
                    Err(error) => problem = Some(error),
                }
                tried.push(target.address);
            }
            shared.connect_failed.notify_one();
            let problem = problem.get_or_insert_with(|| "no sentinel has named one".to_owned());
            if Instant::now() >= deadline {
                return Err(problem.clone());
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn attempt(
        &self,
        address: &Address,
        rank: Rank,
        limit: Duration,
        greeting: &Greeting,
        shared: &Shared,
    ) -> Result<Connected, String> {
        // A refused greeting counts as an answer. It may be the client's fault, which must not affect other clients.
        let mut has_answered = false;
        let open = async {
            let dialed = shared.dialer.connect(address, |_| true).await;
            let (mut server, name_moved) = dialed.map_err(|error| error.to_string())?;
            let greeted = match rank {
                // If the master refuses too, the client should get its reason.
                Rank::Master => greeting.forward(&mut server).await,
                Rank::ReplicaInZone | Rank::Replica => greeting.exchange(&mut server).await,
            };
            has_answered = true;
            greeted.map_err(|error| error.to_string())?;
            Ok(Connected { server, name_moved, address: address.clone(), was_held: false })
        };
        let result = timeout(limit, open).await.unwrap_or_else(|_| Err("it does not answer".to_owned()));
        self.balancer.record_attempt(address, greeting.protocol(), has_answered);
        result
            .map_err(|error| format!("{address}: {error}"))
            .inspect_err(|problem| shared.warnings.log("skipped server", format_args!("skipping {problem}")))
    }

    /// The sentinels may reach a replica that this proxy cannot use. Without the check, a client would be closed
    /// again and again, only to return to the same server.
    async fn better_replica_answers(&self, current: &Address, greeting: &Greeting, shared: &Shared) {
        let better = |ranks: &Ranks| -> Ranks {
            let better = ranks.iter().filter(|(_, rank)| Some(*rank) < ranks.get(current));
            better.map(|(address, rank)| (address.clone(), *rank)).collect()
        };
        loop {
            let delay = Duration::from_millis(fastrand::u64(MOVE_DELAY_MS));
            self.holds_for(delay, |ranks| !better(ranks).is_empty()).await;
            let mut checks = self.checks.lock().await;
            checks.retain(|_, check| check.at.elapsed() < CHECK_VALIDITY);
            let candidates = better(&self.balancer.ranks().borrow());
            for (address, rank) in candidates {
                let key = (address.clone(), greeting.protocol());
                if !checks.contains_key(&key) {
                    let has_answered =
                        self.attempt(&address, rank, REPLICA_TIMEOUT, greeting, shared).await.is_ok();
                    checks.insert(key.clone(), Check { at: Instant::now(), has_answered });
                }
                if checks[&key].has_answered {
                    return;
                }
            }
        }
    }

    /// Returns when `condition` has been true for `duration` without interruption.
    async fn holds_for(&self, duration: Duration, condition: impl Fn(&Ranks) -> bool) {
        let mut ranks = self.balancer.ranks();
        loop {
            // `self` keeps the sender alive.
            let _ = ranks.wait_for(&condition).await.map(drop);
            if timeout(duration, ranks.wait_for(|ranks| !condition(ranks))).await.is_err() {
                return;
            }
        }
    }
}
