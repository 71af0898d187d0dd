//! The loading phase at startup. Connections are accepted, almost all requests get LOADING, and no background
//! work runs. The I/O layer reads the files and reports its progress.

use super::Persistence;
use crate::base::config::server::ServerConfig;
use crate::base::model::info::InfoWriter;
use crate::base::stdx::time::Now;
use crate::data::rdb::Position;
use crate::data::store::Keyspace;
use crate::server::context::Context;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Loading progress, updated by the loader and reported by INFO.
#[derive(Debug, Default)]
pub struct Progress {
    total: AtomicU64,
    done: AtomicU64,
}

impl Progress {
    /// Sets the expected total size in bytes, as far as it is known.
    pub(crate) fn expect(&self, bytes: u64) {
        self.total.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Loading {
    progress: Arc<Progress>,
    began: Now,
}

impl Persistence {
    /// While this is true, nothing is propagated and no keys expire.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.loading
    }

    pub(crate) fn begin_loading(&mut self, now: Now) -> Arc<Progress> {
        let progress = Arc::<Progress>::default();
        self.loading = true;
        self.load_state = Some(Loading { progress: progress.clone(), began: now });
        progress
    }

    pub(crate) fn end_loading(&mut self) {
        self.loading = false;
        self.load_state = None;
    }

    /// A damaged snapshot must be replaced even without save points. An AOF is rewritten after every full sync.
    pub(crate) fn schedule_replacement(&mut self, config: &ServerConfig) {
        self.snapshot.scheduled = !config.aof.enabled;
    }

    pub(crate) fn begin_replay(&mut self) {
        self.loading = true;
    }

    pub(crate) fn end_replay(&mut self, cx: &mut Context, now: Now) {
        cx.metrics.stats.dirty = 0;
        self.snapshot.last_saved = now.wall;
        self.replayed_keys = cx.keyspace.total_len();
    }

    pub(crate) fn replayed_keys(&self) -> usize {
        self.replayed_keys
    }

    /// Records that the keyspace was loaded from an RDB file, without its `dropped` expired keys.
    pub(crate) fn rdb_loaded(
        &mut self,
        cx: &Context,
        now: Now,
        position: Option<Position>,
        dropped: u64,
        is_master: bool,
    ) {
        let keys = cx.keyspace.total_len();
        self.aof.base_loaded(position.as_ref(), keys);
        // A snapshot with a replication ID keeps its expired keys, so that their deletion reaches the replicas.
        let kept_expired =
            if position.is_some() && is_master { count_expired_keys(&cx.keyspace, now) } else { 0 };
        self.snapshot.position = position.filter(|_| !cx.config.aof.enabled);
        self.snapshot.last_saved = now.wall;
        self.loaded_keys = (keys - kept_expired) as u64;
        self.loaded_expired = dropped + kept_expired as u64;
    }

    pub(super) fn loading_info(&self, now: Now, out: &mut InfoWriter) {
        let Some(loading) = &self.load_state else { return };
        let total = loading.progress.total.load(Ordering::Relaxed);
        let done = loading.progress.done.load(Ordering::Relaxed);
        let part = if total == 0 { 0.0 } else { (done as f64 / total as f64).min(1.0) };
        let since_s = now.mono.since(loading.began.mono).as_secs();
        let eta_s = if done == 0 { 1 } else { (since_s as f64 * (1.0 - part) / part.max(1e-9)) as u64 };
        out.field("loading_start_time", loading.began.wall.as_millis() / 1000)
            .field("loading_total_bytes", total)
            .field("loading_rdb_used_mem", 0)
            .field("loading_loaded_bytes", done)
            .field("loading_loaded_perc", format_args!("{:.2}", part * 100.0))
            .field("loading_eta_seconds", eta_s);
    }
}

fn count_expired_keys(keyspace: &Keyspace, now: Now) -> usize {
    let databases = keyspace.occupied().filter(|&db| keyspace.expires_len(db) > 0);
    let entries = databases.flat_map(|db| keyspace.iter(db));
    entries.filter(|entry| entry.is_expired(now.wall.as_millis())).count()
}
