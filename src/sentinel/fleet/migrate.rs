//! Migrates a ledger from below the minimum feature level. The leader proposes these decisions once, right after the
//! raise, so that the upgrade leaves each group with the settings that its operator chose.

use crate::base::config::ignored_replicas::{self, IGNORE_REPLICAS};
use crate::base::config::sentinel::{MasterConfig, SentinelConfig};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::file_durability::FileDurability;
use crate::sentinel::ledger::settings::group::{DURABILITY, SWITCHOVER_WHEN_SLOW, Settings, WHEN_DEGRADED};
use crate::sentinel::ledger::{ClusterDecision, Ledger};

/// `ledger` is the state before the raise.
pub(super) fn decisions(config: &SentinelConfig, ledger: &Ledger) -> Vec<Decision> {
    let mut decisions = Vec::new();
    if ledger.may_lack_overrides() {
        decisions.extend(earlier_overrides(config, ledger));
    }
    if !ledger.apply_rules().has_durability() {
        decisions.extend(postponed_cluster_durability(config, ledger));
    }
    // A shard's own settings may be stronger than its cluster's, so they come last.
    decisions.extend(config.masters.iter().filter_map(|master| postponed_settings(master, ledger)));
    decisions
}

/// Marks the file's mode as overridden in groups that have a weaker one. For an existing group, `Monitor` changes no
/// setting.
fn earlier_overrides(config: &SentinelConfig, ledger: &Ledger) -> Vec<Decision> {
    let file = FileDurability::new(config);
    let marks = ledger.groups.values().filter_map(|group| {
        let durability = file.of(group).filter(|wanted| wanted.mode > group.settings.durability)?.mode;
        let settings = Settings { durability, ..group.settings.clone() };
        Some(Decision::Monitor {
            group: group.name.clone(),
            address: group.master.clone(),
            settings,
            configured: true,
        })
    });
    marks.collect()
}

fn postponed_cluster_durability(config: &SentinelConfig, ledger: &Ledger) -> Vec<Decision> {
    let known = config.clusters.iter().filter(|cluster| ledger.clusters.contains_key(&cluster.name));
    let decisions = known.filter(|cluster| cluster.uses_durability()).map(|cluster| {
        Decision::Cluster(ClusterDecision::SetDurability {
            cluster: cluster.name.clone(),
            durability: Some(cluster.durability),
            when_degraded: Some(cluster.when_degraded),
        })
    });
    decisions.collect()
}

/// The file's settings that were left out when the group was imported, because the level lacked them. No command could
/// change them at that level either, so no runtime change is overridden.
fn postponed_settings(master: &MasterConfig, ledger: &Ledger) -> Option<Decision> {
    ledger.group(&master.name)?;
    let settings = Settings::from_config(master);
    let mut options = Vec::new();
    if settings.uses_durability() {
        options.push((WHEN_DEGRADED.to_owned(), master.when_degraded.to_string()));
        options.push((DURABILITY.to_owned(), master.durability.to_string()));
    }
    if !master.switchover_when_slow {
        options.push((SWITCHOVER_WHEN_SLOW.to_owned(), "no".to_owned()));
    }
    if !master.ignore_replicas.is_empty() {
        options.push((IGNORE_REPLICAS.to_owned(), ignored_replicas::to_text(&master.ignore_replicas)));
    }
    options.extend(settings.zone_options());
    options.retain(|(name, value)| !ledger.apply_rules().sets_group_option(name, value));
    (!options.is_empty()).then(|| Decision::Set { group: master.name.clone(), options })
}
