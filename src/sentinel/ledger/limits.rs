//! Limits that applying an entry enforces. They are part of the log format: each depends on the feature level.

use super::{GROUPS_MAX, IDENTITY_LEVEL};

/// The limit of log version 5.
const GROUPS_MAX_BASE: usize = 1024;

pub(crate) fn groups_max(level: u16) -> usize {
    if level >= IDENTITY_LEVEL { GROUPS_MAX } else { GROUPS_MAX_BASE }
}
