//! A field of a large hash that has an expiry time.

use super::FieldWithExpiry;
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::packed::ElementBytes;
use crate::data::store::table::{CowEntry, Keyed};

/// Marks a name whose length follows in 8 bytes.
const LONG_NAME: u8 = u8::MAX;

/// The name and value share one allocation. The time is inline, so that searching a segment for expired fields
/// follows no pointers.
#[derive(Clone, Debug)]
pub(crate) struct ExpiringField {
    /// The length of the name, the name and the value.
    bytes: Box<[u8]>,
    pub(super) at_ms: u64,
}

impl ExpiringField {
    pub(super) fn new(name: &[u8], value: &[u8], at_ms: u64) -> Self {
        let bytes = match u8::try_from(name.len()) {
            Ok(length) if length != LONG_NAME => [&[length][..], name, value].concat(),
            _ => [&[LONG_NAME][..], &(name.len() as u64).to_le_bytes(), name, value].concat(),
        };
        ExpiringField { bytes: bytes.into(), at_ms }
    }

    #[inline]
    fn name_and_value(&self) -> (&[u8], &[u8]) {
        let split = || match self.bytes.split_first()? {
            (&LONG_NAME, rest) => {
                let (length, rest) = rest.split_first_chunk()?;
                rest.split_at_checked(u64::from_le_bytes(*length) as usize)
            }
            (&length, rest) => rest.split_at_checked(length.into()),
        };
        split().unwrap_or_default()
    }

    pub(super) fn value(&self) -> &[u8] {
        self.name_and_value().1
    }

    pub(in crate::data::store) fn parts(&self) -> FieldWithExpiry<'_> {
        let (name, value) = self.name_and_value();
        (ElementBytes::Text(name), ElementBytes::Text(value), Some(self.at_ms))
    }
}

impl Keyed for ExpiringField {
    #[inline]
    fn counted_bytes(&self) -> usize {
        self.heap_bytes()
    }

    #[inline]
    fn key(&self) -> &[u8] {
        self.name_and_value().0
    }
}

impl CowEntry for ExpiringField {
    fn heap_bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl Defrag for ExpiringField {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.slice(&mut self.bytes);
    }
}
