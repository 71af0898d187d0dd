//! Runs the production server core in virtual time. This is the simulator's counterpart of `server/io`: it
//! executes the core's actions on a directory in memory, and turns connections into [`Effect`]s.
//!
//! In cluster and durability worlds, a process without an append-only file writes a snapshot when it is killed.

mod aof;
mod connection;
mod contents;
mod options;
mod replay;
mod replica_link;
mod restore;

use super::values::Values;
pub use aof::FSYNC_USUAL_MAX_US;
use aof::{AofFiles, AofWriter};
use connection::Connection;
pub use contents::ID_SEPARATOR;
pub use options::{Options, Persistence};
pub use replay::replayed_writes;
pub use replica_link::take_line;
use replica_link::{DiskLoad, ReplicaLink};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use vedette::base::model::cluster::ClusterMap;
use vedette::base::model::{Address, GroupId};
use vedette::base::resp::{Reply, encode, reply};
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Duration, Instant, Now};
use vedette::data::rdb::{self, PartEncoder, Position};
use vedette::server::cluster::link::{LinkAction, LinkEvent, LinkId};
use vedette::server::persistence::integrity::ShutdownPosition;
use vedette::server::replication::spill;
use vedette::server::supervision::state::Record;
use vedette::server::{Action, Input, Level, Server};

const DISK_FULL: &str = "No space left on device";
/// Bounds the wait for a snapshot, which the core writes in paced slices.
const SAVE_TICKS_MAX: u32 = 200;

/// Unique in the world, and the same at both ends.
pub type ConnectionId = u64;

/// What the world must do for a process, in order.
#[derive(Debug)]
pub enum Effect {
    Dial {
        connection: ConnectionId,
        address: Address,
    },
    Send {
        connection: ConnectionId,
        bytes: Vec<u8>,
    },
    Close {
        connection: ConnectionId,
    },
    /// A request of an observed connection has run. The gate may still hold back or discard its reply.
    Executed {
        connection: ConnectionId,
        command: Vec<u8>,
        reply: Vec<u8>,
    },
    Log(String),
    /// The core asked for something that no simulated input should cause.
    Unexpected(String),
}

/// The files that survive a restart.
#[derive(Clone, Default)]
pub struct Directory {
    state: Option<(Record, Option<GroupId>)>,
    map: Option<Vec<u8>>,
    shared_state: Option<Vec<u8>>,
    shutdown_position: Option<ShutdownPosition>,
    snapshot: Option<Vec<u8>>,
    previous_snapshot: Option<Vec<u8>>,
    aof: AofFiles,
    staged: Option<restore::StagedFile>,
    /// The next start cannot load the files. Their writes still count as copies, because a repair recovers them.
    pub is_corrupt: bool,
    /// The length and the end of each file from which `loaded_writes` was read.
    loaded_version: Vec<(usize, Vec<u8>)>,
    loaded_writes: Values,
}

impl Directory {
    pub fn has_state_file(&self) -> bool {
        self.state.is_some()
    }

    fn load(&mut self, now: Now, server: &mut Server, options: Options) -> Option<Position> {
        if options.persistence == Persistence::AppendOnly {
            return self.aof.load(now, server);
        }
        let loaded =
            rdb::load(self.snapshot.as_deref()?, server.hash_seed(), None).expect("the snapshot is valid");
        let position = loaded.position.clone();
        server.load(now, loaded);
        position
    }

    pub fn discard_data(&mut self) {
        (self.snapshot, self.previous_snapshot, self.aof) = Default::default();
    }

    pub fn cut_power(&mut self, seed: u64) {
        self.snapshot = self.previous_snapshot.take();
        self.aof.cut_power(&mut Rng::with_seed(seed));
    }

    /// Loses the writes since the snapshot before the last, or the end of the append-only file. With `epoch_too`,
    /// the newest epoch is lost as well.
    pub fn tear(&mut self, seed: u64, epoch_too: bool) {
        self.aof.lose_tail(&mut Rng::with_seed(seed));
        self.snapshot = self.previous_snapshot.take();
        if let Some((record, _)) = self.state.as_mut().filter(|(record, _)| epoch_too && record.epoch > 1) {
            record.epoch -= 1;
        }
    }
}

/// The effects of one input, and the IDs for outgoing connections.
struct Outgoing {
    /// The work of the loader thread, which outlasts its link.
    load: Option<DiskLoad>,
    /// When the process first read a replication stream after its start or its last full sync.
    streaming_since: Option<Instant>,
    effects: Vec<Effect>,
    last_connection: ConnectionId,
}

impl Outgoing {
    fn dial(&mut self, address: Address) -> ConnectionId {
        self.last_connection += 1;
        self.effects.push(Effect::Dial { connection: self.last_connection, address });
        self.last_connection
    }
}

pub struct Process {
    server: Server,
    local: SocketAddr,
    started_at: Instant,
    pub directory: Directory,
    pub is_disk_full: bool,
    pub has_exited: bool,
    /// The last write of the state file has failed.
    pub has_outdated_state_file: bool,
    is_cache: bool,
    has_large_syncs: bool,
    /// A `StoreMap` that failed. The daemon retries it too.
    unstored_map: Option<Action>,
    /// A write of the shared state has failed, so nothing may be appended to its file.
    has_unstored_shared_state: bool,
    pub fsync_max_us: u64,
    aof_writer: Option<AofWriter>,
    inbound: BTreeMap<ConnectionId, Connection>,
    /// The link to the master, or one link to each peer while the server awaits a role.
    replica_links: Vec<ReplicaLink>,
    cluster_links: BTreeMap<ConnectionId, LinkId>,
    snapshot_in_progress: Option<(PartEncoder, Vec<u8>)>,
    spill_file: Vec<u8>,
    /// That snapshot is a base file of the AOF.
    is_writing_base: bool,
    restore: restore::RestoreWorker,
    out: Outgoing,
}

/// A server with a host name announces it, so its IP address does not matter.
pub fn socket_address(address: &Address) -> SocketAddr {
    SocketAddr::new(address.host.parse().unwrap_or([10, 0, 1, 1].into()), address.port)
}

impl Process {
    /// Starts in the same order as the daemon. Outgoing connections get IDs above `first_connection`.
    pub fn start(
        now: Now,
        seed: u64,
        address: &Address,
        master: Option<&Address>,
        options: Options,
        mut directory: Directory,
        first_connection: ConnectionId,
    ) -> Self {
        let mut config = options.config(address.port, master);
        config.replica_announce_ip = (!address.is_ip()).then(|| address.host.clone());
        let mut server = Server::new(config, seed, now);
        server.inject_bugs(options.bugs);
        server.inject_completion_bugs(options.completion_bugs);
        let (record, group_id) = directory.state.clone().unzip();
        server.restore(now, record);
        server.restore_group_id(group_id.flatten());
        if let Some(bytes) = &directory.shared_state {
            server
                .restore_shared_file(bytes, directory.has_state_file())
                .expect("the server stored a valid state");
        }
        server.loading_begins(now);
        server.introduce(address.port, 0, 1);
        if let Some(map) = &directory.map {
            server.restore_map(now, ClusterMap::decode(map).expect("the server stored a valid map"));
        }
        if let Some(staged) = &directory.staged {
            server.recover_staged_restore(now, staged.id, false);
        }
        if directory.is_corrupt {
            directory.aof.writer = None;
        }
        let awaits_resync = std::mem::take(&mut directory.is_corrupt) && server.await_resync(now);
        if awaits_resync {
            let mut repaired = Server::new(options.config(1, None), 0, now);
            repaired.loading_begins(now);
            server.set_repairable(directory.clone().load(now, &mut repaired, options));
        }
        let position = if awaits_resync { None } else { directory.load(now, &mut server, options) };
        directory
            .shutdown_position
            .take_if(|recorded| !server.check_shutdown_position(recorded, position.as_ref()));
        server.take_up_role(now, position);
        server.loading_ends(now);
        Process {
            server,
            local: socket_address(address),
            started_at: now.mono,
            directory,
            is_disk_full: false,
            has_exited: false,
            has_outdated_state_file: false,
            unstored_map: None,
            has_unstored_shared_state: false,
            is_cache: options.is_cache,
            has_large_syncs: options.has_large_syncs,
            fsync_max_us: FSYNC_USUAL_MAX_US,
            aof_writer: (options.persistence == Persistence::AppendOnly).then(|| AofWriter::new(now, seed)),
            is_writing_base: false,
            restore: Default::default(),
            inbound: BTreeMap::new(),
            replica_links: Vec::new(),
            cluster_links: BTreeMap::new(),
            snapshot_in_progress: None,
            spill_file: Vec::new(),
            out: Outgoing {
                load: None,
                streaming_since: None,
                effects: Vec::new(),
                last_connection: first_connection,
            },
        }
    }

    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.out.effects)
    }

    pub fn has_replica_link(&self) -> bool {
        !self.replica_links.is_empty()
    }

    pub fn is_supervised(&self) -> bool {
        self.server.gate().is_supervised()
    }

    /// A server that only requires supervision belongs to no group yet, so its users are its own.
    pub fn has_joined_group(&self) -> bool {
        self.server.is_supervised() || (self.is_supervised() && self.directory.shared_state.is_some())
    }

    /// Since when the process has seen every message of its group.
    pub fn has_messages_since(&self) -> Instant {
        self.out.streaming_since.unwrap_or(self.started_at)
    }

    pub fn next_wakeup(&self, now: Now) -> Option<Instant> {
        let disk = self.aof_writer.as_ref().and_then(AofWriter::deadline);
        self.replica_links
            .iter()
            .map(ReplicaLink::deadline)
            .chain(self.server.next_wakeup(now))
            .chain(disk)
            .chain(self.restore.load.as_ref().map(|load| load.done_at))
            .chain(self.out.load.as_ref().map(|load| load.done_at))
            .min()
    }

    pub fn tick(&mut self, now: Now) {
        self.finish_restore_load(now);
        if let Some(stored) = self.unstored_map.take().and_then(|action| self.execute(now, action)) {
            self.input(now, stored);
        }
        if let Some(load) = self.out.load.take_if(|load| load.done_at <= now.mono) {
            load.finish(now, &mut self.server);
        }
        self.replica_links.retain_mut(|link| link.tick(now, &mut self.server, &mut self.out));
        self.input(now, Input::Tick);
        self.run_until_idle(now);
    }

    /// From now on, the process uses this much memory, whatever keys it has.
    pub fn set_used_memory(&mut self, now: Now, resident_bytes: u64) {
        self.is_cache = false;
        self.input(now, Input::Memory { resident_bytes });
    }

    pub fn terminate(&mut self, now: Now) {
        self.input(now, Input::Terminate { by_interrupt: false });
        self.run_until_idle(now);
    }

    /// What the daemon writes after the core has asked to exit.
    pub fn finish_files(&mut self, mut now: Now) {
        self.run_aof_writer(now);
        while let Some(done_at) = self.aof_writer.as_ref().and_then(AofWriter::deadline) {
            now.mono = done_at;
            self.run_aof_writer(now);
        }
        if let Some(writer) = &mut self.aof_writer {
            writer.sync_now(&self.server, &mut self.directory.aof);
        }
        if let Some(position) = self.server.shutdown_position().filter(|_| !self.is_disk_full) {
            self.directory.shutdown_position = Some(position);
        }
    }

    /// With `is_observed`, every executed request is reported as an [`Effect::Executed`].
    pub fn accept(&mut self, now: Now, id: ConnectionId, peer: SocketAddr, is_observed: bool) {
        match Connection::open(now, &mut self.server, peer, self.local, is_observed) {
            Some(connection) => drop(self.inbound.insert(id, connection)),
            None => self.out.effects.push(Effect::Close { connection: id }),
        }
    }

    pub fn receive(&mut self, now: Now, id: ConnectionId, bytes: Vec<u8>) {
        if let Some(connection) = self.inbound.get_mut(&id) {
            connection.receive(&bytes);
        } else if let Some(&link) = self.cluster_links.get(&id) {
            self.input(now, Input::Link(LinkEvent::Received { link, bytes: bytes.into() }));
        } else {
            self.replica_links.retain_mut(|link| {
                !link.owns(id) || link.receive(now, id, &bytes, &mut self.server, &mut self.out)
            });
        }
        self.run_until_idle(now);
    }

    /// The other end has closed the connection, or it could not be opened.
    pub fn closed(&mut self, now: Now, id: ConnectionId) {
        let reason = "the connection was closed";
        if let Some(connection) = self.inbound.remove(&id) {
            self.server.close(connection.session);
        } else if let Some(link) = self.cluster_links.remove(&id) {
            self.input(now, Input::Link(LinkEvent::Closed { link, reason: reason.to_owned() }));
        } else {
            self.replica_links
                .retain_mut(|link| !link.owns(id) || link.fail(now, reason, &mut self.server, &mut self.out));
        }
        self.run_until_idle(now);
    }

    /// Runs one command on a connection of its own, without the network. `None` if the command blocks.
    pub fn query(&mut self, now: Now, argv: &[impl AsRef<[u8]>]) -> Option<Reply> {
        let mut connection = Connection::open(now, &mut self.server, self.local, self.local, false)?;
        let mut request = Vec::new();
        encode::command(&mut request, argv);
        connection.receive(&request);
        let mut effects = Vec::new();
        connection.run(now, 0, &mut self.server, &mut effects);
        self.server.close(connection.session);
        effects.into_iter().find_map(|effect| match effect {
            Effect::Send { bytes, .. } => Some(reply::parse(&bytes, usize::MAX).ok()??.0),
            _ => None,
        })
    }

    /// Returns whether the directory has all data of the process, which must not run afterwards.
    pub fn persist_and_stop(&mut self, now: Now) -> bool {
        match &self.aof_writer {
            Some(_) => self.is_aof_current(),
            None => self.save_and_stop(now).is_some(),
        }
    }

    /// Writes a snapshot, and returns it unless the server cannot begin one. This advances the server's clock
    /// and closes its connections, so the process must not run afterwards.
    pub fn save_and_stop(&mut self, mut now: Now) -> Option<&[u8]> {
        self.is_disk_full = false;
        for connection in std::mem::take(&mut self.inbound).into_values() {
            self.server.close(connection.session);
        }
        let earlier = self.directory.snapshot.take();
        for _ in 0..SAVE_TICKS_MAX {
            // Fails while a full sync is still being serialized.
            self.query(now, &["BGSAVE"]);
            now.mono = now.mono + Duration::from_millis(1);
            self.input(now, Input::Tick);
            if self.directory.snapshot.is_some() {
                self.directory.previous_snapshot = earlier;
                return self.directory.snapshot.as_deref();
            }
        }
        self.directory.snapshot = earlier;
        None
    }

    /// As in the daemon, the core gets a tick when a batch or a link has left work for it.
    fn run_until_idle(&mut self, now: Now) {
        let mut has_run = true;
        while has_run {
            if self.is_cache {
                let resident_bytes = self.server.keyspace().expires_len(0) as u64 * options::CACHED_KEY_BYTES;
                self.input(now, Input::Memory { resident_bytes });
            }
            self.run_connections(now);
            if self.server.take_wakeup() {
                self.input(now, Input::Tick);
            }
            has_run = self.run_aof_writer(now) | self.run_connections(now);
        }
    }

    /// Returns whether the core got an input.
    fn run_aof_writer(&mut self, now: Now) -> bool {
        let Some(writer) = &mut self.aof_writer else { return false };
        let durable = self.server.gate().durable();
        let files = &mut self.directory.aof;
        let events = writer.run(now.mono, &self.server, files, self.is_disk_full, self.fsync_max_us);
        let has_events = !events.is_empty();
        events.into_iter().for_each(|event| self.input(now, Input::Log(event)));
        if self.server.gate().durable() > durable {
            self.replica_links.retain_mut(|link| link.fsynced(now, &mut self.server, &mut self.out));
        }
        has_events
    }

    /// Returns whether any request has run.
    fn run_connections(&mut self, now: Now) -> bool {
        let mut has_run = false;
        self.inbound.retain(|id, connection| {
            has_run |= connection.run(now, *id, &mut self.server, &mut self.out.effects);
            if connection.has_ended() {
                self.server.close(connection.session);
                self.out.effects.push(Effect::Close { connection: *id });
            }
            !connection.has_ended()
        });
        has_run
    }

    fn input(&mut self, now: Now, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut actions = Vec::new();
            self.server.handle(now, input, &mut actions);
            inputs.extend(actions.into_iter().filter_map(|action| self.execute(now, action)));
        }
    }

    /// Returns the input that completes the action, if it has one.
    fn execute(&mut self, now: Now, action: Action) -> Option<Input> {
        let disk = if self.is_disk_full { Err(DISK_FULL.to_owned()) } else { Ok(()) };
        match action {
            Action::Log { level: Level::Debug, .. } | Action::Free(_) | Action::PurgeMemory => {}
            Action::Log { message, .. } => self.out.effects.push(Effect::Log(message)),
            Action::RecordLogWriter(run_id) => self.directory.aof.writer = disk.ok().map(|()| run_id),
            Action::Respond { session, reply } => self.server.respond(session, reply),
            Action::Keep { ticket, record } => return Some(self.store_state(ticket, (record, None), disk)),
            Action::KeepWithGroupId { ticket, record, group_id } => {
                return Some(self.store_state(ticket, (record, Some(group_id)), disk));
            }
            Action::KeepDivergent { report, .. } => {
                return Some(Input::DivergentKept { report, result: disk });
            }
            Action::StoreMap(_) if self.is_disk_full => self.unstored_map = Some(action),
            Action::StoreMap(map) => {
                self.unstored_map = None;
                self.directory.map = map.map(Vec::from);
                let map =
                    ClusterMap::decode(self.directory.map.as_ref()?).expect("the server stores a valid map");
                return Some(Input::MapStored { cluster_id: map.id, layout: map.version.layout });
            }
            // The daemon would retry. Without that, more servers restart with an old state.
            Action::StoreSharedState(_) | Action::AppendSharedState(_) if self.is_disk_full => {
                self.has_unstored_shared_state = true;
            }
            Action::StoreSharedState(bytes) => {
                (self.directory.shared_state, self.has_unstored_shared_state) = (bytes.map(Vec::from), false);
            }
            Action::AppendSharedState(_) if self.has_unstored_shared_state => {}
            Action::AppendSharedState(bytes) => {
                self.directory
                    .shared_state
                    .as_mut()
                    .expect("a journal begins with a whole state")
                    .extend(bytes);
            }
            Action::Release { ticket, .. } => {
                self.directory.state.take_if(|_| disk.is_ok());
                return Some(Input::Kept { ticket, result: disk });
            }
            Action::ForgetReleasedRole => {}
            // The simulated network has no connections for these logins, so they stay unknown.
            Action::CheckReadiness { tests_disk, .. } => {
                let disk_fault = disk.err().filter(|_| tests_disk);
                return Some(Input::ReadinessChecked { logins: Vec::new(), disk_fault, edited: Vec::new() });
            }
            Action::SnapshotBegin | Action::BaseBegin => {
                self.is_writing_base = matches!(action, Action::BaseBegin);
                self.snapshot_in_progress = Some(Default::default());
            }
            Action::BaseFromFullSync => unreachable!("the simulated link stores no snapshot"),
            Action::Exit { .. } => self.has_exited = true,
            Action::SnapshotCancel => {
                self.snapshot_in_progress = None;
                return Some(Input::SnapshotEnded { result: Err("cancelled".to_owned()) });
            }
            Action::SnapshotAbandon => self.snapshot_in_progress = None,
            Action::SnapshotPart { part, .. } => {
                let (encoder, bytes) = self.snapshot_in_progress.as_mut()?;
                bytes.extend(encoder.pack(part, &mut || {}));
                return Some(Input::SnapshotPartWritten);
            }
            Action::SnapshotEnd => {
                let (_, bytes) = self.snapshot_in_progress.take()?;
                match &mut self.aof_writer {
                    _ if disk.is_err() => {}
                    Some(writer) if self.is_writing_base => writer.new_base = Some(bytes),
                    _ => self.directory.previous_snapshot = self.directory.snapshot.replace(bytes),
                }
                return Some(Input::SnapshotEnded { result: disk });
            }
            Action::Follow { generation } => {
                self.close_replica_links();
                self.replica_links =
                    ReplicaLink::for_order(now, generation, self.has_large_syncs, &self.server);
            }
            Action::Restore(job) => return self.run_restore_job(now, job).map(Input::Restore),
            Action::Spill(spill::Job::Write { id, offset, bytes }) => {
                self.spill_file.resize(offset as usize, 0);
                self.spill_file.extend_from_slice(&bytes);
                let written = spill::Event::Written { offset, len: bytes.len() };
                return Some(Input::Spill(id, disk.map_or_else(spill::Event::WriteFailed, |()| written)));
            }
            Action::Spill(spill::Job::Read { id, offset, len }) => {
                let bytes = self.spill_file[offset as usize..][..len].to_vec();
                return Some(Input::Spill(id, spill::Event::Read { offset, bytes }));
            }
            Action::Spill(spill::Job::Remove) => self.spill_file.clear(),
            Action::Unfollow => self.close_replica_links(),
            Action::Link(action) => return self.execute_link_action(action),
            other => self.out.effects.push(Effect::Unexpected(format!("{other:?}"))),
        }
        None
    }

    fn store_state(
        &mut self,
        ticket: u64,
        state: (Record, Option<GroupId>),
        result: Result<(), String>,
    ) -> Input {
        self.has_outdated_state_file = result.is_err();
        if result.is_ok() {
            self.directory.state = Some(state);
        }
        Input::Kept { ticket, result }
    }

    fn close_replica_links(&mut self) {
        for mut link in std::mem::take(&mut self.replica_links) {
            link.close(&mut self.out);
        }
    }

    fn execute_link_action(&mut self, action: LinkAction) -> Option<Input> {
        let connection_of =
            |link: LinkId| self.cluster_links.iter().find(|(_, known)| **known == link).map(|(id, _)| *id);
        match action {
            LinkAction::Open { link, address } => {
                self.cluster_links.insert(self.out.dial(address), link);
            }
            LinkAction::Send { link, bytes } => {
                let connection = connection_of(link)?;
                self.out.effects.push(Effect::Send { connection, bytes: bytes.to_vec() });
                return Some(Input::Link(LinkEvent::Written { link, bytes: bytes.len() }));
            }
            LinkAction::Close { link } => {
                let connection = connection_of(link)?;
                self.cluster_links.remove(&connection);
                self.out.effects.push(Effect::Close { connection });
            }
        }
        None
    }
}
