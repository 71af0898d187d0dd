//! Reports servers with foreign data. If an address was reassigned to a server
//! with its own data, that server is never made a replica, which would wipe it, and never promoted. It is
//! reported as `+foreign-data` and keeps its data until an operator decides. At an old master's address `roles`
//! freezes it, because it may be that master.
//!
//! `Standing` decides whose data a server holds.
//!
//! The freeze follows the commit of `+foreign-data`. A frozen server without a replication ID otherwise counts as a
//! member, so the committed report is what protects its data after the sentinels restart.

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::servers::standing::committed_master_info;
use crate::sentinel::rule::{GroupView, Output};

/// Reports foreign data once, and again when it ends: the server follows the master, is empty, or was
/// replaced.
pub(crate) fn report_foreign_data(view: &GroupView, out: &mut Output) {
    for address in view.group.instances() {
        let reported = view.group.foreign.contains(address);
        if let Some(reason) = view.registry.get(address).and_then(|known| known.ownership.foreign()) {
            if !reported {
                let text =
                    format!("#not a server of {}, so it is not reconfigured: {reason}", view.group.name);
                out.propose_event(view, address, EventKind::ForeignData, text);
            }
            continue;
        }
        let info = view.info(address);
        // It was made a replica externally, and shows its old data until it has synced.
        let follows = info.is_some_and(|info| info.follows(&view.group.master));
        let foreign = view.standing(address).holds_foreign_data() && !follows;
        // Without the master, a server that was never seen before cannot be classified.
        let can_classify = committed_master_info(view.group, view.registry).is_some()
            || view.registry.get(address).is_some_and(|instance| instance.own.is_some());
        if foreign && !reported && can_classify {
            let keys = info.map_or(0, |info| info.keys);
            let (name, master) = (&view.group.name, &view.group.master);
            let (treatment, unfreeze) = match is_old_master(view.group, address) {
                true => ("made read-only as a possible old master", ", then REPLICAOF NO ONE on it"),
                false => ("not reconfigured", ""),
            };
            let text = format!(
                "#keys {keys} not of {name}: {treatment}; to discard the keys, run REPLICAOF {} {} on it; \
                 to keep them, run vedette replica forget {name} {address}{unfreeze}",
                master.host, master.port
            );
            out.propose_event(view, address, EventKind::ForeignData, text);
        }
        let seen = view.registry.get(address).is_some_and(|i| i.current_info().is_some_and(|f| !f.loading));
        if reported && !foreign && seen {
            out.propose_event(view, address, EventKind::ForeignDataEnd, "");
        }
    }
}

pub(crate) fn is_old_master(group: &Group, address: &Address) -> bool {
    group.servers.get(address).is_some_and(|record| record.was_master)
}
