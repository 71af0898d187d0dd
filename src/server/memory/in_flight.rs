//! Accounts for buffers in transit to replicas. `maxmemory` excludes them, because evicting keys would only
//! add to them. A buffer's full capacity is counted until its last slice is dropped.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A byte counter for such buffers. Clones share the counter.
#[derive(Clone, Debug, Default)]
pub struct Transit(Arc<AtomicUsize>);

struct TrackedBuffer {
    bytes: Vec<u8>,
    account: Transit,
}

impl Transit {
    /// Capacity of the buffers that are still referenced.
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Wraps a buffer so that it is counted until its last slice is dropped.
    pub fn carry(&self, bytes: Vec<u8>) -> Bytes {
        self.0.fetch_add(bytes.capacity(), Ordering::Relaxed);
        Bytes::from_owner(TrackedBuffer { bytes, account: self.clone() })
    }
}

impl AsRef<[u8]> for TrackedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for TrackedBuffer {
    fn drop(&mut self) {
        self.account.0.fetch_sub(self.bytes.capacity(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_is_counted_until_last_slice_is_dropped() {
        let transit = Transit::default();
        let mut whole = transit.carry(Vec::with_capacity(100));
        assert_eq!((whole.len(), transit.bytes()), (0, 100));
        whole = transit.carry(vec![1; 50]);
        assert_eq!(transit.bytes(), 50);
        let part = whole.split_to(1);
        drop(whole);
        assert_eq!(transit.bytes(), 50);
        drop(part);
        assert_eq!(transit.bytes(), 0);
    }
}
