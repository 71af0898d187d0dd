//! Describes a slow master for operators. It reads only the ledger, so all sentinels say the same.

use crate::base::model::condition::MissingCondition;
use crate::base::model::named::Named;
use crate::base::model::problems::ProblemKind;
use crate::base::model::remedy::{Action, Step};
use crate::sentinel::ledger::Group;

pub(super) fn condition(group: &Group) -> Option<MissingCondition> {
    let slow = group.slow_master()?;
    let name = &group.name;
    let run = |lead: &str, command: &str| Step::new(Action::Configure, lead).command(&[command, name]);
    let switch_over = run("Or move the role with", "failover");
    let (outlook, alternative) = if group.failing_over() {
        ("a switchover is in progress", Step::new(Action::Wait, "Or wait for the switchover"))
    } else if group.replicas.is_empty() {
        ("it has no replica", Step::new(Action::Replace, "Or add a replica on another host"))
    } else if !group.settings.replaces_slow_master() {
        ("the group's settings forbid an automatic switchover (see switchover-when-slow)", switch_over)
    } else if group.policy.pause.is_some() {
        ("the group is in maintenance", run("Or allow a switchover with", "resume"))
    } else if group.policy.next_failover_ms(&group.settings.policy).is_some() {
        ("the failover limit was reached", run("Or allow a switchover with", "acknowledge"))
    } else if slow.last_attempt.is_some() {
        ("a switchover failed and will be retried", switch_over)
    } else {
        ("no clearly better replica can take over now", switch_over)
    };
    let condition = MissingCondition {
        name: Named::Known(ProblemKind::SlowMaster),
        guarantee: "P11".to_owned(),
        servers: vec![slow.address.clone()],
        problem: format!("the master is slow, and {outlook}: {}", slow.evidence),
        critical: true,
        ..MissingCondition::default()
    };
    let check = format!("Check the network, the CPU limit and the disk of {}", slow.address);
    Some(condition.with_steps(vec![Step::new(Action::RepairNetwork, check), alternative]))
}
