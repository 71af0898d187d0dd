//! Commits server identity to the log: the master's run id and replication ID, and epochs issued by an
//! earlier or rival fleet.

use super::adopt::awaits_first_replies;
use crate::base::model::policy::Guard;
use crate::base::model::{Address, EPOCH_MAX, Epoch};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::unknown_master::ReportedEpochs;
use crate::sentinel::ledger::Ancestor;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::servers::{group_id, records};
use crate::sentinel::replicas::discovery::{commit_records, undiscovered};
use crate::sentinel::rule::hold::Hold;
use crate::sentinel::rule::{GroupView, Output};

/// If the servers' epoch overtakes ours again within this time, another fleet is raising it.
const RIVAL_WITHIN: Duration = Duration::from_secs(20);
/// How long the group is left to the rival fleet.
const YIELD_TO_RIVAL_FOR: Duration = Duration::from_secs(60);
/// A sentinel that was heard within this time has not been stopped for a recovery.
const HEARD_WITHIN: Duration = Duration::from_secs(2);

/// The last time this leader raised its epoch above a server's.
#[derive(Clone, Copy, Debug)]
struct EpochRaise {
    above: Epoch,
    at: Instant,
    /// Until when the group is left to a rival fleet.
    yield_until: Option<Instant>,
}

/// Keeps the ledger's epoch ahead of the servers' epochs.
#[derive(Debug, Default)]
pub(crate) struct EpochRaiser {
    last_raise: Option<EpochRaise>,
}

impl EpochRaiser {
    /// Raises the group's epoch above any that its servers report, such as those from an earlier fleet. An
    /// implausibly high epoch is ignored, because adopting it would leave no epochs for the other groups.
    ///
    /// If the group already has a committed master, a higher epoch comes either from decisions of this fleet
    /// that a restored disk has lost, or from a rival fleet. Two fleets would outbid each other forever, so a
    /// fleet that is overtaken again soon yields.
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) -> bool {
        let reported =
            view.group.instances().filter_map(|a| view.registry.get(a)?.current_info()?.bundled.as_ref());
        let reachable = reported.map(|bundled| bundled.epoch).filter(|epoch| *epoch <= EPOCH_MAX / 2);
        let Some(above) = reachable.max() else { return false };
        if (above <= view.group.last_epoch && !shares_epoch(view)) || view.group.failover.is_some() {
            return false;
        }
        let known = view.group.run_id.is_some();
        if known && let Some(reason) = later_recovery(view, above) {
            out.set_hold(Hold { guard: Guard::RivalFleet, reason: reason.to_owned(), until_ms: None });
            return true;
        }
        if known && self.yields_to_rival(view, out, above) {
            return true;
        }
        let displaced = known && !master_has_latest_epoch(view);
        out.propose(Decision::EpochFloor { group: view.group.name.clone(), above, displaced });
        true
    }

    fn yields_to_rival(&mut self, view: &GroupView, out: &mut Output, above: Epoch) -> bool {
        let now = view.now;
        let fresh = EpochRaise { above, at: now, yield_until: None };
        let last_raise = self.last_raise.get_or_insert(fresh);
        if last_raise.yield_until.is_some_and(|until| now >= until) {
            *last_raise = fresh;
        }
        if last_raise.yield_until.is_none() && above > last_raise.above {
            if now.since(last_raise.at) < RIVAL_WITHIN {
                last_raise.yield_until = Some(now + YIELD_TO_RIVAL_FOR);
            } else {
                *last_raise = fresh;
            }
        }
        let yields = last_raise.yield_until.is_some();
        if yields {
            let reason = format!(
                "another fleet of sentinels supervises this group too and has raised its epoch above this \
                 fleet's: this fleet no longer manages the group; run vedette group remove {} in one of the two fleets",
                view.group.name
            );
            out.set_hold(Hold { guard: Guard::RivalFleet, reason, until_ms: None });
        }
        yields
    }
}

/// Whether the master has the group's epoch from another log. Epochs are log indexes, so reinstalled sentinels often
/// repeat one. Within an epoch a master keeps the sync set with the highest version, and would ignore this ledger's.
fn shares_epoch(view: &GroupView) -> bool {
    let group = view.group;
    view.master_info().and_then(InstanceInfo::supervised).is_some_and(|master| {
        master.role == BundledRole::Master
            && master.epoch == group.epoch
            && (group.run_id.is_none() || master.set_version > group.sync_set().version)
    })
}

/// The reason for a hold, if `epoch` may be that of a fleet that was recovered from one of our sentinels. Its servers
/// can answer before its sentinels do, and a higher epoch would undo its failovers.
fn later_recovery(view: &GroupView, epoch: Epoch) -> Option<&'static str> {
    if !view.ledger.is_from_later_recovery(epoch) {
        return None;
    }
    if view.ledger.has_standby_zone() {
        return Some(
            "the other site has taken over: restore the network to its sentinels; if they are lost for good, run \
             vedette recover here",
        );
    }
    // If every sentinel answers, the server got its epoch in another installation.
    let mut peers = view.ledger.membership.members.keys().filter_map(|id| view.peers.get(id));
    peers.any(|peer| peer.heard_at.is_none_or(|at| view.now.since(at) > HEARD_WITHIN)).then_some(
        "a server has an epoch from vedette recover, which may have run on a sentinel that does not answer: restore \
         the network to that sentinel; if it is lost for good, run vedette peer remove with its id",
    )
}

/// Holds the group while its servers obey another fleet. An open failover runs until it ends or times out,
/// because the group cannot be removed before that.
pub(crate) fn yield_to_other_fleet(view: &GroupView, out: &mut Output) -> bool {
    let conflict = view.master().and_then(|master| master.ownership.fleet_conflict());
    let Some(reason) = conflict.filter(|_| !view.group.failing_over()) else { return false };
    out.set_hold(Hold { guard: Guard::RivalFleet, reason: reason.to_owned(), until_ms: None });
    true
}

/// Whether the committed master reports the master role and no other server does so in a later epoch.
fn master_has_latest_epoch(view: &GroupView) -> bool {
    let epoch_as_master = |address: &Address| {
        let bundled = view.registry.get(address)?.current_info()?.bundled.as_ref()?;
        (bundled.role == BundledRole::Master).then_some(bundled.epoch)
    };
    let own = epoch_as_master(&view.group.master);
    own.is_some() && view.group.replicas.iter().filter_map(epoch_as_master).all(|other| Some(other) <= own)
}

/// Commits the group's id and any changed server records.
pub(crate) fn update_server_records(view: &GroupView, out: &mut Output, wait_unused: Option<bool>) {
    let master = view.master_info().filter(|_| view.master_matches_ledger());
    let changed = records::changed(view.group, view.registry, master, wait_unused, view.ledger, view.now);
    let all_known = master.is_some_and(|master| {
        master.bundled.is_some() || undiscovered(view, master.replicas.iter()).is_empty()
    });
    if view.group.id.is_none()
        && all_known
        && let Some(id) = group_id::choose(view.group, view.registry, view.now)
    {
        out.propose(Decision::GroupId { group: view.group.name.clone(), id });
    }
    commit_records(view, out, changed);
}

/// Commits the master's run id and replication ID: initially, after it confirms a new epoch, and when its
/// replication ID changes without a restart.
pub(crate) fn record_master_identity(view: &GroupView, out: &mut Output) {
    let Some(info) = view.master_info() else { return };
    let (Some(run_id), Some(history)) = (&info.run_id, &info.history) else { return };
    if !info.is_master() || info.awaiting() || info.loading {
        return;
    }
    let bundled = info.bundled.is_some();
    let epoch_shown = info.bundled.as_ref().is_none_or(|b| b.epoch == view.group.epoch);
    let first = view.group.run_id.is_none();
    let same_process = view.group.run_id.as_ref() == Some(run_id);
    let changed = view.group.history.as_ref() != Some(history) || view.group.bundled != bundled;
    let confirmed = view.group.confirm && epoch_shown && same_process;
    // A master without the latest epoch has lost its directory or was replaced, so `recover_master` compares the copies.
    if first && (awaits_first_replies(view) || ReportedEpochs::new(view.group, view.registry).has_no_master())
    {
        return;
    }
    if first || confirmed || (same_process && changed && !view.group.confirm) {
        // At the first commit, the ancestor is the master's previous replication ID, which identifies a
        // returning master from before this fleet. Later, the ancestor is the committed ID, because a server
        // that still has it holds the writes acknowledged under it. This master may have started several IDs
        // since, but it was confirmed, so no server had more data under the committed one.
        let committed = view.group.history.clone();
        let before = info.history2.clone();
        let before = before.map(|before| committed.filter(|_| !first).unwrap_or(before));
        let previous = info.history2.as_ref().filter(|_| bundled && !first);
        let up_to = previous.and_then(|id| view.group.share(id, info.offset2)).unwrap_or(info.offset2);
        out.propose(Decision::Identity {
            group: view.group.name.clone(),
            epoch: view.group.epoch,
            run_id: run_id.clone(),
            history: history.clone(),
            bundled,
            before: before.map(|history| Ancestor::new(history, up_to)),
        });
    }
}
