//! A model of a data server, as seen by sentinels, replicas and clients. Bundled nodes follow
//! `docs/internals/formats.md`. Stock nodes behave like Redis 7, which includes restarting as master.
//!
//! A data set is a list of writes, and replication offsets count its entries. Keep-alives (entry 0) also take
//! an offset, as GETACK does in the real stream.

mod bugs;
pub mod cluster;
mod commands;
mod failover;
mod presence;
mod replication;
mod write_lease;

use super::cluster::{Answer, Key, Observation};
pub use bugs::Bugs;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use vedette::base::model::Address;
use vedette::base::resp::Reply;
use vedette::sentinel::ledger::MinReplicas;

/// A write by a client, or 0 for a keep-alive.
pub type Entry = u64;

const KEEPALIVE_US: u64 = 100_000;
/// Either side closes a replication link after this long without traffic.
const REPL_TIMEOUT_US: u64 = 5_000_000;
const RETRY_US: u64 = 50_000;
/// Backoff of a replica that could not apply a command.
const APPLY_RETRY_US: u64 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    Master,
    Replica {
        master: Address,
    },
    /// Bundled only: booted under supervision, or fenced.
    Awaiting,
}

/// The group that a bundled server belongs to. Each field is empty until a sentinel's command sets it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupName {
    pub name: String,
    pub id: String,
}

impl GroupName {
    fn conflicts_with(&self, other: &GroupName) -> bool {
        let differ = |a: &str, b: &str| !a.is_empty() && !b.is_empty() && a != b;
        differ(&self.name, &other.name) || differ(&self.id, &other.id)
    }
}

/// A replica's handshake and its PSYNC.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    link: u64,
    replid: u64,
    offset: u64,
    /// `None` from a stock server.
    epoch: Option<u64>,
    group: GroupName,
    /// `PSYNC ... FAILOVER`: the receiver is to become master.
    failover: bool,
}

/// How a replica fails at the next write from its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyFault {
    /// The command has no effect, so the data is still the master's at the offset before it.
    Rejected,
    /// The command is applied in part, so only a full sync repairs the data.
    Partial,
}

/// A replication message between two nodes.
#[derive(Clone, Debug)]
pub enum ReplMessage {
    Sync(SyncRequest),
    Awaits(GroupName),
    Continue { link: u64, replid: u64, epoch: Option<u64> },
    Full { link: u64, replid: u64, data: Rc<Vec<Entry>>, epoch: Option<u64> },
    Refused { link: u64 },
    Stream { link: u64, start: u64, entries: Vec<Entry> },
    Ack { link: u64, offset: u64, epoch: u64 },
    Closed { link: u64 },
    Move { attempt: u64, message: cluster::MoveMessage },
}

/// An effect that the caller must execute, in order.
#[derive(Debug)]
pub enum Output {
    Repl {
        to: Address,
        message: ReplMessage,
    },
    /// The reply to a client's write: `Ok(acknowledging replicas)`.
    Written {
        value: Entry,
        result: Result<usize, &'static str>,
    },
    /// For the checkers.
    BecameMaster {
        epoch: u64,
    },
    /// Became master through Redis' own FAILOVER command on the server at `from`.
    TookOver {
        from: Address,
    },
    Resynced {
        before: Vec<Entry>,
        after: Rc<Vec<Entry>>,
    },
    /// Asks the sentinel that granted the last lease for a renewal.
    Pushed {
        message: Vec<Reply>,
    },
    /// In cluster mode, the reply to any request but an executed write.
    Answered {
        id: u64,
        key: Key,
        answer: Answer,
    },
    Observed(Observation),
    /// Tells the sentinels that an export has ended.
    MoveChanged,
}

struct Attached {
    address: Address,
    acked: u64,
    epoch: u64,
    stock: bool,
    /// Its last acknowledgement received while this master held a write lease.
    acked_under_lease: u64,
    heard_us: u64,
}

struct PendingWrite {
    value: Entry,
    /// Position right after the write.
    position: u64,
    wait: usize,
    deadline_us: u64,
}

struct Following {
    link: u64,
    connected: bool,
    since_us: u64,
    heard_us: u64,
    retry_us: u64,
}

pub struct DataNode {
    pub address: Address,
    pub bundled: bool,
    pub alive: bool,
    pub run: u64,
    pub role: Role,
    // durable: DIR/vedette.state
    pub group: GroupName,
    pub epoch: u64,
    /// Counts the directories that this server has had; each has its own node uuid.
    directory: u64,
    // the data set
    pub replid: u64,
    pub replid2: Option<(u64, u64)>,
    pub data: Rc<Vec<Entry>>,
    /// Holds a completed sync, or its own master's data.
    pub synced: bool,
    stock_master: bool,
    /// The last assigned role, as in the state file, and whether it was assigned since startup.
    assigned_role: &'static str,
    assigned_since_start: bool,
    /// The stale group, epoch and role on disk while the disk is full.
    stale_state_file: Option<(GroupName, u64, &'static str)>,
    /// Its former master, or the replicas that counted for its WAIT.
    peers: Vec<Address>,
    /// Stock only: the master in its configuration file.
    file: Option<Address>,
    /// Stock only: a master creates a replication ID and backlog when its first replica connects.
    backlog: bool,
    following: Option<Following>,
    /// Time of the last byte from the master. Survives link loss.
    stream_heard_us: Option<u64>,
    attached: BTreeMap<u64, Attached>,
    next_link: u64,
    keepalive_us: u64,
    pending: VecDeque<PendingWrite>,
    // write lease
    lease_end_us: u64,
    ttl_us: u64,
    quorum: usize,
    /// WAIT reports fewer acknowledgements as none.
    required_acks: usize,
    set_version: u64,
    set: Vec<Address>,
    /// The last LEASE allowed renewal requests.
    may_request_lease: bool,
    lease_requested_us: u64,
    /// Last acknowledgements of disconnected replicas: address, epoch and when the bytes were produced.
    disconnected_acks: Vec<(Address, u64, u64)>,
    /// (position, produced at), oldest first.
    produced: VecDeque<(u64, u64)>,
    next_replid: u64,
    /// CLIENT PAUSE: its deadline and the blocked writes.
    paused_until_us: u64,
    waiting: Vec<(Entry, usize)>,
    hold: write_lease::WriteHold,
    pub disk_full: bool,
    /// The epoch for which a master was fenced, while it is.
    pub fenced_at: Option<u64>,
    pub bugs: Bugs,
    seed: u64,
    /// Also models key counts and uptime in INFO, the replication IDs in an RDB file, chained replicas after
    /// an ID change, `vedette-awaits`, held writes and DOWNAFTER. Off in ordinary and dense worlds, so that
    /// their saved schedules replay unchanged.
    pub detailed: bool,
    pub priority: u32,
    pub zone: Option<&'static str>,
    /// Stock only, and modelled only in zone worlds, so that saved schedules replay unchanged.
    pub min_replicas: Option<MinReplicas>,
    /// Stock only: it was started without a configuration file, so CONFIG REWRITE fails.
    pub has_fixed_config: bool,
    /// Stock only: INFO has `config_file`. Off in older saved schedules, so that they replay unchanged.
    pub reports_file: bool,
    /// Stock only: it restarts from an append-only file. As in Redis 8, that keeps the offset, but no replication ID.
    pub is_append_only: bool,
    /// `INFO commandstats` shows no `WAIT`.
    pub is_wait_unused: bool,
    /// The longest round trip to another server: a sync request waits that much longer for its answer.
    pub round_trip_us: u64,
    /// Entries that a partial sync can reach back; `None`: all of them.
    pub backlog_size: Option<u64>,
    pub apply_fault: Option<ApplyFault>,
    apply_error: bool,
    /// VEDETTE SUPPLY was accepted since the server was last fenced.
    supplies: bool,
    failover: Option<failover::Failover>,
    presence: presence::Presence,
    /// First tick of this process.
    started_us: Option<u64>,
    keys_loaded: usize,
    /// A write was applied since the start.
    dirty: bool,
    /// Set in cluster mode.
    pub cluster: Option<Box<cluster::ClusterState>>,
}

impl DataNode {
    pub fn new(address: Address, bundled: bool, seed: u64, bugs: Bugs) -> Self {
        DataNode {
            address,
            bundled,
            alive: true,
            run: 1,
            role: Role::Master,
            group: GroupName::default(),
            epoch: 0,
            directory: 1,
            replid: seed * 1000 + 1,
            replid2: None,
            data: Rc::new(Vec::new()),
            synced: true,
            stock_master: false,
            assigned_role: "still",
            assigned_since_start: false,
            stale_state_file: None,
            peers: Vec::new(),
            file: None,
            backlog: false,
            following: None,
            stream_heard_us: None,
            attached: BTreeMap::new(),
            next_link: seed * 1_000_000,
            keepalive_us: 0,
            pending: VecDeque::new(),
            lease_end_us: 0,
            ttl_us: 0,
            quorum: 0,
            required_acks: 0,
            set_version: 0,
            set: Vec::new(),
            may_request_lease: false,
            lease_requested_us: 0,
            disconnected_acks: Vec::new(),
            produced: VecDeque::new(),
            next_replid: seed * 1000 + 2,
            paused_until_us: 0,
            waiting: Vec::new(),
            hold: write_lease::WriteHold::default(),
            disk_full: false,
            fenced_at: None,
            bugs,
            seed,
            detailed: false,
            priority: 100,
            zone: None,
            min_replicas: None,
            has_fixed_config: false,
            reports_file: false,
            is_append_only: false,
            is_wait_unused: false,
            round_trip_us: 0,
            backlog_size: None,
            apply_fault: None,
            apply_error: false,
            supplies: false,
            failover: None,
            presence: presence::Presence::default(),
            started_us: None,
            keys_loaded: 0,
            dirty: false,
            cluster: None,
        }
    }

    pub fn uuid(&self) -> String {
        format!("node-{}-{}", self.seed, self.directory)
    }

    /// The next start finds an empty directory and the original configuration file.
    pub fn replace_directory(&mut self) {
        self.directory += 1;
        (self.group, self.epoch, self.stale_state_file) = (GroupName::default(), 0, None);
        self.peers.clear();
        self.presence = presence::Presence::default();
        self.with_cluster(|cluster, _| cluster.forget_stored_map());
    }

    /// Sets `replicaof` in the configuration. A supervised server only announces itself there.
    pub fn configure_master(&mut self, now_us: u64, master: Option<Address>, out: &mut Vec<Output>) {
        if self.bundled {
            self.presence.configured.clone_from(&master);
        } else {
            self.file.clone_from(&master);
        }
        if let Some(master) = master.filter(|_| self.alive && self.epoch == 0)
            && self.role != (Role::Replica { master: master.clone() })
        {
            self.follow(now_us, master, out);
        }
    }

    pub fn offset(&self) -> u64 {
        self.data.len() as u64
    }

    /// A state summary for the trace.
    pub fn state_summary(&self) -> String {
        let before = self.replid2.map_or(String::new(), |(id, offset)| format!(", {id} up to {offset}"));
        let synced = if self.synced { "" } else { ", never synced" };
        format!("{:?} at {} of {}{before}{synced}", self.role, self.offset(), self.replid)
    }

    pub fn writes(&self) -> impl Iterator<Item = Entry> + '_ {
        self.data.iter().copied().filter(|&entry| entry != 0)
    }

    /// Kills the process. The data set is lost unless `keep_data` is set. Returns the open links, which the
    /// caller must reset.
    pub fn kill(&mut self, keep_data: bool) -> Vec<(Address, u64)> {
        self.alive = false;
        if !keep_data {
            self.discard_data();
        }
        self.drop_links()
    }

    fn discard_data(&mut self) {
        self.data = Rc::new(Vec::new());
        self.replid = self.fresh_replid();
        self.replid2 = None;
        self.synced = false;
    }

    /// The process starts again. `keep_data`: it had persistence; `keep_dir`: its directory is still there.
    pub fn restart(&mut self, keep_data: bool, keep_dir: bool) {
        self.alive = true;
        self.run += 1;
        self.pending.clear();
        self.produced.clear();
        self.disconnected_acks.clear();
        self.may_request_lease = false;
        self.lease_end_us = 0;
        self.set.clear();
        self.set_version = 0;
        self.following = None;
        self.backlog = false;
        self.stream_heard_us = None;
        self.waiting.clear();
        self.hold = write_lease::WriteHold::default();
        self.paused_until_us = 0;
        self.fenced_at = None;
        self.assigned_since_start = false;
        (self.apply_error, self.supplies, self.dirty) = (false, false, false);
        (self.failover, self.started_us) = (None, None);
        self.presence.restart();
        if !keep_data {
            self.discard_data();
        }
        if let Some((group, epoch, assigned_role)) = self.stale_state_file.take() {
            (self.group, self.epoch, self.assigned_role) = (group, epoch, assigned_role);
        }
        if !keep_dir {
            self.replace_directory();
        }
        if self.bugs.epoch_in_memory {
            (self.group, self.epoch) = (GroupName::default(), 0);
        }
        self.keys_loaded = self.writes().count();
        self.with_cluster(|cluster, node| cluster.restart(node));
        let awaits = self.bundled && self.epoch > 0 && !self.bugs.boots_as_master;
        self.role = if awaits { Role::Awaiting } else { Role::Master };
        if self.role == Role::Master {
            self.synced = true;
            // Its old replicas may have entries beyond the persisted data, which the new stream will not
            // contain.
            let from_rdb = self.detailed && self.file.is_none() && self.offset() > 0 && !self.is_append_only;
            if keep_data && (self.bundled || from_rdb) {
                self.backlog = true;
                self.replid2 = Some((self.replid, self.offset()));
                self.replid = self.fresh_replid();
            }
        }
        if let Some(master) = self.file.clone() {
            self.start_following(0, master);
            self.synced &= !self.is_append_only;
        }
    }

    /// Drops the last `lost` log entries. With `epoch_too`, the newest epoch is lost as well.
    pub fn tear(&mut self, lost: u64, epoch_too: bool) {
        let kept = self.data.len() - (lost as usize).min(self.data.len());
        Rc::make_mut(&mut self.data).truncate(kept);
        if epoch_too {
            self.epoch = self.epoch.saturating_sub(1);
        }
    }

    fn fresh_replid(&mut self) -> u64 {
        self.next_replid += 1;
        self.next_replid
    }

    fn drop_links(&mut self) -> Vec<(Address, u64)> {
        let mut closed: Vec<_> =
            self.attached.iter().map(|(link, replica)| (replica.address.clone(), *link)).collect();
        self.attached.clear();
        if let (Role::Replica { master }, Some(following)) = (&self.role, &self.following) {
            closed.push((master.clone(), following.link));
        }
        if let Some(following) = &mut self.following {
            following.connected = false;
        }
        closed
    }

    fn close_links(&mut self, out: &mut Vec<Output>) {
        for (to, link) in self.drop_links() {
            out.push(Output::Repl { to, message: ReplMessage::Closed { link } });
        }
    }

    fn fail_pending(&mut self, out: &mut Vec<Output>) {
        let acknowledge = self.bugs.acknowledges_when_fenced;
        for write in self.pending.drain(..) {
            let result = if acknowledge { Ok(write.wait) } else { Err("UNBLOCKED demoted") };
            out.push(Output::Written { value: write.value, result });
        }
        for (value, _) in self.waiting.drain(..) {
            out.push(Output::Written { value, result: Err("UNBLOCKED demoted") });
        }
    }

    /// Ends a CLIENT PAUSE and runs the blocked writes.
    fn unpause(&mut self, now_us: u64, out: &mut Vec<Output>) {
        self.paused_until_us = 0;
        for (value, wait) in std::mem::take(&mut self.waiting) {
            self.write(now_us, value, wait, out);
        }
    }

    fn take_write(&mut self, now_us: u64, value: Entry, wait: usize, out: &mut Vec<Output>) {
        self.dirty = true;
        self.append(now_us, value, out);
        let position = self.offset();
        self.pending.push_back(PendingWrite { value, position, wait, deadline_us: now_us + 400_000 });
        self.settle_writes(now_us, out);
    }

    fn append(&mut self, now_us: u64, entry: Entry, out: &mut Vec<Output>) {
        let start = self.offset();
        Rc::make_mut(&mut self.data).push(entry);
        self.produced.push_back((self.offset(), now_us));
        if self.produced.len() > 4096 {
            self.produced.pop_front();
        }
        for (link, replica) in &self.attached {
            let message = ReplMessage::Stream { link: *link, start, entries: vec![entry] };
            out.push(Output::Repl { to: replica.address.clone(), message });
        }
    }

    /// Replies to writes that are acknowledged or timed out. Each reply requires a valid write lease.
    fn settle_writes(&mut self, now_us: u64, out: &mut Vec<Output>) {
        let leased = now_us < self.lease_valid_until() || self.bugs.unchecked_replies;
        if self.role != Role::Master || !leased {
            return;
        }
        let pending = std::mem::take(&mut self.pending);
        for write in pending {
            let acks = self.counted_acks(write.position);
            let acks = if acks >= self.required_acks { acks } else { 0 };
            if acks >= write.wait || now_us >= write.deadline_us {
                out.push(Output::Written { value: write.value, result: Ok(acks) });
            } else {
                self.pending.push_back(write);
            }
        }
    }

    pub fn tick(&mut self, now_us: u64, out: &mut Vec<Output>) {
        self.started_us.get_or_insert(now_us);
        self.store_map();
        self.advance_failover(now_us, out);
        self.announce(now_us, out);
        if self.paused_until_us > 0 && now_us >= self.paused_until_us {
            self.unpause(now_us, out);
        }
        self.tick_write_hold(now_us, out);
        if self.role == Role::Master {
            let streams = !self.attached.is_empty() && self.failover.is_none();
            if now_us >= self.keepalive_us + KEEPALIVE_US && streams {
                self.keepalive_us = now_us;
                self.append(now_us, 0, out);
            }
            self.settle_writes(now_us, out);
            if now_us >= self.lease_requested_us + KEEPALIVE_US {
                self.lease_requested_us = now_us;
                self.request_lease_renewal(now_us, out);
            }
        }
        self.detach_replicas(|_, replica| now_us >= replica.heard_us + REPL_TIMEOUT_US);
        let Role::Replica { master } = self.role.clone() else { return };
        let silence_max_us = self.stream_silence_max_us();
        let Some(following) = &mut self.following else { return };
        if following.connected && now_us > following.heard_us + silence_max_us {
            following.connected = false;
        }
        if !following.connected && now_us >= following.retry_us {
            following.retry_us = now_us + RETRY_US * 4 + self.round_trip_us;
            self.next_link += 1;
            following.link = self.next_link;
            let epoch = self.bundled.then_some(self.epoch);
            let message = ReplMessage::Sync(SyncRequest {
                link: following.link,
                replid: self.replid,
                offset: self.data.len() as u64,
                epoch,
                group: self.group.clone(),
                failover: self.failover.is_some(),
            });
            out.push(Output::Repl { to: master, message });
        }
    }

    /// What is left of a CLIENT PAUSE.
    pub fn pause_left_us(&self, now_us: u64) -> u64 {
        self.paused_until_us.saturating_sub(now_us)
    }

    pub fn has_lease(&self, now_us: u64) -> bool {
        now_us < self.lease_valid_until()
    }

    /// Microseconds for which the link to the master has been up without interruption.
    pub fn connected_for(&self, now_us: u64) -> u64 {
        let following = self.following.as_ref().filter(|following| following.connected);
        following.map_or(0, |following| now_us.saturating_sub(following.since_us))
    }

    pub fn follows(&self, master: &Address) -> bool {
        self.role == Role::Replica { master: master.clone() }
            && self.following.as_ref().is_some_and(|following| following.connected)
    }
}
