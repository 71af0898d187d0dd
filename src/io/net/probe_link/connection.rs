//! An established connection: parses incoming replies and writes queued requests as far as the socket allows.
//! Never blocks.

use super::login::Wire;
use super::{REPLY_BYTES_MAX, to_link_error};
use crate::base::resp::link::LinkError;
use crate::base::resp::link::RequestId;
use crate::base::resp::{Reply, reply};
use crate::io::net::long_text::{CLIENT_LIST_BYTES_MIN, INFO_BYTES_MIN, LongText};
use crate::io::net::stream::Stream;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A message from the server.
pub(super) enum Incoming {
    Response(RequestId, Reply),
    Push(Vec<Reply>),
}

pub(super) struct PendingRequest {
    pub(super) id: RequestId,
    pub(super) is_client_list: bool,
}

/// An established connection.
pub(super) struct LinkConnection {
    pub(super) stream: Stream,
    waker: Waker,
    pub(super) pending: VecDeque<PendingRequest>,
    /// Set while a long reply to INFO or CLIENT LIST arrives.
    long_text: Option<Box<LongText>>,
    /// A partially received reply.
    incoming: Vec<u8>,
    scanner: reply::Scanner,
    pub(super) outgoing: Vec<u8>,
    /// TLS may still buffer written bytes.
    unflushed: bool,
}

impl LinkConnection {
    pub(super) fn new(wire: Wire, waker: Waker) -> Self {
        LinkConnection {
            stream: wire.stream,
            waker,
            pending: VecDeque::new(),
            long_text: None,
            incoming: Vec::new(),
            scanner: reply::Scanner::default(),
            outgoing: Vec::new(),
            unflushed: false,
        }
    }

    /// Reads all available input and passes each complete message to `emit`.
    pub(super) fn read(
        &mut self,
        scratch: &mut [u8],
        mut emit: impl FnMut(Incoming),
    ) -> Result<(), LinkError> {
        let waker = self.waker.clone();
        let mut context = Context::from_waker(&waker);
        loop {
            let mut buffer = ReadBuf::new(scratch);
            match Pin::new(&mut self.stream).poll_read(&mut context, &mut buffer) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(error)) => return Err(to_link_error(&error)),
                Poll::Ready(Ok(())) if buffer.filled().is_empty() => return Err(LinkError::Reset),
                Poll::Ready(Ok(())) => {}
            }
            if self.incoming.is_empty() {
                let used = self.parse_replies(buffer.filled(), &mut emit)?;
                self.incoming.extend_from_slice(&buffer.filled()[used..]);
            } else {
                self.incoming.extend_from_slice(buffer.filled());
                let incoming = std::mem::take(&mut self.incoming);
                let used = self.parse_replies(&incoming, &mut emit)?;
                self.incoming = incoming;
                self.incoming.drain(..used);
            }
            if self.incoming.is_empty() {
                self.incoming = Vec::new();
            }
        }
    }

    /// Writes as much as the socket accepts. The waker fires when it can take more.
    pub(super) fn write(&mut self) -> Result<(), LinkError> {
        if self.outgoing.is_empty() && !self.unflushed {
            return Ok(());
        }
        let waker = self.waker.clone();
        let mut context = Context::from_waker(&waker);
        while !self.outgoing.is_empty() {
            match Pin::new(&mut self.stream).poll_write(&mut context, &self.outgoing) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(error)) => return Err(to_link_error(&error)),
                Poll::Ready(Ok(0)) => return Err(LinkError::Reset),
                Poll::Ready(Ok(count)) => {
                    self.outgoing.drain(..count);
                    self.unflushed = true;
                }
            }
        }
        self.outgoing = Vec::new();
        match Pin::new(&mut self.stream).poll_flush(&mut context) {
            Poll::Pending => Ok(()),
            Poll::Ready(Err(error)) => Err(to_link_error(&error)),
            Poll::Ready(Ok(())) => {
                self.unflushed = false;
                Ok(())
            }
        }
    }

    /// Emits the complete replies at the start of `bytes`. Returns the number of bytes consumed.
    fn parse_replies(&mut self, bytes: &[u8], emit: &mut impl FnMut(Incoming)) -> Result<usize, LinkError> {
        let mut rest = bytes;
        while let Some(reply) = self.next_reply(&mut rest)? {
            if let Reply::Push(message) = reply {
                emit(Incoming::Push(message));
                continue;
            }
            // A reply without a request: this is not a Redis server.
            let request = self.pending.pop_front().ok_or(LinkError::Malformed)?;
            emit(Incoming::Response(request.id, reply));
        }
        Ok(bytes.len() - rest.len())
    }

    /// Advances `rest` past the bytes that are no longer needed.
    fn next_reply(&mut self, rest: &mut &[u8]) -> Result<Option<Reply>, LinkError> {
        if self.long_text.is_none() {
            let start = match self.pending.front().is_some_and(|request| request.is_client_list) {
                true => LongText::begin_client_list(rest, CLIENT_LIST_BYTES_MIN),
                false => LongText::begin_info(rest, INFO_BYTES_MIN),
            };
            let Poll::Ready(start) = start else { return Ok(None) };
            if let Some((reader, header)) = start {
                (self.long_text, *rest) = (Some(Box::new(reader)), &rest[header..]);
            }
        }
        if let Some(reader) = &mut self.long_text {
            *rest = &rest[reader.read(rest)..];
            let Some(text) = reader.result() else { return Ok(None) };
            self.long_text = None;
            return Ok(Some(Reply::Bulk(text)));
        }
        if self.scanner.needs_more(rest, REPLY_BYTES_MAX) {
            return Ok(None);
        }
        let parsed = reply::parse(rest, REPLY_BYTES_MAX).map_err(|_| LinkError::Malformed)?;
        let Some((reply, count)) = parsed else { return Ok(None) };
        *rest = &rest[count..];
        Ok(Some(reply))
    }
}
