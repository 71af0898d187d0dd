//! A digest of the data in a backup. It does not depend on key order, encodings or the number of shards.

use super::BackupError;
use crate::data::rdb::{self, Entry, Item};
use crate::data::store::HashSeed;
use crate::data::store::checksum::{Checksum, combine, hash};
use std::collections::BTreeSet;
use std::io::Read;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DataDigest {
    keys: u64,
    sum: u64,
    /// A set, because every shard has a copy of each library.
    libraries: BTreeSet<u64>,
}

impl DataDigest {
    /// Leaves out the keys and hash fields that have expired by `now_ms`.
    pub(crate) fn of(backup: impl Read, now_ms: u64, seed: u64) -> Result<Self, BackupError> {
        let (mut digest, seed) = (DataDigest::default(), HashSeed::new(seed));
        super::read(backup, &mut |item| {
            match item {
                Item::Entry(entry) => digest.add(entry, now_ms, &seed),
                Item::Function(code) => digest.libraries.extend([hash(0, &code)]),
                Item::Aux { .. } | Item::End => {}
            }
            Ok(())
        })?;
        Ok(digest)
    }

    pub(crate) fn keys(&self) -> u64 {
        self.keys
    }

    fn add(&mut self, mut entry: Entry, now_ms: u64, seed: &HashSeed) {
        let expires_at_ms = entry.expires_at_ms.unwrap_or(u64::MAX);
        entry.value.remove_expired_fields(now_ms);
        if expires_at_ms <= now_ms || entry.value.is_empty_aggregate() {
            return;
        }
        let (value, mut checksum) = (rdb::to_store(entry.value, seed), Checksum::new(now_ms));
        checksum.add_unshared(&value, usize::MAX);
        checksum.add_elements(&value);
        let content = hash(checksum.finish().unwrap_or(0), value.type_name().as_bytes());
        self.sum =
            self.sum.wrapping_add(combine(hash(combine(entry.db, expires_at_ms), &entry.key), content));
        self.keys += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(records: &[&[u8]]) -> DataDigest {
        let file = [&b"REDIS0010"[..], &records.concat(), b"\xff\0\0\0\0\0\0\0\0"].concat();
        DataDigest::of(&file[..], 50, 1).unwrap()
    }

    #[test]
    fn digest_ignores_only_order_and_expired_keys() {
        let [a, b, changed, renamed, set]: [&[u8]; 5] =
            [b"\0\x01a\x01x", b"\0\x01b\x01y", b"\0\x01a\x01y", b"\0\x01c\x01x", b"\x02\x01a\x01\x01x"];
        let [expired, expiring, database_1, library]: [&[u8]; 4] =
            [b"\xfc\x10\0\0\0\0\0\0\0", b"\xfc\x70\0\0\0\0\0\0\0", b"\xfe\x01", b"\xf5\x01f"];
        assert_eq!(digest(&[a, b]), digest(&[b, a]));
        assert_eq!(digest(&[a]), digest(&[a, expired, b]));
        for other in
            [&[changed][..], &[renamed], &[set], &[expiring, a], &[database_1, a], &[library, a], &[a, b]]
        {
            assert_ne!(digest(&[a]), digest(other), "{other:?}");
        }
    }
}
