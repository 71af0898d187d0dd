//! The utilization of allocator pages, computed from the addresses of the blocks that the keyspace holds.
//!
//! mimalloc's own counters may be read only by the thread that owns a page. A wrong figure here causes a needless
//! or missed move, and nothing else.

use crate::base::stdx::size_class::{block_bytes, page_bytes};
use std::collections::BTreeMap;

const REGION_PAGES: usize = 2048;
/// The count of a page that has received a moved block.
const DESTINATION: u32 = u32::MAX;

/// A heap allocation.
#[derive(Clone, Copy)]
pub(in crate::data::store) struct Block {
    /// Any address inside it.
    pub address: usize,
    pub bytes: usize,
}

impl Block {
    pub(in crate::data::store) fn of<T: ?Sized>(contents: &T) -> Self {
        Block { address: std::ptr::from_ref(contents).addr(), bytes: size_of_val(contents) }
    }

    fn rounded_bytes(self) -> u32 {
        if self.bytes <= 8 { 8 } else { block_bytes(self.bytes) as u32 }
    }
}

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// The used bytes of each page, by page size and region. A hash table would stall clients when it grows.
    regions: BTreeMap<(usize, usize), Box<[u32]>>,
    sparse_free_bytes: u64,
}

/// The free bytes of a sparse page, or else 0. mimalloc refills only pages that are less than 7/8 full.
fn free_if_sparse(used: u32, page_bytes: usize) -> u64 {
    if (1..page_bytes / 8 * 7).contains(&(used as usize)) { page_bytes as u64 - u64::from(used) } else { 0 }
}

impl Pages {
    /// The used bytes and the size of the block's page.
    #[inline]
    fn page_of(&mut self, block: Block) -> Option<(&mut u32, usize)> {
        let size = page_bytes(block.bytes)?;
        let page = block.address >> size.trailing_zeros();
        let region = self.regions.entry((size, page / REGION_PAGES));
        Some((&mut region.or_insert_with(|| vec![0; REGION_PAGES].into())[page % REGION_PAGES], size))
    }

    pub(super) fn add(&mut self, block: Block) {
        let Some((used, size)) = self.page_of(block) else { return };
        let before = free_if_sparse(*used, size);
        *used = used.saturating_add(block.rounded_bytes());
        let after = free_if_sparse(*used, size);
        self.sparse_free_bytes = self.sparse_free_bytes + after - before;
    }

    pub(super) fn is_sparse(&mut self, block: Block) -> bool {
        self.page_of(block).is_some_and(|(used, size)| free_if_sparse(*used, size) > 0)
    }

    /// The allocator fills a page before it takes the next, so the blocks in this one can stay.
    pub(super) fn mark_destination(&mut self, block: Block) {
        if let Some((used, _)) = self.page_of(block) {
            *used = DESTINATION;
        }
    }

    pub(super) fn sparse_free_bytes(&self) -> u64 {
        self.sparse_free_bytes
    }
}
