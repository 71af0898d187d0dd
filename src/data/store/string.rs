//! A string value: a number, a few bytes inside the entry, or bytes on the heap.

use super::cow::Retained;
use super::defrag::{Cycle, Defrag};
use super::shared_string::{SharedString, StringView};
use super::unaligned::UnalignedBytes;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::size_class::block_bytes;
use std::ops::Range;
use std::sync::Arc;

const INLINE_BYTES_MAX: usize = 15;
/// Length of `i64::MIN` in decimal.
const INTEGER_BYTES_MAX: usize = 20;
/// Maximum length for which Redis reports an unmodified string as `embstr`.
const EMBSTR_BYTES_MAX: usize = 44;
/// Up to this length, [`Str::grown`] stores the bytes without a `Vec`, which saves 32 bytes. It covers a sparse
/// HyperLogLog. For a longer string the saving is negligible, and releasing spare capacity may copy it.
const EXACT_BYTES_MAX: usize = 4096;
/// Snapshots and replies copy shorter strings, which takes less than one slice.
const SHARED_BYTES_MIN: usize = 64 * 1024;

/// A string value in 16 bytes. Always returns exactly the bytes it was created from.
#[derive(Clone)]
pub struct Str(Repr);

#[derive(Clone)]
enum Repr {
    Int(i64),
    Inline(Inline),
    Plain(PlainBytes),
    /// An allocation of exact size that counts as modified, which determines its Redis encoding name.
    Modified(UnalignedBytes),
    /// Modified in place, with spare capacity for appends.
    #[expect(clippy::box_collection, reason = "a Vec does not fit in 16 bytes")]
    Growable(Box<Vec<u8>>),
    /// A large string that a snapshot or a reply reads, or has read.
    Shared(Box<SharedString>),
}

/// A string on the heap as SET stored it.
#[derive(Clone)]
struct PlainBytes {
    buffer: UnalignedBytes<5>,
    /// Unused bytes at the end of `buffer`, left by a shorter overwrite. A `u16` stored as bytes to keep the
    /// alignment at 1.
    spare: [u8; 2],
}

impl PlainBytes {
    #[inline]
    fn as_slice(&self) -> &[u8] {
        &self.buffer[..self.buffer.len() - usize::from(u16::from_ne_bytes(self.spare))]
    }

    /// Overwrites the contents, unless `bytes` does not fit or would waste too much of the buffer.
    #[inline]
    fn overwrite(&mut self, bytes: &[u8]) -> bool {
        let spare = self.buffer.len().checked_sub(bytes.len()).filter(|&spare| spare <= bytes.len());
        let Some(spare) = spare.and_then(|spare| u16::try_from(spare).ok()) else { return false };
        self.buffer[..bytes.len()].copy_from_slice(bytes);
        self.spare = spare.to_ne_bytes();
        true
    }
}

/// The length comes first, so that the other variants of `Repr` and `Value` can use the 15 bytes after it.
#[derive(Clone)]
#[repr(C)]
struct Inline {
    len: InlineLen,
    data: [u8; INLINE_BYTES_MAX],
}

/// An enum, so that the compiler stores the tags of `Repr` and `Value` in the unused values of this byte.
#[derive(Clone, Copy)]
#[repr(u8)]
#[rustfmt::skip]
enum InlineLen { L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15 }

impl InlineLen {
    #[inline]
    fn new(len: usize) -> Option<Self> {
        use InlineLen::*;
        const ALL: [InlineLen; INLINE_BYTES_MAX + 1] =
            [L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15];
        ALL.get(len).copied()
    }
}

impl Str {
    /// As SET stores it: canonical integers become numbers.
    #[inline]
    pub fn new(bytes: &[u8]) -> Self {
        if bytes.len() <= INTEGER_BYTES_MAX
            && let Some(value) = parse_i64(bytes)
        {
            return Str(Repr::Int(value));
        }
        Str::text(bytes)
    }

    /// Stores the bytes as text even if they form an integer.
    #[inline]
    pub(crate) fn text(bytes: &[u8]) -> Self {
        let Some(len) = InlineLen::new(bytes.len()) else {
            return Str(Repr::Plain(PlainBytes { buffer: bytes.into(), spare: [0; 2] }));
        };
        let mut data = [0; INLINE_BYTES_MAX];
        data[..bytes.len()].copy_from_slice(bytes);
        Str(Repr::Inline(Inline { len, data }))
    }

    /// Like [`Str::new`] without a copy, if `bytes` are nearly all of `request`.
    pub(super) fn within(request: &Arc<Vec<u8>>, bytes: &[u8]) -> Option<Self> {
        SharedString::within(request, bytes).map(|shared| Str(Repr::Shared(Box::new(shared))))
    }

    pub(crate) fn int(value: i64) -> Self {
        Str(Repr::Int(value))
    }

    /// Replaces the contents, reusing the allocation if it fits.
    #[inline]
    pub(crate) fn assign(&mut self, bytes: &[u8]) {
        if let Repr::Plain(old) = &mut self.0
            && bytes.len() > INTEGER_BYTES_MAX
            && old.overwrite(bytes)
        {
            return;
        }
        if bytes.len() >= SHARED_BYTES_MIN
            && let Repr::Shared(old) = &mut self.0
            && old.overwrite(bytes)
        {
            return;
        }
        *self = Str::new(bytes);
    }

    #[inline]
    pub(crate) fn as_int(&self) -> Option<i64> {
        match &self.0 {
            Repr::Int(value) => Some(*value),
            _ => None,
        }
    }

    /// Returns the contents. `scratch` holds the digits of an integer.
    #[inline]
    pub(crate) fn bytes<'a>(&'a self, scratch: &'a mut itoa::Buffer) -> &'a [u8] {
        match &self.0 {
            Repr::Int(value) => scratch.format(*value).as_bytes(),
            Repr::Inline(inline) => &inline.data[..inline.len as usize],
            Repr::Plain(plain) => plain.as_slice(),
            Repr::Modified(bytes) => bytes,
            Repr::Growable(bytes) => bytes,
            Repr::Shared(shared) => shared.bytes(),
        }
    }

    /// The contents, if they are on the heap.
    #[inline(always)]
    pub(super) fn heap_slice(&self) -> Option<&[u8]> {
        match &self.0 {
            Repr::Plain(plain) => Some(plain.as_slice()),
            Repr::Modified(bytes) => Some(bytes),
            Repr::Growable(bytes) => Some(bytes),
            Repr::Shared(shared) => Some(shared.bytes()),
            Repr::Int(_) | Repr::Inline(_) => None,
        }
    }

    pub fn to_vec(&self) -> Vec<u8> {
        self.bytes(&mut itoa::Buffer::new()).to_vec()
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes(&mut itoa::Buffer::new()).len()
    }

    /// Shares the current contents without copying them. Returns `None` if the string is too short to benefit.
    #[inline]
    pub(crate) fn share(&mut self, retained: &Retained) -> Option<StringView> {
        self.is_large().then(|| self.make_shared().view(retained))
    }

    /// Whether sharing the contents is cheaper than copying them.
    #[inline]
    pub(crate) fn is_large(&self) -> bool {
        self.heap_slice().is_some_and(|bytes| bytes.len() >= SHARED_BYTES_MIN)
    }

    /// The current contents in one piece. While they are held, a change copies the whole string.
    pub(super) fn shared_bytes(&mut self) -> bytes::Bytes {
        self.make_shared().shared_bytes()
    }

    fn make_shared(&mut self) -> &mut SharedString {
        if !matches!(self.0, Repr::Shared(_)) {
            self.0 = Repr::Shared(Box::new(SharedString::new(self.take_vec())));
        }
        let Repr::Shared(shared) = &mut self.0 else { unreachable!("shared above") };
        shared
    }

    /// Changes the contents in place. `edit` may extend them, but must keep the existing bytes outside `changed`.
    #[inline]
    pub(crate) fn edit<R>(&mut self, changed: Range<usize>, edit: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        match &mut self.0 {
            Repr::Shared(shared) if shared.has_views() => shared.edit(changed, edit),
            _ => edit(self.make_raw()),
        }
    }

    /// The content as bytes to be changed in place. Unlike `edit`, it copies a string that a snapshot shares.
    #[inline]
    pub(crate) fn make_raw(&mut self) -> &mut Vec<u8> {
        if !matches!(self.0, Repr::Growable(_)) {
            self.0 = Repr::Growable(Box::new(self.take_vec()));
        }
        let Repr::Growable(bytes) = &mut self.0 else { unreachable!("made growable above") };
        bytes
    }

    /// Like [`Str::make_raw`] for a change that keeps the length. Needs no `Vec`, so it saves memory.
    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        if !matches!(self.0, Repr::Modified(_) | Repr::Growable(_)) {
            self.0 = Repr::Modified(self.take_vec().into());
        }
        match &mut self.0 {
            Repr::Modified(bytes) => bytes,
            Repr::Growable(bytes) => bytes,
            _ => unreachable!("marked as modified above"),
        }
    }

    /// Returns the contents, without copying them if they are on the heap. The caller must replace `self`.
    fn take_vec(&mut self) -> Vec<u8> {
        match &mut self.0 {
            Repr::Plain(plain) => {
                let len = plain.as_slice().len();
                plain.spare = [0; 2];
                let mut bytes = std::mem::take(&mut plain.buffer).into_vec();
                bytes.truncate(len);
                bytes
            }
            Repr::Modified(bytes) => std::mem::take(bytes).into_vec(),
            Repr::Growable(bytes) => std::mem::take(&mut **bytes),
            Repr::Shared(shared) => shared.take_vec(),
            Repr::Int(_) | Repr::Inline(_) => self.to_vec(),
        }
    }

    /// Creates a string that counts as modified in place, so it is never `embstr`.
    pub(crate) fn grown(bytes: Vec<u8>) -> Self {
        Str(match bytes.len() {
            0..=EXACT_BYTES_MAX => Repr::Modified(bytes.into()),
            _ => Repr::Growable(Box::new(bytes)),
        })
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.edit(0..0, |old| {
            // The size classes grow geometrically, and the rest of the current block is free.
            if old.capacity() - old.len() < bytes.len() {
                old.reserve_exact(block_bytes(old.len() + bytes.len()) - old.len());
            }
            old.extend_from_slice(bytes);
        });
    }

    /// Redis' encoding name.
    pub(crate) fn encoding(&self) -> &'static str {
        match &self.0 {
            Repr::Int(_) => "int",
            Repr::Inline(_) => "embstr",
            Repr::Plain(plain) if plain.as_slice().len() <= EMBSTR_BYTES_MAX => "embstr",
            Repr::Plain(_) | Repr::Modified(_) | Repr::Growable(_) | Repr::Shared(_) => "raw",
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Int(_) | Repr::Inline(_) => 0,
            Repr::Plain(plain) => plain.buffer.len(),
            Repr::Modified(bytes) => bytes.len(),
            Repr::Growable(bytes) => size_of::<Vec<u8>>() + bytes.capacity(),
            Repr::Shared(shared) => size_of::<SharedString>() + shared.capacity(),
        }
    }
}

impl std::fmt::Debug for Str {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\"", self.bytes(&mut itoa::Buffer::new()).escape_ascii())
    }
}

impl PartialEq for Str {
    fn eq(&self, other: &Self) -> bool {
        self.bytes(&mut itoa::Buffer::new()) == other.bytes(&mut itoa::Buffer::new())
    }
}

impl Defrag for Str {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if matches!(&self.0, Repr::Shared(shared) if !shared.has_views()) {
            self.make_raw();
        }
        match &mut self.0 {
            Repr::Plain(plain) => plain.buffer.defrag(cycle),
            Repr::Modified(bytes) => bytes.defrag(cycle),
            Repr::Growable(bytes) => {
                cycle.boxed(bytes);
                cycle.vec(bytes);
            }
            Repr::Int(_) | Repr::Inline(_) | Repr::Shared(_) => {}
        }
    }
}

const _: () = assert!(size_of::<Str>() == 16);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_round_trip() {
        for text in ["", "0", "-1", "007", "9223372036854775807", "9223372036854775808", "hello"] {
            assert_eq!(Str::new(text.as_bytes()).to_vec(), text.as_bytes());
        }
        let long = vec![b'x'; 100];
        let mut string = Str::new(&long);
        string.assign(&long[..80]);
        assert_eq!(string.to_vec(), &long[..80]);
        string.assign(b"12");
        assert_eq!(string.as_int(), Some(12));
    }

    #[test]
    fn matches_vec_model_with_encodings() {
        let mut rng = crate::base::stdx::Rng::with_seed(6);
        let (mut string, mut model, mut is_modified) = (Str::text(b""), Vec::new(), false);
        for _ in 0..20_000 {
            let len = if rng.u8(..50) == 0 { EXACT_BYTES_MAX - 1 + rng.usize(..3) } else { rng.usize(..50) };
            let bytes = vec![[b'1', b'x', 0xff][rng.usize(..3)]; len];
            match rng.u8(..6) {
                0 | 1 => {
                    string.assign(&bytes);
                    (model, is_modified) = (bytes, false);
                }
                2 => (string, model, is_modified) = (Str::grown(bytes.clone()), bytes, true),
                3 => {
                    string.append(&bytes);
                    model.extend_from_slice(&bytes);
                    is_modified = true;
                }
                4 => {
                    string.bytes_mut().reverse();
                    model.reverse();
                    is_modified = true;
                }
                _ => string = string.clone(),
            }
            let encoding = match parse_i64(&model) {
                _ if is_modified || model.len() > EMBSTR_BYTES_MAX => "raw",
                Some(_) => "int",
                None => "embstr",
            };
            assert_eq!((&string.to_vec(), string.encoding()), (&model, encoding));
            assert!(string.heap_slice().is_none_or(|bytes| bytes == model));
        }
    }

    #[test]
    fn encodings_follow_redis() {
        assert_eq!(Str::new(b"12").encoding(), "int");
        assert_eq!(Str::new(&[b'x'; 44]).encoding(), "embstr");
        assert_eq!(Str::new(&[b'x'; 45]).encoding(), "raw");
        let mut string = Str::new(b"1");
        string.append(b"2");
        assert_eq!((string.to_vec(), string.encoding()), (b"12".to_vec(), "raw"));
    }
}
