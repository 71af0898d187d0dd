//! Finds transaction boundaries and the commands that matter to the archive in a replication stream. It skips keys and
//! values, so its memory does not depend on their size.

use super::command_check::CommandCheck;
use crate::archive::failed_commands::COMMANDS;
use crate::base::model::Offset;
use crate::base::model::cluster::SlotSet;
use crate::base::model::timestamp::Timestamp;
use crate::base::stdx::number::parse_i64;
use crate::data::rdb::{display_key, is_unsupported_kind};

const LINE_BYTES_MAX: usize = 32;
/// Enough for the most fragmented set of slots.
const ARGUMENT_BYTES_MAX: u64 = 128 << 10;
const ARGUMENTS_KEPT: usize = 3;
const RESTORE_PAYLOAD_INDEX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replication stream is not valid RESP near offset {0}")]
pub(crate) struct BadStream(Offset);

/// What a whole transaction, or a command outside one, does.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Effect {
    #[default]
    None,
    Write,
    Flush {
        all: bool,
        db: Option<u32>,
    },
    Timestamp(Timestamp),
    Slots(SlotSet),
    Restored,
    /// A replay would fail at the command with this name.
    Unsupported {
        name: String,
        has_flush: bool,
    },
}

impl Effect {
    fn has_flush(&self) -> bool {
        matches!(self, Effect::Flush { .. } | Effect::Unsupported { has_flush: true, .. })
    }
}

#[derive(Default)]
pub(crate) struct Scanner {
    offset: Offset,
    boundary: Offset,
    line: Vec<u8>,
    arguments_left: u64,
    /// The rest of the current argument, with its CRLF.
    bytes_left: u64,
    index: usize,
    is_kept: bool,
    /// The first arguments of the current command, each with its CRLF.
    kept: [Vec<u8>; ARGUMENTS_KEPT],
    /// The type of the value, if the current command is RESTORE.
    payload_kind: Option<u8>,
    in_transaction: bool,
    db: Option<u32>,
    effect: Effect,
    pub(super) check: Option<CommandCheck>,
}

impl Scanner {
    pub(crate) fn new(offset: Offset) -> Self {
        Scanner { offset, boundary: offset, ..Scanner::default() }
    }

    pub(crate) fn offset(&self) -> Offset {
        self.offset
    }

    /// The end of the last complete transaction.
    pub(crate) fn boundary(&self) -> Offset {
        self.boundary
    }

    /// Consumes `input` up to the next boundary, or all of it.
    pub(crate) fn scan(&mut self, input: &mut &[u8]) -> Result<Option<Effect>, BadStream> {
        while !input.is_empty() {
            if self.bytes_left == 0 {
                self.read_length(input)?;
                continue;
            }
            let count = self.bytes_left.min(input.len() as u64);
            let bytes = self.take(input, count as usize);
            if self.is_kept {
                self.kept[self.index].extend_from_slice(bytes);
            }
            if self.index == RESTORE_PAYLOAD_INDEX && self.payload_kind.is_none() {
                self.payload_kind = bytes.first().copied();
            }
            self.bytes_left -= count;
            if let Some(check) = &mut self.check {
                check.push(bytes, self.bytes_left == 0);
            }
            if self.bytes_left == 0 && self.end_argument() {
                self.boundary = self.offset;
                return Ok(Some(std::mem::take(&mut self.effect)));
            }
        }
        Ok(None)
    }

    fn take<'a>(&mut self, input: &mut &'a [u8], count: usize) -> &'a [u8] {
        let (taken, rest) = input.split_at(count);
        *input = rest;
        self.offset += count as u64;
        taken
    }

    fn read_length(&mut self, input: &mut &[u8]) -> Result<(), BadStream> {
        let bad = BadStream(self.offset);
        let end = input.iter().position(|&byte| byte == b'\n');
        let count = end.map_or(input.len(), |end| end + 1);
        if self.line.len() + count > LINE_BYTES_MAX {
            return Err(bad);
        }
        let bytes = self.take(input, count);
        self.line.extend_from_slice(bytes);
        if end.is_none() {
            return Ok(());
        }
        let [kind, digits @ .., b'\r', b'\n'] = &self.line[..] else { return Err(bad) };
        let length = parse_i64(digits).and_then(|length| u64::try_from(length).ok()).ok_or(bad)?;
        match (kind, self.arguments_left) {
            (b'*', 0) if length > 0 => {
                (self.arguments_left, self.index) = (length, 0);
                self.kept.iter_mut().for_each(Vec::clear);
                self.payload_kind = None;
            }
            (b'$', 1..) => {
                self.bytes_left = length + 2;
                self.is_kept = self.index < ARGUMENTS_KEPT && length <= ARGUMENT_BYTES_MAX;
            }
            _ => return Err(bad),
        }
        self.line.clear();
        Ok(())
    }

    /// Returns whether this is a boundary.
    fn end_argument(&mut self) -> bool {
        self.index += 1;
        self.arguments_left -= 1;
        if self.arguments_left > 0 {
            return false;
        }
        if let Some(check) = &mut self.check {
            check.end_command(self.offset);
        }
        let effect = self.classify();
        let is_flushed = effect.has_flush() || self.effect.has_flush();
        let is_decided =
            matches!(self.effect, Effect::Flush { .. } | Effect::Restored | Effect::Unsupported { .. });
        if matches!(effect, Effect::Unsupported { .. }) || (effect != Effect::None && !is_decided) {
            self.effect = effect;
        }
        if let Effect::Unsupported { has_flush, .. } = &mut self.effect {
            *has_flush = is_flushed;
        }
        !self.in_transaction
    }

    fn classify(&mut self) -> Effect {
        self.kept[0].make_ascii_lowercase();
        let [name, first, second] = self.kept.each_ref().map(|kept| &kept[..kept.len().saturating_sub(2)]);
        match name {
            b"multi" => self.in_transaction = true,
            b"exec" | b"discard" => self.in_transaction = false,
            b"select" => self.db = parse_i64(first).and_then(|db| u32::try_from(db).ok()),
            b"flushall" => return Effect::Flush { all: true, db: None },
            // Only a proxy's flush shares a transaction with a completion record. The end of a move does not.
            b"trimslots" if self.in_transaction => return Effect::Flush { all: true, db: None },
            b"flushdb" => return Effect::Flush { all: false, db: self.db },
            b"vedette" if first.eq_ignore_ascii_case(b"restored") => return Effect::Restored,
            b"ping" if !self.in_transaction => {
                return Timestamp::parse(first).map_or(Effect::None, Effect::Timestamp);
            }
            b"replconf" if !self.in_transaction && first == b"vedette-slots" => {
                return Effect::Slots(String::from_utf8_lossy(second).parse().unwrap_or_default());
            }
            b"ping" | b"replconf" | b"publish" | b"spublish" => {}
            b"restore" | b"restore-asking" if self.payload_kind.is_some_and(is_unsupported_kind) => {
                return Effect::Unsupported { name: display_key(name), has_flush: false };
            }
            _ if COMMANDS.find(name).is_none() => {
                // Only a flush writes without a key, so this is one under a name from `rename-command`.
                let is_mode = first.eq_ignore_ascii_case(b"async") || first.eq_ignore_ascii_case(b"sync");
                let has_flush = self.index == 1 + usize::from(is_mode);
                return Effect::Unsupported { name: public_name(name), has_flush };
            }
            _ => return Effect::Write,
        }
        Effect::None
    }
}

/// An unknown name may be a secret from `rename-command`, and it reaches logs and alerts. Its start is enough to identify
/// a module or a type.
fn public_name(name: &[u8]) -> String {
    const SHOWN_BYTES: usize = 5;
    match name.split_at_checked(SHOWN_BYTES) {
        Some((start, [_, ..])) => format!("{}...", display_key(start)),
        _ => display_key(name),
    }
}

#[cfg(test)]
mod tests {
    use super::public_name;

    #[test]
    fn only_the_start_of_an_unknown_command_is_shown() {
        assert_eq!(public_name(b"arset"), "arset");
        assert_eq!(public_name(b"3f9a1c77d20e4b58"), "3f9a1...");
    }
}
