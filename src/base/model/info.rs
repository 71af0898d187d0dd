//! Writer and parser for INFO text. The server writes it and the sentinel parses it, so both are kept
//! together.

use std::fmt::{Display, Write};

const LINE_BYTES_TYPICAL: usize = 24;

/// Builds INFO: sections of `field:value` lines, CRLF-terminated, a blank line between sections.
#[derive(Default)]
pub struct InfoWriter {
    text: String,
}

impl InfoWriter {
    pub fn section(&mut self, title: &str) -> &mut Self {
        if !self.text.is_empty() {
            self.text.push_str("\r\n");
        }
        let _ = write!(self.text, "# {title}\r\n");
        self
    }

    pub fn field(&mut self, name: &str, value: impl Display) -> &mut Self {
        self.text.push_str(name);
        self.text.push(':');
        let _ = write!(self.text, "{value}");
        self.text.push_str("\r\n");
        self
    }

    pub fn finish(self) -> String {
        self.text
    }
}

/// The fields of an INFO reply. A repeated field keeps its last value. Parsing never fails: lines that are
/// not `field:value` are skipped. The caller limits the input size.
#[derive(Debug, Default, Clone)]
pub struct Info<'a> {
    /// In input order.
    fields: Vec<(&'a str, &'a str)>,
    /// The [`name_hash`] of each field. A sentinel looks up about 60 of 200 fields, many of them absent. Scanning
    /// these bytes is cheaper than comparing the names, and than building a hash table.
    hashes: Vec<u8>,
}

/// Names share long prefixes, so their length, middle and end tell them apart best.
fn name_hash(name: &str) -> u8 {
    let bytes @ [.., last] = name.as_bytes() else { return 0 };
    (bytes.len() as u8).wrapping_mul(37) ^ bytes[bytes.len() / 2].rotate_left(3) ^ last
}

impl<'a> Info<'a> {
    pub fn parse(text: &'a str) -> Self {
        let bytes = text.as_bytes();
        let lines = bytes.len() / LINE_BYTES_TYPICAL;
        let (mut fields, mut hashes) = (Vec::with_capacity(lines), Vec::with_capacity(lines));
        let mut start = 0;
        for line_end in memchr::memchr_iter(b'\n', bytes).chain([bytes.len()]) {
            let mut end = line_end;
            while end > start && bytes[end - 1] == b'\r' {
                end -= 1;
            }
            if let Some(length) = memchr::memchr(b':', &bytes[start..end])
                && bytes[start] != b'#'
            {
                let name = &text[start..start + length];
                fields.push((name, &text[start + length + 1..end]));
                hashes.push(name_hash(name));
            }
            start = line_end + 1;
        }
        Info { fields, hashes }
    }

    /// Skips the lines that are not UTF-8. A server copies the first word of a script's error into a field's name.
    pub(crate) fn from_bytes(bytes: &'a [u8]) -> Self {
        if let Ok(text) = std::str::from_utf8(bytes) {
            return Self::parse(text);
        }
        let lines = bytes.split(|&byte| byte == b'\n').filter_map(|line| std::str::from_utf8(line).ok());
        let fields = lines.filter(|line| !line.starts_with('#'));
        let fields = Vec::from_iter(fields.filter_map(|line| line.trim_end_matches('\r').split_once(':')));
        Info { hashes: fields.iter().map(|(name, _)| name_hash(name)).collect(), fields }
    }

    pub fn get(&self, field: &str) -> Option<&'a str> {
        let mut candidates = memchr::memrchr_iter(name_hash(field), &self.hashes).map(|at| self.fields[at]);
        candidates.find(|(name, _)| *name == field).map(|(_, value)| value)
    }

    /// All fields in input order, including duplicates.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.fields.iter().copied()
    }

    pub fn number(&self, field: &str) -> Option<i64> {
        self.get(field)?.parse().ok()
    }

    pub fn offset(&self, field: &str) -> Option<u64> {
        self.get(field)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_not_utf8_changes_no_other_field() {
        let text = "# Title: x\r\nrole:master\r\n\r\nslave0:ip=::1\r\nlast:";
        for at in text.match_indices('\n').map(|(at, _)| at + 1).chain([0]) {
            let (before, after) = text.as_bytes().split_at(at);
            let bytes = [before, b"errorstat_\x9f\xe2:count=1\r\n", after].concat();
            let info = Info::from_bytes(&bytes);
            assert!(info.fields().eq(Info::parse(text).fields()), "{at}");
            assert_eq!(info.get("role"), Some("master"));
        }
    }
}
