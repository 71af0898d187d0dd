//! LZF compression of list nodes, for `list-compress-depth`.

use super::{Node, NodeView, Repr};
use crate::base::stdx::lzf::{self, Compressor};
use crate::data::store::cow::CowCell;
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::unaligned::UnalignedBox;
use std::borrow::Cow;

/// A smaller saving would be lost to the header and to the allocator's rounding.
const SAVED_BYTES_MIN: usize = 64;

#[derive(Clone)]
pub(super) struct CompressedBuffer {
    pub(super) bytes: CowCell<Vec<u8>>,
    pub(super) plain_len: usize,
}

#[expect(
    clippy::expect_used,
    reason = "the input comes from `Node::compress`, never from a file or a client"
)]
fn unpack(bytes: &[u8], plain_len: usize) -> Vec<u8> {
    lzf::unpack(bytes, plain_len).expect("a compressed list node is valid")
}

impl Node {
    pub(in crate::data::store) fn is_compressed(&self) -> bool {
        matches!(self.0, Repr::Compressed { .. })
    }

    /// Does nothing unless it saves memory.
    pub(in crate::data::store) fn compress(&mut self) {
        if self.is_compressed() || self.used_bytes() <= SAVED_BYTES_MIN {
            return;
        }
        let items = &self.bytes()[self.first()..];
        if let Some(packed) = Compressor::default().pack(items, items.len() - SAVED_BYTES_MIN) {
            let buffer =
                UnalignedBox::new(CompressedBuffer { bytes: packed.to_vec().into(), plain_len: items.len() });
            self.0 = Repr::Compressed { buffer, count: (self.len() as u32).to_ne_bytes() };
        }
    }

    #[inline]
    pub(in crate::data::store) fn decompress(&mut self) {
        if self.is_compressed() {
            *self = self.plain().into_owned();
            self.shrink();
        }
    }

    /// The node itself, or an uncompressed copy.
    #[inline]
    pub(in crate::data::store) fn plain(&self) -> Cow<'_, Node> {
        match &self.0 {
            Repr::Compressed { buffer, .. } => {
                Cow::Owned(Node::long(unpack(&buffer.bytes, buffer.plain_len), self.len()))
            }
            Repr::Short { .. } | Repr::Long { .. } => Cow::Borrowed(self),
        }
    }
}

impl NodeView {
    /// The encoded items.
    pub(super) fn plain(&self) -> Cow<'_, [u8]> {
        match self.plain_len {
            Some(plain_len) => Cow::Owned(unpack(&self.bytes, plain_len)),
            None => Cow::Borrowed(&self.bytes[self.head..]),
        }
    }
}

impl Defrag for CompressedBuffer {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if let Some(bytes) = self.bytes.unshared_mut() {
            cycle.vec(bytes);
        }
    }
}
