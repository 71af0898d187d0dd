//! Keeps the open problems of this sentinel up to date.

use super::Sentinel;
use crate::model::problems::Problem;

impl Sentinel {
    #[doc(hidden)]
    pub fn open_problems(&self) -> impl Iterator<Item = &Problem> {
        self.problems.open()
    }

    /// Increases whenever [`Self::open_problems`] changes.
    #[doc(hidden)]
    pub fn problems_revision(&self) -> u64 {
        self.problems.revision()
    }
}
