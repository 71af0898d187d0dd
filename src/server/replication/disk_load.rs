//! A resync within the memory of one data set: the link stores and verifies the snapshot, and only then is the old
//! data freed and the snapshot loaded.
//!
//! From then on the snapshot may be the last copy of a write (guarantee P15). So the load always runs to its end,
//! even if the link does not. Until then the server answers LOADING, keeps its role, and leaves its files unchanged.

use super::Replicator;
use crate::base::config::server::sync::ChannelConfig;
use crate::base::model::{Offset, ReplId};
use crate::data::store::Keyspace;
use crate::server::Level;
use crate::server::context::Context;
use std::path::PathBuf;

/// A second copy of less than this costs too little to stop serving reads for it.
const SECOND_COPY_BYTES_MAX: u64 = 16 << 20;

/// How the link receives a full sync.
#[derive(Clone, Debug, Default)]
pub struct SyncOptions {
    pub(crate) channels: ChannelConfig,
    /// The directory for temporary files.
    pub(crate) dir: Option<PathBuf>,
    pub(crate) loads_from_disk: bool,
    /// The directory of the AOF, if the snapshot could become its base.
    pub(crate) aof_dir: Option<PathBuf>,
}

impl SyncOptions {
    pub(crate) fn new(cx: &Context, used_bytes: u64) -> Self {
        let has_much_data = used_bytes > SECOND_COPY_BYTES_MAX && !cx.keyspace.is_empty();
        let aof = &cx.config.aof;
        SyncOptions {
            channels: cx.config.stock.channels,
            dir: Some(cx.config.dir.clone()),
            loads_from_disk: has_much_data && cx.config.sync.load != "swapdb",
            aof_dir: (aof.enabled && aof.rdb_preamble).then(|| cx.config.dir.join(&aof.directory)),
        }
    }
}

impl Replicator {
    pub(crate) fn is_loading(&self) -> bool {
        self.replica.is_loading
    }

    /// Frees the data set and takes the snapshot's position, because that is the copy that this server holds now.
    pub(crate) fn begin_disk_load(
        &mut self,
        cx: &mut Context,
        replid: &ReplId,
        offset: Offset,
        has_aof: bool,
    ) {
        let empty = Keyspace::with_layout(cx.keyspace.seed().secret(), cx.keyspace.layout());
        self.replace_data(cx, empty, replid.clone(), offset, has_aof);
        self.replica.is_loading = true;
        cx.log(
            Level::Info,
            "full sync: the snapshot is verified; freeing the old data and loading from disk",
        );
    }

    pub(crate) fn end_disk_load(&mut self) {
        self.replica.is_loading = false;
    }
}
