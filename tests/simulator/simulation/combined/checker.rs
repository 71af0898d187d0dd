//! Checks P15 and P18 from the clients' history and from what the servers hold. It reads no state of the sentinels.
//!
//! Every write creates a key of its own, so a data set is a set of write IDs. The world reports the copies before and
//! after each destructive fault. A write that vanishes at any other time was discarded by an automatic step.
//!
//! Besides those in docs/reference/guarantees.md, P15 has these exceptions:
//!
//! - Sentinels cannot wait for a server that neither their files nor a reachable server has named.
//! - Writes in the damaged part of a file cannot be read.
//! - A replica outside the sync set synced after the sentinels last read it and its master, and is absent when every
//!   server that confirmed the write has lost it. No reachable server can tell it from a replica that stayed down.
//! - A replica that a verification found different is promoted, with `+data-loss-risk`, if no other has its last
//!   writes or can copy them within 5 s.
//! - A stock server that loads an append-only file has no offset to compare, so only sync set members are awaited.
//!
//! P18 does not hold if a fault during the switchover stops commits or ends the lease, or if a client needs more than
//! 10 s to read its replies.

use super::{Count, Counts, Exemption, Shape};
use crate::simulation::check::Verdict;
use crate::simulation::cluster::{Key, group_name};
use crate::simulation::values::Values;
use std::collections::BTreeMap;

/// The writes that the servers of one group hold.
#[derive(Clone, Default)]
pub struct Copies {
    pub anywhere: Values,
    pub on_disk: Values,
    /// Held by servers that an operator removed, which the other two sets leave out.
    pub on_removed: Values,
    /// In the staged file of a committed restore that is not done. The next master must load it.
    pub staged: Values,
}

#[derive(Default)]
struct Write {
    /// Selects the slot.
    key: Key,
    sent_us: u64,
    /// If it was acknowledged, whether that was before the first fault.
    acknowledged_before_faults: Option<bool>,
    is_confirmed: bool,
    was_saved: bool,
    /// A fault took it off the last disk of a group.
    was_on_damaged_disk: bool,
    is_during_move: bool,
    exemption: Option<Exemption>,
}

#[derive(Default)]
struct GroupState {
    /// Lost from this group while another one owned them. That matters if a slot move is about to commit.
    lost_imports: Values,
    accepted_loss: Option<AcceptedLoss>,
}

/// Lasts from an operator's `--force` or `recover` until the group has one master again.
struct AcceptedLoss {
    reason: Exemption,
    scope: Scope,
}

enum Scope {
    /// No master has been chosen yet.
    Nothing,
    /// A replaced master can go on confirming writes. Those of the reachable servers at the choice must stay.
    AllBut(Values),
    /// The operator has named the new master.
    All,
}

impl GroupState {
    fn exemption_for(&self, id: u64) -> Option<Exemption> {
        let covers = |loss: &&AcceptedLoss| match &loss.scope {
            Scope::Nothing => false,
            Scope::AllBut(kept) => !kept.contains(id),
            Scope::All => true,
        };
        self.accepted_loss.as_ref().filter(covers).map(|loss| loss.reason)
    }
}

pub struct Checker {
    writes: BTreeMap<u64, Write>,
    /// By key, the group that owns its slot.
    pub owners: Vec<usize>,
    groups: Vec<GroupState>,
    /// By replication ID and offset, the first server seen there and its data.
    positions: BTreeMap<(String, i64), (usize, Values)>,
    /// Requests that got an error or a closed connection before any fault.
    unanswered: Values,
    pub counts: Counts,
}

impl Checker {
    pub fn new(groups: usize, keys: usize) -> Self {
        Checker {
            writes: BTreeMap::new(),
            owners: vec![0; keys],
            groups: (0..groups).map(|_| GroupState::default()).collect(),
            positions: BTreeMap::new(),
            unanswered: Values::default(),
            counts: Counts::default(),
        }
    }

    /// Returns the ID of a new write. IDs start at 1, because 0 is the keep-alive of modelled servers.
    pub fn begin_write(&mut self, key: Key, sent_us: u64) -> u64 {
        let id = self.writes.len() as u64 + 1;
        self.writes.insert(id, Write { key, sent_us, ..Write::default() });
        id
    }

    pub fn key_of(&self, id: u64) -> Key {
        self.writes[&id].key
    }

    fn write(&mut self, id: u64) -> &mut Write {
        self.writes.get_mut(&id).expect("only clients create keys")
    }

    pub fn acknowledge(&mut self, id: u64, is_before_faults: bool) {
        self.write(id).acknowledged_before_faults = Some(is_before_faults);
    }

    pub fn confirm(&mut self, id: u64) {
        self.write(id).is_confirmed = true;
    }

    pub fn is_confirmed(&self, id: u64) -> bool {
        self.writes.get(&id).is_some_and(|write| write.is_confirmed)
    }

    pub fn record_write_during_move(&mut self, id: u64) {
        self.write(id).is_during_move = true;
    }

    pub fn record_unanswered(&mut self, id: u64) {
        self.unanswered.insert(id);
    }

    pub fn exempt(&mut self, id: u64, reason: Exemption) {
        self.write(id).exemption.get_or_insert(reason);
    }

    pub fn end_exemption(&mut self, id: u64, reason: Exemption) {
        self.write(id).exemption.take_if(|current| *current == reason);
    }

    /// Exempts the writes whose last copy in this group vanished between `before` and `after`.
    pub fn record_loss(&mut self, group: usize, before: &Copies, after: &Copies, reason: Exemption) {
        for id in before.anywhere.without(&after.anywhere) {
            if self.owners[self.key_of(id)] != group {
                self.groups[group].lost_imports.insert(id);
            } else {
                self.exempt(
                    id,
                    if after.on_removed.contains(id) { Exemption::RemovedServer } else { reason },
                );
            }
        }
        for id in before.staged.without(&after.staged).filter(|id| !after.anywhere.contains(*id)) {
            self.exempt(id, reason);
        }
        for id in before.on_disk.without(&after.on_disk) {
            self.write(id).was_on_damaged_disk = true;
        }
    }

    pub fn begin_accepted_loss(&mut self, group: usize, reason: Exemption) {
        let scope = self.groups[group].accepted_loss.take().map_or(Scope::Nothing, |loss| loss.scope);
        self.groups[group].accepted_loss = Some(AcceptedLoss { reason, scope });
    }

    pub fn accept_any_loss(&mut self, group: usize) {
        if let Some(loss) = &mut self.groups[group].accepted_loss {
            loss.scope = Scope::All;
        }
    }

    pub fn limit_accepted_loss(&mut self, group: usize, kept: Values) {
        if let Some(loss) =
            self.groups[group].accepted_loss.as_mut().filter(|it| !matches!(it.scope, Scope::All))
        {
            loss.scope = Scope::AllBut(kept);
        }
    }

    pub fn accepted_loss(&self, group: usize) -> Option<Exemption> {
        self.groups[group].accepted_loss.as_ref().map(|loss| loss.reason)
    }

    pub fn protects_any(&self, writes: &Values) -> bool {
        self.writes.iter().any(|(id, write)| write.is_protected() && writes.contains(*id))
    }

    pub fn accepts_loss(&self, group: usize) -> bool {
        self.groups[group].accepted_loss.is_some()
    }

    /// A slot can leave a group before the old master has given up the writes whose loss was accepted.
    pub fn accept_loss_of_moved_key(&mut self, key: Key, on_new_owner: &Values) {
        let group = &self.groups[self.owners[key]];
        for (id, write) in &mut self.writes {
            if write.key == key && !on_new_owner.contains(*id) {
                write.exemption = write.exemption.or(group.exemption_for(*id));
            }
        }
    }

    /// The group has one master again. What that master has stays protected.
    pub fn end_accepted_loss(&mut self, group: usize, on_master: &Values) {
        for (id, write) in &mut self.writes {
            if self.owners[write.key] == group && !on_master.contains(*id) {
                write.exemption = write.exemption.or(self.groups[group].exemption_for(*id));
            }
        }
        self.groups[group].accepted_loss = None;
    }

    /// I32, I33 and I35. `copies` has one entry for each group.
    /// `left_alone` has the writes on servers that were passed over in a disaster.
    pub fn check_copies(&mut self, copies: &[Copies], left_alone: &Values) -> Verdict {
        for (&id, write) in self.writes.iter_mut().filter(|(_, write)| write.exemption.is_none()) {
            let owner = self.owners[write.key];
            let (held, group) = (&copies[owner], &self.groups[owner]);
            if self.unanswered.contains(id) && held.anywhere.contains(id) {
                return Err(violation!(
                    I35,
                    "a planned change executed {} without answering it",
                    write.describe(id)
                ));
            }
            if !write.is_confirmed {
                continue;
            }
            write.was_saved |= held.on_disk.contains(id);
            let has_left_disks =
                write.must_be_on_disk() && !copies.iter().any(|any| any.on_disk.contains(id));
            if (held.anywhere.contains(id) && !has_left_disks) || held.staged.contains(id) {
                continue;
            }
            let is_left_in_old_shard = left_alone.contains(id) && !held.anywhere.contains(id);
            write.exemption = group
                .exemption_for(id)
                .or(group.lost_imports.contains(id).then_some(Exemption::Environment))
                .or(held.on_removed.contains(id).then_some(Exemption::RemovedServer))
                .or(is_left_in_old_shard.then_some(Exemption::UndiscoveredReplica));
            if write.exemption.is_none() {
                let (write, owner) = (write.describe(id), group_name(owner));
                return Err(match held.anywhere.contains(id) {
                    true => violation!(I33, "{write} of {owner} was saved, and is now on no disk"),
                    false => violation!(I32, "{owner} has discarded the last copy of the confirmed {write}"),
                });
            }
        }
        Ok(())
    }

    /// I32 at the end: a group must not serve without a write that only waits to be overwritten elsewhere.
    pub fn check_master(&mut self, group: usize, on_master: &Values, left_alone: &Values) -> Verdict {
        for (id, write) in self.writes.iter().filter(|(_, write)| self.owners[write.key] == group) {
            if let Some(is_before_faults) = write.acknowledged_before_faults {
                let is_kept = on_master.contains(*id);
                self.counts.increase(Count::Acknowledged { is_before_faults, is_kept }, 1);
            }
        }
        let is_lost = |(id, write): &(&u64, &Write)| {
            write.is_protected() && self.owners[write.key] == group && !on_master.contains(**id)
        };
        let (kept, lost): (Vec<_>, Vec<_>) =
            self.writes.iter().filter(is_lost).partition(|(id, _)| left_alone.contains(**id));
        self.counts.increase(Count::LeftToOperator, kept.len() as u64);
        match lost.into_iter().next().filter(|_| !self.accepts_loss(group)) {
            Some((id, write)) => Err(violation!(
                I32,
                "{} serves without the confirmed {}",
                group_name(group),
                write.describe(*id)
            )),
            None => Ok(()),
        }
    }

    /// I34, also between states at different times.
    pub fn check_position(&mut self, node: usize, position: (String, i64), data: &Values) -> Verdict {
        let (first, known) = self.positions.entry(position.clone()).or_insert_with(|| (node, data.clone()));
        self.counts.increase(Count::ComparedPositions, u64::from(*first != node));
        match known.without(data).chain(data.without(known)).next() {
            Some(id) => {
                Err(violation!(I34, "n{} and n{} differ in write {id} at {position:?}", *first + 1, node + 1))
            }
            None => Ok(()),
        }
    }

    pub fn totals(&self, shape: Shape) -> Counts {
        let mut counts = self.counts.clone();
        for write in self.writes.values().filter(|write| write.is_confirmed) {
            counts.increase(Count::Confirmed, 1);
            counts.increase(Count::ConfirmedIn(shape), 1);
            if let Some(reason) = write.exemption {
                counts.increase(Count::ExemptIn(shape, reason), 1);
            }
            counts.increase(Count::WrittenDuringMove, u64::from(write.is_during_move));
            counts.increase(write.exemption.map_or(Count::Verified, Count::Exempt), 1);
            counts
                .increase(Count::VerifiedOnDisk, u64::from(write.is_protected() && write.must_be_on_disk()));
        }
        counts
    }
}

impl Write {
    fn is_protected(&self) -> bool {
        self.is_confirmed && self.exemption.is_none()
    }

    fn must_be_on_disk(&self) -> bool {
        self.was_saved && !self.was_on_damaged_disk && !self.is_during_move
    }

    fn describe(&self, id: u64) -> String {
        format!("write {id} (key {}, sent at {:.3})", self.key, self.sent_us as f64 / 1e6)
    }
}
