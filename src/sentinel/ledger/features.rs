//! The committed feature level: the newest log version that the fleet may use.
//!
//! A sentinel exits on an entry that it cannot read, and its state diverges if it applies an entry
//! differently from its peers. New decisions, new events and changes to how entries are applied are therefore
//! gated on this level. Only a log entry raises it, and it never decreases.

use super::Ledger;
use crate::base::model::upgrade::{FIRST_LEVEL, MIN_LEVEL, NEWEST_LEVEL};

/// The level of a ledger that never committed one: the log version of the first release.
pub const BASE_LEVEL: u16 = FIRST_LEVEL;
/// Adds group IDs, server records, a sync quorum based on live replicas, failovers that do not count towards
/// the failover limit, passwords sealed with AES-SIV, and clusters.
pub const IDENTITY_LEVEL: u16 = 6;
/// Adds synchronous durability: its settings, the mode of a sync set, and degradation.
pub const DURABILITY_LEVEL: u16 = 7;
/// Adds the records that protect the last copy of a write (P15), and scheduled verification.
pub(crate) const LAST_COPY_LEVEL: u16 = 8;
/// Adds shared states that exceed a log entry, and lets the leader decide which tombstones of users are dropped.
pub(crate) const LARGE_STATE_LEVEL: u16 = 9;
/// Adds the setting `ignore-replicas`, and `wait_unused` in server records.
pub(crate) const IGNORED_REPLICAS_LEVEL: u16 = 9;

/// Adds the zones that servers and sentinels report, and the standby site.
pub(crate) const ZONES_LEVEL: u16 = 9;
/// Adds the reports of which peers and servers each sentinel can use.
pub(crate) const READINESS_LEVEL: u16 = 10;
/// Lets the `pause` entry name a sentinel.
pub(super) const SENTINEL_MAINTENANCE_LEVEL: u16 = 10;

// The command line cannot import the ledger, so it has its own constant.
const _: () = assert!(super::decision::LOG_VERSION == NEWEST_LEVEL);

impl Ledger {
    pub fn feature_level(&self) -> u16 {
        self.feature_level.unwrap_or(BASE_LEVEL)
    }

    /// The level whose decisions a leader may propose. Its first entry, with the raise to `MIN_LEVEL`, precedes them in
    /// the log, although it may not be applied yet.
    pub(crate) fn writable_level(&self) -> u16 {
        self.feature_level().max(MIN_LEVEL)
    }

    /// Whether no leader of this release has raised the level yet.
    pub(crate) fn is_below_min_level(&self) -> bool {
        self.feature_level() < MIN_LEVEL
    }

    /// Whether an operator may have lowered a group's durability without a record of it.
    pub(crate) fn may_lack_overrides(&self) -> bool {
        self.feature_level() == DURABILITY_LEVEL
    }

    pub(super) fn raise_feature_level(&mut self, level: u16) {
        if level > self.feature_level() {
            self.feature_level = Some(level);
        }
    }
}
