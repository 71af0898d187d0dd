//! Joins the warnings about one lost host into one alert, under the dedup key of the host's sentinel.
//!
//! Each warning is still committed, so programs and webhooks with a `groups` filter get their own.

use super::Check;
use crate::base::model::NodeId;
use crate::base::model::alert::SharedKey;
use crate::base::model::event::EventKind;
use crate::base::model::problems::{Problem, ProblemKind, Severity};
use crate::base::model::tolerance::host_of;
use crate::sentinel::monitor::sdown;

/// A server that fails later than this after its sentinel's alert is a new failure, and pages again.
const SAME_FAILURE_MS: u64 = 30_000;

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

    /// Whether the host has servers, and neither they nor its sentinels answer. This does not wait for down-after,
    /// because a server's alert can be due before its sentinel counts as down.
    pub(super) fn is_lost(&self, check: &Check<'_>) -> bool {
        let (node, now) = (check.node, check.now.mono);
        let is_silent = |id: NodeId| {
            let is_heard = node.peers.get(&id).is_some_and(|peer| {
                peer.connected && peer.heard_at.is_some_and(|at| now.since(at) < node.leader_limit())
            });
            id != node.config.id && !is_heard
        };
        let servers =
            check.registry.iter().filter(|(at, server)| host_of(at) == self.name && !server.retired);
        let mut servers = servers.map(|(_, server)| server).peekable();
        sentinels_on(check, self.name).all(is_silent)
            && servers.peek().is_some()
            && servers.all(|server| {
                node.ledger.group(&server.group).is_none_or(|group| sdown::suspect(server, group, now))
            })
    }

    /// The sentinel's key, if the alert of this problem of a group belongs to the loss of the host.
    pub(super) fn shared_key(&self, check: &Check<'_>, problem: &Problem) -> Option<SharedKey> {
        let alerts = &check.node.ledger.alerts;
        let key =
            SharedKey { event: EventKind::SDown, server: None, subject: Some(self.sentinel.to_string()) };
        let belongs = match alerts.get(&problem.key) {
            // Another key would page again, as while the server of a host that is back still syncs.
            Some(open) => open.alert.shares.as_ref() == Some(&key),
            None => {
                let of_sentinel = format!("{}/{}", ProblemKind::SentinelDown.listed().name, self.sentinel);
                let age_ms = |at_ms: u64| check.now.wall.as_millis().saturating_sub(at_ms);
                alerts.get(&of_sentinel).is_none_or(|open| age_ms(open.at_ms) < SAME_FAILURE_MS)
                    && self.is_lost(check)
            }
        };
        (belongs && problem.group.is_some()).then_some(key)
    }
}

fn sentinels_on<'a>(check: &'a Check<'_>, host: &'a str) -> impl Iterator<Item = NodeId> + 'a {
    let members = check.node.ledger.membership.members.iter();
    members.filter(move |(_, member)| host_of(&member.address) == host).map(|(id, _)| *id)
}
