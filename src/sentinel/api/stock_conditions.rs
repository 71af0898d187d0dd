//! The missing conditions that the admission check of stock servers finds.

use super::conditions::Facts;
use crate::base::model::condition::MissingCondition;
use crate::base::model::remedy::{Action, Step};
use crate::sentinel::monitor::admission::Violation;

struct Row {
    violation: Violation,
    name: &'static str,
    guarantee: &'static str,
    problem: &'static str,
    remedy: &'static str,
    critical: bool,
}

const ROWS: &[Row] = &[
    Row {
        violation: Violation::OldVersion,
        name: "stock-version",
        guarantee: "P3",
        problem: "a Redis before 6.2 is not supported, and cannot pause its writes for a switchover or an agent",
        remedy: "Upgrade it",
        critical: false,
    },
    Row {
        violation: Violation::ClusterMode,
        name: "stock-standalone",
        guarantee: "P6",
        problem: "a stock server with cluster-enabled yes takes no role from the sentinels",
        remedy: "Move its data to a server without cluster-enabled, or remove the group",
        critical: true,
    },
    Row {
        violation: Violation::WritableReplica,
        name: "read-only-replicas",
        guarantee: "P3",
        problem: "with replica-read-only no, a demoted master acknowledges writes that are then lost",
        remedy: "Send the server CONFIG SET replica-read-only yes, and then CONFIG REWRITE",
        critical: true,
    },
    Row {
        violation: Violation::ReplicaEvicts,
        name: "replicas-keep-keys",
        guarantee: "P2",
        problem: "with replica-ignore-maxmemory no, a replica at maxmemory drops writes that it has confirmed",
        remedy: "Send the server CONFIG SET replica-ignore-maxmemory yes, and then CONFIG REWRITE",
        critical: true,
    },
    Row {
        violation: Violation::TooFewDatabases,
        name: "enough-databases",
        guarantee: "P2",
        problem: "a replica lacks a database in which the master has keys",
        remedy: "Set databases in its file to the master's value, and restart it without its data files",
        critical: true,
    },
];

pub(super) fn missing<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = MissingCondition> + 'a {
    ROWS.iter().filter_map(|row| {
        let applies = |address: &&_| row.violation.applies(facts.group, facts.registry, address);
        let servers = Vec::from_iter(facts.group.instances().filter(applies).cloned());
        (!servers.is_empty()).then(|| {
            let step = Step::new(Action::Configure, row.remedy).on(&servers);
            MissingCondition {
                // Without a replica there is no failover that could go wrong.
                critical: row.critical && !facts.group.replicas.is_empty(),
                ..facts.lacks(row.name, row.guarantee, servers, row.problem, [step])
            }
        })
    })
}
