//! Checks whether function libraries load, without a server.

use crate::base::stdx::time::Instant;
use crate::data::rdb::display_key;
use crate::server::function::{Functions, LoadBudget, metadata};

pub(crate) struct LibraryFailure {
    pub(crate) name: String,
    /// May quote the library's source.
    pub(crate) reason: String,
    /// An earlier library defines one of its functions, which no server accepts.
    pub(crate) is_conflict: bool,
}

/// Loads the libraries together. With a `clock`, each has the time limit of FUNCTION LOAD.
pub(crate) fn load_failures(
    sources: impl IntoIterator<Item = impl AsRef<[u8]>>,
    clock: Option<fn() -> Instant>,
) -> Vec<LibraryFailure> {
    let load = |functions: &mut Functions, source: &[u8]| {
        let budget = if clock.is_some() { LoadBudget::limited(clock) } else { LoadBudget::unlimited() };
        functions.load(source, false, budget, &mut Vec::new())
    };
    let mut functions = Functions::default();
    Vec::from_iter(sources.into_iter().filter_map(|source| {
        let source = source.as_ref();
        let reason = load(&mut functions, source).err()?;
        let name =
            metadata::parse(source).map_or_else(|_| "?".to_owned(), |(name, _)| display_key(name.as_bytes()));
        Some(LibraryFailure { name, reason, is_conflict: load(&mut Functions::default(), source).is_ok() })
    }))
}
