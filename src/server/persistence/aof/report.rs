//! The AOF fields of INFO, named as in Redis.

use super::{Aof, State, seconds};
use crate::base::model::info::InfoWriter;
use crate::base::stdx::time::Now;
use crate::server::context::Context;

impl Aof {
    pub(crate) fn info(&self, cx: &Context, now: Now, out: &mut InfoWriter) {
        let rewrite = &self.rewrite;
        let status = |failing: bool| if failing { "err" } else { "ok" };
        out.field("aof_enabled", u8::from(self.state != State::Off))
            .field("aof_rewrite_in_progress", u8::from(rewrite.is_running()))
            .field("aof_rewrite_scheduled", u8::from(rewrite.scheduled))
            .field("aof_last_rewrite_time_sec", seconds(rewrite.last_took))
            .field("aof_current_rewrite_time_sec", seconds(rewrite.running_for(now.mono)))
            .field("aof_last_bgrewrite_status", status(rewrite.failing))
            .field("aof_rewrites", rewrite.count)
            .field("aof_rewrites_consecutive_failures", rewrite.failures)
            .field(
                "aof_last_write_status",
                status(self.error.is_some() || self.disk_monitor.is_unresponsive()),
            );
        if self.state != State::Off {
            let pending = self.position() > cx.gate.durable();
            out.field("aof_current_size", self.queue.files_bytes())
                .field("aof_base_size", rewrite.base_bytes)
                .field("aof_pending_rewrite", u8::from(self.state == State::Waiting))
                .field("aof_buffer_length", self.queue.waiting_bytes())
                .field("aof_pending_bio_fsync", u8::from(pending))
                .field("aof_delayed_fsync", self.disk_monitor.delays);
            self.queue.fsyncs().write(out);
        }
    }
}
