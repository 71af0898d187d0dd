//! The durability fields in the Vedette section of INFO.

use super::{Commits, State};
use crate::base::config::server::ServerConfig;
use crate::base::model::info::InfoWriter;
use crate::server::persistence::configured_kind;
use crate::server::replication::Replicator;

impl Commits {
    pub(crate) fn info(&self, config: &ServerConfig, replication: &Replicator, out: &mut InfoWriter) {
        let mode = match replication.upstream() {
            Some(_) => replication.master_durability(),
            None => replication.supervision().durability,
        };
        out.field("vedette_durability", mode);
        out.field("vedette_persistence", configured_kind(config).name());
        out.field("vedette_require_supervision", u8::from(config.require_supervision));
        if !self.is_active() {
            return;
        }
        let state = match self.state {
            State::Protected => "protected",
            State::Degraded => "degraded",
            State::Waiting => "waiting",
            State::Refusing => "refusing",
        };
        out.field("vedette_commit_state", state);
        out.field("vedette_commit_acks", replication.supervision().acks.unwrap_or(0));
        out.field("vedette_commit_offset", self.batches.committed_offset());
        out.field("vedette_commit_pending", u8::from(!self.batches.is_empty()));
        out.field("vedette_commit_pending_bytes", self.batches.held_bytes());
        out.field("vedette_commit_timeouts", self.timeouts);
        out.field("vedette_degraded_ms", self.degraded_for.as_millis());
        self.batches.latency().info(out);
    }
}
