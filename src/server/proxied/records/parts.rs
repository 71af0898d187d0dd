//! The parts of one session's replies that are not in its completion records.

use super::read_record::{PartId, PartKind, ReadRecordWriter, take_bytes};
use super::record::Header;
use super::secret::{Name, Secret};
use crate::base::stdx::time::Wall;
use std::collections::VecDeque;

/// Capacity, in parts, that a session without replies retains.
const PARTS_KEPT: usize = 32;

struct Part {
    id: PartId,
    kind: PartKind,
    content: Box<[u8]>,
}

impl Part {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.content.len()
    }
}

#[derive(Default)]
pub(super) struct Parts {
    /// Sorted by ID.
    parts: VecDeque<Part>,
    bytes: usize,
}

impl Parts {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Ignores a part that arrives again.
    pub(super) fn push(&mut self, id: PartId, kind: PartKind, content: Box<[u8]>) {
        if self.parts.back().is_none_or(|last| last.id < id) {
            let part = Part { id, kind, content };
            self.bytes += part.bytes();
            self.parts.push_back(part);
        }
    }

    /// Drops the parts that no resume can ask for, and the oldest beyond `bytes_max`.
    pub(super) fn trim(&mut self, header: Header, bytes_max: usize) {
        // After a resume, the requests behind the last write run again with new parts.
        let is_replaced =
            |part: &mut Part| part.id.attempt < header.attempt && part.id.number > header.highest;
        while let Some(part) = self.parts.pop_back_if(is_replaced) {
            self.bytes -= part.bytes();
        }
        while let Some(part) =
            self.parts.pop_front_if(|part| part.id.number <= header.confirmed || self.bytes > bytes_max)
        {
            self.bytes -= part.bytes();
        }
        if self.parts.is_empty() {
            self.parts.shrink_to(PARTS_KEPT);
        }
    }

    /// The reply of a request, if all its parts are here.
    pub(super) fn assemble(&self, secret: &Secret, attempt: u32, number: u64) -> Option<Vec<u8>> {
        let start = self.parts.partition_point(|part| part.id < PartId { attempt, number, index: 0 });
        let is_of_request = |part: &&Part| (part.id.attempt, part.id.number) == (attempt, number);
        let parts = Vec::from_iter(self.parts.range(start..).take_while(is_of_request));
        let (last, reads) = parts.split_last()?;
        if last.kind == PartKind::Reply {
            return (last.id.index == 0).then(|| last.content.to_vec());
        }
        let template = secret.decrypt_template(attempt, number, &last.content)?;
        let mut rest = template.as_slice();
        let mut reply = take_bytes(&mut rest)?.to_vec();
        for read in reads {
            reply.extend_from_slice(&read.content);
            reply.extend_from_slice(take_bytes(&mut rest)?);
        }
        rest.is_empty().then_some(reply)
    }

    /// Read records that rebuild these parts. They hold replies, because the data may have changed since the reads.
    pub(super) fn snapshot(&self, name: Name) -> impl Iterator<Item = Vec<u8>> {
        self.parts.iter().map(move |part| {
            let mut record = ReadRecordWriter::new(name, part.id.attempt, Wall(0));
            record.add_bytes(part.id, part.kind, &part.content);
            record.finish()
        })
    }
}
