//! Reports unelected masters that hold more data than the elected one, because demoting them would wipe
//! their unique writes. Each is left alone until an operator decides.

use crate::base::model::Address;
use crate::base::model::policy::Guard;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::monitor::servers::standing::UniqueWrites;
use crate::sentinel::rule::hold::Hold;
use crate::sentinel::rule::{GroupView, Output};

/// An unchanged INFO does not wake the group, so it is checked again after this time.
const ANSWER_EXPECTED: Duration = Duration::from_millis(5);

/// Commits changes to the set of such servers, and sets a hold that tells the operator what to do.
pub(crate) fn report_rogue_masters(view: &GroupView, out: &mut Output) {
    let mut to_report = None;
    for address in &view.group.replicas {
        let known = view.group.policy.spared.contains(address);
        let spared = match view.standing(address).unique_writes() {
            UniqueWrites::Yes => true,
            UniqueWrites::No => false,
            UniqueWrites::Unknown => {
                out.ensure_info_requested(view, &view.group.master);
                out.check_again_at(view.now + ANSWER_EXPECTED);
                continue;
            }
        };
        if spared != known {
            let (group, instance) = (view.group.name.clone(), address.clone());
            out.propose(Decision::Policy(PolicyDecision::Spare { group, instance, spared }));
        }
        if spared {
            let in_maintenance = view.in_maintenance(address);
            to_report = to_report.or((!in_maintenance).then_some(address));
        }
    }
    if let Some(rogue) = to_report {
        hold_for_rogue_master(view, out, rogue);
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
