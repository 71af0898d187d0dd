//! Joins the warnings about one lost host into one alert, under the dedup key of the host's sentinel.
//!
//! Each warning is still committed, so programs and webhooks with a `groups` filter get their own.

use super::Check;
use crate::base::model::alert::SharedKey;
use crate::base::model::event::EventKind;
use crate::base::model::named::Name;
use crate::base::model::problems::{Problem, ProblemKind, Severity};
use crate::base::model::tolerance::host_of;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::Duration;
use crate::sentinel::monitor::sdown;

/// A server that fails or returns later than this after its sentinel has a failure of its own, which pages again.
const SAME_FAILURE: Duration = Duration::from_secs(30);
/// Follows the name of a lost host in the evidence of its alerts.
pub(super) const LOST: &str = "is down or cut off";

/// The host of all servers that a warning concerns, and its sentinel.
pub(super) struct Host<'a> {
    pub name: &'a str,
    pub sentinel: NodeId,
}

impl<'a> Host<'a> {
    pub(super) fn of(check: &Check<'_>, problem: &'a Problem) -> Option<Self> {
        let is_about_processes = problem.group.is_some() || problem.is(ProblemKind::SentinelDown);
        if problem.severity != Severity::Warning || problem.is_outage() || !is_about_processes {
            return None;
        }
        let name = host_of(problem.servers.first()?);
        let sentinel = sentinels_on(check, name).next()?;
        problem.servers.iter().all(|server| host_of(server) == name).then_some(Host { name, sentinel })
    }

    fn are_sentinels_silent(&self, check: &Check<'_>) -> bool {
        let (node, now) = (check.node, check.now.mono);
        sentinels_on(check, self.name).all(|id| {
            let is_heard = node.peers.get(&id).is_some_and(|peer| {
                peer.connected && peer.heard_at.is_some_and(|at| now.since(at) < node.leader_limit())
            });
            id != node.config.id && !is_heard
        })
    }

    /// Whether the host has servers, and neither they nor its sentinels answer. This does not wait for down-after,
    /// because a server's alert can be due before its sentinel counts as down.
    pub(super) fn is_lost(&self, check: &Check<'_>) -> bool {
        let (node, now) = (check.node, check.now.mono);
        let servers =
            check.registry.iter().filter(|(at, server)| host_of(at) == self.name && !server.retired);
        let mut servers = servers.map(|(_, server)| server).peekable();
        self.are_sentinels_silent(check)
            && servers.peek().is_some()
            && servers.all(|server| {
                node.ledger.group(&server.group).is_none_or(|group| sdown::suspect(server, group, now))
            })
    }

    fn key(&self) -> SharedKey {
        SharedKey { event: EventKind::SDown, server: None, subject: Some(self.sentinel.to_string()) }
    }

    /// Whether the host is back, while the open alert of this problem still describes its loss.
    pub(super) fn has_outdated_alert(&self, check: &Check<'_>, problem: &Problem) -> bool {
        let Some(open) = check.node.ledger.alerts.get(&problem.key) else { return false };
        problem.group.is_some()
            && ((open.alert.evidence.contains(LOST) && !self.are_sentinels_silent(check))
                || self.has_left_server_behind(check, problem))
    }

    /// Whether a server of this problem has failed to start with its host. The alert's text was replaced when the
    /// host returned, so its age is the time since then.
    fn has_left_server_behind(&self, check: &Check<'_>, problem: &Problem) -> bool {
        let is_silent = |at: &Address| {
            let server = check.registry.get(at);
            server.and_then(|it| it.answered_at).is_none_or(|at| check.now.mono.since(at) >= SAME_FAILURE)
        };
        check.node.ledger.alerts.get(&problem.key).is_some_and(|open| {
            open.alert.shares == Some(self.key())
                && !open.alert.evidence.contains(LOST)
                && is_old(check, open.at_ms)
                && problem.servers.iter().any(is_silent)
                && !self.are_sentinels_silent(check)
        })
    }

    /// The sentinel's key, if the alert of this problem of a group belongs to the loss of the host.
    pub(super) fn shared_key(&self, check: &Check<'_>, problem: &Problem) -> Option<SharedKey> {
        let (alerts, key) = (&check.node.ledger.alerts, self.key());
        let belongs = match alerts.get(&problem.key) {
            // Another key would page again, as while the server of a host that is back still syncs.
            Some(open) => {
                open.alert.shares.as_ref() == Some(&key) && !self.has_left_server_behind(check, problem)
            }
            None => {
                let of_sentinel = format!("{}/{}", ProblemKind::SentinelDown.name(), self.sentinel);
                alerts.get(&of_sentinel).is_none_or(|open| !is_old(check, open.at_ms)) && self.is_lost(check)
            }
        };
        (belongs && problem.group.is_some()).then_some(key)
    }
}

fn is_old(check: &Check<'_>, at_ms: u64) -> bool {
    Duration::from_millis(check.now.wall.as_millis().saturating_sub(at_ms)) >= SAME_FAILURE
}

fn sentinels_on<'a>(check: &'a Check<'_>, host: &'a str) -> impl Iterator<Item = NodeId> + 'a {
    let members = check.node.ledger.membership.members.iter();
    members.filter(move |(_, member)| host_of(&member.address) == host).map(|(id, _)| *id)
}
