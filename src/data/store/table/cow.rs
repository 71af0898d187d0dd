//! Copy-on-write sharing of a table, segment by segment.

use super::Table;
use crate::data::store::cow::{CowView, Retained};
use crate::data::store::rows::Rows;

/// A table entry that can be shared copy-on-write.
pub(crate) trait CowEntry: Clone {
    /// Heap memory that the entry points to.
    fn heap_bytes(&self) -> usize;

    /// Like `clone`, but the copy may point to the same memory.
    #[must_use]
    fn share(&self) -> Self {
        self.clone()
    }
}

impl<T: CowEntry> Table<T> {
    /// Shares the entries without their indexes, because readers only iterate.
    pub(crate) fn share(&mut self, retained: &Retained) -> impl Iterator<Item = CowView<Rows<T>>> {
        let heap_bytes = |rows: &Rows<T>| rows.heap_bytes() + rows.iter().map(T::heap_bytes).sum::<usize>();
        let filled = self.segments.iter_mut().filter(|segment| !segment.is_empty());
        filled.map(move |segment| segment.entries.share_with(retained, heap_bytes, |rows| rows.map(T::share)))
    }

    /// The entries of a segment, unless changing them would copy them.
    pub(in crate::data::store) fn unshared_entries(&mut self, segment: usize) -> Option<&mut Rows<T>> {
        self.segments[segment].entries.unshared_mut()
    }
}
