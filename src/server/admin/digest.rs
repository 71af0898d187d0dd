//! DEBUG DIGEST: a read-only digest of the data set, equal to the one Redis computes. It does not depend on
//! how the data is encoded.

use crate::base::stdx::number::format_f64;
use crate::base::stdx::sha1;
use crate::data::store::{Entry, Keyspace, StreamId, Value};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest([u8; 20]);

impl Digest {
    /// Adds bytes in an order-independent way.
    fn add(&mut self, bytes: &[u8]) {
        let sum = sha1::bytes(bytes);
        self.0.iter_mut().zip(sum).for_each(|(byte, other)| *byte ^= other);
    }

    /// Adds bytes in an order-dependent way.
    fn mix(&mut self, bytes: &[u8]) {
        self.add(bytes);
        self.0 = sha1::bytes(&self.0);
    }

    pub(crate) fn hex(self) -> String {
        hex::encode(self.0)
    }
}

fn type_number(value: &Value) -> u32 {
    match value {
        Value::Str(_) => 0,
        Value::List(_) => 1,
        Value::Set(_) => 2,
        Value::ZSet(_) => 3,
        Value::Hash(_) => 4,
        Value::Stream(_) => 6,
    }
}

fn mix_entry(digest: &mut Digest, entry: &Entry) {
    let value = entry.value();
    digest.mix(&type_number(value).to_be_bytes());
    let pair = |one: &[u8], other: &[u8]| {
        let mut both = Digest::default();
        both.mix(one);
        both.mix(other);
        both
    };
    match value {
        Value::Str(text) => digest.mix(&text.to_vec()),
        Value::List(list) => list.iter().for_each(|element| digest.mix(element.as_slice())),
        Value::Set(set) => set.iter().for_each(|member| digest.add(&member)),
        Value::Hash(hash) => hash.iter_with_expiry().for_each(|(name, value, at_ms)| {
            let mut field = pair(name.as_slice(), value.as_slice());
            if at_ms.is_some() {
                field.add(b"!!hexpire!!");
            }
            digest.add(&field.0);
        }),
        Value::ZSet(zset) => zset.visit(0..zset.len(), &mut |scored| {
            digest.add(&pair(&scored.member, format_f64(scored.score).as_bytes()).0);
        }),
        Value::Stream(stream) => {
            for entry in stream.range(StreamId::default(), StreamId::MAX) {
                digest.mix(format!("{}.{}", entry.id.ms, entry.id.seq).as_bytes());
                for (name, value) in entry.pairs() {
                    digest.mix(name.bytes(&mut itoa::Buffer::new()));
                    digest.mix(value.bytes(&mut itoa::Buffer::new()));
                }
            }
        }
    }
    if entry.expire_at_ms().is_some() {
        digest.add(b"!!expire!!");
    }
}

/// Digest of one value; all zeros for a missing key.
pub(crate) fn of_entry(entry: Option<&Entry>) -> Digest {
    let mut digest = Digest::default();
    if let Some(entry) = entry {
        mix_entry(&mut digest, entry);
    }
    digest
}

pub(crate) fn of_keyspace(keyspace: &Keyspace) -> Digest {
    let mut whole = Digest::default();
    for db in keyspace.occupied() {
        whole.mix(&(db as u32).to_be_bytes());
        for entry in keyspace.iter(db) {
            let mut digest = Digest::default();
            digest.mix(entry.key());
            mix_entry(&mut digest, entry);
            whole.add(&digest.0);
        }
    }
    whole
}
