//! The durability fields in the Vedette section of INFO.

use super::State;
use crate::model::info::InfoWriter;
use crate::server::Server;

impl Server {
    pub(crate) fn durability_info(&self, out: &mut InfoWriter) {
        let (commits, replication) = (&self.commits, &self.replication);
        let mode = match replication.upstream() {
            Some(_) => replication.master_durability,
            None => replication.supervision.durability,
        };
        out.field("vedette_durability", mode);
        out.field("vedette_persistence", self.persistence().name());
        out.field("vedette_require_supervision", u8::from(self.cx.config.require_supervision));
        if !commits.is_active() {
            return;
        }
        let state = match commits.state {
            State::Protected => "protected",
            State::Degraded => "degraded",
            State::Waiting => "waiting",
            State::Refusing => "refusing",
        };
        out.field("vedette_commit_state", state);
        out.field("vedette_commit_acks", replication.supervision.acks.unwrap_or(0));
        out.field("vedette_commit_offset", commits.batches.committed_offset());
        out.field("vedette_commit_pending", u8::from(!commits.batches.is_empty()));
        out.field("vedette_commit_pending_bytes", commits.batches.held_bytes());
        out.field("vedette_commit_timeouts", commits.timeouts);
        out.field("vedette_degraded_ms", commits.degraded_for.as_millis());
        commits.batches.latency().info(out);
    }
}
