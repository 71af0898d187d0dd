//! Kills long-running scripts, which block their server. SCRIPT KILL is sent once, after half of down-after.
//! Replicas are included, because a blocked replica can be neither promoted nor repointed. A script that has
//! written cannot be killed, so after down-after the master counts as failed
//! (`sdown::is_refusing_service`).

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::Instant;
use crate::sentinel::monitor::instances::PingError;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct ScriptKiller {
    /// When each server was last sent SCRIPT KILL.
    killed_at: BTreeMap<Address, Instant>,
}

impl ScriptKiller {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) {
        let limit = view.group.settings.down_after() / 2;
        let group = view.group;
        for address in group.instances() {
            let Some(instance) = view.registry.get(address) else { continue };
            let busy = instance.complaint == Some(PingError::Busy) && instance.up();
            let valid_at = instance.valid_at;
            if !busy || view.now.since(valid_at) < limit {
                continue;
            }
            // Only once per busy period.
            if self.killed_at.get(address).is_some_and(|at| *at >= valid_at) {
                continue;
            }
            if out.send(view, address, Request::KillScript) {
                self.killed_at.retain(|of, _| group.knows(of));
                self.killed_at.insert(address.clone(), view.now);
                out.propose_event(view, address, EventKind::ScriptKill, "");
                // Check the result without waiting for the next probe.
                out.ping_now(address);
            }
        }
    }
}
