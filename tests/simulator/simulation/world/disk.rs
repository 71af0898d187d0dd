//! Simulated sentinel disks: slow, full, torn in mid-sync, or faking syncs. The real log guarantees that a
//! sync is atomic and that the process exits if it fails.

use super::{Event, MS, World};
use crate::simulation::network::Host;
use vedette::sentinel::Input;
use vedette::sentinel::consensus::{Persist, Stored};

#[derive(Default)]
pub struct Disk {
    pub stored: Stored,
    /// For a disk that fakes syncs: the state that survives a power loss.
    synced: Option<Box<Stored>>,
    slow_us: u64,
    /// Every commit takes at least this long, for the whole run.
    pub commit_us: u64,
    /// Writes that are not durable yet. The first `syncing` of them are in the running commit.
    queue: Vec<Persist>,
    syncing: usize,
    /// Counts of this process's durable writes, and of those reported to it.
    durable: u64,
    reported: u64,
    pub full: bool,
    /// Crash in the next sync: whether that write survives, and when the process restarts.
    torn: Option<(bool, u64)>,
    generation: u64,
}

impl Disk {
    pub fn fakes_syncs(&self) -> bool {
        self.synced.is_some()
    }

    /// Discards the writes that were pending when the process died.
    pub fn restart(&mut self) {
        self.queue.clear();
        (self.syncing, self.durable, self.reported) = (0, 0, 0);
    }
}

impl World {
    /// Models the daemon's log writer: writes queue behind the running commit and share the next one.
    pub(super) fn persist(&mut self, index: usize, persist: Persist) {
        let disk = &mut self.sentinels[index].disk;
        disk.queue.push(persist);
        if disk.syncing == 0 {
            self.begin_commit(index);
        }
    }

    fn begin_commit(&mut self, index: usize) {
        let host = &mut self.sentinels[index];
        let disk = &mut host.disk;
        disk.syncing = disk.queue.len();
        let took_us = disk.commit_us + if disk.slow_us > 0 { self.rng.u64(1..=disk.slow_us) } else { 0 };
        if took_us == 0 {
            return self.end_commit(index);
        }
        let event = Event::Synced { sentinel: index, life: host.life };
        self.schedule(self.now_us + took_us, event);
    }

    fn end_commit(&mut self, index: usize) {
        let disk = &mut self.sentinels[index].disk;
        let batch: Vec<Persist> = disk.queue.drain(..std::mem::take(&mut disk.syncing)).collect();
        let (torn, full) = (disk.torn.take(), disk.full);
        if torn.map_or(!full, |(kept, _)| kept) {
            for persist in batch {
                self.checkers.persisted(index, &persist);
                crate::simulation::adapter::persist(&mut disk.stored, persist, &self.plan.shell_bugs);
                disk.durable += 1;
            }
        }
        if let Some((kept, restart_us)) = torn {
            self.note(format!("s{} dies in a sync (kept: {kept})", index + 1));
            self.kill_sentinel(index);
            self.restart_later(index, restart_us);
        } else if full {
            self.note(format!("s{} ends: its disk is full", index + 1));
            self.kill_sentinel(index);
            self.restart_later(index, 300 * MS);
        } else if !disk.queue.is_empty() {
            self.begin_commit(index);
        }
    }

    pub(super) fn synced(&mut self, index: usize, life: u64) {
        if self.sentinels[index].life == life {
            self.end_commit(index);
            self.report_persisted(index);
        }
    }

    pub(super) fn report_persisted(&mut self, index: usize) {
        let disk = &mut self.sentinels[index].disk;
        let early = if self.plan.shell_bugs.sends_before_sync { disk.queue.len() as u64 } else { 0 };
        let count = disk.durable + early;
        if count > disk.reported {
            disk.reported = count;
            self.input(index, Input::Persisted { count });
        }
    }

    pub(super) fn restart_later(&mut self, host: Host, after_us: u64) {
        let event = Event::Restart { host, keep_data: true, keep_dir: true };
        self.schedule(self.now_us + after_us, event);
    }

    pub(super) fn slow_disk(&mut self, index: usize, most_us: u64, for_us: u64) {
        self.sentinels[index].disk.slow_us = most_us;
        self.schedule_disk_repair(index, for_us);
    }

    pub(super) fn fill_disk(&mut self, index: usize, for_us: u64) {
        self.sentinels[index].disk.full = true;
        self.schedule_disk_repair(index, for_us);
    }

    pub(super) fn tear_disk(&mut self, index: usize, kept: bool, for_us: u64) {
        self.sentinels[index].disk.torn = Some((kept, for_us));
    }

    /// Fakes syncs for `for_us`, then loses power.
    pub(super) fn fake_syncs(&mut self, index: usize, for_us: u64) {
        let disk = &mut self.sentinels[index].disk;
        if disk.synced.is_none() {
            disk.synced = Some(Box::new(disk.stored.clone()));
        }
        self.schedule_disk_repair(index, for_us);
    }

    fn schedule_disk_repair(&mut self, index: usize, for_us: u64) {
        let disk = &mut self.sentinels[index].disk;
        disk.generation += 1;
        let generation = disk.generation;
        self.schedule(self.now_us + for_us, Event::DiskFaultEnd { host: index, generation });
    }

    pub(super) fn on_disk_repair(&mut self, index: Host, generation: u64) {
        if index >= self.sentinels.len() {
            let node = index - self.sentinels.len();
            self.nodes[node].node.disk_full = false;
            return;
        }
        if self.sentinels[index].disk.generation == generation {
            self.repair_disk(index);
        }
    }

    /// Ends the disk fault. A disk that faked syncs loses its unsynced writes.
    pub fn repair_disk(&mut self, index: usize) {
        let disk = &mut self.sentinels[index].disk;
        (disk.slow_us, disk.full, disk.torn) = (0, false, None);
        if let Some(synced) = disk.synced.take() {
            let lost = disk.stored != *synced;
            disk.stored = *synced;
            self.note(format!("power fails at s{}; lost something: {lost}", index + 1));
            if lost {
                self.checkers.record_disk_data_loss();
            }
            self.kill_sentinel(index);
            self.restart_later(index, 200 * MS);
        }
    }
}
