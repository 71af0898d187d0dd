//! LZF compression and decompression, which Redis uses for long strings. The format consists of literal runs
//! of up to 32 bytes and back references of 3 to 264 bytes within the last 8 KiB.

/// Output that is allocated on the strength of the declared length alone.
const TRUSTED_BYTES_MAX: usize = 1 << 20;

/// Decompresses `packed` to `length` bytes.
pub(crate) fn unpack(packed: &[u8], length: usize) -> Result<Vec<u8>, &'static str> {
    let mut out = Vec::new();
    unpack_into(packed, length, &mut out).map(|()| out)
}

/// Like [`unpack`], but appends to `out`. A large allocation follows the actual output, not the declared length.
pub(crate) fn unpack_into(packed: &[u8], length: usize, out: &mut Vec<u8>) -> Result<(), &'static str> {
    const TOO_LONG: &str = "compressed string is longer than declared";
    // A 3-byte reference yields at most 264 bytes, so valid input cannot exceed this bound.
    if length > packed.len().saturating_mul(REFERENCE_BYTES_MAX) {
        return Err("declared length of compressed string is too large");
    }
    let start = out.len();
    let (mut rest, mut at, mut room) = (packed, 0, length.min(TRUSTED_BYTES_MAX));
    out.resize(start + room, 0);
    while !rest.is_empty() {
        if room < length && room - at < REFERENCE_BYTES_MAX {
            room = length.min(2 * room);
            out.reserve_exact(start + room - out.len());
            out.resize(start + room, 0);
        }
        let out = &mut out[start..];
        let control = usize::from(take(&mut rest)?);
        if control < RUN_BYTES_MAX {
            let count = control + 1;
            // A copy of fixed size needs no call. Later output replaces the excess.
            match (rest.first_chunk::<RUN_BYTES_MAX>(), out[at..].first_chunk_mut()) {
                (Some(from), Some(to)) => *to = *from,
                _ => {
                    let run = rest.get(..count).ok_or("compressed string ends early")?;
                    out.get_mut(at..at + count).ok_or(TOO_LONG)?.copy_from_slice(run);
                }
            }
            (rest, at) = (&rest[count..], at + count);
        } else {
            let mut count = (control >> 5) + 2;
            if count == 9 {
                count += usize::from(take(&mut rest)?);
            }
            let distance = ((control & 0x1f) << 8 | usize::from(take(&mut rest)?)) + 1;
            let from = at.checked_sub(distance).ok_or("compressed string refers to data before its start")?;
            if at + count > out.len() {
                return Err(TOO_LONG);
            }
            copy_reference(out, from, at, count);
            at += count;
        }
    }
    if at == length { Ok(()) } else { Err("compressed string is shorter than declared") }
}

/// Copies `count` bytes from `from` to `at`. Bytes after them may be overwritten.
#[inline(always)]
fn copy_reference(out: &mut [u8], from: usize, mut at: usize, count: usize) {
    const CHUNK_BYTES: usize = 16;
    let end = at + count;
    // `copy_within` is not inlined, so it would call `memmove` even for a fixed size.
    if count <= CHUNK_BYTES.min(at - from)
        && let Some(&chunk) = out[from..].first_chunk::<CHUNK_BYTES>()
        && let Some(to) = out[at..].first_chunk_mut()
    {
        *to = chunk;
    } else if at - from == 1 {
        let byte = out[from];
        out[at..end].fill(byte);
    } else {
        // The source may overlap the target, so each step copies only what exists already.
        while at < end {
            let step = (at - from).min(end - at);
            out.copy_within(from..from + step, at);
            at += step;
        }
    }
}

#[inline(always)]
fn take(rest: &mut &[u8]) -> Result<u8, &'static str> {
    let (&byte, after) = rest.split_first().ok_or("compressed string ends early")?;
    *rest = after;
    Ok(byte)
}

/// The length of the common prefix, or at least `REFERENCE_BYTES_MAX`. `earlier` must be the longer slice.
#[inline]
fn common_prefix(earlier: &[u8], later: &[u8]) -> usize {
    let mut length = 0;
    while let (Some(one), Some(other)) = (earlier[length..].first_chunk(), later[length..].first_chunk()) {
        let difference = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if difference != 0 || length >= REFERENCE_BYTES_MAX {
            return length + difference.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + earlier[length..].iter().zip(&later[length..]).take_while(|(one, other)| one == other).count()
}

const TABLE_BITS: u32 = 13;
const RUN_BYTES_MAX: usize = 32;
const REFERENCE_BYTES_MAX: usize = 264;
const DISTANCE_MAX: usize = 1 << 13;
/// The search step grows by 1 after each run of this many bytes without a match. This detects incompressible
/// data in a fifth of the time and costs compressible data about 0.1%.
const SKIP_STEP_BYTES: usize = 64;

/// After this many consecutive incompressible strings, only one in `SAMPLE_INTERVAL` is tried until one
/// compresses. Images, encrypted values and compressed data tend to come in bulk. Strings longer than
/// `SKIPPED_BYTES_MAX` are always tried, because that is cheap relative to their length.
const FAILURES_MAX: u32 = 64;
const SAMPLE_INTERVAL: u32 = 16;
const SKIPPED_BYTES_MAX: usize = 4096;

/// Compresses strings independently, and tracks whether recent ones were compressible.
pub(crate) struct Compressor {
    /// Last position of each 3-byte hash, counted from the start of the first string.
    table: Vec<u32>,
    /// Position of the current string on the same scale.
    base: u32,
    out: Vec<u8>,
    /// Number of consecutive strings that did not compress or were skipped.
    failures: u32,
}

impl Default for Compressor {
    fn default() -> Self {
        Compressor { table: vec![0; 1 << TABLE_BITS], base: 1, out: Vec::new(), failures: 0 }
    }
}

impl Compressor {
    /// Runs `work` with a compressor that behaves like a new one. Clearing a new table would cost more than compressing
    /// a small value, so each thread keeps one.
    pub(crate) fn with_reused<R>(work: impl FnOnce(&mut Compressor) -> R) -> R {
        thread_local!(static SPARE: std::cell::Cell<Option<Compressor>> = const { std::cell::Cell::new(None) });
        let mut compressor = SPARE.take().unwrap_or_default();
        let result = work(&mut compressor);
        SPARE.set(Some(Compressor { out: Vec::new(), failures: 0, ..compressor }));
        result
    }

    /// Like `pack`, but also returns `None` without trying if recent strings were incompressible.
    pub(crate) fn pack_if_promising(&mut self, bytes: &[u8], bytes_max: usize) -> Option<&[u8]> {
        self.failures = self.failures.saturating_add(1);
        if self.failures > FAILURES_MAX
            && !self.failures.is_multiple_of(SAMPLE_INTERVAL)
            && bytes.len() <= SKIPPED_BYTES_MAX
        {
            return None;
        }
        let fits = self.pack(bytes, bytes_max).is_some();
        if fits {
            self.failures = 0;
        }
        fits.then_some(&self.out)
    }

    /// Compresses a short piece even if that makes it longer. The result depends only on the piece.
    pub(crate) fn pack_piece(&mut self, piece: &[u8]) -> &[u8] {
        let Some(packed) = self.pack(piece, usize::MAX) else { unreachable!("a piece is far below 4 GiB") };
        packed
    }

    /// Returns `None` if the output would exceed `bytes_max`.
    pub(crate) fn pack(&mut self, bytes: &[u8], bytes_max: usize) -> Option<&[u8]> {
        let length = u32::try_from(bytes.len()).ok()?;
        if self.base.checked_add(length).is_none() {
            self.table.fill(0);
            self.base = 1;
        }
        self.base.checked_add(length)?;
        self.out.clear();
        self.out.reserve(bytes.len().min(1 << 16));
        let (mut at, mut run) = (0, 0);
        while let Some(&[a, b, c]) = bytes.get(at..).and_then(|rest| rest.first_chunk::<3>()) {
            let hash = u32::from_le_bytes([a, b, c, 0]).wrapping_mul(0x9e37_79b1) >> (32 - TABLE_BITS);
            let slot = &mut self.table[hash as usize];
            let before = std::mem::replace(slot, self.base + at as u32);
            let candidate = before.checked_sub(self.base).map(|before| before as usize);
            let candidate =
                candidate.filter(|&from| at - from <= DISTANCE_MAX && bytes[from..from + 3] == [a, b, c]);
            let Some(from) = candidate else {
                at += 1 + (at - run) / SKIP_STEP_BYTES;
                continue;
            };
            let limit = (bytes.len() - at).min(REFERENCE_BYTES_MAX);
            let count = 3 + common_prefix(&bytes[from + 3..], &bytes[at + 3..]).min(limit - 3);
            self.put_run_of(&bytes[run..], at - run);
            self.put_reference(at - from - 1, count - 2);
            if self.out.len() > bytes_max {
                break;
            }
            at += count;
            run = at;
        }
        if self.out.len() <= bytes_max {
            self.put_run(&bytes[run..]);
        }
        // Advancing the base invalidates this string's table entries for later strings.
        self.base += length;
        if self.out.capacity() > 1 << 20 && self.out.len() > bytes_max {
            self.out = Vec::new();
            return None;
        }
        (self.out.len() <= bytes_max).then_some(&self.out[..])
    }

    /// Writes the first `length` bytes. Most runs are short, and a copy of fixed size needs no call.
    #[inline]
    fn put_run_of(&mut self, bytes: &[u8], length: usize) {
        match bytes.first_chunk::<16>() {
            Some(chunk) if (1..=chunk.len()).contains(&length) => {
                self.out.push(length as u8 - 1);
                self.out.extend_from_slice(chunk);
                self.out.truncate(self.out.len() - chunk.len() + length);
            }
            _ => self.put_run(&bytes[..length]),
        }
    }

    #[inline]
    fn put_run(&mut self, bytes: &[u8]) {
        for run in bytes.chunks(RUN_BYTES_MAX) {
            self.out.push(run.len() as u8 - 1);
            self.out.extend_from_slice(run);
        }
    }

    #[inline]
    fn put_reference(&mut self, distance: usize, count: usize) {
        let high = (distance >> 8) as u8;
        if count < 7 {
            self.out.push((count as u8) << 5 | high);
        } else {
            self.out.push(7 << 5 | high);
            self.out.push((count - 7) as u8);
        }
        self.out.push(distance as u8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_and_overlapping_references_unpack() {
        // "abc", then nine bytes from three back: abcabcabcabc.
        assert_eq!(unpack(&[2, b'a', b'b', b'c', 0xe0, 0, 2], 12), Ok(b"abcabcabcabc".to_vec()));
        assert_eq!(unpack(&[0, b'x', 0x20, 0], 4), Ok(b"xxxx".to_vec()));
    }

    #[test]
    fn malformed_input_is_rejected() {
        assert!(unpack(&[2, b'a'], 3).is_err());
        assert!(unpack(&[0x20, 5], 3).is_err());
        assert!(unpack(&[0, b'x'], usize::MAX).is_err());
        assert!(unpack(&[0, b'x', 0x20, 0], 3).is_err());
    }

    #[test]
    fn appended_string_cannot_refer_to_earlier_output() {
        let mut out = b"earlier".to_vec();
        assert_eq!(unpack_into(&[0, b'x', 0x20, 0], 4, &mut out), Ok(()));
        assert_eq!(out, b"earlierxxxx");
        assert!(unpack_into(&[0, b'x', 0x20, 1], 4, &mut out).is_err());
    }

    #[test]
    fn large_allocation_follows_the_output() {
        let bytes = b"0123456789".repeat(TRUSTED_BYTES_MAX / 4);
        let packed = Compressor::default().pack_piece(&bytes).to_vec();
        assert!(unpack(&packed, bytes.len()) == Ok(bytes));
        let (literals, mut out) = ([0, b'x'].repeat(50_000), Vec::new());
        assert!(unpack_into(&literals, 20 * TRUSTED_BYTES_MAX, &mut out).is_err());
        assert!(out.capacity() <= TRUSTED_BYTES_MAX);
    }

    #[test]
    fn incompressible_strings_are_sampled_until_one_compresses() {
        let mut packer = Compressor::default();
        let mut random = crate::base::stdx::Rng::with_seed(7);
        let mut noise = vec![0; 1000];
        for _ in 0..1000 {
            random.fill(&mut noise);
            assert_eq!(packer.pack_if_promising(&noise, 996), None);
        }
        let long = vec![b'x'; SKIPPED_BYTES_MAX + 1];
        assert!(packer.pack_if_promising(&long, 4000).is_some(), "a long one is always tried");
        for _ in 0..1000 {
            random.fill(&mut noise);
            assert_eq!(packer.pack_if_promising(&noise, 996), None);
        }
        let text = [b'x'; 1000];
        let missed = (0..1000).take_while(|_| packer.pack_if_promising(&text, 996).is_none()).count();
        assert!((1..SAMPLE_INTERVAL as usize).contains(&missed), "{missed}");
        assert!((0..1000).all(|_| packer.pack_if_promising(&text, 996).is_some()));
    }

    #[test]
    fn round_trip_is_independent_of_earlier_strings() {
        let mut packer = Compressor::default();
        let mut random = crate::base::stdx::Rng::with_seed(7);
        for round in 0..400 {
            let letters = 1 + round % 40;
            let bytes: Vec<u8> =
                (0..random.usize(3..20_000)).map(|_| b'a' + random.u8(0..letters as u8)).collect();
            match packer.pack(&bytes, bytes.len() - 3) {
                Some(packed) => assert_eq!(unpack(packed, bytes.len()).as_ref(), Ok(&bytes)),
                None => assert!(letters > 8 || bytes.len() < 100, "{} of {letters} letters", bytes.len()),
            }
        }
        let same = vec![b'x'; 100_000];
        assert!(packer.pack(&same, 1300).is_some());
        packer.base = u32::MAX - 10;
        let packed = packer.pack(&same, 1300).map(<[u8]>::to_vec);
        assert_eq!(unpack(&packed.unwrap(), same.len()), Ok(same), "the position counter was reset");
    }
}
