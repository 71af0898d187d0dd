//! The committed feature level: the newest log version that the fleet may use.
//!
//! A sentinel exits on an entry that it cannot read, and its state diverges if it applies an entry
//! differently from its peers. New decisions, new events and changes to how entries are applied are therefore
//! gated on this level. Only a log entry raises it, and it never decreases.

use super::Ledger;
use super::old_levels::BASE_LEVEL;
use crate::base::model::upgrade::MIN_LEVEL;

impl Ledger {
    pub fn feature_level(&self) -> u16 {
        self.feature_level.unwrap_or(BASE_LEVEL)
    }

    /// The level whose decisions a leader may propose. Its first entry, with the raise to `MIN_LEVEL`, precedes them in
    /// the log, although it may not be applied yet.
    pub(crate) fn writable_level(&self) -> u16 {
        self.feature_level().max(MIN_LEVEL)
    }

    pub(super) fn raise_feature_level(&mut self, level: u16) {
        if level > self.feature_level() {
            self.feature_level = Some(level);
        }
    }
}
