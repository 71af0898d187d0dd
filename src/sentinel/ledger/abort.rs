//! Applies a failover abort: the phases that allow it, and the resulting group state.

use super::decision::{AbortKind, Cause};
use super::events::{EventWriter, detail};
use super::{ForcedRetry, Group, LAST_COPY_LEVEL, Phase};
use crate::base::model::Epoch;

impl Group {
    /// Aborts the failover of `failover_epoch`. `master_epoch` is the master's next epoch. It is set if a
    /// server may have seen the aborted epoch.
    pub(super) fn abort(
        &mut self,
        epoch: Epoch,
        master_epoch: Option<Epoch>,
        failover_epoch: Epoch,
        kind: AbortKind,
        reason: &str,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(failover) = self.failover.as_ref().filter(|f| f.epoch == failover_epoch) else { return };
        let promoted = failover.phase == Phase::Promoted;
        // After a successor is committed, only its own failure can abort the attempt. After the switch,
        // clients already use the new master.
        let allowed = match failover.phase {
            Phase::Begun => true,
            Phase::Promoted => kind == AbortKind::ReplicaTimeout,
            Phase::Switched => false,
        };
        if !allowed || epoch <= self.last_epoch {
            return;
        }
        // A failed manual failover with a healthy master is not a problem of the group, and the requester
        // gets the error.
        let unneeded = matches!(failover.cause, Cause::Manual | Cause::Forced) && !self.odown;
        let about = failover.successor.clone().filter(|_| promoted);
        let event = match &about {
            Some(successor) => writer.replica(kind.event(), self, successor, ""),
            None => writer.master(kind.event(), self, &self.master, ""),
        };
        detail(event, "reason", reason);
        self.forced_retry =
            ForcedRetry::after(self, failover, kind).filter(|_| writer.level >= LAST_COPY_LEVEL);
        self.failover = None;
        self.policy.handover = None;
        if let Some(master_epoch) = master_epoch {
            self.advance_master_epoch(master_epoch);
        }
        let failed = !matches!(kind, AbortKind::MasterBack | AbortKind::RolledBack | AbortKind::CaughtUp);
        self.refused = (failed && !unneeded).then(|| reason.to_owned());
    }
}
