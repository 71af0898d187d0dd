//! The work of a restore that runs outside the engine: verifying an upload, and loading the staged file.
//!
//! The allocations of staging are counted separately. That gives the real memory need, and keeps staging from
//! evicting live keys.

use crate::base::model::restore::RestoreId;
use crate::data::rdb::{self, LoadOptions, Loaded};
use crate::data::store::Keyspace;
use crate::data::store::garbage::Garbage;
use bytes::Bytes;
use std::fmt;
use std::io::Read;

/// Data that is not kept is loaded and measured in portions of this size.
const PORTION_BYTES: u64 = 4 << 20;
/// A second copy must leave this much of the host's memory free.
const RESERVE_BYTES: u64 = 256 << 20;

/// Loaded keys do not take exactly the memory that they took before, and a full cache must accept its own backup.
const CACHE_EXCESS_PERCENT: u64 = 5;

/// Jobs run in order. `Data` and `Finish` outside an upload are ignored.
#[derive(Debug)]
pub enum Job {
    /// Store and verify the following `Data`. Completes with [`Event::Staged`].
    Stage(Box<Stage>),
    /// Completes with [`Event::Consumed`], even if it is ignored.
    Data(Bytes),
    Finish,
    /// Completes with [`Event::Loaded`].
    Load(Box<Load>),
    /// Cancel the upload, and remove the staged file and its copy in memory.
    Discard,
}

#[derive(Debug)]
pub enum Event {
    Consumed(Bytes),
    Staged(RestoreId, Result<Summary, String>),
    Loaded(Result<DataSet, String>),
}

#[derive(Debug, Default)]
pub struct Summary {
    pub(super) keys: u64,
    pub(super) expired: u64,
    pub(super) memory_bytes: u64,
    pub(super) functions: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkedBase {
    /// RDB version 10 with a checksum.
    Portable,
    /// Older servers could not load it, or it has no checksum. It is rewritten once clients are served again.
    Temporary,
}

pub struct DataSet {
    pub(super) loaded: Box<Loaded>,
    pub(crate) rdb_bytes: u64,
    /// The staged file is in the place of a newly written AOF base.
    pub linked_base: Option<LinkedBase>,
}

impl DataSet {
    fn new((loaded, rdb_bytes): (Loaded, u64)) -> Self {
        DataSet { loaded: Box::new(loaded), rdb_bytes, linked_base: None }
    }

    /// The keys that the server will install.
    pub fn keyspace(&self) -> &Keyspace {
        &self.loaded.keyspace
    }
}

/// The measurements that a verification needs from the shell.
pub trait Gauges {
    /// Memory that the verification holds now.
    fn allocated_bytes(&self) -> u64;
    /// What the process can still allocate without swapping. It decides whether a second copy is kept.
    fn available_bytes(&self) -> u64;
    /// The most that the process may still get, also from swap. A restore that needs more is refused.
    fn obtainable_bytes(&self) -> u64 {
        self.available_bytes()
    }
}

#[derive(Debug)]
pub struct Stage {
    pub id: RestoreId,
    /// The disk also needs room for a new snapshot or AOF base.
    pub(crate) is_persistent: bool,
    pub(super) options: LoadOptions,
    pub(super) now_ms: u64,
    pub(super) hides_keys: bool,
    /// `maxmemory`, or `u64::MAX`.
    pub(super) max_bytes: u64,
    pub(super) may_evict_any_key: bool,
    pub(super) used_bytes: u64,
    /// What the server uses without any keys.
    pub(super) empty_bytes: u64,
}

impl Stage {
    /// Builds every value to measure its memory. Returns the data too if it fits beside the live data.
    pub fn verify(
        &self,
        from: impl Read,
        gauges: &impl Gauges,
    ) -> Result<(Summary, Option<DataSet>), String> {
        let mut summary = Summary::default();
        let keyspace = self.options.empty_keyspace();
        let baseline = gauges.allocated_bytes();
        let held_bytes = || gauges.allocated_bytes().saturating_sub(baseline);
        let fits =
            |bytes| self.used_bytes + bytes <= self.max_bytes && gauges.available_bytes() >= RESERVE_BYTES;
        let (mut keeps, mut next_check) = (true, PORTION_BYTES);
        let loaded = rdb::load_into(keyspace, from, self.options, |keyspace, expires_at_ms| {
            summary.keys += 1;
            summary.expired += u64::from(expires_at_ms.is_some_and(|at_ms| at_ms < self.now_ms));
            let held = held_bytes();
            if held >= next_check {
                keeps = keeps && fits(held);
                if !keeps {
                    keyspace.clear_all();
                    drop(keyspace.take_garbage());
                    summary.memory_bytes += held.saturating_sub(held_bytes());
                }
                next_check = held_bytes() + PORTION_BYTES;
            }
        })
        .map_err(|error| format!("the backup cannot be loaded: {}", error.hiding_key(self.hides_keys)))?;
        summary.memory_bytes += held_bytes();
        self.check_memory(
            self.empty_bytes + summary.memory_bytes,
            gauges.obtainable_bytes().saturating_add(held_bytes()),
        )?;
        summary.functions.clone_from(&loaded.0.functions);
        Ok((summary, (keeps && fits(held_bytes())).then(|| DataSet::new(loaded))))
    }

    fn check_memory(&self, needed: u64, available: u64) -> Result<(), String> {
        let (max, capacity) = (self.max_bytes, self.used_bytes.saturating_add(available));
        let excess = if self.may_evict_any_key { max / 100 * CACHE_EXCESS_PERCENT } else { 0 };
        if needed > max.saturating_add(excess) {
            Err(format!(
                "the restored data needs {needed} bytes of memory, but maxmemory is {max}; raise maxmemory"
            ))
        } else if needed > capacity {
            Err(format!(
                "the restored data needs {needed} bytes of memory, but the host or container has room for {capacity}; add memory"
            ))
        } else {
            Ok(())
        }
    }
}

pub struct Load {
    /// The staged file describes the whole data set, and the AOF takes a base of its format.
    pub may_link_base: bool,
    /// Empty, or the live data for a merge.
    pub(super) base: Keyspace,
    pub(super) old: Vec<Garbage>,
    pub(super) options: LoadOptions,
}

impl Load {
    /// Frees the old data first, so that one data set must fit.
    pub fn run(self, staged: impl Read) -> Result<DataSet, String> {
        drop(self.old);
        let loaded = rdb::load_into(self.base, staged, self.options, |_, _| {});
        loaded.map(DataSet::new).map_err(|error| error.hiding_key(true).to_string())
    }
}

// These two omit the keys, which are users' data.

impl fmt::Debug for DataSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataSet").field("rdb_bytes", &self.rdb_bytes).finish_non_exhaustive()
    }
}

impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Load").field("may_link_base", &self.may_link_base).finish_non_exhaustive()
    }
}
