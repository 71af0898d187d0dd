//! The program's allocator, mimalloc.

#![allow(unsafe_code, reason = "implements GlobalAlloc and calls mimalloc")]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;

/// Every block of mimalloc has this alignment.
const BLOCK_ALIGNMENT: usize = size_of::<usize>();

unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut c_void;
    safe fn mi_zalloc(size: usize) -> *mut c_void;
    fn mi_realloc(block: *mut c_void, size: usize) -> *mut c_void;
}

/// Like [`MiMalloc`], but it asks for an alignment only if a block could lack it. mimalloc pads an aligned request,
/// which can move it into the next size class.
pub struct Allocator;

// SAFETY: each block comes from mimalloc with at least the size and alignment of its layout, and mimalloc frees and
// resizes aligned and ordinary blocks alike.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT {
            return mi_malloc(layout.size()).cast();
        }
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT {
            return mi_zalloc(layout.size()).cast();
        }
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT {
            // SAFETY: the caller guarantees that the block is live and came from this allocator.
            return unsafe { mi_realloc(block.cast(), size) }.cast();
        }
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::size_class::block_bytes;

    unsafe extern "C" {
        fn mi_usable_size(block: *const c_void) -> usize;
    }

    #[test]
    fn blocks_are_aligned_and_stay_in_their_size_class() {
        for (size, alignment) in [1, 48, 112, 160, 1280, 5120].map(|size| [(size, 8), (size, 64)]).concat() {
            let layout = Layout::from_size_align(size, alignment).unwrap();
            // SAFETY: the layout is not empty, and each block is inspected and freed once, with that layout.
            unsafe {
                // Enough blocks to need new pages, for which mimalloc takes its slow path.
                let blocks: Vec<_> = (0..2000).map(|_| Allocator.alloc(layout)).collect();
                for block in blocks {
                    assert!(block.addr().is_multiple_of(alignment), "{layout:?}");
                    if alignment == 8 {
                        assert!(mi_usable_size(block.cast()) <= block_bytes(size), "{layout:?}");
                    }
                    Allocator.dealloc(block, layout);
                }
            }
        }
    }
}
