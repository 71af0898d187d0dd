//! The missing conditions that the admission check of stock servers finds.

use super::conditions::Facts;
use crate::base::model::condition::MissingCondition;
use crate::base::model::remedy::{Action, Step};
use crate::sentinel::monitor::admission::ROWS;

pub(super) fn missing<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = MissingCondition> + 'a {
    ROWS.iter().filter_map(|row| {
        let applies = |address: &&_| row.violation.applies(facts.group, facts.registry, address);
        let servers = Vec::from_iter(facts.group.instances().filter(applies).cloned());
        (!servers.is_empty()).then(|| {
            let step = Step::new(Action::Configure, row.remedy).on(&servers);
            MissingCondition {
                // Without a replica there is no failover that could go wrong.
                critical: row.critical && !facts.group.replicas.is_empty(),
                ..facts.lacks(row.kind, row.guarantee, servers, row.problem, [step])
            }
        })
    })
}
