//! The cursor that clients see: a table's cursor, and the tag of the scan order in which it is valid.
//!
//! | Bits | Content |
//! |---|---|
//! | 0 to 19, 31 to 39 | The table's cursor. Only very large tables use the upper part, so most cursors fit an `int`. |
//! | 20 to 29 | The tag. |
//! | 30 | Always set. Stock servers set it only in tables of many millions of entries. |
//! | 40 to 45 | The number of consecutive calls that reached a server with another order. |
//!
//! Higher bits stay unused, because Lua formats numbers with 14 digits.
//!
//! A server with another order has to restart the scan. If it did so at once, a client that alternates between two
//! such servers would never finish. So it returns empty pages and counts them, and restarts when the count is full.

use crate::base::model::carrier::ScanOrder;
use crate::base::model::cluster::SLOT_COUNT;
use crate::data::store::table::{CURSOR_BITS, SHORT_CURSOR_BITS};

const LOW_MASK: u64 = (1 << SHORT_CURSOR_BITS) - 1;
const HIGH_SHIFT: u32 = SHORT_CURSOR_BITS + ScanOrder::TAG_BITS + 1;
const MISSES_SHIFT: u32 = HIGH_SHIFT + CURSOR_BITS - SHORT_CURSOR_BITS;
const MISSES_MAX: u64 = 63;

fn encode(tag: u16, table_cursor: u64) -> u64 {
    let marked_tag = 1 << ScanOrder::TAG_BITS | u64::from(tag);
    (table_cursor >> SHORT_CURSOR_BITS) << HIGH_SHIFT
        | marked_tag << SHORT_CURSOR_BITS
        | table_cursor & LOW_MASK
}

pub(super) struct ScanCursor {
    tag: u16,
    table_cursor: u64,
    /// The reply to a cursor of another order, unless the scan restarts.
    missed: Option<u64>,
}

impl ScanCursor {
    /// `tag` is that of this server's order.
    pub(super) fn new(cursor: u64, tag: u16) -> Self {
        let (misses, rest) = (cursor >> MISSES_SHIFT, cursor % (1 << MISSES_SHIFT));
        let table_cursor = (rest >> HIGH_SHIFT) << SHORT_CURSOR_BITS | rest & LOW_MASK;
        if misses <= MISSES_MAX && rest == encode(tag, table_cursor) {
            return ScanCursor { tag, table_cursor, missed: None };
        }
        let missed = (cursor != 0 && misses < MISSES_MAX).then(|| cursor + (1 << MISSES_SHIFT));
        ScanCursor { tag, table_cursor: 0, missed }
    }

    /// All shards order the slots alike, and a cursor's lowest bits are its slot. So a cursor of another order restarts
    /// only that slot.
    pub(super) fn in_cluster(cursor: u64, tag: u16) -> Self {
        let table_cursor = Self::new(cursor, tag).table_cursor | (cursor % SLOT_COUNT as u64);
        ScanCursor { tag, table_cursor, missed: None }
    }

    pub(super) fn table_cursor(&self) -> u64 {
        self.table_cursor
    }

    /// Takes the table's next cursor and page, and returns those of the reply. A collection that fits one page is
    /// returned whatever the cursor.
    pub(super) fn reply<'a, T>(&self, next: u64, page: &'a [T]) -> (u64, &'a [T]) {
        match self.missed {
            _ if next == 0 => (0, page),
            Some(missed) => (missed, &[]),
            None => (encode(self.tag, next), page),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_survives_misses_until_the_scan_restarts() {
        for position in [1, LOW_MASK, LOW_MASK + 1, (1 << CURSOR_BITS) - 1] {
            let mut cursor = encode(1023, position);
            assert_eq!(i32::try_from(cursor).is_ok(), position <= LOW_MASK);
            for _ in 0..MISSES_MAX {
                let (next, page) = ScanCursor::new(cursor, 0).reply(5, &[()]);
                cursor = next;
                assert!(page.is_empty() && cursor < 1 << 46);
                assert_eq!(ScanCursor::new(cursor, 1023).table_cursor(), position);
            }
            let restarted = ScanCursor::new(cursor, 0);
            assert_eq!((restarted.table_cursor(), restarted.reply(5, &[()]).0), (0, encode(0, 5)));
        }
    }

    #[test]
    fn cursors_of_other_software_match_no_tag() {
        for tag in 0..1 << ScanOrder::TAG_BITS {
            for cursor in [17, (1 << 30) - 1, u64::MAX] {
                assert_eq!(ScanCursor::new(cursor, tag).table_cursor(), 0);
            }
        }
    }
}
