//! Kills long-running scripts, which block their server. SCRIPT KILL is sent once, after half of down-after.
//! Replicas are included, because a blocked replica can be neither promoted nor repointed. A script that has
//! written cannot be killed, so after down-after the master counts as failed
//! (`subjective::is_refusing_service`).

use crate::model::event::EventKind;
use crate::sentinel::group::Work;
use crate::sentinel::monitor::instances::PingError;
use crate::sentinel::monitor::request::Request;

impl Work<'_> {
    pub(crate) fn kill_long_scripts(&mut self) {
        let limit = self.group.settings.down_after() / 2;
        let group = self.group;
        for address in group.instances() {
            let Some(instance) = self.registry.get(address) else { continue };
            let busy = instance.complaint == Some(PingError::Busy) && instance.up();
            let valid_at = instance.valid_at;
            if !busy || self.now.since(valid_at) < limit {
                continue;
            }
            // Only once per busy period.
            if self.runtime.scripts_killed_at.get(address).is_some_and(|at| *at >= valid_at) {
                continue;
            }
            if self.send(address, Request::KillScript) {
                self.runtime.scripts_killed_at.retain(|of, _| group.knows(of));
                self.runtime.scripts_killed_at.insert(address.clone(), self.now);
                self.propose_event(address, EventKind::ScriptKill, "");
                if let Some(instance) = self.registry.get_mut(address) {
                    // Check the result without waiting for the next probe.
                    instance.next_ping = self.now;
                }
            }
        }
    }
}
