//! The mode that a group should have although its settings do not say so yet: the one in the configuration file,
//! or the one that its servers use under decisions that the sentinels have lost.

use super::info::BundledRole;
use super::instances::Registry;
use crate::base::model::commit_stats::CommitState;
use crate::base::model::{Address, WhenDegraded};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::settings::file_durability::{FileDurability, WantedDurability};

/// The stronger of the two, unless an operator has overridden it.
pub(crate) fn uncommitted(
    group: &Group,
    registry: &Registry,
    file: &FileDurability,
) -> Option<WantedDurability> {
    let of_servers =
        reported(group, registry).filter(|wanted| group.settings.safe() && is_new(group, *wanted));
    of_servers.into_iter().chain(in_file(group, file)).max_by_key(|wanted| wanted.mode)
}

pub(crate) fn in_file(group: &Group, file: &FileDurability) -> Option<WantedDurability> {
    file.of(group).filter(|wanted| is_new(group, *wanted))
}

fn is_new(group: &Group, wanted: WantedDurability) -> bool {
    wanted.mode > group.settings.durability.max(group.overridden_durability)
}

/// The mode of the latest master, if no open sync set explains it. Other servers can be out of date, so they
/// count only while the master is unknown.
fn reported(group: &Group, registry: &Registry) -> Option<WantedDurability> {
    let report = |address: &Address| {
        let server = registry.get(address).filter(|server| server.ownership.foreign().is_none())?;
        let info = server.last_known_info.as_ref()?.supervised().filter(|info| info.group == group.name)?;
        let was_master = info.role == BundledRole::Master || info.last_role == Some(BundledRole::Master);
        let commits = server.stats.as_ref().and_then(|stats| stats.commits.as_ref());
        let is_degraded = commits.is_some_and(|commits| commits.state == CommitState::Degraded);
        (was_master || group.run_id.is_none()).then_some((
            info.epoch,
            was_master,
            info.durability,
            is_degraded,
        ))
    };
    let (_, _, mode, is_degraded) = match group.run_id {
        Some(_) => report(&group.master),
        None => group.instances().filter_map(report).max(),
    }?;
    // Servers do not know the policy, but only `continue` lets a master commit while degraded.
    let when_degraded = if is_degraded { WhenDegraded::Continue } else { WhenDegraded::Refuse };
    group.sets.iter().all(|set| set.durability < mode).then_some(WantedDurability { mode, when_degraded })
}
