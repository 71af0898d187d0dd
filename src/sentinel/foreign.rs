//! Whether the data behind an address is this group's. An address is given to another server, and that
//! one has data of its own: it is not made to follow, for following would wipe it, and it is nobody's
//! successor. Told as `+foreign-data`, and left alone until a person has decided.
//!
//! A restarted stock server of the group has another process and perhaps another replication id, and
//! is to be taken back at once. Redis 7 carries the old id over a restart in its snapshot (as
//! `master_replid2`), so there a strange id with keys is strange data. An append-only file carries
//! no id, and neither did Redis 6: there the number of keys decides, which was the same a moment ago.
//! One that lost its disk begins with nothing, and clients write to it before anybody has looked: what an
//! address took in the first seconds of a process is no data set of anybody's.
//! Bundled servers, and stock servers with links outside the group, are judged before this (`servers`). Promises: nothing is proposed here but the
//! telling; a server that cannot be judged counts as foreign when it has keys.

use super::facts::Facts;
use super::lead::Work;
use super::ledger::Group;
use super::registry::Instance;
use crate::model::event::EventKind;
use crate::model::{Address, ReplId, RunId};
use crate::stdx::time::{Duration, Instant};

/// What was at an address when it last held this group's data, or began there with none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Own {
    run_id: Option<RunId>,
    history: Option<ReplId>,
    keys: u64,
    /// When it was last seen so.
    at: Instant,
}

/// Keys that may come and go between the last look and the restart, however few there are.
const KEYS_SLACK: u64 = 10;

/// A restart, the failover that follows it and the order to follow take less. What was written for longer to a
/// server that began with nothing is not thrown away unasked.
const NEW_FOR: Duration = Duration::from_secs(10);

/// After a longer absence the number that was seen last says nothing of what a server may have grown to.
const RECENT: Duration = Duration::from_secs(600);

/// It holds keys, and nothing says that they are the group's.
pub(super) fn holds_foreign_data(group: &Group, instance: &Instance) -> bool {
    let Some(facts) = instance.current().filter(|facts| facts.bundled.is_none()) else { return false };
    if facts.keys == 0 || facts.loading || group.history.is_none() || of_the_group(group, facts) {
        return false;
    }
    let Some(own) = &instance.own else { return true };
    let same_process = own.run_id.is_some() && own.run_id == facts.run_id;
    let same_history = own.history.is_some() && [&facts.history, &facts.history2].contains(&&own.history);
    !(same_process || same_history || (facts.forgets_history && as_many(facts.keys, own.keys)))
}

fn as_many(keys: u64, before: u64) -> bool {
    keys <= before * 2 + KEYS_SLACK && before <= keys * 2 + KEYS_SLACK
}

/// It began with nothing, a moment ago: whoever wrote to it since meant the one that was here before.
fn is_new(facts: &Facts) -> bool {
    facts.began_empty.is_some_and(|age| age < NEW_FOR)
}

/// Its own replication id, or the one before, is one that the group has or had.
fn of_the_group(group: &Group, facts: &Facts) -> bool {
    [&facts.history, &facts.history2].into_iter().flatten().any(|id| group.has_had(id))
}

impl Work<'_> {
    /// Remembers, at every look, what an address holds while it holds the group's data. A new process at a
    /// replica's address is to get it, and is the group's from then on.
    pub(super) fn note_own_data(&mut self) {
        for address in self.group.instances() {
            let Some(instance) = self.registry.get_mut(address) else { continue };
            let Some(facts) = instance.current() else { continue };
            let due = *address != self.group.master && is_new(facts);
            if facts.bundled.is_some() || facts.loading || !(due || of_the_group(self.group, facts)) {
                continue;
            }
            let keys = facts.keys;
            let (run_id, history) = (facts.run_id.clone(), facts.history.clone());
            instance.own = Some(Own { run_id, history, keys, at: self.now });
        }
    }

    pub(super) fn is_foreign(&self, address: &Address) -> bool {
        let is_replica = *address != self.group.master;
        let foreign = |i: &Instance| holds_foreign_data(self.group, i) && !self.is_of_the_masters(address, i);
        is_replica && self.registry.get(address).is_some_and(foreign)
    }

    /// The agreed master, as it is now.
    fn agreed_master(&self) -> Option<&Facts> {
        let facts = self.master().and_then(Instance::current);
        facts.filter(|facts| facts.run_id.is_some() && facts.run_id == self.group.run_id && !facts.loading)
    }

    /// After a power cut nobody remembers what an address held, and an append-only file carries no history. What shares one
    /// with the agreed master is its data, and what was this group's is measured by what the master has now.
    fn is_of_the_masters(&self, address: &Address, instance: &Instance) -> bool {
        let (Some(facts), Some(master)) = (instance.current(), self.agreed_master()) else { return false };
        let theirs = [&master.history, &master.history2];
        let shared = [&facts.history, &facts.history2].iter().any(|id| id.is_some() && theirs.contains(id));
        // One that this fleet has never had under it is a person's to judge, as `docs/drop-in.md` says. What it held when it was
        // last looked at may be long out of date.
        let was_ours = match &instance.own {
            Some(_) => true,
            None => self.group.failovers > 0 && !self.group.foreign.contains(address),
        };
        // A data set that grows fast is larger by now than at the restart, and was smaller at the last look before.
        let grew = instance.own.as_ref().is_some_and(|own| {
            self.now.since(own.at) < RECENT && own.keys <= facts.keys && facts.keys <= master.keys
        });
        shared || (was_ours && facts.forgets_history && (grew || as_many(facts.keys, master.keys)))
    }

    /// Told once, and again when it is over: it follows the master, is empty, or is another server.
    pub(super) fn tell_foreign(&mut self) {
        for address in self.group.instances().cloned().collect::<Vec<_>>() {
            let told = self.group.foreign.contains(&address);
            if let Some(reason) = self.registry.get(&address).and_then(|known| known.ownership.foreign()) {
                if !told {
                    let text = format!("#not a server of {}, and left alone: {reason}", self.group.name);
                    self.flag(&address, EventKind::ForeignData, text);
                }
                continue;
            }
            let facts = self.registry.get(&address).and_then(Instance::current);
            // Somebody made it follow, and until it is in sync it shows what it had before.
            let follows = facts.is_some_and(|facts| facts.follows(&self.group.master));
            let foreign = self.is_foreign(&address) && !follows;
            // Without the master nothing is known of one that was never seen.
            let judged = self.agreed_master().is_some()
                || self.registry.get(&address).is_some_and(|instance| instance.own.is_some());
            if foreign && !told && judged {
                let keys = facts.map_or(0, |facts| facts.keys);
                let (name, master) = (&self.group.name, &self.group.master);
                let text = format!(
                    "#keys {keys} not of {name}: left alone; if they are not wanted REPLICAOF {} {} there, else \
                     SENTINEL RESET {name}",
                    master.host, master.port
                );
                self.flag(&address, EventKind::ForeignData, text);
            }
            let seen = self.registry.get(&address).is_some_and(|i| i.current().is_some_and(|f| !f.loading));
            if told && !foreign && seen {
                self.flag(&address, EventKind::ForeignDataEnd, "");
            }
        }
    }
}
