//! The newest status snapshot, its age, and the documents rendered from it.
//!
//! Rendering takes hundreds of milliseconds in a large fleet. It runs on the blocking pool so that health
//! checks are answered meanwhile, and at most once per snapshot and form however many requests come.

use crate::base::model::status::Status;
use crate::monitoring::status::prometheus::EventCounts;
use crate::monitoring::status::{STALE_AFTER_MS, aged, json, status_page};
use axum::body::Bytes;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::time::Instant;

pub(super) struct Snapshots {
    source: watch::Receiver<Arc<Status>>,
    newest: watch::Sender<Arc<Snapshot>>,
    counts: Mutex<EventCounts>,
    /// Each lock is held while its form is rendered, so a form has one job on the blocking pool at most.
    json: Cached,
    tree: Cached,
    metrics: Cached,
    uncached: Arc<AsyncMutex<()>>,
}

type Cached = Arc<AsyncMutex<Option<Rendered>>>;

struct Rendered {
    status: Arc<Status>,
    text: Bytes,
}

pub(super) struct Snapshot {
    status: Arc<Status>,
    received: Instant,
    stale: OnceLock<Arc<Status>>,
}

impl Snapshot {
    fn new(status: Arc<Status>) -> Arc<Self> {
        Arc::new(Snapshot { status, received: Instant::now(), stale: OnceLock::new() })
    }

    /// The same status with `fresh` cleared. The copy is large, so it is made once.
    fn marked_stale(&self) -> Arc<Status> {
        let copy = || aged(&self.status, u64::MAX).map_or_else(|| self.status.clone(), Arc::new);
        self.stale.get_or_init(copy).clone()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Json,
    PageTree,
    Metrics,
}

impl Snapshots {
    pub(super) fn new(source: watch::Receiver<Arc<Status>>) -> Snapshots {
        let first = source.borrow().clone();
        let mut counts = EventCounts::default();
        counts.observe(&first);
        Snapshots {
            source,
            newest: watch::Sender::new(Snapshot::new(first)),
            counts: Mutex::new(counts),
            json: Cached::default(),
            tree: Cached::default(),
            metrics: Cached::default(),
            uncached: Arc::default(),
        }
    }

    /// Returns the newest snapshot. Reads the source directly, because a request may run before [`follow`]
    /// has seen a new snapshot.
    fn newest(&self) -> Arc<Snapshot> {
        self.newest.send_if_modified(|newest| {
            let status = self.source.borrow().clone();
            let changed = !Arc::ptr_eq(&status, &newest.status);
            if changed {
                self.counts.lock().observe(&status);
                *newest = Snapshot::new(status);
            }
            changed
        });
        self.newest.borrow().clone()
    }

    /// The newest status, marked as not fresh if it is too old.
    pub(super) fn current(&self) -> Arc<Status> {
        let newest = self.newest();
        match newest.received.elapsed() > Duration::from_millis(STALE_AFTER_MS) {
            true => newest.marked_stale(),
            false => newest.status.clone(),
        }
    }

    /// The newest status, marked as not fresh whatever its age.
    pub(super) fn stale(&self) -> Arc<Status> {
        self.newest().marked_stale()
    }

    pub(super) fn changes(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.newest.subscribe()
    }

    pub(super) async fn text(&self, form: Form) -> Result<Bytes, String> {
        let cached = match form {
            Form::Json => &self.json,
            Form::PageTree => &self.tree,
            Form::Metrics => &self.metrics,
        };
        let requested = self.current();
        let mut cached = cached.clone().lock_owned().await;
        let status = self.current();
        // Without `requested`, a queue of requests would render again for each one once rendering takes
        // longer than the interval between snapshots.
        if let Some(rendered) = cached.as_ref()
            && (Arc::ptr_eq(&rendered.status, &status) || Arc::ptr_eq(&rendered.status, &requested))
        {
            return Ok(rendered.text.clone());
        }
        let counts = self.counts.lock().clone();
        let job = move || {
            let text = Bytes::from(render(form, &status, &counts)?);
            *cached = Some(Rendered { status, text: text.clone() });
            Ok(text)
        };
        tokio::task::spawn_blocking(job).await.map_err(|error| error.to_string())?
    }

    /// Renders a document that depends on the request and therefore is not cached.
    pub(super) async fn render_with<T: Send + 'static>(
        &self,
        render: impl FnOnce(&Status) -> T + Send + 'static,
    ) -> Result<T, String> {
        let turn = self.uncached.clone().lock_owned().await;
        let status = self.current();
        let job = move || {
            let _turn = turn;
            render(&status)
        };
        tokio::task::spawn_blocking(job).await.map_err(|error| error.to_string())
    }
}

fn render(form: Form, status: &Status, counts: &EventCounts) -> Result<String, String> {
    match form {
        Form::Json => json::text(status).map_err(|error| error.to_string()),
        Form::PageTree => {
            serde_json::to_string(&status_page::tree(status)).map_err(|error| error.to_string())
        }
        Form::Metrics => {
            let process = prometheus::core::Collector::collect(
                &prometheus::process_collector::ProcessCollector::for_self(),
            );
            crate::monitoring::status::prometheus::text(status, counts, &process)
                .map_err(|error| error.to_string())
        }
    }
}

/// Processes every snapshot until the sender is dropped, so that events are counted even without requests.
pub(super) async fn follow(snapshots: Arc<Snapshots>) {
    let mut source = snapshots.source.clone();
    while source.changed().await.is_ok() {
        snapshots.newest();
    }
}
