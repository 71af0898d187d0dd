//! RDB snapshots, the AOF, and loading the data set at startup.

pub mod aof;
#[doc(hidden)]
pub mod integrity;
pub mod loading;
pub mod snapshot;

#[derive(Default)]
pub(crate) struct Persistence {
    pub aof: aof::Aof,
    pub snapshot: snapshot::Snapshot,
    pub loading: bool,
    pub load_state: Option<loading::Loading>,
    /// Keys read by the last load. `loaded_expired` counts the keys that had expired.
    pub loaded_keys: u64,
    pub loaded_expired: u64,
}

impl Persistence {
    pub fn new(now: crate::stdx::time::Now) -> Self {
        let mut persistence = Persistence::default();
        // Save points count from the start, not from 1970.
        persistence.snapshot.last_saved = now.wall;
        persistence
    }
}
