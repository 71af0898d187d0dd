//! A short digest, for comparing values within one process without keeping them.

use std::hash::{BuildHasher, Hash};

pub(crate) fn digest(value: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}
