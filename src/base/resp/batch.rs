//! Parses all complete requests in a connection's buffer at once, so the engine is called once per batch
//! instead of once per request.
//!
//! A batch stores offsets, not bytes, and reuses its allocations for the life of the connection.

use super::{Limits, Parser, ProtocolError, peek};
use smallvec::SmallVec;
use std::ops::Range;

/// The arguments of one request, starting with the command name.
pub(crate) type Argv<'b> = SmallVec<&'b [u8], 8>;

/// Maximum requests per batch, so that one pipelining client cannot hold the engine for long.
pub(crate) const BATCH_REQUESTS_MAX: usize = 1024;

/// Capacity kept between batches. Enough for a typical pipeline; any excess is released.
const ARGS_KEPT: usize = 16 * BATCH_REQUESTS_MAX;
const UNQUOTED_BYTES_KEPT: usize = 64 * 1024;

#[derive(Debug, Default)]
pub struct Batch {
    /// Argument ranges of all requests, in the input buffer or, for inline commands, in `unquoted`.
    args: Vec<Range<usize>>,
    /// Unquoted arguments of inline commands.
    unquoted: Vec<u8>,
    requests: Vec<Request>,
}

#[derive(Debug)]
struct Request {
    args: Range<usize>,
    inline: bool,
    /// Where the next request begins in the buffer.
    end: usize,
}

impl Batch {
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Replaces the contents with up to `max` complete requests from the front of `buffer`. On error, the
    /// preceding requests remain valid and may be executed.
    pub fn fill(
        &mut self,
        parser: &mut Parser,
        buffer: &[u8],
        limits: &Limits,
        max: usize,
    ) -> Result<(), ProtocolError> {
        self.args.clear();
        self.args.shrink_to(ARGS_KEPT);
        self.unquoted.clear();
        self.unquoted.shrink_to(UNQUOTED_BYTES_KEPT);
        self.requests.clear();
        let mut at = 0;
        while self.requests.len() < max {
            let first = self.args.len();
            if parser.is_between_requests()
                && let Some(end) = peek::whole_request(buffer, at, limits, &mut self.args)
            {
                at = end;
                self.requests.push(Request { args: first..self.args.len(), inline: false, end });
                continue;
            }
            let Some(used) = parser.cut(&buffer[at..], limits)? else { return Ok(()) };
            let inline = parser.inline_args();
            if inline.is_empty() {
                self.args.extend(parser.arg_ranges().iter().map(|word| at + word.start..at + word.end));
            } else {
                for word in inline {
                    let start = self.unquoted.len();
                    self.unquoted.extend_from_slice(word);
                    self.args.push(start..self.unquoted.len());
                }
            }
            let inline = !inline.is_empty();
            at += used;
            self.requests.push(Request { args: first..self.args.len(), inline, end: at });
        }
        Ok(())
    }

    /// Returns the arguments of request `index`. An empty request should be skipped.
    pub fn argv<'b>(&'b self, index: usize, buffer: &'b [u8]) -> Argv<'b> {
        self.words(index, buffer).collect()
    }

    /// Iterates over the arguments of request `index`.
    #[inline]
    pub(crate) fn words<'b>(&'b self, index: usize, buffer: &'b [u8]) -> impl Iterator<Item = &'b [u8]> {
        let request = &self.requests[index];
        let from = if request.inline { &self.unquoted[..] } else { buffer };
        self.args[request.args.clone()].iter().map(|word| &from[word.clone()])
    }

    /// Returns one argument of one request, if both exist.
    #[inline]
    pub fn word<'b>(&'b self, index: usize, word: usize, buffer: &'b [u8]) -> Option<&'b [u8]> {
        let request = self.requests.get(index)?;
        let from = if request.inline { &self.unquoted[..] } else { buffer };
        self.args[request.args.clone()].get(word).map(|range| &from[range.clone()])
    }

    /// A copy of some requests that needs no buffer.
    pub(crate) fn copy(&self, indexes: Range<usize>, buffer: &[u8]) -> Batch {
        let start = self.bytes_of(indexes.start);
        let mut copy = Batch::default();
        copy.unquoted.reserve(self.bytes_of(indexes.end) - start);
        for index in indexes {
            let first = copy.args.len();
            for word in self.words(index, buffer) {
                copy.args.push(copy.unquoted.len()..copy.unquoted.len() + word.len());
                copy.unquoted.extend_from_slice(word);
            }
            let end = self.requests[index].end - start;
            copy.requests.push(Request { args: first..copy.args.len(), inline: true, end });
        }
        copy
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.unquoted.capacity()
            + size_of_val(&self.args[..])
            + size_of_val(&self.requests[..])
    }

    /// Bytes of the buffer that the first `count` requests take.
    #[inline]
    pub fn bytes_of(&self, count: usize) -> usize {
        count.checked_sub(1).map_or(0, |last| self.requests[last].end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Typical requests bypass the parser, which must not change the result.
    #[test]
    fn matches_parser_for_any_changed_or_missing_byte() {
        let good = b"*2\r\n$3\r\nGET\r\n$10\r\n0123456789\r\n*0\r\n*01\r\n$0\r\n\r\n*1\r\n$4\r\nPING\r\n";
        let tight = |args_max, bulk_bytes_max| Limits { args_max, bulk_bytes_max, ..Limits::AFTER_AUTH };
        let cut = (0..=good.len()).map(|end| good[..end].to_vec());
        let changed = (0..good.len())
            .flat_map(|at| b"*$-+019 \r\n".map(|byte| [&good[..at], &[byte], &good[at + 1..]].concat()));
        for bytes in cut.chain(changed) {
            for limits in [Limits::AFTER_AUTH, tight(1, 100), tight(100, 9)] {
                let mut batch = Batch::default();
                let fault = batch.fill(&mut Parser::default(), &bytes, &limits, usize::MAX).err();
                let (mut parser, mut at) = (Parser::default(), 0);
                for index in 0..batch.len() {
                    let (used, mut words) =
                        (parser.cut(&bytes[at..], &limits).unwrap().unwrap(), Argv::new());
                    parser.words(&bytes[at..], &mut words);
                    at += used;
                    assert_eq!((batch.argv(index, &bytes), batch.bytes_of(index + 1)), (words, at));
                }
                assert_eq!(parser.cut(&bytes[at..], &limits), fault.map_or(Ok(None), Err));
            }
        }
    }

    #[test]
    fn parses_only_complete_requests() {
        let buffer = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\nset 'x y' 1\r\n*1\r\n$4\r\nPI";
        let (mut batch, mut parser) = (Batch::default(), Parser::default());
        batch.fill(&mut parser, buffer, &Limits::AFTER_AUTH, 10).unwrap();
        assert_eq!(batch.len(), 2);
        assert_eq!(batch.argv(0, buffer).as_slice(), [&b"GET"[..], b"a"]);
        assert_eq!(batch.argv(1, buffer).as_slice(), [&b"set"[..], b"x y", b"1"]);
        assert_eq!((batch.word(1, 2, buffer), batch.word(0, 1, buffer)), (Some(&b"1"[..]), Some(&b"a"[..])));
        assert_eq!((batch.word(1, 3, buffer), batch.word(2, 0, buffer)), (None, None));
        assert_eq!(batch.bytes_of(0), 0);
        assert_eq!(&buffer[batch.bytes_of(2)..], b"*1\r\n$4\r\nPI");
    }
}
