//! Remembers which stock master returned each scan cursor.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Only abandoned scans accumulate.
const CURSORS_MAX: usize = 16_384;

/// Counts the scans of all clients at each cursor and epoch, because a pool can continue a scan on another connection.
#[derive(Default)]
pub(super) struct ScanCursors(Mutex<BTreeMap<(CursorId, u64), u8>>);

/// A digest of the cursor and the scanned key.
pub(super) type CursorId = [u8; 20];

impl ScanCursors {
    /// Moves a scan from the cursor `used` to `returned`, which is `None` at its end.
    pub(super) fn advance(&self, used: CursorId, returned: Option<CursorId>, epoch: u64) {
        let mut counts = self.0.lock();
        decrement(&mut counts, (used, epoch));
        if counts.len() >= CURSORS_MAX {
            counts.clear();
        }
        if let Some(returned) = returned {
            let count = counts.entry((returned, epoch)).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// A stale cursor is forgotten, because the new master may return the same one through another proxy.
    pub(super) fn take_stale(&self, id: CursorId, epoch: u64) -> bool {
        let mut counts = self.0.lock();
        let newest = counts.range((id, 0)..=(id, epoch)).next_back().map(|(key, _)| *key);
        let Some(stale) = newest.filter(|&(_, known)| known != epoch) else { return false };
        decrement(&mut counts, stale);
        true
    }
}

fn decrement(counts: &mut BTreeMap<(CursorId, u64), u8>, key: (CursorId, u64)) {
    if let Some(count @ 2..) = counts.remove(&key) {
        counts.insert(key, count - 1);
    }
}
