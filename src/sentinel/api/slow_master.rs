//! Describes a slow master for operators. It reads only the ledger, so all sentinels say the same.

use crate::base::model::condition::MissingCondition;
use crate::sentinel::ledger::Group;

pub(super) fn condition(group: &Group) -> Option<MissingCondition> {
    let slow = group.slow_master()?;
    let name = &group.name;
    let switch_over = format!("move the role with `vedette failover {name}`");
    let (outlook, alternative) = if group.failing_over() {
        ("a switchover is in progress", "wait for the switchover".to_owned())
    } else if group.replicas.is_empty() {
        ("it has no replica", "add a replica on another host".to_owned())
    } else if !group.settings.replaces_slow_master() {
        ("the group's settings forbid an automatic switchover (see switchover-when-slow)", switch_over)
    } else if group.policy.pause.is_some() {
        ("the group is in maintenance", format!("allow a switchover with `vedette resume {name}`"))
    } else if group.policy.next_failover_ms(&group.settings.policy).is_some() {
        ("the failover limit was reached", format!("allow a switchover with `vedette acknowledge {name}`"))
    } else if slow.last_attempt.is_some() {
        ("a switchover failed and will be retried", switch_over)
    } else {
        ("no clearly better replica can take over now", switch_over)
    };
    Some(MissingCondition {
        name: "slow-master".to_owned(),
        guarantee: "P11".to_owned(),
        servers: vec![slow.address.clone()],
        problem: format!("the master is slow, and {outlook}: {}", slow.evidence),
        remedy: format!(
            "check the network, the CPU limit and the disk of {}, or {alternative}",
            slow.address
        ),
        critical: true,
    })
}
