//! Fast path for replies with many short strings. Appending one string stores and reloads the buffer length
//! three times, so the strings are gathered on the stack instead, with the length in a register.
//!
//! The output is identical to calling [`Writer::bulk`] for each string.

use super::Writer;
use crate::base::stdx::copy::CopyInline;

const GATHERED_BYTES_MAX: usize = 2048;
/// Maximum length of a short string, so that the length has at most 2 digits.
const SHORT_BYTES_MAX: usize = 99;
const ENCODED_BYTES_MAX: usize = SHORT_BYTES_MAX + b"$99\r\n\r\n".len();

/// The bulk header for each length, padded to 8 bytes so it can be written with one store.
const HEADERS: [[u8; 8]; SHORT_BYTES_MAX + 1] = {
    let (mut headers, mut length) = ([[0; 8]; SHORT_BYTES_MAX + 1], 0);
    while length <= SHORT_BYTES_MAX {
        headers[length] = match length as u8 {
            digit @ 0..10 => [b'$', b'0' + digit, b'\r', b'\n', 0, 0, 0, 0],
            two => [b'$', b'0' + two / 10, b'0' + two % 10, b'\r', b'\n', 0, 0, 0],
        };
        length += 1;
    }
    headers
};

/// The strings of one call of [`Writer::bulks`].
pub(crate) struct Bulks<'b, 'w> {
    writer: &'b mut Writer<'w>,
    gathered: &'b mut [u8; GATHERED_BYTES_MAX],
    length: usize,
}

impl<'w> Writer<'w> {
    /// Writes what `fill` pushes, each as a bulk string.
    #[inline(always)]
    pub(crate) fn bulks(&mut self, fill: impl FnOnce(&mut Bulks<'_, 'w>)) {
        let mut bulks = Bulks { writer: self, gathered: &mut [0; GATHERED_BYTES_MAX], length: 0 };
        fill(&mut bulks);
        bulks.flush();
    }
}

impl Bulks<'_, '_> {
    #[inline(always)]
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if bytes.len() > SHORT_BYTES_MAX {
            self.flush();
            return self.writer.bulk(bytes);
        }
        if self.length > GATHERED_BYTES_MAX - ENCODED_BYTES_MAX {
            self.flush();
        }
        let (header, begin) = (HEADERS[bytes.len()], if bytes.len() < 10 { 4 } else { 5 });
        let (room, end) = (&mut self.gathered[self.length..][..ENCODED_BYTES_MAX], begin + bytes.len());
        room[..header.len()].copy_inline(&header);
        copy_short(&mut room[begin..end], bytes);
        room[end..end + 2].copy_inline(b"\r\n");
        self.length += end + 2;
    }

    #[inline(always)]
    fn flush(&mut self) {
        let gathered = &self.gathered[..std::mem::take(&mut self.length)];
        if !gathered.is_empty() && self.writer.takes_more() {
            self.writer.raw(gathered);
        }
    }
}

/// Copies with two fixed-size moves that may overlap, because calling `memcpy` would cost more than the copy.
#[inline(always)]
fn copy_short(to: &mut [u8], from: &[u8]) {
    #[inline(always)]
    fn ends<const N: usize>(to: &mut [u8], from: &[u8]) {
        let back = from.len() - N;
        to[..N].copy_inline(&from[..N]);
        to[back..][..N].copy_inline(&from[back..][..N]);
    }
    match from.len() {
        65..=128 => ends::<64>(to, from),
        33..=64 => ends::<32>(to, from),
        17..=32 => ends::<16>(to, from),
        8..=16 => ends::<8>(to, from),
        4..=7 => ends::<4>(to, from),
        _ => to.copy_from_slice(from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::Protocol;

    #[test]
    fn output_matches_bulk_for_every_length() {
        let string = |number: usize| (number..).take(number % 103).map(|byte| byte as u8).collect();
        let strings: Vec<Vec<u8>> = (0..400).map(string).collect();
        let (mut together, mut singly) = (Vec::new(), Vec::new());
        Writer::new(&mut together, Protocol::Resp2)
            .bulks(|bulks| strings.iter().for_each(|it| bulks.push(it)));
        strings.iter().for_each(|it| Writer::new(&mut singly, Protocol::Resp2).bulk(it));
        assert_eq!(together, singly);
    }

    #[test]
    fn reply_stops_growing_at_its_limit() {
        let mut out = Vec::new();
        let mut writer = Writer::with_room(&mut out, Protocol::Resp2, 5000);
        writer.bulks(|bulks| (0..10_000).for_each(|_| bulks.push(b"item")));
        assert!(writer.is_full() && writer.len() <= 5000 + GATHERED_BYTES_MAX);
    }
}
