//! The range of feature levels, and how a hold of the level is stored.
//!
//! The hold is committed before the first sentinel is upgraded, and must survive a downgrade. It is stored as a
//! reserved value of one timer of `SENTINEL DEBUG`, so close to the default that it has no other effect.

pub(crate) const HOLD_TIMER: &str = "script-retry-delay";
pub(crate) const HOLD_TIMER_MS: u64 = 30_007;

/// The lowest level at which this release leads. A leader's first entry raises a lower one.
pub(crate) const MIN_LEVEL: u16 = 10;
/// The highest level that this release supports.
pub(crate) const NEWEST_LEVEL: u16 = 11;
/// From this level on, the sentinels make stock masters start as replicas.
pub(crate) const START_ROLE_LEVEL: u16 = 11;
/// From this level on, a group can store `host-timeout-milliseconds`.
pub(crate) const HOST_TIMEOUT_LEVEL: u16 = 11;
/// From this level, the log records backups.
pub(crate) const BACKUP_LEVEL: u16 = 11;

/// The remedy for everything that needs a higher feature level. Confirming is harmless without a hold.
pub(crate) const RAISE_LEVEL: &str = "upgrade every sentinel, then run `vedette upgrade confirm`";

/// The oldest release that can run beside this one, and its log version.
pub(crate) const OLDEST_RELEASE: &str = "0.4.0";
pub(crate) const OLDEST_LOG_VERSION: u16 = 10;

/// The remedy for a process that is older than [`OLDEST_RELEASE`].
pub(crate) const UPGRADE_PATHS: &str = "Either upgrade every process to 0.4.0 and run its `vedette upgrade confirm` \
     before you install this release, or stop every process and start them all with this release on the same files";

/// Whether this version of Vedette precedes [`OLDEST_RELEASE`]. False if it cannot be parsed.
pub(crate) fn is_too_old(version: &str) -> bool {
    let major_and_minor = |version: &str| {
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
        numbers.next().flatten().zip(numbers.next().flatten())
    };
    major_and_minor(version).is_some_and(|version| Some(version) < major_and_minor(OLDEST_RELEASE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for version in ["0.1.0", "0.3.0", "0.3.12-rc.1"] {
            assert!(is_too_old(version), "{version}");
        }
        for version in [OLDEST_RELEASE, env!("CARGO_PKG_VERSION"), "0.4.0-rc.1", "0.10.2", "1.0.0", "x", ""] {
            assert!(!is_too_old(version), "{version}");
        }
    }
}
