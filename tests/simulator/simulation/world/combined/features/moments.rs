//! Restores past moments from the archive with the production timeline. I63: each slot gets what its master held
//! within a second of that moment. I64: a later restore of the moment gives the same data.

use super::archive_link::poll;
use super::archiver::clock;
use crate::simulation::SECOND;
use crate::simulation::check::Verdict;
use crate::simulation::cluster::Key;
use crate::simulation::combined::features::{Bug, FeatureCount};
use crate::simulation::process::replayed_writes;
use crate::simulation::values::Values;
use crate::simulation::world::processes::Endpoint;
use crate::simulation::world::{MS, World};
use std::collections::BTreeMap;
use vedette::archive::format::{ObjectKind, ObjectName, Segment, ShardPath};
use vedette::archive::moment::Target;
use vedette::archive::record::Inventory;
use vedette::archive::timeline::{Chain, Timeline};
use vedette::base::model::ReplId;

const PRECISION_US: u64 = SECOND;
/// The longest time between two samples of a running master whose number of keys is constant.
const SAMPLE_US: u64 = 100 * MS;

struct Sample {
    at_us: u64,
    key_count: usize,
    writes: Values,
    /// By key, the group that owns its slot.
    owners: Vec<usize>,
}

/// What each process held while it followed no other server.
#[derive(Default)]
pub(super) struct MasterHistory(BTreeMap<Endpoint, Vec<Sample>>);

impl World {
    pub(super) fn record_master_data(&mut self, node: usize) {
        let Some(process) = self.process_on(node).filter(|it| !it.has_replica_link()) else { return };
        let (endpoint, key_count, combined) = (self.endpoint(node), process.key_count(), self.combined());
        let last = combined.features.master_history.0.get(&endpoint).and_then(|samples| samples.last());
        if last.is_none_or(|last| last.key_count != key_count || last.at_us + SAMPLE_US <= self.now_us) {
            let (writes, owners) = (process.writes_in_memory(), combined.checker.owners.clone());
            let sample = Sample { at_us: self.now_us, key_count, writes, owners };
            self.features().master_history.0.entry(endpoint).or_default().push(sample);
        }
    }
}

pub(super) enum Object {
    Snapshot(Vec<u8>),
    Branch,
    Segment(Segment),
}

/// When a group last took a write. During an outage, the archive restores the state before it.
#[derive(Clone, Default)]
struct LastWrite {
    at_us: u64,
    replid: Option<ReplId>,
    /// The last write under another replication ID.
    before_master_us: u64,
}

struct Moment {
    at_us: u64,
    unix_ms: u64,
    /// By key.
    last_writes: Vec<LastWrite>,
    first_answer: Option<Values>,
    objects_at_first_answer: usize,
}

impl Moment {
    fn wrong_keys(&self, world: &World, restored: &Values) -> Vec<Key> {
        let is_right = |key: Key| self.was_on_master(world, key, restored, self.last_writes[key].at_us);
        Vec::from_iter((0..world.cluster().plan.keys).filter(|key| !is_right(*key)))
    }

    /// One input can have several writes, so the data may lie between two consecutive samples.
    fn was_on_master(&self, world: &World, key: Key, restored: &Values, since_us: u64) -> bool {
        let is_compared = |id: u64| world.combined().checker.key_of(id) == key && !world.may_be_evicted(id);
        world.combined().features.master_history.0.iter().any(|((node, _), samples)| {
            // Servers that exchange addresses before they are supervised also exchange their groups.
            let is_owner = |sample: &&Sample| {
                sample.owners[key] == world.group_of(*node)
                    || (world.combined().waits.has_changed_addresses
                        && sample.writes.newest().any(is_compared))
            };
            samples.iter().zip(&samples[1..]).any(|(before, after)| {
                before.at_us <= self.at_us + PRECISION_US
                    && after.at_us + PRECISION_US >= since_us
                    && [before, after].iter().any(is_owner)
                    && !restored
                        .without(&after.writes)
                        .any(|id| !before.writes.contains(id) && is_compared(id))
                    && !before.writes.without(restored).any(|id| after.writes.contains(id) && is_compared(id))
            })
        })
    }
}

#[derive(Default)]
pub(super) struct Archive {
    objects: Vec<(ObjectName, Object)>,
    moments: Vec<Moment>,
    /// By snapshot and stream, the result of their replay.
    replays: BTreeMap<(Vec<u8>, Vec<u8>), Values>,
}

impl Archive {
    pub(super) fn put(
        &mut self,
        world: &mut World,
        path: &ShardPath,
        created_ms: u64,
        kind: ObjectKind,
        mut object: Object,
    ) {
        let name = ObjectName { shard: path.clone(), created_ms, writer: 1, is_encrypted: false, kind };
        world.note(format!("archiver: stores {name}"));
        match &mut object {
            Object::Branch if world.has_bug(Bug::ArchiveDropsOldBranches) => self.objects.clear(),
            Object::Branch => world.count_feature(FeatureCount::ArchivedBranches, 1),
            Object::Segment(segment) if world.has_bug(Bug::ArchiveAltersKeys) => {
                memchr::memmem::find(&segment.stream, b"}@")
                    .into_iter()
                    .for_each(|at| segment.stream[at + 1] = b'#');
            }
            _ => {}
        }
        self.objects.push((name, object));
    }

    pub(super) fn inventory(&self, path: &ShardPath) -> Inventory {
        let mut inventory = Inventory::default();
        for (name, _) in self.objects.iter().filter(|(name, _)| name.shard == *path) {
            inventory.add(name.created_ms, name.kind.clone());
        }
        inventory
    }

    pub(super) fn add_moment(&mut self, world: &mut World) {
        let mut last_writes = Vec::new();
        for (key, group) in world.combined().checker.owners.clone().into_iter().enumerate() {
            let last = self.moments.last().map(|moment| moment.last_writes[key].clone()).unwrap_or_default();
            last_writes.push(match world.combined().last_acknowledged.get(&group).copied() {
                Some((node, at_us)) if world.is_committed_master(node) => {
                    let replid = poll(world, node).map(|state| state.replid);
                    let before_master_us =
                        if replid == last.replid { last.before_master_us } else { last.at_us };
                    LastWrite { at_us, replid, before_master_us }
                }
                // A master that has died since the last moment may have ended before the archiver could connect.
                _ => last,
            });
        }
        self.moments.push(Moment {
            at_us: world.now_us,
            unix_ms: clock(world).wall.0,
            last_writes,
            first_answer: None,
            objects_at_first_answer: 0,
        });
    }

    /// Whether any object names the replication ID, if only as the parent of another.
    fn knows(&self, replid: &ReplId) -> bool {
        self.objects.iter().any(|(name, _)| match &name.kind {
            ObjectKind::Snapshot(snapshot) => snapshot.replid == *replid,
            ObjectKind::Branch(branch) => branch.replid == *replid || branch.parent == *replid,
            ObjectKind::Segment(segment) => segment.replid == *replid,
        })
    }

    /// A master that passed its stream to neither the archiver nor its successor looks like a part of the outage.
    fn precedes_unknown_master(&self, world: &World, moment: &Moment, key: Key, restored: &Values) -> bool {
        let LastWrite { replid, before_master_us, .. } = &moment.last_writes[key];
        replid.as_ref().is_some_and(|replid| !self.knows(replid))
            && moment.was_on_master(world, key, restored, *before_master_us)
    }

    pub(super) fn check(&mut self, world: &mut World) {
        let names = self.objects.iter().map(|(name, _)| (name.clone(), 1));
        let timelines = Timeline::from_objects_at(names, clock(world).wall.0);
        let mut moments = std::mem::take(&mut self.moments);
        for moment in &mut moments {
            let verdict = self.check_moment(world, &timelines, moment);
            world.check(verdict);
        }
        self.moments = moments;
    }

    pub(super) fn count_gaps(&self, world: &mut World) {
        let is_refused = |moment: &&Moment| moment.first_answer.is_none();
        let first = self.moments.iter().take_while(is_refused).count();
        let gaps = self.moments[first..].iter().rev().skip_while(is_refused).filter(is_refused).count();
        world.count_feature(FeatureCount::MomentsInGaps, gaps as u64);
    }

    fn check_moment(&mut self, world: &mut World, timelines: &[Timeline], moment: &mut Moment) -> Verdict {
        let at = moment.at_us as f64 / 1e6;
        match (&moment.first_answer, self.restore(world, timelines, moment.unix_ms)) {
            (None, Err(_)) => {}
            (None, Ok(restored)) => {
                let wrong_keys = moment.wrong_keys(world, &restored);
                let is_excused = |key: Key| self.precedes_unknown_master(world, moment, key, &restored);
                if let Some(key) = wrong_keys.iter().copied().find(|key| !is_excused(*key)) {
                    let writes = Vec::from_iter(
                        restored.newest().filter(|id| world.combined().checker.key_of(*id) == key),
                    );
                    return Err(violation!(
                        I63,
                        "{at:.3} restores key {key} as {writes:?}, which no master had then"
                    ));
                }
                (moment.first_answer, moment.objects_at_first_answer) = (Some(restored), self.objects.len());
                let count = match wrong_keys.is_empty() {
                    true => FeatureCount::RestoredMoments,
                    false => FeatureCount::MomentsOfUnknownMasters,
                };
                world.count_feature(count, 1);
            }
            (Some(first), Ok(later)) if self.is_completed_late(world, moment, first, &later) => {
                moment.first_answer = Some(later);
                world.count_feature(FeatureCount::MomentsCompletedLate, 1);
            }
            (Some(first), Ok(later)) => {
                if let Some(id) = first.without(&later).chain(later.without(first)).next() {
                    return Err(violation!(I64, "two restores of {at:.3} differ in write {id}"));
                }
                world.count_feature(FeatureCount::RepeatedMoments, 1);
            }
            (Some(_), Err(reason)) => {
                return Err(violation!(I64, "{at:.3} can no longer be restored: {reason}"));
            }
        }
        Ok(())
    }

    fn is_completed_late(&self, world: &World, moment: &Moment, first: &Values, later: &Values) -> bool {
        let segments = |objects: usize| {
            self.objects.iter().take(objects).filter_map(|(_, object)| match object {
                Object::Segment(segment) => Some(segment),
                _ => None,
            })
        };
        // Only a later mark gives a write its time.
        let is_marked = |segment: &Segment, at: usize| {
            segments(moment.objects_at_first_answer).any(|it| {
                it.name.replid == segment.name.replid && it.name.resume > segment.name.start + at as u64
            })
        };
        // The proxy repeats a discarded write on the next master. The time of that copy says nothing about the first.
        let was_archived = |id: u64| {
            let key = world.key_of_write(id) + "\r\n";
            let copies = Vec::from_iter(
                segments(usize::MAX)
                    .filter_map(|it| memchr::memmem::find(&it.stream, key.as_bytes()).map(|at| (it, at))),
            );
            let is_dated = |replid: &ReplId| {
                copies.iter().any(|(it, at)| it.name.replid == *replid && is_marked(it, *at))
            };
            !copies.is_empty() && copies.iter().all(|(it, _)| is_dated(&it.name.replid))
        };
        let branches = self.objects.iter().filter(|(_, object)| matches!(object, Object::Branch));
        branches.count() > 1
            && first.without(later).all(|id| world.may_be_evicted(id))
            && later.without(first).next().is_some()
            && !later.without(first).any(was_archived)
            && moment.wrong_keys(world, later).is_empty()
    }

    fn restore(&mut self, world: &World, timelines: &[Timeline], unix_ms: u64) -> Result<Values, String> {
        let chosen = Timeline::choose(timelines, Target::Time(unix_ms), &mut |name| {
            Ok(self.segment(name).header.clone())
        });
        let (_, plan) = chosen.map_err(|directories| format!("it is in one of {directories:?}"))?;
        let slot_of = |id: u64| world.cluster().plan.slot_of(world.combined().checker.key_of(id));
        let mut restored = Values::default();
        for part in plan.map_err(|error| error.to_string())?.parts {
            let writes = self.replay(world, &part.chain);
            match &part.slots {
                Some(slots) => restored.extend(writes.newest().filter(|id| slots.contains(slot_of(*id)))),
                None => restored.add(writes),
            }
        }
        Ok(restored)
    }

    fn object(&self, name: &ObjectName) -> &Object {
        let found =
            self.objects.iter().find(|(known, _)| known.created_ms == name.created_ms && known == name);
        &found.expect("a plan names only stored objects").1
    }

    fn segment(&self, name: &ObjectName) -> &Segment {
        let Object::Segment(segment) = self.object(name) else { panic!("{name} is not a segment") };
        segment
    }

    fn replay(&mut self, world: &World, chain: &Chain) -> &Values {
        let Object::Snapshot(snapshot) = self.object(&chain.snapshot) else { panic!("not a snapshot") };
        let (snapshot, mut stream) = (snapshot.clone(), Vec::new());
        for step in &chain.steps {
            let segment = self.segment(&step.segment);
            let [start, end] =
                [step.range.start, step.range.end].map(|it| (it - segment.name.start) as usize);
            stream.extend_from_slice(&segment.stream[start..end]);
        }
        self.replays.entry((snapshot, stream)).or_insert_with_key(|(snapshot, stream)| {
            replayed_writes(clock(world), chain.snapshot.shard.is_cluster, snapshot, stream)
                .expect("archived objects can be replayed")
        })
    }
}
