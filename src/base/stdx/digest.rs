//! Short digests, for comparing values without keeping or revealing them.

use sha2::{Digest, Sha256};
use std::hash::{BuildHasher, Hash};

/// Only for use within one process.
pub(crate) fn digest(value: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}

/// The same in every process and release. 32 bits detect a change of a token, and have too many preimages to reveal it.
pub(crate) fn portable_digest(text: &str) -> u32 {
    Sha256::digest(text.as_bytes()).iter().take(4).fold(0, |digest, byte| digest << 8 | u32::from(*byte))
}
