//! The input sources of the sentinel loop. Each has its own waker, so an iteration polls only the sources
//! that are ready and a client request does not pay for polling the others.
//!
//! No source is starved by a busy one, and the futures are cancel safe. Does not interpret the inputs.

use crate::base::model::Address;
use crate::base::model::webhook::Progress;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::io::net::http::ActionRequest;
use crate::io::net::probe_link::LinkEvent;
use crate::io::net::ready::Ready;
use crate::io::net::stream::Stream;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::timer::Alarm;
use crate::sentinel::Input;
use crate::sentinel::io::Shell;
use crate::sentinel::io::clients::accept::NewClient;
use crate::sentinel::io::clients::reply_cache::QUORUM_WAIT_MAX;
use crate::sentinel::io::delivery::hook_runner::HookEvent;
use crate::sentinel::io::peer_link;
use crate::sentinel::io::security::secrets::Secrets;
use crate::sentinel::io::sentinel_clients::Arrived;
use crate::sentinel::io::status::config_file::Check;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// An input that starts a loop iteration.
pub(crate) enum LoopInput {
    Peer(peer_link::LinkEvent),
    PeerConnection(Stream),
    Link(LinkEvent<Address>),
    Client(Arrived),
    NewClient(NewClient),
    Secrets(Box<Secrets>),
    Webhook(Progress),
    HttpCommand(ActionRequest),
    Drill(Box<Input>),
    Hook(HookEvent),
    Log(super::log_writer::Progress),
    FileChecked(Check),
    Stop(&'static str),
    /// A timer is due.
    Timer,
}

/// The sources that are polled only after their waker fires.
#[derive(Clone, Copy, Debug)]
enum Source {
    Peers,
    PeerConnections,
    NewClients,
    Secrets,
    Webhooks,
    HttpCommands,
    Drills,
    Hooks,
    Stop,
    Alarm,
    Log,
    ConfigFile,
}

const SOURCES: [Source; 12] = [
    Source::Peers,
    Source::PeerConnections,
    Source::NewClients,
    Source::Secrets,
    Source::Webhooks,
    Source::HttpCommands,
    Source::Drills,
    Source::Hooks,
    Source::Stop,
    Source::Alarm,
    Source::Log,
    Source::ConfigFile,
];

pub(crate) struct Sources {
    ready: Arc<Ready<Source>>,
    wakers: Vec<Waker>,
    woken: Vec<Source>,
    stop: Pin<Box<dyn Future<Output = &'static str> + Send>>,
    alarm: Alarm,
    /// The group of sources to poll first. It rotates for fairness.
    first: u8,
}

impl Sources {
    /// Must be called inside the runtime that runs the loop.
    pub(crate) fn new(mut shutdown: Shutdown) -> std::io::Result<Self> {
        let ready = Arc::<Ready<Source>>::default();
        Ok(Sources {
            wakers: SOURCES.iter().map(|source| ready.waker_for(*source)).collect(),
            ready,
            woken: Vec::new(),
            stop: Box::pin(async move { shutdown.requested().await }),
            alarm: Alarm::new()?,
            first: 0,
        })
    }
}

impl Shell {
    /// Waits for the next input or timer.
    pub(crate) async fn next_input(&mut self, now: Now) -> LoopInput {
        let due = self.next_deadline(now.mono);
        self.sources.alarm.set(due);
        poll_fn(|context| self.poll_turn(context)).await
    }

    /// Returns an input that is already available, without waiting.
    pub(crate) async fn try_next_input(&mut self) -> Option<LoopInput> {
        match poll_fn(|context| Poll::Ready(self.poll_turn(context))).await {
            Poll::Ready(input) => Some(input),
            Poll::Pending => None,
        }
    }

    /// The earliest deadline of the core, the hooks, the status, the watchdog, held clients and a leadership
    /// transfer.
    fn next_deadline(&self, now: Instant) -> Instant {
        let watchdog = self.notifier.heartbeat_interval().map(|every: Duration| now + every);
        let held = self.clients.has_held_clients().then(|| self.cache.last_quorum_contact + QUORUM_WAIT_MAX);
        let transfer =
            self.transfer.as_ref().map(crate::sentinel::io::lifecycle::stopping::Transfer::next_wakeup);
        [
            self.core.next_wakeup(),
            self.hooks.next_wakeup(),
            self.publisher.next_wakeup(),
            watchdog,
            held,
            self.clients.next_switch_deadline(),
            transfer,
        ]
        .into_iter()
        .flatten()
        .fold(self.status_due, Instant::min)
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<LoopInput> {
        self.sources.first = (self.sources.first + 1) % 3;
        let first = self.sources.first;
        for turn in 0..3 {
            let input = match (first + turn) % 3 {
                0 => self.poll_sources(context),
                1 => self.links.poll(context).map(LoopInput::Link),
                _ => self.served.poll(context).map(LoopInput::Client),
            };
            if input.is_ready() {
                return input;
            }
        }
        Poll::Pending
    }

    fn poll_sources(&mut self, context: &mut Context<'_>) -> Poll<LoopInput> {
        loop {
            let sources = &mut self.sources;
            if sources.woken.is_empty() && sources.ready.poll(context, &mut sources.woken).is_pending() {
                return Poll::Pending;
            }
            while let Some(source) = self.sources.woken.pop() {
                let waker = self.sources.wakers[source as usize].clone();
                if let Poll::Ready(input) = self.poll_source(source, &mut Context::from_waker(&waker)) {
                    // The source may have more input, so poll it again.
                    waker.wake();
                    return Poll::Ready(input);
                }
            }
        }
    }

    /// A source whose senders have all been dropped stays pending.
    fn poll_source(&mut self, source: Source, context: &mut Context<'_>) -> Poll<LoopInput> {
        fn some<T>(polled: Poll<Option<T>>, input: impl FnOnce(T) -> LoopInput) -> Poll<LoopInput> {
            match polled {
                Poll::Ready(Some(value)) => Poll::Ready(input(value)),
                Poll::Ready(None) | Poll::Pending => Poll::Pending,
            }
        }
        match source {
            Source::Peers => some(self.peer_events.poll_recv(context), LoopInput::Peer),
            Source::PeerConnections => {
                some(self.peer_connections.poll_recv(context), LoopInput::PeerConnection)
            }
            Source::NewClients => some(self.new_clients.poll_recv(context), LoopInput::NewClient),
            Source::Secrets => some(self.reloaded_secrets.poll_recv(context), |secrets| {
                LoopInput::Secrets(Box::new(secrets))
            }),
            Source::Webhooks => some(self.alert_progress.poll_recv(context), LoopInput::Webhook),
            Source::HttpCommands => some(self.http_commands.poll_next(context), LoopInput::HttpCommand),
            Source::Drills => {
                some(self.drills.poll_result(context), |input| LoopInput::Drill(Box::new(input)))
            }
            Source::Hooks => some(self.hook_events.poll_recv(context), LoopInput::Hook),
            Source::Log => some(self.log.poll_progress(context), LoopInput::Log),
            Source::ConfigFile => self.config_file.poll(context).map(LoopInput::FileChecked),
            Source::Stop => {
                let Poll::Ready(name) = self.sources.stop.as_mut().poll(context) else {
                    return Poll::Pending;
                };
                // A completed future must not be polled again.
                self.sources.stop = Box::pin(std::future::pending());
                Poll::Ready(LoopInput::Stop(name))
            }
            Source::Alarm => self.sources.alarm.poll(context).map(|()| LoopInput::Timer),
        }
    }
}
