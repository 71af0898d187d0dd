//! The allocator of the unit tests. It counts like the daemon's, but for each thread, so that tests do not interfere.

#![allow(unsafe_code, reason = "implements GlobalAlloc")]

use super::size_class::allocated_bytes;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local!(static USED: Cell<i64> = const { Cell::new(0) });

/// The bytes that this thread has allocated, less those that it has freed.
pub(crate) fn used_bytes() -> u64 {
    u64::try_from(USED.get()).unwrap_or(0)
}

fn record(old: usize, new: usize) {
    USED.with(|used| used.set(used.get() + allocated_bytes(new) as i64 - allocated_bytes(old) as i64));
}

// SAFETY: every call is forwarded unchanged. Counting does not allocate, because the thread-local is const-initialized
// and has no destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        let block = unsafe { System.alloc(layout) };
        if !block.is_null() {
            record(0, layout.size());
        }
        block
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        let block = unsafe { System.alloc_zeroed(layout) };
        if !block.is_null() {
            record(0, layout.size());
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        record(layout.size(), 0);
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { System.dealloc(block, layout) };
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        let block = unsafe { System.realloc(block, layout, size) };
        if !block.is_null() {
            record(layout.size(), size);
        }
        block
    }
}
