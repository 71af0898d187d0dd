//! How entries below the newest feature level are applied. No other module knows what the levels below the minimum mean.
//!
//! Such entries cannot be converted when the log is opened: its tail may be uncommitted, and a leader of 0.4.0 that is
//! held still sends them. Each must give the same bytes as in the release that wrote it, because peers compare digests.

use super::seal::{self, TAG};
use super::settings::group::{
    DURABILITY, RETURN_TO_ZONE_AFTER, STANDBY_ZONE, SWITCHOVER_WHEN_SLOW, WHEN_DEGRADED,
};
use super::shared_state::{Scope, SharedChange, SharedRecord, describe};
use super::{GROUPS_MAX, Ledger};
use crate::base::config::ignored_replicas::IGNORE_REPLICAS;
use crate::base::model::shared_state::{BYTES_MAX, Entry, Revision, SharedState, SharedUser};
use crate::base::model::upgrade::MIN_LEVEL;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// The level of a ledger that never committed one.
pub(super) const BASE_LEVEL: u16 = 5;

const LEVEL_5_GROUPS_MAX: usize = 1024;
/// For the shared states of all groups and clusters together.
const LEVEL_8_TOTAL_BYTES_MAX: usize = 2 << 20;
/// For users that are in no file.
pub(super) const LEVEL_8_TOMBSTONES_MAX: usize = 256;

/// The apply rules of one feature level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApplyRules {
    level: u16,
}

impl ApplyRules {
    pub(super) fn records_former_incarnations(self) -> bool {
        self.level >= 6
    }

    pub(super) fn records_master_role(self) -> bool {
        self.level >= 6
    }

    pub(super) fn tracks_sync_set_members(self) -> bool {
        self.level >= 6
    }

    pub(super) fn keeps_sync_quorum_on_restart(self) -> bool {
        self.level >= 6
    }

    pub(super) fn records_failover_recovery(self) -> bool {
        self.level >= 6
    }

    pub(super) fn records_overridden_durability(self) -> bool {
        self.level >= 8
    }

    pub(super) fn records_forced_retries(self) -> bool {
        self.level >= 8
    }

    pub(super) fn records_risks_of_kept_masters(self) -> bool {
        self.level >= 8
    }

    pub(super) fn verifies_adopted_slot_maps(self) -> bool {
        self.level >= 8
    }

    pub(super) fn retires_former_masters(self) -> bool {
        self.level >= 8
    }

    pub(super) fn keeps_former_sync_sets(self) -> bool {
        self.level >= 9
    }

    pub(super) fn accepts_identity_before_switch(self) -> bool {
        self.level >= 9
    }

    pub(super) fn allows_large_shared_states(self) -> bool {
        self.level >= 9
    }

    pub(super) fn pauses_sentinels(self) -> bool {
        self.level >= 10
    }

    pub(super) fn reports_raised_quorum(self) -> bool {
        self.level < 11
    }

    pub(super) fn groups_max(self) -> usize {
        if self.level >= 6 { GROUPS_MAX } else { LEVEL_5_GROUPS_MAX }
    }

    pub(crate) fn has_durability(self) -> bool {
        self.level >= 7
    }

    /// Whether a group's option takes effect. A release that did not know it skipped it.
    pub(crate) fn sets_group_option(self, name: &str, value: &str) -> bool {
        if is_any_of(name, &[DURABILITY, WHEN_DEGRADED]) {
            self.has_durability()
        } else if is_any_of(name, &[SWITCHOVER_WHEN_SLOW]) {
            self.level >= 8
        } else if is_any_of(name, &[IGNORE_REPLICAS, STANDBY_ZONE, RETURN_TO_ZONE_AFTER]) {
            self.level >= 9
        } else {
            self.sets_sentinel_option(name, value)
        }
    }

    /// Release 0395119 skips a password that is sealed in version 2.
    pub(super) fn sets_sentinel_option(self, name: &str, value: &str) -> bool {
        self.level >= 6
            || !is_any_of(name, &["auth-pass", "sentinel-pass"])
            || seal::decode_v2(value).is_none()
    }
}

fn is_any_of(name: &str, options: &[&str]) -> bool {
    options.iter().any(|option| option.eq_ignore_ascii_case(name))
}

impl Ledger {
    pub(crate) fn apply_rules(&self) -> ApplyRules {
        ApplyRules { level: self.feature_level() }
    }

    /// Whether no leader of this release has raised the level yet.
    pub(crate) fn is_below_min_level(&self) -> bool {
        self.feature_level() < MIN_LEVEL
    }

    /// Whether an operator may have lowered a group's durability without a record of it.
    pub(crate) fn may_lack_overrides(&self) -> bool {
        let rules = self.apply_rules();
        rules.has_durability() && !rules.records_overridden_durability()
    }

    /// A recovery must record the dropped sentinels. It raises no further, because the first leader chooses the
    /// migration by the stored level.
    pub(super) fn raise_level_for_recovery(&mut self) {
        self.raise_feature_level(6);
    }

    /// The changed record and what has changed, or `None` if it exceeds a limit. Tombstones are dropped by their number.
    pub(super) fn bounded_shared_record(
        &self,
        scope: &Scope,
        change: &SharedChange,
        revision: Revision,
    ) -> Option<(SharedRecord, Vec<String>)> {
        let mut record = self.shared_record(scope).cloned().unwrap_or_default();
        let bytes_before = record.bytes;
        let (settings, mut users) = record.write(scope, change, revision);
        record.forget_recent_changes();
        let state = Arc::make_mut(&mut record.state);
        compact(state, LEVEL_8_TOMBSTONES_MAX);
        record.bytes = state.encode().len();
        if record.bytes > BYTES_MAX {
            compact(state, 0);
            record.bytes = state.encode().len();
        }
        users.retain(|name| state.users.contains_key(name));
        let total = self.shared.total_bytes() - bytes_before + record.bytes;
        let fits =
            record.bytes <= BYTES_MAX && (total <= LEVEL_8_TOTAL_BYTES_MAX || record.bytes <= bytes_before);
        fits.then(|| (record, describe(&settings, &users)))
    }
}

/// Drops the oldest tombstones of users, so that at most `keep` remain.
fn compact(state: &mut SharedState, keep: usize) {
    let is_tombstone = |entry: &Entry<SharedUser>| {
        matches!(entry.value, None | Some(SharedUser::Deleted { in_files: false }))
    };
    let mut revisions: Vec<Revision> =
        state.users.values().filter(|entry| is_tombstone(entry)).map(|entry| entry.revision).collect();
    revisions.sort_unstable();
    if let Some(&newest_dropped) = revisions.iter().nth_back(keep) {
        state.users.retain(|_, entry| !is_tombstone(entry) || entry.revision > newest_dropped);
        state.compacted = state.compacted.max(newest_dropped);
    }
}

/// Opens passwords that were sealed in version 1, an SIV construction from HMAC-SHA256.
pub(super) struct V1Cipher {
    mac_key: [u8; 32],
    cipher_key: [u8; 32],
}

impl V1Cipher {
    pub(super) fn new(secret: &[u8]) -> Self {
        V1Cipher {
            mac_key: prf(secret, &[b"vedette vault: tag"]),
            cipher_key: prf(secret, &[b"vedette vault: hide"]),
        }
    }

    pub(super) fn decrypt(&self, group: &str, bytes: &[u8]) -> Option<Vec<u8>> {
        let (tag, ciphertext) = bytes.split_at_checked(TAG)?;
        let text = self.apply_keystream(tag, ciphertext);
        bool::from(self.tag(group, &text).ct_eq(tag)).then_some(text)
    }

    fn tag(&self, group: &str, text: &[u8]) -> [u8; TAG] {
        let length = (group.len() as u64).to_le_bytes();
        let whole = prf(&self.mac_key, &[&length, group.as_bytes(), text]);
        let mut tag = [0; TAG];
        tag.copy_from_slice(&whole[..TAG]);
        tag
    }

    /// Decrypts by XOR with a keystream derived from the key and the tag.
    fn apply_keystream(&self, tag: &[u8], text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        for (count, piece) in text.chunks(32).enumerate() {
            let stream = prf(&self.cipher_key, &[tag, &(count as u64).to_le_bytes()]);
            out.extend(piece.iter().zip(stream).map(|(byte, mask)| byte ^ mask));
        }
        out
    }
}

/// The cluster secret as releases up to 0.4.0 read it from a file with a byte order mark, and sealed passwords with it.
pub(super) fn with_byte_order_mark(secret: &str) -> String {
    format!("\u{feff}{secret}")
}

fn prf(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = seal::keyed::<Hmac<Sha256>>(key);
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

/// Accepts `+f` as the byte `0f`, as release 0395119 does. The format check decides how a log entry is applied,
/// so all releases must accept the same values.
pub(super) fn decode_v1(sealed: &str) -> Option<Vec<u8>> {
    let digits = sealed.strip_prefix("sealed:")?.bytes().enumerate();
    let digits: Vec<u8> =
        digits.map(|(at, digit)| if digit == b'+' && at % 2 == 0 { b'0' } else { digit }).collect();
    seal::decode(&digits)
}
