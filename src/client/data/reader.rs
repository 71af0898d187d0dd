//! Computes digests of a server's keys from what ordinary read commands return.
//!
//! DEBUG DIGEST is usually disabled and blocks the server. DUMP blocks it for a large value, and would check
//! Vedette's RDB reader against itself. Values are therefore read in pages, many keys in one pipeline.

use super::connection::{Connection, RequestError};
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::number::read_f64;
use crate::data::store::checksum::normalize_string;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

const STRING_PAGE_BYTES: usize = 64 * 1024;
const PAGE_ELEMENTS: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    Key { db: u32, key: Vec<u8> },
    Functions,
}

/// The commands that the older of the two servers has.
#[derive(Clone, Copy)]
pub(crate) struct Features {
    expiry_times: bool,
    field_expiry: bool,
    functions: bool,
}

impl Features {
    pub(crate) fn of(server: &mut Connection) -> Result<Self, RequestError> {
        Ok(Features {
            expiry_times: server.has_command("pexpiretime")?,
            field_expiry: server.has_command("hpexpiretime")?,
            functions: server.has_command("function")?,
        })
    }

    pub(crate) fn common(self, other: Self) -> Self {
        Features {
            expiry_times: self.expiry_times && other.expiry_times,
            field_expiry: self.field_expiry && other.field_expiry,
            functions: self.functions && other.functions,
        }
    }
}

pub(crate) struct Reader {
    connection: Connection,
    features: Features,
    has_seen_module_value: bool,
}

impl Reader {
    pub(crate) fn new(connection: Connection, features: Features) -> Self {
        Reader { connection, features, has_seen_module_value: false }
    }

    /// Whether a key had a type that cannot be read, so that its digest leaves out the value.
    pub(crate) fn has_seen_module_value(&self) -> bool {
        self.has_seen_module_value
    }

    pub(crate) fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// One digest for each item. `None` if a key changed its type or lost a group while it was being read.
    pub(crate) fn digests(&mut self, items: &[Item]) -> Result<Vec<Option<u64>>, RequestError> {
        let mut digests = Vec::new();
        let same_db = |a: &Item, b: &Item| matches!((a, b), (Item::Key { db: a, .. }, Item::Key { db: b, .. }) if a == b);
        for run in items.chunk_by(same_db) {
            match &run[0] {
                Item::Key { db, .. } => digests.extend(self.key_digests(*db, run)?),
                Item::Functions => digests.push(Some(self.functions_digest()?)),
            }
        }
        Ok(digests)
    }

    fn functions_digest(&mut self) -> Result<u64, RequestError> {
        let reply = match self.features.functions {
            true => self.connection.call(&["FUNCTION", "LIST", "WITHCODE"])?,
            false => Reply::Null,
        };
        let mut codes: Vec<_> =
            elements(&reply).iter().map(|library| field(library, "library_code")).collect();
        codes.sort_unstable();
        Ok(hash_of(codes))
    }

    fn key_digests(&mut self, db: u32, items: &[Item]) -> Result<Vec<Option<u64>>, RequestError> {
        self.connection.call(&["SELECT", &db.to_string()])?;
        let keys = items.iter().filter_map(|item| match item {
            Item::Key { key, .. } => Some(KeyReading::new(key, self.features)),
            _ => None,
        });
        let mut readings: Vec<KeyReading<'_>> = keys.collect();
        loop {
            let next = readings.iter().enumerate().filter_map(|(at, reading)| Some((at, reading.command()?)));
            let (open, commands): (Vec<usize>, Vec<_>) = next.unzip();
            if open.is_empty() {
                self.has_seen_module_value |= readings.iter().any(|it| matches!(it.step, Step::ModuleValue));
                return Ok(readings.iter().map(KeyReading::digest).collect());
            }
            let mut refusal = None;
            self.connection.pipeline(&commands, |index, reply| match reply.error() {
                Some(error)
                    if matches!(RedisError::of(error), RedisError::WrongType | RedisError::NoSuchKey) =>
                {
                    readings[open[index]].step = Step::Changed;
                }
                Some(error) => refusal = Some((index, error.to_owned())),
                None => readings[open[index]].take(&reply),
            })?;
            if let Some((index, error)) = refusal {
                let name = String::from_utf8_lossy(&commands[index][0]);
                return Err(self.connection.refusal(&[&name], &error));
            }
        }
    }
}

/// The next thing to read of a key.
enum Step {
    Expiry,
    Type,
    String {
        from: usize,
    },
    List {
        from: usize,
    },
    Set {
        cursor: Vec<u8>,
    },
    SortedSet {
        cursor: Vec<u8>,
    },
    Hash {
        cursor: Vec<u8>,
    },
    FieldExpiry {
        cursor: Vec<u8>,
        fields: Vec<Vec<u8>>,
    },
    /// `from` is inclusive, because Redis before 6.2 has no exclusive ranges.
    Stream {
        from: Vec<u8>,
    },
    Groups,
    Done,
    ModuleValue,
    Changed,
}

struct KeyReading<'a> {
    key: &'a [u8],
    features: Features,
    step: Step,
    ordered: DefaultHasher,
    /// A set, because a scan may return an element more than once.
    unordered: HashSet<u64>,
}

impl<'a> KeyReading<'a> {
    fn new(key: &'a [u8], features: Features) -> Self {
        KeyReading {
            key,
            features,
            step: Step::Expiry,
            ordered: DefaultHasher::new(),
            unordered: HashSet::new(),
        }
    }

    fn digest(&self) -> Option<u64> {
        let sum =
            self.unordered.iter().fold(self.ordered.finish(), |sum, element| sum.wrapping_add(*element));
        matches!(self.step, Step::Done | Step::ModuleValue).then_some(sum)
    }

    fn command(&self) -> Option<Vec<Vec<u8>>> {
        let text = |value: &dyn ToString| value.to_string().into_bytes();
        let paged = |first: Vec<Vec<u8>>| [first, vec![text(&"COUNT"), text(&PAGE_ELEMENTS)]].concat();
        let (name, args) = match &self.step {
            Step::Expiry => (if self.features.expiry_times { "PEXPIRETIME" } else { "PTTL" }, Vec::new()),
            Step::Type => ("TYPE", Vec::new()),
            Step::String { from } => ("GETRANGE", vec![text(from), text(&(from + STRING_PAGE_BYTES - 1))]),
            Step::List { from } => ("LRANGE", vec![text(from), text(&(from + PAGE_ELEMENTS - 1))]),
            Step::Set { cursor } => ("SSCAN", paged(vec![cursor.clone()])),
            Step::SortedSet { cursor } => ("ZSCAN", paged(vec![cursor.clone()])),
            Step::Hash { cursor } => ("HSCAN", paged(vec![cursor.clone()])),
            Step::FieldExpiry { fields, .. } => {
                ("HPEXPIRETIME", [&[text(&"FIELDS"), text(&fields.len())], fields.as_slice()].concat())
            }
            Step::Stream { from } => ("XRANGE", paged(vec![from.clone(), text(&"+")])),
            Step::Groups => return Some(vec![text(&"XINFO"), text(&"GROUPS"), self.key.to_vec()]),
            Step::Done | Step::ModuleValue | Step::Changed => return None,
        };
        Some([vec![text(&name), self.key.to_vec()], args].concat())
    }

    fn take(&mut self, reply: &Reply) {
        let items = elements(reply);
        self.step = match std::mem::replace(&mut self.step, Step::Done) {
            Step::Expiry => {
                let time = reply.as_integer().unwrap_or_default();
                // The time left differs between two readings, so only its presence counts.
                (if self.features.expiry_times { time } else { time.min(0) }).hash(&mut self.ordered);
                Step::Type
            }
            Step::Type => {
                bytes(reply).hash(&mut self.ordered);
                first_step(bytes(reply))
            }
            Step::String { from } => {
                let page = if from == 0 { normalize_string(bytes(reply)) } else { bytes(reply).into() };
                page.hash(&mut self.ordered);
                let is_full = bytes(reply).len() == STRING_PAGE_BYTES;
                if is_full { Step::String { from: from + STRING_PAGE_BYTES } } else { Step::Done }
            }
            Step::List { from } => {
                hash_reply(reply, &mut self.ordered);
                if items.len() == PAGE_ELEMENTS {
                    Step::List { from: from + PAGE_ELEMENTS }
                } else {
                    Step::Done
                }
            }
            Step::Set { .. } => {
                let (cursor, members) = page(items);
                self.unordered.extend(members.iter().map(|member| hash_of(bytes(member))));
                unless_last(cursor, |cursor| Step::Set { cursor })
            }
            Step::SortedSet { .. } => {
                let (cursor, pairs) = page(items);
                // Versions format the same score differently, and some drop the sign of zero.
                let score = |text: &Reply| read_f64(bytes(text)).map(|score| (score + 0.0).to_bits());
                let pairs =
                    pairs.as_chunks::<2>().0.iter().map(|pair| hash_of((bytes(&pair[0]), score(&pair[1]))));
                self.unordered.extend(pairs);
                unless_last(cursor, |cursor| Step::SortedSet { cursor })
            }
            Step::Hash { .. } => {
                let (cursor, pairs) = page(items);
                self.unordered.extend(
                    pairs.as_chunks::<2>().0.iter().map(|pair| hash_of((bytes(&pair[0]), bytes(&pair[1])))),
                );
                if self.features.field_expiry && !pairs.is_empty() {
                    let fields = pairs.iter().step_by(2).map(|name| bytes(name).to_vec()).collect();
                    Step::FieldExpiry { cursor, fields }
                } else {
                    unless_last(cursor, |cursor| Step::Hash { cursor })
                }
            }
            Step::FieldExpiry { cursor, fields } => {
                let times = fields.iter().zip(items).map(|(name, time)| hash_of((time.as_integer(), name)));
                self.unordered.extend(times);
                unless_last(cursor, |cursor| Step::Hash { cursor })
            }
            Step::Stream { .. } => {
                hash_reply(reply, &mut self.ordered);
                match items.get(PAGE_ELEMENTS - 1).and_then(|entry| elements(entry).first()) {
                    Some(id) => Step::Stream { from: bytes(id).to_vec() },
                    None => Step::Groups,
                }
            }
            Step::Groups => {
                // Consumers without pending entries are left out, because stock masters do not replicate all.
                let state = |group| ["name", "last-delivered-id", "pending"].map(|name| field(group, name));
                self.unordered.extend(items.iter().map(state).map(hash_of));
                Step::Done
            }
            ended @ (Step::Done | Step::ModuleValue | Step::Changed) => ended,
        };
    }
}

fn first_step(type_name: &[u8]) -> Step {
    let cursor = b"0".to_vec();
    match type_name {
        b"string" => Step::String { from: 0 },
        b"list" => Step::List { from: 0 },
        b"set" => Step::Set { cursor },
        b"zset" => Step::SortedSet { cursor },
        b"hash" => Step::Hash { cursor },
        b"stream" => Step::Stream { from: b"-".to_vec() },
        b"none" => Step::Done,
        _ => Step::ModuleValue,
    }
}

/// The cursor and the elements of a scan reply.
fn page(reply: &[Reply]) -> (Vec<u8>, &[Reply]) {
    match reply {
        [cursor, items] => (bytes(cursor).to_vec(), elements(items)),
        _ => (b"0".to_vec(), &[]),
    }
}

fn unless_last(cursor: Vec<u8>, next: fn(Vec<u8>) -> Step) -> Step {
    if cursor == b"0" { Step::Done } else { next(cursor) }
}

fn bytes(reply: &Reply) -> &[u8] {
    reply.as_bytes().unwrap_or_default()
}

/// The digest of one value of a RESP2 map.
fn field(map: &Reply, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let pairs = elements(map).as_chunks::<2>().0.iter().filter(|pair| bytes(&pair[0]) == name.as_bytes());
    pairs.for_each(|pair| hash_reply(&pair[1], &mut hasher));
    hasher.finish()
}

fn hash_reply(reply: &Reply, hasher: &mut DefaultHasher) {
    match reply {
        Reply::Integer(value) => value.hash(hasher),
        Reply::Array(items) => {
            items.len().hash(hasher);
            items.iter().for_each(|item| hash_reply(item, hasher));
        }
        other => bytes(other).hash(hasher),
    }
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn elements(reply: &Reply) -> &[Reply] {
    reply.as_array().unwrap_or_default()
}
