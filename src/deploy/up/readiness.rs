//! Decides whether the servers that `vedette up` starts are healthy. The user may have added or removed groups and
//! replicas in an earlier run, which must not prevent the next start.

use crate::base::model::problems::{self, Problem, ProblemKind};
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::deploy::local_fleet::plan::Plan;

fn is_own(plan: &Plan, server: &InstanceStatus) -> bool {
    server.address.is_loopback() && plan.data.contains(&server.address.port)
}

/// The status without the groups and replicas that the user has added.
pub(super) fn own_part(plan: &Plan, status: &Status) -> Status {
    let mut own = status.clone();
    own.groups.retain(|group| group.servers().any(|server| is_own(plan, server)));
    for group in &mut own.groups {
        group.replicas.retain(|replica| is_own(plan, replica));
    }
    own
}

pub(super) fn is_healthy(plan: &Plan, status: &Status, is_restart: bool) -> bool {
    let own = own_part(plan, status);
    let all_data = plan.groups().all(|(name, ports)| {
        let Some(group) = find(&own, &name) else { return is_restart && !own.groups.is_empty() };
        group.servers().filter(|server| is_own(plan, server)).count() == ports.len()
            && group.servers().all(|server| server.reachable && !server.sdown)
            && group.replicas.iter().all(|replica| replica.link_up == Some(true))
    });
    let all_peers = status.peers.iter().all(|peer| peer.connected || peer.id == status.node);
    let prevents_start =
        |problem: &Problem| match problem.group.as_deref().and_then(|name| find(status, name)) {
            // An earlier run may have left a gap or another archive.
            _ if problem.is_about_archive() => false,
            // Edits of the files can cause these, and the fleet works regardless.
            _ if problem.is(ProblemKind::SentinelsDiffer) || problem.is(ProblemKind::WebhookFailing) => false,
            _ if problem.is(ProblemKind::WebhookUnreachable) => false,
            Some(group) if !group.servers().all(|server| is_own(plan, server)) => {
                is_own(plan, &group.master) && problem.is_outage()
            }
            _ => problem.fails_status(),
        };
    all_data && all_peers && !problems::of(status).iter().any(prevents_start)
}

fn find<'a>(status: &'a Status, name: &str) -> Option<&'a GroupStatus> {
    status.groups.iter().find(|group| group.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::client::output::render::tests::healthy;
    use crate::deploy::durability::DurabilityOptions;
    use crate::deploy::local_fleet::plan::FleetSpec;

    #[test]
    fn only_its_own_servers_delay_the_start() {
        let durability = DurabilityOptions { durability: None, when_degraded: None };
        let spec = FleetSpec {
            port_base: 6379,
            replicas: 2,
            sentinels: 3,
            down_after_ms: 1000,
            cluster: None,
            durability,
        };
        let (plan, _) = Plan::choose(spec, |_| true).unwrap();
        let mut status = healthy();
        let group = status.groups[0].clone();
        let down = |port| InstanceStatus {
            address: Address::new("127.0.0.1", port),
            reachable: false,
            sdown: true,
            ..group.replicas[0].clone()
        };
        status.groups[0].replicas.push(down(7000));
        status.groups.push(GroupStatus {
            name: "added".into(),
            situation: "master-down".into(),
            master: down(7001),
            replicas: Vec::new(),
            ..group.clone()
        });
        assert!(!problems::is_healthy(&status) && is_healthy(&plan, &status, true));

        status.groups[0].replicas[0] = down(6379);
        assert!(!is_healthy(&plan, &status, true));
        status.groups.remove(0);
        assert!(!is_healthy(&plan, &status, true));
    }
}
