//! Drives one group through a restore (P19); see `docs/internals/proxy-and-archive.md#the-all-or-nothing-restore`. The phase is in the ledger and the
//! progress is in the servers' INFO, so a new leader continues at the same step.

use crate::base::model::Address;
use crate::base::model::restore::{RestoreId, RestorePhase, ServerPhase, ServerReport};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::switchover::admission::{Starter, admit};
use crate::sentinel::fleet::command::restore::bounded;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::restore::{Restore, RestoreChange, Step};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The command renews its restore every few seconds.
const RENEWAL_LIMIT: Duration = Duration::from_secs(20);
/// An obstacle that lasts this long is reported.
const STALL_LIMIT: Duration = Duration::from_secs(10);
const SWITCHOVER_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct RestoreDriver {
    /// The last renewal, and when this leader saw it.
    renewed: Option<((RestoreId, u64), Instant)>,
    /// Since when each restore that the ledger does not know has been reported.
    unknown: BTreeMap<RestoreId, Instant>,
    /// The link generation and the time of each server's last poll.
    polled: BTreeMap<Address, (u64, Instant)>,
    blocked_since: Option<Instant>,
    next_switchover: Instant,
}

enum Progress {
    Switched,
    /// A server is loading or saving, which may take any time.
    Working,
    Blocked(String),
}

fn report(info: &InstanceInfo) -> Option<&ServerReport> {
    info.bundled.as_ref()?.restore.as_deref()
}

fn phase(info: &InstanceInfo, id: RestoreId) -> Option<ServerPhase> {
    report(info).filter(|report| report.id == id).map(|report| report.phase)
}

fn propose(view: &GroupView, out: &mut Output, id: RestoreId, step: Step) {
    out.propose(Decision::Restore {
        group: view.group.name.clone(),
        change: RestoreChange::Step { id, step },
    });
}

/// Why a restore that is staging cannot be committed yet.
pub(crate) fn commit_obstacle(group: &Group, registry: &Registry) -> Option<String> {
    let id = group.restore_status().filter(|status| status.phase == RestorePhase::Staging)?.id;
    if group.failing_over() {
        return Some(format!("TRYAGAIN '{}' is failing over", group.name));
    }
    let members = group.sync_set().members.keys().filter(|member| !group.down.contains(*member));
    let phase_of = |address| phase(registry.get(address)?.current_info()?, id);
    let missing = std::iter::once(&group.master)
        .chain(members)
        .find(|address| phase_of(address) != Some(ServerPhase::Staged))?;
    Some(format!("TRYAGAIN {missing} has not staged the backup"))
}

impl RestoreDriver {
    /// Must run before the failover rules, so that a server holds its clients before it is promoted.
    pub(super) fn send_orders(&mut self, view: &GroupView, out: &mut Output) {
        let group = view.group;
        let open = group
            .restore_status()
            .filter(|it| matches!(it.phase, RestorePhase::Staging | RestorePhase::Switching));
        let switching = open.filter(|it| it.phase == RestorePhase::Switching).map(|it| it.id);
        let mut is_active = false;
        for address in group.instances() {
            let Some(info) = view.info(address).filter(|info| info.supervised().is_some()) else {
                continue;
            };
            let leftover = report(info).map(|it| it.id).filter(|id| open.is_none_or(|open| open.id != *id));
            if open.is_none() && leftover.is_none() {
                continue;
            }
            is_active = true;
            if !self.take_poll(view, address, info) {
                continue;
            }
            if let Some(id) = leftover.filter(|id| self.has_ended(view, *id)) {
                out.send(
                    view,
                    address,
                    Request::EndRestore { group: group.name.clone(), epoch: group.epoch, id },
                );
            }
            if let Some(id) = switching {
                out.send(
                    view,
                    address,
                    Request::Switch { group: group.name.clone(), epoch: group.epoch, id },
                );
            }
            out.ensure_info_requested(view, address);
        }
        if is_active {
            out.check_again_at(view.now + POLL_INTERVAL);
        } else {
            self.polled.clear();
            self.unknown.clear();
        }
    }

    /// A new connection may lead to a new process, so it is polled at once. Orders
    /// must not fill the link of a slow server, which also carries its lease.
    fn take_poll(&mut self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        let is_order =
            |request: &Request| matches!(request, Request::Switch { .. } | Request::EndRestore { .. });
        let is_recent = self
            .polled
            .get(address)
            .is_some_and(|(link, at)| *link == info.generation && view.now < *at + POLL_INTERVAL);
        let is_due = !is_recent && !view.registry.get(address).is_some_and(|server| server.awaits(is_order));
        if is_due {
            self.polled.insert(address.clone(), (info.generation, view.now));
        }
        is_due
    }

    /// A deposed leader does not know newer restores. So an unknown one counts as ended only once a majority has
    /// confirmed this leader after the server reported it.
    fn has_ended(&mut self, view: &GroupView, id: RestoreId) -> bool {
        view.group.restore_status().is_some_and(|known| id <= known.id) || {
            let seen_at = *self.unknown.entry(id).or_insert(view.now);
            view.authority.is_some_and(|authority| authority.confirmed_at > seen_at)
        }
    }

    pub(super) fn advance(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        let Some(restore) = view.group.restore.as_deref() else { return };
        match restore.status.phase {
            RestorePhase::Staging | RestorePhase::Writing => self.end_if_abandoned(view, out, restore),
            RestorePhase::Switching if !view.group.has_switched() => {
                return self.finish(view, out, verdict, restore);
            }
            _ => {}
        }
        self.blocked_since = None;
    }

    fn end_if_abandoned(&mut self, view: &GroupView, out: &mut Output, restore: &Restore) {
        let id = restore.status.id;
        self.renewed.take_if(|(seen, _)| *seen != (id, restore.renewals));
        let renewed_at = self.renewed.get_or_insert(((id, restore.renewals), view.now)).1;
        let holds_clients = |address: &&Address| {
            view.info(address).and_then(report).is_some_and(|it| it.id == id && it.holds_clients)
        };
        let reason = match view.group.instances().find(holds_clients) {
            Some(server) => format!("{server} restarted"),
            None if view.now.since(renewed_at) > RENEWAL_LIMIT => "the command stopped".to_owned(),
            None => return,
        };
        // An abort has no effect if the commit comes first.
        let is_staging = restore.status.phase == RestorePhase::Staging;
        propose(view, out, id, if is_staging { Step::Abort(reason) } else { Step::Fail(reason) });
    }

    fn finish(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict, restore: &Restore) {
        let id = restore.status.id;
        let stall = match progress(view, id) {
            Progress::Switched => return propose(view, out, id, Step::Switched(view.group.last_epoch)),
            Progress::Working => {
                self.blocked_since = None;
                None
            }
            Progress::Blocked(why) => {
                self.replace_unstaged_master(view, out, verdict, id);
                let is_stalled = view.now.since(*self.blocked_since.get_or_insert(view.now)) > STALL_LIMIT;
                (is_stalled || restore.status.reason.is_some()).then(|| bounded(&why))
            }
        };
        if stall != restore.status.reason {
            propose(view, out, id, Step::Stalled(stall));
        }
    }

    /// A replica that missed the upload, or a part of it, may have been promoted since. It cannot switch, and does not
    /// know whether a full sync has given it the restored data. A replica that has switched does know.
    fn replace_unstaged_master(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        verdict: Verdict,
        id: RestoreId,
    ) {
        use ServerPhase::{Failed, Receiving, Staged, Switched};
        let lacks_data =
            view.master_info().is_some_and(|info| matches!(phase(info, id), Some(Failed | Receiving)));
        if !lacks_data || view.now < self.next_switchover {
            return;
        }
        let is_fit = |info: &InstanceInfo| {
            info.link_up && info.priority != 0 && matches!(phase(info, id), Some(Staged | Switched))
        };
        let members = view.group.sync_set().members.keys();
        let mut fit = members.filter(|at| !view.in_maintenance(at) && view.info(at).is_some_and(is_fit));
        if let Some(admitted) = fit.find_map(|at| admit(view, verdict, Starter::Restore, Some(at)).ok()) {
            self.next_switchover = view.now + SWITCHOVER_INTERVAL;
            admitted.begin(view, out, 0);
        }
    }
}

fn server_progress(view: &GroupView, address: &Address, id: RestoreId) -> Progress {
    let Some(info) = view.info(address) else {
        return Progress::Blocked(format!("{address} does not answer"));
    };
    match report(info).filter(|report| report.id == id).map(|report| (report.phase, &report.error)) {
        _ if info.syncing || info.loading => Progress::Working,
        Some((_, Some(error))) => Progress::Blocked(format!("{address}: {error}")),
        Some((ServerPhase::Switched, _)) => Progress::Switched,
        Some((ServerPhase::Loading | ServerPhase::Saving, _)) => Progress::Working,
        _ => Progress::Blocked(format!("{address} has not switched")),
    }
}

/// A group has switched when neither a restart nor a failover to a replica in sync brings the old data back.
fn progress(view: &GroupView, id: RestoreId) -> Progress {
    let (group, set) = (view.group, view.group.sync_set());
    if group.failover.is_some() || !view.master_matches_ledger() {
        return Progress::Blocked(format!("'{}' has no working master", group.name));
    }
    let master = server_progress(view, &group.master, id);
    if !matches!(master, Progress::Switched) {
        return master;
    }
    let may_go_alone = set.durability.is_async() || set.degraded;
    let mut copies = 0;
    for replica in group.replicas.iter().filter(|replica| !group.down.contains(*replica)) {
        let info = view.info(replica);
        let report = info.and_then(report).filter(|report| report.id == id);
        // A replica whose disk fails has the data in memory, and must not keep the clients waiting.
        let is_unsaved = report.is_some_and(|it| it.phase == ServerPhase::Saving && it.error.is_some());
        let is_following =
            report.is_some() && info.is_some_and(|info| info.link_up && info.follows(&group.master));
        match server_progress(view, replica, id) {
            Progress::Switched => copies += usize::from(set.members.contains_key(replica)),
            _ if is_unsaved => copies += usize::from(may_go_alone && set.members.contains_key(replica)),
            pending if is_following || group.in_open_set(replica) => return pending,
            _ => {}
        }
    }
    // Members that are down could be promoted with the old data, so they must first leave the sync set.
    let needed = if may_go_alone { set.quorum.min(set.members.len()) } else { set.quorum };
    if copies < needed {
        return Progress::Blocked(format!(
            "'{}' needs the restored data on {needed} of its replicas",
            group.name
        ));
    }
    Progress::Switched
}
