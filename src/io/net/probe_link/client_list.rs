//! Shortens a reply to CLIENT LIST while it arrives, because its size grows with the server's clients.
//!
//! Sentinels, clients with unsent output, blocked clients and other clients each have their own limit. The result
//! therefore shows whether a kind exists, and a caller that disconnects the listed clients gets the next ones with its
//! next request.

const KIND_BYTES_MAX: usize = 256 * 1024;
/// Clients choose their names, so a long name must not displace the fields after it.
const FIELD_BYTES_MAX: usize = 128;
const LINE_BYTES_MAX: usize = 4096;
const HEADER_BYTES_MAX: usize = 32;

#[derive(Default)]
pub(super) struct ClientListReader {
    /// Includes the final CRLF.
    bytes_left: usize,
    line: Vec<u8>,
    field_bytes: usize,
    sentinels: String,
    slow_readers: String,
    blocked: String,
    others: String,
}

impl ClientListReader {
    /// Returns a reader and the header's length, if `bytes` begins a string reply of more than `bytes_max` bytes.
    pub(super) fn begin(bytes: &[u8], bytes_max: usize) -> Option<(Self, usize)> {
        let format_bytes = match bytes.first()? {
            b'$' => 0,
            b'=' => "txt:".len(),
            _ => return None,
        };
        let end = bytes.iter().take(HEADER_BYTES_MAX).position(|&byte| byte == b'\n')?;
        let length: usize = std::str::from_utf8(&bytes[1..end]).ok()?.strip_suffix('\r')?.parse().ok()?;
        let total = length.checked_add(end + 3).filter(|&total| total > bytes_max)?;
        let header = end + 1 + format_bytes;
        Some((ClientListReader { bytes_left: total.checked_sub(header)?, ..Self::default() }, header))
    }

    /// Returns how many of these bytes belong to the reply.
    pub(super) fn read(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.bytes_left);
        for &byte in &bytes[..count.min(self.bytes_left.saturating_sub(2))] {
            self.field_bytes = if byte.is_ascii_whitespace() { 0 } else { self.field_bytes + 1 };
            if byte == b'\n' {
                self.end_line();
            } else if self.field_bytes <= FIELD_BYTES_MAX && self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
            }
        }
        self.bytes_left -= count;
        count
    }

    /// `None` until the whole reply has been read.
    pub(super) fn result(&self) -> Option<String> {
        (self.bytes_left == 0)
            .then(|| [&*self.sentinels, &self.slow_readers, &self.blocked, &self.others].concat())
    }

    fn end_line(&mut self) {
        let line = String::from_utf8_lossy(&self.line);
        let kept = if line.contains(" events=rw") || line.contains(" events=w") {
            &mut self.slow_readers
        } else if line.contains(" name=sentinel-") {
            &mut self.sentinels
        } else if line.contains(" flags=b") || line.contains(" flags=xb") {
            &mut self.blocked
        } else {
            &mut self.others
        };
        if kept.len() + line.len() < KIND_BYTES_MAX {
            kept.push_str(&line);
            kept.push('\n');
        }
        self.line.clear();
    }
}
