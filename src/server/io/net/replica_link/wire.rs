//! The connection to a master: reads bytes and lines, and writes commands.
//!
//! A read or write that makes no progress for `repl-timeout` is an error. Does not interpret the commands.

use super::stream_buffer::StreamBuffer;
use super::{AttemptEnd, fault_of};
use crate::base::resp::encode;
use crate::io::net::stream::Stream;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

pub(super) const READ_BYTES: usize = 64 * 1024;
/// Reads for each block that is applied while catching up, so that the socket is emptied first.
const READS_PER_BLOCK: usize = 8;
/// The longest line of a handshake.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// A connection and its unconsumed input.
pub(super) struct Wire {
    pub(super) stream: Stream,
    pub(super) buffer: Vec<u8>,
    pub(super) silence_max: Duration,
    /// Input that follows `buffer`, from a full sync until the replica has caught up.
    pub(super) pending: Option<StreamBuffer>,
}

impl Wire {
    /// Reads from the socket into `pending`. Returns false if that is full or the connection has ended. The end is
    /// reported by [`Self::read_stream`], after all that arrived before it.
    pub(super) async fn read_ahead(&mut self) -> bool {
        let Some(pending) = self.pending.as_mut().filter(|pending| !pending.is_full()) else { return false };
        matches!(self.stream.read_buf(pending.tail()).await, Ok(1..))
    }

    /// Appends the next bytes of the stream to `buffer`, and returns their number. Safe to cancel.
    pub(super) async fn read_stream(&mut self) -> std::io::Result<usize> {
        self.buffer.reserve(READ_BYTES);
        self.pending.take_if(|pending| pending.is_empty());
        if self.pending.is_some() {
            // Lets the runtime poll the socket and the timers.
            tokio::task::yield_now().await;
            for _ in 0..READS_PER_BLOCK {
                tokio::select! {
                    biased;
                    true = self.read_ahead() => {}
                    () = std::future::ready(()) => break,
                }
            }
        }
        match &mut self.pending {
            Some(pending) => pending.pop(&mut self.buffer),
            None => self.stream.read_buf(&mut self.buffer).await,
        }
    }

    /// Reads more bytes from the master into `buffer`.
    pub(super) async fn fill(&mut self) -> Result<(), AttemptEnd> {
        self.buffer.reserve(READ_BYTES);
        let read = timeout(self.silence_max, self.stream.read_buf(&mut self.buffer)).await;
        match read {
            Err(_) => Err(fault_of("the master was silent for repl-timeout")),
            Ok(Err(error)) => Err(fault_of(format!("connection lost: {error}"))),
            Ok(Ok(0)) => Err(fault_of("the master closed the connection")),
            Ok(Ok(_)) => Ok(()),
        }
    }

    pub(super) async fn send(&mut self, args: &[Vec<u8>]) -> Result<(), AttemptEnd> {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, args);
        self.send_bytes(&bytes).await
    }

    pub(super) async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), AttemptEnd> {
        self.write(bytes).await?.map_err(|error| fault_of(format!("connection lost: {error}")))
    }

    /// The outer error is a timeout. The inner error means that the connection is closed for writing, but may
    /// still have data to read.
    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<std::io::Result<()>, AttemptEnd> {
        let write = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        timeout(self.silence_max, write).await.map_err(|_| fault_of("timed out writing to the master"))
    }

    /// Reads the next non-empty line. Masters send empty lines as keepalives.
    pub(super) async fn line(&mut self) -> Result<Vec<u8>, AttemptEnd> {
        self.line_up_to(LINE_BYTES_MAX).await
    }

    pub(super) async fn line_up_to(&mut self, bytes_max: usize) -> Result<Vec<u8>, AttemptEnd> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.buffer) {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                let line = line.trim_ascii_end().to_vec();
                if !line.is_empty() {
                    return Ok(line);
                }
                continue;
            }
            if self.buffer.len() > bytes_max {
                return Err(fault_of("the master's reply line is too long"));
            }
            self.fill().await?;
        }
    }
}
