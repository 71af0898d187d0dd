//! Tracks commands that a data server refuses because an ACL permission is missing, the command was renamed,
//! or it fails there. Each refusal is reported once per server and command, with the remedy, and the command
//! is retried periodically. The report is cleared when the command works or is no longer needed.

mod reasons;

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::model::event_pairs::id::COMMAND_TAG;
use crate::base::model::remedy::Finding;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::{Instance, PingError};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use reasons::{LOGIN, Outcome, subject};
use std::collections::BTreeMap;

const LOGIN_GRACE_MAX: Duration = Duration::from_secs(30);
/// `ACL SETUSER` takes effect on open connections without notice, so refused commands are retried at this
/// interval.
const CHECK_EVERY: Duration = Duration::from_secs(5);

type PersistRole = fn(&GroupView, &mut Output, &Address) -> bool;

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The last outcome at each server, by ACL right: the text of the refusal, or `None` if the command was
    /// accepted.
    outcomes: BTreeMap<Address, BTreeMap<&'static str, Option<String>>>,
    /// Servers that do not accept our login.
    login_refused_since: BTreeMap<Address, Instant>,
    checked_at: Option<Instant>,
}

impl Refusals {
    pub(crate) fn note(&mut self, address: &Address, request: &Request, reply: &Reply) {
        let Some(right) = request.right() else { return };
        match reasons::outcome(right, reply) {
            Outcome::Accepted => {
                self.record(address, right, None);
                // `CLIENT UNPAUSE` cannot be tested without side effects, so assume that it is permitted too.
                // If it is not, the next switchover reports it again.
                if matches!(request, Request::CheckRight { right: "client|pause", .. }) {
                    self.record(address, "client|unpause", None);
                }
            }
            Outcome::Refused(text) => self.record(address, right, Some(text)),
            Outcome::Unknown => {}
        }
    }

    fn record(&mut self, address: &Address, right: &'static str, refusal: Option<String>) {
        // Every INFO reply passes here, so the address is copied only once.
        match self.outcomes.get_mut(address) {
            Some(outcomes) => _ = outcomes.insert(right, refusal),
            None => _ = self.outcomes.insert(address.clone(), BTreeMap::from([(right, refusal)])),
        }
    }

    /// A refused login is recorded only after `grace`, because the sentinel and the server briefly have
    /// different passwords during a rotation.
    fn note_login(&mut self, address: &Address, reason: Option<String>, now: Instant, grace: Duration) {
        let Some(reason) = reason else {
            if self.login_refused_since.remove(address).is_some() {
                self.record(address, LOGIN, None);
            }
            return;
        };
        let since = *self.login_refused_since.entry(address.clone()).or_insert(now);
        if now.since(since) >= grace {
            self.record(address, LOGIN, Some(format!("{} {reason}", subject(LOGIN))));
        }
    }

    /// Why this server refuses SLAVEOF, if it does.
    pub(crate) fn replicaof_refusal(&self, address: &Address) -> Option<&str> {
        self.outcomes.get(address)?.get("slaveof")?.as_deref()
    }
}

/// The servers with a committed refusal of the command that needs this ACL permission.
pub(crate) fn servers_refusing<'a>(group: &'a Group, right: &'a str) -> impl Iterator<Item = &'a Address> {
    let refusals = group.refusing.iter().filter(move |(_, text)| reasons::right_of(text) == Some(right));
    refusals.map(|(address, _)| address)
}

/// A finding for each committed refusal. `essential` selects the refusals that prevent supervision or
/// failover if true, and the others if false.
pub(crate) fn findings(group: &Group, essential: bool) -> impl Iterator<Item = Finding> {
    group.refusing.iter().filter_map(move |(address, text)| {
        // A refused login is reported separately, as the group's situation.
        let right = reasons::right_of(text).filter(|right| *right != LOGIN)?;
        (reasons::is_essential(right) == essential)
            .then(|| Finding::new(format!("At {address}: {}", text.trim_start_matches(COMMAND_TAG))))
            .map(|finding| finding.about(essential.then_some(address)))
    })
}

impl Refusals {
    /// `persist_role` retries a refused `CONFIG REWRITE`, which cannot be tested without its effect.
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, persist_role: PersistRole) {
        self.note_logins(view);
        self.check_refused_commands(view, out, persist_role);
        let group = view.group;
        self.outcomes.retain(|address, _| group.knows(address));
        let mut events = Vec::new();
        for (address, text) in &group.refusing {
            let Some(right) = reasons::right_of(text) else { continue };
            let last = self.outcomes.get(address).and_then(|outcomes| outcomes.get(right));
            if !needs_right(view, address, right) || last.is_some_and(|last| last.as_ref() != Some(text)) {
                events.push((address.clone(), EventKind::CommandObeyed, text.clone()));
            }
        }
        for (address, outcomes) in &self.outcomes {
            for (right, refusal) in outcomes {
                let Some(text) = refusal.clone().filter(|_| needs_right(view, address, right)) else {
                    continue;
                };
                if !group.refusing.contains(&(address.clone(), text.clone())) {
                    events.push((address.clone(), EventKind::CommandRefused, text));
                }
            }
        }
        for (address, kind, text) in events {
            out.propose_event(view, &address, kind, text);
        }
    }

    fn note_logins(&mut self, view: &GroupView) {
        let grace = view.group.settings.down_after().min(LOGIN_GRACE_MAX);
        for address in view.group.instances() {
            let instance = view.registry.get(address);
            let reason = match instance.and_then(|instance| instance.complaint) {
                _ if instance.is_some_and(Instance::refuses_login) => Some(
                    "refused: it rejects the sentinel's credentials; set auth-pass-file (and auth-user) for this group, or \
                     run vedette config set GROUP --auth-pass-file FILE".to_owned(),
                ),
                Some(PingError::Rejected(reason)) => Some(format!("not sent: it rejects connections: {reason}")),
                Some(PingError::Tls(fault)) => Some(format!("not sent: there is no TLS session with it: {fault}")),
                _ => None,
            };
            // Record the success, so that a refusal reported by a previous leader is cleared.
            if reason.is_none() && instance.is_some_and(|instance| instance.up() && instance.served) {
                self.record(address, LOGIN, None);
            }
            self.note_login(address, reason, view.now, grace);
        }
    }

    /// Retries refused commands periodically. Commands that are sent regularly anyway (`INFO`, `PUBLISH`,
    /// `CONFIG GET`, `VEDETTE`) need no retry.
    fn check_refused_commands(&mut self, view: &GroupView, out: &mut Output, persist_role: PersistRole) {
        let group = view.group;
        let checked_at = &mut self.checked_at;
        if group.refusing.is_empty() || group.failover.is_some() {
            *checked_at = None;
            return;
        }
        if view.now.since(*checked_at.get_or_insert(view.now)) < CHECK_EVERY {
            return;
        }
        *checked_at = Some(view.now);
        for (address, text) in &group.refusing {
            let is_healthy = |instance: &Instance| instance.served && instance.complaint.is_none();
            if !view.registry.get(address).is_some_and(is_healthy) {
                continue;
            }
            match reasons::right_of(text) {
                Some("config|rewrite") if has_committed_role(view, address) => {
                    _ = persist_role(view, out, address)
                }
                Some(right) => {
                    _ = reasons::permission_check_request(right)
                        .is_some_and(|check| out.send(view, address, check))
                }
                None => {}
            }
        }
    }
}

fn needs_right(view: &GroupView, address: &Address, right: &str) -> bool {
    let is_master = *address == view.group.master;
    match right {
        "config|get" | "config|set" => is_master && view.group.settings.manage_min_replicas,
        "config|rewrite" => !view.is_bundled(address),
        _ => true,
    }
}

/// Whether the server's current role matches the ledger, so that `CONFIG REWRITE` may persist it.
fn has_committed_role(view: &GroupView, address: &Address) -> bool {
    let info = view.info(address);
    let master = &view.group.master;
    info.is_some_and(|info| if address == master { info.is_master() } else { info.follows(master) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_lasts_until_the_command_is_accepted() {
        let (mut refusals, address) = (Refusals::default(), Address::new("h", 1));
        let no = |text: &str| Reply::Error(text.into());
        let denied = no("NOPERM User s has no permissions to run the 'slaveof' command");
        refusals.note(&address, &Request::Freeze, &denied);
        let expected = "#command SLAVEOF not permitted: the sentinel's ACL user needs +slaveof";
        assert_eq!(refusals.replicaof_refusal(&address), Some(expected));
        refusals.note(&address, &Request::ReplicaOfNoOne, &no("ERR unknown command 'SLAVEOF', with args"));
        assert!(
            refusals.replicaof_refusal(&address).is_some_and(|expected| expected.contains("rename-commands"))
        );
        refusals.note(&address, &Request::Freeze, &no("LOADING Redis is loading the dataset in memory"));
        assert!(refusals.replicaof_refusal(&address).is_some());
        let check = reasons::permission_check_request("slaveof").unwrap();
        refusals.note(&address, &check, &no("ERR value is not an integer or out of range"));
        assert_eq!(refusals.replicaof_refusal(&address), None);
    }
}
