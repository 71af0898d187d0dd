//! Reports instance changes that no sentinel caused: a restart or an unexpected role. The leader emits each
//! event once for the fleet. No decision depends on them.

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::sentinel::rule::{GroupView, Output};

pub(crate) fn report_changes(view: &GroupView, out: &mut Output) {
    for address in view.group.instances() {
        let is_master = *address == view.group.master;
        let Some(instance) = view.registry.get(address) else { continue };
        // A master restart is reported together with the resulting failover.
        if instance.rebooted && !is_master && instance.current_info().is_some() {
            out.propose_event(view, address, EventKind::Reboot, "");
        }
        report_role(view, out, address, is_master);
    }
}

fn report_role(view: &GroupView, out: &mut Output, address: &Address, is_master: bool) {
    let Some(info) = view.info(address) else { return };
    if info.awaiting() {
        return;
    }
    let mismatch = info.is_master() != is_master;
    let reported = view.group.odd_roles.contains(address);
    if mismatch == reported {
        return;
    }
    let role = if info.is_master() { "master" } else { "slave" };
    let kind = if mismatch { EventKind::RoleMismatch } else { EventKind::RoleChange };
    out.propose_event(view, address, kind, format!("new reported role is {role}"));
}
