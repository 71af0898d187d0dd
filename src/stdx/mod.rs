//! What std could have had. Knows no domain word, reads no clock, throws no dice.

pub mod bits;
pub mod c_number;
pub mod calendar;
pub mod cursor;
pub mod geohash;
pub mod glob;
pub mod markup;
pub mod number;
pub mod prefetch;
pub mod queue;
pub mod sha1;
pub mod tally;
pub(crate) mod text;
pub mod time;
pub(crate) mod version;
pub mod words;

/// Chance that is owned and seeded by whoever needs it; cores never ask the machine for any.
pub use fastrand::Rng;
