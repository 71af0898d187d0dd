//! `vedette failover --to-zone`: one planned switchover per group. All groups are checked before the first one moves.

use super::{FailoverOptions, Request, execute};
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::client::dataset::groups_named;
use crate::client::fleet::{FleetClient, list, with_note};
use crate::client::{Failure, print, print_result};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The leader moves one vote per commit, and then transfers leadership.
pub(super) const VOTES_WAIT: Duration = Duration::from_secs(15);

pub(super) fn move_masters(
    session: &mut FleetClient,
    options: &FailoverOptions,
    zone: &str,
) -> Result<(), Failure> {
    let before = session.status()?;
    let groups = match &options.name {
        Some(name) => groups_named(&before, Some(name))?,
        None => before.groups.iter().filter(|group| !group.abandoned).collect(),
    };
    let mut masters_by_host = BTreeMap::new();
    let plan = groups.iter().map(|group| choose(group, zone, &mut masters_by_host));
    let plan =
        plan.collect::<Result<Vec<_>, _>>().map_err(|failure| with_note(failure, "nothing was changed"))?;
    let mut results = Vec::new();
    for (group, successor) in groups.iter().zip(plan) {
        let (name, master) = (&group.name, &group.master.address);
        let (text, result) = match successor {
            None => (
                format!("{name}: {master} is already the master, in zone {zone}\n"),
                json!({ "group": name, "master": master, "epoch": group.epoch, "incident": null }),
            ),
            Some(_) => execute(session, Some(name), &Request { successor, ..options.request.clone() })
                .map_err(|failure| {
                    with_note(failure, &format!("repeat the command to continue with {name}"))
                })?,
        };
        if !options.json {
            print(text)?;
        }
        results.push(result);
    }
    let (after, _) = session.poll(VOTES_WAIT, |status| have_votes_moved(status) != Some(false))?;
    let mut text = String::new();
    if groups.iter().any(|group| group.standby_zone.is_some()) {
        text += match have_votes_moved(&after) {
            Some(true) => "The site of the masters has the votes, and the other site is the standby.\n",
            Some(false) => {
                "Sentinels in the standby site still vote. The votes move once `quorum` sentinels run beside the masters.\n"
            }
            None => "Both sites have masters. The votes move once all masters are in one site.\n",
        };
    }
    print_result(options.json, &json!({ "zone": zone, "groups": results }), text)
}

/// Whether the running sentinels in the masters' site vote, and no others. `None` unless one of two sites has all masters.
pub(super) fn have_votes_moved(status: &Status) -> Option<bool> {
    let with_sites = status.groups.iter().filter(|group| group.standby_zone.is_some() && !group.abandoned);
    let sites = BTreeSet::from_iter(
        with_sites.map(|group| (&group.standby_zone, group.master.zone == group.standby_zone)),
    );
    let (remote, has_masters) = sites.first().filter(|_| sites.len() == 1)?;
    Some(status.tolerance.as_ref()?.sentinels.iter().all(|it| match (it.zone == **remote) == *has_masters {
        true => !it.standby || !it.reachable,
        false => !it.voter,
    }))
}

/// The successor, or `None` if the master is in the zone. Among equals, the masters are spread over the hosts.
fn choose<'a>(
    group: &'a GroupStatus,
    zone: &str,
    masters_by_host: &mut BTreeMap<&'a str, usize>,
) -> Result<Option<Address>, Failure> {
    let name = &group.name;
    let is_in_zone = |server: &InstanceStatus| server.zone.as_deref() == Some(zone);
    if is_in_zone(&group.master) {
        *masters_by_host.entry(&group.master.address.host).or_default() += 1;
        return Ok(None);
    }
    if !group.replicas.iter().any(is_in_zone) {
        let known = BTreeSet::from_iter(group.servers().filter_map(|server| server.zone.as_deref()));
        let remedy =
            if known.is_empty() { "; set availability-zone on the servers or their sentinels" } else { "" };
        return Err(Failure::usage(format!(
            "{name} has no server in zone '{zone}' (zones: {}){remedy}",
            list(known.into_iter())
        )));
    }
    let streaming = || group.replicas.iter().filter(|it| it.reachable && it.link_up == Some(true));
    let candidates = streaming().filter(|it| is_in_zone(it) && it.priority != Some(0) && it.paused.is_none());
    let load = |server: &InstanceStatus| masters_by_host.get(server.address.host.as_str()).copied();
    let Some(best) =
        candidates.min_by_key(|it| (!it.in_sync_set, it.lag_ms.map(|ms| ms / 1000), it.priority, load(it)))
    else {
        let remedy = match group.master.reachable || group.standby_zone.is_none() {
            true => "one must replicate from the master, with a priority above 0 and outside maintenance",
            false => "if the main site is down, use vedette takeover",
        };
        return Err(Failure::new(format!("no replica of {name} in zone {zone} can take over; {remedy}")));
    };
    if best.standby && needs_replica(group) && streaming().filter(|it| it.standby).count() < 2 {
        return Err(Failure::new(format!(
            "{name} would refuse writes in that site, because no replica there could confirm them; run a second server there, \
             or set when-degraded continue"
        )));
    }
    *masters_by_host.entry(&best.address.host).or_default() += 1;
    Ok(Some(best.address.clone()))
}

/// Whether a master without a replica refuses writes.
pub(super) fn needs_replica(group: &GroupStatus) -> bool {
    !group.durability.mode.is_async() && group.durability.when_degraded.is_refuse()
}
