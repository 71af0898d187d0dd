//! Connects synchronous commits to the other components.

use super::Server;
use crate::commands::CommandError;
use crate::server::durability::command::{DURABILITY, durability};
use crate::server::durability::{Access, ReadRefusal};
use crate::server::shared::table::CommandId;
use crate::server::{InjectedBugs, Level, ServerRow};
use crate::session::Session;
use crate::stdx::time::{Instant, Now};

pub(crate) const ROWS: &[ServerRow] =
    &[DURABILITY.run(|s, session, _, argv, out| durability(&s.commits, session, argv, out))];

impl Server {
    /// For tests of the simulator's checkers.
    pub fn inject_bugs(&mut self, bugs: InjectedBugs) {
        self.commits.inject_bugs(bugs);
    }

    /// Closes the batch of this turn. Runs after its writes are in the replication stream and the AOF.
    #[inline]
    pub(super) fn end_commit_turn(&mut self, now: Now) {
        if !self.commits.is_active() && self.replication.supervision().durability.is_async() {
            return;
        }
        self.follow_durability_mode(now);
        if self.commits.is_active()
            && !self.scripting.is_busy()
            && self.commits.close_batch(&mut self.cx, &self.replication, self.persistence.aof(), now)
        {
            self.cluster.release_bus_batches(&mut self.cx, now);
        }
    }

    fn follow_durability_mode(&mut self, now: Now) {
        let changed = self.commits.follow_mode(&mut self.cx, &mut self.replication, self.scripting.is_busy());
        let Some(mode) = changed else { return };
        if mode.is_async() {
            self.cluster.release_bus_batches(&mut self.cx, now);
        }
        self.log_policy_changed();
        if self.replication.is_master() {
            self.cx.log(Level::Info, format!("durability is now {mode}"));
            // The request also tells the replicas how to acknowledge.
            self.replication.ask_for_acknowledgements_soon(now.mono);
        }
        self.update_commits(now);
    }

    /// Call it when acknowledgements, the sync set or the AOF have changed.
    pub(crate) fn update_commits(&mut self, now: Now) {
        if self.commits.is_active() {
            let transition = self.commits.advance(&self.cx, &self.replication, self.persistence.aof(), now);
            self.cluster.release_bus_batches(&mut self.cx, now);
            self.commits.apply(&mut self.cx, &mut self.replication, transition);
        }
    }

    pub(super) fn tick_commits(&mut self, now: Now) {
        if !self.commits.is_active() {
            return;
        }
        self.commits.tick(now);
        self.update_commits(now);
        if self.commits.is_refusing() {
            self.commits.abandon_replies(&self.cx);
            self.cluster.release_bus_batches(&mut self.cx, now);
        }
    }

    #[inline]
    pub(crate) fn access(&self) -> Access<'_> {
        self.commits.access(&self.cx, &self.replication)
    }

    #[cold]
    pub(crate) fn is_read_paused(&self, now: Now, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        let is_internal_pause = self.stream_is_held() || self.migrations.is_running();
        self.access().is_read_paused(now, is_internal_pause, session, id, argv)
    }

    #[inline]
    pub(crate) fn note_access(&mut self, session: &Session, id: CommandId, argv: &[&[u8]]) {
        if self.commits.note_access(&self.cx, &self.replication, session, id, argv) && !self.stream_is_held()
        {
            self.replication.want_acknowledgements();
        }
    }

    #[inline]
    pub(crate) fn must_wait_for_commits(
        &self,
        now: Instant,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> bool {
        let may_write = || self.may_write_data(session, &self.cx.table.entry(id).spec, argv);
        self.access().must_wait_for_commits(now, session, id, argv, may_write)
    }

    #[inline]
    pub(crate) fn refuse_unsafe_read(
        &self,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<CommandError> {
        Some(match self.access().refuse_unsafe_read(now, session, id, argv)? {
            ReadRefusal::Error(error) => error,
            ReadRefusal::Isolated => self.isolation_error(session),
        })
    }
}
