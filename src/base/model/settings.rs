//! The replicated settings as text, and how a configuration file differs from them. Contains no passwords.

use super::{Address, NodeId};
use crate::base::stdx::text::shell_word;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Its value lists `COMMAND:DIGEST` pairs, because the new name of a command is a secret.
pub(crate) const RENAME_COMMAND: &str = "rename-command";
/// Each sentinel takes these from its own file, unless a value was set at run time.
pub(crate) const OVERRIDES: [&str; 4] =
    ["auth-user", "auth-pass", "notification-script", "client-reconfig-script"];
/// The key of the difference for a group that is in the file but is not monitored.
const ADDRESS: &str = "address";
const KEYS_NAMED_MAX: usize = 6;
pub(crate) const SENTINELS_DIFFER_REMEDY: &str =
    "Make the sentinels' files equal, and restart each sentinel whose file you change.";

/// Values by key, in the form in which they are set.
pub(crate) type Values = BTreeMap<String, String>;

/// The settings of the fleet, or those of them that a file names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingValues {
    pub fleet: Values,
    pub groups: BTreeMap<String, GroupValues>,
    pub clusters: BTreeMap<String, Values>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupValues {
    /// The master. It is never compared, because every failover changes it.
    pub address: Address,
    pub values: Values,
    /// The keys that a file omits, with the values that they get when the group is added. They are never compared.
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    pub defaults: Values,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    Fleet,
    Group,
    Cluster,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Difference {
    pub scope: Scope,
    /// The group or cluster. Empty for the fleet.
    pub name: String,
    pub key: String,
    /// `None` if the group is not monitored. `file` is then its address.
    pub replicated: Option<String>,
    pub file: String,
}

/// How one sentinel's configuration file compares with the replicated settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileReport {
    pub sentinel: NodeId,
    /// Empty if the sentinel was configured without a file.
    pub path: String,
    /// The file was edited and no longer loads. The other fields describe its last valid content.
    pub invalid: bool,
    #[serde(deserialize_with = "crate::base::model::reply::known_items")]
    pub differences: Vec<Difference>,
    /// Further groups may differ.
    pub truncated: bool,
    /// Per-sentinel keys that were edited after the sentinel started.
    pub restart_keys: Vec<String>,
}

/// A kind of setting that each sentinel takes from its own file. Except for a webhook, it applies only
/// while that sentinel leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LocalSetting {
    Webhook,
    Hook,
    Script,
    Drill,
    Verify,
}

/// A setting that the connected sentinels do not all have with the same definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentinelDifference {
    pub setting: LocalSetting,
    /// Such as `pager`, `pre-failover` or `mymaster notification-script`.
    pub name: String,
    /// The sentinels that have the setting, grouped by its definition.
    pub variants: Vec<Vec<NodeId>>,
    /// The sentinels that lack it.
    pub missing: Vec<NodeId>,
}

/// The reply to SENTINEL SETTINGS.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsReport {
    pub fresh: bool,
    pub raft_applied: u64,
    pub voters: usize,
    pub replicated: SettingValues,
    /// Quorums that are in force after `vedette recover`. `replicated` has the ones that will be restored.
    pub lowered_quorums: BTreeMap<String, usize>,
    /// Groups of a configuration file that were removed, and are therefore not imported again.
    pub removed_groups: BTreeSet<String>,
    pub file: FileReport,
    pub file_values: SettingValues,
    /// False for the previous release, whose `file_values` also has the keys that the file omits.
    pub omits_defaults: bool,
}

impl SettingValues {
    pub(crate) fn of(&self, scope: Scope, name: &str) -> Option<&Values> {
        match scope {
            Scope::Fleet => Some(&self.fleet),
            Scope::Group => self.groups.get(name).map(|group| &group.values),
            Scope::Cluster => self.clusters.get(name),
        }
    }

    /// The fleet, then each group, then each cluster.
    pub(crate) fn sections(&self) -> impl Iterator<Item = (Scope, &str, &Values)> {
        let groups = self.groups.iter().map(|(name, group)| (Scope::Group, name.as_str(), &group.values));
        let clusters = self.clusters.iter().map(|(name, values)| (Scope::Cluster, name.as_str(), values));
        std::iter::once((Scope::Fleet, "", &self.fleet)).chain(groups).chain(clusters)
    }

    /// Compares these replicated settings with a file. Keys, groups and clusters that it omits do not count,
    /// because they may be managed by commands alone. Neither does a cluster that is not created yet.
    pub(crate) fn differences_from(&self, file: &SettingValues) -> Vec<Difference> {
        let mut found = Vec::new();
        for (scope, name, in_file) in file.sections() {
            let mut add = |key: &str, replicated: Option<&str>, file: &str| {
                found.push(Difference {
                    scope,
                    name: name.to_owned(),
                    key: key.to_owned(),
                    replicated: replicated.map(|value| displayed(key, value)),
                    file: displayed(key, file),
                });
            };
            match self.of(scope, name) {
                Some(replicated) => {
                    for (key, value) in in_file {
                        if let Some(current) = replicated.get(key).filter(|current| *current != value) {
                            add(key, Some(current), value);
                        }
                    }
                }
                None => {
                    if let Some(group) = file.groups.get(name).filter(|_| scope == Scope::Group) {
                        add(ADDRESS, None, &group.address.to_string());
                    }
                }
            }
        }
        found
    }
}

/// The commands in a value of [`RENAME_COMMAND`].
pub(crate) fn renamed_commands(value: &str) -> impl Iterator<Item = &str> {
    value.split_ascii_whitespace().map(|pair| pair.rsplit_once(':').map_or(pair, |(command, _)| command))
}

/// A value as it may be shown.
pub(crate) fn displayed(key: &str, value: &str) -> String {
    if key != RENAME_COMMAND || value.is_empty() {
        return value.to_owned();
    }
    format!("{} (new names hidden)", renamed_commands(value).collect::<Vec<_>>().join(", "))
}

impl Difference {
    /// Such as `mymaster quorum`.
    pub(crate) fn label(&self) -> String {
        match (self.scope, &self.replicated) {
            (Scope::Fleet, _) => self.key.clone(),
            (_, Some(_)) => format!("{} {}", self.name, self.key),
            (_, None) => format!("{} (not monitored)", self.name),
        }
    }
}

impl LocalSetting {
    pub(crate) fn name(self) -> &'static str {
        match self {
            LocalSetting::Webhook => "webhook",
            LocalSetting::Hook => "hook",
            LocalSetting::Script => "script",
            LocalSetting::Drill => "drill",
            LocalSetting::Verify => "verify schedule",
        }
    }
}

impl SentinelDifference {
    /// Such as `The webhook pager is missing on sentinel 3.`
    pub(crate) fn sentence(&self) -> String {
        let sentinels = |ids: &Vec<NodeId>| {
            let noun = if ids.len() == 1 { "sentinel" } else { "sentinels" };
            format!("{noun} {}", ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", "))
        };
        let mut findings = Vec::new();
        if self.variants.len() > 1 {
            let variants: Vec<String> = self.variants.iter().map(sentinels).collect();
            findings.push(format!("differs between {}", variants.join(" and ")));
        }
        if !self.missing.is_empty() {
            findings.push(format!("is missing on {}", sentinels(&self.missing)));
        }
        format!("The {} {} {}.", self.setting.name(), self.name, findings.join(", and "))
    }

    /// A line for each difference, and one for the remedy. Empty without differences.
    pub(crate) fn lines<'a>(differences: impl IntoIterator<Item = &'a Self>) -> String {
        let text: String = differences.into_iter().map(|difference| difference.sentence() + "\n").collect();
        if text.is_empty() { text } else { format!("{text}{SENTINELS_DIFFER_REMEDY}\n") }
    }
}

impl FileReport {
    /// Such as `/etc/vedette/sentinel-1.yaml of sentinel 1`.
    pub(crate) fn label(&self) -> String {
        let path = if self.path.is_empty() { "the configuration" } else { &self.path };
        format!("{path} of sentinel {}", self.sentinel)
    }

    pub(crate) fn next_step(&self) -> String {
        match self.invalid {
            true => format!("See the errors with: vedette check {}", shell_word(&self.path)),
            false => "Compare them with: vedette config diff".to_owned(),
        }
    }

    /// What is wrong with `files`, which are all like this one.
    pub(crate) fn fault_of(&self, files: &str) -> Option<String> {
        if self.invalid {
            return Some(format!("A restart would fail with {files}"));
        }
        let mut keys: Vec<String> =
            self.differences.iter().take(KEYS_NAMED_MAX).map(Difference::label).collect();
        if self.truncated || self.differences.len() > KEYS_NAMED_MAX {
            keys.push("and more".to_owned());
        }
        (!keys.is_empty())
            .then(|| format!("The replicated settings differ from {files}: {}", keys.join(", ")))
    }
}
