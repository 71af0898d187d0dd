//! What polling has shown of a shard's servers, and the choice of the one to read from.

use crate::archive::format::{BranchName, Mark};
use crate::base::model::{Address, Offset, ReplId};
use crate::base::stdx::time::{Duration, Instant, Now};
use std::collections::{BTreeMap, VecDeque};

/// With the segment interval, this keeps the archive within 2 s of the master.
const REPLICA_LAG_MAX: Duration = Duration::from_millis(700);
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// How long the first choice waits for servers that have not answered yet.
const FIRST_POLL_WAIT: Duration = Duration::from_millis(300);
const STATE_AGE_MAX: Duration = Duration::from_secs(2);
/// One hour of polls.
const MARKS_MAX: usize = 36_000;
const HISTORIES_MAX: usize = 16;

/// A server's replication state, from INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerState {
    pub run_id: String,
    pub is_master: bool,
    pub replid: ReplId,
    /// The previous replication ID, and the offset up to which it is valid.
    pub parent: Option<(ReplId, Offset)>,
    pub offset: Offset,
    /// The lowest offset from which it can resume. `None` without a backlog.
    pub backlog_start: Option<Offset>,
    pub backlog_size: u64,
    /// It accepts PSYNC, and an archiver would neither count as its replica nor delay its shutdown.
    pub can_serve: bool,
    /// As a master it writes timestamps into its stream.
    pub has_timestamps: bool,
}

/// Measures lag on the local clock: the last time at which the master had nothing that a reader has not got now.
#[derive(Clone, Copy, Default)]
pub(super) struct CaughtUp {
    pub(super) at: Instant,
    goal: Option<(Instant, Offset)>,
}

impl CaughtUp {
    pub(super) fn update(&mut self, offset: Offset, master: (Instant, Offset)) {
        let goal = self.goal.filter(|_| offset < master.1).unwrap_or(master);
        self.goal = Some(goal);
        if offset >= goal.1 {
            (self.at, self.goal) = (self.at.max(goal.0), Some(master));
        }
    }
}

#[derive(Default)]
struct Server {
    added_at: Instant,
    /// The last answer. It outlasts a failed poll, because a promotion closes client connections.
    state: Option<(Now, ServerState)>,
    is_down: bool,
    offset_since_ms: u64,
    caught_up: CaughtUp,
    retry_at: Instant,
    /// The offset from which it has refused to resume.
    refused: Option<Offset>,
}

/// A replication ID that a server has used as master.
struct History {
    replid: ReplId,
    parent: Option<(ReplId, Offset)>,
    /// Polled marks that wait for their bytes.
    marks: VecDeque<Mark>,
}

#[derive(Default)]
pub(super) struct Servers {
    servers: BTreeMap<Address, Server>,
    /// The process that the sentinels name as master. An address could lead to another group's server.
    master_run_id: Option<String>,
    master: Option<(Instant, ServerState)>,
    /// The servers whose data the sentinels do not trust. Their stream is still the master's.
    untrusted: Vec<Address>,
    master_bytes_per_poll: u64,
    histories: VecDeque<History>,
}

impl Servers {
    pub(super) fn set_members(&mut self, now: Instant, members: &[Address], master_run_id: Option<String>) {
        self.master_run_id = master_run_id;
        self.servers.retain(|address, _| members.contains(address));
        for address in members {
            self.servers.entry(address.clone()).or_insert_with(|| Server {
                added_at: now,
                caught_up: CaughtUp { at: now, goal: None },
                ..Server::default()
            });
        }
    }

    pub(super) fn observe(&mut self, now: Now, address: &Address, state: Option<ServerState>) {
        let Some(server) = self.servers.get_mut(address) else { return };
        server.is_down = state.is_none();
        let Some(state) = state else { return };
        let before = server.state.replace((now, state.clone()));
        let mut marks = Vec::new();
        // A promoted replica had no writes between its last byte from the old master and the previous poll.
        if let Some((at, before)) = &before
            && state.parent == Some((before.replid.clone(), before.offset))
        {
            let times = [server.offset_since_ms, at.wall.as_millis()];
            marks.extend(times.map(|time_ms| Mark { time_ms, offset: before.offset }));
        }
        marks.push(Mark { time_ms: now.wall.as_millis(), offset: state.offset });
        if before.is_none_or(|(_, before)| before.offset != state.offset) {
            server.offset_since_ms = now.wall.as_millis();
        }
        if let Some((at, master)) = self.master.as_ref().filter(|(_, master)| master.replid == state.replid) {
            server.caught_up.update(state.offset, (*at, master.offset));
        }
        if state.is_master {
            self.add_marks(&state, marks);
            if self.master_run_id.as_ref() == Some(&state.run_id) {
                let before = self.master.as_ref().map_or(state.offset, |(_, before)| before.offset);
                self.master_bytes_per_poll = state.offset.saturating_sub(before);
                self.master = Some((now.mono, state));
            }
        }
    }

    fn add_marks(&mut self, master: &ServerState, marks: Vec<Mark>) {
        if self.marks(&master.replid).is_none() {
            let (replid, parent) = (master.replid.clone(), master.parent.clone());
            self.histories.push_front(History { replid, parent, marks: VecDeque::new() });
            self.histories.truncate(HISTORIES_MAX);
        }
        // Without a backlog, writes do not advance the offset.
        let is_needed = !master.has_timestamps && master.backlog_start.is_some();
        if let Some(waiting) = self.marks(&master.replid).filter(|_| is_needed) {
            waiting.extend(marks);
            waiting.drain(..waiting.len().saturating_sub(MARKS_MAX));
        }
    }

    pub(super) fn marks(&mut self, replid: &ReplId) -> Option<&mut VecDeque<Mark>> {
        self.histories.iter_mut().find(|history| history.replid == *replid).map(|history| &mut history.marks)
    }

    pub(super) fn forget_marks_before(&mut self, time_ms: u64) {
        for history in &mut self.histories {
            history.marks.retain(|mark| mark.time_ms >= time_ms);
        }
    }

    /// The master's last answer, and its time.
    pub(super) fn master(&self) -> Option<&(Instant, ServerState)> {
        self.master.as_ref()
    }

    pub(super) fn master_bytes_per_poll(&self) -> u64 {
        self.master_bytes_per_poll
    }

    /// The branches that lead to the master, newest first. Only masters are believed, because a replica reports the
    /// offset at which it reconnected.
    pub(super) fn lineage(&self) -> Vec<BranchName> {
        let branch = |replid: &ReplId| {
            let (parent, offset) = self.histories.iter().find(|it| it.replid == *replid)?.parent.clone()?;
            Some(BranchName { replid: replid.clone(), parent, offset })
        };
        let newest = self.master.as_ref().and_then(|(_, master)| branch(&master.replid));
        std::iter::successors(newest, |child| branch(&child.parent)).take(HISTORIES_MAX).collect()
    }

    pub(super) fn link_failed(&mut self, now: Instant, address: &Address, refused: Option<Offset>) {
        if let Some(server) = self.servers.get_mut(address) {
            (server.retry_at, server.refused) = (now + RETRY_DELAY, refused);
            server.caught_up = CaughtUp::default();
        }
    }

    /// Whether a link to this server must end at once.
    pub(super) fn must_leave(&self, address: &Address) -> bool {
        let state = self.servers.get(address).and_then(|server| server.state.as_ref());
        state.is_some_and(|(_, state)| state.is_master && !state.can_serve)
    }

    pub(super) fn preference(&self, address: &Address) -> Preference {
        let Some((server, (at, _))) = self.servers.get(address).zip(self.master.as_ref()) else {
            return Preference::LaggingReplica;
        };
        match &server.state {
            Some((_, state)) if state.is_master => Preference::Master,
            _ if at.since(server.caught_up.at) <= REPLICA_LAG_MAX => Preference::Replica,
            _ => Preference::LaggingReplica,
        }
    }

    pub(super) fn set_untrusted(&mut self, addresses: Vec<Address>) {
        self.untrusted = addresses;
    }

    pub(super) fn is_untrusted(&self, address: &Address) -> bool {
        self.untrusted.contains(address)
    }

    /// The link's server if its data is trusted, or else the best trusted one that does not lag.
    pub(super) fn snapshot_source(&self, now: Instant, linked: &Address) -> Option<Address> {
        if !self.is_untrusted(linked) {
            return Some(linked.clone());
        }
        let (_, master) = self.master.as_ref()?;
        let can_serve = |server: &Server| {
            let state = server.state.as_ref().filter(|(at, _)| now.since(at.mono) <= STATE_AGE_MAX);
            !server.is_down
                && state.is_some_and(|(_, state)| state.can_serve && state.replid == master.replid)
        };
        let usable =
            self.servers.iter().filter(|(address, server)| can_serve(server) && !self.is_untrusted(address));
        let (preference, address) = usable.map(|(address, _)| (self.preference(address), address)).min()?;
        (preference < Preference::LaggingReplica).then(|| address.clone())
    }

    /// The best server for resuming at `offset`, and that offset if any server still has it.
    pub(super) fn choose(&self, now: Instant, offset: Option<Offset>) -> Option<(Address, Option<Offset>)> {
        let (_, master) = self.master.as_ref()?;
        let branch_offset = master.parent.as_ref().map_or(0, |(_, offset)| *offset);
        let mut usable = Vec::new();
        for (address, server) in self.servers.iter().filter(|(_, server)| !server.is_down) {
            match &server.state {
                None if now.since(server.added_at) < FIRST_POLL_WAIT => return None,
                Some((at, state))
                    if now.since(at.mono) <= STATE_AGE_MAX
                        && state.can_serve
                        && state.replid == master.replid
                        && state.offset >= branch_offset =>
                {
                    let has_offset = state.backlog_start.is_some_and(|start| Some(start) <= offset);
                    usable.push((address, server, has_offset && server.refused != offset));
                }
                _ => {}
            }
        }
        let can_resume = usable.iter().any(|(_, _, has_offset)| *has_offset);
        usable.retain(|(_, server, has_offset)| *has_offset == can_resume && now >= server.retry_at);
        let best =
            usable.iter().min_by_key(|(address, server, _)| (self.preference(address), server.retry_at))?;
        Some((best.0.clone(), offset.filter(|_| can_resume)))
    }
}

/// Best first. A replica costs the master nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Preference {
    Replica,
    Master,
    LaggingReplica,
}
