//! Cuts the bytes of one link into segments, and decides which moments their marks cover.

use super::command_check::{CommandCheck, Findings};
use super::inventory::Start;
use super::scanner::{BadStream, Effect, Scanner};
use crate::archive::format::{Begins, BranchName, Flush, Header, Mark, Ownership, Segment, SegmentName};
use crate::base::model::cluster::SlotSet;
use crate::base::model::timestamp::Timestamp;
use crate::base::model::{Offset, ReplId};
use std::collections::VecDeque;
use std::ops::Range;

/// Two marks with writes between them enclose a gap if they are further apart.
const MARK_DISTANCE_MS_MAX: u64 = 1000;
/// Timestamps that are further apart get a mark for the last write between them.
const TIMESTAMP_DISTANCE_MS: u64 = 250;
/// A master writes a timestamp in every turn that writes later than this after the previous one.
const TIMESTAMP_PERIOD_MS: u64 = 100;
/// These limits keep a header small.
const ENTRIES_MAX: usize = 4096;
const OWNERSHIP_ENTRIES_MAX: usize = 32;

pub(super) struct Segmenter {
    is_cluster: bool,
    bytes_max: usize,
    scanner: Scanner,
    replid: ReplId,
    /// Branches ahead, the next one last.
    branches: Vec<BranchName>,
    /// The offset of the first byte of `stream`.
    start: Offset,
    stream: Vec<u8>,
    header: Header,
    begins: Option<Begins>,
    /// The last mark, which may be from an earlier link.
    previous: Option<Mark>,
    /// The offset of the last mark, or of the first byte that this link has recorded.
    marked: Offset,
    /// Runs of writes after `marked`.
    writes: VecDeque<Range<Offset>>,
    /// The time from which marks have followed without a gap.
    period_from_ms: u64,
    /// The time of the last timestamp under the current replication ID.
    timestamp_ms: Option<u64>,
    /// Timestamps of a master without a slot map, which wait until the shard's slots are known.
    without_slots: Vec<(Timestamp, Offset)>,
    has_new_mark: bool,
    is_urgent: bool,
    finished: Vec<Segment>,
    unsupported_command: Option<String>,
}

impl Segmenter {
    pub(super) fn new(start: Start, is_cluster: bool, bytes_max: usize) -> Self {
        Segmenter {
            is_cluster,
            bytes_max,
            scanner: Scanner::new(start.offset),
            replid: start.replid,
            branches: start.branches,
            start: start.offset,
            stream: Vec::new(),
            header: Header::default(),
            begins: start.begins,
            previous: start.mark,
            marked: start.offset,
            writes: VecDeque::new(),
            period_from_ms: 0,
            timestamp_ms: None,
            without_slots: Vec::new(),
            has_new_mark: false,
            is_urgent: true,
            finished: Vec::new(),
            unsupported_command: None,
        }
    }

    pub(super) fn replid(&self) -> &ReplId {
        &self.replid
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn boundary(&self) -> Offset {
        self.scanner.boundary()
    }

    /// Where the next link would begin.
    pub(super) fn resume_offset(&self) -> Offset {
        self.previous.map_or(self.boundary(), |mark| mark.offset)
    }

    /// The start of the current period, and its last mark.
    pub(super) fn period(&self) -> Option<(u64, Mark)> {
        self.header.marks.last().map(|mark| (self.period_from_ms, *mark))
    }

    pub(super) fn follows_restore(&self) -> bool {
        self.begins == Some(Begins::Restore)
    }

    /// Whether the open segment adds more than idle time.
    pub(super) fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    pub(super) fn make_urgent(&mut self) {
        self.is_urgent = true;
    }

    pub(super) fn take_unsupported_command(&mut self) -> Option<String> {
        self.unsupported_command.take()
    }

    pub(super) fn check_commands(&mut self) {
        self.scanner.check = Some(CommandCheck::default());
    }

    pub(super) fn take_findings(&mut self) -> Findings {
        self.scanner.check.as_mut().map(|check| std::mem::take(&mut check.findings)).unwrap_or_default()
    }

    pub(super) fn take_finished(&mut self) -> Vec<Segment> {
        std::mem::take(&mut self.finished)
    }

    /// Moves on to the next replication ID if its branch is reached. Returns whether it did.
    pub(super) fn enter_branch(&mut self) -> bool {
        let Some(branch) = self.branches.pop_if(|branch| branch.offset <= self.scanner.offset()) else {
            return false;
        };
        // A successor that has restarted or lagged cannot date the last writes of the old master.
        if let Some(time_ms) = self.timestamp_ms.take().filter(|_| !self.writes.is_empty()) {
            self.add_mark(Mark { time_ms: time_ms + TIMESTAMP_PERIOD_MS, offset: self.boundary() });
        }
        self.cut_at(self.scanner.offset());
        self.replid = branch.replid;
        true
    }

    /// Consumes `input`, but not beyond the next branch.
    pub(super) fn feed(&mut self, input: &mut &[u8], now_ms: u64) -> Result<(), BadStream> {
        let limit = self.branches.last().map_or(Offset::MAX, |branch| branch.offset) - self.scanner.offset();
        let (mut bytes, rest) = input.split_at(limit.min(input.len().min(self.bytes_max) as u64) as usize);
        *input = rest;
        self.stream.extend_from_slice(bytes);
        while !bytes.is_empty() {
            let offset = self.boundary();
            if let Some(effect) = self.scanner.scan(&mut bytes)? {
                self.apply(effect, offset, now_ms);
                self.limit_header();
            }
        }
        if self.stream.len() >= self.bytes_max {
            self.cut();
        }
        if self.stream.len() >= self.bytes_max {
            self.cut_at(self.scanner.offset());
        }
        Ok(())
    }

    fn limit_header(&mut self) {
        let Header { marks, flushes, ownership, .. } = &self.header;
        if marks.len() + flushes.len() >= ENTRIES_MAX || ownership.len() >= OWNERSHIP_ENTRIES_MAX {
            self.cut();
        }
    }

    fn apply(&mut self, effect: Effect, offset: Offset, now_ms: u64) {
        let time_ms = self.previous.map_or(now_ms, |mark| mark.time_ms);
        match effect {
            Effect::None => {}
            Effect::Write => self.add_write(offset),
            Effect::Flush { all, db } => {
                self.header.flushes.push(Flush { time_ms, offset, all, db });
                self.add_write(offset);
            }
            Effect::Timestamp(timestamp) => self.add_timestamp(timestamp, offset),
            Effect::Slots(slots) => {
                if let Some(last) = self.header.ownership.last() {
                    self.set_ownership(offset, last.layout, slots);
                }
            }
            Effect::Restored => self.skip_transaction(offset, Begins::Restore),
            Effect::Unsupported { name, has_flush } => {
                self.header.flushes.extend(has_flush.then_some(Flush {
                    time_ms,
                    offset,
                    all: false,
                    db: None,
                }));
                self.unsupported_command = Some(name);
                self.skip_transaction(offset, Begins::Unsupported);
            }
        }
    }

    fn add_write(&mut self, offset: Offset) {
        let (end, is_full) = (self.boundary(), self.writes.len() >= ENTRIES_MAX);
        match self.writes.back_mut() {
            Some(last) if last.end == offset || is_full => last.end = end,
            _ => self.writes.push_back(offset..end),
        }
        self.is_urgent = true;
    }

    fn has_write_before(&self, offset: Offset) -> bool {
        offset > self.marked && self.writes.front().is_some_and(|run| run.start < offset)
    }

    /// Leaves out the transaction at `offset`, so that no replay can cross it.
    fn skip_transaction(&mut self, offset: Offset, reason: Begins) {
        if self.begins == Some(Begins::Unsupported) {
            // Extending the previous hole keeps frequent unsupported writes from costing an object each.
            self.header.flushes.clear();
            self.has_new_mark = false;
        } else {
            self.finish_segment(offset.max(self.start), offset);
        }
        let end = self.boundary();
        self.stream.drain(..(end - self.start) as usize);
        (self.start, self.marked, self.previous) = (end, end, None);
        self.header.marks.clear();
        self.writes.clear();
        self.timestamp_ms = None;
        (self.begins, self.is_urgent) = (Some(reason), true);
    }

    fn set_ownership(&mut self, offset: Offset, layout: u64, slots: SlotSet) {
        if self.header.ownership.last().is_none_or(|last| last.layout != layout || last.slots != slots) {
            self.header.ownership.push(Ownership { offset, layout, slots });
            self.is_urgent = true;
        }
    }

    /// The mark precedes the timestamp, so a link that resumes there learns the shard's slots at once.
    fn add_timestamp(&mut self, timestamp: Timestamp, offset: Offset) {
        if self.is_cluster && self.header.ownership.is_empty() && timestamp.ownership.is_none() {
            self.without_slots.truncate(ENTRIES_MAX);
            return self.without_slots.push((timestamp, offset));
        }
        // A master without a map imports nothing, so it already had the keys of these slots.
        for (earlier, offset) in std::mem::take(&mut self.without_slots) {
            self.add_timestamp(Timestamp { ownership: timestamp.ownership.clone(), ..earlier }, offset);
        }
        self.timestamp_ms = Some(timestamp.time_ms);
        let Timestamp { time_ms, unchanged_since_ms, turn_bytes, ownership } = timestamp;
        let turn_start = offset.saturating_sub(turn_bytes).max(self.marked).min(offset);
        let has_write = self.has_write_before(turn_start);
        if let Some((layout, slots)) = ownership {
            let from = match (self.header.ownership.is_empty(), has_write) {
                (false, _) => offset,
                // A shard has all keys of a slot before the turn in which it becomes the owner.
                (true, true) => turn_start,
                (true, false) => self.marked.min(offset),
            };
            self.set_ownership(from, layout, slots);
        }
        let distant = self.previous.filter(|previous| time_ms > previous.time_ms + TIMESTAMP_DISTANCE_MS);
        if let Some(previous) = distant.filter(|_| has_write) {
            let time_ms = unchanged_since_ms.clamp(previous.time_ms, time_ms);
            self.push_mark(Mark { time_ms, offset: turn_start }, turn_start);
        }
        self.push_mark(Mark { time_ms, offset }, turn_start);
    }

    /// Adds a mark whose bytes have arrived.
    pub(super) fn add_mark(&mut self, mark: Mark) {
        self.push_mark(mark, mark.offset);
        self.limit_header();
    }

    /// Writes from `dated_from` on are known to have happened at the mark's time.
    fn push_mark(&mut self, mut mark: Mark, dated_from: Offset) {
        // The time of a branch is an upper bound, which the first timestamp after a quick switchover may precede.
        let previous_ms = self.previous.map_or(0, |previous| previous.time_ms);
        if previous_ms.saturating_sub(mark.time_ms) <= TIMESTAMP_PERIOD_MS {
            mark.time_ms = mark.time_ms.max(previous_ms);
        }
        let has_slots = |mark: &Mark| !self.is_cluster || self.header.ownership_at(mark.offset).is_some();
        if mark.offset < self.marked || !has_slots(&mark) {
            return;
        }
        let continued = self.previous.filter(has_slots).filter(|previous| {
            let distance = mark.time_ms.checked_sub(previous.time_ms);
            distance.is_some_and(|ms| ms <= MARK_DISTANCE_MS_MAX || !self.has_write_before(dated_from))
        });
        // A clock that is further behind needs a new segment, but leaves no moment out.
        let overlaps = mark.time_ms < previous_ms && !self.header.marks.is_empty();
        if continued.is_none() && !self.header.marks.is_empty() {
            self.cut();
            self.header.marks.clear();
        }
        if self.header.marks.is_empty() {
            self.header.marks.extend(continued);
            let from_ms = continued.unwrap_or(mark).time_ms;
            self.period_from_ms = if overlaps { self.period_from_ms.min(from_ms) } else { from_ms };
            self.is_urgent = true;
        }
        self.header.marks.push(mark);
        (self.previous, self.marked, self.has_new_mark) = (Some(mark), mark.offset, true);
        self.writes.retain(|run| run.end > mark.offset);
    }

    /// Ends the open segment after its last complete transaction, if it holds anything new.
    pub(super) fn cut(&mut self) {
        self.cut_at(self.boundary().max(self.start));
    }

    fn cut_at(&mut self, end: Offset) {
        self.finish_segment(end, self.boundary());
    }

    fn finish_segment(&mut self, end: Offset, complete: Offset) {
        if end == self.start && !self.has_new_mark && self.header.flushes.is_empty() {
            return;
        }
        let resume = self.previous.map_or(complete, |mark| mark.offset);
        let header = Header { complete, ..std::mem::take(&mut self.header) };
        // Repeating the last mark makes the periods of consecutive segments touch.
        self.header.marks.extend(header.marks.last());
        let current = header.ownership.iter().rposition(|ownership| ownership.offset <= resume);
        self.header.ownership = header.ownership[current.unwrap_or(0)..].to_vec();
        let name = SegmentName {
            replid: self.replid.clone(),
            start: self.start,
            end,
            resume,
            from_ms: header.marks.first().map_or(0, |mark| mark.time_ms),
            to_ms: header.marks.last().map_or(0, |mark| mark.time_ms),
            has_flush: !header.flushes.is_empty(),
            has_slots: header.ownership.iter().any(|ownership| !ownership.slots.is_empty()),
            begins: self.begins.take(),
        };
        let rest = self.stream.split_off((end - self.start) as usize);
        self.finished.push(Segment { name, header, stream: std::mem::replace(&mut self.stream, rest) });
        (self.start, self.has_new_mark) = (end, false);
        self.is_urgent = !self.writes.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_timestamp_of_a_successor_leaves_no_gap() {
        let timestamp = |ms: u64| {
            let text = format!("vedette-time:{ms}:{ms}:0");
            format!("*2\r\n$4\r\nPING\r\n${}\r\n{text}\r\n", text.len())
        };
        for successor_ms in [5091, 4600] {
            let before = timestamp(4000) + &timestamp(5000) + "*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n";
            let [old, new] = ["old", "new"].map(|id| ReplId::parse(id).unwrap());
            let branches =
                vec![BranchName { replid: new, parent: old.clone(), offset: before.len() as Offset }];
            let start = Start { replid: old, offset: 0, mark: None, begins: None, branches };
            let mut segmenter = Segmenter::new(start, false, 1 << 20);
            segmenter.feed(&mut before.as_bytes(), 6000).unwrap();
            assert!(segmenter.enter_branch());
            segmenter.feed(&mut (timestamp(successor_ms) + &timestamp(5200)).as_bytes(), 6000).unwrap();
            assert_eq!(segmenter.period().map(|(from_ms, last)| (from_ms, last.time_ms)), Some((4000, 5200)));
        }
    }
}
