//! The values that a configuration file gives for the replicated settings, and their comparison with the
//! ledger. Only `vedette config apply` commits them, except for the modes in [`FileDurability`].

use super::file_durability::FileDurability;
use super::fleet::{BLAST_RADIUS, RESOLVE_HOSTNAMES};
use super::group::{DURABILITY, ROWS, Settings, WHEN_DEGRADED};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::settings::{FileReport, GroupValues, RENAME_COMMAND, SettingValues, Values};
use crate::base::model::{Address, Durability, NodeId, WhenDegraded};
use crate::base::stdx::tally::majority;
use crate::sentinel::ledger::{Group, Ledger};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Limits the size and the cost of a status.
const GROUPS_REPORTED_MAX: usize = 20;
/// Each sentinel takes these from its own file, unless a value was set at run time.
const OVERRIDES: [&str; 4] = ["auth-user", "auth-pass", "notification-script", "client-reconfig-script"];

#[derive(Clone, Debug)]
pub(crate) struct FileSettings {
    path: String,
    fleet: Values,
    groups: BTreeMap<String, (Address, Settings)>,
    clusters: BTreeMap<String, Values>,
    /// The number of voters when the file was written, or 0 if it does not list them.
    voters: usize,
    durability: FileDurability,
    restart_keys: Vec<String>,
    invalid: bool,
}

impl FileSettings {
    pub(crate) fn new(config: &SentinelConfig) -> Self {
        let groups = config
            .masters
            .iter()
            .map(|master| (master.name.clone(), (master.address.clone(), Settings::from_config(master))));
        let clusters = config.clusters.iter().map(|cluster| {
            (
                cluster.name.clone(),
                cluster_values(
                    cluster.rebalance,
                    cluster.move_rate,
                    cluster.durability,
                    cluster.when_degraded,
                ),
            )
        });
        FileSettings {
            path: config.file.display().to_string(),
            fleet: fleet_values(Some(config.blast_radius_percent), Some(config.resolve_hostnames)),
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
        self.groups.get(group).map(|(address, _)| address)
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
    pub(crate) fn quorum(&self, name: &str, in_file: &Settings, ledger: &Ledger) -> usize {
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
            let (address, settings) = self.groups.get(name)?;
            let quorum = ledger.map_or(settings.quorum, |ledger| self.quorum(name, settings, ledger));
            Some((name.clone(), group_values(address, &Settings { quorum, ..settings.clone() })))
        });
        SettingValues { fleet: self.fleet.clone(), groups: groups.collect(), clusters: self.clusters.clone() }
    }

    /// `ledger` is `None` if it may be stale. Only groups that differ are converted to text, because this runs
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
        let mut differing = self.groups.iter().filter_map(|(name, (_, in_file))| {
            let quorum = self.quorum(name, in_file, ledger);
            ledger.group(name).is_none_or(|group| !matches_file(group, in_file, quorum)).then_some(name)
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
        (group.name.clone(), group_values(&group.master, &settings))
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

fn matches_file(group: &Group, in_file: &Settings, quorum: usize) -> bool {
    let comparable = Settings {
        quorum: in_file.quorum,
        auth_user: None,
        sealed_pass: None,
        notification_script: None,
        client_reconfig_script: None,
        ..group.settings.clone()
    };
    group.configured_quorum() == quorum && comparable == *in_file
}

fn group_values(address: &Address, settings: &Settings) -> GroupValues {
    let values = ROWS.iter().filter_map(|row| {
        let value = (row.get)(settings);
        let value = if row.name == RENAME_COMMAND { hide_new_names(&value) } else { value };
        (!value.is_empty() || !OVERRIDES.contains(&row.name)).then(|| (row.name.to_owned(), value))
    });
    GroupValues { address: address.clone(), values: values.collect() }
}

/// A short digest detects a changed name, and has too many preimages to reveal it.
fn hide_new_names(renames: &str) -> String {
    let words: Vec<&str> = renames.split_ascii_whitespace().collect();
    let pairs = words
        .chunks_exact(2)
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
