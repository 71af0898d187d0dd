//! The connection to a master: reads bytes and lines, and writes commands.
//!
//! A read or write that makes no progress for `repl-timeout` is an error. Does not interpret the commands.

use super::{AttemptEnd, fault_of};
use crate::net::stream::Stream;
use crate::resp::encode;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

pub(super) const READ_BYTES: usize = 64 * 1024;
/// The longest line of a handshake.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// A connection and its unconsumed input.
pub(super) struct Wire {
    pub(super) stream: Stream,
    pub(super) buffer: Vec<u8>,
    pub(super) silence_max: Duration,
}

impl Wire {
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
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.buffer) {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                let line = line.trim_ascii_end().to_vec();
                if !line.is_empty() {
                    return Ok(line);
                }
                continue;
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                return Err(fault_of("the master's reply line is too long"));
            }
            self.fill().await?;
        }
    }
}
