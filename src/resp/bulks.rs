//! Many short strings of one reply. Appended one by one, each waits three times for the length of the buffer to
//! be stored and loaded again; here they are gathered on the stack, with the length in a register.
//!
//! Promise: the same bytes as [`Writer::bulk`] of each.

use super::Writer;

const GATHERED_BYTES_MAX: usize = 2048;
/// Their lengths have one or two digits.
const SHORT_BYTES_MAX: usize = 99;
const ENCODED_BYTES_MAX: usize = SHORT_BYTES_MAX + b"$99\r\n\r\n".len();

/// The strings of one call of [`Writer::bulks`].
pub struct Bulks<'b, 'w> {
    writer: &'b mut Writer<'w>,
    gathered: &'b mut [u8; GATHERED_BYTES_MAX],
    length: usize,
}

impl<'w> Writer<'w> {
    /// Writes what `fill` pushes, each as a bulk string.
    #[inline(always)]
    pub fn bulks(&mut self, fill: impl FnOnce(&mut Bulks<'_, 'w>)) {
        let mut bulks = Bulks { writer: self, gathered: &mut [0; GATHERED_BYTES_MAX], length: 0 };
        fill(&mut bulks);
        bulks.hand_on();
    }
}

impl Bulks<'_, '_> {
    #[inline(always)]
    pub fn push(&mut self, bytes: &[u8]) {
        if bytes.len() > SHORT_BYTES_MAX {
            self.hand_on();
            return self.writer.bulk(bytes);
        }
        if self.length > GATHERED_BYTES_MAX - ENCODED_BYTES_MAX {
            self.hand_on();
        }
        let (header, begin) = match bytes.len() as u8 {
            digit @ 0..10 => ([b'$', b'0' + digit, b'\r', b'\n', 0], 4),
            two => ([b'$', b'0' + two / 10, b'0' + two % 10, b'\r', b'\n'], 5),
        };
        let (room, end) = (&mut self.gathered[self.length..][..ENCODED_BYTES_MAX], begin + bytes.len());
        room[..header.len()].copy_from_slice(&header);
        room[begin..end].copy_from_slice(bytes);
        room[end..end + 2].copy_from_slice(b"\r\n");
        self.length += end + 2;
    }

    #[inline(always)]
    fn hand_on(&mut self) {
        let gathered = &self.gathered[..std::mem::take(&mut self.length)];
        if !gathered.is_empty() && self.writer.takes_more() {
            self.writer.raw(gathered);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Protocol;

    #[test]
    fn strings_of_every_length_are_written_as_one_by_one() {
        let strings: Vec<_> = (0..400).map(|number| vec![number as u8; number % 103]).collect();
        let (mut together, mut singly) = (Vec::new(), Vec::new());
        Writer::new(&mut together, Protocol::Resp2)
            .bulks(|bulks| strings.iter().for_each(|it| bulks.push(it)));
        strings.iter().for_each(|it| Writer::new(&mut singly, Protocol::Resp2).bulk(it));
        assert_eq!(together, singly);
    }

    #[test]
    fn a_reply_stops_growing_beyond_its_room() {
        let mut out = Vec::new();
        let mut writer = Writer::with_room(&mut out, Protocol::Resp2, 5000);
        writer.bulks(|bulks| (0..10_000).for_each(|_| bulks.push(b"item")));
        assert!(writer.is_full() && writer.len() <= 5000 + GATHERED_BYTES_MAX);
    }
}
