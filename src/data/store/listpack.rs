//! Redis' listpack: strings and integers in one contiguous buffer, used to store, save and send stream
//! entries. In memory the back-length after each element is omitted, because only reverse traversal needs it
//! and it makes up a fifth of a typical stream. The serialized form is identical to Redis'.
//! [`Listpack::parse`] fully validates its input, and reads never go out of bounds.

use super::defrag::{Cycle, Defrag};
use crate::base::stdx::copy::CopyInline;

const HEAD_BYTES: usize = 6;
const END: u8 = 0xff;
const SHORT_BYTES_MAX: usize = 16;

/// One element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element<'a> {
    Integer(i64),
    Text(&'a [u8]),
}

impl<'a> Element<'a> {
    /// The canonical form, in which equal bytes are equal elements.
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8]) -> Self {
        crate::base::stdx::number::parse_i64(bytes).map_or(Element::Text(bytes), Element::Integer)
    }

    #[inline]
    pub(super) fn text(self) -> Option<&'a [u8]> {
        if let Element::Text(text) = self { Some(text) } else { None }
    }

    /// Appends the encoded element without a back-length.
    #[inline]
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Element::Integer(value) => integer_bytes(value).append_to(out),
            Element::Text(text) => {
                text_head(text.len()).append_to(out);
                out.extend_from_slice(text);
            }
        }
    }

    /// The element as the client sent it. `buffer` holds the digits of an integer.
    #[inline]
    pub(crate) fn bytes<'b>(&'b self, buffer: &'b mut itoa::Buffer) -> &'b [u8] {
        match self {
            Element::Integer(value) => buffer.format(*value).as_bytes(),
            Element::Text(text) => text,
        }
    }

    #[inline(always)]
    pub(crate) fn integer(self) -> Option<i64> {
        match self {
            Element::Integer(value) => Some(value),
            Element::Text(_) => None,
        }
    }

    pub(crate) fn equals(&self, data: &[u8]) -> bool {
        self.bytes(&mut itoa::Buffer::new()) == data
    }
}

fn written_bytes(elements: &[u8], back_bytes: usize) -> usize {
    HEAD_BYTES + elements.len() + back_bytes + 1
}

/// Writes a listpack, adding each element's back-length.
pub(super) fn write_elements(elements: &[u8], back_bytes: usize, out: &mut Vec<u8>) {
    let begin = out.len();
    out.reserve(written_bytes(elements, back_bytes));
    out.extend_from_slice(&[0; HEAD_BYTES]);
    let (mut rest, mut count) = (elements, 0usize);
    while let Some(length) = encoded_bytes(rest) {
        let (element, behind) = rest.split_at(length);
        match rest.first_chunk::<SHORT_BYTES_MAX>() {
            // A copy of fixed size needs no call.
            Some(chunk) if length <= SHORT_BYTES_MAX => {
                out.extend_from_slice(chunk);
                out.truncate(out.len() - SHORT_BYTES_MAX + length);
            }
            _ => out.extend_from_slice(element),
        }
        match length {
            0..=127 => out.push(length as u8),
            _ => out.extend_from_slice(back_length(length, &mut [0; 5])),
        }
        rest = behind;
        count += 1;
    }
    out.push(END);
    let length = u32::try_from(out.len() - begin).unwrap_or(u32::MAX);
    out[begin..begin + 4].copy_inline(&length.to_le_bytes());
    let count = u16::try_from(count).unwrap_or(u16::MAX);
    out[begin + 4..begin + HEAD_BYTES].copy_inline(&count.to_le_bytes());
}

/// Writes a listpack from elements that already have back-lengths.
pub(super) fn write_whole(elements: &[u8], count: usize, out: &mut Vec<u8>) {
    let length = HEAD_BYTES + elements.len() + 1;
    out.reserve(length);
    out.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(&u16::try_from(count).unwrap_or(u16::MAX).to_le_bytes());
    out.extend_from_slice(elements);
    out.push(END);
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Listpack {
    bytes: Box<[u8]>,
    /// Total size of the back-lengths in the serialized form.
    back_bytes: u32,
}

/// Encoded elements ready to be appended to a listpack.
#[derive(Default)]
pub(crate) struct Elements {
    bytes: Vec<u8>,
    back_bytes: usize,
}

impl Elements {
    #[inline]
    pub(crate) fn push_element(&mut self, element: Element<'_>) {
        let start = self.bytes.len();
        if start == 0 {
            self.bytes.reserve(256);
        }
        element.encode(&mut self.bytes);
        self.back_bytes += back_length_bytes(self.bytes.len() - start);
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn push_integer(&mut self, value: i64) {
        self.push_element(Element::Integer(value));
    }

    /// Appends a string. A canonical integer is stored as an integer.
    pub(crate) fn push(&mut self, data: &[u8]) {
        self.push_element(Element::parse(data));
    }

    /// Serializes the elements as a listpack in Redis' format.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        write_elements(&self.bytes, self.back_bytes, out);
    }
}

impl Listpack {
    /// Offset of the first element.
    pub(crate) const FIRST: usize = 0;

    /// Parses and fully validates a listpack in Redis' format.
    pub(crate) fn parse(written: &[u8]) -> Result<Self, &'static str> {
        let Some(([a, b, c, d, e, f], body)) = written.split_first_chunk() else {
            return Err("listpack ends early");
        };
        if u32::from_le_bytes([*a, *b, *c, *d]) as usize != written.len() {
            return Err("listpack length does not match its size");
        }
        let Some((&END, mut rest)) = body.split_last() else {
            return Err("listpack length does not match its size");
        };
        let announced = u16::from_le_bytes([*e, *f]);
        let (mut bytes, mut back_bytes, mut count) = (Vec::with_capacity(rest.len()), 0, 0usize);
        while !rest.is_empty() {
            let length = encoded_bytes(rest).ok_or("invalid listpack element")?;
            let (element, behind) = rest.split_at(length);
            let mut back = [0; 5];
            let back = back_length(length, &mut back);
            rest = behind.strip_prefix(back).ok_or("listpack element has an invalid back-length")?;
            bytes.extend_from_slice(element);
            back_bytes += back.len();
            count += 1;
        }
        if announced != u16::MAX && usize::from(announced) != count {
            return Err("listpack count does not match its elements");
        }
        let back_bytes = u32::try_from(back_bytes).map_err(|_| "listpack is too long")?;
        Ok(Listpack { bytes: bytes.into(), back_bytes })
    }

    /// Serializes the listpack in Redis' format.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        write_elements(&self.bytes, self.back_bytes as usize, out);
    }

    /// Length of the serialized form.
    pub(crate) fn written_bytes(&self) -> usize {
        written_bytes(&self.bytes, self.back_bytes as usize)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the element at `at` and the offset of the next one, or `None` at the end.
    #[inline(always)]
    pub(crate) fn get(&self, at: usize) -> Option<(Element<'_>, usize)> {
        let (element, length) = decode(self.bytes.get(at..)?)?;
        Some((element, at + length))
    }

    /// Returns the integer at `at` and the offset of the next element.
    #[inline(always)]
    pub(crate) fn integer(&self, at: usize) -> Option<(i64, usize)> {
        let (element, next) = self.get(at)?;
        Some((element.integer()?, next))
    }

    /// Offset of the element `count` positions after the one at `at`.
    #[inline]
    pub(crate) fn skip(&self, mut at: usize, count: usize) -> Option<usize> {
        for _ in 0..count {
            at += encoded_bytes(self.bytes.get(at..)?)?;
        }
        Some(at)
    }

    /// Appends elements. The allocation keeps an exact size, because the allocator makes small in-place
    /// growth cheap.
    pub(crate) fn append(&mut self, more: &Elements) {
        let mut bytes = std::mem::take(&mut self.bytes).into_vec();
        bytes.reserve_exact(more.bytes.len());
        bytes.extend_from_slice(&more.bytes);
        self.bytes = bytes.into_boxed_slice();
        self.back_bytes = self.back_bytes.saturating_add(u32::try_from(more.back_bytes).unwrap_or(u32::MAX));
    }

    /// Replaces the integer at `at`.
    pub(crate) fn set_integer(&mut self, at: usize, value: i64) {
        let Some((_, next)) = self.get(at) else { return };
        // The back-length of an integer is always 1 byte, so `back_bytes` is unchanged.
        let element = integer_bytes(value);
        if element.len() == next - at {
            self.bytes[at..next].copy_from_slice(&element);
        } else {
            let mut bytes = std::mem::take(&mut self.bytes).into_vec();
            bytes.splice(at..next, element.iter().copied());
            self.bytes = bytes.into_boxed_slice();
        }
    }
}

/// Decodes the first element and its length. Returns `None` if the input is empty or truncated.
#[inline(always)]
pub(crate) fn decode(bytes: &[u8]) -> Option<(Element<'_>, usize)> {
    let &head = bytes.first()?;
    /// Little-endian with the sign in the last byte.
    #[inline(always)]
    fn number<const N: usize>(bytes: &[u8]) -> Option<(Element<'_>, usize)> {
        let mut wide = [0_u8; 8];
        wide[8 - N..].copy_inline(bytes.get(1..1 + N)?);
        Some((Element::Integer(i64::from_le_bytes(wide) >> (64 - 8 * N)), 1 + N))
    }
    let text = |from: usize, length: usize| -> Option<(Element<'_>, usize)> {
        Some((Element::Text(bytes.get(from..from.checked_add(length)?)?), from + length))
    };
    match head {
        0x00..=0x7f => Some((Element::Integer(i64::from(head)), 1)),
        0x80..=0xbf => text(1, usize::from(head & 0x3f)),
        0xc0..=0xdf => {
            let bits = u16::from(head & 0x1f) << 8 | u16::from(*bytes.get(1)?);
            Some((Element::Integer(i64::from((bits << 3) as i16) >> 3), 2))
        }
        0xe0..=0xef => text(2, usize::from(head & 0x0f) << 8 | usize::from(*bytes.get(1)?)),
        0xf0 => {
            let length: [u8; 4] = bytes.get(1..5)?.try_into().ok()?;
            text(5, u32::from_le_bytes(length) as usize)
        }
        0xf1 => number::<2>(bytes),
        0xf2 => number::<3>(bytes),
        0xf3 => number::<4>(bytes),
        0xf4 => number::<8>(bytes),
        _ => None,
    }
}

/// An encoded integer, or the header of a string.
#[derive(Clone, Copy)]
pub(super) struct Head {
    bytes: [u8; 16],
    len: usize,
}

impl Head {
    /// The first byte, and then `len - 1` bytes of `rest` in little-endian order.
    #[inline(always)]
    fn new(first: u8, rest: u64, len: usize) -> Self {
        Head { bytes: (u128::from(rest) << 8 | u128::from(first)).to_le_bytes(), len }
    }

    /// A copy of fixed size needs no call.
    #[inline]
    fn append_to(self, out: &mut Vec<u8>) {
        let end = out.len() + self.len;
        out.extend_from_slice(&self.bytes);
        out.truncate(end);
    }
}

impl std::ops::Deref for Head {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

#[inline]
pub(super) fn integer_bytes(value: i64) -> Head {
    let (first, len) = match value {
        0..=127 => (value as u8, 1),
        -4096..=4095 => (0xc0 | (value >> 8) as u8 & 0x1f, 2),
        -32_768..=32_767 => (0xf1, 3),
        -8_388_608..=8_388_607 => (0xf2, 4),
        -2_147_483_648..=2_147_483_647 => (0xf3, 5),
        _ => (0xf4, 9),
    };
    Head::new(first, value.cast_unsigned(), len)
}

/// The header for a string of this length.
#[inline]
pub(super) fn text_head(length: usize) -> Head {
    let (first, len) = match length {
        0..=63 => (0x80 | length as u8, 1),
        64..=4095 => (0xe0 | (length >> 8) as u8, 2),
        _ => (0xf0, 5),
    };
    Head::new(first, length as u64, len)
}

/// Length of the first element, without decoding it.
#[inline(always)]
pub(super) fn encoded_bytes(bytes: &[u8]) -> Option<usize> {
    let &head = bytes.first()?;
    let length = match head {
        0x80..=0xbf => usize::from(head) - 0x7f,
        0x00..=0x7f => 1,
        0xc0..=0xdf => 2,
        0xe0..=0xef => 2 + (usize::from(head & 0x0f) << 8 | usize::from(*bytes.get(1)?)),
        0xf0 => {
            let length: [u8; 4] = bytes.get(1..5)?.try_into().ok()?;
            5 + u32::from_le_bytes(length) as usize
        }
        0xf1 => 3,
        0xf2 => 4,
        0xf3 => 5,
        0xf4 => 9,
        _ => return None,
    };
    (length <= bytes.len()).then_some(length)
}

/// Size of an element's back-length, at 7 bits per byte. The irregular bounds match Redis.
#[inline]
pub(crate) fn back_length_bytes(length: usize) -> usize {
    match length {
        0..=127 => 1,
        128..=16_382 => 2,
        16_383..=2_097_150 => 3,
        2_097_151..=268_435_454 => 4,
        _ => 5,
    }
}

/// Encodes a back-length for reading in reverse: the high 7 bits come first, and every byte except the first
/// has its top bit set.
#[inline]
pub(super) fn back_length(length: usize, buffer: &mut [u8; 5]) -> &[u8] {
    let count = back_length_bytes(length);
    for (at, byte) in buffer[..count].iter_mut().enumerate() {
        let bits = (length >> (7 * (count - 1 - at))) as u8 & 0x7f;
        *byte = if at == 0 { bits } else { bits | 0x80 };
    }
    &buffer[..count]
}

impl Defrag for Listpack {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.slice(&mut self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack_of(words: &[impl AsRef<[u8]>]) -> Listpack {
        let (mut pack, mut elements) = (Listpack::default(), Elements::default());
        words.iter().for_each(|data| elements.push(data.as_ref()));
        pack.append(&elements);
        pack
    }

    fn written(pack: &Listpack) -> Vec<u8> {
        let mut bytes = Vec::new();
        pack.write(&mut bytes);
        assert_eq!(bytes.len(), pack.written_bytes());
        bytes
    }

    #[test]
    fn elements_round_trip() {
        let long = [b'x'; 70_000];
        let words: Vec<Vec<u8>> = [0i64, 1, 127, 128, -1, 4095, -4096, 4096, -4097, 32_767, -32_768, 32_768]
            .iter()
            .chain(&[8_388_607, -8_388_608, 8_388_608, 2_147_483_648, -2_147_483_649, i64::MAX, i64::MIN])
            .map(|n| n.to_string().into_bytes())
            .chain(
                [0, 1, 63, 64, 125, 126, 127, 4095, 4096, 16_376, 16_377, 16_378, 16_379, 16_380, 70_000]
                    .map(|n| long[..n].to_vec()),
            )
            .chain([b"007".to_vec(), b"-0".to_vec(), b"+1".to_vec()])
            .collect();
        let pack = Listpack::parse(&written(&pack_of(&words))).unwrap();
        let mut at = Listpack::FIRST;
        for data in &words {
            let (element, next) = pack.get(at).unwrap();
            assert!(element.equals(data), "{}", data.len());
            at = next;
        }
        assert!(pack.get(at).is_none());
    }

    #[test]
    fn an_integer_is_replaced_by_a_longer_one() {
        let mut pack = pack_of(&[&b"1"[..], b"word"]);
        pack.set_integer(Listpack::FIRST, 100);
        pack.set_integer(Listpack::FIRST, 1_000_000);
        let pack = Listpack::parse(&written(&pack)).unwrap();
        let (value, next) = pack.integer(Listpack::FIRST).unwrap();
        assert_eq!(value, 1_000_000);
        assert_eq!(pack.get(next).unwrap().0, Element::Text(b"word"));
    }

    #[test]
    fn corrupt_input_is_rejected_or_round_trips() {
        let whole = written(&pack_of(&[&b"1"[..], b"field", b"300", b"value"]));
        for at in 0..whole.len() {
            assert!(Listpack::parse(&whole[..at]).is_err());
            for bits in 1..=255 {
                let mut bytes = whole.clone();
                bytes[at] ^= bits;
                // Any accepted input must serialize back to the same bytes.
                if let Ok(pack) = Listpack::parse(&bytes)
                    && bytes[4..6] != [0xff; 2]
                {
                    assert_eq!(written(&pack), bytes);
                }
            }
        }
    }
}
