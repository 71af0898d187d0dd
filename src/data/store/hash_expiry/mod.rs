//! Storage for hashes whose fields have expiry times: `triples` while small, otherwise `tables`.
//!
//! Times are absolute Unix milliseconds, and `NEVER` stands for no expiry. As with keys, a field has expired
//! once its time is in the past.

mod field;
mod min_tree;
pub(super) mod tables;
#[cfg(test)]
mod tests;
pub(super) mod triples;

use super::entry::NEVER;
use super::packed::ElementBytes;
pub(crate) use field::ExpiringField;

/// The name, value and expiry time of a field.
pub(crate) type FieldWithExpiry<'a> = (ElementBytes<'a>, ElementBytes<'a>, Option<u64>);

pub(super) fn optional(at_ms: u64) -> Option<u64> {
    (at_ms != NEVER).then_some(at_ms)
}
