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

/// Whether a server's files have the data set of its last full sync. A server without persistence has nothing to save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SaveState {
    Done,
    Pending,
    /// The server keeps retrying.
    Failed,
}

impl SaveState {
    pub(crate) const INFO_FIELD: &str = "vedette_save_state";

    pub(crate) fn name(self) -> &'static str {
        match self {
            SaveState::Done => "done",
            SaveState::Pending => "pending",
            SaveState::Failed => "failed",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [SaveState::Done, SaveState::Pending, SaveState::Failed]
            .into_iter()
            .find(|state| state.name() == name)
    }
}
