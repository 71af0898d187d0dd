//! The footer of DUMP and FUNCTION DUMP payloads: the RDB version, then a checksum of everything before it.

use super::VERSION_WRITTEN;
use super::error::RdbError;
use super::version::Version;
use crc_fast::CrcAlgorithm;

/// Length of the DUMP footer, which holds the version and checksum.
pub(crate) const DUMP_FOOT_BYTES: usize = 10;

/// The error text, after `ERR`, for a newer payload that a relaxed check could not read.
pub(super) const NEWER_PAYLOAD: &str =
    "the payload has a newer RDB version than this server reads; upgrade Vedette";

const UNSUPPORTED_TYPE: &str = "Bad data format: ";

/// Why an undamaged payload is refused. A command's result reaches the replica and the AOF loader only as its reply,
/// so this type both writes and parses that reply.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PayloadRefusal {
    #[error("ERR {NEWER_PAYLOAD}")]
    NewerVersion,
    /// The text may name the key.
    #[error("ERR {UNSUPPORTED_TYPE}{0}")]
    UnsupportedType(String),
}

impl PayloadRefusal {
    /// `error` is an error reply without its leading `-`.
    pub(crate) fn parse(error: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(error.strip_prefix(b"ERR ")?.trim_ascii_end());
        match text.strip_prefix(UNSUPPORTED_TYPE) {
            Some(cause) => Some(Self::UnsupportedType(cause.to_owned())),
            None => text.starts_with(NEWER_PAYLOAD).then_some(Self::NewerVersion),
        }
    }

    pub(crate) fn describe_without_key(self) -> &'static str {
        match self {
            Self::NewerVersion => NEWER_PAYLOAD,
            Self::UnsupportedType(_) => {
                "the payload holds a module value, a vector set or an array, which this server does not support; \
                 delete that key on the master"
            }
        }
    }
}

/// What to do with data whose version is newer than this server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionCheck {
    Strict,
    /// Read it if it contains only known types. A payload may also lack its checksum.
    Relaxed,
}

impl VersionCheck {
    pub(crate) fn relaxed_if(is_relaxed: bool) -> Self {
        if is_relaxed { VersionCheck::Relaxed } else { VersionCheck::Strict }
    }
}

pub(super) fn add_footer(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.extend_from_slice(&version.to_le_bytes());
    let sum = crc_fast::checksum(CrcAlgorithm::Crc64Redis, &body);
    body.extend_from_slice(&sum.to_le_bytes());
    body
}

/// Verifies the footer, and returns the bytes before it and the version.
pub(super) fn open(payload: &[u8], check: VersionCheck) -> Result<(&[u8], Version), RdbError> {
    let truncated = || RdbError::Truncated(payload.len() as u64);
    let (summed, found) = payload.split_last_chunk().ok_or_else(truncated)?;
    let (body, version) = summed.split_last_chunk().ok_or_else(truncated)?;
    // The checksum comes first, so that a damaged version is not reported as a newer one.
    let (found, computed) =
        (u64::from_le_bytes(*found), crc_fast::checksum(CrcAlgorithm::Crc64Redis, summed));
    // Redis 8 writes no checksum for the keys of a slot migration.
    let is_omitted = found == 0 && check == VersionCheck::Relaxed;
    if found != computed && !is_omitted {
        return Err(RdbError::Checksum { found, computed });
    }
    let version = Version::of_footer(u16::from_le_bytes(*version));
    if check == VersionCheck::Strict {
        version.check()?;
    }
    Ok((body, version))
}

/// Whether Redis 7.0, and so every supported replica, accepts the version of this payload.
pub(crate) fn has_portable_version(payload: &[u8]) -> bool {
    let footer = payload.last_chunk::<DUMP_FOOT_BYTES>();
    footer.is_some_and(|&[low, high, ..]| u16::from_le_bytes([low, high]) <= VERSION_WRITTEN)
}
