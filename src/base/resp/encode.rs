//! Encodes replies directly into the session's output buffer. The writer knows the session's protocol, so a
//! handler writes a map or null once and each client gets the right encoding.
//!
//! No reply can corrupt the stream: CR, LF and NUL in simple strings and errors are replaced by spaces.

use crate::base::stdx::number::{exact_integer, format_f64};
use crate::base::stdx::short_double;
use bytes::Bytes;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// Strings of at least this size reserve their full length up front.
const LARGE_BYTES: usize = 16 << 10;

/// Room that is reserved behind a reply of several megabytes.
const FOLLOWING_BYTES: usize = 5 << 18;

/// A stored string that is part of the output, but was not copied into it.
pub(crate) struct SharedBulk {
    /// Its place in the output buffer.
    pub(crate) at: usize,
    pub(crate) bytes: Bytes,
}

/// Writes replies of one session.
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
    /// Once the buffer exceeds this length, further strings are dropped.
    bytes_max: usize,
    is_full: bool,
    has_latest_forms: bool,
    has_current_stream_rules: bool,
    /// `None` if no string may be shared.
    shared_bytes_min: Option<usize>,
    shared_bulk: Option<Box<SharedBulk>>,
}

impl<'a> Writer<'a> {
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Writer::with_room(out, protocol, usize::MAX)
    }

    /// Limits the reply to `room_bytes` plus one more string, or plus 2 KiB of short strings. Further strings
    /// are dropped, which makes the reply invalid.
    pub(crate) fn with_room(out: &'a mut Vec<u8>, protocol: Protocol, room_bytes: usize) -> Self {
        let bytes_max = out.len().saturating_add(room_bytes);
        Writer {
            out,
            protocol,
            bytes_max,
            is_full: false,
            has_latest_forms: false,
            has_current_stream_rules: false,
            shared_bytes_min: None,
            shared_bulk: None,
        }
    }

    /// A caller that allows it must send the result of [`Writer::take_shared_bulk`].
    #[inline]
    pub(crate) fn allow_shared_bulk(&mut self, bytes_min: Option<usize>) {
        self.shared_bytes_min = bytes_min;
    }

    pub(crate) fn accepts_shared_bulk(&self, length: usize) -> bool {
        self.shared_bytes_min.is_some_and(|min| length >= min)
            && length + 32 < self.bytes_max.saturating_sub(self.out.len())
    }

    /// Like [`Writer::bulk`], without a copy. Needs [`Writer::accepts_shared_bulk`].
    pub(crate) fn shared_bulk(&mut self, bytes: Bytes) {
        debug_assert!(self.accepts_shared_bulk(bytes.len()));
        self.number(b'$', bytes.len() as i64);
        self.shared_bulk = Some(Box::new(SharedBulk { at: self.out.len(), bytes }));
        self.shared_bytes_min = None;
        self.raw(b"\r\n");
    }

    /// Whether the buffer lacks a string of the reply.
    #[inline]
    pub(crate) fn has_shared_bulk(&self) -> bool {
        self.shared_bulk.is_some()
    }

    #[inline]
    pub(crate) fn take_shared_bulk(&mut self) -> Option<Box<SharedBulk>> {
        self.shared_bulk.take()
    }

    /// Whether output was dropped. Handlers whose reply size is set by the client rather than by the data
    /// must check this.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether replies take the forms of current Redis and Valkey where those differ from Redis 7.0.
    pub(crate) fn has_latest_forms(&self) -> bool {
        self.has_latest_forms
    }

    pub fn set_latest_forms(&mut self, has_latest_forms: bool) {
        self.has_latest_forms = has_latest_forms;
    }

    /// Whether the idle times of consumers and the lag of groups follow the rules that Redis corrected after 7.0.
    pub(crate) fn has_current_stream_rules(&self) -> bool {
        self.has_latest_forms || self.has_current_stream_rules
    }

    pub(crate) fn set_current_stream_rules(&mut self, are_current: bool) {
        self.has_current_stream_rules = are_current;
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Switches the protocol, so that HELLO replies in the newly negotiated one.
    pub(crate) fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    /// The buffer length, for use as a mark for [`Writer::truncate`].
    pub(crate) fn len(&self) -> usize {
        self.out.len()
    }

    /// The bytes written since `mark`.
    #[inline]
    pub(crate) fn since(&self, mark: usize) -> &[u8] {
        self.out.get(mark..).unwrap_or_default()
    }

    /// Discards the output since `mark`, so that an error can replace a partial reply.
    pub fn truncate(&mut self, mark: usize) {
        self.out.truncate(mark);
    }

    /// Appends bytes that are already RESP-encoded.
    #[inline]
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    #[inline]
    pub(crate) fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// `text` begins with its code, as `ERR no such key`.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text.as_bytes());
    }

    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.number(b':', value);
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if !self.takes_more() {
            return;
        }
        if bytes.len() >= LARGE_BYTES {
            // Otherwise the final CRLF could double a buffer that was sized for the payload only.
            self.out.reserve(bytes.len() + 32);
        }
        self.number(b'$', bytes.len() as i64);
        self.raw(bytes);
        self.raw(b"\r\n");
    }

    /// Makes room for strings of these lengths, as far as the size limit allows.
    pub(crate) fn reserve_bulks(&mut self, lengths: impl Iterator<Item = usize>) {
        let bytes = lengths.fold(0_usize, |sum, length| sum.saturating_add(length + 32));
        // The socket does not take a huge reply at once. Without room for the following replies, it would be copied.
        let bytes = bytes.saturating_add(if bytes > 4 * FOLLOWING_BYTES { FOLLOWING_BYTES } else { 0 });
        let _ = self.out.try_reserve(bytes.min(self.bytes_max.saturating_sub(self.out.len())));
    }

    /// Checks the size limit before a string is written, and marks the reply as full if it is exceeded.
    #[inline]
    pub(super) fn takes_more(&mut self) -> bool {
        if self.out.len() > self.bytes_max {
            self.is_full = true;
            return false;
        }
        true
    }

    pub(crate) fn bulk_integer(&mut self, value: i64) {
        let mut buffer = itoa::Buffer::new();
        self.bulk(buffer.format(value).as_bytes());
    }

    /// Writes a null bulk string: `$-1` in RESP2, `_` in RESP3.
    pub fn null(&mut self) {
        self.raw(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes a null array: `*-1` in RESP2, `_` in RESP3.
    pub(crate) fn null_array(&mut self) {
        self.raw(match self.protocol {
            Protocol::Resp2 => b"*-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    #[inline]
    pub fn array(&mut self, len: usize) {
        self.number(b'*', len as i64);
    }

    /// Starts a map of `pairs` key-value pairs, which is a flat array in RESP2.
    pub(crate) fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.number(b'*', pairs as i64 * 2),
            Protocol::Resp3 => self.number(b'%', pairs as i64),
        }
    }

    pub(crate) fn set(&mut self, len: usize) {
        self.number(if self.protocol == Protocol::Resp3 { b'~' } else { b'*' }, len as i64);
    }

    /// Out-of-band data: a push in RESP3, an array in RESP2.
    pub(crate) fn push(&mut self, len: usize) {
        self.number(if self.protocol == Protocol::Resp3 { b'>' } else { b'*' }, len as i64);
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        match (self.protocol, value) {
            (Protocol::Resp2, value) => self.integer(i64::from(value)),
            (Protocol::Resp3, true) => self.raw(b"#t\r\n"),
            (Protocol::Resp3, false) => self.raw(b"#f\r\n"),
        }
    }

    pub(crate) fn double(&mut self, value: f64) {
        if let Some(integer) = exact_integer(value) {
            return self.double_text(itoa::Buffer::new().format(integer));
        }

        let text = if self.has_latest_forms { short_double::format(value) } else { format_f64(value) };
        self.double_text(&text);
    }

    /// Writes a number that is already formatted as a double.
    pub(crate) fn double_text(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    /// Writes a verbatim string with a 3-letter format such as `txt`. It is a bulk string in RESP2.
    pub(crate) fn verbatim(&mut self, format: impl AsRef<[u8]>, text: impl AsRef<[u8]>) {
        let (format, text) = (format.as_ref(), text.as_ref());
        debug_assert_eq!(format.len(), 3);
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.number(b'=', text.len() as i64 + 4);
                self.raw(format);
                self.raw(b":");
                self.raw(text);
                self.raw(b"\r\n");
            }
        }
    }

    /// Most numbers are short element lengths, which are written with one fixed-size copy.
    #[inline]
    fn number(&mut self, kind: u8, value: i64) {
        match u8::try_from(value) {
            Ok(digit @ 0..10) => self.out.extend_from_slice(&[kind, b'0' + digit, b'\r', b'\n']),
            Ok(two @ 10..100) => {
                self.out.extend_from_slice(&[kind, b'0' + two / 10, b'0' + two % 10, b'\r', b'\n'])
            }
            _ => self.long_number(kind, value),
        }
    }

    fn long_number(&mut self, kind: u8, value: i64) {
        let mut buffer = itoa::Buffer::new();
        self.out.push(kind);
        self.out.extend_from_slice(buffer.format(value).as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        if text.iter().any(|b| matches!(b, b'\r' | b'\n' | 0)) {
            self.out.extend(text.iter().map(|&b| if matches!(b, b'\r' | b'\n' | 0) { b' ' } else { b }));
        } else {
            self.out.extend_from_slice(text);
        }
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Encodes a command as an array of bulk strings.
pub fn command(out: &mut Vec<u8>, argv: &[impl AsRef<[u8]>]) {
    let mut writer = Writer::new(out, Protocol::Resp2);
    writer.array(argv.len());
    for word in argv {
        writer.bulk(word.as_ref());
    }
}

/// The arguments of AUTH, or of the `name` that it was renamed to. `user` and `password` are in the form of
/// `base::stdx::byte_text`.
pub(crate) fn auth_command(name: &str, user: Option<&str>, password: &str) -> Vec<Vec<u8>> {
    let words = [name].into_iter().chain(user).chain([password]);
    words.map(|word| crate::base::stdx::byte_text::decode(word).into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_cannot_break_the_stream() {
        let mut out = Vec::new();
        Writer::new(&mut out, Protocol::Resp2).error("ERR bad\r\n+OK\0");
        assert_eq!(out, b"-ERR bad  +OK \r\n");
    }

    #[test]
    fn full_reply_stays_full_after_truncate() {
        let mut out = b"before".to_vec();
        let mut writer = Writer::with_room(&mut out, Protocol::Resp2, 10);
        for _ in 0..100 {
            writer.bulk(b"abcdef");
        }
        assert!(writer.is_full() && writer.len() < 40);
        writer.truncate(0);
        assert!(writer.is_full());
    }

    #[test]
    fn shapes_follow_the_protocol() {
        let write = |protocol| {
            let mut out = Vec::new();
            let mut writer = Writer::new(&mut out, protocol);
            writer.map(1);
            writer.null();
            writer.double(1.5);
            String::from_utf8(out).unwrap()
        };
        assert_eq!(write(Protocol::Resp2), "*2\r\n$-1\r\n$3\r\n1.5\r\n");
        assert_eq!(write(Protocol::Resp3), "%1\r\n_\r\n,1.5\r\n");
    }
}
