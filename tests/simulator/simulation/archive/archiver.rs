//! The archiver's shell in virtual time, around the real `Recorder`, and the store that it writes to.

use super::shard::{Shard, Values};
use std::collections::{BTreeMap, VecDeque};
use vedette::archive::format::{ObjectKind, ObjectName, Segment, ShardPath, SnapshotName};
use vedette::archive::record::{Action, Inventory, LinkRequest, Recorder, Settings};
use vedette::base::model::Offset;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Duration, Instant, Now};

const QUEUED_OBJECTS_MAX: usize = 12;

pub(super) enum Content {
    Snapshot(Values),
    Branch,
    Segment(Segment),
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) objects: BTreeMap<String, (ObjectName, Content)>,
    pub(super) down_until_ms: u64,
}

struct Upload {
    done_at: Instant,
    name: ObjectName,
    content: Content,
}

/// Dropping it is a crash, which loses its uploads.
pub(super) struct Archiver {
    recorder: Recorder,
    path: ShardPath,
    writer: u32,
    segment_bytes: usize,
    /// With the next offset, once the server has accepted the request.
    link: Option<(LinkRequest, Option<Offset>)>,
    uploads: VecDeque<Upload>,
    snapshot: Option<Upload>,
    steps: usize,
}

impl Archiver {
    pub(super) fn start(now: Now, rng: &mut Rng, path: ShardPath, store: &Store) -> Self {
        let mut inventory = Inventory::default();
        for name in store.objects.keys().filter(|name| name.starts_with(&path.to_string())) {
            let name = ObjectName::parse(name).unwrap();
            inventory.add(name.created_ms, name.kind);
        }
        let segment_bytes = if rng.bool() { 1000 } else { 100_000 };
        let settings =
            Settings { is_cluster: path.is_cluster, snapshot_every: Duration::from_secs(15), segment_bytes };
        Archiver {
            recorder: Recorder::new(now, settings, inventory),
            path,
            writer: rng.u32(..),
            segment_bytes,
            link: None,
            uploads: VecDeque::new(),
            snapshot: None,
            steps: 0,
        }
    }

    pub(super) fn lag(&self, now: Now) -> Option<Duration> {
        self.recorder.health().stored_until.map(|until| now.mono.since(until))
    }

    pub(super) fn is_uploading(&self) -> bool {
        !self.uploads.is_empty()
    }

    pub(super) fn gap(&self) -> Option<(u64, u64)> {
        self.recorder.health().gap
    }

    pub(super) fn step(&mut self, now: Now, rng: &mut Rng, shard: &Shard, store: &mut Store, is_cut: bool) {
        let addresses = Shard::addresses();
        if self.steps.is_multiple_of(20) {
            self.recorder.set_members(now, &addresses, Some(shard.master.to_string()));
        }
        if let Some(address) = addresses.get(self.steps % 5) {
            self.recorder.observe(now, address, shard.state(address.port.into()));
        }
        let is_full = self.uploads.len() >= QUEUED_OBJECTS_MAX;
        if !is_full {
            self.read(now, rng, shard, is_cut);
        }
        if self.steps.is_multiple_of(2) {
            self.recorder.tick(now, is_full);
        }
        self.steps += 1;
        for action in self.recorder.take_actions() {
            self.execute(now, rng, shard, action);
        }
        self.upload(now, store);
    }

    fn read(&mut self, now: Now, rng: &mut Rng, shard: &Shard, is_cut: bool) {
        let Some((request, next)) = &mut self.link else { return };
        let state = shard.state(request.address.port.into()).filter(|state| state.replid == request.replid);
        let Some(state) = state else { return self.recorder.link_failed(now, false) };
        let Some(next) = next else {
            let offset = request.offset.unwrap_or(state.offset);
            let is_refused = state.backlog_start > Some(offset);
            if is_refused || offset > state.offset || !state.can_serve {
                return self.recorder.link_failed(now, is_refused);
            }
            *next = Some(offset);
            return self.recorder.connected(now, offset);
        };
        let end = if is_cut || rng.bool() { rng.u64(*next..=state.offset) } else { state.offset };
        self.recorder.received(now, &shard.stream[*next as usize..end as usize]).unwrap();
        *next = end;
        if is_cut {
            self.recorder.link_failed(now, false);
        }
    }

    fn execute(&mut self, now: Now, rng: &mut Rng, shard: &Shard, action: Action) {
        let mut upload = |kind, content, duration_ms| {
            let (shard, created_ms) = (self.path.clone(), now.wall.0);
            let name = ObjectName { shard, created_ms, writer: self.writer, is_encrypted: false, kind };
            Upload { done_at: now.mono + Duration::from_millis(rng.u64(..duration_ms)), name, content }
        };
        match action {
            Action::Connect(request) => assert!(self.link.replace((request, None)).is_none()),
            Action::Disconnect => self.link = None,
            Action::StoreBranch(branch) => {
                self.uploads.push_back(upload(ObjectKind::Branch(branch), Content::Branch, 100));
            }
            Action::StoreSegment(segment) => {
                assert!(segment.stream.len() < 2 * self.segment_bytes);
                let decoded =
                    Segment::decode(&segment.name, &segment.encode(Vec::new()).unwrap()[..]).unwrap();
                self.uploads.push_back(upload(
                    ObjectKind::Segment(segment.name),
                    Content::Segment(decoded),
                    100,
                ));
            }
            Action::Snapshot(address) => {
                let position = shard.position(address.port.into());
                let kind = ObjectKind::Snapshot(SnapshotName {
                    replid: shard.replid.clone(),
                    offset: position.offset,
                });
                assert!(
                    self.snapshot.replace(upload(kind, Content::Snapshot(position.values), 1500)).is_none()
                );
            }
        }
    }

    fn upload(&mut self, now: Now, store: &mut Store) {
        let is_up = now.mono >= Instant::from_millis(store.down_until_ms);
        let mut put =
            |upload: Upload| store.objects.insert(upload.name.to_string(), (upload.name, upload.content));
        if is_up && self.uploads.front().is_some_and(|upload| upload.done_at <= now.mono) {
            put(self.uploads.pop_front().unwrap());
            self.recorder.stored();
        }
        if let Some(upload) = self.snapshot.take_if(|upload| upload.done_at <= now.mono) {
            let ObjectKind::Snapshot(snapshot) = upload.name.kind.clone() else { unreachable!() };
            self.recorder.snapshot_ended(now, is_up.then_some((upload.name.created_ms, snapshot)));
            if is_up {
                put(upload);
            }
        }
    }
}
