//! Protects replicas from SENTINEL RESET and SENTINEL FORGET. If the master's state differs from the ledger, an
//! unreachable replica may hold the last copy of writes that WAIT acknowledged. A replica that answers as a
//! member of the group is not stale either.

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::info::Bundled;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;

/// Removes protected replicas from RESET decisions. If the master has restarted, is silent or was never
/// seen, no replica is forgotten and its down state is not cleared.
pub(crate) fn protect_replicas(
    ledger: &Ledger,
    registry: &Registry,
    now: Instant,
    decisions: &mut Vec<Decision>,
) {
    let is_reset = |decision: &Decision| matches!(decision, Decision::Reset { .. });
    if !decisions.iter().any(is_reset) {
        return;
    }
    for decision in decisions.iter_mut() {
        if let Decision::Reset { group, forget } = decision {
            match has_serving_master(ledger, registry, group, now) {
                true => forget.retain(|replica| !answers_as_member(ledger, registry, group, replica)),
                false => forget.clear(),
            }
        }
    }
    decisions.retain(|decision| match decision {
        Decision::Flag { group, kind: EventKind::ODownEnd, .. } => {
            has_serving_master(ledger, registry, group, now)
        }
        _ => true,
    });
}

/// The error reply to SENTINEL FORGET if RESET would keep this replica, or if discovery would add it back.
pub(crate) fn forget_error(
    ledger: &Ledger,
    registry: &Registry,
    now: Instant,
    group: &Group,
    replica: &Address,
) -> Option<String> {
    let name = &group.name;
    let master_info = registry.get(&group.master).and_then(Instance::current_info);
    Some(if group.failover.is_some() {
        format!("TRYAGAIN a failover of '{name}' is in progress")
    } else if !has_serving_master(ledger, registry, name, now) {
        format!(
            "ERR '{name}' has no working master, so {replica} may hold the only copy of a confirmed write"
        )
    } else if answers_as_member(ledger, registry, name, replica) {
        format!("ERR {replica} still runs as a replica of '{name}'; stop it first")
    } else if master_info.is_some_and(|info| info.lists(replica)) {
        format!("TRYAGAIN the master still lists {replica} as a replica; stop that server if it is running")
    } else if group.in_open_set(replica) {
        format!(
            "TRYAGAIN {replica} still counts for WAIT, until the other replicas are known to have its writes"
        )
    } else {
        return None;
    })
}

/// The replicas among `forgotten` that returned while their removal was being committed. They are added back at once.
pub(crate) fn returned_replicas(
    ledger: &Ledger,
    registry: &Registry,
    group: &str,
    forgotten: &[Address],
) -> Vec<Address> {
    let is_back = |replica: &&Address| {
        !ledger.group(group).is_some_and(|group| group.knows(replica))
            && answers_as_member(ledger, registry, group, replica)
    };
    forgotten.iter().filter(is_back).cloned().collect()
}

/// Whether the server answers as a member of this group, or as a new server without a group. It would be
/// rediscovered, but until then a master that restarts empty would appear to be the only copy.
fn answers_as_member(ledger: &Ledger, registry: &Registry, group: &str, replica: &Address) -> bool {
    let Some(master) = ledger.group(group).map(|group| &group.master) else { return false };
    registry.get(replica).and_then(Instance::current_info).is_some_and(|info| {
        // A returning old master still reports the master role.
        let of_fleet = |bundled: &Bundled| bundled.group.is_empty() || bundled.group == group;
        info.follows(master) || info.bundled.as_ref().is_some_and(of_fleet)
    })
}

fn has_serving_master(ledger: &Ledger, registry: &Registry, group: &str, now: Instant) -> bool {
    let Some(group) = ledger.group(group) else { return false };
    let Some(master) = registry.get(&group.master) else { return false };
    let serves = |master: &Instance| {
        master.current_info().is_some_and(|info| {
            info.is_master() && !info.awaiting() && !info.loading && info.run_id == group.run_id
        })
    };
    serves(master) && !sdown::suspect(master, group, now)
}
