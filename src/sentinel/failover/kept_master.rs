//! Ends a failover in which `decide` has kept a master that restarted or lost its role.

use super::copies::GroupCopies;
use crate::base::model::event::EventKind;
use crate::base::model::incident::format_byte_count;
use crate::base::model::{Address, RunId};
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Ancestor, Failover};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::servers::misplaced;
use crate::sentinel::rule::{GroupView, Output};

pub(super) struct Reconfirmation {
    run_id: RunId,
    reason: String,
    lost: Option<u64>,
    risk: Option<String>,
}

impl Reconfirmation {
    pub(super) fn propose(self, view: &GroupView, out: &mut Output, failover: &Failover) {
        let Reconfirmation { run_id, reason, lost, risk } = self;
        // With another cause, the restart was known when the failover began.
        if matches!(failover.cause, Cause::Silent | Cause::Crashed) {
            out.propose_event(view, &view.group.master, EventKind::Reboot, "");
        }
        let (group, epoch) = (view.group.name.clone(), failover.epoch);
        out.propose(Decision::Reconfirm { group, epoch, run_id, reason, lost, risk });
    }
}

pub(super) fn with_whole_aof(run_id: RunId) -> Reconfirmation {
    let reason = "restarted with its append-only file, and no client uses WAIT; \
                  unless it was shut down cleanly, its last writes may be lost";
    // A risk would discard the former sync sets, which a failover before the resync needs.
    Reconfirmation { run_id, reason: reason.to_owned(), lost: None, risk: None }
}

pub(super) fn with_modified_files(master: &FrozenReplica, reason: &str) -> Reconfirmation {
    let risk = Some("its data files changed while it was stopped".to_owned());
    Reconfirmation { run_id: master.run_id.clone(), reason: reason.to_owned(), lost: None, risk }
}

pub(super) fn with_best_copy(
    view: &GroupView,
    out: &mut Output,
    copies: &GroupCopies,
    master: &FrozenReplica,
    risk: Option<String>,
) -> Reconfirmation {
    let (group, is_lossless) = (view.group, copies.coverage.is_lossless);
    let held = master.holds(group).or_else(|| (master.offset == 0).then_some(0));
    // Writes that were observed but never acknowledged are no loss.
    let lost =
        held.and_then(|held| copies.observed.offsets.writes_beyond(group, held)).filter(|_| !is_lossless);
    let risk = risk.filter(|_| !is_lossless).or_else(|| {
        let bytes = format_byte_count(lost.filter(|bytes| *bytes > 0)?);
        Some(format!(
            "it restarted with {bytes} of its previously observed writes missing, and no replica has more data"
        ))
    });
    // The last acknowledged writes were in the memory of these replicas.
    let members = &group.sync_set().members;
    let is_same_process =
        |(at, run): (&Address, &RunId)| copies.replicas.get(at).is_some_and(|copy| copy.run_id == *run);
    let restart_note = match is_lossless || members.is_empty() || members.iter().any(is_same_process) {
        true => "",
        false => "; all of them restarted too, so writes not saved to disk are lost",
    };
    record_branch(view, out, master);
    let swap_advice = misplaced::swap_advice(group, view.registry).unwrap_or_default();
    if !swap_advice.is_empty() {
        out.propose(Decision::UnidentifiedMaster {
            group: group.name.clone(),
            run_id: master.run_id.clone(),
        });
    }
    let reason = format!(
        "restarted with offset {}; none of {} replicas has more{restart_note}{swap_advice}",
        master.offset,
        copies.replicas.len()
    );
    Reconfirmation { run_id: master.run_id.clone(), reason, lost, risk }
}

/// A frozen stock master starts yet another replication ID, but replicas and their snapshots may keep this one.
fn record_branch(view: &GroupView, out: &mut Output, master: &FrozenReplica) {
    let uncommitted = master.history.clone().filter(|history| !view.group.has_had(history));
    let shared = match (view.group.bundled, master.holds(view.group)) {
        (false, Some(_)) if view.master_info().is_some_and(InstanceInfo::is_frozen) => Some(master.offset),
        // Hello messages raise the offset of a server without a state file, although it has none of our stream.
        (true, None | Some(0)) if master.offset > 0 && master.keys == 0 => Some(0),
        _ => None,
    };
    if let Some((history, up_to)) = uncommitted.zip(shared) {
        out.propose(Decision::Branch {
            group: view.group.name.clone(),
            branch: Ancestor::new(history, up_to),
        });
    }
}
