//! Runs the production recorder for each shard. This is the simulator's counterpart of `fleet` and `shard` in
//! `archive/io/run`. The store never fails here; `simulation/archive` covers that.

use super::archive_link::{SnapshotTransfer, SyncConnection, poll};
use super::moments::{Archive, Object};
use crate::simulation::cluster::{CLUSTER, group_name};
use crate::simulation::process::ConnectionId;
use crate::simulation::world::World;
use std::collections::BTreeMap;
use vedette::archive::format::{ObjectKind, ShardPath};
use vedette::archive::record::{Action, LinkRequest, Recorder, Settings};
use vedette::base::model::info::Info;
use vedette::base::model::{Address, Offset, ReplId};
use vedette::base::stdx::time::{Duration, Instant, Now};

#[derive(Default)]
pub(super) struct Archiver {
    /// By group.
    shards: BTreeMap<usize, Shard>,
    /// The ID of the fleet, and that of its group.
    group_id: Option<(String, String)>,
    archive: Archive,
}

struct Shard {
    group: usize,
    path: ShardPath,
    recorder: Recorder,
    members: Vec<Address>,
    link: Option<Link>,
    snapshot: Option<SnapshotTransfer>,
}

struct Link {
    connection: SyncConnection,
    /// Until the server has accepted it.
    requested: Option<ReplId>,
    offset: Offset,
    is_to_master: bool,
}

/// All hosts but the sentinels have the same wall clock.
pub(super) fn clock(world: &World) -> Now {
    Now { mono: Instant::from_micros(world.now_us), ..world.process_now(0) }
}

impl Archiver {
    pub(super) fn take_turn(&mut self, world: &mut World) {
        if world.is_turn_of(400) {
            self.discover(world);
        }
        if world.is_turn_of(100) {
            self.shards.values_mut().for_each(|shard| shard.tick(world, &mut self.archive));
        }
        if world.is_turn_of(700) {
            self.archive.add_moment(world);
            self.archive.check(world);
        }
    }

    fn installation_id(&mut self, world: &mut World) -> Option<String> {
        let (_, ledger) = world.answering_sentinel()?;
        if world.cluster().plan.shards > 0 {
            let map = &ledger.clusters.get(CLUSTER)?.map;
            return (!map.shards.is_empty()).then(|| map.id.to_string());
        }
        let fleet = ledger.cluster_id.clone();
        if self.group_id.as_ref().is_none_or(|(known, _)| *known != fleet) {
            let master = (0..world.plan.nodes).find(|node| world.is_committed_master(*node))?;
            let info = world.server_info(master)?;
            let id = Info::parse(&info).get("vedette_group_id").filter(|id| !id.is_empty())?;
            self.group_id = Some((fleet, id.to_owned()));
        }
        self.group_id.clone().map(|(_, id)| id)
    }

    fn discover(&mut self, world: &mut World) {
        let Some(id) = self.installation_id(world) else { return };
        let (now, is_cluster) = (clock(world), world.cluster().plan.shards > 0);
        for group in 0..world.group_count() {
            let Some((_, ledger)) = world.answering_sentinel() else { return };
            let path =
                ShardPath { name: "data".into(), is_cluster, id: id.clone(), shard: group_name(group) };
            let is_shard = ledger.clusters.get(CLUSTER).is_none_or(|it| it.map.shard(&path.shard).is_some());
            let members = ledger.group(&path.shard).filter(|_| is_shard).map(|group| {
                let run_id = group.run_id.as_ref().filter(|_| !group.odown).map(ToString::to_string);
                (Vec::from_iter(group.instances().cloned()), run_id)
            });
            if self.shards.get(&group).is_some_and(|shard| shard.path != path || members.is_none()) {
                self.shards.remove(&group).unwrap().stop(world, &mut self.archive);
            }
            let Some((members, master_run_id)) = members else { continue };
            let shard = self.shards.entry(group).or_insert_with(|| {
                let settings =
                    Settings { is_cluster, snapshot_every: Duration::from_secs(4), segment_bytes: 4000 };
                let recorder = Recorder::new(now, settings, self.archive.inventory(&path));
                Shard { group, path, recorder, members: Vec::new(), link: None, snapshot: None }
            });
            shard.recorder.set_members(now, &members, master_run_id);
            shard.members = members;
        }
    }

    pub(super) fn receive(
        &mut self,
        world: &mut World,
        group: usize,
        id: ConnectionId,
        bytes: Option<Vec<u8>>,
    ) {
        let Some(shard) = self.shards.get_mut(&group) else { return };
        if shard.link.as_ref().is_some_and(|link| link.connection.id == id) {
            shard.receive_stream(world, bytes);
        } else if let Some(transfer) = shard.snapshot.as_mut().filter(|it| it.connection.id == id) {
            match bytes.and_then(|bytes| transfer.receive(clock(world).wall.0, &bytes)) {
                Some(false) => {}
                end => shard.end_snapshot(world, &mut self.archive, end.is_some()),
            }
        }
        shard.execute_actions(world, &mut self.archive);
    }

    pub(super) fn finish(&mut self, world: &mut World) {
        std::mem::take(&mut self.shards).into_values().for_each(|shard| shard.stop(world, &mut self.archive));
        self.archive.check(world);
        self.archive.count_gaps(world);
    }
}

impl Shard {
    fn tick(&mut self, world: &mut World, archive: &mut Archive) {
        let now = clock(world);
        for address in &self.members {
            self.recorder.observe(now, address, world.node_at(address).and_then(|node| poll(world, node)));
        }
        if let Some(link) =
            self.link.as_ref().filter(|link| link.requested.is_none() && world.is_turn_of(500))
        {
            let offset = if link.is_to_master { 0 } else { link.offset };
            link.connection.send(world, &format!("REPLCONF ACK {offset}"));
        }
        self.recorder.tick(now, false);
        self.execute_actions(world, archive);
    }

    fn stop(mut self, world: &mut World, archive: &mut Archive) {
        self.recorder.disconnect(clock(world));
        self.execute_actions(world, archive);
        self.end_snapshot(world, archive, false);
    }

    fn execute_actions(&mut self, world: &mut World, archive: &mut Archive) {
        let now = clock(world);
        for action in self.recorder.take_actions() {
            match action {
                Action::Connect(request) => self.connect(world, request),
                Action::Disconnect => {
                    self.link.take().into_iter().for_each(|link| link.connection.close(world))
                }
                Action::Snapshot(address) => match world.node_at(&address) {
                    Some(node) => self.snapshot = Some(SnapshotTransfer::open(world, self.group, node)),
                    None => self.recorder.snapshot_ended(now, None),
                },
                Action::StoreBranch(branch) => {
                    archive.put(world, &self.path, now.wall.0, ObjectKind::Branch(branch), Object::Branch);
                    self.recorder.stored();
                }
                Action::StoreSegment(segment) => {
                    let kind = ObjectKind::Segment(segment.name.clone());
                    archive.put(world, &self.path, now.wall.0, kind, Object::Segment(segment));
                    self.recorder.stored();
                }
            }
        }
    }

    fn connect(&mut self, world: &mut World, LinkRequest { address, replid, offset }: LinkRequest) {
        let polled = world.node_at(&address).and_then(|node| Some((node, poll(world, node)?)));
        let usable =
            polled.filter(|(_, it)| it.replid == replid && it.can_serve && offset <= Some(it.offset));
        let Some((node, state)) = usable else { return self.recorder.link_failed(clock(world), false) };
        let offset = offset.unwrap_or(state.offset);
        if state.backlog_start > Some(offset) {
            return self.recorder.link_failed(clock(world), true);
        }
        let request = format!("PSYNC {} {}", replid.as_str(), offset + 1);
        world.note(format!("archiver -> {address} {request}"));
        let connection = SyncConnection::open(world, self.group, node, &request);
        self.link = Some(Link { connection, requested: Some(replid), offset, is_to_master: state.is_master });
    }

    fn receive_stream(&mut self, world: &mut World, bytes: Option<Vec<u8>>) {
        let now = clock(world);
        let Some((link, bytes)) = self.link.as_mut().zip(bytes) else {
            return self.recorder.link_failed(now, false);
        };
        link.connection.input.extend(bytes);
        if let Some(replid) = &link.requested {
            let Some(reply) = link.connection.take_reply() else { return };
            if reply.strip_prefix("+CONTINUE ") != Some(replid.as_str()) {
                return self.recorder.link_failed(now, reply.starts_with("+FULLRESYNC"));
            }
            link.requested = None;
            self.recorder.connected(now, link.offset);
        }
        let stream = std::mem::take(&mut link.connection.input);
        link.offset += stream.len() as u64;
        let verdict = self.recorder.received(now, &stream);
        world.check(verdict.map_err(|error| violation!(I63, "the archiver cannot read the stream: {error}")));
    }

    fn end_snapshot(&mut self, world: &mut World, archive: &mut Archive, is_complete: bool) {
        let Some(SnapshotTransfer { connection, name, rdb, .. }) = self.snapshot.take() else { return };
        connection.close(world);
        let stored = name.filter(|_| is_complete);
        if let Some((created_ms, name)) = stored.clone() {
            archive.put(world, &self.path, created_ms, ObjectKind::Snapshot(name), Object::Snapshot(rdb));
        }
        self.recorder.snapshot_ended(clock(world), stored);
    }
}
