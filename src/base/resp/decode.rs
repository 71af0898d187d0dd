//! Request parser for arrays of bulk strings and for inline commands.
//!
//! The result does not depend on how the input was split. Memory use follows the bytes received, never a
//! declared length. Lines end with CRLF, but inline commands may end with LF alone, as telnet sends them.
//! After an error the connection must be closed.

use super::peek::short_bulk;
pub use crate::base::stdx::split_args::split_words;
use std::ops::Range;

/// Size limits for one request. They are stricter before AUTH.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub args_max: usize,
    pub bulk_bytes_max: usize,
    pub inline_bytes_max: usize,
    /// Maximum size of a whole request, which bounds the input buffer.
    pub request_bytes_max: usize,
}

impl Limits {
    pub const BEFORE_AUTH: Limits = Limits {
        args_max: 10,
        bulk_bytes_max: 16 * 1024,
        inline_bytes_max: 4 * 1024,
        request_bytes_max: 64 * 1024,
    };
    pub const AFTER_AUTH: Limits = Limits {
        args_max: i32::MAX as usize,
        bulk_bytes_max: 512 * 1024 * 1024,
        inline_bytes_max: 64 * 1024,
        request_bytes_max: 1024 * 1024 * 1024,
    };
    /// Limits for the replication stream and the AOF. These commands were already accepted once, and a
    /// replica that rejected one could never catch up.
    pub(crate) const TRUSTED: Limits = Limits {
        args_max: i32::MAX as usize,
        bulk_bytes_max: u32::MAX as usize,
        inline_bytes_max: 64 * 1024,
        request_bytes_max: usize::MAX,
    };
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    #[error("Protocol error: invalid multibulk length")]
    ArgumentCount,
    #[error("Protocol error: unauthenticated multibulk length")]
    ArgumentCountBeforeAuth,
    #[error("Protocol error: invalid bulk length")]
    BulkLength,
    #[error("Protocol error: unauthenticated bulk length")]
    BulkLengthBeforeAuth,
    #[error("Protocol error: expected '$', got '{0}'")]
    ExpectedBulk(char),
    #[error("Protocol error: expected CRLF")]
    ExpectedCrlf,
    #[error("Protocol error: too big mbulk count string")]
    LineTooLong,
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    #[error("Protocol error: too big request")]
    RequestTooLong,
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// A browser or a forged cross-protocol request: the connection is closed without an answer.
    #[error("HTTP is not supported on this port")]
    Http,
    #[error("TLS is not enabled on this port")]
    Tls,
}

/// The longest `*count` or `$length` line.
const HEADER_BYTES_MAX: usize = 32;

/// The most arguments that usually follow the value of a command such as SET.
const OPTIONS_MAX: usize = 8;

/// Argument capacity that an idle connection keeps.
const ARGS_KEPT: usize = 256;

/// Incremental parser that reads one request at a time from the front of a buffer. It keeps its position, so
/// each byte is scanned once however the input is split.
#[derive(Debug, Default)]
pub struct Parser {
    /// Range of each argument in the buffer.
    args: Vec<Range<usize>>,
    /// Unquoted arguments of an inline command. Used instead of the ranges when not empty.
    inline: Vec<Vec<u8>>,
    /// Number of arguments still expected. `None` between requests.
    missing: Option<usize>,
    /// Bytes already parsed.
    position: usize,
    /// Buffer length needed to complete the current argument, or 0 if unknown.
    needed_len: usize,
}

impl Parser {
    /// Parses one request from the front of `buffer`. Returns its length in bytes, or `None` if it is
    /// incomplete. After `Some(n)`, read the arguments from the same buffer with [`Parser::words`], then drop
    /// `n` bytes. An empty request (`*0`) has no arguments.
    pub(crate) fn cut(&mut self, buffer: &[u8], limits: &Limits) -> Result<Option<usize>, ProtocolError> {
        self.needed_len = 0;
        if self.missing.is_none() {
            // Release the excess capacity left by a request with many arguments.
            self.args.clear();
            self.args.shrink_to(ARGS_KEPT);
            self.inline.clear();
            self.inline.shrink_to(ARGS_KEPT);
            self.position = 0;
            match buffer.first() {
                None => return Ok(None),
                Some(b'*') => {}
                Some(0x16) => return Err(ProtocolError::Tls),
                Some(_) => return self.parse_inline(buffer, limits),
            }
            let Some((count, next)) = header(buffer, 0, ProtocolError::ArgumentCount)? else {
                return Ok(None);
            };
            if count > limits.args_max as i64 {
                return Err(if limits.args_max <= Limits::BEFORE_AUTH.args_max {
                    ProtocolError::ArgumentCountBeforeAuth
                } else {
                    ProtocolError::ArgumentCount
                });
            }
            self.position = next;
            self.missing = Some(count.max(0) as usize);
        }
        self.parse_short_bulks(buffer, limits);
        while let Some(missing) = self.missing.filter(|&missing| missing > 0) {
            if !self.parse_bulk(buffer, limits)? {
                if buffer.len() > limits.request_bytes_max {
                    return Err(ProtocolError::RequestTooLong);
                }
                return Ok(None);
            }
            self.missing = Some(missing - 1);
        }
        self.missing = None;
        Ok(Some(self.position))
    }

    /// Memory for the argument positions of an incomplete request. With short arguments, it exceeds the request.
    pub(crate) fn partial_request_bytes(&self) -> usize {
        self.missing.map_or(0, |_| self.args.capacity() * size_of::<Range<usize>>())
    }

    /// The likely length of an incomplete request, if its remaining arguments are like those so far. 0 if only a few
    /// remain, because those are usually options.
    pub(crate) fn estimated_request_bytes(&self) -> usize {
        let Some(missing) = self.missing.filter(|&missing| missing > OPTIONS_MAX) else { return 0 };
        // The argument that is arriving counts, and the command name does not.
        let average = self.position.max(self.needed_len) / self.args.len().max(1);
        average.saturating_mul(missing + self.args.len())
    }

    /// Whether no request is partially parsed.
    pub(super) fn is_between_requests(&self) -> bool {
        self.missing.is_none()
    }

    /// Buffer length needed to complete the current argument, or 0 if unknown.
    pub(crate) fn reach(&self) -> usize {
        self.needed_len
    }

    /// Collects the arguments of the last parsed request, borrowed from its buffer.
    pub(crate) fn words<'b>(&'b self, buffer: &'b [u8], into: &mut smallvec::SmallVec<&'b [u8], 8>) {
        into.clear();
        if self.inline.is_empty() {
            into.extend(self.args.iter().map(|range| &buffer[range.clone()]));
        } else {
            into.extend(self.inline.iter().map(Vec::as_slice));
        }
    }

    /// Argument ranges of the last parsed request. Empty for an inline command.
    pub(crate) fn arg_ranges(&self) -> &[Range<usize>] {
        &self.args
    }

    /// Arguments of the last parsed inline command. Empty for an array.
    pub(super) fn inline_args(&self) -> &[Vec<u8>] {
        &self.inline
    }

    /// Fast path for consecutive short bulk strings, which covers most requests completely.
    #[inline]
    fn parse_short_bulks(&mut self, buffer: &[u8], limits: &Limits) {
        let (mut missing, mut position) = (self.missing.unwrap_or(0), self.position);
        while missing > 0
            && let Some(word) = short_bulk(buffer, position)
            && word.len() <= limits.bulk_bytes_max
        {
            (missing, position) = (missing - 1, word.end + 2);
            self.args.push(word);
        }
        (self.missing, self.position) = (Some(missing), position);
    }

    fn parse_bulk(&mut self, buffer: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        match buffer.get(self.position) {
            None => return Ok(false),
            Some(b'$') => {}
            Some(&other) => return Err(ProtocolError::ExpectedBulk(printable(other))),
        }
        let Some((length, start)) = header(buffer, self.position, ProtocolError::BulkLength)? else {
            return Ok(false);
        };
        let length = usize::try_from(length).map_err(|_| ProtocolError::BulkLength)?;
        if length > limits.bulk_bytes_max {
            return Err(if limits.bulk_bytes_max <= Limits::BEFORE_AUTH.bulk_bytes_max {
                ProtocolError::BulkLengthBeforeAuth
            } else {
                ProtocolError::BulkLength
            });
        }
        let end = start + length;
        match buffer.get(end..end + 2) {
            None => {
                self.needed_len = end + 2;
                return Ok(false);
            }
            Some(b"\r\n") => {}
            Some(_) => return Err(ProtocolError::ExpectedCrlf),
        }
        self.args.push(start..end);
        self.position = end + 2;
        Ok(true)
    }

    fn parse_inline(&mut self, buffer: &[u8], limits: &Limits) -> Result<Option<usize>, ProtocolError> {
        let head = &buffer[..buffer.len().min(limits.inline_bytes_max + 2)];
        let Some(newline) = memchr::memchr(b'\n', head) else {
            return if head.len() > limits.inline_bytes_max {
                Err(ProtocolError::InlineTooLong)
            } else {
                Ok(None)
            };
        };
        let line = &buffer[..newline];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        self.inline = split_words(line).ok_or(ProtocolError::UnbalancedQuotes)?;
        if self.inline.len() > limits.args_max {
            return Err(ProtocolError::ArgumentCountBeforeAuth);
        }
        if self.inline.first().is_some_and(|word| is_http(word)) {
            return Err(ProtocolError::Http);
        }
        Ok(Some(newline + 1))
    }
}

/// Detects an HTTP request by its first token. Redis also closes the connection on `POST` and `Host:`.
fn is_http(word: &[u8]) -> bool {
    const VERBS: [&[u8]; 8] =
        [b"post", b"host:", b"put", b"head", b"options", b"connect", b"patch", b"delete"];
    VERBS.iter().any(|verb| word.eq_ignore_ascii_case(verb))
}

fn printable(byte: u8) -> char {
    if byte.is_ascii_graphic() { byte as char } else { '?' }
}

/// Parses the `*` or `$` line at `at`. Returns its number and the start of the next line.
fn header(buffer: &[u8], at: usize, bad: ProtocolError) -> Result<Option<(i64, usize)>, ProtocolError> {
    let line = &buffer[at + 1..];
    // Most headers have 1 or 2 digits, so a simple loop is faster than searching for the line end.
    let mut value: i64 = 0;
    let mut digits = 0;
    let mut index = 0;
    let negative = line.first() == Some(&b'-');
    if negative {
        index = 1;
    }
    loop {
        match line.get(index) {
            None => {
                return if index >= HEADER_BYTES_MAX { Err(ProtocolError::LineTooLong) } else { Ok(None) };
            }
            Some(digit @ b'0'..=b'9') => {
                value = value
                    .checked_mul(10)
                    .and_then(|v| v.checked_add(i64::from(digit - b'0')))
                    .ok_or(bad.clone())?;
                digits += 1;
                index += 1;
            }
            Some(b'\r') => break,
            Some(_) => return Err(bad),
        }
    }
    if digits == 0 {
        return Err(bad);
    }
    match line.get(index + 1) {
        None => Ok(None),
        Some(b'\n') => Ok(Some((if negative { -value } else { value }, at + 1 + index + 2))),
        Some(_) => Err(bad),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Requests = Vec<Vec<Vec<u8>>>;

    /// Feeds `bytes` in pieces of `step` and returns all requests, or the error.
    fn run(bytes: &[u8], step: usize, limits: &Limits) -> Result<Requests, ProtocolError> {
        let mut parser = Parser::default();
        let mut buffer = Vec::new();
        let mut requests = Vec::new();
        for piece in bytes.chunks(step) {
            buffer.extend_from_slice(piece);
            while let Some(used) = parser.cut(&buffer, limits)? {
                {
                    let mut words = smallvec::SmallVec::new();
                    parser.words(&buffer, &mut words);
                    requests.push(words.iter().map(|word| word.to_vec()).collect());
                }
                buffer.drain(..used);
            }
        }
        Ok(requests)
    }

    #[test]
    fn large_request_releases_its_memory() {
        let mut many = Vec::new();
        crate::base::resp::encode::command(&mut many, &vec!["member"; 100_000]);
        for (request, words) in [(many, 100_000), ([&b"a ".repeat(20_000)[..], b"\r\n"].concat(), 20_000)] {
            let mut parser = Parser::default();
            assert_eq!(parser.cut(&request, &Limits::AFTER_AUTH).unwrap(), Some(request.len()));
            assert_eq!(parser.args.len().max(parser.inline.len()), words);
            assert_eq!(parser.cut(b"", &Limits::AFTER_AUTH).unwrap(), None);
            assert!(parser.args.capacity() <= ARGS_KEPT && parser.inline.capacity() <= ARGS_KEPT);
        }
    }

    #[test]
    fn length_is_estimated_from_the_first_value_unless_only_options_follow() {
        let value = "x".repeat(10_000);
        let estimate = |args: &[&str]| {
            let (mut request, mut parser) = (Vec::new(), Parser::default());
            crate::base::resp::encode::command(&mut request, args);
            assert_eq!(parser.cut(&request[..100], &Limits::AFTER_AUTH), Ok(None));
            parser.estimated_request_bytes()
        };
        let pairs = estimate(&[vec!["MSET"], ["key", &value].repeat(100)].concat());
        assert!((1_002_000..1_020_000).contains(&pairs), "{pairs}");
        assert_eq!(estimate(&["SET", "key", &value, "NX", "GET", "EX", "10"]), 0);
    }

    #[test]
    fn splitting_changes_nothing() {
        let bytes =
            b"*2\r\n$3\r\nGET\r\n$0\r\n\r\nPING \"a b\\x41\"\r\n*0\r\n*1\r\n$4\r\nPING\r\nset k 'v'\n";
        let whole = run(bytes, bytes.len(), &Limits::AFTER_AUTH).unwrap();
        assert_eq!(whole.len(), 5);
        assert_eq!(whole[1][1], b"a bA");
        for step in 1..bytes.len() {
            assert_eq!(run(bytes, step, &Limits::AFTER_AUTH).unwrap(), whole, "pieces of {step}");
        }
    }

    #[test]
    fn malformed_input_gives_specific_errors() {
        for (bytes, error) in [
            (&b"*x\r\n"[..], ProtocolError::ArgumentCount),
            (b"*9999999999999999999999\r\n", ProtocolError::ArgumentCount),
            (b"*1\r\n:1\r\n", ProtocolError::ExpectedBulk(':')),
            (b"*1\r\n$-1\r\n", ProtocolError::BulkLength),
            (b"*1\r\n$9223372036854775807\r\n", ProtocolError::BulkLength),
            (b"*1\r\n$4\r\nPINGxx", ProtocolError::ExpectedCrlf),
            (b"*1\n$4\r\nPING\r\n", ProtocolError::ArgumentCount),
            (b"POST / HTTP/1.1\r\n", ProtocolError::Http),
            (b"Host: x\r\n", ProtocolError::Http),
            (b"set k \"v\r\n", ProtocolError::UnbalancedQuotes),
            (b"\x16\x03\x01", ProtocolError::Tls),
        ] {
            assert_eq!(
                run(bytes, 1, &Limits::AFTER_AUTH),
                Err(error),
                "{:?}",
                String::from_utf8_lossy(bytes)
            );
        }
    }

    #[test]
    fn before_auth_the_caps_are_small() {
        let before = &Limits::BEFORE_AUTH;
        assert_eq!(run(b"*11\r\n", 9, before), Err(ProtocolError::ArgumentCountBeforeAuth));
        assert_eq!(run(b"*1\r\n$16385\r\n", 9, before), Err(ProtocolError::BulkLengthBeforeAuth));
        assert_eq!(run(&[b'a'; 5000], 100, before), Err(ProtocolError::InlineTooLong));
    }
}
