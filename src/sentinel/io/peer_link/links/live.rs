//! The lifecycle of one peer link: admission, traffic and closing.

use super::{ActiveLink, LinkEvent, Shared};
use crate::base::model::NodeId;
use crate::sentinel::io::peer_link::frame::FrameError;
use crate::sentinel::io::peer_link::handshake::PeerConnection;
use crate::sentinel::io::peer_link::{HandshakeError, Hello, Refusal, one_shot};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

/// A keepalive is sent after this long without other output. A link that receives nothing for `IDLE_TIMEOUT`
/// is closed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// A link that received data within this time counts as active when a duplicate connects.
const ALIVE: Duration = Duration::from_secs(1);
const WRITE_BATCH: usize = 256 * 1024;

impl Shared {
    pub(super) fn check_peer(&self, peer: &Hello) -> Result<(), Refusal> {
        if one_shot::asks(peer) {
            return Ok(());
        }
        // The local member list may be out of date, so an unknown peer of the same fleet is accepted.
        let ours = self.identity.lock().cluster.clone();
        let known = self.peers.lock().contains_key(&peer.id);
        let of_our_fleet = !ours.is_empty() && ours == peer.cluster;
        let joining = self.is_joining.load(Ordering::Relaxed) && ours.is_empty();
        if ours.is_empty() && !peer.cluster.is_empty() && !known && peer.address.is_some() {
            self.last_member.lock().clone_from(&peer.address);
        }
        if !(known || of_our_fleet || joining) {
            // Run the daemon's check first, so that a removed peer gets the more specific refusal.
            (self.check)(peer)?;
            return Err(Refusal::UnknownPeer);
        }
        let is_duplicate = self.live.lock().get(&peer.id).is_some_and(|link| {
            link.peer.run_id != peer.run_id && link.last_received.lock().elapsed() < ALIVE
        });
        if is_duplicate {
            // Best effort: the peer retries within 1 s.
            let _ = self.events.try_send(LinkEvent::Duplicate { id: peer.id });
            return Err(Refusal::Duplicate);
        }
        (self.check)(peer)
    }

    pub(super) async fn report_failure(&self, id: NodeId, peer: String, error: &HandshakeError) {
        if let &HandshakeError::TooOld(id) = error {
            let _ = self.events.send(LinkEvent::TooOld { id }).await;
            return;
        }
        let text = error.to_string();
        let fatal = error.fatal();
        // All inbound failures share ID 0, so a port scan produces one log line instead of thousands.
        let known = self.last_failures.lock().insert(id, text.clone());
        if fatal.is_some() || known.as_deref() != Some(&text) {
            let _ = self.events.send(LinkEvent::Failed { peer, error: text, fatal }).await;
        }
    }

    /// Closes the link to a removed peer and emits `Down`.
    pub(super) async fn end(self: Arc<Self>, id: NodeId) {
        let _order = self.order.lock().await;
        let live = self.live.lock().remove(&id);
        if let Some(live) = live {
            live.close.notify_one();
            let why = "it is no longer a member".to_owned();
            let _ = self.events.send(LinkEvent::Down { id, why }).await;
        }
    }

    /// Runs a link until it closes.
    pub(super) async fn run_link(&self, connection: PeerConnection) {
        let PeerConnection { peer, mut reader, mut writer } = connection;
        let id = peer.id;
        let number = self.next_link_number.fetch_add(1, Ordering::Relaxed);
        let live = ActiveLink {
            number,
            peer: peer.clone(),
            last_received: Arc::new(Mutex::new(Instant::now())),
            queue: Arc::default(),
            close: Arc::default(),
            closed: watch::Sender::default(),
        };
        let (last_received, queue, close) =
            (Arc::clone(&live.last_received), Arc::clone(&live.queue), Arc::clone(&live.close));
        {
            let _order = self.order.lock().await;
            let older = self.live.lock().insert(id, live);
            if let Some(older) = older {
                older.close.notify_one();
                let why = "a newer connection of the same peer took over".to_owned();
                let _ = self.events.send(LinkEvent::Down { id, why }).await;
            }
            self.last_failures.lock().remove(&id);
            if self.events.send(LinkEvent::Up { peer }).await.is_err() {
                return;
            }
        }
        let reading = async {
            loop {
                match reader.read(|| *last_received.lock() = Instant::now()).await {
                    Ok(message) => {
                        *last_received.lock() = Instant::now();
                        let Some(message) = message else { continue };
                        if self.events.send(LinkEvent::Message { from: id, message }).await.is_err() {
                            return "this process is shutting down".to_owned();
                        }
                        // Restart the timer: time spent waiting for the local core must not count against the
                        // peer.
                        *last_received.lock() = Instant::now();
                    }
                    Err(FrameError::Io(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                        return "the peer closed the connection".to_owned();
                    }
                    Err(error) => return error.to_string(),
                }
            }
        };
        let writing = async {
            let mut keepalive = tokio::time::interval(KEEPALIVE_INTERVAL);
            keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    frames = queue.take(WRITE_BATCH) => {
                        frames.iter().for_each(|frame| writer.put(frame));
                        keepalive.reset();
                    }
                    _ = keepalive.tick() => writer.put(&[]),
                }
                if let Err(error) = writer.flush().await {
                    return error.to_string();
                }
            }
        };
        let silence = async {
            loop {
                let last = *last_received.lock();
                if last.elapsed() >= IDLE_TIMEOUT {
                    return format!("nothing was received for {} seconds", IDLE_TIMEOUT.as_secs());
                }
                tokio::time::sleep_until(last + IDLE_TIMEOUT).await;
            }
        };
        // Reading comes first, so that data that arrived during a process pause is seen before the idle
        // timeout.
        let why = tokio::select! {
            biased;
            why = reading => why,
            why = writing => why,
            why = silence => why,
            () = close.notified() => return,
        };
        let _order = self.order.lock().await;
        let ours = {
            let mut live = self.live.lock();
            let ours = live.get(&id).is_some_and(|link| link.number == number);
            if ours {
                live.remove(&id);
            }
            ours
        };
        if ours {
            let _ = self.events.send(LinkEvent::Down { id, why }).await;
        }
    }
}
