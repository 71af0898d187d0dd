//! CPU prefetch hints. Unlike a load, a prefetch does not stall later instructions, so many cache lines can
//! be fetched in parallel. It has no observable effect.

#![allow(unsafe_code, reason = "prefetch instructions have no safe API")]

const LINE_BYTES: usize = 64;

/// Prefetches the first and last cache line of `what`, which covers values of up to 64 bytes.
#[inline(always)]
pub(crate) fn prefetch<T: ?Sized>(what: &T) {
    let first = std::ptr::from_ref(what).cast::<u8>();
    line(first);
    line(first.wrapping_add(size_of_val(what).saturating_sub(1)));
}

/// Prefetches every cache line of `items`.
#[inline]
pub(crate) fn prefetch_all<T>(items: &[T]) {
    prefetch(items);
    let (first, mut at) = (items.as_ptr().cast::<u8>(), LINE_BYTES);
    while at < size_of_val(items) {
        line(first.wrapping_add(at));
        at += LINE_BYTES;
    }
}

/// Prefetches up to `bytes_max` bytes from the start of `bytes`.
#[inline]
pub(crate) fn prefetch_front(bytes: &[u8], bytes_max: usize) {
    prefetch_all(&bytes[..bytes.len().min(bytes_max)]);
}

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn line(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 CPU has SSE, and the instruction never faults.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(target_arch = "aarch64")]
#[inline(always)]
fn line(address: *const u8) {
    // SAFETY: the instruction never faults and changes no register.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags))
    }
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn line(_: *const u8) {}
