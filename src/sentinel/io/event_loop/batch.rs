//! Divides the loop's time between the core's timers, its inputs and clients, even when the CPU is
//! overloaded.
//!
//! The core runs every due timer after most inputs. On an overloaded machine new timers are due each time the
//! clock is read, so handling one input per clock reading would starve the other inputs. Events from peers
//! and data servers are therefore collected first and passed to the core with a single clock reading.

use super::sources::LoopInput;
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Now};
use crate::io::net::probe_link::LinkEvent;
use crate::io::process::clock;
use crate::sentinel::Input;
use crate::sentinel::io::peer_link;
use crate::sentinel::io::{Fatal, Shell};
use std::collections::VecDeque;

const PEER_EVENTS_MAX: usize = 256;
/// Enough for a reply from every server of a large fleet.
const LINK_EVENTS_MAX: usize = 2048;
/// Maximum client requests and other inputs per batch. They are handled immediately instead of being queued.
const OTHERS_MAX: usize = 64;
/// Collecting a batch may take as long as processing the previous one took, within these bounds.
const TIME_MIN: Duration = Duration::from_millis(1);
const TIME_MAX: Duration = Duration::from_millis(100);

/// Events that arrived before the next clock reading.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) peers: Vec<peer_link::LinkEvent>,
    pub(crate) links: VecDeque<LinkEvent<Address>>,
}

impl Shell {
    /// Hands the batch to the core and runs its timers.
    pub(crate) fn run_batch(&mut self, now: Now) -> Result<(), Fatal> {
        // Handle peer events first, so that a received heartbeat resets the election timer before it fires.
        for event in std::mem::take(&mut self.batch.peers) {
            self.handle_peer_event(now, event)?;
        }
        // Run the timers before the replies: while a timer is overdue, each reply makes the core assume that
        // this process was paused and check all servers.
        self.tick(now)?;
        while let Some(event) = self.batch.links.pop_front() {
            self.handle_link_event(now, event)?;
        }
        self.tick(now)
    }

    /// Removes the link and its collected events, which a new link to the same address must not receive.
    pub(crate) fn unwatch(&mut self, instance: &Address) {
        self.links.remove(instance);
        self.tls.certificates.disconnected(instance);
        self.batch.links.retain(|event| event.peer() != instance);
    }

    fn tick(&mut self, now: Now) -> Result<(), Fatal> {
        match self.core.next_wakeup().is_some_and(|at| at <= now.mono) {
            true => self.input(now, Input::Tick),
            false => Ok(()),
        }
    }

    /// Waits for an input, then collects any others that are ready. `now` is the start of the current loop
    /// iteration.
    pub(crate) async fn collect_batch(&mut self, now: Now) -> Result<(), Fatal> {
        let busy = clock::mono().since(now.mono);
        self.core.note_own_work(now.mono, now.mono + busy);
        let mut next = Some(self.next_input(now).await);
        let deadline = clock::mono() + busy.clamp(TIME_MIN, TIME_MAX);
        // The runtime polls sockets and writes to peer links only while this task yields. After a long
        // iteration, yield now instead of waiting until the loop is idle.
        let behind = busy > TIME_MIN;
        if behind {
            tokio::task::yield_now().await;
        }
        let mut others = 0;
        while let Some(input) = next.take() {
            others += usize::from(!matches!(input, LoopInput::Peer(_) | LoopInput::Link(_)));
            self.take_input(input)?;
            let full = others >= OTHERS_MAX
                || self.batch.peers.len() >= PEER_EVENTS_MAX
                || self.batch.links.len() >= LINK_EVENTS_MAX;
            if full || deadline <= clock::mono() {
                break;
            }
            next = self.try_next_input().await;
            if next.is_none() && behind {
                tokio::task::yield_now().await;
                next = self.try_next_input().await;
            }
        }
        // Clients may have used up the time budget. Add the events already read from peers and servers
        // anyway, so that clients cannot delay them.
        let room = PEER_EVENTS_MAX.saturating_sub(self.batch.peers.len());
        self.batch.peers.extend(std::iter::from_fn(|| self.peer_events.try_recv().ok()).take(room));
        let room = LINK_EVENTS_MAX.saturating_sub(self.batch.links.len());
        self.batch.links.extend(std::iter::from_fn(|| self.links.queued_event()).take(room));
        Ok(())
    }
}
