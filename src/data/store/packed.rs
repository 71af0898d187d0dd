//! Compact storage for small collections: listpack-encoded elements without back-lengths, in a single
//! allocation of exact size. Does not interpret the elements.

use super::bytes::SmallBytes;
use super::defrag::{Cycle, Defrag};
use super::listpack::{self, Element};
use super::unaligned::UnalignedBytes;
use crate::base::stdx::copy::CopyInline;
use crate::base::stdx::number::parse_i64;
use smallvec::SmallVec;
use std::ops::Deref;

/// Size of the element count that precedes the elements.
const HEAD_BYTES: usize = 2;

/// Hard limit on pairs, so that the element count fits in the header regardless of the configuration.
pub(crate) const PAIRS_MAX: usize = 32_000;

/// An encoded element. Most fit inline.
pub(crate) type Encoded = SmallVec<u8, 96>;

/// A decoded element: borrowed bytes, or owned ones, such as the digits of an integer.
#[derive(Clone, Debug)]
pub enum ElementBytes<'a> {
    Text(&'a [u8]),
    Digits(SmallBytes),
}

impl ElementBytes<'_> {
    #[inline]
    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            ElementBytes::Text(text) => text,
            ElementBytes::Digits(digits) => digits,
        }
    }

    pub(crate) fn to_small(&self) -> SmallBytes {
        match self {
            ElementBytes::Text(text) => SmallBytes::new(text),
            ElementBytes::Digits(digits) => digits.clone(),
        }
    }
}

impl<'a> From<Element<'a>> for ElementBytes<'a> {
    #[inline]
    fn from(element: Element<'a>) -> Self {
        match element {
            Element::Text(text) => ElementBytes::Text(text),
            Element::Integer(value) => {
                ElementBytes::Digits(SmallBytes::new(itoa::Buffer::new().format(value).as_bytes()))
            }
        }
    }
}

impl<'a> From<&'a SmallBytes> for ElementBytes<'a> {
    #[inline]
    fn from(bytes: &'a SmallBytes) -> Self {
        ElementBytes::Text(bytes)
    }
}

impl Deref for ElementBytes<'_> {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

/// Encodes an element canonically, so that equal elements have equal encodings.
pub(crate) fn encode(word: &[u8]) -> Encoded {
    match parse_i64(word) {
        Some(value) => encode_integer(value),
        None => encode_bytes(word),
    }
}

/// Like [`encode`], in two parts, so that a long element is not copied.
#[inline]
pub(super) fn encode_in_parts(word: &[u8]) -> (Encoded, &[u8]) {
    match parse_i64(word) {
        Some(value) => (encode_integer(value), &[]),
        None => (Encoded::from(&listpack::text_head(word.len())[..]), word),
    }
}

pub(crate) fn encode_integer(value: i64) -> Encoded {
    Encoded::from(&listpack::integer_bytes(value)[..])
}

/// Encodes as a string even if the bytes form an integer.
pub(crate) fn encode_bytes(bytes: &[u8]) -> Encoded {
    let mut out = Encoded::from(&listpack::text_head(bytes.len())[..]);
    out.extend_from_slice_copy(bytes);
    out
}

#[derive(Clone, Default)]
pub(crate) struct Packed(UnalignedBytes);

impl Packed {
    /// Offset of the first element.
    pub(crate) const FIRST: usize = HEAD_BYTES;

    /// How many elements.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.first_chunk().map_or(0, |head| usize::from(u16::from_le_bytes(*head)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns the element at `at` and the offset of the next one, or `None` at the end.
    #[inline(always)]
    pub(crate) fn element(&self, at: usize) -> Option<(Element<'_>, usize)> {
        let (element, length) = listpack::decode(self.0.get(at..)?)?;
        Some((element, at + length))
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<(ElementBytes<'_>, usize)> {
        let (element, next) = self.element(at)?;
        Some((element.into(), next))
    }

    /// Offset of the element `count` positions after the one at `at`.
    pub(crate) fn skip(&self, mut at: usize, count: usize) -> Option<usize> {
        for _ in 0..count {
            at += listpack::encoded_bytes(self.0.get(at..)?)?;
        }
        Some(at)
    }

    /// Returns the offset and index of the pair whose first element is `encoded`.
    pub(crate) fn find_pair(&self, encoded: &[u8]) -> Option<(usize, usize)> {
        self.find_each::<2>(encoded)
    }

    /// Returns the offset of the element `encoded`.
    pub(crate) fn find(&self, encoded: &[u8]) -> Option<usize> {
        self.find_each::<1>(encoded).map(|(at, _)| at)
    }

    /// Returns the offset and index of the tuple of `WIDTH` elements that starts with `encoded`.
    pub(super) fn find_each<const WIDTH: usize>(&self, encoded: &[u8]) -> Option<(usize, usize)> {
        let (mut rest, mut number) = (self.0.get(Self::FIRST..)?, 0);
        let (first, last) = (encoded.first()?, encoded.last()?);
        loop {
            // The header and the last byte rule out most elements without a call to `memcmp`.
            if rest.get(encoded.len() - 1)? == last && rest[0] == *first && rest.starts_with(encoded) {
                return Some((self.0.len() - rest.len(), number));
            }
            for _ in 0..WIDTH {
                rest = &rest[listpack::encoded_bytes(rest)?..];
            }
            number += 1;
        }
    }

    pub(super) fn from_tuples<'a, const WIDTH: usize>(
        tuples: impl Iterator<Item = [Element<'a>; WIDTH]>,
    ) -> Self {
        let (mut bytes, mut count) = (Vec::with_capacity(1024), 0_u16);
        bytes.extend_from_slice(&[0; HEAD_BYTES]);
        for tuple in tuples {
            for element in tuple {
                element.encode(&mut bytes);
            }
            count += WIDTH as u16;
        }
        bytes[..HEAD_BYTES].copy_inline(&count.to_le_bytes());
        Packed(bytes[..].into())
    }

    /// Writes the elements as a listpack in Redis' format.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        listpack::write_elements(self.0.get(Self::FIRST..).unwrap_or_default(), self.len(), out);
    }

    #[inline]
    pub(super) fn elements(&self) -> Iter<'_> {
        Iter(self.0.get(Self::FIRST..).unwrap_or_default())
    }

    /// Iterates over the elements starting at offset `at`.
    pub(crate) fn words(&self, mut at: usize) -> impl Iterator<Item = ElementBytes<'_>> {
        std::iter::from_fn(move || {
            let (word, next) = self.get(at)?;
            at = next;
            Some(word)
        })
    }

    pub(crate) fn end(&self) -> usize {
        self.0.len().max(Self::FIRST)
    }

    /// Moves the elements from `at` to `end` in front of the one at `to`, and returns their new end.
    pub(super) fn move_before(&mut self, at: usize, end: usize, to: usize) -> usize {
        if to >= end {
            self.0[at..to].rotate_left(end - at);
            to
        } else {
            self.0[to..end].rotate_right(end - at);
            to + end - at
        }
    }

    /// Replaces the bytes from `at` to `end` with `parts` and adjusts the element count by `elements`.
    pub(crate) fn replace(&mut self, at: usize, end: usize, parts: &[&[u8]], elements: isize) {
        let (old, new) = (end - at, parts.iter().map(|part| part.len()).sum::<usize>());
        let write = |bytes: &mut [u8]| {
            let mut to = at;
            for part in parts {
                bytes[to..to + part.len()].copy_from_slice(part);
                to += part.len();
            }
        };
        if elements == 0 && new == old && old > 0 {
            return write(&mut self.0);
        }
        let mut bytes = std::mem::take(&mut self.0).into_vec();
        if bytes.is_empty() {
            bytes.reserve_exact(HEAD_BYTES + new);
            bytes.extend_from_slice(&[0; HEAD_BYTES]);
        }
        let tail = bytes.len() - end;
        if new > old {
            bytes.reserve_exact(new - old);
            bytes.resize(bytes.len() + new - old, 0);
        }
        bytes.copy_within(end..end + tail, at + new);
        write(&mut bytes);
        bytes.truncate(at + new + tail);
        let count = u16::from_le_bytes([bytes[0], bytes[1]]).wrapping_add_signed(elements as i16);
        bytes[..HEAD_BYTES].copy_inline(&count.to_le_bytes());
        self.0 = bytes.into();
    }
}

pub(super) struct Iter<'a>(&'a [u8]);

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        let (element, length) = listpack::decode(self.0)?;
        self.0 = &self.0[length..];
        Some(element)
    }
}

impl Defrag for Packed {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.0.defrag(cycle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn matches_vec_of_pairs_model() {
        let mut rng = Rng::with_seed(3);
        let (mut packed, mut model) = (Packed::default(), Vec::<(Vec<u8>, Vec<u8>)>::new());
        for _ in 0..5000 {
            let name = match rng.u32(..3) {
                0 => rng.u32(..50).to_string().into_bytes(),
                1 => vec![b'x'; rng.usize(..100)],
                _ => format!("-{}", rng.u32(..50)).into_bytes(),
            };
            let value = vec![b'0' + rng.u8(..10); rng.usize(..30)];
            let encoded = encode(&name);
            let found = packed.find_pair(&encoded);
            let place = model.iter().position(|(other, _)| *other == name);
            assert_eq!(found.map(|(_, number)| number), place);
            match (found, rng.bool()) {
                (Some((at, number)), true) => {
                    let end = packed.skip(at, 2).unwrap();
                    packed.replace(at, end, &[], -2);
                    model.remove(number);
                }
                (Some((at, number)), false) => {
                    let from = packed.skip(at, 1).unwrap();
                    let end = packed.skip(from, 1).unwrap();
                    packed.replace(from, end, &[&encode(&value)], 0);
                    model[number].1 = value;
                }
                (None, _) => {
                    let end = packed.end();
                    packed.replace(end, end, &[&encoded, &encode(&value)], 2);
                    model.push((name, value));
                }
            }
            assert_eq!(packed.len(), 2 * model.len());
            let flat = model.iter().flat_map(|(name, value)| [name, value]);
            assert!(packed.words(Packed::FIRST).map(|word| word.to_vec()).eq(flat.cloned()));
        }
    }
}
