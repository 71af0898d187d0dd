//! Protects unelected masters that hold more data than the elected one, because demoting them would wipe
//! their unique writes. Each is left alone until an operator decides.
//!
//! Invariant: a protected server stays protected while it is unreachable, in maintenance, or overtaken by the
//! elected master, until it is seen to be empty or no longer master.

use crate::base::model::{Address, ReplId};
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::{Guard, PolicyDecision};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::rule::hold::Hold;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeSet;

/// An unchanged INFO does not wake the group, so it is checked again after this time.
const ANSWER_EXPECTED: Duration = Duration::from_millis(5);

/// Whether an unelected master is ahead of the elected one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ahead {
    Yes,
    No,
    Unknown,
}

/// Returns the servers that must not be reconfigured now. Commits changes to the protected set, and sets
/// a hold that tells the operator what to do.
pub(super) fn protect_rogue_masters(view: &GroupView, out: &mut Output) -> BTreeSet<Address> {
    let mut protected = BTreeSet::new();
    let mut to_report = None;
    for address in &view.group.replicas {
        let known = view.group.policy.spared.contains(address);
        let spared = match view.info(address) {
            None => known,
            Some(info) if info.loading => known,
            Some(info) if !info.is_master() || info.awaiting() => false,
            Some(info) if known => info.keys > 0,
            Some(info) => match is_ahead_of_master(view, address, info) {
                Ahead::Yes => true,
                Ahead::No => false,
                Ahead::Unknown => {
                    let master = &view.group.master;
                    out.ensure_info_requested(view, master);
                    out.check_again_at(view.now + ANSWER_EXPECTED);
                    protected.insert(address.clone());
                    continue;
                }
            },
        };
        if spared != known {
            let (group, instance) = (view.group.name.clone(), address.clone());
            out.propose(Decision::Policy(PolicyDecision::Spare { group, instance, spared }));
        }
        if spared {
            let in_maintenance = view.in_maintenance(address);
            to_report = to_report.or((!in_maintenance).then_some(address));
            protected.insert(address.clone());
        }
    }
    if let Some(rogue) = to_report {
        hold_for_rogue_master(view, out, rogue);
    }
    protected
}

/// Checks a stock server that was promoted externally after it followed the committed master. A returning
/// old master does not qualify: its epoch is over and its replication ID is known. Neither does a replica
/// restarted from its snapshot: its replication ID is new but has no writes.
fn is_ahead_of_master(view: &GroupView, address: &Address, rogue: &InstanceInfo) -> Ahead {
    let Some(master) = view.master_info() else { return Ahead::No };
    // The master may have handed its role over with FAILOVER since it was last asked.
    let promoted_at = view.registry.get(address).map(|instance| instance.role_since);
    if !view.group.bundled && promoted_at.is_some_and(|at| master.asked_at < at) {
        return Ahead::Unknown;
    }
    // With a takeover, the operator has given up the writes of the other site.
    if holds_missed_writes(view, rogue) && !view.group.is_standby(address) {
        return Ahead::Yes;
    }
    // If two servers continued the same replication ID before this fleet existed, either may be the older
    // one.
    let before = |id: &ReplId| view.group.ancestors.iter().any(|ancestor| ancestor.history == *id);
    let before_us = view.group.failovers == 0 && rogue.history2.as_ref().is_some_and(before);
    let promoted_externally = rogue.bundled.is_none()
        && view.group.history.is_some()
        && (rogue.history2 == view.group.history || before_us)
        && rogue.offset > rogue.offset2
        && !rogue.untouched;
    match promoted_externally && rogue.offset > master.offset {
        false => Ahead::No,
        // The master's INFO is older, so it may have caught up since.
        true if master.asked_at < rogue.asked_at => Ahead::Unknown,
        true => Ahead::Yes,
    }
}

fn hold_for_rogue_master(view: &GroupView, out: &mut Output, address: &Address) {
    let (group, master) = (&view.group.name, &view.group.master);
    let reason = format!(
        "{address} was promoted externally and has more data than {master}, the elected master: demoting it \
         would discard that data; save the data and make it a replica (REPLICAOF {} {}), or remove {group}, make its other \
             servers replicas of {address}, and monitor it there",
        master.host, master.port
    );
    out.set_hold(Hold { guard: Guard::RogueMaster, reason, until_ms: None });
}

/// Whether this is a stock master that the lost sentinel majority may have promoted, and that has accepted
/// writes. It is protected even if it becomes reachable only after another master was chosen.
fn holds_missed_writes(view: &GroupView, info: &InstanceInfo) -> bool {
    let known = view.group.recovered.as_ref().and_then(|recovered| recovered.history.as_ref());
    known.is_some()
        && info.bundled.is_none()
        && info.history2.as_ref() == known
        && info.history.as_ref().is_some_and(|history| !view.group.has_had(history))
        && info.offset > info.offset2
        && !info.untouched
}
