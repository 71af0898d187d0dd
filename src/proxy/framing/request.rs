//! Splits a client's input into requests. It uses the server's parser, because both sides number the requests and
//! must agree on every boundary.

use crate::base::resp::{Argv, Limits, Parser, Protocol, ProtocolError, Writer};

/// The most argument offsets that an idle client keeps allocated.
const ARGS_KEPT: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct RequestFramer {
    parser: Parser,
}

impl RequestFramer {
    /// Returns the length and the arguments of the request at the start of `buffer`. After `None`, the next buffer
    /// must start with the same bytes. A request without arguments gets no reply from a server.
    #[inline]
    pub(crate) fn next<'b>(
        &'b mut self,
        buffer: &'b [u8],
        is_authenticated: bool,
    ) -> Result<Option<(usize, Argv<'b>)>, ProtocolError> {
        let limits = if is_authenticated { &Limits::AFTER_AUTH } else { &Limits::BEFORE_AUTH };
        let Some(len) = self.parser.cut(buffer, limits)? else { return Ok(None) };
        let mut argv = Argv::new();
        if self.parser.arg_ranges().len() > ARGS_KEPT {
            let parser = std::mem::take(&mut self.parser);
            argv.extend(parser.arg_ranges().iter().map(|range| &buffer[range.clone()]));
        } else {
            self.parser.words(buffer, &mut argv);
        }
        Ok(Some((len, argv)))
    }

    /// Memory for the argument offsets of an incomplete request.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.parser.partial_request_bytes()
    }
}

/// Calls `read` with the arguments of a request that was framed earlier.
pub(crate) fn with_argv<T>(request: &[u8], read: impl FnOnce(&[&[u8]]) -> T) -> T {
    let mut framer = RequestFramer::default();
    let (_, argv) = framer.next(request, true).ok().flatten().unwrap_or_default();
    read(&argv)
}

/// Writes what a server sends before it closes the connection.
pub(crate) fn write_protocol_error(error: &ProtocolError, out: &mut Vec<u8>) {
    // A forged cross-protocol request must not get a response.
    if !matches!(error, ProtocolError::Http | ProtocolError::Tls) {
        Writer::new(out, Protocol::Resp2).error(&format!("ERR {error}"));
    }
}
