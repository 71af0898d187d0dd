//! The recent messages of a group, their positions, and the tickets that allow reading them.

use crate::base::resp::proxy_messages::SubscriptionKind;
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::fmt;
use subtle::ConstantTimeEq;
use twox_hash::XxHash3_128;

pub(super) const BYTES_MAX: usize = 16 << 20;
/// An entry in a queue that is half full, and the rounding of its allocation.
const ENTRY_BYTES: usize = 2 * size_of::<Message>() + 16;

/// The place directly after a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    number: u64,
    /// Covers all messages so far. After an asynchronous failover, the same number can name another message.
    digest: u64,
}

impl Position {
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let (number, digest) = std::str::from_utf8(text).ok()?.split_once('-')?;
        let number = number.parse().ok().filter(|&number| number < u64::MAX / 2)?;
        Some(Position { number, digest: u64::from_str_radix(digest, 16).ok()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.number, self.digest)
    }
}

/// The record from which a replica numbers the messages of the stream. Has no `Debug`, because the key is secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Checkpoint {
    key: u128,
    position: Position,
}

impl Checkpoint {
    pub(super) fn first(key: u128) -> Self {
        Checkpoint { key, position: Position { number: 0, digest: 0 } }
    }

    pub(super) fn parse(record: &[u8]) -> Option<Self> {
        let fields = std::str::from_utf8(record).ok()?;
        let (key, position) = fields.split_once(':')?;
        Some(Checkpoint {
            key: u128::from_str_radix(key, 16).ok()?,
            position: Position::parse(position.as_bytes())?,
        })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        format!("{:032x}:{}", self.key, self.position).into_bytes()
    }
}

pub(super) struct Message {
    pub(super) position: Position,
    pub(super) is_sharded: bool,
    channel_len: usize,
    bytes: Box<[u8]>,
}

impl Message {
    pub(super) fn channel_and_payload(&self) -> (&[u8], &[u8]) {
        self.bytes.split_at(self.channel_len)
    }
}

pub(super) struct History {
    key: u128,
    /// The position before the oldest message that is kept.
    start: Position,
    messages: VecDeque<Message>,
    bytes: usize,
}

impl History {
    pub(super) fn new(from: Checkpoint) -> Self {
        History { key: from.key, start: from.position, messages: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn end(&self) -> Position {
        self.messages.back().map_or(self.start, |message| message.position)
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        Checkpoint { key: self.key, position: self.end() }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes that the message counts for.
    pub(super) fn append(&mut self, is_sharded: bool, channel: &[u8], payload: &[u8]) -> usize {
        let previous = self.end();
        let channel_hash = XxHash3_128::oneshot_with_seed(u64::from(is_sharded), channel) as u64;
        let content = XxHash3_128::oneshot_with_seed(channel_hash, payload);
        // Keyed, so that a position reveals nothing about the messages of other channels.
        let digest = self.keyed_hash(b'm', previous.digest, &content.to_be_bytes()) as u64;
        let position = Position { number: previous.number + 1, digest };
        let size = ENTRY_BYTES + channel.len() + payload.len();
        while self.bytes + size > BYTES_MAX {
            let Some(oldest) = self.messages.pop_front() else {
                self.start = position;
                return size;
            };
            self.bytes -= ENTRY_BYTES + oldest.bytes.len();
            self.start = oldest.position;
        }
        if self.messages.capacity() > 4 * self.messages.len() {
            self.messages.shrink_to(2 * self.messages.len());
        }
        let bytes = [channel, payload].concat().into();
        self.messages.push_back(Message { position, is_sharded, channel_len: channel.len(), bytes });
        self.bytes += size;
        size
    }

    /// The messages after `position`, or from it on if `is_inclusive`. `None` unless all of them are kept.
    pub(super) fn since(
        &self,
        position: Position,
        is_inclusive: bool,
    ) -> Option<impl Iterator<Item = &Message>> {
        let next = usize::try_from(position.number.checked_sub(self.start.number)?).ok()?;
        let known = if next == 0 { self.start } else { self.messages.get(next - 1)?.position };
        let first = next.checked_sub(usize::from(is_inclusive))?;
        (known == position).then(|| self.messages.range(first..))
    }

    pub(super) fn since_checkpoint(&self, from: Checkpoint) -> Option<impl Iterator<Item = &Message>> {
        self.since(from.position, false).filter(|_| from.key == self.key)
    }

    /// The hash of a set of subscriptions is the XOR of these, so that a change need not visit the whole set.
    pub(super) fn subscription_hash(&self, kind: SubscriptionKind, name: &[u8]) -> u128 {
        self.keyed_hash(b's', kind as u64, name)
    }

    /// Proves that its holder has these subscriptions from now on.
    pub(super) fn ticket(&self, subscriptions: u128) -> String {
        self.ticket_at(self.end().number, subscriptions)
    }

    fn ticket_at(&self, number: u64, subscriptions: u128) -> String {
        format!("{number}-{:032x}", self.keyed_hash(b't', number, &subscriptions.to_be_bytes()))
    }

    /// Whether the ticket covers the result of [`Self::since`].
    pub(super) fn allows(
        &self,
        ticket: &[u8],
        subscriptions: u128,
        position: Position,
        is_inclusive: bool,
    ) -> bool {
        let issued =
            std::str::from_utf8(ticket).ok().and_then(|text| text.split_once('-')?.0.parse::<u64>().ok());
        issued.is_some_and(|issued| {
            issued.saturating_add(u64::from(is_inclusive)) <= position.number
                && bool::from(self.ticket_at(issued, subscriptions).as_bytes().ct_eq(ticket))
        })
    }

    /// The truncation prevents length extension.
    fn keyed_hash(&self, purpose: u8, number: u64, bytes: &[u8]) -> u128 {
        let prefix = Sha256::new().chain_update(self.key.to_be_bytes()).chain_update([purpose]);
        let hash = prefix.chain_update(number.to_be_bytes()).chain_update(bytes).finalize();
        u128::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }
}
