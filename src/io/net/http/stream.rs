//! `/events`: streams the status as server-sent events when it changes, at a limited rate.

use super::snapshots::{Form, Snapshots};
use axum::body::Bytes;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent streams. Further clients get a 503 with `Retry-After`.
pub(super) const STREAMS_MAX: usize = 64;
/// Interval of the heartbeat event that is sent while nothing changes.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const EVENT_INTERVAL_MIN: Duration = Duration::from_millis(200);

pub(super) fn answer(
    snapshots: Arc<Snapshots>,
    stop: CancellationToken,
    permit: OwnedSemaphorePermit,
) -> Response {
    // At most one event is queued, so a slow reader skips snapshots instead of buffering them.
    let (events, queue) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = feed(&snapshots, &events) => {}
            () = events.closed() => {}
        }
        drop(permit);
    });
    let keep_alive = KeepAlive::new().interval(Duration::from_secs(10));
    Sse::new(ReceiverStream::new(queue)).keep_alive(keep_alive).into_response()
}

async fn feed(snapshots: &Snapshots, events: &mpsc::Sender<Result<Event, Infallible>>) {
    let mut changes = snapshots.changes();
    let mut sent: Option<Bytes> = None;
    loop {
        changes.mark_unchanged();
        let Ok(text) = snapshots.text(Form::Json).await else { return };
        let event = if sent.as_ref() == Some(&text) {
            Event::default().event("pulse").data("{}")
        } else {
            Event::default().event("status").data(String::from_utf8_lossy(&text))
        };
        sent = Some(text);
        if events.send(Ok(event)).await.is_err() {
            return;
        }
        tokio::time::sleep(EVENT_INTERVAL_MIN).await;
        // Time out as well, because a snapshot that is not replaced becomes stale.
        if let Ok(Err(_)) = tokio::time::timeout(HEARTBEAT_INTERVAL, changes.changed()).await {
            return;
        }
    }
}
