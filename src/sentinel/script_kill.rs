//! Kills long-running scripts, which block their server. SCRIPT KILL is sent once, after half of down-after.
//! Replicas are included, because a blocked replica can be neither promoted nor repointed. A script that has
//! written cannot be killed, so after down-after the master counts as failed
//! (`subjective::is_refusing_service`).

use super::lead::Work;
use super::registry::Complaint;
use super::request::Request;
use crate::model::event::EventKind;

impl Work<'_> {
    pub(super) fn end_long_scripts(&mut self) {
        let patience = self.group.settings.down_after() / 2;
        let group = self.group;
        for address in group.instances() {
            let Some(instance) = self.registry.get(address) else { continue };
            let busy = instance.complaint == Some(Complaint::Busy) && instance.up();
            let valid_at = instance.valid_at;
            if !busy || self.now.since(valid_at) < patience {
                continue;
            }
            // Only once per busy period.
            if self.own.scripts_killed_at.get(address).is_some_and(|at| *at >= valid_at) {
                continue;
            }
            if self.send(address, Request::KillScript) {
                self.own.scripts_killed_at.retain(|of, _| group.knows(of));
                self.own.scripts_killed_at.insert(address.clone(), self.now);
                self.flag(address, EventKind::ScriptKill, "");
                if let Some(instance) = self.registry.get_mut(address) {
                    // Check the result without waiting for the next probe.
                    instance.next_ping = self.now;
                }
            }
        }
    }
}
