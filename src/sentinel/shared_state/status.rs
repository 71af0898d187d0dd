//! The shared state as operators see it, without ACL rules.

use super::context::{Member, members};
use crate::base::model::shared_state::{SharedServerStatus, SharedStatus, SharedUser};
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::instances::{Instance, Registry};

/// `None` if no group or cluster has this name.
pub(crate) fn status(ledger: &Ledger, registry: &Registry, name: &str) -> Option<SharedStatus> {
    let scope = ledger.scope_named(name)?;
    let state = ledger.shared_record(&scope).map(|record| record.state.clone()).unwrap_or_default();
    let users = |exists: bool| {
        let chosen = state.user_values().filter(|(_, user)| matches!(user, SharedUser::Rules(_)) == exists);
        chosen.map(|(name, _)| name.to_owned()).collect()
    };
    let server = |Member { group, address }: Member<'_>| {
        let instance = registry.get(address).filter(|instance| instance.current_info().is_some());
        let report = instance.and_then(Instance::shared_report);
        let refusal = instance.and_then(|instance| instance.shared.error.clone()).map(|(error, _)| error);
        SharedServerStatus {
            address: address.clone(),
            group: group.name.clone(),
            reachable: instance.is_some(),
            revision: report.map(|report| report.revision),
            error: refusal.or_else(|| report?.error.clone()),
        }
    };
    let is_alias =
        |member: &Member<'_>| registry.get(member.address).is_some_and(|it| it.ownership.is_alias());
    Some(SharedStatus {
        name: scope.name().to_owned(),
        revision: state.revision,
        users: users(true),
        deleted_users: users(false),
        settings: state.setting_values().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        servers: members(ledger, &scope).filter(|member| !is_alias(member)).map(server).collect(),
    })
}
