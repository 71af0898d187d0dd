//! What other components may read and change.

use super::replicas::Replicas;
use super::stream::Stream;
use super::waits::Waits;
use super::write_hold::WriteHold;
use super::{Replicator, Role, Settings};
use crate::base::model::{Durability, Offset};
use crate::base::session::SessionId;
use crate::base::stdx::buffer::BufferCounter;
use crate::server::supervision::state::Supervision;

impl Replicator {
    pub(crate) fn role(&self) -> &Role {
        &self.role
    }

    pub(crate) fn stream(&self) -> &Stream {
        &self.stream
    }

    pub(crate) fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    pub(crate) fn supervision(&self) -> &Supervision {
        &self.supervision
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn write_hold(&self) -> &WriteHold {
        &self.master.write_hold
    }

    pub(crate) fn waits(&self) -> &Waits {
        &self.waits
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn master_durability(&self) -> Durability {
        self.replica.master_durability
    }

    /// The bytes before `offset` that the connected replicas with these node IDs lack together.
    pub(crate) fn lag_of_nodes(&self, nodes: &[String], offset: Offset) -> u64 {
        let supervision = &self.supervision;
        self.replicas
            .online()
            .filter(|replica| replica.is_one_of(nodes))
            .filter_map(|replica| {
                Some(offset.saturating_sub(replica.progress_at(supervision.epoch)?.applied))
            })
            .sum()
    }

    /// For the `Supervisor`, which records the sentinels' sessions and what the state file holds.
    pub(crate) fn supervision_mut(&mut self) -> &mut Supervision {
        &mut self.supervision
    }

    pub(crate) fn add_sentinel(&mut self, session: SessionId) {
        self.supervision.supervisors.insert(session);
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.synced
    }

    pub(crate) fn is_sending_snapshot(&self) -> bool {
        self.rdb.is_some()
    }

    pub(crate) fn buffers(&self) -> &BufferCounter {
        self.stream.buffers()
    }

    pub(crate) fn is_failing_over(&self) -> bool {
        self.failover.is_running()
    }

    pub(crate) fn was_switchover_planned(&self) -> bool {
        self.master.switched_over_at.is_some()
    }

    pub(crate) fn set_stopping(&mut self, is_stopping: bool) {
        self.is_stopping = is_stopping;
        self.is_offset_final &= is_stopping;
    }

    /// Lasts until the shutdown is cancelled.
    pub(crate) fn fix_final_offset(&mut self) {
        self.is_offset_final = true;
    }

    /// Lets a script that began on a master append its remaining writes after the demotion.
    pub(crate) fn set_script_finishing(&mut self, is_finishing: bool) {
        self.has_master_script = is_finishing && self.is_awaiting_role();
    }

    /// Appends a command that needs no database and is not a write.
    pub(crate) fn feed_control(&mut self, argv: &[&[u8]]) {
        self.stream.control(argv);
    }

    pub(crate) fn take_sent_bytes(&mut self) -> u64 {
        self.replicas.take_sent_bytes()
    }

    pub(crate) fn take_waits(&mut self) -> Vec<SessionId> {
        self.waits.take_all()
    }

    pub(crate) fn forget_wait(&mut self, session: SessionId) -> bool {
        self.waits.forget(session)
    }
}
