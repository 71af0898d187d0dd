//! The range of feature levels, and how a hold of the level is stored.
//!
//! The hold must be committed before the first sentinel is upgraded, and must survive a downgrade. Earlier
//! releases drop ledger fields that they do not know, but they replicate the timers of `SENTINEL DEBUG`. A hold is
//! therefore a reserved value of one timer, so close to the default that it has no other effect.

pub(crate) const HOLD_TIMER: &str = "script-retry-delay";
pub(crate) const HOLD_TIMER_MS: u64 = 30_007;

/// The level of the first release.
pub(crate) const FIRST_LEVEL: u16 = 5;
/// The highest level that this release supports.
pub(crate) const NEWEST_LEVEL: u16 = 10;

/// The remedy for everything that needs a higher feature level. Confirming is harmless without a hold.
pub(crate) const RAISE_LEVEL: &str = "upgrade every sentinel, then run `vedette upgrade confirm`";
