//! A replica's link to its master: one attempt after the other, for as long as its order stands. An attempt dials
//! and introduces itself (`handshake`), has the image decoded as it comes and verified (`full_sync`), then carries
//! the stream to the engine and acknowledgements back (`replication_stream`). One thread of its own, so that
//! reading an image never holds a client.
//!
//! Decides nothing about roles: before each attempt and with each piece it asks its [`Follower`]
//! whether its order still stands.

mod full_sync;
mod handshake;
mod presence;
mod replication_stream;
mod wire;

use super::dial::Ways;
use super::tls::Connector;
use crate::model::{Address, Offset, ReplId};
use crate::rdb::{self, Loaded};
use crate::server::replication::apply::Applied;
use crate::server::replication::handshake::{Fault, Membership, Terms};
use crate::server::replication::upstream::{LinkFault, LinkPhase};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
const ACK_PERIOD: Duration = Duration::from_secs(1);

/// What the link's engine is to the link. Each call names the generation of the order it serves.
pub trait Follower: Send + Sync + 'static {
    fn terms(&self, generation: u64) -> Option<Terms>;
    /// A master that says nothing for so long is gone (`repl-timeout`).
    fn silence_max(&self) -> Duration;
    /// The limit once the stream flows; shorter under supervision.
    fn stream_silence_max(&self) -> Duration {
        self.silence_max()
    }
    fn phase(&self, generation: u64, phase: LinkPhase) -> Result<(), LinkFault>;
    /// The master said no in the handshake; [`Follower::down`] comes after it.
    fn refused(&self, generation: u64, fault: &Fault);
    fn down(&self, generation: u64, why: &str) -> Result<(), LinkFault>;
    fn resume(&self, generation: u64, replid: Option<ReplId>) -> Result<(), LinkFault>;
    fn install(&self, generation: u64, data: Loaded, replid: ReplId, offset: Offset)
    -> Result<(), LinkFault>;
    fn stream(&self, generation: u64, bytes: &[u8]) -> Result<Applied, LinkFault>;
    fn offset(&self, generation: u64) -> Result<Offset, LinkFault>;
    /// How much of it is on the disk; `None`: no log is kept.
    fn synced(&self, generation: u64) -> Result<Option<Offset>, LinkFault>;
    /// Seeds the hashing of a keyspace that is read from a stranger.
    fn hash_seed(&self) -> rdb::Ground;
    /// The snapshot of a full sync cannot be decoded; [`Follower::down`] comes after it.
    fn snapshot_failed(&self, _generation: u64, _error: &rdb::RdbError) {}
    /// The backoff that remains after the master's data could not be applied.
    fn retry_delay(&self) -> Duration {
        Duration::ZERO
    }
    /// The group to compare with the master's in the handshake.
    fn membership(&self) -> Option<Membership> {
        None
    }
    /// The servers that are to list this one while it waits for a role. Empty if the order is to follow a master.
    fn presence_peers(&self, _generation: u64) -> Vec<Address> {
        Vec::new()
    }
    /// One of those servers cannot be reached, or refuses.
    fn presence_failed(&self, _generation: u64, _peer: &Address, _why: &str) {}
}

/// The thread; ends when this is dropped.
pub struct ReplicaLink {
    orders: watch::Sender<Option<u64>>,
}

impl ReplicaLink {
    /// `tls`: what a master is dialled by TLS with,
    /// asked before each attempt.
    pub fn start(
        follower: Arc<impl Follower>,
        tls: impl Fn() -> Option<Arc<Connector>> + Send + Sync + 'static,
    ) -> std::io::Result<ReplicaLink> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (orders, mut inbox) = watch::channel(None::<u64>);
        std::thread::Builder::new().name("replica-link".into()).spawn(move || {
            runtime.block_on(async {
                let ways = Ways::plain();
                loop {
                    let order = *inbox.borrow_and_update();
                    let link = async {
                        match order {
                            Some(generation) => {
                                let follower = follower.clone();
                                let (ways, tls) = (&ways, &tls);
                                follow(Link { follower, generation, ways, tls }).await;
                            }
                            None => std::future::pending().await,
                        }
                        std::future::pending::<()>().await;
                    };
                    tokio::select! {
                        changed = inbox.changed() => if changed.is_err() { return },
                        () = link => {}
                    }
                }
            });
        })?;
        Ok(ReplicaLink { orders })
    }

    /// Follows by this order from now on, or nobody; an earlier link ends.
    pub fn order(&self, generation: Option<u64>) {
        self.orders.send_replace(generation);
    }
}

struct Link<'a, F> {
    follower: Arc<F>,
    generation: u64,
    ways: &'a Ways,
    tls: &'a (dyn Fn() -> Option<Arc<Connector>> + Send + Sync),
}

/// Why an attempt ended.
enum End {
    /// The order was replaced.
    Stale,
    /// To be told and tried again; `synced`: the stream had been flowing.
    Fault { why: String, synced: bool },
}

impl From<LinkFault> for End {
    fn from(fault: LinkFault) -> End {
        match fault {
            LinkFault::Stale => End::Stale,
            other => fault_of(other),
        }
    }
}

fn fault_of(why: impl std::fmt::Display) -> End {
    End::Fault { why: why.to_string(), synced: false }
}

async fn follow<F: Follower>(link: Link<'_, F>) {
    let peers = link.follower.presence_peers(link.generation);
    if !peers.is_empty() {
        return link.announce_to_all(&peers).await;
    }
    let mut pause = RETRY_FIRST;
    loop {
        // Also before the first attempt: a repeated order starts a new link, and must not skip the backoff.
        while let Some(delay) = Some(link.follower.retry_delay()).filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
        let Some(terms) = link.follower.terms(link.generation) else { return };
        let End::Fault { why, synced } = link.attempt(terms).await else { return };
        if link.follower.down(link.generation, &why).is_err() {
            return;
        }
        if synced {
            pause = RETRY_FIRST;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

impl<F: Follower> Link<'_, F> {
    /// One connection from dialling to its end.
    async fn attempt(&self, terms: Terms) -> End {
        match self.connect(terms).await {
            Err(end) => end,
            Ok(wire) => {
                let Err(end) = self.stream(wire).await;
                match end {
                    End::Fault { why, .. } => End::Fault { why, synced: true },
                    End::Stale => End::Stale,
                }
            }
        }
    }
}
