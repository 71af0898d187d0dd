//! Splits a server's output into replies, pushes and notices. It counts the missing values instead of building a
//! tree, so it needs no memory at any depth and never reads the payload of a bulk string.

use crate::base::resp::proxy::NOTICE_PREFIX;
use crate::base::resp::reply::BadReply;

/// A length of this many digits cannot overflow.
const LENGTH_DIGITS_MAX: usize = 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Reply,
    Error,
    Push,
    Notice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    /// Includes the final CRLF, but not the bytes of `take_scanned`.
    pub(crate) len: usize,
}

/// What the next byte belongs to.
#[derive(Clone, Copy, Debug, Default)]
enum Expected {
    #[default]
    Header,
    /// The rest of a value that has no declared length.
    Line,
    /// This many bytes of a bulk string, then CRLF.
    Payload(u64),
}

#[derive(Debug, Default)]
pub(crate) struct ReplyFramer {
    /// `None` between frames.
    kind: Option<FrameKind>,
    scanned: usize,
    /// The values that have not ended yet, at all depths.
    missing: u64,
    expected: Expected,
}

impl ReplyFramer {
    /// Returns the frame at the start of `buffer`. After `None`, the next buffer must start with the same bytes.
    #[inline]
    pub(crate) fn next(&mut self, buffer: &[u8]) -> Result<Option<Frame>, BadReply> {
        let Some(kind) = self.kind.or_else(|| buffer.first().map(|&first| self.begin(first))) else {
            return Ok(None);
        };
        while self.missing > 0 {
            let rest = buffer.get(self.scanned..).unwrap_or_default();
            let is_complete = match self.expected {
                Expected::Header => self.scan_header(rest)?,
                Expected::Line => self.scan_line(rest)?,
                Expected::Payload(len) => self.scan_payload(rest, len)?,
            };
            if !is_complete {
                return Ok(None);
            }
        }
        Ok(Some(Frame { kind, len: std::mem::take(self).scanned }))
    }

    /// The number of leading bytes of an incomplete frame that the caller must now remove from its buffer. This lets
    /// a reply pass that is larger than the buffer. A notice is only useful whole.
    pub(crate) fn take_scanned(&mut self) -> usize {
        if self.kind == Some(FrameKind::Notice) { 0 } else { std::mem::take(&mut self.scanned) }
    }

    /// The kind of the incomplete frame, if one has begun.
    pub(crate) fn partial_kind(&self) -> Option<FrameKind> {
        self.kind
    }

    /// The number of bytes up to the end of the incomplete bulk string. It can be one too many.
    pub(crate) fn missing_payload(&self) -> Option<usize> {
        let Expected::Payload(len) = self.expected else { return None };
        usize::try_from(len + 2).ok()
    }

    fn begin(&mut self, first: u8) -> FrameKind {
        let (kind, expected) = match first {
            b'-' | b'!' => (FrameKind::Error, Expected::Header),
            b'>' => (FrameKind::Push, Expected::Header),
            NOTICE_PREFIX => (FrameKind::Notice, Expected::Line),
            _ => (FrameKind::Reply, Expected::Header),
        };
        *self = ReplyFramer { kind: Some(kind), scanned: 0, missing: 1, expected };
        kind
    }

    #[inline]
    fn scan_header(&mut self, rest: &[u8]) -> Result<bool, BadReply> {
        let marker = match rest.first() {
            None => return Ok(false),
            Some(b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(') => {
                self.expected = Expected::Line;
                return Ok(true);
            }
            Some(marker @ (b'$' | b'!' | b'=' | b'*' | b'~' | b'>' | b'%' | b'|')) => *marker,
            Some(_) => return Err(BadReply("unknown type byte")),
        };
        let Some((length, header_len)) = parse_header(rest)? else { return Ok(false) };
        self.scanned += header_len;
        let values = match (marker, length) {
            (_, None) => 0,
            (b'$' | b'!' | b'=', Some(len)) => {
                self.expected = Expected::Payload(len);
                return Ok(true);
            }
            (b'%', Some(pairs)) => 2 * pairs,
            // The value that the attributes describe follows them.
            (b'|', Some(pairs)) => 2 * pairs + 1,
            (_, Some(count)) => count,
        };
        self.missing = (self.missing - 1).checked_add(values).ok_or(BadReply("more items than allowed"))?;
        Ok(true)
    }

    #[inline]
    fn scan_line(&mut self, rest: &[u8]) -> Result<bool, BadReply> {
        let Some(end) = memchr::memchr(b'\n', rest) else {
            // The last byte may be the CR, which the next call must see.
            self.scanned += rest.len().saturating_sub(1);
            return Ok(false);
        };
        if !rest[..end].ends_with(b"\r") {
            return Err(BadReply("line without CRLF"));
        }
        self.end_value(end + 1);
        Ok(true)
    }

    #[inline]
    fn scan_payload(&mut self, rest: &[u8], len: u64) -> Result<bool, BadReply> {
        let arrived = len.min(rest.len() as u64) as usize;
        match rest[arrived..] {
            [b'\r', b'\n', ..] => {
                self.end_value(arrived + 2);
                Ok(true)
            }
            [] | [b'\r'] => {
                self.scanned += arrived;
                self.expected = Expected::Payload(len - arrived as u64);
                Ok(false)
            }
            _ => Err(BadReply("bulk without CRLF")),
        }
    }

    fn end_value(&mut self, len: usize) {
        self.scanned += len;
        self.missing -= 1;
        self.expected = Expected::Header;
    }
}

/// Parses a line such as `$5`. Returns the length that it declares, which a null lacks, and the line's own length.
#[inline]
pub(super) fn parse_header(line: &[u8]) -> Result<Option<(Option<u64>, usize)>, BadReply> {
    let text = line.get(1..).unwrap_or_default();
    let (mut length, mut digits) = (0, 0);
    while digits < LENGTH_DIGITS_MAX
        && let Some(digit @ b'0'..=b'9') = text.get(digits)
    {
        length = length * 10 + u64::from(digit - b'0');
        digits += 1;
    }
    match (digits, &text[digits..]) {
        (1.., [b'\r', b'\n', ..]) => Ok(Some((Some(length), digits + 3))),
        (1.., [] | [b'\r']) => Ok(None),
        (0, [b'-', b'1', b'\r', b'\n', ..]) => Ok(Some((None, 5))),
        (0, start) if b"-1\r".starts_with(start) => Ok(None),
        _ => Err(BadReply("not a length")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shape_ends_at_its_last_byte() {
        let deep = "*1\r\n".repeat(1000) + ":1\r\n";
        for (text, kind) in [
            ("$-1\r\n", FrameKind::Reply),
            ("*0\r\n", FrameKind::Reply),
            ("$4\r\n@W\r\n\r\n", FrameKind::Reply),
            ("*3\r\n-ERR x\r\n%1\r\n$0\r\n\r\n,1.5\r\n~2\r\n_\r\n*-1\r\n", FrameKind::Reply),
            ("|1\r\n+key\r\n#t\r\n=5\r\ntxt:a\r\n", FrameKind::Reply),
            (&deep, FrameKind::Reply),
            ("!3\r\nERR\r\n", FrameKind::Error),
            (">1\r\n(1\r\n", FrameKind::Push),
            ("@R MOVED 1 a:1\r\n", FrameKind::Notice),
        ] {
            let (mut framer, mut start) = (ReplyFramer::default(), 0);
            let input = text.repeat(2).into_bytes();
            for end in 0..text.len() {
                assert_eq!(framer.next(&input[start..end]), Ok(None), "{text:?} cut at {end}");
                start += framer.take_scanned();
            }
            assert_eq!(framer.next(&input[start..]), Ok(Some(Frame { kind, len: text.len() - start })));
            assert_eq!(framer.next(&input), Ok(Some(Frame { kind, len: text.len() })));
        }
    }

    #[test]
    fn missing_payload_reaches_the_end_of_a_bulk_string() {
        let (mut framer, text) = (ReplyFramer::default(), b"$5\r\nhello\r\n");
        for (end, missing) in [(2, None), (4, Some(7)), (7, Some(4)), (9, Some(2)), (10, Some(2)), (11, None)]
        {
            assert_eq!(framer.next(&text[..end]).map(|frame| frame.is_some()), Ok(end == text.len()));
            assert_eq!(framer.missing_payload(), missing, "cut at {end}");
        }
    }

    #[test]
    fn malformed_frames_are_rejected() {
        let overflow = "%999999999999999999\r\n".repeat(10);
        for text in ["*1\r\n@W\r\n", "+OK\n", "$1\r\nab\r\n", "$-2\r\n", "$\r\n", "HTTP/1.1", &overflow] {
            assert!(ReplyFramer::default().next(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
