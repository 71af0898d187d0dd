//! The list of problems: every reason for which clients cannot write or protection is not in force. The health
//! verdict, the status page, the metrics and the alerts all derive from it.

mod archive;
mod backup;
pub mod catalogue;
mod cluster;
mod differences;
mod drills;
mod fleet;
mod group;
mod login;
mod lost_servers;
mod memory;
mod replicas;
mod restore;
mod rotation;
mod switchover;
mod tracker;
mod writes;
mod zones;

pub use catalogue::ProblemKind;
pub(crate) use cluster::of_cluster;
pub(crate) use fleet::{client_limit, is_seen_only_by_leader, of_fleet, of_proxy};
pub(crate) use group::{GroupContext, of_group};
pub(crate) use rotation::of_rotation;
pub(crate) use switchover::has_recent_switchover;
pub(crate) use tracker::Tracker;
pub(crate) use writes::{without_write_availability, write_availability};

use super::Address;
use super::named::Named;
use super::remedy::{Action, Finding, Step, command_line};
use super::status::Status;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Ordered from the least to the most severe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Advice, or a deliberate choice. Nobody is paged.
    Notice,
    /// Promised protection is not in force.
    #[default]
    Warning,
    /// Clients cannot write, or data is at risk.
    Critical,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// `KIND` or `KIND/SUBJECT`. The same on every sentinel.
    pub key: String,
    /// A stable name from the catalogue.
    pub kind: Named<ProblemKind>,
    #[serde(deserialize_with = "crate::base::model::reply::or_default")]
    pub severity: Severity,
    /// A warning that was lowered to a notice because it is expected, as during maintenance. It pages nobody, but
    /// `vedette status` still fails, because scripts use that to wait for full protection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub silenced: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Address>,
    /// When this sentinel first saw it, in milliseconds since the Unix epoch. 0 if that is unknown.
    pub since_ms: u64,
    /// Full sentences.
    pub evidence: String,
    /// The steps as full sentences.
    pub remedy: String,
    /// The commands of the steps, quoted for a shell.
    pub commands: Vec<String>,
    /// Those that can destroy data come last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
}

impl Problem {
    /// Whether it raises an alert.
    pub fn is_unhealthy(&self) -> bool {
        self.severity > Severity::Notice
    }

    /// Whether it makes `vedette status` exit with status 1.
    pub fn fails_status(&self) -> bool {
        self.is_unhealthy() || self.silenced
    }

    pub(crate) fn is(&self, kind: ProblemKind) -> bool {
        self.kind == kind
    }

    /// The servers and sentinels work regardless of such a problem.
    pub(crate) fn is_about_archive(&self) -> bool {
        self.kind.known().is_some_and(ProblemKind::is_about_archive)
    }

    /// Whether it shows that the master of its group does not serve, or may not.
    pub(crate) fn is_outage(&self) -> bool {
        self.severity == Severity::Critical || self.is(ProblemKind::MasterSuspect)
    }

    /// Whether the slots of its shard need no problem of their own.
    pub(crate) fn explains_unserved_slots(&self) -> bool {
        self.is_outage() || self.is(ProblemKind::SwitchingOver)
    }

    /// A problem with the severity and remedy from the catalogue.
    fn new(kind: ProblemKind, subject: &str, evidence: impl Into<String>) -> Self {
        let severity = kind.listed().map(|listed| listed.severity).unwrap_or_default();
        Problem { severity, ..Problem::unlisted(Named::Known(kind), subject, evidence) }
            .with_steps(kind.steps(subject))
    }

    /// A warning without a remedy.
    fn unlisted(kind: Named<ProblemKind>, subject: &str, evidence: impl Into<String>) -> Self {
        Problem {
            key: if subject.is_empty() { kind.to_string() } else { format!("{kind}/{subject}") },
            kind,
            evidence: evidence.into(),
            ..Problem::default()
        }
    }

    /// Replaces the remedy.
    pub(crate) fn with_steps(self, steps: impl IntoIterator<Item = Step>) -> Self {
        let mut distinct: Vec<Step> = Vec::new();
        for step in steps {
            if distinct.iter().all(|earlier| earlier.text != step.text) {
                distinct.push(step);
            }
        }
        distinct.sort_by_key(|step| step.loses.is_some());
        Problem {
            remedy: Vec::from_iter(distinct.iter().map(Step::sentence)).join(" "),
            commands: distinct.iter().flat_map(|step| &step.commands).map(|it| command_line(it)).collect(),
            steps: distinct,
            ..self
        }
    }

    /// Adds `arguments` to each command that asks the sentinels, so that it reaches the same fleet.
    pub(crate) fn add_connection_arguments(&mut self, arguments: &[String]) {
        for command in self.steps.iter().flat_map(|step| step.commands.iter().chain(&step.templates)) {
            if !matches!(command.first().map(String::as_str), Some("recover" | "check" | "host")) {
                let complete = command_line(&[command.as_slice(), arguments].concat());
                self.remedy =
                    self.remedy.replace(&format!("`{}`", command_line(command)), &format!("`{complete}`"));
            }
        }
    }

    /// For a fleet that `vedette init` installed. Once the sentinel or the servers of a lost host are removed,
    /// `vedette host replace` no longer knows that host, so it takes the place of those steps.
    pub(crate) fn with_host_replacement(mut self, is_lost: impl Fn(&str) -> bool) -> Self {
        let steps = std::mem::take(&mut self.steps);
        let removed_host = |step: &Step| match step.commands.first()?.as_slice() {
            [noun, verb, _] if noun == "peer" && verb == "remove" && self.is(ProblemKind::SentinelDown) => {
                self.servers.first().map(|address| address.host.clone())
            }
            [noun, verb, _, address]
                if noun == "replica" && verb == "forget" && step.text.contains("gone for good") =>
            {
                address.parse::<Address>().ok().map(|address| address.host).filter(|host| is_lost(host))
            }
            _ => None,
        };
        if steps.iter().all(|step| removed_host(step).is_none()) {
            return Problem { steps, ..self };
        }
        let steps = Vec::from_iter(steps.into_iter().map(|step| {
            match removed_host(&step) {
                Some(host) => {
                    Step::new(Action::Configure, format!("If the host {host} is gone for good, run"))
                        .template(&["host", "replace", &host, "NEW-HOST"])
                }
                None => step,
            }
        }));
        self.with_steps(steps)
    }

    fn with_step(self, step: Step) -> Self {
        self.with_steps([step])
    }

    fn append(mut self, step: Step) -> Self {
        let steps = std::mem::take(&mut self.steps);
        self.with_steps(steps.into_iter().chain([step]))
    }

    fn prepend(mut self, step: Step) -> Self {
        let steps = std::mem::take(&mut self.steps);
        self.with_steps([step].into_iter().chain(steps))
    }

    fn offers(&self, action: Action) -> bool {
        self.steps.iter().any(|step| step.action == action)
    }

    /// For a kind that a group can have once per server.
    pub(crate) fn for_server(self, address: &Address) -> Self {
        Problem { key: format!("{}/{address}", self.key), servers: vec![address.clone()], ..self }
    }

    pub(crate) fn silence(self) -> Self {
        Problem { severity: Severity::Notice, silenced: true, ..self }
    }
}

/// The problem for a cause that a sentinel has found. Without steps, the finding gets the catalogue's remedy.
pub(crate) fn of_finding(kind: ProblemKind, subject: &str, severity: Severity, finding: &Finding) -> Problem {
    let problem = Problem::new(kind, subject, sentence(&finding.evidence));
    let problem = Problem { severity, servers: finding.servers.clone(), ..problem };
    if finding.steps.is_empty() { problem } else { problem.with_steps(finding.steps.clone()) }
}

/// Adds the capital letter and the period. A leading host name keeps its spelling.
fn sentence(clause: &str) -> String {
    let mut text = format!("{}.", clause.trim_end_matches('.'));
    let is_word = clause.split(' ').next().is_some_and(|word| word.bytes().all(|b| b.is_ascii_alphabetic()));
    if let Some(first) = text.get_mut(..1).filter(|_| is_word) {
        first.make_ascii_uppercase();
    }
    text
}

/// The problems of a snapshot, most severe first. They are derived here if the sentinel has listed none, because this
/// program may have rules that a sentinel of the previous release lacks.
pub fn of(status: &Status) -> Cow<'_, [Problem]> {
    if status.problems.is_empty() { Cow::Owned(derive(status)) } else { Cow::Borrowed(&status.problems) }
}

/// The verdict of `vedette status`.
pub fn is_healthy(status: &Status) -> bool {
    !of(status).iter().any(Problem::fails_status)
}

/// The verdict of `vedette cluster status`.
pub(crate) fn is_cluster_healthy(status: &Status, name: &str) -> bool {
    status.fresh && !of(status).iter().any(|it| it.fails_status() && it.cluster.as_deref() == Some(name))
}

/// Applies every rule to the snapshot. `since_ms` is left at 0.
pub(crate) fn derive(status: &Status) -> Vec<Problem> {
    let cluster_of: BTreeMap<&str, &str> = (status.clusters.iter())
        .flat_map(|cluster| cluster.shards.iter().map(|shard| (shard.name.as_str(), cluster.name.as_str())))
        .collect();
    let awaits_cluster = status.clusters.iter().any(|cluster| cluster.shards.is_empty());
    let mut all = of_fleet(status);
    let mut outages = BTreeSet::new();
    for group in &status.groups {
        let cluster = cluster_of.get(group.name.as_str()).copied();
        let found = of_group(group, GroupContext { cluster, awaits_cluster, now_ms: status.time_ms });
        if found.iter().any(Problem::explains_unserved_slots) {
            outages.insert(group.name.as_str());
        }
        all.extend(found);
    }
    for cluster in &status.clusters {
        let warnings = status.cluster_warnings.get(&cluster.name).map(Vec::as_slice);
        all.extend(of_cluster(cluster, warnings, status.time_ms, &|shard| outages.contains(shard)));
    }
    sort(&mut all);
    all
}

/// Brings the list up to date after a reader has changed `fresh` or `config_files`. Listed problems are kept, because
/// the sentinel may know kinds that this program does not.
pub(crate) fn refresh(status: &mut Status) {
    status.problems.retain(|problem| !problem.is(ProblemKind::ConfigFile));
    let mut added = if status.problems.is_empty() { derive(status) } else { of_fleet(status) };
    added.retain(|new| status.problems.iter().all(|listed| listed.key != new.key));
    status.problems.extend(added);
    sort(&mut status.problems);
}

/// Most severe first. A group shows its first problem as its state, so those of its servers precede its archive's.
pub(crate) fn sort(problems: &mut [Problem]) {
    problems
        .sort_by_key(|problem| Reverse((problem.severity, problem.silenced, !problem.is_about_archive())));
}
