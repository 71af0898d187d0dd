//! Decides the durability mode of the next sync set and whether it is degraded, and reports what prevents the
//! configured mode.
//!
//! A mode is raised as far as every server supports it. It is lowered only by the operator,
//! or when the master itself lacks it. A replica that lacks it later is left out of the sync set instead.

use crate::base::model::event::EventKind;
use crate::base::model::message::Message;
use crate::base::model::{Address, Durability, Epoch};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{Group, quorum_for};
use crate::sentinel::monitor::durability::{DurabilityLimit, limits};
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

const AVAILABLE_MODE: &str =
    "mode available may promote a replica that lacks acknowledged writes; use mode safe";

/// Writes wait while a group that is becoming synchronous looks for replicas, so `continue` does not wait for all of
/// down-after.
const FIRST_REPLICA_WAIT: Duration = Duration::from_secs(2);

/// The size of the sync set that is about to be proposed.
#[derive(Clone, Copy, Debug)]
pub(super) struct SetSize {
    pub members: usize,
    /// Members that answer and replicate from the master.
    pub healthy: usize,
    pub quorum: usize,
}

#[derive(Debug, Default)]
pub(super) struct DurabilityTracker {
    /// Since when fewer members than the quorum have been healthy under the master of this epoch.
    short_since: Option<(Epoch, Instant)>,
}

impl DurabilityTracker {
    /// Returns the mode of the next sync set, and whether it is degraded.
    pub(super) fn tick(&mut self, view: &GroupView, out: &mut Output, size: SetSize) -> (Durability, bool) {
        let (group, settings) = (view.group, &view.group.settings);
        if settings.durability.is_async() {
            self.short_since = None;
            report_refusal(view, out, None);
            return (Durability::Async, false);
        }
        let current = group.sync_set();
        let is_short = size.members < size.quorum;
        let waited = self.has_waited(view, out, size);
        // A new group may not have found its replicas yet.
        let may_recover = current.durability.is_async() || joining_replicas(view).next().is_some();
        let stays_short = is_short && (current.degraded || waited || !may_recover);
        let degraded = stays_short && !settings.when_degraded.is_refuse();

        let master_limit = view.master_info().and_then(|info| info.durability_limit());
        let supported =
            if settings.safe() { DurabilityLimit::strongest_mode(master_limit) } else { Durability::Async };
        let kept = group.required_durability().min(supported);
        // The lease already holds writes back, and a short synchronous set would count as degraded.
        let awaits_first_members = kept.is_async() && is_short && !stays_short;
        let mode = if awaits_first_members {
            kept
        } else {
            kept.max(view.supported_durability(settings.durability))
        };
        let refusal = unsupported_reason(group, view.registry, settings, view.now).map(|reason| {
            if kept == settings.durability {
                format!("a replica is not counted or promoted in durability {kept}: {reason}")
            } else {
                Message::DurabilityNotInForce { mode: &settings.durability.to_string(), reason: &reason }
                    .to_string()
            }
        });
        report_refusal(view, out, refusal);
        if stays_short && !degraded && group.is_degraded() && group.degraded_since_ms.is_none() {
            out.propose_event(view, &group.master, EventKind::Degraded, "");
        }
        (mode, degraded && !mode.is_async())
    }

    /// Whether too few members have been healthy for down-after.
    fn has_waited(&mut self, view: &GroupView, out: &mut Output, size: SetSize) -> bool {
        self.short_since.take_if(|(epoch, _)| size.healthy >= size.quorum || *epoch != view.group.epoch);
        if size.healthy >= size.quorum {
            return false;
        }
        let (_, since) = *self.short_since.get_or_insert((view.group.epoch, view.now));
        let settings = &view.group.settings;
        let is_brief = view.group.sync_set().durability.is_async() && !settings.when_degraded.is_refuse();
        let until = since
            + if is_brief { settings.down_after().min(FIRST_REPLICA_WAIT) } else { settings.down_after() };
        if view.now < until {
            out.check_again_at(until);
        }
        view.now >= until
    }
}

/// Commits a stronger mode that the file asks for or that the servers use. Returns whether the other rules must wait
/// for that.
pub(crate) fn adopt_stronger_mode(view: &GroupView, out: &mut Output) -> bool {
    if view.group.failover.is_some() {
        return false;
    }
    if let Some(wanted) = view.uncommitted_durability() {
        out.propose(Decision::Set { group: view.group.name.clone(), options: wanted.options() });
        // A known master needs its lease meanwhile, which carries the mode already.
        return view.group.run_id.is_none();
    }
    resume_reported_mode(view, out)
}

/// Starts a group that is new to this ledger in the configured mode if its servers already use it, as after the
/// sentinels lost their state. A replica that lacks the mode would otherwise lower it.
fn resume_reported_mode(view: &GroupView, out: &mut Output) -> bool {
    let group = view.group;
    if group.run_id.is_some() || group.failover.is_some() || !group.settings.safe() {
        return false;
    }
    let servers = group.instances().filter_map(|address| view.info(address)?.bundled.as_ref());
    let reported = servers.filter(|server| server.group == group.name).map(|server| server.durability).max();
    let (durability, set) = (reported.unwrap_or_default().min(group.settings.durability), group.sync_set());
    if durability <= set.durability || !set.members.is_empty() {
        return false;
    }
    let version = set.version + 1;
    out.propose(Decision::SyncSet {
        group: group.name.clone(),
        epoch: group.epoch,
        version,
        quorum: set.quorum,
        members: BTreeMap::new(),
        durability,
        degraded: false,
    });
    // The earlier set has no members and was never sent to a master.
    out.propose(Decision::SyncSetSettled { group: group.name.clone(), version });
    true
}

/// Whether its site, the group's mode or `ignore-replicas` keeps this replica out of the sync set.
pub(super) fn is_excluded(view: &GroupView, replica: &Address) -> bool {
    let mode = view.group.required_durability();
    view.group.ignores(replica)
        || view.group.is_standby(replica)
        || view.info(replica).is_some_and(|info| info.lacks_durability(mode).is_some())
}

/// The live replicas outside the sync set that can be expected to catch up.
pub(super) fn joining_replicas<'a>(view: &'a GroupView<'a>) -> impl Iterator<Item = &'a Address> {
    let members = &view.group.sync_set().members;
    view.group.replicas.iter().filter(move |&address| {
        let Some(replica) = view.registry.get(address) else { return false };
        let run_id = replica.current_info().and_then(|info| info.run_id.as_ref());
        let is_member =
            members.get(address).is_some_and(|member| run_id.is_none_or(|run_id| run_id == member));
        !is_member
            && !sdown::suspect(replica, view.group, view.now)
            && view.standing(address).may_be_counted()
            && !is_excluded(view, address)
    })
}

/// The error reply if an operator may not change the group's settings to `new`.
pub(crate) fn change_refusal(
    group: &Group,
    registry: &Registry,
    new: &Settings,
    now: Instant,
) -> Option<String> {
    let (old, set) = (&group.settings, group.sync_set());
    if new.durability.is_async() {
        return None;
    }
    let refuse = |reason: &str| {
        Some(format!("ERR '{}' cannot have durability {}: {reason}", group.name, new.durability))
    };
    if !new.safe() && (new.mode, new.durability) != (old.mode, old.durability) {
        return refuse(AVAILABLE_MODE);
    }
    let is_raised = new.durability > old.durability;
    if is_raised && let Some(reason) = unsupported_reason(group, registry, new, now) {
        return refuse(&reason);
    }
    let quorum = match new.policy.sync_quorum {
        Some(quorum) => quorum,
        None if old.policy.sync_quorum.is_none() => set.quorum,
        None => quorum_for(set.members.len()),
    };
    let changed = Group { settings: new.clone(), ..group.clone() };
    if !set.members.is_empty() && changed.local_replicas().next().is_none() && new.when_degraded.is_refuse() {
        return refuse(
            "every replica would be in the standby site, so all writes would stop; standby-zone names the distant zone, also after a switch of sites",
        );
    }
    let is_changed = is_raised
        || (new.when_degraded, new.policy.sync_quorum) != (old.when_degraded, old.policy.sync_quorum);
    let writes_have_stopped = group.is_degraded() && !set.degraded;
    if is_changed && new.when_degraded.is_refuse() && set.members.len() < quorum && !writes_have_stopped {
        return refuse(&too_few_replicas(set.members.len(), quorum));
    }
    None
}

/// Why the group cannot have the durability of `settings`, whatever the size of its sync set.
pub(crate) fn unsupported_reason(
    group: &Group,
    registry: &Registry,
    settings: &Settings,
    now: Instant,
) -> Option<String> {
    if !settings.safe() && !settings.durability.is_async() {
        return Some(AVAILABLE_MODE.to_owned());
    }
    let (address, limit) =
        limits(group, registry, now).find(|(_, limit)| limit.prevents(settings.durability))?;
    Some(format!("{address} {}; {}", limit.description(), limit.remedy()))
}

fn too_few_replicas(members: usize, quorum: usize) -> String {
    format!(
        "{members} of {quorum} required replicas are in sync, so all writes would stop; add a replica, or set \
         when-degraded continue"
    )
}

fn report_refusal(view: &GroupView, out: &mut Output, reason: Option<String>) {
    if reason != view.group.durability_refusal {
        let kind =
            if reason.is_some() { EventKind::DurabilityRefused } else { EventKind::DurabilityRefusedEnd };
        out.propose_event(view, &view.group.master, kind, reason.unwrap_or_default());
    }
}
