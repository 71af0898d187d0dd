//! [`Readiness`]: the table of what each sentinel would need in a failover, and has tried beforehand. Leadership, the
//! problems and the forecast all read it. A further need is a field of [`Report`] and a set of faults here.
//!
//! A process that is down for everyone has no entry, because failure detection reports it. A sentinel without a recent
//! report is unknown, so it is never chosen as a better leader.

mod findings;
mod lasting;
pub(crate) mod report;
#[cfg(test)]
mod tests;
pub(crate) mod webhooks;

use super::peers::Peers;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::readiness::{AccessFault, Cause, Proof};
use crate::sentinel::monitor::sdown;
use lasting::Lasting;
use report::{Report, SERVERS_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// Reports are sent every second.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// For a refusal, and for a fault that has already outlasted a timeout or several attempts.
const GRACE: Duration = Duration::from_secs(5);
/// For a server's silence, which an overloaded host causes too.
const SILENCE_GRACE: Duration = Duration::from_secs(8);
/// Longer than the interval of the login checks, within which all sentinels notice a refusal that affects them all.
const NEW_LOGIN_GRACE: Duration = Duration::from_secs(12);
const MISSING_REPORT_GRACE: Duration = Duration::from_secs(15);
/// A shorter pause of this process skips no update of the table.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const DISK_EXITS: &str = "it exits after each start";

/// The results of the checks that only the daemon can run.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProcessChecks {
    pub dial_faults: BTreeMap<NodeId, String>,
    pub disk_fault: Option<String>,
    /// The groups whose transparent proxy is among its clients.
    pub proxied_groups: BTreeSet<String>,
    pub machine: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Readiness {
    /// Each with the time of its arrival. Includes this sentinel's own.
    reports: BTreeMap<NodeId, (Report, Instant)>,
    /// Pairs of running voters without a link. The lower ID is first.
    links: Lasting<(NodeId, NodeId), ()>,
    /// The first cannot open a new connection to the second.
    dials: Lasting<(NodeId, NodeId), String>,
    servers: Lasting<(NodeId, Address), AccessFault>,
    disks: Lasting<NodeId, String>,
    /// When each peer last announced that it exits because it cannot write its log.
    disk_exits: BTreeMap<NodeId, Instant>,
    /// Connected peers whose reports have stopped.
    overdue: Lasting<NodeId, ()>,
    webhooks: webhooks::Webhooks,
    /// For each sentinel, the number of servers that it cannot use.
    blocked_counts: BTreeMap<NodeId, usize>,
}

/// The sentinels as the ledger knows them.
#[derive(Default)]
struct Roster {
    /// The members that the leader hears.
    running: BTreeSet<NodeId>,
    voters: BTreeSet<NodeId>,
    /// The peers from which reports must arrive.
    reporting: BTreeSet<NodeId>,
}

impl Readiness {
    pub(crate) fn record(&mut self, now: Instant, from: NodeId, report: Report) {
        self.reports.insert(from, (report, now));
    }

    /// A sentinel that is restarted after each such exit is never silent for down-after, and never runs long enough
    /// to report its disk. Returns whether this exit is the first of a series.
    pub(crate) fn note_disk_exit(&mut self, now: Instant, id: NodeId) -> bool {
        self.disk_exits.insert(id, now).is_none()
    }

    /// The next process with this ID must not inherit the report.
    pub(crate) fn disconnect(&mut self, id: NodeId) {
        self.reports.remove(&id);
    }

    pub(crate) fn on_process_pause(&mut self, pause: Duration) {
        self.reports.values_mut().for_each(|(_, at)| *at = *at + pause);
        // A busy host causes many short pauses, which must not delay every problem.
        if pause < PAUSE_MIN {
            return;
        }
        self.links.on_process_pause(pause);
        self.dials.on_process_pause(pause);
        self.servers.on_process_pause(pause);
        self.disks.on_process_pause(pause);
        self.overdue.on_process_pause(pause);
    }

    /// A proxy may know only some of the sentinels.
    pub(crate) fn has_transparent_proxy(&self, group: &str) -> bool {
        self.reports.values().any(|(report, _)| report.proxied_groups.contains(group))
    }

    /// The peers that exchange reports with this sentinel.
    pub(crate) fn recipients<'a>(
        ledger: &Ledger,
        peers: &'a Peers,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        // A sentinel of 0.4.0 that is held below the minimum level sends no reports. As leader it would still choose
        // a webhook's sender from those that it receives, and never announce the choice.
        let is_enabled = !ledger.is_below_min_level();
        let able = peers.iter().filter(move |(_, peer)| is_enabled && peer.connected && !peer.rejected);
        able.map(|(id, _)| *id)
    }

    /// Brings the table up to date, and returns this sentinel's report. Call it every second.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        own: NodeId,
        ledger: &Ledger,
        peers: &Peers,
        registry: &Registry,
        process: ProcessChecks,
    ) -> Report {
        let reporting = BTreeSet::from_iter(Self::recipients(ledger, peers));
        let linked = peers.iter().filter(|(id, peer)| {
            let is_heard = peer.heard_at.is_some_and(|at| now.since(at) < REPORT_AGE_MAX);
            peer.connected && !peer.rejected && (is_heard || !reporting.contains(id))
        });
        let mut unproven = ledger.groups.values().filter(|group| !group.is_abandoned()).flat_map(|group| {
            let needed = group.instances().filter(|at| sdown::is_silence_reported(group, at));
            needed.filter_map(|at| match registry.get(at)?.access(group, now) {
                Proof::Proven => None,
                access => Some((at.clone(), access)),
            })
        });
        let is_stock = |name: &String| ledger.groups.get(name).is_some_and(|group| !group.bundled);
        let report = Report {
            linked: linked.map(|(id, _)| *id).collect(),
            dial_faults: process.dial_faults,
            servers: unproven.by_ref().take(SERVERS_MAX).collect(),
            is_truncated: unproven.next().is_some(),
            disk_fault: process.disk_fault,
            webhooks: self.webhooks.own.clone(),
            proxied_groups: process.proxied_groups.into_iter().filter(is_stock).collect(),
            machine: process.machine,
        };
        self.record(now, own, report.clone());
        let members = &ledger.membership.members;
        let is_down =
            |id: &NodeId| ledger.groups.values().next().is_some_and(|group| group.silent.contains(id));
        let roster = Roster {
            running: members.keys().copied().filter(|id| !is_down(id)).collect(),
            voters: members.iter().filter(|(_, member)| !member.learner).map(|(id, _)| *id).collect(),
            reporting,
        };
        self.find_faults(now, &roster);
        self.find_webhook_faults(now, own, members.len());
        report
    }

    fn find_faults(&mut self, now: Instant, roster: &Roster) {
        self.reports.retain(|id, (_, at)| now.since(*at) < REPORT_AGE_MAX && roster.running.contains(id));
        let reports = || self.reports.iter().map(|(id, (report, _))| (*id, report));
        let is_alive =
            |id: &NodeId| self.reports.contains_key(id) || reports().any(|(_, it)| it.linked.contains(id));

        let links = reports().filter(|(id, _)| roster.voters.contains(id)).flat_map(|(id, report)| {
            let others = roster.voters.intersection(&roster.running).filter(move |other| **other != id);
            let unlinked = others.filter(move |other| !report.linked.contains(other) && is_alive(other));
            unlinked.map(move |&other| ((id.min(other), id.max(other)), (), GRACE))
        });
        self.links.update(now, links);

        let dials = reports().flat_map(|(id, report)| {
            let linked = report.dial_faults.iter().filter(|(to, _)| report.linked.contains(to));
            linked.map(move |(to, fault)| ((id, *to), fault.clone(), GRACE))
        });
        self.dials.update(now, dials);

        let mut servers = Vec::new();
        for (id, report) in reports() {
            for (server, access) in &report.servers {
                let Proof::Broken(fault) = access else { continue };
                let is_used_by_other = || reports().any(|(_, other)| *other.access(server) == Proof::Proven);
                // A server that is silent for everyone, or refuses everyone, has a problem of its own.
                let (counts, grace) = match fault.cause {
                    Cause::Silent => (roster.voters.contains(&id) && is_used_by_other(), SILENCE_GRACE),
                    Cause::Denied { .. } | Cause::UnknownSlaveof | Cause::NoInfo | Cause::Unanswered => {
                        (true, GRACE)
                    }
                    Cause::Tls { .. } if fault.is_link_usable => (true, NEW_LOGIN_GRACE),
                    _ => (is_used_by_other(), if fault.is_link_usable { NEW_LOGIN_GRACE } else { GRACE }),
                };
                servers.extend(counts.then(|| ((id, server.clone()), fault.clone(), grace)));
            }
        }
        self.servers.update(now, servers);

        // One exit is forgotten before it has lasted, so only repeated ones count.
        self.disk_exits.retain(|_, at| now.since(*at) < GRACE);
        let exits = self.disk_exits.keys().map(|id| (*id, DISK_EXITS.to_owned(), GRACE));
        let disks = reports().filter_map(|(id, it)| Some((id, it.disk_fault.clone()?, GRACE)));
        self.disks.update(now, exits.chain(disks));
        let missing =
            roster.reporting.intersection(&roster.running).filter(|id| !self.reports.contains_key(id));
        self.overdue.update(now, missing.map(|id| (*id, (), MISSING_REPORT_GRACE)));

        self.blocked_counts.clear();
        for ((id, _), _) in self.servers.confirmed().iter().filter(|(_, fault)| !fault.is_link_usable) {
            *self.blocked_counts.entry(*id).or_default() += 1;
        }
    }

    /// Whether a fault could change the outcome of a failover.
    pub(crate) fn affects_failovers(&self) -> bool {
        !(self.links.confirmed().is_empty()
            && self.disks.confirmed().is_empty()
            && self.blocked_counts.is_empty())
    }

    pub(crate) fn has_report(&self, id: NodeId) -> bool {
        self.reports.contains_key(&id)
    }

    pub(crate) fn machine(&self, id: NodeId) -> Option<&str> {
        self.reports.get(&id)?.0.machine.as_deref().filter(|name| Address::is_valid_host(name))
    }

    /// Whether `id` has reported a working link to `peer`.
    pub(crate) fn reports_link(&self, id: NodeId, peer: NodeId) -> bool {
        self.reports.get(&id).is_some_and(|(report, _)| report.linked.contains(&peer))
    }

    pub(crate) fn has_broken_disk(&self, id: NodeId) -> bool {
        self.disks.confirmed().contains_key(&id)
    }

    /// How many of `voters` could elect `leader` and store its entries.
    pub(crate) fn votes_for(&self, leader: NodeId, voters: impl Iterator<Item = NodeId>) -> usize {
        let is_cut = |id: NodeId| self.links.confirmed().contains_key(&(id.min(leader), id.max(leader)));
        let votes = voters.filter(|id| !is_cut(*id) && !self.has_broken_disk(*id));
        if self.has_broken_disk(leader) { 0 } else { votes.count() }
    }

    /// Whether the sentinel is known to be unable to use the server.
    pub(crate) fn is_blocked(&self, id: NodeId, server: &Address) -> bool {
        self.blocked_count(id) > 0
            && self.servers.confirmed().get(&(id, server.clone())).is_some_and(|fault| !fault.is_link_usable)
    }

    pub(crate) fn blocked_count(&self, id: NodeId) -> usize {
        self.blocked_counts.get(&id).copied().unwrap_or(0)
    }

    pub(crate) fn blocked_servers(&self, id: NodeId) -> impl Iterator<Item = &Address> {
        let blocked =
            self.servers.confirmed().iter().filter(move |((of, _), it)| *of == id && !it.is_link_usable);
        blocked.map(|((_, server), _)| server)
    }

    /// Whether the server takes a new connection from no sentinel, although one still has an open link to it.
    pub(crate) fn refuses_new_connections(&self, server: &Address) -> bool {
        let accesses = || self.reports.values().map(|(report, _)| report.access(server));
        accesses().all(|access| matches!(access, Proof::Broken(_)))
            && accesses().any(|access| matches!(access, Proof::Broken(fault) if fault.is_link_usable))
    }

    /// Whether the sentinel has reported that it can use the server.
    pub(crate) fn can_use(&self, id: NodeId, server: &Address) -> bool {
        self.reports.get(&id).is_some_and(|(report, _)| match report.access(server) {
            Proof::Proven => true,
            Proof::Broken(fault) => fault.is_link_usable,
            Proof::Unknown => false,
        })
    }
}
