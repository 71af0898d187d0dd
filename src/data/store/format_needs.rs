//! The kinds of data that RDB version 10 cannot hold. A snapshot chooses its version from them before it
//! writes the first key.

use std::ops::BitOr;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormatNeeds {
    /// A hash has a field with an expiry time.
    pub field_expiry: bool,
    /// A stream has idempotence records or settings of its own (`XADD ... IDMP`, `XCFGSET`).
    pub stream_idempotence: bool,
    /// A consumer group has a pending entry that belongs to no consumer (`XNACK`).
    pub released_entries: bool,
}

impl FormatNeeds {
    /// Whether RDB version 10 is enough.
    pub(crate) fn is_none(self) -> bool {
        self == FormatNeeds::default()
    }
}

impl BitOr for FormatNeeds {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        FormatNeeds {
            field_expiry: self.field_expiry || other.field_expiry,
            stream_idempotence: self.stream_idempotence || other.stream_idempotence,
            released_entries: self.released_entries || other.released_entries,
        }
    }
}
