//! What the servers' own checks mean for a failover: the replicas that each candidate would have and need, and what is
//! broken or unknown.

use crate::base::model::Address;
use crate::base::model::differences::UserMismatch;
use crate::base::model::problems::{self, Problem, ProblemKind, Severity};
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::tolerance::enumerate;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::configuration::printable;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::readiness::Proof;
use crate::sentinel::monitor::{admission, sdown};
use crate::sentinel::replicas::refusals::servers_refusing;
use std::collections::BTreeSet;

const LOGINS_DESCRIBED_MAX: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Servers<'a> {
    pub group: &'a Group,
    pub registry: &'a Registry,
}

impl<'a> Servers<'a> {
    /// A server that needs replicas, but does not show how many, is assumed to be set up like the master.
    pub(crate) fn min_replicas(self, server: &Address) -> usize {
        let own = |at| self.registry.get(at).map_or(Err(0), |it| it.own_min_replicas(self.group, at));
        match own(server) {
            Ok(value) | Err(value @ 0) => value,
            Err(least) => least.max(own(&self.group.master).unwrap_or(0)),
        }
    }

    /// Why `source` could not replicate from `target`.
    pub(crate) fn login_fault(self, source: &Address, target: &Address) -> Option<Finding> {
        let Proof::Broken(reason) = self.registry.get(source)?.login_to(target, self.registry.get(target)?)
        else {
            return None;
        };
        let finding = Finding::new(format!("{source} could not log in to {target} as a replica: {reason}"));
        Some(Finding { steps: ProblemKind::ReplicationLogin.steps(""), ..finding.about([source, target]) })
    }

    pub(crate) fn disk_fault(self, server: &Address) -> Option<Finding> {
        let fault = self.registry.get(server)?.disk_fault()?;
        let step = Step::new(Action::RepairDisk, format!("Free space on the disk of {server}, or repair it"));
        Some(
            Finding::new(format!("a test write of {server} fails: {fault}"))
                .about([server])
                .step(step.on([server])),
        )
    }

    /// Why the candidate would refuse writes as master, or lack confirmed ones.
    pub(crate) fn candidate_fault(self, candidate: &Address) -> Option<Finding> {
        self.disk_fault(candidate).or_else(|| self.admission_fault(candidate))
    }

    /// The master would keep a `min-replicas-to-write` above `streaming` that the sentinels have set.
    pub(crate) fn stuck_min_replicas(self, streaming: usize) -> Option<Finding> {
        let master = &self.group.master;
        let value = self.group.managed.get(master)?.value.count;
        let mut refusing =
            ["config|get", "config|set"].into_iter().flat_map(|right| servers_refusing(self.group, right));
        let is_stuck = self.registry.get(master)?.checks.needs_replicas && refusing.any(|at| at == master);
        (is_stuck && streaming < value).then(|| {
            let text =
                format!("Give the sentinels' ACL user +config|get and +config|set, or lower it on {master}");
            Finding::new(format!(
                "the sentinels may no longer lower min-replicas-to-write {value} on {master}"
            ))
            .about([master])
            .step(Step::new(Action::Configure, text).on([master]))
        })
    }

    fn admission_fault(self, replica: &Address) -> Option<Finding> {
        let mut losing = admission::ROWS.iter().filter(|row| row.violation.loses_writes());
        let row = losing.find(|row| row.violation.applies(self.group, self.registry, replica))?;
        let finding = Finding::new(row.problem).after(&format!("{replica} may be promoted"));
        Some(finding.about([replica]).step(Step::new(Action::Configure, row.remedy).on([replica])))
    }

    pub(crate) fn problems(self) -> Vec<Problem> {
        let group = self.group;
        let logins =
            self.logins().filter_map(|(source, target)| Some((source, self.login_fault(source, target)?)));
        let mut logins = Vec::from_iter(logins);
        logins.sort_by_key(|(source, _)| **source == group.master);
        // Only the old master would be missing after a failover, and an asynchronous group takes writes without it.
        let is_harmless = group.required_durability().is_async()
            && logins.iter().all(|(source, _)| **source == group.master);
        let severity = if is_harmless { Severity::Notice } else { Severity::Warning };
        let described = logins.into_iter().map(|(_, finding)| finding).take(LOGINS_DESCRIBED_MAX);
        let login = described.reduce(|all, next| {
            let others = Vec::from_iter(next.servers.iter().filter(|at| !all.servers.contains(at)));
            Finding { evidence: format!("{}; {}", all.evidence, next.evidence), ..all }.about(others)
        });
        let login =
            login.map(|it| problems::of_finding(ProblemKind::ReplicationLogin, &group.name, severity, &it));
        let disks = self.in_service().filter_map(|(at, _)| {
            let finding = self.disk_fault(at)?;
            Some(
                problems::of_finding(
                    ProblemKind::PersistenceFailing,
                    &group.name,
                    Severity::Warning,
                    &finding,
                )
                .for_server(at),
            )
        });
        login.into_iter().chain(disks).chain(self.edited_files()).collect()
    }

    fn edited_files(self) -> Option<Problem> {
        let edited = || self.in_service().filter(|(_, server)| !server.edited_directives().is_empty());
        edited().next()?;
        let names =
            BTreeSet::from_iter(edited().flat_map(|(_, it)| it.edited_directives()).map(|it| printable(it)));
        let servers = || edited().map(|(address, _)| address);
        let finding = Finding::new(format!(
            "edits in the configuration file of {} are not in force: {}",
            enumerate(servers(), "and"),
            enumerate(names, "and")
        ));
        let (kind, finding) = (ProblemKind::ServerFileEdited, finding.about(servers()));
        Some(problems::of_finding(kind, &self.group.name, Severity::Notice, &finding))
    }

    /// What is unknown about a failover to one of `candidates`, with the servers that `is_left` selects.
    pub(crate) fn unchecked(self, candidates: &[Address], is_left: impl Fn(&Address) -> bool) -> Vec<String> {
        let candidates = || self.in_service().filter(|(at, _)| candidates.contains(at));
        let has_unknown_login = |at: &Address, target: &Instance| {
            let mut sources = self.in_service().filter(|(source, _)| *source != at && is_left(source));
            sources.any(|(_, source)| source.login_to(at, target) == Proof::Unknown)
        };
        let list = |what: &str, is_unknown: &dyn Fn(&Address, &Instance) -> bool| {
            let servers =
                Vec::from_iter(candidates().filter(|(at, it)| is_unknown(at, it)).map(|(at, _)| at));
            (!servers.is_empty()).then(|| format!("{what} {}", enumerate(servers, "and")))
        };
        // The sentinels cannot tell which commands and keys the clients use.
        let has_other_rules = |_: &Address, server: &Instance| {
            let master = self.registry.get(&self.group.master);
            let both =
                master.and_then(|it| server.configuration.users.confirmed_with(&it.configuration.users));
            both.is_some_and(|(own, of_master)| {
                own.differences(of_master, false).any(|(_, mismatch)| mismatch != UserMismatch::Extra)
            })
        };
        let lists = [
            list("min-replicas-to-write on", &|at, it| it.own_min_replicas(self.group, at).is_err()),
            list("the login of the other replicas to", &has_unknown_login),
            list("whether clients need the user rules that differ on", &has_other_rules),
        ];
        lists.into_iter().flatten().collect()
    }

    /// The servers that answer, except those in maintenance or replaced.
    fn in_service(self) -> impl Iterator<Item = (&'a Address, &'a Instance)> {
        let Servers { group, registry } = self;
        let wanted =
            group.instances().filter(|at| !group.policy.instances.contains_key(at) && !group.is_replaced(at));
        wanted.filter_map(|at| Some((at, registry.get(at).filter(|it| it.current_info().is_some())?)))
    }

    /// Each server, with each other one that is the master or may become it without an operator.
    fn logins(self) -> impl Iterator<Item = (&'a Address, &'a Address)> {
        let targets = self.in_service().filter(move |(at, it)| {
            **at == self.group.master
                || (sdown::is_silence_reported(self.group, at)
                    && it.current_info().is_some_and(|info| info.priority != 0))
        });
        targets.flat_map(move |(target, _)| {
            self.in_service()
                .filter(move |(source, _)| *source != target)
                .map(move |(source, _)| (source, target))
        })
    }
}
