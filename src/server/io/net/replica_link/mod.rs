//! A replica's link to its master. It reconnects for as long as the replication order is current. Each
//! attempt connects (`handshake`), decodes and verifies the RDB snapshot as it arrives (`full_sync`), then
//! passes the replication stream to the engine and sends acknowledgements (`replication_stream`). It runs on
//! its own thread, so that loading a snapshot never blocks a client.
//!
//! It makes no role decisions: before each attempt and for each chunk, it asks its [`Follower`] whether the
//! order is still current.

mod awaiting;
mod full_sync;
mod handshake;
mod replication_stream;
mod stream_buffer;
mod wire;

use crate::base::model::{Address, Offset, ReplId};
use crate::data::rdb::{self, Loaded};
use crate::io::net::dial::Dialer;
use crate::io::net::tls::Connector;
use crate::server::io::net::snapshot_copy::ReceivedBase;
use crate::server::persistence::loading::Progress;
use crate::server::replication::apply::Applied;
use crate::server::replication::disk_load::SyncOptions;
use crate::server::replication::handshake::{Fault, HandshakeParams, Membership};
use crate::server::replication::upstream::{LinkFault, LinkPhase};
use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
const ACK_PERIOD: Duration = Duration::from_secs(1);

/// The engine as the link sees it. `generation` identifies the replication order that a call belongs to.
pub(crate) trait Follower: Send + Sync + 'static {
    fn terms(&self, generation: u64) -> Option<HandshakeParams>;
    /// How long the master may be silent before the link is dropped (`repl-timeout`).
    fn silence_max(&self) -> Duration;
    /// The silence limit once the replication stream has started. It is shorter on a server that sentinels
    /// supervise.
    fn stream_silence_max(&self) -> Duration {
        self.silence_max()
    }
    fn phase(&self, generation: u64, phase: LinkPhase) -> Result<(), LinkFault>;
    /// The master rejected the handshake. [`Follower::down`] is called next.
    fn refused(&self, generation: u64, fault: &Fault);
    fn down(&self, generation: u64, why: &str) -> Result<(), LinkFault>;
    fn resume(&self, generation: u64, replid: Option<ReplId>) -> Result<(), LinkFault>;
    /// `base` is the same snapshot on disk.
    fn install(
        &self,
        generation: u64,
        data: Loaded,
        base: Option<ReceivedBase>,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), LinkFault>;
    fn stream(&self, generation: u64, bytes: &[u8]) -> Result<Applied, LinkFault>;
    /// Whether CLIENT PAUSE holds the replication stream.
    fn is_paused(&self) -> bool {
        false
    }
    fn offset(&self, generation: u64) -> Result<Offset, LinkFault>;
    /// The offset that is synced to disk. `None` if the AOF is off.
    fn synced(&self, generation: u64) -> Result<Option<Offset>, LinkFault>;
    /// Ready once the AOF is fsynced beyond the position `seen`, which it updates.
    fn poll_fsync(&self, _: &mut Context<'_>, _seen: &mut u64) -> Poll<()> {
        Poll::Pending
    }
    /// Load options, including the hash seed, for a keyspace received from another server.
    fn hash_seed(&self) -> rdb::LoadOptions;
    /// The snapshot of a full sync cannot be decoded; [`Follower::down`] comes after it.
    fn snapshot_failed(&self, _generation: u64, _error: &rdb::RdbError) {}
    fn sync_options(&self) -> SyncOptions {
        SyncOptions::default()
    }
    /// Frees the data set, and installs what `load` returns. It blocks, and is called only if
    /// [`Follower::sync_options`] asks for it. `verified` is the same snapshot without its keys.
    fn reload(
        &self,
        generation: u64,
        _verified: &Loaded,
        base: Option<ReceivedBase>,
        replid: ReplId,
        offset: Offset,
        load: &mut dyn FnMut(&Progress) -> Result<Loaded, String>,
    ) -> Result<(), LinkFault> {
        self.install(
            generation,
            load(&Progress::default()).map_err(LinkFault::BadSnapshot)?,
            base,
            replid,
            offset,
        )
    }
    /// Reports a problem that does not end the attempt.
    fn warn(&self, _message: &str) {}
    /// The backoff that remains after the master's data could not be applied.
    fn retry_delay(&self) -> Duration {
        Duration::ZERO
    }
    /// The group to compare with the master's in the handshake.
    fn membership(&self) -> Option<Membership> {
        None
    }
    /// This server's node ID, if it is in cluster mode.
    fn cluster_node_id(&self) -> Option<String> {
        None
    }
    /// The revision of this server's shared users and settings, if the handshake should ask for newer ones.
    fn shared_revision(&self) -> Option<u64> {
        None
    }
    fn accept_shared_state(&self, _state: &[u8]) {}
    /// Whether the handshake should ask where the master's data forked from this server's.
    fn asks_for_fork(&self) -> bool {
        false
    }
    fn accept_fork_offset(&self, _generation: u64, _offset: Offset) -> Result<(), LinkFault> {
        Ok(())
    }
    /// The peers that should list this server while it waits for a role. Empty if the order is to follow a
    /// master.
    fn presence_peers(&self, _generation: u64) -> Vec<Address> {
        Vec::new()
    }
    /// A peer from [`Follower::presence_peers`] is unreachable or refused the connection.
    fn presence_failed(&self, _generation: u64, _peer: &Address, _why: &str) {}
}

/// Handle of the link's thread. Dropping it stops the thread.
pub(crate) struct ReplicaLink {
    orders: watch::Sender<Option<u64>>,
}

impl ReplicaLink {
    /// `tls` is called before each attempt and returns the connector to use, if any.
    pub(crate) fn start(
        follower: Arc<impl Follower>,
        tls: impl Fn() -> Option<Arc<Connector>> + Send + Sync + 'static,
    ) -> std::io::Result<ReplicaLink> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (orders, mut inbox) = watch::channel(None::<u64>);
        std::thread::Builder::new().name("replica-link".into()).spawn(move || {
            runtime.block_on(async {
                let ways = Dialer::plain();
                loop {
                    let order = *inbox.borrow_and_update();
                    let link = async {
                        match order {
                            Some(generation) => {
                                let follower = follower.clone();
                                let (ways, tls) = (&ways, &tls);
                                follow(Link {
                                    follower,
                                    generation,
                                    dialer: ways,
                                    tls,
                                    channel_failed: Cell::new(false),
                                })
                                .await;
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

    /// Switches to this replication order, or to none. Any earlier link is closed.
    pub(crate) fn order(&self, generation: Option<u64>) {
        self.orders.send_replace(generation);
    }
}

struct Link<'a, F> {
    follower: Arc<F>,
    generation: u64,
    dialer: &'a Dialer,
    /// The last attempt could not set up a second connection, as behind a load balancer, so the next uses one.
    channel_failed: Cell<bool>,
    tls: &'a (dyn Fn() -> Option<Arc<Connector>> + Send + Sync),
}

/// Why an attempt ended.
enum AttemptEnd {
    /// The order was replaced.
    Stale,
    /// Report and retry. `resets_backoff` is set if the replication stream had started, or the master had listed
    /// this server for the whole period.
    Fault { why: String, resets_backoff: bool },
}

impl From<LinkFault> for AttemptEnd {
    fn from(fault: LinkFault) -> AttemptEnd {
        match fault {
            LinkFault::Stale => AttemptEnd::Stale,
            other => fault_of(other),
        }
    }
}

fn fault_of(why: impl std::fmt::Display) -> AttemptEnd {
    AttemptEnd::Fault { why: why.to_string(), resets_backoff: false }
}

async fn follow<F: Follower>(link: Link<'_, F>) {
    let peers = link.follower.presence_peers(link.generation);
    if !peers.is_empty() {
        return link.announce_to_all(&peers).await;
    }
    let mut pause = RETRY_FIRST;
    loop {
        // Wait before the first attempt too: a repeated order starts a new link, which must not skip the
        // backoff.
        while let Some(delay) = Some(link.follower.retry_delay()).filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
        let Some(terms) = link.follower.terms(link.generation) else { return };
        let AttemptEnd::Fault { why, resets_backoff } = link.attempt(terms).await else { return };
        if link.follower.down(link.generation, &why).is_err() {
            return;
        }
        if resets_backoff {
            pause = RETRY_FIRST;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

impl<F: Follower> Link<'_, F> {
    /// Runs one connection until it ends.
    async fn attempt(&self, terms: HandshakeParams) -> AttemptEnd {
        match self.connect(terms).await {
            Err(end) => end,
            Ok(wire) => {
                let Err(end) = self.stream(wire).await;
                match end {
                    AttemptEnd::Fault { why, .. } => AttemptEnd::Fault { why, resets_backoff: true },
                    AttemptEnd::Stale => AttemptEnd::Stale,
                }
            }
        }
    }
}
