//! The problems that are open on one sentinel.

use super::Problem;

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    open: Vec<Problem>,
    revision: u64,
}

impl Tracker {
    pub(crate) fn open(&self) -> impl Iterator<Item = &Problem> {
        self.open.iter()
    }

    /// Increases when a problem opens, ends or changes.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }
}
