//! The scan order follows from the hash seed. Snapshots carry the seed, so that a cursor is valid on every copy of a
//! data set. A tag in the cursor tells other orders apart, such as that of another shard.

use super::Keyspace;
use crate::base::model::carrier::ScanOrder;
use crate::base::stdx::sha1;
use crate::data::store::seed::HashSeed;

const TAG_MASK: u16 = (1 << ScanOrder::TAG_BITS) - 1;

fn digest(bytes: &[u8]) -> u64 {
    sha1::bytes(bytes).first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
}

pub(super) fn initial_tag(seed: u64) -> u16 {
    digest(&seed.to_le_bytes()) as u16 & TAG_MASK
}

/// Covers results of the hash function for each class of lengths, because they may differ between its versions and
/// between CPU architectures.
fn fingerprint(seed: &HashSeed, has_slots: bool) -> u64 {
    let sample: [u8; 300] = std::array::from_fn(|index| index as u8);
    let hashes = [0, 3, 7, 16, 40, 150, 300].map(|length| seed.hash(&sample[..length]).to_le_bytes());
    digest(&[hashes.as_flattened(), &[u8::from(has_slots)]].concat())
}

impl Keyspace {
    pub(crate) fn scan_tag(&self) -> u16 {
        self.scan_tag
    }

    pub(crate) fn scan_order(&self) -> ScanOrder {
        let fingerprint = fingerprint(&self.seed, self.has_slots());
        ScanOrder { fingerprint, tag: self.scan_tag, seed: Some(self.seed.secret()) }
    }

    /// Prepares for cursors of the order `other`. An empty keyspace takes that order. One that keeps a different order
    /// makes sure that the tags differ too. Returns whether the tag has changed.
    pub(crate) fn reconcile_scan_order(&mut self, other: ScanOrder) -> bool {
        let before = self.scan_tag;
        if let Some(seed) = other.seed
            && seed != self.seed.secret()
            && self.is_empty()
            && fingerprint(&HashSeed::new(seed), self.has_slots()) == other.fingerprint
        {
            self.replace_data(Keyspace::with_layout(seed, self.layout()));
        }
        if self.scan_order().fingerprint == other.fingerprint {
            self.scan_tag = other.tag;
        } else if self.scan_tag == other.tag {
            self.scan_tag = (other.tag + 1) & TAG_MASK;
        }
        self.scan_tag != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::{Str, Value};

    #[test]
    fn tags_end_up_equal_exactly_if_the_orders_are() {
        let other = Keyspace::new(0).scan_order();
        let colliding = (1..100_000).find(|&seed| initial_tag(seed) == other.tag).unwrap();
        let mut filled = Keyspace::new(colliding);
        filled.insert_loaded(0, b"key", Value::Str(Str::new(b"value")), None, None);
        for (mut keyspace, adopts) in
            [(Keyspace::new(1), true), (filled, false), (Keyspace::with_slots(0), false)]
        {
            keyspace.reconcile_scan_order(other);
            let own = keyspace.scan_order();
            assert_eq!((own.fingerprint == other.fingerprint, own.tag == other.tag), (adopts, adopts));
        }
    }
}
