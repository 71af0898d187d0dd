//! The input sources of the sentinel loop. Each has its own waker, so an iteration polls only the sources
//! that are ready and a client request does not pay for polling the others.
//!
//! No source is starved by a busy one, and the futures are cancel safe. Does not interpret the inputs.

use super::Shell;
use super::connection::Newcomer;
use super::secrets::Secrets;
use super::view::TOUCH_PATIENCE;
use crate::daemon::alarm::Alarm;
use crate::daemon::errand_runner::News;
use crate::daemon::shutdown::Shutdown;
use crate::model::Address;
use crate::model::webhook::Progress;
use crate::net::http::Ask;
use crate::net::link::LinkEvent;
use crate::net::peer_link;
use crate::net::ready::Ready;
use crate::net::served::Arrived;
use crate::net::stream::Stream;
use crate::sentinel::Input;
use crate::stdx::time::{Duration, Instant, Now};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// An input that starts a loop iteration.
pub(super) enum Begun {
    Peer(peer_link::LinkEvent),
    PeerConnection(Stream),
    Link(LinkEvent<Address>),
    Client(Arrived),
    Newcomer(Newcomer),
    Secrets(Box<Secrets>),
    Webhook(Progress),
    Ask(Ask),
    Drill(Box<Input>),
    Errand(News),
    Log(super::log_writer::Progress),
    Stop(&'static str),
    /// A timer is due.
    Time,
}

/// The sources that are polled only after their waker fires.
#[derive(Clone, Copy, Debug)]
enum Source {
    Peers,
    PeerConnections,
    Newcomers,
    Secrets,
    Webhooks,
    Asks,
    Drills,
    Errands,
    Stop,
    Alarm,
    Log,
}

const SOURCES: [Source; 11] = [
    Source::Peers,
    Source::PeerConnections,
    Source::Newcomers,
    Source::Secrets,
    Source::Webhooks,
    Source::Asks,
    Source::Drills,
    Source::Errands,
    Source::Stop,
    Source::Alarm,
    Source::Log,
];

pub(super) struct Sources {
    ready: Arc<Ready<Source>>,
    bells: Vec<Waker>,
    rung: Vec<Source>,
    stop: Pin<Box<dyn Future<Output = &'static str> + Send>>,
    alarm: Alarm,
    /// The group of sources to poll first. It rotates for fairness.
    first: u8,
}

impl Sources {
    /// Must be called inside the runtime that runs the loop.
    pub(super) fn new(mut shutdown: Shutdown) -> std::io::Result<Self> {
        let ready = Arc::<Ready<Source>>::default();
        Ok(Sources {
            bells: SOURCES.iter().map(|source| ready.bell(*source)).collect(),
            ready,
            rung: Vec::new(),
            stop: Box::pin(async move { shutdown.requested().await }),
            alarm: Alarm::new()?,
            first: 0,
        })
    }
}

impl Shell {
    /// Waits for the next input or timer.
    pub(super) async fn begin_turn(&mut self, now: Now) -> Begun {
        let due = self.due(now.mono);
        self.sources.alarm.set(due);
        poll_fn(|context| self.poll_turn(context)).await
    }

    /// Returns an input that is already available, without waiting.
    pub(super) async fn arrived(&mut self) -> Option<Begun> {
        match poll_fn(|context| Poll::Ready(self.poll_turn(context))).await {
            Poll::Ready(begun) => Some(begun),
            Poll::Pending => None,
        }
    }

    /// The earliest deadline of the core, the hooks, the status, the watchdog, held clients and a leadership
    /// transfer.
    fn due(&self, now: Instant) -> Instant {
        let beat = self.notifier.beat_every().map(|every: Duration| now + every);
        let held = self.clients.holds_any().then(|| self.cache.in_touch_at + TOUCH_PATIENCE);
        let transfer = self.transfer.as_ref().map(super::stopping::Transfer::next_wakeup);
        [
            self.core.next_wakeup(),
            self.errands.next_wakeup(),
            self.publisher.next_wakeup(),
            beat,
            held,
            transfer,
        ]
        .into_iter()
        .flatten()
        .fold(self.status_due, Instant::min)
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Begun> {
        self.sources.first = (self.sources.first + 1) % 3;
        let first = self.sources.first;
        for turn in 0..3 {
            let begun = match (first + turn) % 3 {
                0 => self.poll_sources(context),
                1 => self.links.poll(context).map(Begun::Link),
                _ => self.served.poll(context).map(Begun::Client),
            };
            if begun.is_ready() {
                return begun;
            }
        }
        Poll::Pending
    }

    fn poll_sources(&mut self, context: &mut Context<'_>) -> Poll<Begun> {
        loop {
            let sources = &mut self.sources;
            if sources.rung.is_empty() && sources.ready.poll(context, &mut sources.rung).is_pending() {
                return Poll::Pending;
            }
            while let Some(source) = self.sources.rung.pop() {
                let bell = self.sources.bells[source as usize].clone();
                if let Poll::Ready(begun) = self.look_at(source, &mut Context::from_waker(&bell)) {
                    // There may be more.
                    bell.wake();
                    return Poll::Ready(begun);
                }
            }
        }
    }

    /// A source whose senders have all been dropped stays pending.
    fn look_at(&mut self, source: Source, context: &mut Context<'_>) -> Poll<Begun> {
        fn some<T>(polled: Poll<Option<T>>, begun: impl FnOnce(T) -> Begun) -> Poll<Begun> {
            match polled {
                Poll::Ready(Some(value)) => Poll::Ready(begun(value)),
                Poll::Ready(None) | Poll::Pending => Poll::Pending,
            }
        }
        match source {
            Source::Peers => some(self.peer_events.poll_recv(context), Begun::Peer),
            Source::PeerConnections => some(self.to_peers.poll_recv(context), Begun::PeerConnection),
            Source::Newcomers => some(self.newcomers.poll_recv(context), Begun::Newcomer),
            Source::Secrets => {
                some(self.fresh_secrets.poll_recv(context), |secrets| Begun::Secrets(Box::new(secrets)))
            }
            Source::Webhooks => some(self.alert_progress.poll_recv(context), Begun::Webhook),
            Source::Asks => some(self.asks.poll_next(context), Begun::Ask),
            Source::Drills => some(self.drills.poll_news(context), |news| Begun::Drill(Box::new(news))),
            Source::Errands => some(self.errand_news.poll_recv(context), Begun::Errand),
            Source::Log => some(self.log.poll_progress(context), Begun::Log),
            Source::Stop => {
                let Poll::Ready(name) = self.sources.stop.as_mut().poll(context) else {
                    return Poll::Pending;
                };
                // A completed future must not be polled again.
                self.sources.stop = Box::pin(std::future::pending());
                Poll::Ready(Begun::Stop(name))
            }
            Source::Alarm => self.sources.alarm.poll(context).map(|()| Begun::Time),
        }
    }
}
