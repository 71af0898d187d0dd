//! Maintains one link to every peer.
//!
//! In each pair of sentinels, the one with the lower ID dials, every 50 to 100 ms while the link is down
//! (once per second after a refusal). The other one also dials after 1 s without a link, because its peer may
//! not know its address yet. A sentinel without known peers dials its join addresses.
//!
//! A second connection from a peer replaces the first, unless the first was active recently and has a
//! different run ID. Then two processes share a node ID, and the new one is refused.

mod dial_check;
mod joining;
mod live;

use super::handshake::{self, PeerTransport};
use super::one_shot;
use super::queue::SendQueue;
use super::{Check, HandshakeError, Hello, PeerIdentity, Refusal, Secret};
use crate::base::model::{Address, NodeId};
use crate::io::net::pending::PendingConnections;
use crate::io::net::stream::Stream;
use crate::sentinel::PeerMessage;
use crate::sentinel::fleet::membership::{JoinReply, JoinRequest};
use crate::sentinel::fleet::peer::codec;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

const REDIAL_REFUSED: Duration = Duration::from_secs(1);
/// Dial a peer that should dial us if it has not done so for this long.
const OVERDUE: Duration = Duration::from_secs(1);
/// Maximum number of concurrent handshakes with unauthenticated peers, in each direction.
const HANDSHAKES_MAX: usize = 32;

pub(crate) struct LinkSettings {
    pub identity: PeerIdentity,
    pub secret: Secret,
    pub way: PeerTransport,
    /// All peers, each with the addresses to try in turn. May include this node.
    pub peers: BTreeMap<NodeId, Vec<Address>>,
    /// Addresses to dial while there is no link to any peer.
    pub join: Vec<Address>,
    /// The bootstrap statement: the reply to a sentinel that has no ID and asks for this node's state.
    pub statement: Vec<u8>,
    /// The daemon's admission check for an authenticated peer. For example, it returns [`Refusal::LostLog`]
    /// if the ledger has the peer's ID with another UUID. It runs on link tasks and must not block.
    pub check: Arc<Check<'static>>,
}

/// An event on the peer links. `Up` and `Down` alternate for each peer.
#[derive(Debug)]
pub enum LinkEvent {
    Up {
        peer: Hello,
    },
    Down {
        id: NodeId,
        why: String,
    },
    Message {
        from: NodeId,
        message: PeerMessage,
    },
    /// Another process claimed a connected peer's ID and was refused.
    Duplicate {
        id: NodeId,
    },
    /// A peer was refused because of its release. It is reported at each attempt, about once per second.
    TooOld {
        id: NodeId,
    },
    /// A connection attempt failed for a different reason than the previous one. For logging. `fatal` is set
    /// if an authenticated peer reported that this process must stop.
    Failed {
        peer: String,
        error: String,
        fatal: Option<Refusal>,
    },
    /// Another sentinel asks to join and waits for the reply.
    JoinRequested {
        request: JoinRequest,
        reply: oneshot::Sender<JoinReply>,
    },
    /// The result of our own join request. `None` if there was no answer.
    JoinReplied {
        address: Address,
        reply: Option<JoinReply>,
    },
}

struct ActiveLink {
    number: u64,
    peer: Hello,
    last_received: Arc<Mutex<Instant>>,
    queue: Arc<SendQueue>,
    close: Arc<Notify>,
    /// Dropped with the link, which notifies subscribers.
    closed: watch::Sender<()>,
}

struct Shared {
    identity: Mutex<PeerIdentity>,
    secret: Mutex<Secret>,
    transport: PeerTransport,
    peers: Mutex<BTreeMap<NodeId, Vec<Address>>>,
    /// This node is joining and accepts unknown authenticated peers.
    is_joining: AtomicBool,
    /// Addresses with a join request under way.
    join_targets: Mutex<BTreeSet<Address>>,
    /// The address of the last fleet member that connected while this node had no fleet.
    last_member: Mutex<Option<Address>>,
    /// The sender of the last invitation, until the daemon takes it.
    inviter: Mutex<Option<Address>>,
    /// Ends the retry delay after a refusal, because the admission check may now give a different result.
    redial: Notify,
    statement: Mutex<Vec<u8>>,
    check: Arc<Check<'static>>,
    events: mpsc::Sender<LinkEvent>,
    live: Mutex<BTreeMap<NodeId, ActiveLink>>,
    /// The last failure reported for each peer.
    last_failures: Mutex<BTreeMap<NodeId, String>>,
    next_link_number: AtomicU64,
    hint_permits: Arc<Semaphore>,
    incoming: PendingConnections,
    /// Held while `Up` or `Down` is emitted, so that they alternate.
    order: tokio::sync::Mutex<()>,
}

/// The set of links; dropping it closes all.
pub(crate) struct PeerLinks {
    shared: Arc<Shared>,
    tasks: Mutex<JoinSet<()>>,
    /// Peers that have a dial task. The task exits once its peer is removed.
    dialled: Mutex<BTreeSet<NodeId>>,
}

impl PeerLinks {
    /// Starts dialling. Must be called within a tokio runtime.
    pub(crate) fn start(settings: LinkSettings, events: mpsc::Sender<LinkEvent>) -> Self {
        let LinkSettings { identity, secret, way, peers, join, statement, check } = settings;
        let shared = Arc::new(Shared {
            identity: Mutex::new(identity),
            secret: Mutex::new(secret),
            transport: way,
            peers: Mutex::default(),
            is_joining: AtomicBool::new(!join.is_empty()),
            join_targets: Mutex::default(),
            last_member: Mutex::default(),
            inviter: Mutex::default(),
            redial: Notify::new(),
            statement: Mutex::new(statement),
            check,
            events,
            live: Mutex::default(),
            last_failures: Mutex::default(),
            next_link_number: AtomicU64::new(0),
            hint_permits: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            incoming: PendingConnections::new(HANDSHAKES_MAX),
            order: tokio::sync::Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        if !join.is_empty() {
            tasks.spawn(keep_joining(Arc::clone(&shared), join));
        }
        let links = PeerLinks { shared, tasks: Mutex::new(tasks), dialled: Mutex::default() };
        links.set_peers(peers);
        links
    }

    /// Replaces the peers and their addresses. The link to a removed peer is closed. The link to a peer whose
    /// address changed stays open as long as it works.
    pub(crate) fn set_peers(&self, mut peers: BTreeMap<NodeId, Vec<Address>>) {
        let shared = &self.shared;
        peers.remove(&shared.identity.lock().id);
        let before = std::mem::replace(&mut *shared.peers.lock(), peers.clone());
        let mut tasks = self.tasks.lock();
        for id in before.into_keys().filter(|id| !peers.contains_key(id)) {
            self.dialled.lock().remove(&id);
            tasks.spawn(Arc::clone(shared).end(id));
        }
        for id in peers.into_keys() {
            if self.dialled.lock().insert(id) {
                tasks.spawn(keep_dialling(Arc::clone(shared), id));
            }
        }
    }

    /// Call when the daemon's admission check has changed. Closes the links that it now refuses, and dials
    /// the missing ones immediately.
    pub(crate) fn recheck(&self) {
        let peers: Vec<Hello> = self.shared.live.lock().values().map(|link| link.peer.clone()).collect();
        for peer in peers.iter().filter(|peer| (self.shared.check)(peer).is_err()) {
            self.tasks.lock().spawn(Arc::clone(&self.shared).end(peer.id));
        }
        self.shared.redial.notify_waiters();
    }

    /// Accepts unknown peers until the cluster is known: the leader need not be among the configured ones.
    pub(crate) fn accept_unknown_peers(&self) {
        self.shared.is_joining.store(true, Ordering::Relaxed);
    }

    /// Connects to the member at `address`, unless a link to that member already exists.
    pub(crate) fn dial_hint(&self, address: Address) {
        let shared = Arc::clone(&self.shared);
        let Ok(permit) = Arc::clone(&shared.hint_permits).try_acquire_owned() else { return };
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let (identity, secret) = (shared.identity.lock().clone(), shared.secret.lock().clone());
            let check = |peer: &Hello| {
                let linked = shared.live.lock().contains_key(&peer.id);
                if linked { Err(Refusal::Duplicate) } else { shared.check_peer(peer) }
            };
            let dialled = handshake::connect(
                &address,
                &shared.transport,
                &identity,
                &secret,
                handshake::ANYONE,
                &check,
            )
            .await;
            drop(permit);
            // Hints are unauthenticated, so a failure is not worth a log line.
            if let Ok(connection) = dialled {
                shared.run_link(connection).await;
            }
        });
    }

    /// Accepts a connection to the sentinel port whose first byte was peeked and is NUL.
    pub(crate) fn accept(&self, stream: impl Into<Stream>) {
        let stream = stream.into();
        let shared = Arc::clone(&self.shared);
        let mut slot = shared.incoming.admit();
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let peer =
                stream.peer_addr().map_or_else(|_| "an unknown address".to_owned(), |from| from.to_string());
            let source = stream.peer_addr().ok().map(|from| from.ip());
            let identity = shared.identity.lock().clone();
            let check = |peer: &Hello| shared.check_peer(peer);
            let secret = shared.secret.lock().clone();
            let accepted = if shared.transport.tls.is_some() && !stream.is_from_tls_port() {
                Err(HandshakeError::PlainText)
            } else {
                let Some(accepted) = slot.run(handshake::accept(stream, &identity, &secret, &check)).await
                else {
                    return;
                };
                accepted
            };
            drop(slot);
            match accepted {
                Ok(connection) if one_shot::asks(&connection.peer) => shared.answer(connection, source).await,
                Ok(connection) => shared.run_link(connection).await,
                Err(error) => shared.report_failure(0, peer, &error).await,
            }
        });
    }

    /// Queues a message, best effort and without blocking. Returns `false` if there is no link.
    pub(crate) fn send(&self, to: NodeId, message: &PeerMessage) -> bool {
        let live = self.shared.live.lock();
        let Some(link) = live.get(&to) else { return false };
        link.queue.push(matches!(message, PeerMessage::Raft(_)), codec::encode(message));
        true
    }

    /// Sets the bootstrap statement that is returned to sentinels without an ID.
    pub(crate) fn set_statement(&self, statement: Vec<u8>) {
        *self.shared.statement.lock() = statement;
    }

    /// Sets the secret for future handshakes. Established links are already authenticated.
    pub(crate) fn set_secret(&self, secret: Secret) {
        *self.shared.secret.lock() = secret;
    }

    /// Sets the cluster name for future handshakes.
    pub(crate) fn set_cluster(&self, cluster: &str) {
        cluster.clone_into(&mut self.shared.identity.lock().cluster);
    }

    /// Time since data, including keepalives, was last received on each established link.
    pub(crate) fn silences(&self) -> Vec<(NodeId, Duration)> {
        self.shared.live.lock().iter().map(|(id, link)| (*id, link.last_received.lock().elapsed())).collect()
    }
}

/// Keeps a link to peer `id` until the peer is removed.
async fn keep_dialling(shared: Arc<Shared>, id: NodeId) {
    let mut down_since = Instant::now();
    let mut failed = 0_usize;
    loop {
        let address = match shared.peers.lock().get(&id) {
            Some(addresses) => addresses.get(failed % addresses.len().max(1)).cloned(),
            None => return,
        };
        let identity = shared.identity.lock().clone();
        let existing_link = shared.live.lock().get(&id).map(|link| link.closed.subscribe());
        if let Some(mut closed) = existing_link {
            // Returns an error when the link closes.
            let _ = closed.changed().await;
            down_since = Instant::now();
            continue;
        }
        if id < identity.id && down_since.elapsed() < OVERDUE {
            tokio::time::sleep(OVERDUE / 2).await;
            continue;
        }
        let Some(address) = address else {
            tokio::time::sleep(OVERDUE / 2).await;
            continue;
        };
        let check = |peer: &Hello| shared.check_peer(peer);
        let secret = shared.secret.lock().clone();
        let pause =
            match handshake::connect(&address, &shared.transport, &identity, &secret, id, &check).await {
                Ok(connection) => {
                    shared.run_link(connection).await;
                    down_since = Instant::now();
                    Duration::ZERO
                }
                Err(error) => {
                    failed += 1;
                    shared.report_failure(id, format!("peer {id} at {address}"), &error).await;
                    match error {
                        HandshakeError::Refused { .. }
                        | HandshakeError::Refusing(_)
                        | HandshakeError::TooOld(_)
                        | HandshakeError::Tls(_) => REDIAL_REFUSED,
                        _ => Duration::ZERO,
                    }
                }
            };
        let jitter = Duration::from_millis(fastrand::u64(50..=100));
        // Two peers that dial each other in lockstep would keep replacing each other's connection.
        let pause = if id < identity.id { pause.max(OVERDUE) } else { pause };
        let _ = tokio::time::timeout(pause, shared.redial.notified()).await;
        tokio::time::sleep(jitter).await;
    }
}

/// Dials the join addresses while there is no link. One member is enough to get further instructions.
async fn keep_joining(shared: Arc<Shared>, join: Vec<Address>) {
    for address in join.iter().cycle() {
        if shared.live.lock().is_empty() {
            let identity = shared.identity.lock().clone();
            let check = |peer: &Hello| shared.check_peer(peer);
            let anyone = handshake::ANYONE;
            let secret = shared.secret.lock().clone();
            match handshake::connect(address, &shared.transport, &identity, &secret, anyone, &check).await {
                Ok(connection) => shared.run_link(connection).await,
                Err(error) => shared.report_failure(anyone, format!("the fleet at {address}"), &error).await,
            }
        }
        tokio::time::sleep(REDIAL_REFUSED).await;
    }
}
