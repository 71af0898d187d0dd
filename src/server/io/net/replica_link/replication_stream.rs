//! Passes the master's replication stream to the engine and sends acknowledgements back.
//!
//! A long transaction is not parsed again for every chunk that arrives. Does not interpret the commands.

use super::wire::{READ_BYTES, Wire};
use super::{ACK_PERIOD, AttemptEnd, Follower, Link, fault_of};
use crate::base::model::Offset;
use crate::base::resp::encode;
use crate::io::net::cooperative_yield::Yielder;
use std::future::poll_fn;
use std::time::Duration;
use tokio::time::Instant;

/// ACK interval until the stream starts, for at most 1 s. After a diskless sync, a stock Redis master may get
/// the first ACK before it notices that its child has exited, and then sends nothing until the next ACK.
const FIRST_ACK_PERIOD: Duration = Duration::from_millis(100);
/// Extra time to read before a silent link is dropped. If this process stalled, the master's data is already
/// in the socket.
const LAST_READ: Duration = Duration::from_millis(100);
const PAUSE_POLL: Duration = Duration::from_millis(5);

/// The backlog that the master buffered during a sync arrives in a burst, and is applied with the same
/// cooperative yielding as the snapshot. Only for this long, because a replica must keep up.
const CATCH_UP: Duration = Duration::from_secs(1);

/// After a large command, the buffer shrinks back to this size.
const IDLE_BYTES_MAX: usize = 1 << 20;

impl<F: Follower> Link<'_, F> {
    pub(super) async fn acknowledge(&self, wire: &mut Wire) -> Result<(), AttemptEnd> {
        let offset = self.follower.offset(self.generation)?;
        self.send_ack(wire, offset).await
    }

    async fn send_ack(&self, wire: &mut Wire, offset: Offset) -> Result<(), AttemptEnd> {
        let mut args = vec![b"REPLCONF".to_vec(), b"ACK".to_vec(), offset.to_string().into_bytes()];
        if let Some(synced) = self.follower.synced(self.generation)? {
            args.extend([b"FACK".to_vec(), synced.to_string().into_bytes()]);
        }
        let mut bytes = Vec::new();
        encode::command(&mut bytes, &args);
        // Ignore a write error and let the read detect the close: the end of the stream may still be unread.
        let _ = wire.write(&bytes).await?;
        Ok(())
    }

    /// Reads nothing, so that the stream waits at the master, and keeps acknowledging the old offset.
    async fn wait_while_paused(&self, wire: &mut Wire) -> Result<(), AttemptEnd> {
        let mut next_ack = Instant::now();
        while self.follower.is_paused() {
            if Instant::now() >= next_ack {
                next_ack += ACK_PERIOD;
                self.acknowledge(wire).await?;
            }
            tokio::time::sleep(PAUSE_POLL).await;
        }
        Ok(())
    }

    /// Processes the replication stream until an error ends it.
    pub(super) async fn stream(&self, mut wire: Wire) -> Result<std::convert::Infallible, AttemptEnd> {
        let begun = Instant::now();
        let (mut next_ack, mut last_received) = (begun + FIRST_ACK_PERIOD, begun);
        // Bytes of an incomplete transaction that were already scanned for EXEC.
        let mut scanned = 0_usize;
        let mut yielder = Yielder::begin();
        let mut is_overdue = false;
        let (mut acknowledges_fsyncs, mut fsynced) = (false, 0);
        loop {
            // Parse a long transaction again only when its EXEC may have arrived.
            let from = std::mem::take(&mut scanned);
            if from > 0 && !holds_exec(&wire.buffer[from.saturating_sub(EXEC_BYTES)..]) {
                scanned = wire.buffer.len();
            } else if !wire.buffer.is_empty() {
                let applied = self.follower.stream(self.generation, &wire.buffer)?;
                if applied.consumed == 0 && self.follower.is_paused() {
                    self.wait_while_paused(&mut wire).await?;
                    (last_received, is_overdue) = (Instant::now(), false);
                    continue;
                }
                wire.buffer.drain(..applied.consumed);
                // Release the memory that a large command needed.
                if wire.buffer.capacity() > IDLE_BYTES_MAX && wire.buffer.len() < IDLE_BYTES_MAX / 2 {
                    wire.buffer.shrink_to(IDLE_BYTES_MAX);
                }
                if applied.consumed > 0 {
                    acknowledges_fsyncs = applied.acknowledges_fsyncs;
                }
                if applied.awaits_exec {
                    scanned = wire.buffer.len();
                }
                if let Some(offset) = applied.acknowledge {
                    self.send_ack(&mut wire, offset).await?;
                }
                if applied.consumed >= READ_BYTES / 2 && last_received - begun < CATCH_UP {
                    yielder.step_aside();
                }
            }
            tokio::select! {
                read = wire.read_stream() => match read {
                    Ok(0) => return Err(fault_of("the master closed the connection")),
                    Ok(_) => (last_received, is_overdue) = (Instant::now(), false),
                    Err(error) => return Err(fault_of(format!("connection lost: {error}"))),
                },
                () = poll_fn(|context| self.follower.poll_fsync(context, &mut fsynced)), if acknowledges_fsyncs => {
                    self.acknowledge(&mut wire).await?;
                }
                () = tokio::time::sleep_until(next_ack) => {
                    wire.silence_max = self.follower.silence_max();
                    let (now, limit) = (Instant::now(), self.follower.stream_silence_max());
                    if is_overdue {
                        let name = if limit < wire.silence_max { "down-after" } else { "repl-timeout" };
                        return Err(fault_of(format!("the master was silent for {name}")));
                    }
                    let left = limit.saturating_sub(now - last_received);
                    is_overdue = left.is_zero();
                    next_ack = now + ack_period(now - begun, last_received > begun).min(left.max(LAST_READ));
                    self.acknowledge(&mut wire).await?;
                }
            }
        }
    }
}

fn ack_period(linked_for: Duration, has_received: bool) -> Duration {
    if has_received || linked_for >= ACK_PERIOD { ACK_PERIOD } else { FIRST_ACK_PERIOD }
}

/// Overlap between scans, because EXEC may be split across reads.
const EXEC_BYTES: usize = 5;

/// Whether `bytes` may contain EXEC, ignoring case.
fn holds_exec(bytes: &[u8]) -> bool {
    memchr::memchr2_iter(b'x', b'X', bytes).any(|at| {
        let word = at.checked_sub(1).and_then(|from| bytes.get(from..from + 5));
        word.is_some_and(|word| word.eq_ignore_ascii_case(b"exec\r"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a replica of a stock Redis master receives nothing for 0.9 s after each full sync.
    #[test]
    fn acknowledgements_are_frequent_until_the_stream_begins() {
        let ms = Duration::from_millis;
        assert_eq!(ack_period(ms(100), false), FIRST_ACK_PERIOD);
        assert_eq!(ack_period(ms(100), true), ACK_PERIOD);
        // The master has no writes to send.
        assert_eq!(ack_period(ms(1000), false), ACK_PERIOD);
    }
}
