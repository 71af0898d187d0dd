//! Derives a group's `Situation` from observations and the ledger. The first match wins, most severe first.
//! For display only: no decision depends on it.

use crate::base::model::Address;
use crate::base::model::remedy::Finding;
use crate::base::model::server_fault::ServerFault;
use crate::base::resp::link::Rejection;
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::failover::{refusal, unknown_master};
use crate::sentinel::ledger::Phase;
use crate::sentinel::monitor::info::{InstanceInfo, Role};
use crate::sentinel::monitor::instances::{Instance, PingError};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::misplaced;
use crate::sentinel::monitor::situation::{ReplicaProblem, Situation};
use crate::sentinel::replicas::refusals::{self, Refusals};
use crate::sentinel::rule::GroupView;

/// Ample for a partial sync and the admission to the sync set.
const REJOIN_MS: u64 = 2000;

pub(crate) fn diagnose(
    view: &GroupView,
    refusals: &Refusals,
    offsets: &OffsetHistory,
    verdict: Verdict,
    restarted: bool,
    master_since: Instant,
) -> Situation {
    if let Some(failover) = view.group.failover.as_ref().filter(|f| f.phase != Phase::Switched) {
        return Situation::FailingOver(failover.cause);
    }
    if let Some(held) = &view.group.policy.held {
        return Situation::Held(held.reason.clone());
    }
    if let Some(finding) = unknown_master::uncertain_master(view.group, view.registry) {
        return Situation::MasterUncertain(finding);
    }
    if let Some(finding) = unknown_master::configured_replica(view.group, view.registry) {
        return Situation::MasterIsReplica(finding);
    }
    let info = view.master_info();
    let owner = info.and_then(|info| info.bundled.as_ref()).map(|bundled| &bundled.group);
    if let Some(other) = owner.filter(|owner| !owner.is_empty() && **owner != view.group.name) {
        return Situation::MasterOfOtherGroup(other.clone());
    }
    if let Some(situation) = connection_problem(view) {
        return situation;
    }
    if let Some(reason) = &view.group.refused {
        let serves = restarted && !view.group.bundled && info.is_some_and(InstanceInfo::is_master);
        let reason = refusal::current(view, refusals, offsets, reason);
        return if serves { Situation::MasterUnconfirmed(reason) } else { Situation::Refused(reason) };
    }
    let Some(master) = view.master() else { return Situation::Unknown };
    if let Some(reason) = master.ownership.foreign().filter(|_| master.up()) {
        return Situation::MasterForeign(reason.to_owned());
    }
    match verdict {
        Verdict::Unreachable => return Situation::MasterUnreachable,
        Verdict::Down { .. } => return Situation::MasterDown,
        Verdict::Crashed { .. } => return Situation::MasterCrashed,
        Verdict::Well | Verdict::Suspect => {}
    }
    match master.complaint {
        Some(PingError::Loading) => return Situation::MasterLoading,
        Some(PingError::Busy) => return Situation::MasterBusy,
        Some(PingError::CannotPersist) => return Situation::MasterCannotPersist,
        Some(PingError::AuthRefused) => return Situation::MasterRefusesUs,
        Some(PingError::Tls(fault)) => return Situation::MasterTls(fault),
        Some(PingError::Rejected(why)) => return Situation::MasterRejects(why),
        Some(PingError::Other | PingError::NotMaster) | None => {}
    }
    if master.refuses_login() {
        return Situation::MasterRefusesUs;
    }
    // A master at maxclients that the link still reaches has the problem `max-clients`.
    if master.rejection == Some(Rejection::ProtectedMode) {
        return Situation::MasterRejects(Rejection::ProtectedMode);
    }
    if refusals::findings(view.group, true).next().is_some() {
        return Situation::CommandRefused;
    }
    if view.group.confirm {
        return Situation::Confirming;
    }
    if restarted {
        let empty = info.is_some_and(|info| !info.loading && info.is_empty());
        return if empty { Situation::MasterRestartedEmpty } else { Situation::MasterRestarted };
    }
    // A follower can learn of a switch before it has read the INFO of the promoted server.
    if let Some(info) = info.filter(|info| info.role == Role::Replica && info.asked_at >= master_since) {
        let owner = info.master.as_ref().map_or_else(|| "nobody".to_owned(), |other| other.to_string());
        let master = &view.group.master;
        let evidence = format!("{master} should be the master and is a replica of {owner}");
        return Situation::MasterIsReplica(Finding::new(evidence).about([master]));
    }
    if verdict == Verdict::Suspect {
        return Situation::MasterSuspect;
    }
    if view.group.lease_lost {
        return Situation::LeaseLost;
    }
    if info.is_none() {
        return Situation::Unknown;
    }
    let (quorum, sentinels) = (view.group.settings.quorum, view.voter_count);
    if quorum > sentinels {
        return Situation::QuorumTooLarge { quorum, sentinels };
    }
    if view.group.other_sentinels {
        return Situation::OtherSentinels(view.group.master.clone());
    }
    if view.group.retired.running().any(|(_, state)| state.accepts_writes()) {
        return Situation::RetiredMaster;
    }
    // This situation advises discarding the data.
    let is_unknown = |address: &&Address| misplaced::describe(view.group, view.registry, address).is_none();
    let foreign: Vec<Address> = view.group.foreign.iter().filter(is_unknown).cloned().collect();
    if !foreign.is_empty() {
        return Situation::ForeignData(foreign);
    }
    if view.group.replicas.is_empty() {
        return Situation::NoReplicas;
    }
    let in_sync = view.group.sync_set().members.len();
    let unavailable = unavailable_replicas(view);
    let awaits_first_member = in_sync == 0 && unavailable.iter().any(|it| is_rejoining(view, it));
    match view.group.settings.policy.sync_quorum {
        _ if (in_sync == 0 || view.group.lacks_settled_members()) && !awaits_first_member => {
            Situation::NoneInSync
        }
        Some(wanted) if wanted > in_sync => Situation::SyncQuorumShort { wanted, in_sync },
        _ if unavailable.is_empty() => Situation::Ok,
        _ => Situation::ReplicaAway(unavailable),
    }
}

/// Whether a healthy replica is about to join the sync set of a new master. That set often begins empty, and the
/// advice to start or add a replica would be wrong.
fn is_rejoining(view: &GroupView, (address, problem): &(Address, ReplicaProblem)) -> bool {
    view.group.last_switch_ms.is_some_and(|ms| view.wall_ms.abs_diff(ms) < REJOIN_MS)
        && matches!(problem, ReplicaProblem::Stream | ReplicaProblem::Sync)
        && view.info(address).is_none_or(|info| !info.syncing)
        && !view.group.is_standby(address)
}

/// While no server of the group answers, a refused failover is only a consequence of these.
fn connection_problem(view: &GroupView) -> Option<Situation> {
    let master = view.master().filter(|master| !master.up())?;
    if view.group.replicas.iter().any(|replica| view.info(replica).is_some()) {
        None
    } else if master.fault() == Some(ServerFault::ClosesConnections) {
        Some(Situation::MasterClosesConnections)
    } else {
        (view.group.run_id.is_none() && master.answered_at.is_none()).then_some(Situation::Unknown)
    }
}

/// Replicas that cannot currently back up the master, except those in maintenance or replaced.
fn unavailable_replicas(view: &GroupView) -> Vec<(Address, ReplicaProblem)> {
    let members = &view.group.sync_set().members;
    let problem = |address: &Address| {
        let answers = |i: &&Instance| i.up() && !sdown::suspect(i, view.group, view.now);
        let known = view.registry.get(address);
        if let Some(problem) = known.and_then(|replica| ReplicaProblem::from_ping_error(replica.complaint?)) {
            return Some(problem);
        }
        if known.is_some_and(Instance::refuses_login) {
            return Some(ReplicaProblem::RefusesUs);
        }
        if let Some(rejection) = known.and_then(|replica| replica.rejection) {
            return Some(ReplicaProblem::Rejects(rejection));
        }
        let Some(replica) = known.filter(answers) else { return Some(ReplicaProblem::Answer) };
        match replica.current_info() {
            Some(info) if info.apply_error().is_some() => Some(ReplicaProblem::Apply),
            Some(info) if info.loading => Some(ReplicaProblem::Loads),
            Some(info) if info.syncing => Some(ReplicaProblem::Sync),
            Some(info) if info.cannot_persist => Some(ReplicaProblem::Disk),
            Some(info) if !info.link_up || !info.follows(&view.group.master) => Some(ReplicaProblem::Stream),
            Some(info)
                if view.master_info().is_some_and(|master| master.has_silent_link_to(address, info)) =>
            {
                Some(ReplicaProblem::Stream)
            }
            _ => (!members.contains_key(address) && !view.group.is_standby(address))
                .then_some(ReplicaProblem::Sync),
        }
    };
    let watched = view.group.replicas.iter().filter(|address| {
        let is_alias = view.registry.get(address).is_some_and(|known| known.ownership.is_alias());
        !view.in_maintenance(address) && !is_alias && !view.group.is_replaced(address)
    });
    watched.filter_map(|address| Some((address.clone(), problem(address)?))).collect()
}
