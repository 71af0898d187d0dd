//! Measures peak memory by wrapping the daemon's allocator. Counts are per thread, so parallel tests do not
//! interfere.

#![allow(unsafe_code, reason = "implements GlobalAlloc")]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    /// Current bytes, and the peak since the last reset.
    static HELD: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

fn record_allocation(bytes: i64) {
    HELD.with(|held| {
        let (now, peak) = held.get();
        held.set((now + bytes, peak.max(now + bytes)));
    });
}

/// Returns the result of `work` and its peak additional memory in bytes.
pub fn of<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let before = HELD.with(|held| {
        let now = held.get().0;
        held.set((now, now));
        now
    });
    let answer = work();
    (answer, HELD.with(|held| u64::try_from(held.get().1 - before).unwrap_or(0)))
}

// SAFETY: every call is forwarded unchanged to the daemon's allocator. Counting does not allocate, because
// the thread-local is const-initialized and has no destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size() as i64);
        // SAFETY: the caller upholds the `GlobalAlloc` contract for these arguments.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        record_allocation(-(layout.size() as i64));
        // SAFETY: the caller upholds the `GlobalAlloc` contract for these arguments.
        unsafe { MiMalloc.dealloc(block, layout) };
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size() as i64);
        // SAFETY: the caller upholds the `GlobalAlloc` contract for these arguments.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record_allocation(size as i64 - layout.size() as i64);
        // SAFETY: the caller upholds the `GlobalAlloc` contract for these arguments.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}
