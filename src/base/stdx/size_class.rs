//! The block and page sizes of the allocator, mimalloc 3. Only estimates depend on them.

/// Above this size the allocator rounds up to whole pages.
const PAGED_BYTES: usize = 64 << 10;

/// The memory that a request occupies.
#[inline]
pub(crate) const fn allocated_bytes(bytes: usize) -> usize {
    if bytes <= PAGED_BYTES { block_bytes(bytes) } else { (bytes + 4095) & !4095 }
}

/// The size class for a request: 16-byte steps, then 4 classes per doubling.
#[inline]
pub(crate) const fn block_bytes(bytes: usize) -> usize {
    let step = if bytes <= 128 { 16 } else { 1 << ((bytes - 1).ilog2() - 2) };
    (bytes + step - 1) & !(step - 1)
}

/// The size and alignment of the pages that serve a request. A page holds blocks of one size class. Returns
/// `None` if the request needs no memory or gets a page of its own.
#[inline]
pub(crate) const fn page_bytes(bytes: usize) -> Option<usize> {
    match bytes.div_ceil(1024) {
        1..=10 => Some(64 << 10),
        11..=80 => Some(512 << 10),
        _ => None,
    }
}
