//! Sharing of a large string with snapshots and unsent replies.
//!
//! Commands need the string contiguous, so the owner keeps the buffer and changes it in place. Before a
//! change, each view saves the old contents of the affected blocks that it has not read yet. Extra memory
//! therefore depends on the bytes changed, not on the length of the string.

use super::cow::Retained;
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

const BLOCK_BYTES: usize = 4096;

/// The owner's side. Reading takes no lock.
pub(super) struct SharedString {
    bytes: Arc<Vec<u8>>,
    /// The lengths before and after the string, if `bytes` is the request that brought it. Such a string has no views.
    margins: (u32, u32),
    views: Vec<Weak<Mutex<ViewState>>>,
}

/// The lengths of requests whose buffer can become a stored string. A shorter one is copied within the CPU's cache. For
/// a longer one, removing the margins before a snapshot would delay clients.
pub(crate) const ADOPTED_REQUEST_BYTES: RangeInclusive<usize> = (512 << 10)..=(4 << 20);

/// Reads a string as it was when it was shared.
pub(crate) struct StringView(Arc<Mutex<ViewState>>);

struct ViewState {
    /// The owner's buffer. The owner removes this reference during a change, while it holds the lock.
    bytes: Option<Arc<Vec<u8>>>,
    unread: Range<usize>,
    /// The old contents of changed blocks, by block number.
    saved: BTreeMap<usize, Box<[u8]>>,
    retained: Retained,
    /// This view's contribution to `retained`.
    counted_bytes: usize,
}

fn lock(state: &Mutex<ViewState>) -> MutexGuard<'_, ViewState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn overlap(one: &Range<usize>, other: &Range<usize>) -> Range<usize> {
    one.start.max(other.start)..one.end.min(other.end)
}

fn blocks_of(bytes: &Range<usize>) -> Range<usize> {
    if bytes.is_empty() { 0..0 } else { bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES) }
}

impl ViewState {
    fn set_counted(&mut self, bytes: usize) {
        self.retained.replace(std::mem::replace(&mut self.counted_bytes, bytes), bytes);
    }

    fn save(&mut self, bytes: &[u8], changed: &Range<usize>) {
        let before = self.saved.len();
        for block in blocks_of(&overlap(changed, &self.unread)) {
            let range = block * BLOCK_BYTES..self.unread.end.min((block + 1) * BLOCK_BYTES);
            self.saved.entry(block).or_insert_with(|| bytes[range].into());
        }
        self.set_counted(self.counted_bytes + (self.saved.len() - before) * BLOCK_BYTES);
    }
}

impl Drop for ViewState {
    fn drop(&mut self) {
        self.set_counted(0);
    }
}

impl SharedString {
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        SharedString { bytes: Arc::new(bytes), margins: (0, 0), views: Vec::new() }
    }

    /// Keeps the request that contains `part`, unless that wastes more than 3% of the memory.
    pub(super) fn within(request: &Arc<Vec<u8>>, part: &[u8]) -> Option<Self> {
        let before = part.as_ptr().addr().checked_sub(request.as_ptr().addr())?;
        let after = request.len().checked_sub(before)?.checked_sub(part.len())?;
        let margins = (u32::try_from(before).ok()?, u32::try_from(after).ok()?);
        let is_tight = request.capacity() - part.len() <= part.len() / 32;
        is_tight.then(|| SharedString { bytes: request.clone(), margins, views: Vec::new() })
    }

    fn range(&self) -> Range<usize> {
        self.margins.0 as usize..self.bytes.len() - self.margins.1 as usize
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[self.range()]
    }

    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    fn remove_margins(&mut self) {
        if self.margins != (0, 0) {
            let range = self.range();
            let bytes = Arc::make_mut(&mut self.bytes);
            bytes.truncate(range.end);
            bytes.drain(..range.start);
            self.margins = (0, 0);
        }
    }

    pub(super) fn has_views(&self) -> bool {
        Arc::strong_count(&self.bytes) > 1
    }

    pub(super) fn shared_bytes(&self) -> Bytes {
        struct Owner(Arc<Vec<u8>>);
        impl AsRef<[u8]> for Owner {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Owner(self.bytes.clone())).slice(self.range())
    }

    /// Replaces the contents in their buffer, unless that is being read, or has another size.
    pub(super) fn overwrite(&mut self, bytes: &[u8]) -> bool {
        let fits = |old: &&mut Vec<u8>| {
            old.capacity().checked_sub(bytes.len()).is_some_and(|spare| spare <= bytes.len() / 8)
        };
        let Some(old) = Arc::get_mut(&mut self.bytes).filter(fits) else { return false };
        old.clear();
        old.extend_from_slice(bytes);
        self.margins = (0, 0);
        true
    }

    pub(super) fn view(&mut self, retained: &Retained) -> StringView {
        self.remove_margins();
        let state = Arc::new(Mutex::new(ViewState {
            bytes: Some(self.bytes.clone()),
            unread: 0..self.bytes.len(),
            saved: BTreeMap::new(),
            retained: retained.clone(),
            counted_bytes: 0,
        }));
        self.views.retain(|view| view.strong_count() > 0);
        self.views.push(Arc::downgrade(&state));
        StringView(state)
    }

    /// See [`Str::edit`](super::Str::edit).
    #[cold]
    pub(super) fn edit<R>(&mut self, changed: Range<usize>, edit: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        self.remove_margins();
        let views: SmallVec<_, 2> = self.views.iter().filter_map(Weak::upgrade).collect();
        let mut states: SmallVec<_, 2> = views.iter().map(|view| lock(view)).collect();
        for state in &mut states {
            state.save(&self.bytes, &changed);
            state.bytes = None;
        }
        let result = edit(Arc::make_mut(&mut self.bytes));
        for state in &mut states {
            state.bytes = Some(self.bytes.clone());
        }
        result
    }

    /// Returns the contents, which copies them if a view exists. The caller must drop `self`.
    pub(super) fn take_vec(&mut self) -> Vec<u8> {
        self.remove_margins();
        Arc::get_mut(&mut self.bytes).map(std::mem::take).unwrap_or_else(|| self.bytes.to_vec())
    }
}

/// A clone has no views.
impl Clone for SharedString {
    fn clone(&self) -> Self {
        SharedString::new(self.bytes().to_vec())
    }
}

impl Drop for SharedString {
    fn drop(&mut self) {
        // There is one buffer, so only one view counts it.
        if let Some(view) = self.views.iter().rev().find_map(Weak::upgrade) {
            let mut state = lock(&view);
            let bytes = state.counted_bytes + self.bytes.capacity();
            state.set_counted(bytes);
        }
    }
}

impl StringView {
    /// A string up to this length is written in one step, because splitting costs its reader or compressor more
    /// than the pause is worth.
    const WHOLE_BYTES_MAX: usize = 1024 * 1024;
    /// The length of the pieces of a longer string.
    const PIECE_BYTES: usize = 64 * 1024;

    /// The offsets that [`StringView::read_piece`] has not returned. The end is the length of the string.
    pub(crate) fn unread(&self) -> Range<usize> {
        lock(&self.0).unread.clone()
    }

    pub(crate) fn is_one_piece(&self) -> bool {
        self.unread().end <= Self::WHOLE_BYTES_MAX
    }

    /// Passes the unread piece at `offset` to `read` without consuming it. Returns the offset of the next.
    pub(crate) fn peek_piece(&self, offset: usize, read: impl FnOnce(&[u8])) -> usize {
        let bytes_max = if self.is_one_piece() { Self::WHOLE_BYTES_MAX } else { Self::PIECE_BYTES };
        let state = lock(&self.0);
        let range = offset..state.unread.end.min(offset + bytes_max);
        let Some(bytes) = &state.bytes else { unreachable!("absent only while the owner holds the lock") };
        let mut piece = std::borrow::Cow::Borrowed(&bytes[range.clone()]);
        for (block, old) in state.saved.range(blocks_of(&range)) {
            piece.to_mut()[block * BLOCK_BYTES - offset..][..old.len()].copy_from_slice(old);
        }
        read(&piece);
        range.end
    }

    /// Passes the next piece to `read`. Returns whether it was the last.
    pub(crate) fn read_piece(&mut self, read: impl FnOnce(&[u8])) -> bool {
        let end = self.peek_piece(self.unread().start, read);
        let mut state = lock(&self.0);
        state.unread.start = end;
        let freed = state.saved.extract_if(..end.div_ceil(BLOCK_BYTES), |_, _| true).count();
        let bytes = state.counted_bytes - freed * BLOCK_BYTES;
        state.set_counted(bytes);
        state.unread.is_empty()
    }
}

const _: () = assert!(StringView::PIECE_BYTES.is_multiple_of(BLOCK_BYTES));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use crate::data::store::Str;

    #[test]
    fn overlapping_views_keep_their_contents_through_any_change() {
        let (mut rng, retained) = (Rng::with_seed(1), Retained::default());
        for len in [100_001, 1_200_001] {
            let mut model = vec![0; len];
            rng.fill(&mut model);
            let mut string = Str::text(&model);
            let mut views = Vec::new();
            for _ in 0..1000 {
                let (start, byte) = (rng.usize(..model.len() + 100), rng.u8(..));
                let range = start..start + rng.usize(..20_000);
                let fill = |bytes: &mut Vec<u8>| {
                    bytes.resize(bytes.len().max(range.end), 0);
                    bytes[range.clone()].fill(byte);
                };
                match rng.u8(..40) {
                    0 | 1 => views.push((string.share(&retained).unwrap(), model.clone(), Vec::new())),
                    2 => string = string.clone(),
                    3 => _ = (fill(string.make_raw()), fill(&mut model)),
                    4..25 => _ = (string.edit(range.clone(), fill), fill(&mut model)),
                    _ => views.retain_mut(|(view, expected, read)| {
                        let is_last = view.read_piece(|piece| read.extend_from_slice(piece));
                        assert!(!is_last || read == expected);
                        !is_last
                    }),
                }
            }
            assert!(string.to_vec() == model);
        }
        assert_eq!(retained.bytes(), 0);
    }

    #[test]
    fn the_bytes_of_a_reply_outlast_every_change() {
        let changes: [fn(&mut Str); 5] = [
            |string| string.assign(&vec![2; 100_000]),
            |string| string.append(b"x"),
            |string| string.edit(5..6, |bytes| bytes[5] = 2),
            |string| string.bytes_mut().fill(2),
            |string| string.make_raw().clear(),
        ];
        for change in changes {
            let (mut string, mut unshared) = (Str::text(&vec![1; 100_000]), Str::text(&vec![1; 100_000]));
            let address = string.heap_slice().unwrap().as_ptr();
            let reply = string.shared_bytes();
            change(&mut string);
            change(&mut unshared);
            assert!(reply.as_ptr() == address && reply == vec![1; 100_000] && string == unshared);
        }
    }

    #[test]
    fn a_string_within_its_request_behaves_like_a_copy() {
        let contents = Vec::from_iter((0..300_000_u32).map(|number| (number % 251) as u8));
        let changes: [fn(&mut Str); 7] = [
            |string| string.assign(&vec![2; 299_000]),
            |string| string.append(b"x"),
            |string| string.edit(5..6, |bytes| bytes[5] = 2),
            |string| string.bytes_mut()[0] = 7,
            |string| *string = string.clone(),
            |string| {
                let (mut view, mut read) = (string.share(&Retained::default()).unwrap(), Vec::new());
                while !view.read_piece(|piece| read.extend_from_slice(piece)) {}
                assert!(read == string.to_vec());
            },
            |_| {},
        ];
        for (change, has_reply) in changes.into_iter().flat_map(|change| [(change, false), (change, true)]) {
            let request = Arc::new([b"before", &contents[..], b"after"].concat());
            assert!(
                Str::within(&request, &contents).is_none()
                    && Str::within(&request, &request[..99_000]).is_none()
            );
            let mut string = Str::within(&request, &request[6..][..contents.len()]).unwrap();
            drop(request);
            let (mut copy, reply) = (Str::text(&contents), has_reply.then(|| string.shared_bytes()));
            change(&mut string);
            change(&mut copy);
            assert!(string == copy && reply.is_none_or(|reply| reply == contents));
        }
    }

    #[test]
    fn only_changed_unread_blocks_are_copied() {
        let (mut string, retained) = (Str::text(&vec![1; 2 << 20]), Retained::default());
        let address = string.heap_slice().unwrap().as_ptr();
        let mut view = string.share(&retained).unwrap();
        string.edit(5..6, |bytes| bytes[5] = 2);
        assert_eq!(retained.bytes(), BLOCK_BYTES);
        view.read_piece(|piece| assert_eq!(piece[5], 1));
        string.edit(5..6, |bytes| bytes[5] = 3);
        assert_eq!((retained.bytes(), string.heap_slice().unwrap().as_ptr()), (0, address));
        drop(string);
        assert_eq!(retained.bytes(), 2 << 20);
    }
}
