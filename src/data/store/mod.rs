//! The keyspace and its value types. Does not depend on commands or replies.
//!
//! [`bytes`] and [`seed`] are the basic types. [`table`] is the hash table used throughout, split into small
//! segments so that no insert stalls. Each value type has its own module. `entry` adds a key and expiry to a
//! value, and [`keyspace`] holds the entries. [`snapshot`] writes a point-in-time copy while the data
//! changes, and shares large collections as copy-on-write [`pieces`].

pub(crate) mod access;
pub mod bytes;
pub(crate) mod checksum;
pub(crate) mod cow;
pub(crate) mod defrag;
mod entry;
pub(crate) mod eviction;
pub(crate) mod footprint;
mod format_needs;
pub(crate) mod garbage;
pub mod hash;
mod hash_entry;
pub(crate) mod hash_expiry;
pub(crate) mod hyperloglog;
mod index;
pub(crate) mod ints;
mod key_usage;
pub mod keyspace;
pub(crate) mod limits;
pub mod list;
pub(crate) mod list_node;
pub(crate) mod listpack;
pub(crate) mod packed;
pub(crate) mod pieces;
mod prefetch;
mod rows;
mod saved_expiry;
mod score_table;
pub mod seed;
pub mod set;
mod set_table;
mod shared_string;
pub mod snapshot;
pub(crate) mod sorted_map;
pub(crate) mod stream;
pub mod string;
pub(crate) mod table;
pub(crate) mod tree;
mod unaligned;
pub mod value;
pub(crate) mod zset;

#[cfg(test)]
mod tests;

pub(crate) use bytes::SmallBytes;
pub use entry::Entry;
pub(crate) use format_needs::FormatNeeds;
pub(crate) use garbage::Lazy;
pub use hash::Hash;
pub use keyspace::Keyspace;
pub(crate) use keyspace::{DATABASES, NoDatabase, Place};
pub use limits::Limits;
pub use list::List;
pub(crate) use packed::ElementBytes;
pub(crate) use prefetch::PlaceHint;
pub use seed::HashSeed;
pub use set::Set;
pub(crate) use shared_string::{ADOPTED_REQUEST_BYTES, StringView};
pub(crate) use snapshot::{SliceSize, SnapshotSink};
pub(crate) use stream::Stream;
pub(crate) use stream::id::StreamId;
pub use string::Str;
pub(crate) use table::AHEAD_MAX;
pub use value::Value;
pub use zset::ZSet;
