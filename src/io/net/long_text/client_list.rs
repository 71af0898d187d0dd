//! The lines that are kept of a long CLIENT LIST.
//!
//! Sentinels, clients with unsent output, blocked clients and other clients each have their own limit. The result
//! therefore shows whether a kind exists, and a caller that disconnects the listed clients gets the next ones with its
//! next request. The newest client is always kept, because its ID tells which clients have connected since.

const KIND_BYTES_MAX: usize = 256 * 1024;
/// Clients choose their names, so a long name must not displace the fields after it.
const FIELD_BYTES_MAX: usize = 128;
const LINE_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct ClientLines {
    line: Vec<u8>,
    field_bytes: usize,
    sentinels: String,
    slow_readers: String,
    blocked: String,
    others: String,
    /// The last line, if its kind had no room for it.
    newest: String,
}

impl ClientLines {
    pub(super) fn read(&mut self, text: &[u8]) {
        for &byte in text {
            self.field_bytes = if byte.is_ascii_whitespace() { 0 } else { self.field_bytes + 1 };
            if byte == b'\n' {
                self.end_line();
            } else if self.field_bytes <= FIELD_BYTES_MAX && self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
            }
        }
    }

    pub(super) fn kept(&self) -> Vec<u8> {
        [&*self.sentinels, &self.slow_readers, &self.blocked, &self.others, &self.newest]
            .concat()
            .into_bytes()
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
        self.newest.clear();
        let kept = if kept.len() + line.len() < KIND_BYTES_MAX { kept } else { &mut self.newest };
        kept.push_str(&line);
        kept.push('\n');
        self.line.clear();
    }
}
