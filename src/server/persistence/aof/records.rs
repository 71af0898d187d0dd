//! State records as annotations, because earlier releases do not start from an AOF with a `PING`.
//!
//! A record takes one or more lines `#R:<offset>:<length of the record>:<Base64>`. A crash can leave its first lines
//! in the middle of a file, so an incomplete record is skipped.

use crate::base::model::carrier::StateRecord;
use crate::server::replication::Replicator;
use base64::prelude::{BASE64_STANDARD, Engine};

pub(super) const PREFIX: &str = "#R:";
/// Keeps a line below Redis' limit of 1,024 bytes.
const PART_BYTES: usize = 720;

/// The AOF of a server that does not replicate stays plain commands, as in Redis, until a client loads a script.
pub(super) fn is_logged(replication: &Replicator, record: StateRecord<'_>) -> bool {
    record.is_write() || replication.stream().is_active()
}

pub(super) fn write(out: &mut Vec<u8>, record: StateRecord<'_>) {
    let bytes = record.encode();
    for (index, part) in bytes.chunks(PART_BYTES).enumerate() {
        out.extend_from_slice(PREFIX.as_bytes());
        for number in [index * PART_BYTES, bytes.len()] {
            out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
            out.push(b':');
        }
        out.extend_from_slice(BASE64_STANDARD.encode(part).as_bytes());
        out.extend_from_slice(b"\r\n");
    }
}

#[derive(Default)]
pub(super) struct RecordReader {
    bytes: Vec<u8>,
}

impl RecordReader {
    /// Takes a line without its prefix, and returns the record that it completes.
    pub(super) fn push(&mut self, line: &[u8]) -> Option<Vec<u8>> {
        let mut fields = std::str::from_utf8(line).ok()?.splitn(3, ':');
        let (offset, length): (usize, usize) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        if offset != self.bytes.len() {
            self.bytes.clear();
        }
        if offset == self.bytes.len() {
            self.bytes.extend(BASE64_STANDARD.decode(fields.next()?).ok()?);
        }
        (self.bytes.len() == length).then(|| std::mem::take(&mut self.bytes))
    }
}
