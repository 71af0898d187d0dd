//! Kills long-running scripts, which block their server. SCRIPT KILL is sent once, after half of down-after.
//! Replicas are included, because a blocked replica can be neither promoted nor repointed. A script that has
//! written cannot be killed, so after down-after the master counts as failed
//! (`sdown::is_refusing_service`).
//!
//! FUNCTION KILL follows only if SCRIPT KILL gets BUSY, because older servers and the ACL of Redis Sentinel lack it.

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::time::Instant;
use crate::sentinel::monitor::instances::PingError;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct ScriptKiller {
    /// When each server was last sent SCRIPT KILL.
    killed_at: BTreeMap<Address, Instant>,
    /// The servers that run a function and have yet to be sent FUNCTION KILL.
    runs_function: BTreeSet<Address>,
}

impl ScriptKiller {
    /// Records the reply to SCRIPT KILL.
    pub(crate) fn on_reply(&mut self, from: &Address, reply: &Reply) {
        if reply.error_kind() == Some(RedisError::Busy) {
            self.runs_function.insert(from.clone());
        }
    }

    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) {
        let limit = view.group.settings.down_after() / 2;
        let group = view.group;
        let runs_function = std::mem::take(&mut self.runs_function);
        for address in group.instances() {
            let Some(instance) = view.registry.get(address) else { continue };
            let busy = instance.complaint == Some(PingError::Busy) && instance.up();
            let valid_at = instance.valid_at;
            if !busy || view.now.since(valid_at) < limit {
                continue;
            }
            if runs_function.contains(address) && out.send(view, address, Request::KillFunction) {
                out.ping_now(address);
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
