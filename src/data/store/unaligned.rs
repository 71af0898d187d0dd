//! Owning pointers with alignment 1.
//!
//! An enum that holds a `Box` takes 16 bytes, 7 of them padding, and an enclosing enum cannot use that padding
//! for its own tag. With these pointers a collection takes at most 15 bytes, so a [`Value`](super::Value)
//! takes 16. Only the pointers are unaligned. The allocations are those of an ordinary `Box` or `Arc`.

#![allow(unsafe_code, reason = "a Box in a packed struct cannot be borrowed, so raw pointers are stored")]

use super::defrag::{Block, Cycle, Defrag};
use crate::base::stdx::copy::CopyInline;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use triomphe::Arc;

/// A `Box<T>` with alignment 1.
#[repr(C, packed)]
pub(super) struct UnalignedBox<T> {
    /// Comes from a leaked `Box<T>` and is owned by this value.
    pointer: NonNull<T>,
    owns: PhantomData<T>,
}

// SAFETY: the value is owned exclusively, as in a `Box`.
unsafe impl<T: Send> Send for UnalignedBox<T> {}
// SAFETY: a shared reference gives only shared access to the value.
unsafe impl<T: Sync> Sync for UnalignedBox<T> {}

impl<T> UnalignedBox<T> {
    pub(super) fn new(value: T) -> Self {
        UnalignedBox { pointer: NonNull::from(Box::leak(Box::new(value))), owns: PhantomData }
    }
}

impl<T> Deref for UnalignedBox<T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        // SAFETY: the value lives until `self` is dropped, and the result borrows `self`.
        unsafe { &*self.pointer.as_ptr() }
    }
}

impl<T> DerefMut for UnalignedBox<T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: `self` is the only owner, and the result borrows it exclusively.
        unsafe { &mut *self.pointer.as_ptr() }
    }
}

impl<T> Drop for UnalignedBox<T> {
    fn drop(&mut self) {
        // SAFETY: the pointer came from a `Box<T>` and is not used again.
        drop(unsafe { Box::from_raw(self.pointer.as_ptr()) });
    }
}

impl<T: Clone> Clone for UnalignedBox<T> {
    fn clone(&self) -> Self {
        UnalignedBox::new(T::clone(self))
    }
}

/// A `Box<[u8]>` with alignment 1 and a length field of `LEN_BYTES` bytes. The default of 6 allows 256 TiB.
#[repr(C, packed)]
pub(super) struct UnalignedBytes<const LEN_BYTES: usize = 6> {
    /// Comes from a leaked `Box<[u8]>` of exactly `len` bytes and is owned by this value.
    pointer: NonNull<u8>,
    /// Little-endian.
    len: [u8; LEN_BYTES],
}

// SAFETY: the bytes are owned exclusively, as in a `Box`.
unsafe impl<const LEN_BYTES: usize> Send for UnalignedBytes<LEN_BYTES> {}
// SAFETY: a shared reference gives only shared access to the bytes.
unsafe impl<const LEN_BYTES: usize> Sync for UnalignedBytes<LEN_BYTES> {}

impl<const LEN_BYTES: usize> UnalignedBytes<LEN_BYTES> {
    const LEN_MAX: u64 = u64::MAX >> (64 - 8 * LEN_BYTES);

    #[inline(always)]
    fn raw_slice(&self) -> *mut [u8] {
        let mut len = [0_u8; 8];
        len[..LEN_BYTES].copy_inline(&{ self.len });
        std::ptr::slice_from_raw_parts_mut(self.pointer.as_ptr(), u64::from_le_bytes(len) as usize)
    }

    /// Converts without copying.
    #[inline]
    pub(super) fn into_vec(self) -> Vec<u8> {
        let slice = ManuallyDrop::new(self).raw_slice();
        // SAFETY: pointer and length are those of the leaked box, and `ManuallyDrop` prevents a second free.
        unsafe { Box::from_raw(slice) }.into_vec()
    }
}

impl<const LEN_BYTES: usize> From<Box<[u8]>> for UnalignedBytes<LEN_BYTES> {
    #[inline]
    fn from(bytes: Box<[u8]>) -> Self {
        // A truncated length would free the allocation with the wrong layout.
        assert!(bytes.len() as u64 <= Self::LEN_MAX, "the buffer is too long for its length field");
        let mut len = [0_u8; LEN_BYTES];
        len.copy_inline(&(bytes.len() as u64).to_le_bytes()[..LEN_BYTES]);
        UnalignedBytes { pointer: NonNull::from(Box::leak(bytes)).cast(), len }
    }
}

impl<const LEN_BYTES: usize> From<Vec<u8>> for UnalignedBytes<LEN_BYTES> {
    /// Releases the spare capacity.
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        bytes.into_boxed_slice().into()
    }
}

impl<const LEN_BYTES: usize> From<&[u8]> for UnalignedBytes<LEN_BYTES> {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Box::<[u8]>::from(bytes).into()
    }
}

impl<const LEN_BYTES: usize> Default for UnalignedBytes<LEN_BYTES> {
    /// Does not allocate.
    #[inline]
    fn default() -> Self {
        Box::<[u8]>::default().into()
    }
}

impl<const LEN_BYTES: usize> Deref for UnalignedBytes<LEN_BYTES> {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        // SAFETY: the bytes live until `self` is dropped, and the result borrows `self`.
        unsafe { &*self.raw_slice() }
    }
}

impl<const LEN_BYTES: usize> DerefMut for UnalignedBytes<LEN_BYTES> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: `self` is the only owner, and the result borrows it exclusively.
        unsafe { &mut *self.raw_slice() }
    }
}

impl<const LEN_BYTES: usize> Drop for UnalignedBytes<LEN_BYTES> {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: pointer and length are those of the leaked box, and they are not used again.
        drop(unsafe { Box::from_raw(self.raw_slice()) });
    }
}

impl<const LEN_BYTES: usize> Clone for UnalignedBytes<LEN_BYTES> {
    fn clone(&self) -> Self {
        Self::from(&**self)
    }
}

/// An `Arc<[u8]>` in 12 bytes.
#[repr(C, packed)]
pub(super) struct UnalignedArc {
    /// From `Arc::into_raw`. It owns one reference.
    pointer: *const u8,
    len: u32,
}

// SAFETY: this is an `Arc<[u8]>`, which is `Send`.
unsafe impl Send for UnalignedArc {}
// SAFETY: this is an `Arc<[u8]>`, which is `Sync`.
unsafe impl Sync for UnalignedArc {}

impl UnalignedArc {
    pub(super) const LEN_MAX: usize = u32::MAX as usize;

    #[inline(always)]
    fn raw_slice(&self) -> *const [u8] {
        std::ptr::slice_from_raw_parts(self.pointer, self.len as usize)
    }

    #[inline]
    pub(super) fn to_arc(&self) -> Arc<[u8]> {
        // SAFETY: the slice is the one that `Arc::into_raw` returned. The `Arc` is not dropped, so `self` keeps its
        // reference.
        let own = ManuallyDrop::new(unsafe { Arc::from_raw_slice(self.raw_slice()) });
        Arc::clone(&own)
    }
}

impl From<Arc<[u8]>> for UnalignedArc {
    #[inline]
    fn from(bytes: Arc<[u8]>) -> Self {
        assert!(bytes.len() <= Self::LEN_MAX, "the buffer is too long for its length field");
        UnalignedArc { len: bytes.len() as u32, pointer: Arc::into_raw(bytes).cast() }
    }
}

impl Deref for UnalignedArc {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        // SAFETY: the reference that `self` owns keeps the bytes alive, and shared bytes are never changed.
        unsafe { &*self.raw_slice() }
    }
}

impl Drop for UnalignedArc {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: the slice is the one that `Arc::into_raw` returned, and its reference is released only here.
        drop(unsafe { Arc::from_raw_slice(self.raw_slice()) });
    }
}

impl Clone for UnalignedArc {
    fn clone(&self) -> Self {
        self.to_arc().into()
    }
}

/// Moves the value to a new allocation without cloning it.
pub(super) fn reallocate_box<T>(boxed: &mut Box<T>) {
    let new = Box::new_uninit();
    // SAFETY: the value is read once. Its old box is freed as a `ManuallyDrop<T>`, which has the same layout and
    // does not drop it. Nothing in between can panic.
    unsafe {
        let new = Box::write(new, std::ptr::read(&**boxed));
        let old = Box::into_raw(std::mem::replace(boxed, new));
        drop(Box::from_raw(old.cast::<ManuallyDrop<T>>()));
    }
}

impl<T: Defrag> Defrag for UnalignedBox<T> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.block(
            self,
            |boxed| Block::of(&**boxed),
            |boxed| {
                // SAFETY: the pointer came from a `Box<T>`. `ManuallyDrop` leaves the ownership with `boxed`.
                let mut aligned = ManuallyDrop::new(unsafe { Box::from_raw(boxed.pointer.as_ptr()) });
                reallocate_box(&mut aligned);
                boxed.pointer = NonNull::from(Box::leak(ManuallyDrop::into_inner(aligned)));
            },
        );
        T::defrag(self, cycle);
    }
}

impl<const LEN_BYTES: usize> Defrag for UnalignedBytes<LEN_BYTES> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.block(self, |bytes| Block::of(&**bytes), |bytes| *bytes = Self::from(&**bytes));
    }
}

const _: () = assert!(align_of::<UnalignedBox<u64>>() == 1 && align_of::<UnalignedBytes>() == 1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use std::rc::Rc;

    /// Adjacent elements of an array of these put their pointers at every offset from a word boundary.
    #[derive(Clone, Default)]
    struct Odd<T>(u8, T);

    fn check_against_vec<const LEN_BYTES: usize>(len_max: usize) {
        let mut rng = Rng::with_seed(4);
        let mut buffers: [Odd<UnalignedBytes<LEN_BYTES>>; 8] = Default::default();
        let mut models: [Vec<u8>; 8] = Default::default();
        for _ in 0..2000 {
            let (at, other, byte) = (rng.usize(..8), rng.usize(..8), rng.u8(..));
            let len = [0, len_max, rng.usize(..=len_max)][rng.usize(..3)];
            match rng.u8(..4) {
                0 => {
                    models[at] = vec![byte; len];
                    buffers[at].1 = models[at].as_slice().into();
                }
                1 => {
                    let mut bytes = std::mem::take(&mut buffers[at].1).into_vec();
                    bytes.resize(len, byte);
                    buffers[at].1 = bytes.into();
                    models[at].resize(len, byte);
                }
                2 => (buffers[at], models[at]) = (buffers[other].clone(), models[other].clone()),
                _ if len < models[at].len() => (buffers[at].1[len], models[at][len]) = (byte, byte),
                _ => {}
            }
            assert!(*buffers[at].1 == *models[at] && *buffers[other].1 == *models[other]);
            assert_eq!(buffers[at].0, 0);
        }
    }

    #[test]
    fn bytes_match_vec() {
        check_against_vec::<1>(255);
        check_against_vec::<6>(70_000);
    }

    #[test]
    #[should_panic(expected = "too long for its length field")]
    fn a_length_is_never_truncated() {
        drop(UnalignedBytes::<1>::from(vec![0; 256]));
    }

    #[test]
    fn an_arc_holds_one_reference() {
        let bytes = Arc::<[u8]>::from(&b"member"[..]);
        let copies = vec![Odd(0, UnalignedArc::from(bytes.clone())); 3];
        assert!(copies.iter().all(|odd| *odd.1 == *b"member" && Arc::ptr_eq(&odd.1.to_arc(), &bytes)));
        assert_eq!(Arc::count(&bytes), 4);
        drop(copies);
        assert!(bytes.is_unique());
    }

    #[test]
    fn a_box_clones_deeply_and_drops_its_value_once() {
        let counter = Rc::new(());
        let mut boxes = vec![Odd(0, UnalignedBox::new((counter.clone(), 0))); 8];
        for (number, odd) in boxes.iter_mut().enumerate() {
            odd.1.1 = number;
        }
        assert!(boxes.iter().map(|odd| odd.1.1).eq(0..8));
        assert_eq!(Rc::strong_count(&counter), 9);
        drop(boxes);
        assert_eq!(Rc::strong_count(&counter), 1);
    }
}
