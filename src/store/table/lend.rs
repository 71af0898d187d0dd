//! A table lent segment by segment, see [`crate::store::loan`].

use super::Table;
use crate::store::loan::{Loan, Retained};
use crate::store::rows::Rows;

/// An entry of a table that may be lent.
pub trait Lent: Clone {
    /// Memory beside its place in the table.
    fn heap_bytes(&self) -> usize;
}

impl<T: Lent> Table<T> {
    /// Its entries without their indexes: whoever borrows looks nothing up.
    pub fn lend(&mut self, retained: &Retained) -> impl Iterator<Item = Loan<Rows<T>>> {
        let heap_bytes = |rows: &Rows<T>| rows.heap_bytes() + rows.iter().map(T::heap_bytes).sum::<usize>();
        let filled = self.segments.iter_mut().filter(|segment| !segment.is_empty());
        filled.map(move |segment| segment.entries.lend(retained, heap_bytes))
    }
}
