//! The value types of a key.

use super::defrag::{Cycle, Defrag};
use super::{FormatNeeds, Hash, List, Set, Str, Stream, ZSet};

#[derive(Clone, Debug)]
pub enum Value {
    Str(Str),
    List(Box<List>),
    Hash(Hash),
    Set(Set),
    ZSet(ZSet),
    Stream(Box<Stream>),
}

impl Value {
    /// As TYPE names it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::Str(_) => "string",
            Value::List(_) => "list",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::ZSet(_) => "zset",
            Value::Stream(_) => "stream",
        }
    }

    /// As OBJECT ENCODING of Redis 7.0 names it.
    pub(crate) fn encoding(&self) -> &'static str {
        match self {
            Value::Str(string) => string.encoding(),
            Value::List(_) => "quicklist",
            Value::Hash(hash) => hash.encoding(),
            Value::Set(set) => set.encoding(),
            Value::ZSet(zset) => zset.encoding(),
            Value::Stream(_) => "stream",
        }
    }

    /// Approximate cost of freeing the value.
    pub(super) fn free_effort(&self) -> usize {
        match self {
            Value::Stream(stream) => stream.free_effort(),
            _ => self.parts(),
        }
    }

    /// The number of list or stream nodes, the number of table elements, or 1.
    pub(crate) fn parts(&self) -> usize {
        match self {
            Value::Str(_) => 1,
            Value::List(list) => list.parts(),
            Value::Hash(hash) => hash.parts(),
            Value::Set(set) => set.parts(),
            Value::ZSet(zset) => zset.parts(),
            Value::Stream(stream) => stream.nodes().len(),
        }
    }

    /// What the value holds that RDB version 10 cannot.
    #[inline]
    pub(crate) fn format_needs(&self) -> FormatNeeds {
        match self {
            Value::Hash(hash) => {
                FormatNeeds { field_expiry: hash.has_expiring_fields(), ..FormatNeeds::default() }
            }
            Value::Stream(stream) => stream.format_needs(),
            _ => FormatNeeds::default(),
        }
    }

    /// The earliest expiry time of a hash's fields.
    #[inline]
    pub(crate) fn earliest_field_expiry(&self) -> Option<u64> {
        match self {
            Value::Hash(hash) => hash.earliest_expiry(),
            _ => None,
        }
    }

    /// Whether this is an empty collection, which a key must not hold. Strings and streams may be empty.
    pub(crate) fn is_empty_collection(&self) -> bool {
        match self {
            Value::Str(_) | Value::Stream(_) => false,
            Value::List(list) => list.is_empty(),
            Value::Hash(hash) => hash.is_empty(),
            Value::Set(set) => set.is_empty(),
            Value::ZSet(zset) => zset.is_empty(),
        }
    }
}

impl Defrag for Value {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match self {
            Value::Str(string) => string.defrag(cycle),
            Value::List(list) => list.defrag(cycle),
            Value::Hash(hash) => hash.defrag(cycle),
            Value::Set(set) => set.defrag(cycle),
            Value::ZSet(zset) => zset.defrag(cycle),
            Value::Stream(stream) => stream.defrag(cycle),
        }
    }
}

const _: () = assert!(size_of::<Value>() == 16);
