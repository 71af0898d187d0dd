//! Makes a stock master start as a replica of a closed port. If it restarts empty or from an old snapshot, it then
//! takes no write and serves no sync until its data has been compared.
//!
//! `CONFIG REWRITE` writes the server's present role, so the file is written while the server is frozen: just before
//! its promotion, or for a moment while it is master (`serving_master`). Any other rewrite undoes that.

mod serving_master;

use super::persist_role::persist_role;
use crate::base::model::info::Info;
use crate::base::model::upgrade::START_ROLE_LEVEL;
use crate::base::model::{Address, Epoch, RunId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Group, StartRole};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use serving_master::{Progress, ServingMasterWrite};
use std::collections::BTreeMap;

/// How often the master is asked whether someone else has rewritten its file.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Each try pauses writes, and a denied command adds to the server's ACL LOG.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// What this leader has learned of one process. It is newer than the ledger.
#[derive(Debug)]
struct Learned {
    run_id: RunId,
    /// `None`: the file has the master role again.
    role: Option<StartRole>,
    is_rewrite_accepted: bool,
}

#[derive(Debug, Default)]
pub(crate) struct StartRoles {
    learned: BTreeMap<Address, Learned>,
    /// The last server whose file was written for its promotion, and the epoch of that promotion.
    promoted: Option<(Address, Epoch)>,
    write: Option<ServingMasterWrite>,
    next_check: Option<Instant>,
    was_managed: bool,
    /// The consecutive failures with one process.
    failures: Option<(RunId, u32)>,
}

fn is_managed(view: &GroupView, info: &InstanceInfo) -> bool {
    info.bundled.is_none()
        && info.has_config_file.is_some()
        && view.group.settings.manage_min_replicas
        && view.ledger.feature_level() >= START_ROLE_LEVEL
}

/// Rewrites the file of a server that is frozen when these requests arrive.
fn write_frozen(view: &GroupView, out: &mut Output, address: &Address, info: &InstanceInfo) -> bool {
    persist_role(view, out, address)
        && out.send(view, address, Request::ReadWrittenRole { by_section: info.sections().is_some() })
}

/// Promotions.
impl StartRoles {
    /// Call it before `SLAVEOF NO ONE`. `may_freeze`: the server is certainly still a replica. A master that is frozen
    /// would get a second new replication ID, and so lose the one that it shares with its replicas.
    pub(crate) fn write_before_promotion(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        may_freeze: bool,
    ) {
        let Some(info) = view.info(address).filter(|info| is_managed(view, info)) else { return };
        if self.was_written_for_promotion(view, address) {
            return;
        }
        let is_frozen = info.is_frozen() || (may_freeze && out.send(view, address, Request::Freeze));
        if is_frozen && write_frozen(view, out, address, info) {
            self.promoted = Some((address.clone(), view.group.last_epoch));
        }
    }

    fn was_written_for_promotion(&self, view: &GroupView, address: &Address) -> bool {
        self.promoted.as_ref().is_some_and(|(at, epoch)| at == address && *epoch == view.group.last_epoch)
    }

    /// Removes the previous master from the file of a new one. Returns whether that is done.
    pub(crate) fn complete_promotion(&self, view: &GroupView, out: &mut Output, address: &Address) -> bool {
        self.was_written_for_promotion(view, address) || persist_role(view, out, address)
    }
}

/// The committed master.
impl StartRoles {
    /// Whether `min-replicas-to-write` may be lowered for the moment.
    pub(crate) fn is_writing(&self) -> bool {
        self.write.is_some()
    }

    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) {
        self.learned.retain(|address, _| view.group.knows(address));
        self.advance_write(view, out);
        let is_settled = !self.is_writing() && !view.group.failing_over() && !view.group.confirm;
        let Some(info) = view.master_info().filter(|_| is_settled && view.master_matches_ledger()) else {
            return;
        };
        let committed = view.group.master_start_role();
        let learned =
            self.learned.get(&view.group.master).filter(|it| Some(&it.run_id) == info.run_id.as_ref());
        if let Some(learned) = learned.filter(|learned| learned.role.as_ref() != committed) {
            let (group, role) = (view.group.name.clone(), learned.role.clone());
            return out.propose(Decision::StartRole { group, role });
        }
        // An operator who returns to Redis Sentinel stops this fleet a moment after changing the setting.
        let is_managed = is_managed(view, info);
        if std::mem::replace(&mut self.was_managed, is_managed) != is_managed {
            self.next_check = None;
        }
        if self.next_check.is_none_or(|at| at <= view.now) && self.check(view, out, info) {
            self.next_check = Some(view.now + CHECK_INTERVAL);
        }
    }

    /// Returns whether anything was sent.
    fn check(&mut self, view: &GroupView, out: &mut Output, info: &InstanceInfo) -> bool {
        let (group, master) = (view.group, &view.group.master);
        let written = group.master_start_role().filter(|role| role.is_replica);
        if !is_managed(view, info) {
            // The operator's own `min-replicas-to-write` is restored first.
            let is_due = written.is_some() && !group.managed.contains_key(master);
            return is_due && info.has_config_file == Some(true) && persist_role(view, out, master);
        }
        match written {
            Some(role) => role.rewrites.is_some() && out.send(view, master, Request::ReadCommandStats),
            // Without a replica there is no other copy to lose or to prefer.
            None if group.sync_set().members.is_empty() => false,
            None if !serving_master::can_write(view, info) => {
                self.note_failure(master, info);
                true
            }
            None => {
                self.write = ServingMasterWrite::begin(view, out, info);
                self.is_writing()
            }
        }
    }

    fn advance_write(&mut self, view: &GroupView, out: &mut Output) {
        let Some(write) = &mut self.write else { return };
        match write.advance(view, out) {
            Progress::Running => return,
            Progress::Interrupted => {}
            Progress::Ended => self.judge_write(view),
        }
        self.write = None;
    }

    fn judge_write(&mut self, view: &GroupView) {
        let (master, Some(info)) = (&view.group.master, view.master_info()) else { return };
        if self.learned.get(master).and_then(|it| it.role.as_ref()).is_some_and(|role| role.is_replica) {
            self.failures = None;
            return;
        }
        self.note_failure(master, info);
        let earlier = self.failures.take().filter(|(run_id, _)| Some(run_id) == info.run_id.as_ref());
        let count = earlier.map_or(0, |(_, count)| count) + 1;
        self.failures = info.run_id.clone().map(|run_id| (run_id, count));
        self.next_check = Some(view.now + RETRY_INTERVAL_MAX.min(CHECK_INTERVAL * (1 << count.min(8))));
    }

    fn note_failure(&mut self, address: &Address, info: &InstanceInfo) {
        if let Some(run_id) = info.run_id.clone() {
            let role = Some(StartRole { run_id: run_id.clone(), is_replica: false, rewrites: None });
            self.learned.insert(address.clone(), Learned { run_id, role, is_rewrite_accepted: false });
        }
    }
}

/// Replies.
impl StartRoles {
    pub(crate) fn on_reply(
        &mut self,
        now: Instant,
        group: &Group,
        (from, run_id): (&Address, &RunId),
        request: &Request,
        reply: &Reply,
    ) {
        if let Some(write) = &mut self.write {
            write.on_reply(now, from, request, reply);
        }
        let known = match self.learned.get(from).filter(|it| it.run_id == *run_id) {
            Some(learned) => learned.role.as_ref(),
            None => group.start_role.as_ref().filter(|role| role.run_id == *run_id),
        };
        let info = || Info::from_bytes(reply.as_bytes().unwrap_or_default());
        let replica = |rewrites| Some(StartRole { run_id: run_id.clone(), is_replica: true, rewrites });
        let role = match request {
            // A failure stays reported until a later try succeeds.
            Request::RewriteConfig if reply.error().is_none() => known.filter(|it| !it.is_replica).cloned(),
            Request::RewriteConfig => known.cloned(),
            Request::ReadWrittenRole { .. } => {
                let (info, is_written) =
                    (info(), self.learned.get(from).is_some_and(|it| it.is_rewrite_accepted));
                match info.get("role") {
                    Some("slave" | "replica") if is_written => {
                        replica(Some(rewrites(&info)).filter(|n| *n > 0))
                    }
                    // Without a writable file, its arguments decide. A replica is taken to have started as one.
                    Some("slave" | "replica") if *from != group.master || !has_obeyed_replicaof(&info) => {
                        known.cloned().or_else(|| replica(None))
                    }
                    _ => return,
                }
            }
            Request::ReadCommandStats if reply.error().is_none() => {
                match (known.and_then(|role| role.rewrites), rewrites(&info())) {
                    (Some(before), 0) if before > 0 => replica(Some(0)),
                    (Some(before), now) if now != before => {
                        self.next_check = None;
                        None
                    }
                    _ => return,
                }
            }
            _ => return,
        };
        let is_rewrite_accepted = *request == Request::RewriteConfig && reply.error().is_none();
        self.learned.insert(from.clone(), Learned { run_id: run_id.clone(), role, is_rewrite_accepted });
    }
}

/// The calls of `CONFIG REWRITE` since the server's start or the last `CONFIG RESETSTAT`.
fn rewrites(info: &Info<'_>) -> u64 {
    counter(info, "cmdstat_config|rewrite", "calls=")
}

/// The test of the permission fails, and so does not count.
fn has_obeyed_replicaof(info: &Info<'_>) -> bool {
    let commands = ["cmdstat_slaveof", "cmdstat_replicaof"];
    commands.iter().any(|command| counter(info, command, "calls=") > counter(info, command, "failed_calls="))
}

fn counter(info: &Info<'_>, command: &str, name: &str) -> u64 {
    let mut counters = info.get(command).unwrap_or_default().split(',');
    counters.find_map(|counter| counter.strip_prefix(name)?.parse().ok()).unwrap_or(0)
}
