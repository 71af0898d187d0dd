//! Claims bundled servers for this fleet, and leaves a group alone while its servers obey another fleet.

use super::instances::{Instance, Registry};
use super::request::Request;
use crate::base::model::lease::FLEET_CLAIM;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::{Group, Ledger};

/// A claim outlasts two lost renewals.
const RENEWALS_PER_CLAIM: u32 = 3;

/// This sentinel's claim on one server.
#[derive(Clone, Debug, Default)]
pub(super) struct FleetClaim {
    /// The link generation on which the fleet was last named.
    named_on: Option<u64>,
    renew_at: Option<Instant>,
    /// Set while the group obeys another fleet: the problem and its remedy.
    pub(super) conflict: Option<String>,
}

/// Describes the conflict if the group obeys another fleet. Two fleets may each have claimed some of the servers.
/// Both then rank the servers alike, so one of them lets its claims expire.
pub(super) fn conflict(group: &Group, registry: &Registry, own: &str) -> Option<String> {
    let claimed = group.instances().filter_map(|address| {
        let info = registry.get(address)?.current_info()?;
        let bundled = info.supervised().filter(|bundled| bundled.group == group.name)?;
        Some((info.is_master(), bundled.epoch, bundled.fleet.as_deref()?))
    });
    let (_, _, owner) = claimed.max()?;
    (owner != own).then(|| {
        format!(
            "another fleet of sentinels supervises this group too, and the servers obey it; run vedette group remove \
             {0} in one of the two fleets, or send VEDETTE TAKEOVER {0} {own} to each server, the master first",
            group.name
        )
    })
}

/// The request that names the fleet on a new link. It precedes all orders, so that the server can refuse them.
pub(super) fn identification(instance: &mut Instance, ledger: &Ledger) -> Option<Request> {
    if instance.ownership.claim.named_on == Some(instance.generation) {
        return None;
    }
    let request = request(instance, ledger, Duration::ZERO)?;
    let claim = &mut instance.ownership.claim;
    (claim.named_on, claim.renew_at) = (Some(instance.generation), None);
    Some(request)
}

/// The renewal, if one is due. It is sent with a periodic INFO, so that it causes no wakeup of its own.
pub(super) fn renewal(instance: &mut Instance, ledger: &Ledger, now: Instant) -> Option<Request> {
    let claim = &instance.ownership.claim;
    if claim.conflict.is_some() || claim.renew_at.is_some_and(|at| now < at) {
        return None;
    }
    let period = ledger.fleet.info_period();
    let request = request(instance, ledger, FLEET_CLAIM.max(period * RENEWALS_PER_CLAIM))?;
    instance.ownership.claim.renew_at = Some(now + period / 2);
    Some(request)
}

fn request(instance: &Instance, ledger: &Ledger, ttl: Duration) -> Option<Request> {
    let info = instance.current_info().filter(|info| !info.loading)?;
    info.bundled.is_some().then(|| Request::Fleet {
        group: instance.group.clone(),
        fleet: ledger.cluster_id.clone(),
        ttl_ms: ttl.as_millis() as u64,
    })
}
