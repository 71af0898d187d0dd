//! The keys that a configuration file or its variables name, as opposed to those that have their defaults.

use std::collections::BTreeSet;

/// Paths such as `masters[0].quorum`.
#[derive(Clone, Debug, Default)]
pub struct NamedKeys(BTreeSet<String>);

impl NamedKeys {
    pub(super) fn new(paths: BTreeSet<String>) -> Self {
        NamedKeys(paths)
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.0.contains(path)
    }

    pub(super) fn remove(&mut self, path: &str) {
        self.0.remove(path);
    }
}

/// Configurations are equal if their values are, whether or not they spell out the defaults.
impl PartialEq for NamedKeys {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
