//! Applies the switch to a new master: resets the old master's state and carries over the rest.

use super::decision::Cause;
use super::events::EventWriter;
use super::group::ANCESTORS_MAX;
use super::{Ancestor, Group, Phase};
use crate::base::model::event::EventKind;
use crate::base::model::{Epoch, ReplId, RunId};

impl Group {
    pub(super) fn switch(
        &mut self,
        epoch: Epoch,
        run_id: &RunId,
        history: &ReplId,
        bundled: bool,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(failover) = self.open(epoch, Phase::Promoted) else { return };
        let Some(successor) = failover.successor.clone() else { return };
        failover.phase = Phase::Switched;
        let old = failover.old_master.clone();
        let (up_to, detached) = (failover.offset, failover.apart);
        let mut equals = std::mem::take(&mut failover.equals);
        let cause = failover.cause;
        equals.remove(&successor);
        let is_named =
            matches!(cause, Cause::Manual | Cause::Forced) && failover.target.as_ref() == Some(&successor);
        equals.retain(|replica, _| self.is_standby(replica) == self.is_standby(&successor));
        // After a forced failover, the operator has chosen the successor's data.
        let former_sets = self
            .master_as_former_set(writer)
            .filter(|_| equals.is_empty() && cause != Cause::Forced && !detached);
        self.verification.chosen_in = (is_named && self.differs(&successor)).then_some(epoch);
        writer.replica(EventKind::PromotedReplica, self, &successor, "");
        writer.master(EventKind::ReconfReplicas, self, &old, "");
        // Emit recovery events for the old master's problems, so that open alerts are closed.
        if std::mem::take(&mut self.odown) {
            writer.master(EventKind::ODownEnd, self, &old, "");
        }
        if std::mem::take(&mut self.unreachable) {
            writer.master(EventKind::UnreachableEnd, self, &old, "");
        }
        if std::mem::take(&mut self.lease_lost) {
            writer.master(EventKind::LeaseBack, self, &old, "#switched");
        }
        self.note_former_master(writer.rules);
        self.replicas.remove(&successor);
        self.replicas.insert(old.clone());
        if writer.rules.records_master_role() {
            self.servers.entry(old.clone()).or_default().was_master = true;
        }
        if detached {
            self.detach_replication_ids();
        }
        if let Some(history) = self.history.take() {
            self.ancestors.push_front(Ancestor::new(history, up_to));
            self.ancestors.truncate(ANCESTORS_MAX);
        }
        self.branches.iter_mut().for_each(|branch| branch.up_to = branch.up_to.min(up_to));
        self.history = Some(history.clone());
        let old_run_id = self.run_id.replace(run_id.clone());
        self.bundled = bundled;
        self.master = successor.clone();
        self.epoch = epoch;
        self.confirm = false;
        self.refused = None;
        self.master_modified = false;
        self.down.remove(&successor);
        self.gone_since.remove(&successor);
        self.odd_roles.clear();
        self.failovers += 1;
        self.count_switch(old_run_id, writer);
        self.last_switch_ms = Some(writer.at_ms);
        // Every write acknowledged by WAIT is on the new master and on replicas with an equal offset. Other
        // replicas count once they have caught up.
        self.restart_sets(equals, writer.rules);
        self.former_sets = former_sets;
        self.note_members_present();
        self.emit_switch_master(&old, cause, Some(up_to), writer);
        // The earlier `+sdown` described it as a master. Clients that track replicas for reads need it again
        // for the replica.
        if self.down.contains(&old) {
            writer.replica(EventKind::SDown, self, &old, "");
        }
    }
}
