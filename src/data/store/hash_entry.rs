//! A field of a large hash in 24 bytes.

use super::bytes::SmallBytes;
use super::defrag::{Cycle, Defrag};
use super::hash_expiry::FieldWithExpiry;
use super::packed::ElementBytes;
use super::table::{CowEntry, Keyed};
use crate::base::stdx::prefetch::{prefetch, prefetch_front};

const INLINE_BYTES_MAX: usize = 21;
/// A longer value has its own allocation, which a snapshot can share and a name cannot push into a larger size class.
const JOINED_BYTES_MAX: usize = 512;

/// A name and a value that are stored separately.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    name: SmallBytes,
    pub value: SmallBytes,
}

impl Keyed for Field {
    fn key(&self) -> &[u8] {
        &self.name
    }
}

impl CowEntry for Field {
    fn heap_bytes(&self) -> usize {
        self.name.heap_bytes() + self.value.heap_bytes()
    }

    fn share(&self) -> Self {
        Field { name: self.name.share(), value: self.value.share() }
    }
}

#[derive(Clone)]
pub(crate) struct HashEntry(Repr);

/// In `bytes`, the value follows the name.
#[derive(Clone)]
enum Repr {
    Inline { name_len: u8, len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    Joined { name_len: u16, bytes: Box<[u8]> },
    Separate(Box<Field>),
}

impl HashEntry {
    #[inline]
    pub(super) fn new(name: &[u8], value: &[u8]) -> Self {
        let len = name.len() + value.len();
        HashEntry(if len <= INLINE_BYTES_MAX {
            let mut bytes = [0; INLINE_BYTES_MAX];
            bytes[..name.len()].copy_from_slice(name);
            bytes[name.len()..len].copy_from_slice(value);
            Repr::Inline { name_len: name.len() as u8, len: len as u8, bytes }
        } else if len <= JOINED_BYTES_MAX {
            Repr::Joined { name_len: name.len() as u16, bytes: [name, value].concat().into() }
        } else {
            Repr::Separate(Box::new(Field {
                name: SmallBytes::element(name),
                value: SmallBytes::element(value),
            }))
        })
    }

    #[inline]
    pub(super) fn value(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { name_len, len, bytes } => &bytes[usize::from(*name_len)..usize::from(*len)],
            Repr::Joined { name_len, bytes } => &bytes[usize::from(*name_len)..],
            Repr::Separate(field) => &field.value,
        }
    }

    /// Replaces the value if its allocation can be reused, and returns whether it did.
    #[inline]
    pub(super) fn overwrite(&mut self, value: &[u8]) -> bool {
        let Repr::Joined { name_len, bytes } = &mut self.0 else { return false };
        let old = &mut bytes[usize::from(*name_len)..];
        let fits = old.len() == value.len();
        if fits {
            old.copy_from_slice(value);
        }
        fits
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        match &self.0 {
            Repr::Inline { .. } => {}
            Repr::Joined { bytes, .. } => prefetch_front(bytes, 128),
            Repr::Separate(field) => prefetch(&**field),
        }
    }

    #[inline]
    pub(super) fn pair(&self) -> (ElementBytes<'_>, ElementBytes<'_>) {
        (ElementBytes::Text(self.key()), ElementBytes::Text(self.value()))
    }

    pub(super) fn parts(&self) -> FieldWithExpiry<'_> {
        let (name, value) = self.pair();
        (name, value, None)
    }
}

impl Keyed for HashEntry {
    #[inline]
    fn key(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { name_len, bytes, .. } => &bytes[..usize::from(*name_len)],
            Repr::Joined { name_len, bytes } => &bytes[..usize::from(*name_len)],
            Repr::Separate(field) => &field.name,
        }
    }

    #[inline]
    fn counted_bytes(&self) -> usize {
        self.heap_bytes()
    }
}

impl CowEntry for HashEntry {
    #[inline]
    fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Inline { .. } => 0,
            Repr::Joined { bytes, .. } => bytes.len(),
            Repr::Separate(field) => size_of::<Field>() + field.heap_bytes(),
        }
    }

    fn share(&self) -> Self {
        match &self.0 {
            Repr::Separate(field) => HashEntry(Repr::Separate(Box::new(field.share()))),
            _ => self.clone(),
        }
    }
}

impl Defrag for HashEntry {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.0 {
            Repr::Inline { .. } => {}
            Repr::Joined { bytes, .. } => cycle.slice(bytes),
            Repr::Separate(field) => {
                cycle.boxed(field);
                field.name.defrag(cycle);
                field.value.defrag(cycle);
            }
        }
    }
}

const _: () = assert!(size_of::<HashEntry>() == 24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_keeps_its_name_and_value() {
        for (name_len, value_len) in
            [0, 1, 21, 22, 300, 70_000].into_iter().flat_map(|name| (0..600).map(move |value| (name, value)))
        {
            let (name, old, new) = (vec![1; name_len], vec![2; value_len], vec![3; value_len]);
            let mut entry = HashEntry::new(&name, &old);
            let shared = entry.share();
            let expected = if entry.overwrite(&new) { &new } else { &old };
            assert!(
                entry.key() == name
                    && entry.value() == expected
                    && shared.key() == name
                    && shared.value() == old
            );
        }
    }
}
