//! Moves a master to another host.

use super::fleet::{Fleet, Progress, State, is_in_sync, note};
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::client::Failure;
use crate::ops::failover::switch_over;

/// Each attempt pauses writes, so a lasting cause must not be retried until the timeout.
const SWITCHOVER_ATTEMPTS_MAX: usize = 3;

/// One attempt of a step. `attempts` counts those of this group. Without a `successor`, the leader chooses.
pub(super) fn move_master(
    fleet: &Fleet,
    group: &GroupStatus,
    successor: Option<&InstanceStatus>,
    attempts: &mut usize,
) -> Result<Progress, Failure> {
    let name = &group.name;
    if candidates(group).next().is_none() {
        return Ok(Progress::Waiting(format!("no replica can be promoted; see `vedette explain {name}`")));
    }
    *attempts += 1;
    match switch_over(fleet.session.target(), name, successor.map(|it| &it.address)) {
        Ok(outcome) => note(&outcome),
        Err(failure) if *attempts < SWITCHOVER_ATTEMPTS_MAX => note(&failure.message),
        Err(failure) => return Err(failure),
    }
    Ok(Progress::Waiting(format!("the switchover of {name} is ending")))
}

/// The replicas on other hosts that could take over. The leader would accept one with differing data if it is named.
pub(super) fn candidates(group: &GroupStatus) -> impl Iterator<Item = &InstanceStatus> {
    let others = group.replicas.iter().filter(|replica| replica.address.host != group.master.address.host);
    others.filter(|it| {
        is_in_sync(it) && it.paused.is_none() && it.priority != Some(0) && it.copy_obstacle.is_none()
    })
}

/// Ranks the replicas by priority, then by `prefer-zone`, and then by the number of masters on their host.
pub(super) fn successor<'a>(state: &State, group: &'a GroupStatus) -> Option<&'a InstanceStatus> {
    let masters_on = |host: &str| state.groups().filter(|group| group.master.address.host == host).count();
    let is_elsewhere =
        |replica: &InstanceStatus| group.prefer_zone.is_some() && replica.zone != group.prefer_zone;
    candidates(group)
        .min_by_key(|replica| (replica.priority, is_elsewhere(replica), masters_on(&replica.address.host)))
}
