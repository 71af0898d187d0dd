//! Applies the steps of a failover, except for the switch to the new master (see `ledger::switch`).

use crate::base::model::event::EventKind;
use crate::base::model::{Address, Epoch, RunId};
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision, Stage};
use crate::sentinel::ledger::events::{EventWriter, detail};
use crate::sentinel::ledger::group::ANCESTORS_MAX;
use crate::sentinel::ledger::{Ancestor, Failover, ForcedRetry, Group, Phase, StandBy};
use std::collections::BTreeMap;

impl Group {
    pub(super) fn apply_begin(&mut self, epoch: Epoch, decision: &Decision, writer: &mut EventWriter<'_>) {
        let Decision::Begin { after, cause, target, timeout_ms, .. } = decision else { return };
        if self.failover.is_some() || self.last_epoch != *after || epoch <= self.last_epoch {
            return;
        }
        self.last_epoch = epoch;
        self.policy.handover = None;
        self.failover = Some(Failover {
            epoch,
            cause: *cause,
            target: target.clone(),
            timeout_ms: *timeout_ms,
            standby: None,
            started_ms: writer.at_ms,
            phase: Phase::Begun,
            old_master: self.master.clone(),
            successor: None,
            successor_run: None,
            offset: 0,
            apart: false,
            uncounted: false,
            retry: self
                .forced_retry
                .take()
                .filter(|retry| *cause == Cause::Forced && retry.target == *target),
            equals: BTreeMap::new(),
            stages: BTreeMap::new(),
        });
        writer.emit(EventKind::NewEpoch, self, None, epoch.to_string());
        let event = writer.master(EventKind::TryFailover, self, &self.master, "");
        detail(event, "cause", self.cause_name(*cause));
        if let Some(slow) = self.slow_switchover() {
            detail(event, "reason", &slow.evidence);
        }
        let vote = format!("{} {epoch}", writer.leader);
        writer.emit(EventKind::VoteForLeader, self, None, vote);
        writer.master(EventKind::ElectedLeader, self, &self.master, "");
        writer.master(EventKind::SelectReplica, self, &self.master, "");
    }

    pub(super) fn apply_standby(&mut self, epoch: Epoch, successor: &Address, run_id: &RunId) {
        let known = self.replicas.contains(successor);
        if let Some(failover) = self.open(epoch, Phase::Begun).filter(|f| known && f.standby.is_none()) {
            failover.standby = Some(StandBy { address: successor.clone(), run_id: run_id.clone() });
        }
    }

    pub(super) fn apply_promote(&mut self, decision: &Decision, writer: &mut EventWriter<'_>) {
        let Decision::Promote {
            epoch, successor, run_id, offset, equals, offsets, risk, branch, apart, ..
        } = decision
        else {
            return;
        };
        if !self.replicas.contains(successor) {
            return;
        }
        let Some(failover) = self.open(*epoch, Phase::Begun) else { return };
        if failover.standby.as_ref().is_some_and(|standby| standby.address != *successor) {
            return;
        }
        failover.phase = Phase::Promoted;
        failover.successor = Some(successor.clone());
        failover.successor_run = Some(run_id.clone());
        failover.offset = *offset;
        failover.apart = *apart;
        failover.equals.clone_from(equals);
        if let Some(history) = branch {
            self.branches.push_front(Ancestor::new(history.clone(), *offset));
            self.branches.truncate(ANCESTORS_MAX);
        }
        if risk.is_some() {
            let is_frozen = |at: &Address| at == successor || offsets.iter().any(|(frozen, _)| frozen == at);
            self.unheard = self.instances().filter(|at| !is_frozen(at)).cloned().collect();
        }
        let offsets: Vec<String> = offsets.iter().map(|(a, o)| format!("{a}={o}")).collect();
        let event = writer.replica(EventKind::SelectedReplica, self, successor, "");
        detail(event, "offsets", offsets.join(","));
        if let Some(former) = self.needed_former_sets().filter(|_| self.certain_durability().is_async()) {
            detail(event, "alone_since_ms", former.since_ms);
        }
        if let Some(risk) = risk {
            let event = writer.master(EventKind::DataLossRisk, self, &self.master, "");
            detail(event, "data_loss_risk", "true");
            detail(event, "reason", risk);
            detail(event, "offsets", offsets.join(","));
        }
        writer.replica(EventKind::SendReplicaOfNoOne, self, successor, "");
        writer.replica(EventKind::WaitPromotion, self, successor, "");
    }

    pub(super) fn apply_repoint(
        &mut self,
        epoch: Epoch,
        stages: &[(Address, Stage)],
        writer: &mut EventWriter<'_>,
    ) {
        for (replica, stage) in stages {
            let known = self.replicas.contains(replica);
            let Some(failover) = self.open(epoch, Phase::Switched) else { return };
            if !known || failover.stages.get(replica).is_some_and(|old| old >= stage) {
                continue;
            }
            failover.stages.insert(replica.clone(), *stage);
            let kind = match stage {
                Stage::Sent => EventKind::ReconfSent,
                Stage::InProgress => EventKind::ReconfInProgress,
                Stage::Done => EventKind::ReconfDone,
            };
            writer.replica(kind, self, replica, "");
        }
    }

    pub(super) fn apply_end(&mut self, epoch: Epoch, timeout: bool, writer: &mut EventWriter<'_>) {
        if self.open(epoch, Phase::Switched).is_none() {
            return;
        }
        let Some(done) = self.failover.take() else { return };
        if timeout {
            writer.master(EventKind::FailoverEndTimeout, self, &done.old_master, "");
        }
        writer.master(EventKind::FailoverEnd, self, &done.old_master, "");
    }

    pub(super) fn apply_reconfirm(
        &mut self,
        epoch: Epoch,
        decision: &Decision,
        writer: &mut EventWriter<'_>,
    ) {
        let Decision::Reconfirm { epoch: of, run_id, reason, lost, risk, .. } = decision else { return };
        let ours = self.failover.as_ref().is_some_and(|f| f.epoch == *of && f.phase == Phase::Begun);
        if !ours || epoch <= self.last_epoch {
            return;
        }
        self.failover = None;
        self.advance_master_epoch(epoch);
        self.run_id = Some(run_id.clone());
        self.master_modified = false;
        let former_sets = self.next_former_sets(self.required_durability(), writer);
        // Replicas may have restarted too: each is admitted again once it caught up.
        self.restart_sets(BTreeMap::new(), writer.rules);
        // After a loss, the replicas' data may have diverged from the master's.
        self.former_sets = former_sets.filter(|_| risk.is_none());
        let event = writer.master(EventKind::Reconfirmed, self, &self.master, "");
        detail(event, "reason", reason);
        if let Some(lost) = lost {
            detail(event, "lost_bytes", lost);
        }
        if let Some(risk) = risk {
            let event = writer.master(EventKind::DataLossRisk, self, &self.master, "");
            detail(event, "data_loss_risk", "true");
            detail(event, "kept", "true");
            detail(event, "reason", risk);
        }
    }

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
            ForcedRetry::after(self, failover, kind).filter(|_| writer.rules.records_forced_retries());
        self.failover = None;
        self.policy.handover = None;
        if let Some(master_epoch) = master_epoch {
            self.advance_master_epoch(master_epoch);
        }
        let failed = !matches!(kind, AbortKind::MasterBack | AbortKind::RolledBack | AbortKind::CaughtUp);
        self.refused = (failed && !unneeded).then(|| reason.to_owned());
    }
}
