//! The Persistence section of INFO.

use super::Persistence;
use crate::base::model::info::InfoWriter;
use crate::base::stdx::time::Now;
use crate::server::context::Context;

impl Persistence {
    pub(crate) fn info(&self, cx: &Context, now: Now, out: &mut InfoWriter) {
        let snapshot = &self.snapshot;
        out.section("Persistence").field("loading", u8::from(self.loading)).field("async_loading", 0);
        self.loading_info(now, out);
        let [processed, total] = snapshot.progress(cx.keyspace.snapshot_written());
        // The server never forks, so the copy-on-write figures are zero.
        out.field("current_cow_peak", 0)
            .field("current_cow_size", 0)
            .field("current_cow_size_age", 0)
            .field("current_fork_perc", "0.00")
            .field("current_save_keys_processed", processed)
            .field("current_save_keys_total", total)
            .field("rdb_changes_since_last_save", cx.metrics.stats.dirty)
            .field("rdb_bgsave_in_progress", u8::from(snapshot.is_running() || snapshot.is_bgsave_queued))
            .field("rdb_last_save_time", snapshot.last_saved.as_millis() / 1000)
            .field("rdb_last_bgsave_status", if snapshot.failing { "err" } else { "ok" })
            .field("rdb_last_bgsave_time_sec", snapshot.last_took_s())
            .field("rdb_current_bgsave_time_sec", snapshot.running_for_s(now.mono))
            .field("rdb_saves", snapshot.saves)
            .field("rdb_last_cow_size", 0)
            .field("rdb_last_load_keys_expired", self.loaded_expired)
            .field("rdb_last_load_keys_loaded", self.loaded_keys);
        self.aof.info(cx, now, out);
        out.field("aof_last_cow_size", 0)
            .field("module_fork_in_progress", 0)
            .field("module_fork_last_cow_size", 0);
    }
}
