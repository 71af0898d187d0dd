//! General-purpose utilities with no domain knowledge. Nothing here reads a clock or a system source of
//! randomness.

pub(crate) mod bits;
pub(crate) mod block;
pub(crate) mod buffer;
pub(crate) mod byte_text;
pub(crate) mod c_number;
pub mod calendar;
pub(crate) mod copy;
pub mod cursor;
pub(crate) mod digest;
pub(crate) mod geohash;
pub mod glob;
pub(crate) mod lzf;
pub(crate) mod markup;
pub mod number;
pub(crate) mod prefetch;
pub mod queue;
pub mod sha1;
pub(crate) mod short_double;
pub(crate) mod size_class;
pub mod split_args;
pub(crate) mod tally;
#[cfg(test)]
pub(crate) mod test_allocator;
pub(crate) mod text;
pub mod time;
pub(crate) mod version;
pub(crate) mod yield_budget;

/// An RNG that its user owns and seeds, so that core logic never uses system randomness.
pub use fastrand::Rng;
