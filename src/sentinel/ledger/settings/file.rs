//! The values that a configuration file gives for the replicated settings, and their comparison with the
//! ledger. Only `vedette config apply` commits them, except for the modes in [`FileDurability`].
//! A key that the file omits is neither compared nor committed.

use super::file_durability::FileDurability;
use super::fleet::{BLAST_RADIUS, RESOLVE_HOSTNAMES};
use super::group::{DURABILITY, ROWS, Row, Settings, WHEN_DEGRADED};
use crate::base::config::clusters::DEFAULT_MOVE_RATE;
use crate::base::config::policy::HOST_TIMEOUT;
use crate::base::config::sentinel::{SentinelConfig, defaults};
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::settings::{
    FileReport, GroupValues, OVERRIDES, RENAME_COMMAND, Scope, SettingValues, Values,
};
use crate::base::model::upgrade::HOST_TIMEOUT_LEVEL;
use crate::base::model::{Address, Durability, NodeId, WhenDegraded};
use crate::base::stdx::tally::majority;
use crate::sentinel::ledger::{Group, Ledger};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Limits the size and the cost of a status.
const GROUPS_REPORTED_MAX: usize = 20;

#[derive(Clone, Debug)]
pub(crate) struct FileSettings {
    path: String,
    fleet: Values,
    groups: BTreeMap<String, FileGroup>,
    clusters: BTreeMap<String, Values>,
    /// The number of voters when the file was written, or 0 if it does not list them.
    voters: usize,
    durability: FileDurability,
    restart_keys: Vec<String>,
    invalid: bool,
}

#[derive(Clone, Debug)]
struct FileGroup {
    address: Address,
    settings: Settings,
    named: BTreeSet<&'static str>,
}

/// The keys of a group that stand for a setting.
fn spellings(setting: &str) -> Vec<&str> {
    match setting {
        RENAME_COMMAND => vec!["rename-commands"],
        "master-reboot-down-after-period" => vec![setting, "primary-reboot-down-after-period"],
        _ => vec![setting],
    }
}

/// A key that the feature level cannot store yet is no difference: the raise of the level commits it.
fn is_stored_at(level: u16, setting: &str) -> bool {
    setting != HOST_TIMEOUT || level >= HOST_TIMEOUT_LEVEL
}

impl FileSettings {
    pub(crate) fn new(config: &SentinelConfig) -> Self {
        let names =
            |list: &str, index: usize, key: &str| config.named.contains(&format!("{list}[{index}].{key}"));
        let shards = config
            .clusters
            .iter()
            .enumerate()
            .flat_map(|(index, cluster)| cluster.shards.iter().map(move |shard| (shard, index)));
        let cluster_of = BTreeMap::from_iter(shards);
        let groups = config.masters.iter().enumerate().map(|(index, master)| {
            // A cluster names its durability for all of its shards.
            let cluster = cluster_of.get(&master.name);
            let named = ROWS.iter().map(|row| row.name).filter(|setting| {
                spellings(setting).iter().any(|key| names("masters", index, key))
                    || cluster.is_some_and(|cluster| names("clusters", *cluster, setting))
            });
            let (address, settings) = (master.address.clone(), Settings::from_config(master));
            (master.name.clone(), FileGroup { address, settings, named: named.collect() })
        });
        let clusters = config.clusters.iter().enumerate().map(|(index, cluster)| {
            let mut values = cluster_values(
                cluster.rebalance,
                cluster.move_rate,
                cluster.durability,
                cluster.when_degraded,
            );
            values.retain(|key, _| names("clusters", index, key));
            (cluster.name.clone(), values)
        });
        let mut fleet = fleet_values(Some(config.blast_radius_percent), Some(config.resolve_hostnames));
        fleet.retain(|key, _| config.named.contains(key));
        FileSettings {
            path: config.file.display().to_string(),
            fleet,
            groups: groups.collect(),
            clusters: clusters.collect(),
            voters: if config.peers.is_empty() { config.join.len() } else { config.peers.len() },
            durability: FileDurability::new(config),
            restart_keys: Vec::new(),
            invalid: false,
        }
    }

    pub(crate) fn with_restart_keys(self, restart_keys: Vec<String>) -> Self {
        FileSettings { restart_keys, ..self }
    }

    pub(crate) fn mark_invalid(&mut self) {
        self.invalid = true;
    }

    pub(crate) fn durability(&self) -> &FileDurability {
        &self.durability
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.contains_key(name)
    }

    pub(crate) fn address_of(&self, group: &str) -> Option<&Address> {
        self.groups.get(group).map(|group| &group.address)
    }

    pub(crate) fn values(&self) -> SettingValues {
        self.values_of(self.groups.keys(), None)
    }

    /// The values to compare with this ledger.
    pub(crate) fn values_for(&self, ledger: &Ledger) -> SettingValues {
        self.values_of(self.groups.keys(), Some(ledger))
    }

    /// A majority of the file's voters equals a majority of the current ones, so that adding or removing hosts does
    /// not require an edit on each of the others.
    fn quorum(&self, name: &str, in_file: &Settings, ledger: &Ledger) -> usize {
        let current = majority(ledger.membership.voters().count());
        let voters = self.voters.saturating_sub(ledger.admissions.standby.len());
        let are_majorities = voters > 1
            && in_file.quorum == majority(voters)
            && ledger.group(name).is_some_and(|group| group.configured_quorum() == current);
        if are_majorities { current } else { in_file.quorum }
    }

    fn values_of<'a>(
        &self,
        names: impl Iterator<Item = &'a String>,
        ledger: Option<&Ledger>,
    ) -> SettingValues {
        let groups = names.filter_map(|name| {
            let FileGroup { address, settings, named } = self.groups.get(name)?;
            let quorum = ledger.map_or(settings.quorum, |ledger| self.quorum(name, settings, ledger));
            let mut all = group_values(&Settings { quorum, ..settings.clone() });
            all.retain(|key, _| ledger.is_none_or(|ledger| is_stored_at(ledger.feature_level(), key)));
            let (values, defaults) = all.into_iter().partition(|(key, _)| named.contains(key.as_str()));
            Some((name.clone(), GroupValues { address: address.clone(), values, defaults }))
        });
        SettingValues { fleet: self.fleet.clone(), groups: groups.collect(), clusters: self.clusters.clone() }
    }

    /// The settings of a group that the file names with another value.
    fn overridden<'a>(
        &'a self,
        group: &'a Group,
        ledger: &Ledger,
    ) -> impl Iterator<Item = &'static Row> + use<'a> {
        let in_file = self.groups.get(&group.name);
        let quorum = in_file.map(|in_file| self.quorum(&group.name, &in_file.settings, ledger));
        let level = ledger.feature_level();
        ROWS.iter().filter(move |row| is_stored_at(level, row.name)).filter(move |row| {
            match in_file.filter(|in_file| in_file.named.contains(row.name)) {
                Some(_) if row.name == "quorum" => quorum != Some(group.configured_quorum()),
                Some(in_file) => {
                    !OVERRIDES.contains(&row.name)
                        && (row.get)(&group.settings) != (row.get)(&in_file.settings)
                }
                None => false,
            }
        })
    }

    /// The groups whose replicated settings differ from the file, each with the differences.
    pub(crate) fn describe_overridden(&self, ledger: &Ledger) -> Vec<(String, String)> {
        let groups = self.groups.iter().filter_map(|(name, in_file)| {
            let group = ledger.group(name)?;
            let describe = |row: &Row| {
                format!(
                    "{} is {} (file: {})",
                    row.name,
                    (row.get)(&group.settings),
                    (row.get)(&in_file.settings)
                )
            };
            let differences =
                Vec::from_iter(self.overridden(group, ledger).filter(|row| !row.secret).map(describe));
            (!differences.is_empty()).then(|| (name.clone(), differences.join(", ")))
        });
        groups.collect()
    }

    /// `ledger` is `None` if it may be stale. Only groups that differ are fully converted to text, because this runs
    /// for every status.
    pub(crate) fn report(&self, sentinel: NodeId, ledger: Option<&Ledger>) -> FileReport {
        let mut report = FileReport {
            sentinel,
            path: self.path.clone(),
            invalid: self.invalid,
            restart_keys: self.restart_keys.clone(),
            ..FileReport::default()
        };
        let Some(ledger) = ledger else { return report };
        let mut differing = self.groups.keys().filter(|name| {
            ledger.group(name).is_none_or(|group| self.overridden(group, ledger).next().is_some())
        });
        let names: Vec<&String> = differing.by_ref().take(GROUPS_REPORTED_MAX).collect();
        report.truncated = differing.next().is_some();
        let replicated = replicated_values(ledger, names.iter().filter_map(|name| ledger.group(name)));
        report.differences = replicated.differences_from(&self.values_of(names.into_iter(), Some(ledger)));
        report
    }
}

/// The replicated settings of the fleet, of its clusters and of these groups.
pub(crate) fn replicated_values<'a>(
    ledger: &Ledger,
    groups: impl Iterator<Item = &'a Group>,
) -> SettingValues {
    let groups = groups.map(|group| {
        let settings = Settings { quorum: group.configured_quorum(), ..group.settings.clone() };
        let (address, mut values) = (group.master.clone(), group_values(&settings));
        values.retain(|key, _| is_stored_at(ledger.feature_level(), key));
        (group.name.clone(), GroupValues { address, values, defaults: Values::new() })
    });
    let clusters = ledger.clusters.iter();
    SettingValues {
        fleet: fleet_values(ledger.fleet.blast_radius_percent, ledger.fleet.resolve_hostnames),
        groups: groups.collect(),
        clusters: clusters
            .map(|(name, c)| {
                (name.clone(), cluster_values(c.rebalance, c.move_rate, c.durability, c.when_degraded))
            })
            .collect(),
    }
}

/// The values of the keys that a sentinel.yaml omits.
pub(crate) fn default_values(scope: Scope) -> Values {
    match scope {
        Scope::Fleet => fleet_values(Some(0), Some(true)),
        Scope::Group => group_values(&Settings::with_quorum(defaults::quorum())),
        Scope::Cluster => cluster_values(
            RebalanceMode::default(),
            DEFAULT_MOVE_RATE,
            Durability::default(),
            WhenDegraded::default(),
        ),
    }
}

fn group_values(settings: &Settings) -> Values {
    let values = ROWS.iter().filter_map(|row| {
        let value = (row.get)(settings);
        let value = if row.name == RENAME_COMMAND { hide_new_names(&value) } else { value };
        (!value.is_empty() || !OVERRIDES.contains(&row.name)).then(|| (row.name.to_owned(), value))
    });
    values.collect()
}

/// A short digest detects a changed name, and has too many preimages to reveal it.
fn hide_new_names(renames: &str) -> String {
    let words: Vec<&str> = renames.split_ascii_whitespace().collect();
    let pairs = words
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| format!("{}:{}", pair[0], hex::encode(&Sha256::digest(pair[1].as_bytes())[..3])));
    pairs.collect::<Vec<_>>().join(" ")
}

fn fleet_values(blast_radius_percent: Option<u64>, resolve_hostnames: Option<bool>) -> Values {
    let values = [
        (BLAST_RADIUS, blast_radius_percent.map(|percent| percent.to_string())),
        (RESOLVE_HOSTNAMES, resolve_hostnames.map(|on| if on { "yes" } else { "no" }.to_owned())),
    ];
    values.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

fn cluster_values(
    rebalance: RebalanceMode,
    move_rate: u64,
    durability: Durability,
    when_degraded: WhenDegraded,
) -> Values {
    let rebalance = if rebalance == RebalanceMode::Auto { "auto" } else { "manual" };
    Values::from([
        ("rebalance".to_owned(), rebalance.to_owned()),
        ("move-rate".to_owned(), move_rate.to_string()),
        (DURABILITY.to_owned(), durability.to_string()),
        (WHEN_DEGRADED.to_owned(), when_degraded.to_string()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::environment::Environment;
    use crate::base::config::{sentinel, sentinel_conf};

    fn file(top: &str, group: &str, cluster: &str) -> String {
        format!(
            "id: 1\ndir: /x\njoin: ['127.0.0.1:2']\n{top}\nmasters:\n  - name: g\n    address: 127.0.0.1:1\n    {group}\n\
             clusters:\n  - name: c\n    shards: [g]\n    {cluster}\n"
        )
    }

    fn named(config: &SentinelConfig) -> Vec<String> {
        let values = FileSettings::new(config).values();
        let sections = values.sections();
        sections.flat_map(|(_, name, values)| values.keys().map(move |key| format!("{name}/{key}"))).collect()
    }

    #[test]
    fn a_file_gives_exactly_the_settings_that_it_names() {
        let keys =
            |text: String| named(&sentinel::parse(&text).unwrap_or_else(|errors| panic!("{text}{errors:?}")));
        assert_eq!(keys(file("", "", "")), [""; 0]);
        for (key, value) in default_values(Scope::Fleet) {
            assert_eq!(keys(file(&format!("{key}: {value}"), "", "")), [format!("/{key}")]);
        }
        for (setting, value) in default_values(Scope::Group) {
            let value = match (setting.as_str(), value.as_str()) {
                (RENAME_COMMAND | "zones", _) => "{}",
                ("ignore-replicas", _) => "[]",
                (_, "off") => "null",
                (_, value) => value,
            };
            for key in spellings(&setting) {
                assert_eq!(keys(file("", &format!("{key}: {value}"), "")), [format!("g/{setting}")]);
            }
        }
        for (key, value) in default_values(Scope::Cluster) {
            let inherited = default_values(Scope::Group).contains_key(&key).then(|| format!("g/{key}"));
            let expected = Vec::from_iter(inherited.into_iter().chain([format!("c/{key}")]));
            assert_eq!(keys(file("", "", &format!("{key}: {value}"))), expected);
        }
    }

    #[test]
    fn a_variable_names_its_key() {
        let variables = [("VEDETTE_SENTINEL_MASTERS__0__MODE".into(), "safe".into())].into();
        let environment = Environment { variables, ..Environment::default() };
        let (config, _) = SentinelConfig::read_in(&file("", "", ""), &environment, |_| {}).unwrap();
        assert_eq!(named(&config), ["g/mode"]);
    }

    #[test]
    fn the_defaults_of_a_sentinel_conf_apply_only_to_a_new_group() {
        let fleet = sentinel_conf::Fleet { bootstrap_expect: Some(3), ..sentinel_conf::Fleet::default() };
        let text = "bind 127.0.0.1\nsentinel monitor g 127.0.0.1 1 2\nsentinel parallel-syncs g 1\n";
        let (config, _) = sentinel_conf::read(text, &fleet, Some("/secret".as_ref())).unwrap();
        assert_eq!(named(&config), ["g/parallel-syncs", "g/quorum"]);
        assert_eq!(
            FileSettings::new(&config).values().groups["g"].defaults["down-after-milliseconds"],
            "30000"
        );
    }
}
