//! Copy-on-write sharing for the pieces of a large collection, in place of the page-level sharing that a fork
//! provides.
//!
//! A [`CowView`] keeps the contents that its piece had when it was shared, whatever the owner does
//! afterwards. An unshared piece costs no extra memory and no atomic operations. Memory kept alive only by
//! views is counted separately, so that it does not cause evictions.

use super::defrag::{Cycle, Defrag};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Counts the memory of shared pieces that their owners have since modified or dropped.
#[derive(Clone, Default)]
pub(crate) struct Retained(Arc<AtomicUsize>);

impl Retained {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Changes one contribution to the count.
    pub(super) fn replace(&self, old_bytes: usize, new_bytes: usize) {
        self.0.fetch_add(new_bytes.wrapping_sub(old_bytes), Relaxed);
    }
}

/// The owner's handle to a piece. Mutable access copies the piece first if a view of it still exists.
pub(crate) struct CowCell<T>(State<T>);

enum State<T> {
    Own(T),
    Shared(OwnerRef<T>),
}

/// A read-only view of a piece at the time it was shared.
pub(crate) struct CowView<T>(Arc<Shared<T>>);

/// The owner's reference to a shared piece.
struct OwnerRef<T>(Arc<Shared<T>>);

struct Shared<T> {
    piece: T,
    // Function pointers rather than bounds on `T`, because the keyspace uses the same table type as a hash
    // and its entries cannot be cloned.
    copy: fn(&T) -> T,
    heap_bytes: fn(&T) -> usize,
    retained: Retained,
    /// This piece's contribution to `retained`.
    counted_bytes: AtomicUsize,
}

impl<T: Clone + Default> CowCell<T> {
    /// Shares the piece. Costs one small allocation regardless of its size.
    pub(crate) fn share(&mut self, retained: &Retained, heap_bytes: fn(&T) -> usize) -> CowView<T> {
        self.share_with(retained, heap_bytes, T::clone)
    }

    /// Like `share`, with the function that copies the piece for its owner.
    pub(super) fn share_with(
        &mut self,
        retained: &Retained,
        heap_bytes: fn(&T) -> usize,
        copy: fn(&T) -> T,
    ) -> CowView<T> {
        // A snapshot and a slot copy may need the same piece. Taking it from the first would copy it.
        if let State::Shared(OwnerRef(shared)) = &self.0
            && Arc::strong_count(shared) > 1
        {
            return CowView(shared.clone());
        }
        let shared = Arc::new(Shared {
            piece: std::mem::take(&mut **self),
            copy,
            heap_bytes,
            retained: retained.clone(),
            counted_bytes: AtomicUsize::new(0),
        });
        self.0 = State::Shared(OwnerRef(shared.clone()));
        CowView(shared)
    }
}

impl<T: Default> CowCell<T> {
    /// Mutable access, unless that would copy the piece.
    pub(super) fn unshared_mut(&mut self) -> Option<&mut T> {
        let has_view = matches!(&self.0, State::Shared(owner) if Arc::strong_count(&owner.0) > 1);
        if has_view { None } else { Some(&mut **self) }
    }

    #[cold]
    fn unshare(&mut self) {
        if let State::Shared(OwnerRef(shared)) = &mut self.0 {
            self.0 = State::Own(match Arc::get_mut(shared) {
                Some(returned) => std::mem::take(&mut returned.piece),
                None => (shared.copy)(&shared.piece),
            });
        }
    }
}

impl<T> Drop for OwnerRef<T> {
    fn drop(&mut self) {
        if Arc::strong_count(&self.0) > 1 {
            let bytes = (self.0.heap_bytes)(&self.0.piece);
            self.0.counted_bytes.store(bytes, Relaxed);
            self.0.retained.0.fetch_add(bytes, Relaxed);
        }
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        self.retained.0.fetch_sub(*self.counted_bytes.get_mut(), Relaxed);
    }
}

impl<T> Deref for CowView<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.piece
    }
}

impl<T> Deref for CowCell<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match &self.0 {
            State::Own(piece) => piece,
            State::Shared(owner) => &owner.0.piece,
        }
    }
}

impl<T: Default> DerefMut for CowCell<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        if matches!(self.0, State::Shared(_)) {
            self.unshare();
        }
        let State::Own(piece) = &mut self.0 else { unreachable!("unshared above") };
        piece
    }
}

impl<T> From<T> for CowCell<T> {
    fn from(piece: T) -> Self {
        CowCell(State::Own(piece))
    }
}

impl<T: Default> Default for CowCell<T> {
    fn default() -> Self {
        T::default().into()
    }
}

/// A clone is never shared.
impl<T: Clone> Clone for CowCell<T> {
    fn clone(&self) -> Self {
        T::clone(self).into()
    }
}

impl<T: Default + Defrag> Defrag for CowCell<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if let Some(piece) = self.unshared_mut() {
            piece.defrag(cycle);
        }
    }
}

const _: () = assert!(size_of::<CowCell<Vec<u8>>>() == size_of::<Vec<u8>>());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn view_survives_change_and_drop_and_is_then_counted() {
        let retained = Retained::default();
        let (mut changed, mut dropped) = (CowCell::from(vec![1_u8; 100]), CowCell::from(vec![2_u8; 10]));
        let views = [changed.share(&retained, Vec::len), dropped.share(&retained, Vec::len)];
        assert_eq!((changed.as_ptr(), retained.bytes()), (views[0].as_ptr(), 0));
        changed[0] = 9;
        drop(dropped);
        assert_eq!((changed[0], views[0][0], views[1][0], retained.bytes()), (9, 1, 2, 110));
        drop(views);
        assert_eq!(retained.bytes(), 0);
    }

    #[test]
    fn second_view_shares_the_piece_with_the_first() {
        let (mut piece, retained) = (CowCell::from(vec![1_u8; 100]), Retained::default());
        let views = [piece.share(&retained, Vec::len), piece.share(&retained, Vec::len)];
        assert_eq!(views[0].as_ptr(), views[1].as_ptr());
        piece[0] = 9;
        assert_eq!((views[0][0], views[1][0], retained.bytes()), (1, 1, 100));
    }

    #[test]
    fn no_copy_after_view_is_dropped() {
        let mut piece = CowCell::from(vec![1_u8; 100]);
        let place = piece.as_ptr();
        drop(piece.share(&Retained::default(), Vec::len));
        piece[0] = 9;
        assert_eq!(piece.as_ptr(), place);
    }
}
