//! A group or cluster with writes, faults and archivers, and the record of what each key held when.

use super::archiver::{Archiver, Store};
use super::shard::{KEYS, SERVERS, Shard, slots_of};
use super::{Faults, Shape};
use std::ops::RangeInclusive;
use vedette::archive::format::{ObjectKind, ShardPath};
use vedette::base::model::cluster::SlotSet;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Instant, Now, Wall};

pub(super) const START_MS: u64 = 1_800_000_000_000;
const STEP_MS: u64 = 20;

/// A committed move whose source and target get the new map at these times.
struct Move {
    key: usize,
    release_ms: u64,
    acquire_ms: u64,
}

pub(super) struct World {
    pub(super) now_ms: u64,
    pub(super) store: Store,
    /// For each key, the times and values of the writes that no failover has discarded. Values ascend.
    pub(super) writes: [Vec<(u64, u64)>; KEYS],
    /// Also those that were discarded.
    pub(super) all_writes: [Vec<(u64, u64)>; KEYS],
    pub(super) abandoned_writes: usize,
    /// For each clock that was set back, the times that it may show again.
    pub(super) clock_returns: Vec<RangeInclusive<u64>>,
    /// For each process, its restart time and an archiver for each shard.
    pub(super) processes: Vec<(u64, Vec<Archiver>)>,
    pub(super) shape: Shape,
    rng: Rng,
    shards: Vec<Shard>,
    owners: [usize; KEYS],
    moving: Option<Move>,
    layout: u64,
    value: u64,
    idle_until_ms: u64,
    last_promotion_ms: u64,
    last_move_ms: u64,
    reinstalled_ms: Vec<u64>,
    /// How far the clocks of the masters and of the archivers are ahead.
    clock_errors_ms: [i64; 2],
    /// The first process does not run until then.
    paused_until_ms: u64,
}

impl World {
    pub(super) fn new(seed: u64, shape: Shape, faults: Faults) -> Self {
        let mut rng = Rng::with_seed(seed);
        let count = if shape == Shape::Cluster { 2 } else { 1 };
        let backlog_size = if faults >= Faults::WithLoss { 8000 } else { 1 << 30 };
        let mut world = World {
            now_ms: START_MS,
            store: Store::default(),
            writes: std::array::from_fn(|_| vec![(0, 1)]),
            all_writes: std::array::from_fn(|_| vec![(0, 1)]),
            abandoned_writes: 0,
            clock_returns: Vec::new(),
            processes: (0..rng.usize(1..=2)).map(|_| (0, Vec::new())).collect(),
            shards: (0..count).map(|_| Shard::new(&mut rng, shape != Shape::Stock, backlog_size)).collect(),
            owners: std::array::from_fn(|key| key % count),
            rng,
            shape,
            moving: None,
            layout: 1,
            value: 1,
            idle_until_ms: 0,
            last_promotion_ms: 0,
            last_move_ms: START_MS,
            reinstalled_ms: Vec::new(),
            clock_errors_ms: [0; 2],
            paused_until_ms: 0,
        };
        if shape == Shape::Cluster {
            (0..count).for_each(|shard| world.announce_slots(shard));
        }
        world
    }

    pub(super) fn now(&self) -> Now {
        Now {
            mono: Instant::from_millis(self.now_ms),
            wall: Wall(self.now_ms.saturating_add_signed(self.clock_errors_ms[1])),
        }
    }

    pub(super) fn run(&mut self, duration_ms: u64, faults: Option<Faults>) {
        for _ in 0..duration_ms / STEP_MS {
            self.now_ms += STEP_MS;
            self.promote();
            match faults {
                Some(faults) => self.inject(faults),
                None => {
                    self.shards.iter_mut().for_each(|shard| shard.lag_ms = [0; SERVERS]);
                    self.set_clocks([0; 2]);
                }
            }
            self.continue_move();
            self.write();
            self.shards.iter_mut().for_each(|shard| shard.end_turn(self.now_ms));
            self.run_archivers(faults > Some(Faults::OfServers));
        }
    }

    /// Whether no master was down in the last 2 s. During a failover, no server hands out the last writes.
    pub(super) fn is_settled(&self) -> bool {
        self.now_ms >= self.last_promotion_ms + 2000
    }

    fn about_every(&mut self, period_ms: u64) -> bool {
        self.rng.u64(..period_ms) < STEP_MS
    }

    fn write(&mut self) {
        let key = self.rng.usize(..KEYS);
        let shard = &mut self.shards[self.owners[key]];
        let is_frozen = self.moving.as_ref().is_some_and(|moving| moving.key == key);
        if is_frozen || shard.promotion_ms.is_some() || self.now_ms < self.idle_until_ms {
            return;
        }
        self.value += 1;
        let value = self.value;
        if self.rng.u8(..4) == 0 {
            let padding = "x".repeat(if self.rng.u8(..20) == 0 { 2500 } else { 1 });
            let commands = [
                "MULTI".into(),
                format!("SET {key} 0"),
                format!("DEL {padding}"),
                format!("SET {key} {value}"),
                "EXEC".into(),
            ];
            shard.append(self.now_ms, &commands, |values| values[key] = value);
        } else {
            shard.set(self.now_ms, key, value);
        }
        self.writes[key].push((self.now_ms, value));
        self.all_writes[key].push((self.now_ms, value));
    }

    fn inject(&mut self, faults: Faults) {
        let index = self.rng.usize(..self.shards.len());
        if self.about_every(2000) {
            self.shards[index].lag_ms[self.rng.usize(..SERVERS)] =
                self.rng.choice([0, 40, 200, 3000]).unwrap();
        }
        if self.about_every(15_000) {
            self.idle_until_ms = self.now_ms + self.rng.u64(..7000);
        }
        if self.moving.is_none() && self.shards.iter().all(|shard| shard.promotion_ms.is_none()) {
            if self.about_every(5000) && self.is_last_branch_stored(index) {
                self.last_promotion_ms = self.now_ms + self.rng.u64(..3000);
                self.shards[index].promotion_ms = Some(self.last_promotion_ms);
            } else if self.shape == Shape::Cluster && self.is_settled() && self.about_every(4000) {
                self.begin_move();
            } else if self.shape == Shape::Bundled && faults >= Faults::WithLoss && self.about_every(15_000) {
                self.restore();
            } else if faults == Faults::Disasters {
                self.inject_disaster();
            }
        }
        if faults > Faults::OfServers && self.about_every(8000) {
            let process = self.rng.usize(..self.processes.len());
            self.processes[process] = (self.now_ms + self.rng.u64(..4000), Vec::new());
        }
        if faults > Faults::OfServers && self.about_every(25_000) {
            self.store.down_until_ms = self.now_ms + self.rng.u64(..14_000);
        }
    }

    pub(super) fn installation_at(&self, time_ms: u64) -> String {
        self.reinstalled_ms.partition_point(|&ms| ms <= time_ms).to_string()
    }

    /// Whether no archiver holds back an object that it has dated earlier than those in the store.
    pub(super) fn has_stored_everything(&self) -> bool {
        let mut archivers = self.processes.iter().flat_map(|(_, archivers)| archivers);
        self.now_ms > self.paused_until_ms + 1000 && !archivers.any(Archiver::is_uploading)
    }

    fn inject_disaster(&mut self) {
        if self.about_every(12_000) {
            self.last_promotion_ms = self.now_ms + self.rng.u64(..4000);
            for shard in &mut self.shards {
                shard.lose_power(self.rng.u64(self.last_move_ms..=self.now_ms), self.last_promotion_ms);
            }
        } else if self.about_every(25_000) {
            self.lose_all_data();
        } else if self.about_every(6000) {
            let error_ms = self.rng.choice([-600_000, -2500, -400, 400, 2500, 600_000]).unwrap();
            let errors = self.rng.choice([[error_ms, 0], [0, error_ms], [error_ms; 2]]).unwrap();
            self.set_clocks(if self.clock_errors_ms == [0; 2] { errors } else { [0; 2] });
        } else if self.about_every(12_000) {
            self.paused_until_ms = self.now_ms + self.rng.u64(..6000);
        }
    }

    fn set_clocks(&mut self, errors_ms: [i64; 2]) {
        for (old, new) in self.clock_errors_ms.into_iter().zip(errors_ms).filter(|(old, new)| new < old) {
            let [from, to] = [new, old].map(|error| self.now_ms.saturating_add_signed(error));
            self.clock_returns.push(from..=to);
        }
        self.clock_errors_ms = errors_ms;
        self.shards.iter_mut().for_each(|shard| shard.clock_error_ms = errors_ms[0]);
    }

    /// The servers restart empty, or the fleet is installed again.
    fn lose_all_data(&mut self) {
        self.set_clocks([0; 2]);
        self.reinstalled_ms.extend(self.rng.bool().then_some(self.now_ms));
        self.processes.iter_mut().for_each(|process| *process = (self.now_ms + 2000, Vec::new()));
        self.writes = std::array::from_fn(|_| vec![(0, 1)]);
        self.last_move_ms = self.now_ms;
        for index in 0..self.shards.len() {
            self.shards[index] = Shard::new(&mut self.rng, self.shape != Shape::Stock, 8000);
            if self.shape == Shape::Cluster {
                self.announce_slots(index);
            }
        }
    }

    /// A server remembers one branch, so that of an earlier failover is known only to the archive.
    fn is_last_branch_stored(&self, shard: usize) -> bool {
        let Shard { replid, parent, .. } = &self.shards[shard];
        let mut kinds = self.store.objects.values().map(|(name, _)| &name.kind);
        parent.is_none() || kinds.any(|kind| matches!(kind, ObjectKind::Branch(it) if it.replid == *replid))
    }

    fn promote(&mut self) {
        for (index, shard) in self.shards.iter_mut().enumerate() {
            if shard.promotion_ms.is_some_and(|time_ms| time_ms <= self.now_ms) {
                shard.promote(&mut self.rng);
                let values = shard.position(shard.master).values;
                for key in (0..KEYS).filter(|&key| self.owners[key] == index) {
                    self.abandoned_writes +=
                        self.writes[key].extract_if(.., |write| write.1 > values[key]).count();
                }
            }
        }
    }

    fn restore(&mut self) {
        self.value += 1;
        self.shards[0].append(self.now_ms, &["VEDETTE RESTORED id".into()], |values| values.fill(self.value));
        self.writes.iter_mut().chain(&mut self.all_writes).for_each(|it| it.push((self.now_ms, self.value)));
    }

    fn begin_move(&mut self) {
        let key = self.rng.usize(..KEYS);
        (self.owners[key], self.layout) = (1 - self.owners[key], self.layout + 1);
        self.shards[self.owners[key]].set(self.now_ms, key, self.writes[key].last().unwrap().1);
        let [release_ms, acquire_ms] = [(); 2].map(|()| self.now_ms + STEP_MS * self.rng.u64(1..10));
        self.moving = Some(Move { key, release_ms, acquire_ms });
    }

    fn continue_move(&mut self) {
        let Some(Move { key, release_ms, acquire_ms }) = self.moving else { return };
        let target = self.owners[key];
        if self.now_ms == release_ms {
            self.announce_slots(1 - target);
            self.shards[1 - target].set(self.now_ms, key, 0);
        }
        if self.now_ms == acquire_ms {
            self.announce_slots(target);
        }
        if self.now_ms == release_ms.max(acquire_ms) {
            self.shards.iter_mut().for_each(Shard::wait_for_replicas);
            (self.moving, self.last_move_ms) = (None, self.now_ms);
        }
    }

    fn announce_slots(&mut self, shard: usize) {
        let slots = SlotSet::from_ranges((0..KEYS).filter(|&key| self.owners[key] == shard).map(slots_of));
        self.shards[shard].set_slots(self.now_ms, self.layout, slots);
    }

    fn run_archivers(&mut self, may_cut: bool) {
        let (now, is_cluster) = (self.now(), self.shape == Shape::Cluster);
        let id = self.installation_at(self.now_ms);
        let paused = usize::from(self.now_ms < self.paused_until_ms);
        for (restart_ms, archivers) in &mut self.processes[paused..] {
            if archivers.is_empty() && self.now_ms >= self.store.down_until_ms.max(*restart_ms) {
                archivers.extend((0..self.shards.len()).map(|shard| {
                    let path = ShardPath {
                        name: "data".into(),
                        is_cluster,
                        id: id.clone(),
                        shard: shard.to_string(),
                    };
                    Archiver::start(now, &mut self.rng, path, &self.store)
                }));
            }
            for (archiver, shard) in archivers.iter_mut().zip(&self.shards) {
                let is_cut = may_cut && self.rng.u8(..150) == 0;
                archiver.step(now, &mut self.rng, shard, &mut self.store, is_cut);
            }
        }
    }
}
