//! Describes the faults of the readiness table, with their remedies. One cause often affects many servers or sentinels,
//! so each kind of fault is one finding.

use super::Readiness;
use crate::base::model::problems::{self, Problem, ProblemKind, Severity};
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::tolerance::enumerate;
use crate::base::model::{Address, NodeId};
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::configuration::printable;
use crate::sentinel::monitor::readiness::{AccessFault, Cause};
use std::collections::{BTreeMap, BTreeSet};

const FAULTS_DESCRIBED_MAX: usize = 4;
const SERVERS_LISTED_MAX: usize = 16;

impl Readiness {
    pub(crate) fn problems(&self, ledger: &Ledger) -> Vec<Problem> {
        let dials = self.dials.confirmed();
        // Either side can restore a link.
        let is_mutual = dials.keys().any(|(from, to)| dials.contains_key(&(*to, *from)));
        let is_cut = !self.links.confirmed().is_empty();
        let link_severity = if is_cut || is_mutual { Severity::Warning } else { Severity::Notice };
        let found = [
            (
                ProblemKind::SentinelLink,
                link_severity,
                join(self.cuts(ledger).chain(self.failed_dials(ledger))),
            ),
            (ProblemKind::SentinelAccess, Severity::Warning, self.access_finding(ledger, |_, _| true)),
            (ProblemKind::SentinelDisk, Severity::Warning, join(self.broken_disks(ledger))),
            (ProblemKind::SentinelUnchecked, Severity::Warning, join(self.missing_reports(ledger))),
        ];
        let problem = |(kind, severity, finding): (_, _, Option<Finding>)| {
            Some(problems::of_finding(kind, "", severity, &finding?))
        };
        found.into_iter().filter_map(problem).chain(self.webhook_problems(ledger)).collect()
    }

    /// Why running voters may be unable to elect a leader.
    pub(crate) fn election_finding(&self, ledger: &Ledger) -> Option<Finding> {
        join(self.cuts(ledger).chain(self.broken_disks(ledger)))
    }

    /// The faults of the pairs of sentinel and server that `is_wanted` selects.
    pub(crate) fn access_finding(
        &self,
        ledger: &Ledger,
        is_wanted: impl Fn(NodeId, &Address) -> bool,
    ) -> Option<Finding> {
        let mut servers_of = BTreeMap::<(&AccessFault, NodeId), Vec<&Address>>::new();
        for ((id, server), fault) in
            self.servers.confirmed().iter().filter(|((id, at), _)| is_wanted(*id, at))
        {
            servers_of.entry((fault, *id)).or_default().push(server);
        }
        let mut alike = BTreeMap::<(&AccessFault, Vec<&Address>), Vec<NodeId>>::new();
        for ((fault, id), servers) in servers_of {
            alike.entry((fault, servers)).or_default().push(id);
        }
        join(alike.into_iter().map(|((fault, servers), ids)| {
            let verb = if fault.is_link_usable { "could not reconnect to" } else { "cannot use" };
            let (reason, step) = describe(&fault.cause);
            let evidence = format!("{} {verb} {}: {reason}", names(ledger, &ids), enumerate(&servers, "and"));
            Finding::new(evidence).about(servers).step(step)
        }))
    }

    fn cuts<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Finding> {
        self.links.confirmed().keys().map(|&(first, second)| {
            Finding::new(format!("{} has no link to {}", names(ledger, &[first]), names(ledger, &[second])))
                .step(Step::new(
                    Action::RepairNetwork,
                    "Repair the network between them; their logs have the error",
                ))
        })
    }

    fn failed_dials<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Finding> {
        self.dials.confirmed().iter().map(|(&(from, to), fault)| {
            let (from, to) = (names(ledger, &[from]), names(ledger, &[to]));
            let text =
                "Allow new connections between them, and compare their cluster secrets and certificates";
            Finding::new(format!("{from} could not reconnect to {to}: {}", printable(fault)))
                .step(Step::new(Action::Configure, text))
        })
    }

    fn broken_disks<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Finding> {
        self.disks.confirmed().iter().map(|(&id, fault)| {
            let evidence = format!("{} cannot write to its disk: {}", names(ledger, &[id]), printable(fault));
            Finding { steps: ProblemKind::SentinelDisk.steps(""), ..Finding::new(evidence) }
        })
    }

    fn missing_reports<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = Finding> {
        self.overdue.confirmed().keys().map(|&id| {
            Finding::new(format!("{} is connected, but no longer reports its checks", names(ledger, &[id])))
        })
    }
}

/// What follows the servers' addresses, and the remedy.
fn describe(cause: &Cause) -> (String, Step) {
    let configure = |text: &str| Step::new(Action::Configure, text);
    let repair = || Step::new(Action::RepairNetwork, "Repair the network or the firewall between them");
    let (reason, step) = match cause {
        Cause::Silent => {
            ("it gets no answer, although other sentinels do", repair().then(", and check any nat-map"))
        }
        Cause::Unanswered => {
            ("new connections fail or get no answer", repair().then(", and check the server's bind"))
        }
        Cause::Credentials => (
            "the credentials are rejected",
            configure("Correct that sentinel's auth-pass-file and auth-user, or the user on the server"),
        ),
        Cause::Tls { fault } => {
            let step = configure("Correct the certificate or CA file of that sentinel or of the server");
            return (fault.sentence().to_owned(), step);
        }
        Cause::MaxClients => ("the limit of clients is reached", configure("Raise maxclients on the server")),
        Cause::ProtectedMode => (
            "protected mode rejects the connection",
            configure("Give the server's default user a password, or set protected-mode no"),
        ),
        Cause::Denied { rule } => {
            let rule = printable(rule);
            let step = configure(&format!("Give the sentinels' ACL user +{rule} there"));
            return (format!("{} is not permitted", rule.replace('|', " ").to_ascii_uppercase()), step);
        }
        Cause::UnknownSlaveof => (
            "SLAVEOF is disabled or renamed",
            configure("Enable SLAVEOF there, or set its new name in rename-commands"),
        ),
        Cause::NoInfo => (
            "INFO fails, so what is known of it is out of date",
            configure("Give the sentinels' ACL user +info there, or set its new name in rename-commands"),
        ),
        Cause::Other => ("a check fails", Step::new(Action::Inspect, "Ask that sentinel for its status")),
    };
    (reason.to_owned(), step)
}

/// `sentinel 2 (host:port)`.
pub(super) fn names(ledger: &Ledger, ids: &[NodeId]) -> String {
    let name = |id: &NodeId| match ledger.membership.members.get(id) {
        Some(member) => format!("sentinel {id} ({})", member.address),
        None => format!("sentinel {id}"),
    };
    enumerate(ids.iter().map(name), "and")
}

fn join(findings: impl Iterator<Item = Finding>) -> Option<Finding> {
    let mut joined = findings.take(FAULTS_DESCRIBED_MAX).reduce(|mut all, next| {
        all.evidence = format!("{}; {}", all.evidence, next.evidence);
        all.servers.extend(next.servers);
        all.steps.extend(next.steps);
        all
    })?;
    joined.servers = BTreeSet::from_iter(joined.servers).into_iter().take(SERVERS_LISTED_MAX).collect();
    Some(joined)
}
