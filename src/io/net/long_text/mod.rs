//! Shortens a reply to INFO or CLIENT LIST line by line while it arrives. A server's clients decide how long these
//! replies are, so no limit on their size would be safe.

mod client_list;
mod info;

use client_list::ClientLines;
use info::InfoLines;
use std::task::Poll;

/// Shorter replies are parsed whole, which is cheaper.
pub(crate) const INFO_BYTES_MIN: usize = 64 * 1024;
pub(crate) const CLIENT_LIST_BYTES_MIN: usize = 1 << 20;
const HEADER_BYTES_MAX: usize = 32;
/// INFO begins with the title of a section.
const INFO_START: &[u8] = b"# ";

pub(crate) struct LongText {
    /// Includes the final CRLF.
    bytes_left: usize,
    lines: Lines,
}

enum Lines {
    Info(InfoLines),
    Clients(ClientLines),
}

/// A reader with the length of the reply's header, or `None` for a reply that must be parsed whole.
type Start = Poll<Option<(LongText, usize)>>;

impl LongText {
    /// Accepts a string reply of more than `bytes_min` bytes that begins like INFO. The request cannot identify it,
    /// because the command may have been renamed.
    pub(crate) fn begin_info(bytes: &[u8], bytes_min: usize) -> Start {
        Self::begin(bytes, bytes_min, INFO_START, || Lines::Info(InfoLines::default()))
    }

    /// Accepts a string reply of more than `bytes_min` bytes.
    pub(crate) fn begin_client_list(bytes: &[u8], bytes_min: usize) -> Start {
        Self::begin(bytes, bytes_min, b"", || Lines::Clients(ClientLines::default()))
    }

    fn begin(bytes: &[u8], bytes_min: usize, start: &[u8], lines: impl FnOnce() -> Lines) -> Start {
        let Some((header, bytes_left)) = string_header(bytes, bytes_min) else { return Poll::Ready(None) };
        let Some(first) = bytes.get(header..header + start.len()) else { return Poll::Pending };
        Poll::Ready((first == start).then(|| (LongText { bytes_left, lines: lines() }, header)))
    }

    /// Returns how many of these bytes belong to the reply.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.bytes_left);
        let text = &bytes[..count.min(self.bytes_left.saturating_sub(2))];
        match &mut self.lines {
            Lines::Info(lines) => lines.read(text),
            Lines::Clients(lines) => lines.read(text),
        }
        self.bytes_left -= count;
        count
    }

    /// The lines that were kept. `None` until the whole reply has been read.
    pub(crate) fn result(&self) -> Option<Vec<u8>> {
        (self.bytes_left == 0).then(|| match &self.lines {
            Lines::Info(lines) => lines.kept(),
            Lines::Clients(lines) => lines.kept(),
        })
    }
}

/// The lengths of the header and of the rest, if `bytes` begins a string reply of more than `bytes_min` bytes.
fn string_header(bytes: &[u8], bytes_min: usize) -> Option<(usize, usize)> {
    let format_bytes = match bytes.first()? {
        b'$' => 0,
        b'=' => "txt:".len(),
        _ => return None,
    };
    let end = bytes.iter().take(HEADER_BYTES_MAX).position(|&byte| byte == b'\n')?;
    let length: usize = std::str::from_utf8(&bytes[1..end]).ok()?.strip_suffix('\r')?.parse().ok()?;
    let total = length.checked_add(end + 3).filter(|&total| total > bytes_min)?;
    let header = end + 1 + format_bytes;
    Some((header, total.checked_sub(header)?))
}
