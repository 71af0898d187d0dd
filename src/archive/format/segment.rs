//! A segment: a line with the version and the name, a line of JSON, and a range of the replication stream.

use super::{SegmentName, VERSION, compress, decompress};
use crate::base::model::Offset;
use crate::base::model::cluster::SlotSet;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};

pub(crate) const STREAM_BYTES_MAX: usize = 16 << 20;
const HEADER_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub name: SegmentName,
    pub header: Header,
    pub stream: Vec<u8>,
}

/// All offsets are between transactions. They can precede the segment's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The end of the last complete transaction.
    pub complete: Offset,
    pub marks: Vec<Mark>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flushes: Vec<Flush>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ownership: Vec<Ownership>,
}

/// The master's offset at a time. It is the position to restore until the segment's next mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub time_ms: u64,
    pub offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    pub time_ms: u64,
    /// Before the command, or before the transaction or script that contains it.
    pub offset: Offset,
    /// FLUSHALL rather than FLUSHDB.
    pub all: bool,
    /// The database of a FLUSHDB, if the archiver has seen the stream select one.
    pub db: Option<u32>,
}

/// The slots that a shard owns from `offset` on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub offset: Offset,
    /// The layout version of the slot map. If two shards claim a slot, the higher version is right.
    pub layout: u64,
    pub slots: SlotSet,
}

impl Header {
    pub(crate) fn ownership_at(&self, offset: Offset) -> Option<&Ownership> {
        self.ownership.iter().rfind(|ownership| ownership.offset <= offset)
    }

    fn matches(&self, name: &SegmentName) -> bool {
        let period =
            self.marks.first().zip(self.marks.last()).map(|(first, last)| first.time_ms..=last.time_ms);
        period == name.period()
            && self.complete <= name.end
            && self.marks.is_sorted_by(|a, b| a.time_ms <= b.time_ms && a.offset <= b.offset)
            && self.marks.iter().all(|mark| mark.offset <= self.complete)
            && self.flushes.iter().all(|flush| flush.offset <= self.complete)
            && self.ownership.is_sorted_by_key(|ownership| ownership.offset)
    }
}

impl Segment {
    pub fn encode<W: Write>(&self, output: W) -> io::Result<W> {
        let mut encoder = compress(output)?;
        let header = serde_json::to_string(&self.header)?;
        writeln!(encoder, "{}{header}", first_line(&self.name))?;
        encoder.write_all(&self.stream)?;
        encoder.finish()
    }

    /// Verifies the checksum, and that the content belongs to `name`. Errors of `input` are passed on.
    pub fn decode(name: &SegmentName, input: impl Read) -> io::Result<Segment> {
        let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason);
        let length = name.end.checked_sub(name.start).filter(|&length| length <= STREAM_BYTES_MAX as u64);
        let length = length.ok_or_else(|| invalid("its range is too large for a segment"))?;
        let mut input = BufReader::new(decompress(input)?);
        let mut read_line = || {
            let mut line = Vec::new();
            input.by_ref().take(HEADER_BYTES_MAX).read_until(b'\n', &mut line).map(|_| line)
        };
        if read_line()? != first_line(name).as_bytes() {
            return Err(invalid("its content does not match its name"));
        }
        let header =
            serde_json::from_slice::<Header>(&read_line()?).ok().filter(|header| header.matches(name));
        let header = header.ok_or_else(|| invalid("its header is invalid"))?;
        let mut stream = Vec::with_capacity(length as usize);
        // Asking for one more byte makes the decoder reach the checksum.
        if input.take(length + 1).read_to_end(&mut stream)? as u64 != length {
            return Err(invalid("its length does not match its name"));
        }
        Ok(Segment { name: name.clone(), header, stream })
    }
}

fn first_line(name: &SegmentName) -> String {
    format!("vedette-segment {VERSION} {name}\n")
}
