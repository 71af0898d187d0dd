//! How a server keeps its data across a restart, as the INFO field `vedette_persistence` reports it.

/// From weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Persistence {
    None,
    Snapshots,
    Aof,
}

impl Persistence {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Persistence::None => "none",
            Persistence::Snapshots => "snapshots",
            Persistence::Aof => "aof",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Persistence::None, Persistence::Snapshots, Persistence::Aof]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}
