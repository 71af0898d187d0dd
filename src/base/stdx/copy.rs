//! Copies of a few bytes on hot paths.
//!
//! The body of `copy_from_slice` is compiled into only one codegen unit. Without LTO the others call it, and it calls
//! `memcpy`, even if the length is a constant that would need a single move.

#![allow(unsafe_code, reason = "the safe function is not always inlined")]

pub(crate) trait CopyInline {
    /// Like `copy_from_slice`, but always inlined.
    fn copy_inline(&mut self, from: &[u8]);
}

impl CopyInline for [u8] {
    #[inline(always)]
    fn copy_inline(&mut self, from: &[u8]) {
        assert!(self.len() == from.len(), "the slices differ in length");
        // SAFETY: both slices have this length, and an exclusive borrow overlaps no other.
        unsafe { std::ptr::copy_nonoverlapping(from.as_ptr(), self.as_mut_ptr(), from.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_target_range_changes() {
        let mut bytes = *b"abcd";
        bytes[1..3].copy_inline(b"xy");
        assert_eq!(&bytes, b"axyd");
    }

    #[test]
    #[should_panic(expected = "differ in length")]
    fn longer_source_is_refused() {
        let mut bytes = *b"abcd";
        bytes[1..3].copy_inline(b"xyz");
    }
}
