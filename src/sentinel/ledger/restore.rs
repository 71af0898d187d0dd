//! The record of a restore (P19). Every group that takes part has a copy, and one decision changes them all.

use super::events::{EventWriter, detail};
use super::{Group, Ledger};
use crate::base::model::Epoch;
use crate::base::model::event::EventKind;
use crate::base::model::restore::{RestoreId, RestorePhase, RestoreStatus, Served};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub status: RestoreStatus,
    is_staged: bool,
    /// An earlier restore has left partial data, which an abort does not repair.
    follows_partial: bool,
    pub(crate) renewals: u64,
    /// The epoch in which this group's servers had switched and saved.
    switched_in: Option<Epoch>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreChange {
    Begin { token: String, source: String, is_staged: bool, merges: bool, saved: Option<String> },
    Step { id: RestoreId, step: Step },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Renew,
    Commit,
    Abort(String),
    Fail(String),
    Dismiss,
    /// Concerns only the group of the decision.
    Switched(Epoch),
    /// Sets or clears why the group of the decision cannot finish.
    Stalled(Option<String>),
}

impl Restore {
    /// The phase after the step, or the error for a step that is not allowed now.
    fn phase_after(&self, step: &Step) -> Result<RestorePhase, String> {
        use RestorePhase::{Aborted, Done, Incomplete, Staging, Switching, Writing};
        let phase = self.status.phase;
        Ok(match (step, phase) {
            (Step::Renew, Staging | Writing) | (Step::Switched(_) | Step::Stalled(_), Switching) => phase,
            (Step::Commit, Staging | Switching) => Switching,
            (Step::Commit, Writing | Done) => Done,
            (Step::Abort(_), Staging | Writing | Aborted) | (Step::Fail(_), Staging) => Aborted,
            (Step::Fail(_), Writing | Switching | Incomplete) => Incomplete,
            // The command could not reach the sentinels for a while, but has finished its writes.
            (Step::Commit, Incomplete) if !self.is_staged => Done,
            (Step::Abort(_), Incomplete) if !self.is_staged => Aborted,
            (Step::Dismiss, _) if !phase.is_open() => phase,
            _ => return Err(format!("ERR the {}", self.status.summary())),
        })
    }

    fn enter(&mut self, phase: RestorePhase, reason: Option<String>, at_ms: u64) {
        self.status.serves = match phase {
            RestorePhase::Staging | RestorePhase::Aborted if !self.follows_partial => Served::Old,
            RestorePhase::Switching => Served::Pending,
            RestorePhase::Done => Served::Restored,
            _ => Served::Partial,
        };
        (self.status.phase, self.status.reason, self.status.since_ms) = (phase, reason, at_ms);
    }
}

impl Group {
    pub(crate) fn restore_status(&self) -> Option<&RestoreStatus> {
        self.restore.as_ref().map(|restore| &restore.status)
    }

    pub(crate) fn is_restoring(&self) -> bool {
        self.restore_status().is_some_and(|status| status.phase.is_open())
    }

    /// A failover may promote a server with the old data, so the record counts only until one begins.
    pub(crate) fn has_switched(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.switched_in == Some(self.last_epoch))
    }
}

impl Ledger {
    /// The groups of this group's running or last restore.
    pub(crate) fn restore_members<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Group> + use<'a> {
        let id_of = |group: &Group| group.restore_status().map(|status| status.id);
        let id = self.group(name).and_then(id_of);
        self.groups.values().filter(move |group| id.is_some() && id_of(group) == id)
    }

    /// The groups that a new restore would cover.
    fn restore_targets<'a>(&'a self, group: &'a Group) -> Vec<&'a Group> {
        match self.cluster_of(group).filter(|_| group.shard_of().is_some()) {
            Some(cluster) => cluster.map.shards.iter().filter_map(|shard| self.group(&shard.name)).collect(),
            None => vec![group],
        }
    }

    pub(crate) fn check_restore(&self, name: &str, change: &RestoreChange) -> Result<(), String> {
        let group = self.group(name).ok_or("ERR No such master with that name")?;
        match change {
            RestoreChange::Step { id, step } => match group.restore.as_ref().filter(|it| it.status.id == *id)
            {
                Some(restore) => restore.phase_after(step).map(drop),
                None => Err(format!("ERR restore {id} is not the latest one; see `vedette status`")),
            },
            RestoreChange::Begin { token, .. } => {
                if self.cluster_of(group).is_some_and(|cluster| !cluster.map.moves.is_empty()) {
                    return Err("INPROG slots are moving; wait for the moves, or cancel them".to_owned());
                }
                let mut known = self.restore_targets(group).into_iter().filter_map(Group::restore_status);
                let blocks = |it: &&RestoreStatus| {
                    it.token != *token && matches!(it.phase, RestorePhase::Switching | RestorePhase::Writing)
                };
                known.find(blocks).map_or(Ok(()), |it| Err(format!("INPROG another {}", it.summary())))
            }
        }
    }

    pub(super) fn apply_restore(
        &mut self,
        new_id: RestoreId,
        name: &str,
        change: &RestoreChange,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(group) = self.group(name).filter(|_| self.check_restore(name, change).is_ok()) else {
            return;
        };
        match change {
            RestoreChange::Step { step, .. } => self.apply_restore_step(name, step, writer),
            RestoreChange::Begin { token, .. }
                if group.restore_status().is_some_and(|it| it.token == *token) => {}
            RestoreChange::Begin { token, source, is_staged, merges, saved } => {
                let targets = self.restore_targets(group);
                let follows_partial = targets
                    .iter()
                    .filter_map(|it| it.restore_status())
                    .any(|it| it.serves == Served::Partial);
                let targets = Vec::from_iter(targets.into_iter().map(|group| group.name.clone()));
                let phase = if *is_staged { RestorePhase::Staging } else { RestorePhase::Writing };
                let status = RestoreStatus {
                    id: new_id,
                    name: group.shard_of().unwrap_or(name).to_owned(),
                    token: token.clone(),
                    source: source.clone(),
                    merges: *merges,
                    phase,
                    serves: Served::Old,
                    since_ms: 0,
                    reason: None,
                    saved: saved.clone(),
                };
                if group.is_restoring() {
                    self.set_restore_phase(
                        name,
                        RestorePhase::Aborted,
                        Some("another restore began"),
                        writer,
                    );
                }
                let restore = Restore {
                    status,
                    is_staged: *is_staged,
                    follows_partial,
                    renewals: 0,
                    switched_in: None,
                };
                for group in self.groups.values_mut().filter(|group| targets.contains(&group.name)) {
                    group.restore = Some(Box::new(restore.clone()));
                }
                self.set_restore_phase(name, phase, None, writer);
            }
        }
    }

    fn apply_restore_step(&mut self, name: &str, step: &Step, writer: &mut EventWriter<'_>) {
        let Some(own) = self.groups.get_mut(name).and_then(|group| group.restore.as_mut()) else { return };
        let id = own.status.id;
        let new_phase = own.phase_after(step).ok().filter(|phase| *phase != own.status.phase);
        match (step, new_phase) {
            (Step::Abort(why) | Step::Fail(why), Some(phase)) => {
                self.set_restore_phase(name, phase, Some(why), writer)
            }
            (_, Some(phase)) => self.set_restore_phase(name, phase, None, writer),
            (Step::Switched(epoch), _) => (own.switched_in, own.status.reason) = (Some(*epoch), None),
            (Step::Stalled(why), _) => own.status.reason.clone_from(why),
            (Step::Renew, _) => self.restore_copies(id).for_each(|copy| copy.renewals += 1),
            (Step::Dismiss, _) => self
                .groups
                .values_mut()
                .for_each(|group| drop(group.restore.take_if(|it| it.status.id == id))),
            _ => {}
        }
    }

    fn restore_copies(&mut self, id: RestoreId) -> impl Iterator<Item = &mut Restore> {
        self.groups
            .values_mut()
            .filter_map(|group| group.restore.as_deref_mut())
            .filter(move |it| it.status.id == id)
    }

    /// Ends each restore whose groups have all switched, or were given up.
    pub(super) fn finish_restores(&mut self, writer: &mut EventWriter<'_>) {
        let is_settled = |group: &Group| group.has_switched() || group.abandoned_in_layout.is_some();
        while let Some(group) = self.groups.values().find(|group| {
            group.restore_status().is_some_and(|status| status.phase == RestorePhase::Switching)
                && self.restore_members(&group.name).all(is_settled)
        }) {
            let name = group.name.clone();
            self.set_restore_phase(&name, RestorePhase::Done, None, writer);
        }
    }

    fn set_restore_phase(
        &mut self,
        group: &str,
        phase: RestorePhase,
        reason: Option<&str>,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(RestoreStatus { id, name, source, .. }) =
            self.group(group).and_then(Group::restore_status).cloned()
        else {
            return;
        };
        self.restore_copies(id).for_each(|copy| copy.enter(phase, reason.map(str::to_owned), writer.at_ms));
        let kind = match phase {
            RestorePhase::Staging | RestorePhase::Writing => EventKind::RestoreBegin,
            RestorePhase::Switching => EventKind::RestoreCommit,
            RestorePhase::Done => EventKind::RestoreDone,
            RestorePhase::Aborted => EventKind::RestoreAborted,
            RestorePhase::Incomplete => EventKind::RestoreIncomplete,
        };
        let payload = format!("{name} {id}");
        let event = match self.group(group).filter(|group| group.name == name) {
            Some(group) => writer.emit(kind, group, None, payload),
            None => writer.fleet(kind, payload),
        };
        detail(event, "source", source);
        if let Some(reason) = reason {
            detail(event, "reason", reason);
        }
    }
}
