//! The ACL attributes of a command row: categories, key access and channels.

/// A bit set, in the order of [`CATEGORIES`].
pub(crate) type Categories = u32;

pub(crate) const KEYSPACE: Categories = 1;
pub(crate) const READ: Categories = 1 << 1;
pub(crate) const WRITE: Categories = 1 << 2;
pub(crate) const SET: Categories = 1 << 3;
pub(crate) const SORTEDSET: Categories = 1 << 4;
pub(crate) const LIST: Categories = 1 << 5;
pub(crate) const HASH: Categories = 1 << 6;
pub(crate) const STRING: Categories = 1 << 7;
pub(crate) const BITMAP: Categories = 1 << 8;
pub(crate) const HYPERLOGLOG: Categories = 1 << 9;
pub(crate) const GEO: Categories = 1 << 10;
pub(crate) const STREAM: Categories = 1 << 11;
pub(crate) const PUBSUB: Categories = 1 << 12;
pub(crate) const ADMIN: Categories = 1 << 13;
pub(crate) const FAST: Categories = 1 << 14;
pub(crate) const SLOW: Categories = 1 << 15;
pub(crate) const BLOCKING: Categories = 1 << 16;
pub(crate) const DANGEROUS: Categories = 1 << 17;
pub(crate) const CONNECTION: Categories = 1 << 18;
pub(crate) const TRANSACTION: Categories = 1 << 19;
pub(crate) const SCRIPTING: Categories = 1 << 20;

/// Category names without `@`, in the order in which Redis lists them.
pub(crate) const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// The names of the categories in a set.
pub(crate) fn names(categories: Categories) -> impl Iterator<Item = &'static str> + Clone {
    CATEGORIES.iter().enumerate().filter(move |(bit, _)| categories & (1 << bit) != 0).map(|(_, name)| *name)
}

/// The access that a command needs to a key.
pub(crate) type Access = u8;
pub(crate) const R: Access = 1;
pub(crate) const W: Access = 2;
pub(crate) const RW: Access = R | W;

/// The arguments of a command that name pub/sub channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channels {
    None,
    First,
    All,
    /// Every argument is a channel pattern.
    Patterns,
}
