//! The committed feature level: the newest log version that the fleet may use.
//!
//! A sentinel exits at an entry that it cannot read, and one that applied an entry by other rules would hold another
//! state. So new decisions, new events and changed apply rules depend on this level, which rises only through the log
//! and never falls.

use super::Ledger;

/// The level of a ledger that never committed one: the log version of the first release.
pub const BASE_LEVEL: u16 = 5;
/// Adds group ids, server records, a sync quorum of live replicas, failovers that do not count towards the limit, and
/// passwords sealed with AES-SIV.
pub const IDENTITY_LEVEL: u16 = 6;

impl Ledger {
    pub fn feature_level(&self) -> u16 {
        self.feature_level.unwrap_or(BASE_LEVEL)
    }

    pub(super) fn raise_feature_level(&mut self, level: u16) {
        if level > self.feature_level() {
            self.feature_level = Some(level);
        }
    }
}
