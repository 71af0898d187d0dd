//! The connection that currently has a session: numbers its replies, and buffers them until they are confirmed or
//! recorded.

use super::read_record::PartId;
use super::record::{Header, Record, Reply, State};
use super::secret::{Name, Secret};

/// Capacity that an empty buffer retains.
const IDLE_BYTES_MAX: usize = 512;

/// Where the reply of the running request is kept until the proxy confirms it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    /// In the buffer, if it belongs to a write or is short.
    Default,
    /// In the buffer, because a script that follows may run without waiting.
    Script,
    /// In the parts of a read record.
    Parts,
}

pub(super) struct Link {
    secret: Secret,
    attempt: u32,
    confirmed: u64,
    /// The replies after number `before_buffer`, up to number `last`.
    buffer: Vec<u8>,
    before_buffer: u64,
    last: u64,
    /// The last request whose effects lack a record: its number, and the end of its reply in the buffer.
    unrecorded: Option<(u64, usize)>,
    /// How many bytes of read replies may be recorded with one write. `None` if writes must not wait.
    read_bytes_max: Option<usize>,
    /// Of the buffered replies since the last write.
    read_bytes: usize,
    /// The next write waits until the proxy has confirmed this number.
    awaited: u64,
    /// The part of `awaited` that no record could make up for, so that scripts that have only read wait too.
    required: u64,
    pub(super) storage: Storage,
    last_write_command: &'static str,
    /// Of the session's unconfirmed replies in the table.
    pub(super) recorded_bytes: usize,
    /// The reply of the blocked request already has its number and its record.
    pub(super) is_deferred_reply_recorded: bool,
}

impl Link {
    pub(super) fn new(secret: Secret, header: Header, read_bytes_max: Option<usize>) -> Self {
        let last = header.highest.max(header.confirmed);
        Link {
            secret,
            attempt: header.attempt,
            confirmed: header.confirmed,
            buffer: Vec::new(),
            before_buffer: last,
            last,
            unrecorded: None,
            read_bytes_max,
            read_bytes: 0,
            // Replayed replies may already fill the window.
            awaited: last,
            required: last,
            storage: Storage::Default,
            last_write_command: "",
            recorded_bytes: 0,
            is_deferred_reply_recorded: false,
        }
    }

    pub(super) fn name(&self) -> Name {
        self.secret.name
    }

    pub(super) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// A part of the running request's reply.
    pub(super) fn next_part(&self, index: u64) -> PartId {
        PartId { attempt: self.attempt, number: self.last + 1, index }
    }

    pub(super) fn encrypt_template(&self, template: &[u8]) -> Option<Vec<u8>> {
        self.secret.encrypt_template(self.attempt, self.last + 1, template)
    }

    /// Whether writes can wait for the proxy's confirmation.
    pub(super) fn can_delay(&self) -> bool {
        self.read_bytes_max.is_some()
    }

    /// Whether the next completion record may hold a further read reply of this size.
    pub(super) fn has_room_for_read(&self, bytes: usize) -> bool {
        self.read_bytes_max.is_none_or(|bytes_max| self.read_bytes + bytes < bytes_max)
    }

    /// No record can give a successor this reply, so the proxy must have it before the next write.
    pub(super) fn require_confirmation(&mut self, number: u64) {
        self.required = self.required.max(number.min(self.last));
        self.awaited = self.awaited.max(self.required);
    }

    #[inline]
    pub(super) fn admit_write(
        &mut self,
        command: &'static str,
        has_only_read: bool,
        window_bytes: usize,
    ) -> bool {
        let is_full = self.recorded_bytes + self.buffer.len() > window_bytes;
        let awaited = match (is_full, has_only_read) {
            (true, _) => self.last,
            (false, true) => self.required,
            (false, false) => self.awaited,
        };
        let is_admitted = self.confirmed >= awaited || self.read_bytes_max.is_none();
        if is_admitted {
            (self.read_bytes, self.last_write_command) = (0, command);
        }
        is_admitted
    }

    /// Whether the last write removes the data that it returns.
    pub(super) fn is_popping(&self) -> bool {
        self.last_write_command.contains("pop") || self.last_write_command.ends_with("getdel")
    }

    /// Beyond `bytes_max`, the oldest replies are dropped: the proxy is most likely to have those.
    pub(super) fn push(&mut self, mut reply: Reply<'_>, bytes_max: usize) {
        let storage = std::mem::replace(&mut self.storage, Storage::Default);
        if storage == Storage::Parts {
            reply.frame = &[];
        } else if let Some(read_bytes_max) = self.read_bytes_max
            && !reply.had_effects
            && reply.frame != b"+QUEUED\r\n"
        {
            self.read_bytes += reply.frame.len() + 1;
            if self.read_bytes > read_bytes_max || reply.frame.is_empty() {
                (self.awaited, self.read_bytes) = (self.last + 1, 0);
                if storage != Storage::Script || reply.frame.is_empty() {
                    (self.required, reply.frame) = (self.awaited, &[]);
                }
            }
        }
        if self.buffer.len() + reply.frame.len() > bytes_max {
            // Dropping half keeps the cost of moving the rest linear.
            self.drop_oldest_while(|_, bytes| bytes > bytes_max / 2);
        }
        reply.append_to(&mut self.buffer);
        self.last += 1;
        if reply.had_effects {
            self.unrecorded = Some((self.last, self.buffer.len()));
        }
    }

    /// Returns the highest confirmed number.
    pub(super) fn confirm(&mut self, number: u64) -> u64 {
        self.confirmed = self.confirmed.max(number.min(self.last));
        self.drop_oldest_while(|oldest, _| oldest <= number);
        self.read_bytes = self.read_bytes.min(self.buffer.len());
        self.confirmed
    }

    /// The record for the effects since the last one, if there were any.
    pub(super) fn take_record(&mut self) -> Option<Record<'static>> {
        let (highest, end) = self.unrecorded.take()?;
        let replies = self.secret.encrypt(self.attempt, highest, &self.buffer[..end]).unwrap_or_default();
        self.before_buffer = self.before_buffer.max(highest);
        self.recorded_bytes += replies.len();
        self.drop_bytes(end);
        let header = Header { state: State::Open, attempt: self.attempt, highest, confirmed: self.confirmed };
        Some(Record { name: self.name(), header, replies: replies.into() })
    }

    /// `should_drop` gets the number of the oldest reply and the size of the buffer.
    fn drop_oldest_while(&mut self, should_drop: impl Fn(u64, usize) -> bool) {
        let mut rest = self.buffer.as_slice();
        while should_drop(self.before_buffer + 1, rest.len()) && Reply::take_from(&mut rest).is_some() {
            self.before_buffer += 1;
        }
        self.drop_bytes(self.buffer.len() - rest.len());
    }

    fn drop_bytes(&mut self, count: usize) {
        self.buffer.drain(..count);
        self.buffer.shrink_to(IDLE_BYTES_MAX.max(2 * self.buffer.len()));
        if let Some((_, end)) = &mut self.unrecorded {
            *end = end.saturating_sub(count);
        }
    }
}
