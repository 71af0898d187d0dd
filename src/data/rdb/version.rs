//! The version of an RDB file or DUMP payload. Redis and Valkey share versions up to 11. After that each has
//! its own numbering, and the same type number or opcode can mean different things.

use super::error::RdbError;
use super::{VALKEY_VERSION_READ_MAX, VERSION_READ_MAX};

/// The first version in Valkey's own numbering.
const VALKEY_VERSION_MIN: u16 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Redis(u16),
    Valkey(u16),
}

impl Version {
    /// Parses the first bytes of a file, such as `REDIS0010` or `VALKEY080`.
    pub(super) fn of_magic(magic: &[u8; 9]) -> Result<Version, RdbError> {
        let number = |prefix: &[u8]| {
            let digits = magic.strip_prefix(prefix).filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
            std::str::from_utf8(digits).ok()?.parse::<u16>().ok()
        };
        match (number(b"REDIS"), number(b"VALKEY")) {
            (Some(number @ 1..), _) => Ok(Version::Redis(number)),
            (_, Some(number @ VALKEY_VERSION_MIN..)) => Ok(Version::Valkey(number)),
            _ => Err(RdbError::NotRdb),
        }
    }

    /// A DUMP footer has no magic string, so the number alone identifies the family.
    pub(super) fn of_footer(number: u16) -> Version {
        if number >= VALKEY_VERSION_MIN { Version::Valkey(number) } else { Version::Redis(number) }
    }

    pub(super) fn is_valkey(self) -> bool {
        matches!(self, Version::Valkey(_))
    }

    pub(super) fn has_checksum(self) -> bool {
        !matches!(self, Version::Redis(..5))
    }

    pub(super) fn has_compact_hashes(self) -> bool {
        matches!(self, Version::Redis(15..))
    }

    /// Fails if this version is newer than the ones that this server knows.
    pub(super) fn check(self) -> Result<(), RdbError> {
        match self {
            Version::Redis(number) if number > VERSION_READ_MAX => Err(RdbError::Version(number)),
            Version::Valkey(number) if number > VALKEY_VERSION_READ_MAX => {
                Err(RdbError::ValkeyVersion(number))
            }
            _ => Ok(()),
        }
    }

    /// Attributes a parse error to the version if that is unknown: the data is probably not damaged.
    pub(super) fn explain(self, error: RdbError) -> RdbError {
        match error {
            RdbError::Malformed { .. } | RdbError::UnknownType { .. } => self.check().err().unwrap_or(error),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn magic_strings_of_both_families_are_classified() {
        let check = |magic| Version::of_magic(magic).and_then(Version::check);
        for magic in [b"REDIS0001", b"REDIS0014", b"VALKEY080"] {
            assert_eq!(check(magic), Ok(()));
        }
        assert_eq!(check(b"REDIS0015"), Err(RdbError::Version(15)));
        assert_eq!(check(b"REDIS0080"), Err(RdbError::Version(80)));
        assert_eq!(check(b"VALKEY081"), Err(RdbError::ValkeyVersion(81)));
        for magic in [b"REDIS0000", b"REDIS+010", b"VALKEY011", b"MEMCACHED"] {
            assert_eq!(check(magic), Err(RdbError::NotRdb));
        }
    }
}
