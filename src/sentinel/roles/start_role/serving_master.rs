//! Writes the replica role into the file of a master that serves clients.
//!
//! The master is frozen, rewrites its file and is promoted again. It runs that pipeline before any other client's
//! command, but two effects remain. Blocked clients would get `UNBLOCKED`, on which job workers exit, so they are
//! disconnected first, while a write pause keeps others from blocking. The replicas reconnect, and
//! would need a full sync if the writes meanwhile exceeded the backlog, so the pause lasts until they are back. In case
//! one is late, `min-replicas-to-write` is off for that time.
//!
//! The pause does not hold `WAIT` and `XREAD`, and no pause holds all clients but us. The clients are therefore listed
//! once they have had time to send the command that follows their last write, and one round trip before the freeze.

use super::super::min_replicas::set_min_replicas;
use super::super::persist_role::persist_role;
use super::super::sender::send_all;
use super::write_frozen;
use crate::base::model::{Address, Epoch, Offset, RunId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::{Managed, MinReplicas};
use crate::sentinel::monitor::info::{InstanceInfo, ListedReplica};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::write_errors::can_block;
use crate::sentinel::replicas::refusals::servers_refusing;
use crate::sentinel::rule::{GroupView, Output};

/// A paused master asks for no acknowledgement, so a `WAIT` lasts until the replicas send theirs, once a second.
const STEP_LIMIT: Duration = Duration::from_millis(1500);
const STEP_ROUND_TRIPS: u32 = 10;
/// A replica reconnects at once, which takes a few round trips. Clients should not time out for one that does not.
const RECONNECT_LIMIT: Duration = Duration::from_millis(500);
/// A client whose write was answered just before the pause has sent its next command by then.
const SETTLE_TIME: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Leaves room for probes among the outstanding requests of the link.
const KILLS_AT_ONCE: usize = 32;
/// The link must accept the whole pipeline, or the master would stay frozen.
const OUTSTANDING_MAX: usize = 8;

pub(super) enum Progress {
    Running,
    /// The master has failed or changed.
    Interrupted,
    Ended,
}

#[derive(Debug)]
enum State {
    /// The list of clients is due at `until`, which the reply to the pause sets.
    Settling {
        until: Option<Instant>,
    },
    Listing,
    /// Clients are in `WAIT`, after a write that a close would make them repeat. None blocks once the replicas have
    /// acknowledged `offset`, which the first INFO after `since` gives.
    AwaitingAcks {
        since: Instant,
        offset: Option<Offset>,
    },
    /// `is_last`: they fit into the pipeline of the rewrite. Otherwise another list follows.
    Disconnecting {
        blocked: Vec<u64>,
        is_last: bool,
    },
    Refused,
    /// `count` were connected before the rewrite.
    AwaitingReplicas {
        since: Instant,
        count: usize,
        is_paused: bool,
    },
}

#[derive(Debug)]
pub(super) struct ServingMasterWrite {
    master: Address,
    run_id: RunId,
    epoch: Epoch,
    began_at: Instant,
    limit: Duration,
    /// The highest client ID in the first list. Later clients have connected during the pause.
    newest_client: Option<u64>,
    state: State,
}

/// False if no try can succeed until an operator has changed the server.
pub(super) fn can_write(view: &GroupView, info: &InstanceInfo) -> bool {
    let is_refused = |right| servers_refusing(view.group, right).any(|at| *at == view.group.master);
    let needed = ["slaveof", "config|get", "config|set", "config|rewrite"];
    info.has_config_file == Some(true) && !needed.into_iter().any(is_refused)
}

/// With this record, any leader restores `min-replicas-to-write`.
fn managed<'a>(view: &GroupView<'a>) -> Option<&'a Managed> {
    view.group.managed.get(&view.group.master).filter(|it| Some(&it.run_id) == view.group.run_id.as_ref())
}

fn is_quiet(view: &GroupView, info: &InstanceInfo) -> bool {
    let group = view.group;
    // The end of the pause would end an operator's too, and a full sync or a backup would have to start again.
    let is_paused =
        view.master().is_some_and(|it| it.write_errors.is_paused() || it.write_errors.fault().is_some());
    let is_streaming = info.replicas.iter().all(|it| info.is_acknowledged_by(&it.address));
    group.failover.is_none()
        && group.policy.pause.is_none()
        && !group.is_restoring()
        && !group.other_sentinels
        && !is_paused
        && is_streaming
        && managed(view).is_some()
}

impl ServingMasterWrite {
    /// `None` if this is no good moment.
    pub(super) fn begin(view: &GroupView, out: &mut Output, info: &InstanceInfo) -> Option<Self> {
        let (master, limit) =
            (&view.group.master, STEP_LIMIT.max(view.group_round_trip() * STEP_ROUND_TRIPS));
        let run_id = info.run_id.clone().filter(|_| is_quiet(view, info))?;
        let pause = Request::PauseWrites { ms: (limit * 2).as_millis() as u64 };
        // No client is disconnected for a file that cannot be written.
        if !persist_role(view, out, master) || !out.send(view, master, pause) {
            return None;
        }
        out.delay_hello(master, view.now + limit);
        out.check_again_at(view.now + POLL_INTERVAL);
        out.poll_info_now();
        let (master, epoch) = (master.clone(), view.group.last_epoch);
        Some(Self {
            master,
            run_id,
            epoch,
            began_at: view.now,
            limit,
            newest_client: None,
            state: State::Settling { until: None },
        })
    }

    pub(super) fn on_reply(&mut self, now: Instant, from: &Address, request: &Request, reply: &Reply) {
        if *from != self.master || matches!(self.state, State::Refused | State::AwaitingReplicas { .. }) {
            return;
        }
        let is_needed = matches!(
            request,
            Request::RewriteConfig
                | Request::PauseWrites { .. }
                | Request::ListClientOutput
                | Request::KillClient { .. }
        );
        if is_needed && reply.error().is_some() {
            self.state = State::Refused;
        } else if matches!(request, Request::PauseWrites { .. }) {
            self.state = State::Settling { until: Some(now + SETTLE_TIME) };
        } else if *request == Request::ListClientOutput {
            self.state = self.read_list(now, reply.as_str().unwrap_or_default());
        }
    }

    fn read_list(&mut self, now: Instant, list: &str) -> State {
        let ids = list.lines().filter_map(|line| field(line, "id=")?.parse().ok());
        let newest = *self.newest_client.get_or_insert_with(|| ids.max().unwrap_or(0));
        // A client that has reconnected waits for the pause, and another close would use up its retries.
        let is_listed = |client: &BlockedClient| client.id <= newest || client.is_reader();
        let all = Vec::from_iter(list.lines().filter_map(BlockedClient::read));
        if all.iter().any(|client| client.command.starts_with("wait")) {
            return State::AwaitingAcks { since: now + POLL_INTERVAL, offset: None };
        }
        let mut blocked = Vec::from_iter(all.into_iter().filter(is_listed));
        // The pause does not keep a reader from blocking again, so readers must be in the last pipeline.
        if blocked.iter().filter(|client| client.is_reader()).count() > KILLS_AT_ONCE {
            return State::Refused;
        }
        let is_last = blocked.len() <= KILLS_AT_ONCE;
        blocked.retain(|client| is_last || !client.is_reader());
        State::Disconnecting { blocked: blocked.iter().map(|client| client.id).collect(), is_last }
    }

    pub(super) fn advance(&mut self, view: &GroupView, out: &mut Output) -> Progress {
        let group = view.group;
        // A switchover has its own pause, and a lost master's ends by itself.
        let is_same = group.last_epoch == self.epoch && group.master == self.master;
        let Some(info) = view.master_info().filter(|it| is_same && it.run_id.as_ref() == Some(&self.run_id))
        else {
            if is_same {
                out.send(view, &self.master, Request::ResumeWrites);
            }
            return Progress::Interrupted;
        };
        out.check_again_at(view.now + POLL_INTERVAL);
        if let State::AwaitingReplicas { since, count, is_paused } = self.state {
            return self.await_replicas(view, out, since, count, is_paused);
        }
        if matches!(self.state, State::Refused) || view.now.since(self.began_at) > self.limit {
            out.send(view, &self.master, Request::ResumeWrites);
            return Progress::Ended;
        }
        out.delay_hello(&self.master, view.now + self.limit);
        self.prepare(view, out, info);
        Progress::Running
    }

    fn prepare(&mut self, view: &GroupView, out: &mut Output, info: &InstanceInfo) {
        let can_resume = self.can_replicas_resume(view, out);
        if view.master().is_none_or(|master| master.asked.len() > OUTSTANDING_MAX) {
            return;
        }
        let is_list_due = match &mut self.state {
            State::Settling { until } => can_resume && until.is_some_and(|until| until <= view.now),
            State::AwaitingAcks { since, offset } => {
                let goal = (info.asked_at >= *since).then(|| *offset.get_or_insert(info.offset));
                let is_behind =
                    |replica: &ListedReplica| info.offset_acknowledged_by(&replica.address) < goal;
                if view.now.since(info.asked_at) >= POLL_INTERVAL {
                    out.ensure_info_requested(view, &self.master);
                }
                goal.is_some() && !info.replicas.iter().any(is_behind)
            }
            State::Disconnecting { blocked, is_last } if can_resume => {
                for id in blocked.drain(..blocked.len().min(KILLS_AT_ONCE)) {
                    out.send(view, &self.master, Request::KillClient { id });
                }
                let (is_done, is_last) = (blocked.is_empty(), *is_last);
                if is_last && self.rewrite(view, out, info) {
                    let count = info.replicas.len();
                    self.state = State::AwaitingReplicas { since: view.now, count, is_paused: true };
                }
                is_done && !is_last
            }
            _ => false,
        };
        if is_list_due && out.send(view, &self.master, Request::ListClientOutput) {
            self.state = State::Listing;
        }
    }

    /// Whether every connected replica is within the backlog, so that none needs a full sync.
    fn can_replicas_resume(&self, view: &GroupView, out: &mut Output) -> bool {
        let read = |address| view.registry.get(address)?.since(self.began_at);
        let Some(master) = read(&self.master) else {
            out.ensure_info_requested_since(view, &self.master, self.began_at);
            return false;
        };
        let members = view.group.sync_set().members.keys();
        let behind = Vec::from_iter(
            members.filter(|at| read(at).is_none_or(|it| Some(it.offset) < master.backlog_start)),
        );
        for address in &behind {
            out.ensure_info_requested(view, address);
        }
        behind.is_empty()
    }

    fn rewrite(&self, view: &GroupView, out: &mut Output, info: &InstanceInfo) -> bool {
        let master = &self.master;
        if !out.send(view, master, Request::Freeze) {
            return false;
        }
        write_frozen(view, out, master, info);
        if let Some(managed) = managed(view) {
            set_min_replicas(view, out, master, MinReplicas { count: 0, ..managed.value });
        }
        send_all(view, out, master, vec![Request::ReplicaOfNoOne, Request::Info]);
        true
    }

    /// `MinReplicasManager` then restores its setting.
    fn await_replicas(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        since: Instant,
        count: usize,
        is_paused: bool,
    ) -> Progress {
        // An INFO can precede the pipeline at the same instant.
        let is_outstanding = |request: &Request| matches!(request, Request::ReplicaOfNoOne | Request::Info);
        let master = view.master().filter(|it| !it.awaits(is_outstanding));
        let online = master
            .and_then(|it| it.since(since))
            .map(|info| info.replicas.iter().filter(|it| it.online).count());
        let waited = view.now.since(since);
        let has_ended = online >= Some(count) || waited > self.limit;
        let is_late = waited > RECONNECT_LIMIT.max(view.group_round_trip() * STEP_ROUND_TRIPS);
        if is_paused && (has_ended || is_late) && out.send(view, &self.master, Request::ResumeWrites) {
            self.state = State::AwaitingReplicas { since, count, is_paused: false };
        }
        if has_ended {
            return Progress::Ended;
        }
        out.ensure_info_requested(view, &self.master);
        Progress::Running
    }
}

/// A client in CLIENT LIST that may be blocked for another reason than the pause.
struct BlockedClient<'a> {
    id: u64,
    command: &'a str,
}

impl<'a> BlockedClient<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let command = field(line, "cmd=").filter(|command| can_block(command))?;
        let id = field(line, "id=")?.parse().ok()?;
        // A reader between two calls can block at any moment.
        (field(line, "flags=")?.contains('b') || command == "xread").then_some(BlockedClient { id, command })
    }

    fn is_reader(&self) -> bool {
        self.command == "xread"
    }
}

fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|field| field.strip_prefix(name))
}
