//! Types that the servers, the sentinels and the client share for `vedette verify`.

use super::{Address, Epoch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Announced by servers that answer `VEDETTE VERIFY`. A change to the checksums needs a new name.
pub(crate) const CAPABILITY: &str = "verify";
/// Keys are divided into this many buckets, each with its own checksum.
pub(crate) const BUCKETS: usize = 16384;
pub(crate) const LISTED_BUCKETS_MAX: usize = 1024;
/// Longer key names are truncated in results.
pub(crate) const KEY_BYTES_MAX: usize = 256;

const MARKER_PREFIX: &str = "vedette-verify:1:";
const REPORT_BYTES_MAX: usize = 64 * 1024;
pub(crate) const REASON_CHARS_MAX: usize = 500;

/// The argument of the PING that starts a scan at one offset of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    pub id: u64,
    /// The master's time, so that all servers agree on which keys have expired.
    pub now_ms: u64,
    /// The buckets whose keys are listed individually.
    pub listed: BTreeSet<usize>,
}

impl Marker {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(bytes).ok()?.strip_prefix(MARKER_PREFIX)?.split(':');
        let (id, now_ms) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        Some(Marker { id, now_ms, listed: parse_buckets(fields)? })
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MARKER_PREFIX}{}:{}", self.id, self.now_ms)?;
        self.listed.iter().try_for_each(|bucket| write!(f, ":{bucket}"))
    }
}

pub(crate) fn parse_buckets<'a>(words: impl Iterator<Item = &'a str>) -> Option<BTreeSet<usize>> {
    let parse = |(index, word): (usize, &str)| {
        word.parse().ok().filter(|bucket: &usize| *bucket < BUCKETS && index < LISTED_BUCKETS_MAX)
    };
    words.enumerate().map(parse).collect()
}

/// What the sentinels are told about one run. Replicas that it does not list are identical to the master. It has
/// no key names, because it reaches logs and webhooks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyReport {
    pub(crate) epoch: Epoch,
    pub(crate) different: BTreeSet<Address>,
    pub(crate) unverified: BTreeSet<Address>,
    /// Why a scheduled run could not compare every replica.
    pub(crate) failure: Option<String>,
}

impl VerifyReport {
    pub fn parse(json: &[u8]) -> Option<Self> {
        if json.len() > REPORT_BYTES_MAX {
            return None;
        }
        let is_one_line =
            |text: &String| text.chars().count() <= REASON_CHARS_MAX && !text.contains(char::is_control);
        serde_json::from_slice::<Self>(json).ok().filter(|report| report.failure.iter().all(is_one_line))
    }

    pub fn to_json(&self) -> String {
        // It contains no map, so serialization cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}
