//! What other components may read and change. Methods of the same name on [`super::Replication`] have the details.

use super::replicas::Replicas;
use super::stream::Stream;
use super::waits::Waits;
use super::write_hold::WriteHold;
use super::{Replicator, Role, Settings, Upstream};
use crate::base::config::server::ServerConfig;
use crate::base::model::{Durability, Offset};
use crate::base::resp::Writer;
use crate::base::session::SessionId;
use crate::base::stdx::buffer::BufferCounter;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::server::supervision::state::Supervision;

impl Replicator {
    pub(crate) fn role(&self) -> &Role {
        &self.state.role
    }

    pub(crate) fn stream(&self) -> &Stream {
        &self.state.stream
    }

    pub(crate) fn replicas(&self) -> &Replicas {
        &self.state.replicas
    }

    pub(crate) fn supervision(&self) -> &Supervision {
        &self.state.supervision
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.state.settings
    }

    pub(crate) fn write_hold(&self) -> &WriteHold {
        &self.master.write_hold
    }

    pub(crate) fn waits(&self) -> &Waits {
        &self.state.waits
    }

    pub(crate) fn generation(&self) -> u64 {
        self.state.generation
    }

    pub(crate) fn master_durability(&self) -> Durability {
        self.replica.master_durability
    }

    #[inline]
    pub(crate) fn is_master(&self) -> bool {
        self.state.is_master()
    }

    #[inline]
    pub(crate) fn is_replica(&self) -> bool {
        self.state.is_replica()
    }

    #[inline]
    pub(crate) fn upstream(&self) -> Option<&Upstream> {
        self.state.upstream()
    }

    #[inline]
    pub(crate) fn lacks_min_replicas(&self, now: Now) -> bool {
        self.state.lacks_min_replicas(now)
    }

    #[inline]
    pub(crate) fn refuse_read(&self) -> Option<CommandError> {
        self.state.refuse_read()
    }

    #[inline]
    pub(crate) fn feed(&mut self, db: usize, argv: &[&[u8]]) {
        self.state.feed(db, argv);
    }

    #[inline]
    pub(crate) fn flush(&mut self, now: Now) {
        self.state.flush(now);
    }

    pub(crate) fn config_changed(&mut self, config: &ServerConfig) {
        self.state.config_changed(config);
    }

    pub(crate) fn cancel_wait(&mut self, id: SessionId) -> bool {
        self.state.cancel_wait(id)
    }

    pub(crate) fn position(&self) -> Option<crate::data::rdb::Position> {
        self.state.position()
    }

    pub(crate) fn stream_db(&self) -> usize {
        self.state.stream_db()
    }

    pub(crate) fn want_acknowledgements(&mut self) {
        self.state.want_acknowledgements();
    }

    pub(crate) fn count_synced(&self, offset: Offset) -> usize {
        self.state.count_synced(offset)
    }

    pub(crate) fn count_acknowledged(&self, offset: Offset) -> usize {
        self.state.count_acknowledged(offset)
    }

    /// The bytes before `offset` that the connected replicas with these node IDs lack together.
    pub(crate) fn lag_of_nodes(&self, nodes: &[String], offset: Offset) -> u64 {
        let supervision = &self.state.supervision;
        self.state
            .replicas
            .online()
            .filter(|replica| replica.is_one_of(nodes))
            .filter_map(|replica| {
                Some(offset.saturating_sub(replica.progress_at(supervision.epoch)?.applied))
            })
            .sum()
    }

    pub(crate) fn fresh_members(&self) -> Vec<Instant> {
        self.state.fresh_members()
    }

    pub(crate) fn silence(&mut self) {
        self.state.silence();
    }

    pub(crate) fn write_role(&self, out: &mut Writer<'_>) {
        self.state.write_role(out);
    }

    /// For the `Supervisor`, which records the sentinels' sessions and what the state file holds.
    pub(crate) fn supervision_mut(&mut self) -> &mut Supervision {
        &mut self.state.supervision
    }

    pub(crate) fn add_sentinel(&mut self, session: SessionId) {
        self.state.supervision.supervisors.insert(session);
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.state.synced
    }

    pub(crate) fn is_sending_snapshot(&self) -> bool {
        self.state.image.is_some()
    }

    pub(crate) fn buffers(&self) -> &BufferCounter {
        self.state.stream.buffers()
    }

    pub(crate) fn is_failing_over(&self) -> bool {
        self.state.failover.is_running()
    }

    pub(crate) fn was_switchover_planned(&self) -> bool {
        self.master.switched_over_at.is_some()
    }

    pub(crate) fn set_stopping(&mut self, is_stopping: bool) {
        self.is_stopping = is_stopping;
        self.state.is_offset_final &= is_stopping;
    }

    /// Lasts until the shutdown is cancelled.
    pub(crate) fn fix_final_offset(&mut self) {
        self.state.is_offset_final = true;
    }

    /// Lets a script that began on a master append its remaining writes after the demotion.
    pub(crate) fn set_script_finishing(&mut self, is_finishing: bool) {
        self.state.outlives_reign = is_finishing && self.is_awaiting_role();
    }

    /// Appends a command that needs no database and is not a write.
    pub(crate) fn feed_control(&mut self, argv: &[&[u8]]) {
        self.state.stream.control(argv);
    }

    pub(crate) fn take_sent_bytes(&mut self) -> u64 {
        self.state.replicas.take_sent_bytes()
    }

    pub(crate) fn take_waits(&mut self) -> Vec<SessionId> {
        self.state.waits.take_all()
    }

    pub(crate) fn forget_wait(&mut self, session: SessionId) -> bool {
        self.state.waits.forget(session)
    }
}
