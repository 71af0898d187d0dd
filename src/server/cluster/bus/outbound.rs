//! The sending side of the bus: one link and one bounded queue for each other server.

use crate::base::model::Address;
use crate::base::stdx::buffer::{BufferCounter, BufferKind, Charge};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkId, LinkIds};
use crate::server::{Action, Level};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

const BACKOFF_FIRST: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The limit on all queues together, as a multiple of the limit on one.
const TOTAL_LIMIT_FACTOR: usize = 4;
/// The limit on the queue of a server that the map marks as failed. It is not 0, because the mark outlasts a restart
/// for a moment, and the server's new subscribers must get their messages.
pub(super) const FAILED_LINK_BYTES_MAX: usize = 256 << 10;
const MARKED_AS_FAILED: &str = "the slot map marks it as failed";
const REPLY_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Audience {
    #[default]
    All,
    OwnShard,
    OtherShards,
}

#[derive(Clone, Copy, Default)]
pub(super) struct PeerStatus {
    pub(super) is_in_own_shard: bool,
    pub(super) is_failed: bool,
}

pub(super) struct LinkContext<'a> {
    pub(super) now: Instant,
    pub(super) link_bytes_max: usize,
    pub(super) buffers: &'a BufferCounter,
    pub(super) link_ids: &'a mut LinkIds,
    pub(super) actions: &'a mut Vec<Action>,
}

impl LinkContext<'_> {
    fn link(&mut self, action: LinkAction) {
        self.actions.push(Action::Link(action));
    }

    fn log(&mut self, level: Level, message: String) {
        self.actions.push(Action::Log { level, message });
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    /// Messages passed to the kernel.
    pub(super) sent: u64,
    pub(super) dropped: u64,
    /// How often a link began to drop messages because of a limit.
    pub(super) limit_exceeded: u64,
}

/// Encoded messages that several queues share. They count towards the total until the last queue drops them.
struct Batch {
    bytes: Bytes,
    messages: u64,
    total_bytes: Arc<AtomicUsize>,
    /// This header and its reference count. For short messages, they and the queue entries exceed the bytes.
    _memory: Charge,
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes.len(), Relaxed);
    }
}

struct QueuedBatch {
    batch: Arc<Batch>,
    /// This entry, in a queue that grows by doubling.
    _memory: Charge,
}

#[derive(Default)]
struct Peer {
    status: PeerStatus,
    link: Option<Link>,
    /// Batches that are not yet completely written, oldest first.
    queue: VecDeque<QueuedBatch>,
    queued_bytes: usize,
    is_overflowing: bool,
    backoff: Duration,
    retry_at: Instant,
    /// The last logged failure, so that retries do not repeat it.
    failure: Option<String>,
}

struct Link {
    id: LinkId,
    /// Batches wait for the reply to the handshake, so that a server of another cluster never gets them.
    is_accepted: bool,
    /// Handshake bytes that are not yet reported as written.
    handshake_bytes: usize,
    /// Written bytes of the first batch in the queue.
    written_bytes: usize,
    reply: Vec<u8>,
    /// Opened with settings that have changed since. It is closed as soon as its queue is empty.
    is_outdated: bool,
}

impl Link {
    fn send(&self, context: &mut LinkContext<'_>, batch: &Batch) {
        context.link(LinkAction::Send { link: self.id, bytes: batch.bytes.clone() });
    }
}

#[derive(Default)]
pub(super) struct Outbound {
    handshake: Bytes,
    peers: BTreeMap<Address, Peer>,
    addresses: BTreeMap<LinkId, Address>,
    total_bytes: Arc<AtomicUsize>,
    counters: Counters,
}

impl Outbound {
    pub(super) fn counters(&self) -> Counters {
        self.counters
    }

    pub(super) fn connections(&self) -> usize {
        self.peers.values().filter(|peer| peer.link.as_ref().is_some_and(|link| link.is_accepted)).count()
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.total_bytes.load(Relaxed)
    }

    /// `peers` lists all other servers. A different `handshake` means another cluster, and closes all links.
    pub(super) fn set_peers(
        &mut self,
        context: &mut LinkContext<'_>,
        handshake: Bytes,
        peers: BTreeMap<Address, PeerStatus>,
    ) {
        let is_gone = |address: &&Address| handshake != self.handshake || !peers.contains_key(address);
        for address in self.peers.keys().filter(is_gone).cloned().collect::<Vec<_>>() {
            self.close(context, &address);
            self.peers.remove(&address);
        }
        self.handshake = handshake;
        for (address, status) in peers {
            let peer = self.peers.entry(address.clone()).or_default();
            let was_failed = std::mem::replace(&mut peer.status, status).is_failed;
            if status.is_failed && !was_failed && peer.queued_bytes > FAILED_LINK_BYTES_MAX {
                self.fail(context, &address, MARKED_AS_FAILED);
            }
        }
    }

    pub(super) fn send(
        &mut self,
        context: &mut LinkContext<'_>,
        audience: Audience,
        bytes: Bytes,
        messages: u64,
    ) {
        self.enforce_total_limit(context);
        self.total_bytes.fetch_add(bytes.len(), Relaxed);
        let _memory = context.buffers.charge(BufferKind::Bus, size_of::<(Batch, [usize; 2])>());
        let batch = Arc::new(Batch { bytes, messages, total_bytes: self.total_bytes.clone(), _memory });
        let mut lacks_link = false;
        for (address, peer) in &mut self.peers {
            if audience != Audience::All && peer.status.is_in_own_shard != (audience == Audience::OwnShard) {
                continue;
            }
            // Checked before adding, so that one message larger than the limit still gets through.
            if peer.queued_bytes >= context.link_bytes_max {
                self.counters.dropped += messages;
                if !std::mem::replace(&mut peer.is_overflowing, true) {
                    self.counters.limit_exceeded += 1;
                    peer.log_failure(
                        context,
                        address,
                        "its send buffer is full (cluster-link-sendbuf-limit)",
                    );
                }
                continue;
            }
            if peer.status.is_failed && peer.queued_bytes >= FAILED_LINK_BYTES_MAX {
                self.counters.dropped += messages;
                if !std::mem::replace(&mut peer.is_overflowing, true) {
                    peer.log_failure(context, address, MARKED_AS_FAILED);
                }
                continue;
            }
            peer.queued_bytes += batch.bytes.len();
            let _memory = context.buffers.charge(BufferKind::Bus, 2 * size_of::<QueuedBatch>());
            match &peer.link {
                Some(link) if link.is_accepted => link.send(context, &batch),
                Some(_) => {}
                None => lacks_link = true,
            }
            peer.queue.push_back(QueuedBatch { batch: batch.clone(), _memory });
        }
        if lacks_link {
            self.retry(context);
        }
    }

    /// Closes the links with the longest queues, so that stalled servers do not cost the others any messages.
    fn enforce_total_limit(&mut self, context: &mut LinkContext<'_>) {
        while self.buffered_bytes() >= context.link_bytes_max.saturating_mul(TOTAL_LIMIT_FACTOR) {
            let longest = self.peers.iter().max_by_key(|(_, peer)| peer.queued_bytes);
            let Some((address, _)) = longest.filter(|(_, peer)| peer.queued_bytes > 0) else { return };
            self.counters.limit_exceeded += 1;
            self.fail(context, &address.clone(), "the send buffers of all links together are full");
        }
    }

    pub(super) fn mark_links_outdated(&mut self) {
        self.peers
            .values_mut()
            .filter_map(|peer| peer.link.as_mut())
            .for_each(|link| link.is_outdated = true);
    }

    /// Opens a link to each server that has messages waiting, unless its backoff is still running. Closes
    /// outdated links that are idle.
    pub(super) fn retry(&mut self, context: &mut LinkContext<'_>) {
        for (address, peer) in &mut self.peers {
            if let Some(link) = peer.take_outdated_link() {
                self.addresses.remove(&link);
                context.link(LinkAction::Close { link });
            }
            if peer.link.is_some() || peer.queue.is_empty() || context.now < peer.retry_at {
                continue;
            }
            let (id, handshake_bytes) = (context.link_ids.next(), self.handshake.len());
            peer.link = Some(Link {
                id,
                is_accepted: false,
                handshake_bytes,
                written_bytes: 0,
                reply: Vec::new(),
                is_outdated: false,
            });
            self.addresses.insert(id, address.clone());
            context.link(LinkAction::Open { link: id, address: address.clone() });
            context.link(LinkAction::Send { link: id, bytes: self.handshake.clone() });
        }
    }

    pub(super) fn on_event(&mut self, context: &mut LinkContext<'_>, event: &LinkEvent) {
        let Some(address) = self.addresses.get(&event.link()) else { return };
        let Some(peer) = self.peers.get_mut(address) else { return };
        let failure = match event {
            LinkEvent::Written { bytes, .. } => {
                self.counters.sent += peer.on_written(*bytes);
                if let Some(link) = peer.take_outdated_link() {
                    self.addresses.remove(&link);
                    context.link(LinkAction::Close { link });
                }
                return;
            }
            LinkEvent::Received { bytes, .. } => match peer.on_received(context, address, bytes) {
                Ok(()) => return,
                Err(reason) => reason,
            },
            LinkEvent::Closed { reason, .. } => reason.clone(),
        };
        self.fail(context, &address.clone(), &failure);
    }

    fn fail(&mut self, context: &mut LinkContext<'_>, address: &Address, reason: &str) {
        self.close(context, address);
        let Some(peer) = self.peers.get_mut(address) else { return };
        peer.backoff = (peer.backoff * 2).clamp(BACKOFF_FIRST, BACKOFF_MAX);
        peer.retry_at = context.now + peer.backoff;
        peer.log_failure(context, address, reason);
    }

    /// Drops the queue too. Part of it may have arrived, so sending it again could deliver a message twice.
    fn close(&mut self, context: &mut LinkContext<'_>, address: &Address) {
        let Some(peer) = self.peers.get_mut(address) else { return };
        if let Some(link) = peer.link.take() {
            self.addresses.remove(&link.id);
            context.link(LinkAction::Close { link: link.id });
        }
        self.counters.dropped +=
            std::mem::take(&mut peer.queue).iter().map(|queued| queued.batch.messages).sum::<u64>();
        (peer.queued_bytes, peer.is_overflowing) = (0, false);
    }
}

impl Peer {
    fn take_outdated_link(&mut self) -> Option<LinkId> {
        let is_idle = self.queue.is_empty();
        self.link.take_if(|link| link.is_outdated && is_idle).map(|link| link.id)
    }

    /// Returns the number of messages that are now completely written.
    fn on_written(&mut self, bytes: usize) -> u64 {
        let Some(link) = &mut self.link else { return 0 };
        let of_handshake = bytes.min(link.handshake_bytes);
        link.handshake_bytes -= of_handshake;
        link.written_bytes += bytes - of_handshake;
        let mut messages = 0;
        while let Some(QueuedBatch { batch, .. }) = self.queue.front()
            && batch.bytes.len() <= link.written_bytes
        {
            link.written_bytes -= batch.bytes.len();
            self.queued_bytes -= batch.bytes.len();
            messages += batch.messages;
            self.queue.pop_front();
        }
        if self.queue.is_empty() {
            self.is_overflowing = false;
            self.queue.shrink_to(64);
        }
        messages
    }

    /// The only expected reply is the `+OK` to the handshake. Any other line is returned as the error.
    fn on_received(
        &mut self,
        context: &mut LinkContext<'_>,
        address: &Address,
        bytes: &[u8],
    ) -> Result<(), String> {
        let Some(link) = &mut self.link else { return Ok(()) };
        link.reply.extend(bytes.iter().take(REPLY_BYTES_MAX - link.reply.len()));
        if !link.reply.contains(&b'\n') && link.reply.len() < REPLY_BYTES_MAX {
            return Ok(());
        }
        let reply = std::mem::take(&mut link.reply);
        if link.is_accepted || reply != b"+OK\r\n" {
            let text = String::from_utf8_lossy(&reply);
            return Err(format!("it answered {:?}", text.lines().next().unwrap_or_default()));
        }
        link.is_accepted = true;
        self.backoff = Duration::ZERO;
        for queued in &self.queue {
            link.send(context, &queued.batch);
        }
        if self.failure.take().is_some() {
            context.log(Level::Info, format!("pub/sub messages reach {address} again"));
        }
        Ok(())
    }

    fn log_failure(&mut self, context: &mut LinkContext<'_>, address: &Address, reason: &str) {
        if self.failure.as_deref() != Some(reason) {
            self.failure = Some(reason.to_owned());
            context.log(Level::Warning, format!("pub/sub messages to {address} are dropped: {reason}"));
        }
    }
}
