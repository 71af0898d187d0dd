//! A counting allocator. `used_memory` and `maxmemory` refer to its total, which uses the allocator's size
//! classes. Each thread counts locally and flushes to the global total occasionally, which keeps counting
//! cheap and avoids cache line contention. The total is off by less than `FLUSH_BYTES` per thread.

#![allow(unsafe_code, reason = "implements GlobalAlloc and calls mimalloc")]

use crate::base::stdx::size_class::allocated_bytes as size_class_bytes;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{c_int, c_long};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// Limit of a thread's unflushed count.
const FLUSH_BYTES: i64 = 16 << 10;

static ALLOCATED: AtomicI64 = AtomicI64::new(0);
/// Peak since the last call to `take_peak_bytes`.
static PEAK: AtomicI64 = AtomicI64::new(0);
/// The part of the total that the staging of a restore holds.
static STAGING: AtomicI64 = AtomicI64::new(0);

thread_local! {
    static UNFLUSHED: Cell<i64> = const { Cell::new(0) };
    static IS_STAGING: Cell<bool> = const { Cell::new(false) };
}

/// An allocator whose use is counted.
pub struct Counting<A>(pub A);

#[inline]
fn record(bytes: i64) {
    // Unlike `with`, `try_with` is inlined. It cannot fail, because the cell has no destructor.
    let _ = UNFLUSHED.try_with(|unflushed| {
        let sum = unflushed.get() + bytes;
        if sum.abs() < FLUSH_BYTES {
            unflushed.set(sum);
        } else {
            add(sum);
            unflushed.set(0);
        }
    });
}

fn add(sum: i64) {
    if IS_STAGING.get() {
        STAGING.fetch_add(sum, Relaxed);
    }
    let now = ALLOCATED.fetch_add(sum, Relaxed) + sum;
    // Load first, to avoid a write in the common case that this is not a new peak.
    if now > PEAK.load(Relaxed) {
        PEAK.fetch_max(now, Relaxed);
    }
}

/// Adds this thread's count to the total. Call it before the thread exits, or after freeing memory that other
/// threads wait for.
pub(crate) fn flush() {
    UNFLUSHED.with(|unflushed| {
        add(unflushed.replace(0));
    });
}

/// Resets [`staging_bytes`], and sets whether it follows this thread's allocations.
pub(crate) fn count_as_staging(counts: bool) {
    flush();
    IS_STAGING.set(counts);
    STAGING.store(0, Relaxed);
}

pub(crate) fn staging_bytes() -> u64 {
    u64::try_from(STAGING.load(Relaxed)).unwrap_or(0)
}

/// Bytes allocated by all threads.
pub(crate) fn allocated_bytes() -> u64 {
    let unflushed = UNFLUSHED.with(Cell::get);
    u64::try_from(ALLOCATED.load(Relaxed) + unflushed).unwrap_or(0)
}

/// Returns the peak allocation since the last call, and resets it.
pub(crate) fn take_peak_bytes() -> u64 {
    u64::try_from(PEAK.swap(ALLOCATED.load(Relaxed), Relaxed)).unwrap_or(0)
}

/// The allocator options that a sentinel starts with: purge freed pages immediately, and disable huge pages,
/// which would inflate a heap of a few MB several times over.
pub(crate) const SMALL_HEAP_ENV: [(&str, &str); 2] =
    [("MIMALLOC_PURGE_DELAY", "0"), ("MIMALLOC_ALLOW_THP", "0")];

unsafe extern "C" {
    fn mi_collect(force: bool);
    safe fn mi_version() -> c_int;
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// The major and minor version of mimalloc in which the options have these numbers.
const OPTIONS_VERSION: c_int = 307;
const PAGE_MAX_RECLAIM: c_int = 41;
const ALLOW_THP: c_int = 43;

/// Lets a server release the memory of deleted keys.
pub(crate) fn configure_allocator() {
    let options = [
        // Limits the partly used pages that a thread keeps per size class. Any thread may change the keyspace, but only
        // a page's owner can refill or release it, so defragmentation and a promoted replica would need new pages.
        (PAGE_MAX_RECLAIM, 4),
        // With the default of 2, only whole huge pages are released, so a few keys in each would keep them all.
        (ALLOW_THP, 1),
    ];
    if mi_version() / 100 == OPTIONS_VERSION {
        for (option, value) in options {
            // SAFETY: the option exists in this version. It is one word, and either value is valid for any thread.
            unsafe { mi_option_set_default(option, value) };
        }
    }
}

/// Returns this thread's unused memory to the OS.
pub(crate) fn purge() {
    // SAFETY: `mi_collect` may be called at any time from any thread. It releases only empty pages.
    unsafe { mi_collect(true) };
}

// SAFETY: calls are forwarded to the inner allocator, and its results are returned. Counting neither touches
// the blocks nor allocates (the thread-local is const and has no destructor).
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        let block = unsafe { self.0.alloc(layout) };
        if !block.is_null() {
            record(size_class_bytes(layout.size()) as i64);
        }
        block
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { self.0.dealloc(block, layout) };
        record(-(size_class_bytes(layout.size()) as i64));
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        let block = unsafe { self.0.alloc_zeroed(layout) };
        if !block.is_null() {
            record(size_class_bytes(layout.size()) as i64);
        }
        block
    }

    /// mimalloc keeps a block in place until less than half of it is used. Callers shrink in order to save
    /// memory, so move any block that fits a smaller size class.
    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if size_class_bytes(size) < size_class_bytes(layout.size()) {
            // SAFETY: the caller guarantees that `size` is non-zero and forms a valid layout with this
            // alignment.
            let smaller = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
            // SAFETY: `smaller` is valid, and the caller guarantees that `block` may be read and freed. The
            // new block does not overlap it, and both hold at least `size` bytes.
            unsafe {
                let moved = self.alloc(smaller);
                if !moved.is_null() {
                    std::ptr::copy_nonoverlapping(block, moved, size);
                    self.dealloc(block, layout);
                }
                return moved;
            }
        }
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        let moved = unsafe { self.0.realloc(block, layout, size) };
        if !moved.is_null() {
            record(size_class_bytes(size) as i64 - size_class_bytes(layout.size()) as i64);
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocator_has_the_expected_version() {
        assert_eq!(mi_version() / 100, OPTIONS_VERSION, "check the options and stdx::size_class");
    }

    #[test]
    fn sizes_are_those_of_the_allocator() {
        let sizes = [1, 16, 17, 100, 128, 129, 160, 161, 1000, 4096, 4097, 70_000];
        assert_eq!(
            sizes.map(size_class_bytes),
            [16, 16, 32, 112, 128, 160, 160, 192, 1024, 4096, 5120, 73_728]
        );
    }

    #[test]
    fn shrinking_realloc_preserves_contents() {
        let counting = Counting(std::alloc::System);
        let layout = Layout::from_size_align(4096, 1).unwrap();
        // SAFETY: the layouts have non-zero size, only bytes of live blocks are accessed, and each block is
        // freed with its current layout.
        unsafe {
            let block = counting.alloc(layout);
            (0..4096).for_each(|at| block.add(at).write(at as u8));
            let moved = counting.realloc(block, layout, 2700);
            assert!((0..2700).all(|at| moved.add(at).read() == at as u8));
            counting.dealloc(moved, Layout::from_size_align(2700, 1).unwrap());
        }
    }

    #[test]
    fn free_restores_total_and_keeps_peak() {
        let counting = Counting(std::alloc::System);
        let layout = Layout::from_size_align(1 << 20, 16).unwrap();
        let before = allocated_bytes();
        // SAFETY: the layout is not empty, and the block is freed with the layout it was made with.
        let block = unsafe { counting.alloc(layout) };
        assert!(allocated_bytes() >= before + (1 << 19));
        // SAFETY: as above.
        unsafe { counting.dealloc(block, layout) };
        assert!(allocated_bytes() < before + (1 << 19));
        assert!(take_peak_bytes() >= before + (1 << 19), "the peak is recorded without polling");
    }
}
