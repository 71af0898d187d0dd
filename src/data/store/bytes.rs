//! Byte strings that store short values inline. Used for keys, fields, members and list items: most are
//! short, and inline data avoids a second cache miss.

use super::defrag::{Block, Cycle, Defrag};
use crate::base::stdx::size_class::block_bytes;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use triomphe::Arc;

pub(super) const INLINE_BYTES_MAX: usize = 22;
const REFERENCE_COUNT_BYTES: usize = size_of::<usize>();
/// Copying a shorter element is about as fast as counting references to it.
pub(super) const SHARED_ELEMENT_BYTES_MIN: usize = 128;

/// An immutable byte string of size 24 that stores up to 22 bytes inline.
pub struct SmallBytes(Repr);

#[derive(Clone)]
enum Repr {
    Inline { len: u8, data: [u8; INLINE_BYTES_MAX] },
    Heap(Box<[u8]>),
    Shared(Arc<[u8]>),
}

/// A clone has its own memory. Keys that shared elements would need more memory on a replica or after a restart.
impl Clone for SmallBytes {
    #[inline]
    fn clone(&self) -> Self {
        match &self.0 {
            Repr::Shared(bytes) => SmallBytes::shareable(bytes),
            other => SmallBytes(other.clone()),
        }
    }
}

impl SmallBytes {
    #[inline]
    pub(crate) fn new(bytes: &[u8]) -> Self {
        if bytes.len() <= INLINE_BYTES_MAX {
            let mut data = [0; INLINE_BYTES_MAX];
            data[..bytes.len()].copy_from_slice(bytes);
            SmallBytes(Repr::Inline { len: bytes.len() as u8, data })
        } else {
            SmallBytes(Repr::Heap(bytes.into()))
        }
    }

    /// Creates a string that [`SmallBytes::share`] does not copy.
    #[inline]
    pub(super) fn shareable(bytes: &[u8]) -> Self {
        if bytes.len() <= INLINE_BYTES_MAX {
            SmallBytes::new(bytes)
        } else {
            SmallBytes(Repr::Shared(bytes.into()))
        }
    }

    /// Creates an element that a snapshot can share, if it is long and the reference count needs no larger block.
    #[inline]
    pub(super) fn element(bytes: &[u8]) -> Self {
        let len = bytes.len();
        if len >= SHARED_ELEMENT_BYTES_MIN && len + REFERENCE_COUNT_BYTES <= block_bytes(len) {
            SmallBytes::shareable(bytes)
        } else {
            SmallBytes::new(bytes)
        }
    }

    #[inline]
    pub(crate) fn share(&self) -> Self {
        SmallBytes(self.0.clone())
    }

    #[inline]
    pub(super) fn from_arc(bytes: Arc<[u8]>) -> Self {
        SmallBytes(Repr::Shared(bytes))
    }

    /// Copies the bytes unless they are shareable.
    #[inline]
    pub(super) fn to_arc(&self) -> Arc<[u8]> {
        if let Repr::Shared(bytes) = &self.0 { bytes.clone() } else { self.as_slice().into() }
    }

    /// The heap memory of a shareable string that is not inline.
    pub(super) fn shared_bytes(len: usize) -> usize {
        REFERENCE_COUNT_BYTES + len
    }

    fn block(&self) -> Block {
        Block { bytes: self.heap_bytes(), ..Block::of(self.as_slice()) }
    }

    #[inline]
    pub(crate) fn as_slice(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { len, data } => &data[..usize::from(*len)],
            Repr::Heap(bytes) => bytes,
            Repr::Shared(bytes) => bytes,
        }
    }

    /// Bytes on the heap besides its own 24.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Inline { .. } => 0,
            Repr::Heap(bytes) => bytes.len(),
            Repr::Shared(bytes) => SmallBytes::shared_bytes(bytes.len()),
        }
    }
}

impl Hash for SmallBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl Deref for SmallBytes {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl AsRef<[u8]> for SmallBytes {
    fn as_ref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl Borrow<[u8]> for SmallBytes {
    fn borrow(&self) -> &[u8] {
        self.as_slice()
    }
}

impl From<&[u8]> for SmallBytes {
    fn from(bytes: &[u8]) -> Self {
        SmallBytes::new(bytes)
    }
}

impl PartialEq for SmallBytes {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}
impl Eq for SmallBytes {}
impl PartialOrd for SmallBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for SmallBytes {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

impl std::fmt::Debug for SmallBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\"", self.as_slice().escape_ascii())
    }
}

impl Defrag for SmallBytes {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if !matches!(&self.0, Repr::Shared(bytes) if !bytes.is_unique()) {
            cycle.block(self, SmallBytes::block, |bytes| *bytes = bytes.clone());
        }
    }
}

const _: () = assert!(size_of::<SmallBytes>() == 24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_and_heap_values_round_trip() {
        for len in [0, 1, 22, 23, 200] {
            let bytes = vec![7u8; len];
            assert_eq!(SmallBytes::new(&bytes).as_slice(), bytes);
        }
        assert!(SmallBytes::new(b"a") < SmallBytes::new(&[b'b'; 40]));
    }
}
