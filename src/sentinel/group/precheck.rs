//! Checks an operator's `SENTINEL FAILOVER` against this leader's observations before it is proposed.

use super::GroupRuntime;
use crate::base::model::Address;
use crate::base::model::problems::ProblemKind;
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::copies::Observed;
use crate::sentinel::failover::preview::Preview;
use crate::sentinel::fleet::command::failover_args::Switchover;
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;

fn answering<'a>(
    now: Instant,
    group: &Group,
    registry: &'a Registry,
    address: &Address,
) -> Option<&'a Instance> {
    registry.get(address).filter(|i| i.current_info().is_some() && !sdown::suspect(i, group, now))
}

/// Whether the committed master answers in that role, so that it can take part in a switchover.
pub(crate) fn is_master_healthy(now: Instant, group: &Group, registry: &Registry) -> bool {
    let master = answering(now, group, registry, &group.master).and_then(Instance::current_info);
    master.is_some_and(|f| f.is_master() && !f.awaiting() && f.run_id == group.run_id)
}

/// The error, in Redis Sentinel's format, if the observations rule out a switchover. An open failover is reported
/// elsewhere and takes precedence.
pub(crate) fn switchover_error(
    now: Instant,
    group: &Group,
    registry: &Registry,
    runtime: Option<&GroupRuntime>,
    switchover: &Switchover,
) -> Option<String> {
    if group.failing_over() || (group.failover.is_some() && !switchover.force) {
        return None;
    }
    if group.run_id.is_none()
        && let Some(found) =
            runtime.map(GroupRuntime::assessment).filter(|it| it.is(ProblemKind::MasterWrongRole))
    {
        return Some(format!("NOGOODSLAVE No suitable replica to promote: {}", found.finding));
    }
    let live = |address: &Address| answering(now, group, registry, address);
    let observed = runtime.map(|it| Observed { group, registry, offsets: it.offset_history(), now });
    let is_force_accepted = || {
        switchover.force
            && observed.is_some_and(|it| Preview::forced(it, switchover.to.as_ref()).refusal().is_none())
    };
    if switchover.force && switchover.to.as_ref() == Some(&group.master) {
        return (!is_force_accepted()).then(|| format!("ERR {} is already the master", group.master));
    }
    let master_healthy = is_master_healthy(now, group, registry);
    if switchover.coordinated && !master_healthy {
        return Some(format!(
            "NOGOODPRIMARY {} does not answer as the committed master; omit COORDINATED to replace it \
                 like a failed master",
            group.master
        ));
    }
    // The remedies offer what this accepts. A master that works is not stopped for a replica that is suspect.
    if !master_healthy && is_force_accepted() {
        return None;
    }
    let refuse = |why: &str| Some(format!("NOGOODSLAVE No suitable replica to promote: {why}"));
    let reachable: Vec<&Address> = group.replicas.iter().filter(|address| live(address).is_some()).collect();
    if reachable.is_empty() {
        let all: Vec<String> = group.replicas.iter().map(Address::to_string).collect();
        let name = &group.name;
        let gone = match group.run_id {
            Some(_) => String::new(),
            None => format!(
                "; if it is permanently lost, run vedette group remove {name}, then REPLICAOF NO ONE on a server \
                 that has its data, \
                     and vedette group add {name} with its address"
            ),
        };
        let servers = if all.is_empty() { "one".to_owned() } else { all.join(" or ") };
        return refuse(&format!("no replica answers; start {servers}{gone}"));
    }
    let is_promotable = |address: &&&Address| {
        let info = live(address).and_then(Instance::current_info);
        let is_chosen = switchover.force && switchover.to.as_ref() == Some(**address);
        info.is_some_and(|info| info.priority != 0 || is_chosen)
    };
    if !reachable.iter().any(|address| is_promotable(&address)) {
        return refuse(
            "replica-priority is 0 on every reachable replica; only a forced failover to its address promotes one",
        );
    }
    // An earlier refusal still applies if nothing has changed.
    let observed = observed?;
    let rule_unmet = || Preview::without_master(observed).copies.coverage.rule != Rule::Met;
    let refused =
        group.refused.as_deref().filter(|_| group.settings.safe() && !switchover.force && !master_healthy);
    refused.filter(|_| rule_unmet()).and_then(refuse)
}
