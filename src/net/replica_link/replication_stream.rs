//! The master's stream on its way to the engine, and acknowledgements on their way back.
//!
//! Promise: a long transaction is not cut into words again for every piece of it that comes. What the bytes do is
//! the engine's business.

use super::wire::{READ_BYTES, Wire};
use super::{ACK_PERIOD, End, Follower, Link, fault_of};
use crate::model::Offset;
use crate::net::courtesy::Courtesy;
use crate::resp::encode;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

/// Until the stream begins, for a second at most. A stock master whose child gave the image away has not noticed yet that
/// the child is done when the first acknowledgement comes, and sends nothing before the next.
const FIRST_ACK_PERIOD: Duration = Duration::from_millis(100);
/// One more wait before a silent link is dropped. After a stall of this process, the master's data is already in the socket.
const LAST_READ: Duration = Duration::from_millis(100);

/// What the master kept for us during a sync comes at once, and is taken as courteously as the image; for so long at most,
/// because a replica must keep up.
const CATCH_UP: Duration = Duration::from_secs(1);

/// Room that one large command took is given back beyond this.
const IDLE_BYTES_MAX: usize = 1 << 20;

impl<F: Follower> Link<'_, F> {
    pub(super) async fn acknowledge(&self, wire: &mut Wire) -> Result<(), End> {
        let offset = self.follower.offset(self.generation)?;
        self.send_ack(wire, offset).await
    }

    async fn send_ack(&self, wire: &mut Wire, offset: Offset) -> Result<(), End> {
        let mut words = vec![b"REPLCONF".to_vec(), b"ACK".to_vec(), offset.to_string().into_bytes()];
        if let Some(synced) = self.follower.synced(self.generation)? {
            words.extend([b"FACK".to_vec(), synced.to_string().into_bytes()]);
        }
        let mut bytes = Vec::new();
        encode::command(&mut bytes, &words);
        // Reading tells the end: a master that closed behind its stream leaves the last of it to be read.
        let _ = wire.write(&bytes).await?;
        Ok(())
    }

    /// The stream, until something ends it.
    pub(super) async fn stream(&self, mut wire: Wire) -> Result<std::convert::Infallible, End> {
        let begun = Instant::now();
        let (mut next_ack, mut heard) = (begun + FIRST_ACK_PERIOD, begun);
        // How much of a transaction was looked at in vain.
        let mut vain = 0_usize;
        let mut courtesy = Courtesy::begin();
        let mut is_overdue = false;
        loop {
            // A long transaction is not cut into words again for every piece of it that comes.
            let from = std::mem::take(&mut vain);
            if from > 0 && !holds_exec(&wire.buffer[from.saturating_sub(EXEC_BYTES)..]) {
                vain = wire.buffer.len();
            } else if !wire.buffer.is_empty() {
                let applied = self.follower.stream(self.generation, &wire.buffer)?;
                wire.buffer.drain(..applied.consumed);
                // One large command does not keep its room for good.
                if wire.buffer.capacity() > IDLE_BYTES_MAX && wire.buffer.len() < IDLE_BYTES_MAX / 2 {
                    wire.buffer.shrink_to(IDLE_BYTES_MAX);
                }
                if applied.awaits_exec {
                    vain = wire.buffer.len();
                }
                if let Some(offset) = applied.acknowledge {
                    self.send_ack(&mut wire, offset).await?;
                }
                if applied.consumed >= READ_BYTES / 2 && heard - begun < CATCH_UP {
                    courtesy.step_aside();
                }
            }
            wire.buffer.reserve(READ_BYTES);
            tokio::select! {
                read = wire.stream.read_buf(&mut wire.buffer) => match read {
                    Ok(0) => return Err(fault_of("the master closed the connection")),
                    Ok(_) => (heard, is_overdue) = (Instant::now(), false),
                    Err(error) => return Err(fault_of(format!("connection lost: {error}"))),
                },
                () = tokio::time::sleep_until(next_ack) => {
                    wire.silence_max = self.follower.silence_max();
                    let (now, limit) = (Instant::now(), self.follower.stream_silence_max());
                    if is_overdue {
                        let name = if limit < wire.silence_max { "down-after" } else { "repl-timeout" };
                        return Err(fault_of(format!("the master was silent for {name}")));
                    }
                    let left = limit.saturating_sub(now - heard);
                    is_overdue = left.is_zero();
                    next_ack = now + ack_period(now - begun, heard > begun).min(left.max(LAST_READ));
                    self.acknowledge(&mut wire).await?;
                }
            }
        }
    }
}

fn ack_period(linked_for: Duration, has_heard: bool) -> Duration {
    if has_heard || linked_for >= ACK_PERIOD { ACK_PERIOD } else { FIRST_ACK_PERIOD }
}

/// Of the end of EXEC that may have been cut off.
const EXEC_BYTES: usize = 5;

/// Whether EXEC may stand there, in whatever case.
fn holds_exec(bytes: &[u8]) -> bool {
    memchr::memchr2_iter(b'x', b'X', bytes).any(|at| {
        let word = at.checked_sub(1).and_then(|from| bytes.get(from..from + 5));
        word.is_some_and(|word| word.eq_ignore_ascii_case(b"exec\r"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found by a test whose polls filled a log: a bundled replica of a stock master was sent nothing for 0.9 s after each
    /// full sync.
    #[test]
    fn acknowledgements_are_frequent_until_the_stream_begins() {
        let ms = Duration::from_millis;
        assert_eq!(ack_period(ms(100), false), FIRST_ACK_PERIOD);
        assert_eq!(ack_period(ms(100), true), ACK_PERIOD);
        // Nobody writes there.
        assert_eq!(ack_period(ms(1000), false), ACK_PERIOD);
    }
}
