//! Reports instance changes that no sentinel caused: a restart or an unexpected role. The leader emits each
//! event once for the fleet. No decision depends on them.

use crate::model::Address;
use crate::model::event::{Event, EventKind};
use crate::sentinel::group::Work;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::node::Sentinel;

impl Sentinel {
    /// Clears pending reports that this committed event covers.
    pub(crate) fn note_emitted_event(&mut self, event: &Event) {
        self.clear_reported_disk_failure(event);
        let Some(instance) = event.instance.as_ref().filter(|_| event.kind == EventKind::Reboot) else {
            return;
        };
        if let Some(instance) = self.registry.get_mut(instance) {
            instance.rebooted = false;
        }
    }
}

impl Work<'_> {
    pub(crate) fn report_changes(&mut self) {
        for address in self.group.instances().cloned().collect::<Vec<_>>() {
            let is_master = address == self.group.master;
            let Some(instance) = self.registry.get(&address) else { continue };
            // A master restart is reported together with the resulting failover.
            if instance.rebooted && !is_master && instance.current().is_some() {
                self.propose_event(&address, EventKind::Reboot, "");
            }
            self.report_role(&address, is_master);
        }
    }

    fn report_role(&mut self, address: &Address, is_master: bool) {
        let Some(facts) = self.registry.get(address).and_then(Instance::current) else { return };
        if facts.awaiting() {
            return;
        }
        let mismatch = facts.is_master() != is_master;
        let reported = self.group.odd_roles.contains(address);
        if mismatch == reported {
            return;
        }
        let role = if facts.is_master() { "master" } else { "slave" };
        let kind = if mismatch { EventKind::RoleMismatch } else { EventKind::RoleChange };
        self.propose_event(address, kind, format!("new reported role is {role}"));
    }
}
