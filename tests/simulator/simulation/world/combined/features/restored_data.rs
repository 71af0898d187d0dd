//! I61 (P19): clients see the old data or the restored data, never a part.
//!
//! The backup has the older half of each slot's keys, and a *marker*: a key that no client writes. Once any server
//! serves a marker, the markers of all shards count as confirmed writes, so I32 and I33 protect the restore.
//!
//! P19 does not hold if a shard loses every restored copy, or keeps them only at addresses that the sentinels cannot
//! know. What a past time restores can change if writes or their time marks reach the archive late, as when a second
//! failover brings back what the first discarded.

use super::proxy::Proxy;
use crate::simulation::SECOND;
use crate::simulation::combined::Exemption;
use crate::simulation::combined::features::Bug;
use crate::simulation::combined::features::FeatureCount;
use crate::simulation::process::Process;
use crate::simulation::values::Values;
use crate::simulation::world::World;
use vedette::base::model::event::EventKind;

struct Slot {
    /// `None` once it has moved, because a server then rightly has a part of it.
    group: Option<usize>,
    marker: u64,
    in_backup: Values,
    /// Held at the time of the backup, and deleted by the restore.
    replaced: Values,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Uploaded,
    /// A server has begun to load the backup.
    Switching,
    Served {
        since_us: u64,
    },
}

pub(super) struct RestoredData {
    /// By key.
    slots: Vec<Slot>,
    stage: Stage,
    newest_write: u64,
    /// The outcome that the sentinels have announced.
    outcome: Option<EventKind>,
    /// The operator has replaced the fleet, and with it the record of the open restore.
    is_interrupted: bool,
}

impl RestoredData {
    pub(super) fn is_served(&self) -> bool {
        matches!(self.stage, Stage::Served { .. })
    }

    fn check_server(&mut self, world: &mut World, node: usize) -> Result<(), String> {
        if world.nodes[node].paused
            || world.query_process(node, &["DBSIZE"]).is_none_or(|it| it.error().is_some())
        {
            return Ok(());
        }
        let held = world.writes_in_memory(node);
        let own = self.slots.iter().filter(|slot| slot.group == Some(world.group_of(node)));
        let (restored, old): (Vec<&Slot>, Vec<&Slot>) = own.partition(|slot| held.contains(slot.marker));
        if restored.is_empty() {
            return check_old_data(world, node, &old.iter().map(|slot| slot.marker).collect());
        }
        for slot in restored.iter().chain(&old) {
            if let Some(id) = slot.in_backup.without(&held).next() {
                return Err(format!("serves a part of the backup, without write {id}"));
            }
            if let Some(id) = slot.replaced.newest().find(|id| held.contains(*id)) {
                return Err(format!("serves the old write {id} beside the restored data"));
            }
        }
        if self.outcome != Some(EventKind::RestoreDone) && !self.is_interrupted {
            return check_early_data(world, node);
        }
        if !self.is_served() {
            self.stage = Stage::Served { since_us: world.now_us };
            world.note("--- the restored data is served ---".into());
            if !self.is_interrupted {
                world.count_feature(FeatureCount::ServedRestores, 1);
                self.slots.iter().for_each(|slot| world.checker().confirm(slot.marker));
            }
        }
        Ok(())
    }
}

/// A replica without the staged file gets the data by a full sync, and holds its clients only on a sentinel's order.
fn check_early_data(world: &mut World, node: usize) -> Result<(), String> {
    if world.process_on(node).is_some_and(Process::has_staged_file) || world.is_master_with_lease(node) {
        return Err("serves restored data before the restore is done".into());
    }
    world.count_feature(FeatureCount::EarlyReplicaReads, 1);
    Ok(())
}

/// Replicas and deposed masters may be stale.
fn check_old_data(world: &mut World, node: usize, markers: &Values) -> Result<(), String> {
    let is_protected = |world: &World| {
        let checker = &world.combined().checker;
        checker.protects_any(markers) && !checker.accepts_loss(world.group_of(node))
    };
    if is_protected(world) && world.is_master_with_lease(node) {
        // This applies the exemptions that have arisen since the last periodic check.
        world.check_copies();
        if is_protected(world) {
            return Err("serves the old data after the restore".into());
        }
    }
    Ok(())
}

impl World {
    /// Returns the writes of each group's part.
    pub(super) fn create_backup(&mut self) -> Vec<Vec<u64>> {
        let (mut parts, mut slots, now_us) = (vec![Vec::new(); self.group_count()], Vec::new(), self.now_us);
        // If a failover discards one of these, the proxy sends it again, and it runs after the restore.
        let unanswered = self.features().proxy.as_ref().map(Proxy::unanswered_writes).unwrap_or_default();
        let is_old = |id: &u64| !unanswered.contains(*id);
        for (key, group) in self.combined().checker.owners.clone().into_iter().enumerate() {
            let held =
                self.writes_in_memory(self.committed_master_for(self.cluster().plan.nodes_of(group).start));
            let writes =
                Vec::from_iter(held.newest().filter(|id| self.combined().checker.key_of(*id) == key));
            let (newer, older) = writes.split_at(writes.len().div_ceil(2));
            let marker = self.checker().begin_write(key, now_us);
            let in_backup: Values = older.iter().copied().filter(is_old).chain([marker]).collect();
            parts[group].extend(in_backup.newest());
            let replaced = newer.iter().copied().filter(is_old).collect();
            if self.has_bug(Bug::RestoreKeepsOldKeys) {
                parts[group].extend(newer);
            }
            slots.push(Slot { group: Some(group), marker, in_backup, replaced });
        }
        let newest_write = slots.last().map_or(0, |slot| slot.marker);
        self.features().restored_data = Some(RestoredData {
            slots,
            stage: Stage::Uploaded,
            newest_write,
            outcome: None,
            is_interrupted: false,
        });
        parts
    }

    /// The writes in this server's staged file, from the first switch to the end of the restore.
    pub(in crate::simulation::world::combined) fn staged_writes(&self, node: usize) -> Values {
        let is_open = |data: &&RestoredData| {
            data.stage == Stage::Switching && data.outcome.is_none() && !data.is_interrupted
        };
        let host = &self.cluster().processes[node];
        let directory = host.process.as_ref().map_or(&host.directory, |process| &process.directory);
        let data = self.combined().features.restored_data.as_ref().filter(is_open);
        let slots = data.filter(|_| directory.has_staged_file()).into_iter().flat_map(|data| &data.slots);
        slots
            .filter(|slot| slot.group == Some(self.group_of(node)))
            .flat_map(|slot| slot.in_backup.newest())
            .collect()
    }

    /// Until a server begins to switch, and for good if none does, all writes stay protected.
    pub(super) fn on_restore_switch(&mut self) {
        let combined = self.combined_mut();
        let Some(data) = combined.features.restored_data.as_mut().filter(|it| it.stage == Stage::Uploaded)
        else {
            return;
        };
        data.stage = Stage::Switching;
        for id in 1..=data.newest_write {
            if !data.slots[combined.checker.key_of(id)].in_backup.contains(id) {
                combined.checker.exempt(id, Exemption::Deleted);
            }
        }
    }

    /// During the switch, a write may still reach a shard with the old data.
    pub(in crate::simulation::world::combined) fn note_write_during_restore(&mut self, id: u64) {
        let Some(data) = &mut self.features().restored_data else { return };
        data.newest_write = id;
        if data.stage == Stage::Switching {
            self.checker().exempt(id, Exemption::Deleted);
        }
    }

    pub(in crate::simulation::world) fn note_restore_event(&mut self, kind: EventKind) {
        if let Some(data) = &mut self.features().restored_data
            && matches!(kind, EventKind::RestoreDone | EventKind::RestoreAborted)
        {
            data.outcome = Some(kind);
        }
    }

    /// Called when a restarted master is kept. If every restored copy has moved to an address that nobody has named,
    /// the sentinels see only a master that has lost its directory.
    pub(in crate::simulation::world::combined) fn exempt_undiscovered_restore(&mut self, master: usize) {
        let (group, data) = (self.group_of(master), self.combined().features.restored_data.as_ref());
        let Some(data) = data.filter(|data| data.outcome == Some(EventKind::RestoreDone)) else { return };
        let own = data.slots.iter().filter(|slot| slot.group == Some(group));
        let markers = Vec::from_iter(own.map(|slot| slot.marker));
        let (mut on_known, mut on_unknown) = (Values::default(), Values::default());
        for node in self.group_servers(master) {
            let is_known = self.must_be_known(node);
            let mut held = self.writes_in_memory(node);
            held.add(&self.writes_on_disk(node, &held));
            if is_known { &mut on_known } else { &mut on_unknown }.add(&held);
        }
        for marker in markers.into_iter().filter(|id| on_unknown.contains(*id) && !on_known.contains(*id)) {
            self.checker().exempt(marker, Exemption::UndiscoveredReplica);
        }
    }

    pub(in crate::simulation::world::combined) fn interrupt_restore(&mut self) {
        if let Some(data) = self.features().restored_data.as_mut().filter(|data| data.outcome.is_none()) {
            data.is_interrupted = true;
            self.count_feature(FeatureCount::InterruptedRestores, 1);
        }
    }

    pub(super) fn check_restored_data(&mut self) {
        let check = |data: &mut RestoredData, world: &mut World| {
            for (slot, owner) in data.slots.iter_mut().zip(&world.combined().checker.owners) {
                slot.group.take_if(|group| group != owner);
            }
            let is_due = match data.stage {
                Stage::Uploaded => false,
                Stage::Switching => true,
                Stage::Served { since_us } => world.now_us < since_us + SECOND / 5 || world.is_turn_of(200),
            };
            for node in (0..world.plan.nodes).filter(|_| is_due) {
                let verdict = data.check_server(world, node);
                world.check(verdict.map_err(|what| violation!(I61, "n{} {what}", node + 1)));
            }
        };
        self.drive(|state| &mut state.restored_data, check);
    }
}
