//! Turns a listpack from a DUMP payload into a node with a single copy.

use super::Node;
use crate::base::stdx::number::parse_i64;
use crate::data::store::listpack::{self, Element};

impl Node {
    /// Returns `None` unless the listpack is valid and is exactly what [`Node::write`] would give for its items.
    /// Searches compare encoded bytes, so another encoding of the same item would not be found.
    pub(in crate::data::store) fn parse(written: &[u8]) -> Option<Node> {
        let (size, rest) = written.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let items = rest.strip_suffix(&[0xff])?;
        let (mut rest, mut found) = (items, 0);
        while !rest.is_empty() {
            let (item, length) = listpack::decode(rest)?;
            let canonical_length = match item {
                Element::Integer(value) => listpack::integer_bytes(value).len(),
                Element::Text(text) if parse_i64(text).is_some() => return None,
                Element::Text(text) => listpack::text_head(text.len()).len() + text.len(),
            };
            rest = match rest[length..].split_first()? {
                _ if length != canonical_length => return None,
                (&back, behind) if length < 128 && usize::from(back) == length => behind,
                _ => rest[length..].strip_prefix(listpack::back_length(length, &mut [0; 5]))?,
            };
            found += 1;
        }
        let is_valid = u32::from_le_bytes(*size) as usize == written.len()
            && usize::from(u16::from_le_bytes(*count)) == found;
        is_valid.then(|| Node::from_items(items, found))
    }
}
