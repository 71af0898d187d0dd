//! Frames of an authenticated peer link: length, body, MAC. The MAC is an HMAC over a sequence number and the
//! body, with a key specific to the link and direction, so no frame can be injected, changed, replayed,
//! dropped or reordered. An empty body is a keepalive.

use super::handshake::equal;
use crate::base::stdx::cursor::{Malformed, Put};
use crate::sentinel::PeerMessage;
use crate::sentinel::fleet::peer::codec::{self, MAX_FRAME};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

const MAC_BYTES: usize = 16;
const READ_CHUNK_BYTES: usize = 64 * 1024;

pub(super) struct FrameKey {
    /// The state after the key, whose setup costs more than the MAC of a heartbeat.
    keyed: Hmac<Sha256>,
    count: u64,
}

impl FrameKey {
    pub(super) fn new(key: [u8; 32]) -> Self {
        // HMAC pads a short key with zeros too, and this form cannot fail.
        let mut block = [0; 64];
        block[..key.len()].copy_from_slice(&key);
        FrameKey { keyed: Hmac::new(&block.into()), count: 0 }
    }

    fn next_mac(&mut self, body: &[u8]) -> [u8; MAC_BYTES] {
        let state = self.keyed.clone().chain_update(self.count.to_le_bytes()).chain_update(body);
        let whole = state.finalize().into_bytes();
        self.count += 1;
        let mut mac = [0; MAC_BYTES];
        mac.copy_from_slice(&whole[..MAC_BYTES]);
        mac
    }
}

/// Why an established link can no longer be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("the connection ended: {0}")]
    Io(#[from] std::io::Error),
    #[error("a frame of {bytes} bytes is larger than {MAX_FRAME}")]
    TooLarge { bytes: usize },
    #[error("frame authentication failed: the frame was modified in transit")]
    Seal,
    #[error("cannot decode a peer message: {0}")]
    Malformed(#[from] Malformed),
}

pub struct PeerReader<R> {
    /// Buffered, so that a frame's short fields take one system call.
    stream: BufReader<R>,
    key: FrameKey,
}

impl<R: AsyncRead + Unpin> PeerReader<R> {
    pub(super) fn new(stream: R, key: FrameKey) -> Self {
        PeerReader { stream: BufReader::new(stream), key }
    }

    /// Reads the next message. `None` is a keepalive. Not cancel safe. Calls `alive` whenever part of the frame
    /// arrives, because a large frame can take a long time.
    pub(crate) async fn read(&mut self, alive: impl FnMut()) -> Result<Option<PeerMessage>, FrameError> {
        let body = self.read_body_with_progress(alive).await?;
        if body.is_empty() {
            return Ok(None);
        }
        Ok(Some(codec::decode(&body)?))
    }

    /// Reads the next frame's body without decoding it.
    pub async fn read_body(&mut self) -> Result<Vec<u8>, FrameError> {
        self.read_body_with_progress(|| ()).await
    }

    async fn read_body_with_progress(&mut self, mut alive: impl FnMut()) -> Result<Vec<u8>, FrameError> {
        let bytes = self.stream.read_u32_le().await? as usize;
        if bytes > MAX_FRAME {
            return Err(FrameError::TooLarge { bytes });
        }
        // Grow the buffer with the received data, because the announced length is not authenticated yet.
        let mut body = Vec::new();
        let mut limited = (&mut self.stream).take(bytes as u64);
        while body.len() < bytes {
            body.reserve((bytes - body.len()).min(READ_CHUNK_BYTES));
            if limited.read_buf(&mut body).await? == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
            }
            alive();
        }
        let mut mac = [0; MAC_BYTES];
        self.stream.read_exact(&mut mac).await?;
        if !equal(&mac, &self.key.next_mac(&body)) {
            return Err(FrameError::Seal);
        }
        Ok(body)
    }
}

pub struct PeerWriter<W> {
    stream: W,
    key: FrameKey,
    buffer: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> PeerWriter<W> {
    pub(super) fn new(stream: W, key: FrameKey) -> Self {
        PeerWriter { stream, key, buffer: Vec::new() }
    }

    /// Buffers a frame until the next flush. An oversized frame is dropped, because the peer would close the
    /// link.
    pub fn put(&mut self, body: &[u8]) {
        if body.len() > MAX_FRAME {
            return;
        }
        self.buffer.put_bytes(body);
        let mac = self.key.next_mac(body);
        self.buffer.put(&mac);
    }

    pub async fn flush(&mut self) -> std::io::Result<()> {
        self.stream.write_all(&self.buffer).await?;
        self.stream.flush().await?;
        self.buffer.clear();
        self.buffer.shrink_to(64 * 1024);
        Ok(())
    }

    #[cfg(test)]
    pub(crate) async fn send(&mut self, message: &PeerMessage) -> std::io::Result<()> {
        self.put(&codec::encode(message));
        self.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::io::peer_link::handshake::hmac;

    #[test]
    fn a_mac_is_the_hmac_of_the_sequence_number_and_the_body() {
        let (key, mut frames) = ([7; 32], FrameKey::new([7; 32]));
        for (count, body) in (0u64..).zip([&b""[..], b"beat", &[1; 200]]) {
            assert_eq!(frames.next_mac(body), hmac(&key, &[&count.to_le_bytes(), body])[..MAC_BYTES]);
        }
    }
}
