//! Maintains the sync set: the replicas that count for WAIT and for promotion. A replica is admitted once it
//! has caught up. It leaves after being unavailable for down-after, or sooner if it certainly will not count
//! again. An older version of the set stops counting only when enough members of the new one hold all writes
//! acknowledged under it (see `Group::promotion_rule`).
//!
//! The sync quorum follows the number of live replicas, because a stale address would otherwise keep `WAIT` from
//! confirming anything. A stock master answers `WAIT 1` after one replica, so its quorum is 1 if clients call `WAIT`.

use super::acknowledgements::Acknowledgements;
use super::durability::{DurabilityTracker, SetSize, is_excluded, joining_replicas};
use super::expiry::has_moved;
use super::lease::LeaseTracker;
use super::master_sample::MasterSample;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Durability, Epoch, Offset, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::quorum_for;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Number of sync set versions in force at which no new one is proposed, unless `is_stuck` is true.
const OPEN_MAX: usize = 4;
/// After a member refuses a connection, the master's `INFO` is polled every `CONFIRM_PACE` for `CONFIRM_FOR`,
/// to confirm that the member has also disconnected from the master.
const CONFIRM_PACE: Duration = Duration::from_millis(50);
const CONFIRM_FOR: Duration = Duration::from_secs(1);
/// A group confirms no writes without members and allows no failover until they have settled. The servers
/// concerned are therefore polled every `FAST_POLL_PACE`, for `FAST_POLL_FOR` after each new sync set.
const FAST_POLL_PACE: Duration = Duration::from_millis(2);
const FAST_POLL_FOR: Duration = Duration::from_millis(500);

/// This leader's progress in settling the newest sync set version.
#[derive(Clone, Copy, Debug, Default)]
struct Settling {
    version: u64,
    epoch: Epoch,
    since: Option<Instant>,
    /// When the master adopted it.
    adopted_at: Option<Instant>,
    /// The master's first offset read after `adopted_at`. The members must reach it.
    offset: Option<Offset>,
    /// A next version that needs settling was proposed, and may still be committed.
    unsettled_proposal: bool,
}

/// Proposes new versions of the sync set and settles them.
#[derive(Debug, Default)]
pub(crate) struct SyncSetTracker {
    settling: Settling,
    /// When each unhealthy member became unhealthy.
    unhealthy_since: BTreeMap<Address, Instant>,
    durability: DurabilityTracker,
    acknowledgements: Acknowledgements,
}

impl SyncSetTracker {
    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        lease: &LeaseTracker,
        master_sample: &MasterSample,
        is_wait_unused: Option<bool>,
    ) {
        if view.group.confirm || !view.master_matches_ledger() {
            return;
        }
        self.note_adoption(view, lease);
        self.acknowledgements.observe(view, out);
        self.settle(view, out);
        self.record_fsync(view, out);
        self.poll_awaited_servers(view, out);
        if view.group.sets.len() >= OPEN_MAX && !self.is_stuck(view, out) {
            return;
        }
        let mut members = self.wanted_members(view, out, master_sample);
        drop_absent_members(view, out, &mut members);
        let set = view.group.sync_set();
        // The first members are admitted only with all earlier writes, so that they can be promoted at once.
        let are_first = set.members.is_empty() && Safeguard::SettledMembers.is_enabled();
        if are_first {
            members.retain(|address, _| self.holds_earlier_writes(view, address));
        }
        let quorum = wanted_quorum(view, &self.acknowledgements, members.len(), is_wait_unused);
        let healthy = members.keys().filter(|member| !self.unhealthy_since.contains_key(member)).count();
        let (durability, degraded) =
            self.durability.tick(view, out, SetSize { members: members.len(), healthy, quorum });
        if members != set.members
            || (quorum, durability, degraded) != (set.quorum, set.durability, set.degraded)
            || have_former_sets_expired(view, out)
        {
            // Until the master adopts the new version, it confirms nothing under the empty one.
            let is_settled =
                are_first && !members.is_empty() && !set.degraded && durability == set.durability;
            self.settling.unsettled_proposal |= !is_settled;
            out.propose(Decision::SyncSet {
                group: view.group.name.clone(),
                epoch: view.group.epoch,
                version: set.version + 1,
                quorum,
                members,
                durability,
                degraded,
            });
            if !self.settling.unsettled_proposal {
                out.propose(Decision::SyncSetSettled {
                    group: view.group.name.clone(),
                    version: set.version + 1,
                });
            }
        }
    }

    fn poll_awaited_servers(&self, view: &GroupView, out: &mut Output) {
        let set = view.group.sync_set();
        let is_overloaded = !view.registry.overload().backoff(view.now).is_zero();
        if is_overloaded || self.settling.since.is_none_or(|since| view.now.since(since) > FAST_POLL_FOR) {
            return;
        }
        let mut awaited: Vec<&Address> = Vec::new();
        if set.members.len() < set.quorum {
            awaited.extend(joining_replicas(view));
        }
        if awaits_fsync(view) {
            let servers = std::iter::once(&view.group.master).chain(set.members.keys());
            awaited.extend(servers.filter(|server| self.has_fsynced(view, server) == Some(false)));
        }
        if (view.group.has_set_to_settle() || set.members.is_empty()) && self.settling.adopted_at.is_some() {
            match self.settling.offset {
                None => awaited.push(&view.group.master),
                Some(_) => awaited.extend(set.members.keys()),
            }
        }
        for address in awaited {
            if view.info(address).is_some_and(|info| view.now.since(info.asked_at) >= FAST_POLL_PACE) {
                out.ensure_info_requested(view, address);
            }
            out.check_again_at(view.now + FAST_POLL_PACE);
        }
    }

    /// Whether the newest version has been unsettled for down-after. Its members then left before it could
    /// settle, so a new version with the current replicas is needed.
    fn is_stuck(&self, view: &GroupView, out: &mut Output) -> bool {
        let Some(since) = self.settling.since else { return false };
        let until = since + view.group.settings.down_after();
        out.check_again_at(until.max(view.now + Duration::from_millis(100)));
        view.now >= until
    }

    fn wanted_members(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        master_sample: &MasterSample,
    ) -> BTreeMap<Address, RunId> {
        let current = &view.group.sync_set().members;
        let down_after = view.group.settings.down_after();
        let fails =
            |replica: &Instance| replica.current_info().is_some_and(|info| info.apply_error().is_some());
        // If every member fails to apply a replicated command, all are kept for down-after. They acknowledge
        // nothing meanwhile, and an empty set would block a failover right after their full sync.
        let all_fail = current.keys().all(|member| view.registry.get(member).is_some_and(fails));
        let mut wanted = BTreeMap::new();
        for address in &view.group.replicas {
            let Some(replica) = view.registry.get(address) else { continue };
            let cannot_apply = fails(replica);
            let leaves =
                (cannot_apply && !(all_fail && current.contains_key(address))) || is_excluded(view, address);
            if !view.standing(address).is_distinct_member() || leaves {
                continue;
            }
            let member = current.get(address);
            let info = replica.current_info();
            let run_id = info.and_then(|info| info.run_id.clone());
            let following = info.is_some_and(|info| {
                info.link_up
                    && !cannot_apply
                    && !self.acknowledgements.are_missing(view, address)
                    && !info.syncing
                    && !info.loading
                    && info.follows(&view.group.master)
                    && info.history == view.group.history
                    && info.bundled.as_ref().is_none_or(|b| b.synced && b.epoch >= view.group.epoch)
            });
            match member {
                Some(member) => {
                    if run_id.as_ref().is_some_and(|run_id| run_id != member) {
                        // The replica restarted, so it may have lost writes that it acknowledged.
                        continue;
                    }
                    if has_moved(view, address) || (info.is_none() && answers_elsewhere(view, member)) {
                        continue;
                    }
                    let unhealthy_since = &mut self.unhealthy_since;
                    if following && !sdown::suspect(replica, view.group, view.now) {
                        unhealthy_since.remove(address);
                    } else {
                        let since = *unhealthy_since.entry(address.clone()).or_insert(view.now);
                        // Synchronous writes may be waiting for this member, so its silence counts in full.
                        let is_synchronous = !view.group.sync_set().durability.is_async();
                        if view.now.since(since) > down_after
                            || (is_synchronous && sdown::down(replica, view.group, view.now))
                        {
                            continue;
                        }
                        out.check_again_at(since + down_after + Duration::from_millis(1));
                    }
                    wanted.insert(address.clone(), member.clone());
                }
                None => {
                    self.unhealthy_since.remove(address);
                    let (Some(info), Some(run_id)) = (info, run_id) else { continue };
                    let is_healthy = following && !sdown::suspect(replica, view.group, view.now);
                    if is_healthy && master_sample.is_caught_up(view, info.asked_at, info.offset) {
                        wanted.insert(address.clone(), run_id);
                    }
                }
            }
        }
        wanted
    }

    /// Records when the master adopted the newest version, and its offset after that.
    fn note_adoption(&mut self, view: &GroupView, lease: &LeaseTracker) {
        let (version, epoch) = (view.group.sync_set().version, view.group.epoch);
        if (self.settling.version, self.settling.epoch) != (version, epoch) {
            self.settling = Settling { version, epoch, since: Some(view.now), ..Settling::default() };
        }
        // A stock master knows no sync set. `acknowledgers` covers the other replicas that it counts.
        let adopted_at = if view.group.bundled { lease.adopted_at(version) } else { Some(view.now) };
        let settling = &mut self.settling;
        settling.adopted_at = settling.adopted_at.or(adopted_at);
        settling.offset =
            settling.offset.or_else(|| Some(view.master()?.since(settling.adopted_at?)?.offset));
    }

    /// Whether this replica has every write that was confirmed under an earlier version.
    fn holds_earlier_writes(&self, view: &GroupView, address: &Address) -> bool {
        let info = self.settling.adopted_at.and_then(|at| view.registry.get(address)?.since(at));
        info.zip(self.settling.offset)
            .is_some_and(|(info, needed)| info.offset >= needed && info.history == view.group.history)
    }

    fn settle(&self, view: &GroupView, out: &mut Output) {
        let set = view.group.sync_set();
        let holding = || set.members.keys().filter(|member| self.holds_earlier_writes(view, member)).count();
        let is_settled = view.group.has_set_to_settle()
            && self.settling.offset.is_some()
            && holding() >= set.quorum.min(set.members.len());
        if is_settled || (view.bugs.sets_settle_at_once && view.group.sets.len() > 1) {
            out.propose(Decision::SyncSetSettled { group: view.group.name.clone(), version: set.version });
        }
    }

    /// Whether this server has fsynced every write from before the newest version. `None` if it does not report that.
    fn has_fsynced(&self, view: &GroupView, address: &Address) -> Option<bool> {
        let info = view.info(address)?;
        let fsynced = info.bundled.as_ref()?.fsynced_offset?;
        let is_counted = *address == view.group.master
            || view
                .group
                .sync_set()
                .members
                .get(address)
                .is_some_and(|run_id| info.run_id.as_ref() == Some(run_id));
        let is_enough = self.settling.offset.is_some_and(|needed| fsynced >= needed);
        Some(is_counted && is_enough && info.history == view.group.history)
    }

    /// Members and successors are accepted by the offset that they have applied, so that no fsync prolongs an outage.
    /// Their disks count only from this entry on.
    fn record_fsync(&self, view: &GroupView, out: &mut Output) {
        let set = view.group.sync_set();
        let has_fsynced = |address: &Address| self.has_fsynced(view, address) == Some(true);
        if awaits_fsync(view)
            && has_fsynced(&view.group.master)
            && set.members.keys().filter(|member| has_fsynced(member)).count()
                >= set.quorum.min(set.members.len())
        {
            out.propose(Decision::SyncSetOnDisk { group: view.group.name.clone(), version: set.version });
        }
    }
}

/// Whether this process answers at an IP address that the master lists, under which it would count a second time.
fn answers_elsewhere(view: &GroupView, run_id: &RunId) -> bool {
    view.group.replicas.iter().filter(|address| address.is_ip()).any(|address| {
        let is_listed = view.master_info().is_some_and(|master| master.lists(address));
        is_listed && view.info(address).is_some_and(|info| info.run_id.as_ref() == Some(run_id))
    })
}

/// Whether the master has answered after the former sets expired. Its downtime adds no unconfirmed writes.
fn have_former_sets_expired(view: &GroupView, out: &mut Output) -> bool {
    let Some(expiry_ms) = view.group.former_sets_expiry_ms() else { return false };
    out.check_again_at(view.now + view.group.settings.down_after());
    let overdue = view.wall_ms.checked_sub(expiry_ms).map(Duration::from_millis);
    view.master_info().zip(overdue).is_some_and(|(info, overdue)| view.now.since(info.asked_at) <= overdue)
}

fn awaits_fsync(view: &GroupView) -> bool {
    let set = view.group.sync_set();
    set.durability == Durability::SyncDisk && !set.on_disk && !view.bugs.fsyncs_not_recorded
}

/// The sync quorum to propose. Unless it is configured, only new members raise it. A live replica that is
/// still catching up prevents a decrease, so that the quorum does not fall and rise with every failover.
fn wanted_quorum(
    view: &GroupView,
    acknowledgements: &Acknowledgements,
    members: usize,
    is_wait_unused: Option<bool>,
) -> usize {
    let lacks_members = view.group.failover.is_none() && (1..view.group.sync_set().quorum).contains(&members);
    // A replica may answer the leader, and still be cut off from its master.
    let is_cut_off = |i: &Instance| {
        i.current_info().is_some_and(|info| !(info.link_up || info.syncing || info.loading))
            && i.streamed_at.is_none_or(|at| view.now.since(at) > view.group.settings.down_after())
    };
    let alive = |replica: &&Address| {
        let answers = |i: &Instance| i.current_info().is_some() && !sdown::suspect(i, view.group, view.now);
        view.registry.get(replica).is_some_and(|i| answers(i) && !(lacks_members && is_cut_off(i)))
            && view.standing(replica).may_be_counted()
            && !is_excluded(view, replica)
            && !acknowledgements.have_failed(view, replica)
    };
    let kept = quorum_for(view.group.replicas.iter().filter(alive).count()).min(view.group.sync_set().quorum);
    let highest = match is_wait_unused {
        Some(false) if !view.group.bundled => 1,
        None if !view.group.bundled => view.group.sync_set().quorum,
        _ => usize::MAX,
    };
    view.group.settings.policy.sync_quorum.unwrap_or(quorum_for(members).max(kept).min(highest))
}

/// Removes unresponsive members early, since every promotion would have to wait for them. A member leaves
/// before down-after if its process has ended, if another replica is admitted, or if it keeps the quorum
/// high. The last members stay, because an empty set allows no promotion either.
fn drop_absent_members(view: &GroupView, out: &mut Output, members: &mut BTreeMap<Address, RunId>) {
    let suspect =
        |at: &&Address| view.registry.get(at).is_some_and(|i| sdown::suspect(i, view.group, view.now));
    let absent: Vec<Address> = members.keys().filter(suspect).cloned().collect();
    let present = members.len() - absent.len();
    if absent.is_empty() || present == 0 {
        return;
    }
    let admits = members.keys().any(|address| !view.group.sync_set().members.contains_key(address));
    let by_default = view.group.settings.policy.sync_quorum.is_none();
    let holds_quorum_up = by_default && quorum_for(present) < quorum_for(members.len());
    for address in absent {
        if admits
            || (holds_quorum_up && has_master_outlived(view, out, &address))
            || has_ended(view, out, &address, &members[&address])
        {
            members.remove(&address);
        }
    }
}

/// Whether the master has answered since this replica became suspect. If both were lost together, a lower quorum would
/// only raise the number of replicas that the failover needs. Polls the master while that is unconfirmed.
fn has_master_outlived(view: &GroupView, out: &mut Output, address: &Address) -> bool {
    let Some(replica) = view.registry.get(address) else { return false };
    let overdue = replica.silence(view.now).saturating_sub(sdown::suspect_after(view.group));
    let since = replica.refused_since.unwrap_or(view.now.earlier_by(overdue));
    let has_answered = view.master().is_some_and(|master| master.since(since).is_some());
    if !has_answered {
        out.ensure_info_requested(view, &view.group.master);
        out.check_again_at(view.now + FAST_POLL_PACE);
    }
    has_answered
}

/// Whether the replica's process has exited: its port refuses connections, and a later `INFO` of the master
/// no longer lists it. Polls the master while that is unconfirmed.
fn has_ended(view: &GroupView, out: &mut Output, address: &Address, run_id: &RunId) -> bool {
    let Some(refused_at) = view.registry.get(address).and_then(|i| i.refused_since) else { return false };
    let Some(master) = view.master_info() else { return false };
    if master.asked_at >= refused_at && !master.lists(view.group.listed_address(address, run_id)) {
        return true;
    }
    if view.now.since(refused_at) < CONFIRM_FOR {
        let due = master.asked_at + CONFIRM_PACE;
        if due <= view.now {
            out.ensure_info_requested(view, &view.group.master);
        }
        out.check_again_at(view.now + CONFIRM_PACE);
    }
    false
}
