//! The keyspace and its value types. Does not depend on commands or replies.
//!
//! [`bytes`] and [`seed`] are the basic types. [`table`] is the hash table used throughout, split into small
//! segments so that no insert stalls. Each value type has its own module. `entry` adds a key and expiry to a
//! value, and [`keyspace`] holds the entries. [`snapshot`] writes a point-in-time copy while the data
//! changes, and shares large collections as copy-on-write [`pieces`].

pub mod access;
pub mod bytes;
pub(crate) mod checksum;
pub mod cow;
pub(crate) mod defrag;
mod entry;
pub mod eviction;
pub mod footprint;
mod format_needs;
pub mod garbage;
pub mod hash;
mod hash_entry;
pub mod hash_expiry;
pub mod hyperloglog;
mod index;
pub mod ints;
mod key_usage;
pub mod keyspace;
pub mod limits;
pub mod list;
pub mod list_node;
pub mod listpack;
pub mod packed;
pub mod pieces;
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
pub mod stream;
pub mod string;
pub mod table;
pub mod tree;
mod unaligned;
pub mod value;
pub mod zset;

#[cfg(test)]
mod tests;

pub use bytes::SmallBytes;
pub use entry::Entry;
pub use format_needs::FormatNeeds;
pub use garbage::Lazy;
pub use hash::Hash;
pub use keyspace::{CLUSTER_LAYOUT, DATABASES, Keyspace, NoDatabase, Place};
pub use limits::Limits;
pub use list::List;
pub use packed::ElementBytes;
pub use prefetch::PlaceHint;
pub use seed::HashSeed;
pub use set::Set;
pub(crate) use shared_string::StringView;
pub use snapshot::{SliceSize, SnapshotSink};
pub use stream::Stream;
pub use stream::id::StreamId;
pub use string::Str;
pub use table::AHEAD_MAX;
pub use value::Value;
pub use zset::ZSet;
