//! Copies bytes between a client and a server, and ends the connection without losing replies in flight.
//!
//! The traffic may be encrypted, so replies cannot be counted. A request counts as unanswered while the client
//! was the last to send. For the same reason, only a plaintext request can be recognized as a blocking command.

use super::stages::Stages;
use crate::base::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::proxy::client::DRAIN_BUSY_MAX;
use parking_lot::Mutex;
use socket2::SockRef;
use std::io;
use std::net::Shutdown;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::{sleep, timeout};

const CHUNK_BYTES: usize = 32 << 10;
/// A server that has replied and then sends nothing for this long is taken to have finished.
const QUIET: Duration = Duration::from_millis(100);
/// How long a replaced master may stay silent after a request. It is often dead, and the client is waiting.
const REPLACED_SILENCE: Duration = Duration::from_secs(1);
/// Ends a connection to a replaced master that keeps sending, such as a subscription.
const REPLACED_LIMIT: Duration = Duration::from_secs(5);
/// What a subscriber that keeps up still receives this long after the start of its last reply is taken for messages.
const REPLY_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a server may stay silent after the client has finished sending.
const CLOSED_SILENCE: Duration = Duration::from_secs(10);

pub(super) enum Ending {
    Replaced,
    Shutdown,
}

#[derive(Default)]
struct Activity {
    is_unanswered: AtomicBool,
    is_subscriber: AtomicBool,
    /// When the server began its last answer, or a drain last saw that answer wait for the client.
    answered_at: Mutex<Option<Instant>>,
    /// Incremented before and after each write to the client, so it is odd while one is in progress.
    reply_steps: AtomicU64,
    /// No new request is forwarded once the current one has been answered.
    is_draining: AtomicBool,
    /// The last request is known to be a command that waits for an element.
    is_blocking: AtomicBool,
    is_cancelled: AtomicBool,
}

impl Activity {
    /// Runs forever. A server that reads the end of a connection drops its blocked command, but still sends a reply
    /// that it has.
    async fn cancel_blocked(&self, server: &TcpStream, stages: &Stages) {
        let mut pending = Some(stages.cancelling().await);
        loop {
            if !(self.is_unanswered.load(Relaxed) && self.is_blocking.load(Relaxed)) {
                drop(pending.take());
            } else if !self.is_cancelled.swap(true, Relaxed) {
                let _ = SockRef::from(server).shutdown(Shutdown::Write);
            }
            sleep(QUIET).await;
        }
    }

    /// Returns when only messages are left. A subscriber may get them without a pause, so it would never be `settled`.
    async fn replies_ended(&self) {
        sleep(QUIET).await;
        while self.may_be_replying(Instant::now()) {
            sleep(QUIET).await;
        }
    }

    fn may_be_replying(&self, now: Instant) -> bool {
        let mut answered_at = self.answered_at.lock();
        if self.reply_steps.load(Relaxed) % 2 == 1 {
            *answered_at = Some(now);
        }
        !self.is_subscriber.load(Relaxed)
            || self.is_unanswered.load(Relaxed)
            || answered_at.is_some_and(|at| now < at + REPLY_TIME_MAX)
    }

    fn note_output(&self, now: Instant, chunk: &[u8]) {
        if self.is_unanswered.swap(false, Relaxed) {
            *self.answered_at.lock() = Some(now);
        } else if starts_with_message(chunk) {
            self.is_subscriber.store(true, Relaxed);
        }
    }

    /// Returns when a replaced master has no more replies to deliver.
    async fn delivered(&self) {
        let finished = async {
            let mut steps = self.reply_steps.load(Relaxed);
            self.settled(REPLACED_SILENCE).await;
            // One retransmission interrupts a long reply for more than `QUIET`.
            while steps % 2 == 1 || steps != self.reply_steps.load(Relaxed) {
                steps = self.reply_steps.load(Relaxed);
                sleep(REPLACED_SILENCE).await;
            }
        };
        let mut finished = pin!(finished);
        let is_late = timeout(REPLACED_LIMIT, &mut finished).await.is_err();
        let waits_for_client = self.reply_steps.load(Relaxed) % 2 == 1;
        if is_late && waits_for_client {
            let _ = timeout(GRACEFUL_CLOSE_MAX.saturating_sub(REPLACED_LIMIT), finished).await;
        }
    }

    /// Returns when the server has finished replying, or has left a request unanswered for `silence_max`.
    async fn settled(&self, silence_max: Duration) {
        let mut silence = Duration::ZERO;
        loop {
            let steps = self.reply_steps.load(Relaxed);
            sleep(QUIET).await;
            let is_active = steps % 2 == 1 || steps != self.reply_steps.load(Relaxed);
            silence = if is_active { Duration::ZERO } else { silence + QUIET };
            if !is_active && (!self.is_unanswered.load(Relaxed) || silence >= silence_max) {
                return;
            }
        }
    }
}

/// Returns when the server has closed the connection, or its replies are delivered after `ending` or
/// `better_server`. The latter is not urgent, so the request in progress may take any time.
pub(super) async fn run(
    client: &mut TcpStream,
    server: &mut TcpStream,
    stages: &Stages,
    ending: impl Future<Output = Ending>,
    better_server: impl Future<Output = ()>,
) {
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = server.split();
    let activity = Activity::default();
    let ready_to_move = async {
        better_server.await;
        activity.is_draining.store(true, Relaxed);
        while activity.is_unanswered.load(Relaxed) {
            sleep(QUIET).await;
        }
    };
    let requests = async {
        // The future is dropped to stop forwarding. The server's side stays open, because Redis discards pending
        // replies when it sees the end of the input.
        let forward = async {
            let _ = copy_requests(&from_client, &mut to_server, &activity, stages).await;
            let _ = to_server.shutdown().await;
            discard_requests_during(&from_client, activity.settled(CLOSED_SILENCE)).await;
        };
        {
            let mut forward = pin!(forward);
            let ending = tokio::select! {
                () = &mut forward => return,
                ending = ending => ending,
                () = ready_to_move => Ending::Replaced,
            };
            if let Ending::Shutdown = ending {
                // A close directly after a reply would often fail the client's next request, so a pause is preferred.
                let stop_busy_client = async {
                    sleep(DRAIN_BUSY_MAX).await;
                    activity.is_draining.store(true, Relaxed);
                    std::future::pending::<()>().await;
                };
                // The rest of a long request is still forwarded. The drain timeout limits the wait.
                tokio::select! {
                    () = stop_busy_client => return,
                    () = forward => return,
                    () = activity.settled(Duration::MAX) => return,
                    () = activity.replies_ended() => return,
                }
            }
        }
        discard_requests_during(&from_client, activity.delivered()).await;
    };
    tokio::select! {
        _ = copy_replies(&from_server, &mut to_client, &activity) => {}
        () = requests => {}
        () = activity.cancel_blocked(from_server.as_ref(), stages) => {}
    }
    // A worker whose command was cancelled would reconnect to this process, and be closed a second time.
    if activity.is_cancelled.load(Relaxed) && activity.is_unanswered.load(Relaxed) {
        stages.draining().await;
    }
}

/// A client may read its replies only after it has sent its whole pipeline.
async fn discard_requests_during(from: &ReadHalf<'_>, wait: impl Future<Output = ()>) {
    let mut wait = pin!(wait);
    tokio::select! {
        () = &mut wait => {}
        () = discard_requests(from) => wait.await,
    }
}

async fn discard_requests(from: &ReadHalf<'_>) {
    while let Ok(Some(_)) = read(from).await {
        tokio::task::yield_now().await;
    }
}

async fn copy_requests(
    from: &ReadHalf<'_>,
    to: &mut WriteHalf<'_>,
    activity: &Activity,
    stages: &Stages,
) -> io::Result<()> {
    while let Some(chunk) = read(from).await? {
        if !activity.is_unanswered.load(Relaxed) {
            let is_blocking = stages.begins_with_blocking_command(&chunk);
            if activity.is_draining.load(Relaxed) || (is_blocking && stages.is_stopping()) {
                std::future::pending::<()>().await;
            }
            activity.is_blocking.store(is_blocking, Relaxed);
        }
        activity.is_unanswered.store(true, Relaxed);
        to.write_all(&chunk).await?;
    }
    Ok(())
}

fn starts_with_message(chunk: &[u8]) -> bool {
    const STARTS: [&[u8]; 3] =
        [b"3\r\n$7\r\nmessage\r\n", b"3\r\n$8\r\nsmessage\r\n", b"4\r\n$8\r\npmessage\r\n"];
    matches!(chunk, [b'*' | b'>', rest @ ..] if STARTS.iter().any(|start| rest.starts_with(start)))
}

async fn copy_replies(from: &ReadHalf<'_>, to: &mut WriteHalf<'_>, activity: &Activity) -> io::Result<()> {
    while let Some(chunk) = read(from).await? {
        activity.note_output(Instant::now(), &chunk);
        activity.reply_steps.fetch_add(1, Relaxed);
        to.write_all(&chunk).await?;
        activity.reply_steps.fetch_add(1, Relaxed);
    }
    Ok(())
}

/// `None` at the end of the input. The buffer exists only while there is data, so idle connections are cheap.
async fn read(from: &ReadHalf<'_>) -> io::Result<Option<Vec<u8>>> {
    loop {
        from.readable().await?;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        match from.try_read_buf(&mut chunk) {
            Ok(count) => return Ok((count > 0).then_some(chunk)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_late_replies_of_a_pipeline_are_not_taken_for_messages() {
        let (activity, start) = (Activity::default(), Instant::now());
        activity.is_unanswered.store(true, Relaxed);
        for now in [start, start + 2 * REPLY_TIME_MAX] {
            activity.note_output(now, b"+OK\r\n");
            assert!(activity.may_be_replying(now));
        }
    }

    #[test]
    fn output_counts_as_a_reply_only_soon_after_a_request_or_while_it_waits_for_the_client() {
        let (activity, start) = (Activity::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        activity.is_unanswered.store(true, Relaxed);
        assert!(activity.may_be_replying(at(10)));
        for (second, waits_for_client, expected) in [
            (10, false, true),
            (11, false, true),
            (12, false, false),
            (20, true, true),
            (21, false, true),
            (22, false, false),
        ] {
            activity.note_output(at(second), b"*3\r\n$7\r\nmessage\r\n");
            activity.reply_steps.store(waits_for_client.into(), Relaxed);
            assert_eq!(activity.may_be_replying(at(second)), expected, "second {second}");
        }
    }
}
