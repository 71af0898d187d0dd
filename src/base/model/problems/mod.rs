//! The list of problems: every reason for which clients cannot write or protection is not in force. The health
//! verdict, the status page, the metrics and the alerts all derive from it.

mod archive;
pub mod catalogue;
mod cluster;
mod differences;
mod fleet;
mod group;
mod login;
mod replicas;
mod restore;
mod text;
mod tracker;

pub(crate) use cluster::of_cluster;
pub(crate) use fleet::{is_seen_only_by_leader, of_fleet};
pub(crate) use group::{GroupContext, of_group};
pub(crate) use tracker::Tracker;

use super::Address;
use super::status::Status;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Ordered from the least to the most severe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct Problem {
    /// `KIND` or `KIND/SUBJECT`. The same on every sentinel.
    pub key: String,
    /// A stable name from the catalogue.
    pub kind: String,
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
    /// Full sentences, with the safe step first.
    pub remedy: String,
    /// The complete command lines that the remedy prints, in order.
    pub commands: Vec<String>,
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

    /// The servers and sentinels work regardless of such a problem.
    pub(crate) fn is_about_archive(&self) -> bool {
        catalogue::is_about_archive(&self.kind)
    }

    /// Whether it shows that the master of its group does not serve, or may not.
    pub(crate) fn is_outage(&self) -> bool {
        self.severity == Severity::Critical || self.kind == "master-suspect"
    }

    /// A problem with the severity and remedy from the catalogue.
    fn new(kind: &str, subject: &str, evidence: impl Into<String>) -> Self {
        let listed = catalogue::find(kind);
        let problem = Problem {
            key: if subject.is_empty() { kind.to_owned() } else { format!("{kind}/{subject}") },
            kind: kind.to_owned(),
            severity: listed.severity,
            evidence: evidence.into(),
            ..Problem::default()
        };
        problem.with_remedy(&listed.remedy.replace("{}", subject))
    }

    /// Like [`Self::new`], for a message that may contain its own remedy.
    fn from_message(kind: &str, subject: &str, message: &str) -> Self {
        let (evidence, remedy) = text::split_remedy(message);
        let problem = Problem::new(kind, subject, evidence);
        if remedy.is_empty() { problem } else { problem.with_remedy(&remedy) }
    }

    pub(crate) fn with_remedy(self, remedy: &str) -> Self {
        Problem { commands: text::commands(remedy), remedy: remedy.to_owned(), ..self }
    }

    fn append_remedy(self, sentence: &str) -> Self {
        let remedy = format!("{} {sentence}", self.remedy);
        self.with_remedy(&remedy)
    }

    /// For a kind that a group can have once per server.
    fn for_server(self, address: &Address) -> Self {
        Problem { key: format!("{}/{address}", self.key), servers: vec![address.clone()], ..self }
    }

    fn silence(self) -> Self {
        Problem { severity: Severity::Notice, silenced: true, ..self }
    }
}

/// The problems of a snapshot, most severe first. They are derived here if the sentinel has listed none, as those of
/// earlier releases never do.
pub fn of(status: &Status) -> Cow<'_, [Problem]> {
    if status.problems.is_empty() { Cow::Owned(derive(status)) } else { Cow::Borrowed(&status.problems) }
}

/// The verdict of `vedette status`.
pub fn is_healthy(status: &Status) -> bool {
    !of(status).iter().any(Problem::fails_status)
}

/// The verdict of `vedette cluster status`.
pub fn is_cluster_healthy(status: &Status, name: &str) -> bool {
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
        if found.iter().any(Problem::is_outage) {
            outages.insert(group.name.as_str());
        }
        all.extend(found);
    }
    for cluster in &status.clusters {
        all.extend(of_cluster(cluster, status.time_ms, &|shard| outages.contains(shard)));
    }
    sort(&mut all);
    all
}

/// Brings the list up to date after a reader has changed `fresh` or `config_files`. Listed problems are kept, because
/// the sentinel may know kinds that this program does not.
pub(crate) fn refresh(status: &mut Status) {
    status.problems.retain(|problem| problem.kind != "config-file");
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
