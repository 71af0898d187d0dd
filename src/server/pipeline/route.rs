//! The admission checks of cluster mode: finds the slot of a request, a transaction or a script's call, and
//! rejects commands that need several databases or unrelated keys.

use super::admit::Rejection;
use super::transaction::{Transactions, bypasses_queue};
use crate::base::model::cluster::{Slot, key_slot};
use crate::base::resp::Argv;
use crate::base::resp::command::keys::flags::NOT_KEY;
use crate::base::resp::spec::{Flags, KEY_1, MAY_REPLICATE, RUNS_SCRIPT, WRITE};
use crate::base::session::Session;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::CommandError;
use crate::data::commands::scan::pattern_slot;
use crate::server::cluster::Cluster;
use crate::server::cluster::commands::reads_map;
use crate::server::cluster::routing::{Access, Lease};
use crate::server::common::table::{CommandId, Entry};
use crate::server::context::Context;
use crate::server::proxied::link::slots::routing_slot;
use crate::server::replication::Replicator;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const NON_LOCAL_KEY: &str = "ERR Script attempted to access a non local key in a cluster node";

/// What a request, or all commands of a transaction, need from this server.
#[derive(Default)]
struct Demand {
    slot: Option<Slot>,
    /// Some of the arguments in `slot` are keys and not shard channels.
    has_keys: bool,
    writes: bool,
    /// Deletes or rebuilds the keys of all slots.
    replaces_all_keys: bool,
}

impl Demand {
    fn add(&mut self, entry: &Entry, argv: &[&[u8]]) -> Result<(), CommandError> {
        let channels = entry.command.key_specs.first().filter(|spec| spec.has(NOT_KEY));
        let positions = channels.and_then(|spec| spec.positions(argv));
        for at in positions.unwrap_or_else(|| entry.command.key_positions(argv)) {
            let Some(key) = argv.get(at) else { break };
            self.add_slot(key_slot(key), channels.is_none())?;
        }
        self.writes |= entry.spec.has(WRITE);
        self.replaces_all_keys |= match entry.spec.name {
            "flushall" | "flushdb" => true,
            "debug" => argv[1].eq_ignore_ascii_case(b"reload"),
            _ => false,
        };
        Ok(())
    }

    fn add_slot(&mut self, slot: Slot, has_keys: bool) -> Result<(), CommandError> {
        self.has_keys |= has_keys;
        if *self.slot.get_or_insert(slot) == slot { Ok(()) } else { Err(CROSS_SLOT.into()) }
    }

    fn access(&self, session: &Session) -> Access {
        if self.has_keys { Access::of(session, self.writes) } else { Access::Channel }
    }
}

/// Whether the error comes from routing. EXEC reports such an error unchanged, so that clients can follow it.
pub(crate) fn is_routing_error(text: &str) -> bool {
    ["MOVED ", "CROSSSLOT ", "CLUSTERDOWN ", "REDIRECT "].iter().any(|code| text.starts_with(code))
}

/// The slot of a command that has exactly one key and needs no further check.
#[inline]
pub(crate) fn single_key_slot(entry: &Entry, argv: &[&[u8]]) -> Option<Slot> {
    let has_one_key =
        entry.spec.keys == KEY_1 && entry.command.key_specs.len() == 1 && entry.spec.name != "move";
    has_one_key.then(|| key_slot(argv[1]))
}

/// Decides which requests this server may run at one instant.
pub(crate) struct Router<'a> {
    pub(crate) cx: &'a Context,
    pub(crate) cluster: &'a Cluster,
    pub(crate) replication: &'a Replicator,
    pub(crate) lease: Lease,
}

impl Router<'_> {
    pub(crate) fn serves_slot(&self, slot: Slot, access: Access) -> bool {
        self.cluster.serves_slot(self.replication, self.lease, slot, access)
    }

    /// `Ok(false)` if the request must wait. `request_flags` adds the flags that a script declares to those of its command.
    pub(crate) fn may_run_now(
        &self,
        transactions: &Transactions,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
        request_flags: impl FnOnce() -> Flags,
    ) -> Result<bool, Rejection> {
        let entry = self.cx.table.entry(id);
        let name = entry.spec.name;
        let mut demand = Demand::default();
        let is_exec = session.multi.is_some() && name == "exec";
        let mut add = |entry: &Entry, argv: &[&[u8]]| {
            if session.is_attached
                && let Some(slot) = routing_slot(self.cx, self.cluster, session, entry.spec.name, argv)
            {
                demand.add_slot(slot, true)?;
            }
            demand.add(entry, argv)
        };
        if is_exec {
            for (command, args) in transactions.queued(session.id) {
                let argv: Argv<'_> = args.iter().map(|arg| &**arg).collect();
                add(self.cx.table.entry(command), &argv)?;
            }
        } else {
            add(entry, argv)?;
        }
        if let Some(slot) =
            demand.slot.filter(|&slot| !self.cluster.serves_slot_fully(self.replication, slot))
        {
            // Any script that does not declare `no-writes` goes to the master, where it cannot get READONLY.
            let flags = match is_exec {
                true => transactions.flags(session.id),
                false => request_flags(),
            };
            demand.writes |= flags & RUNS_SCRIPT != 0 && flags & MAY_REPLICATE != 0;
            if !self.serves_slot(slot, demand.access(session)) {
                return self
                    .cluster
                    .redirection(self.cx, self.replication, session, slot)
                    .map_or(Ok(false), |text| Err(Rejection::Unavailable(CommandError::Text(text))));
            }
        }
        if session.multi.is_some() && !bypasses_queue(name) {
            return Ok(true);
        }
        let waiting = self.cluster.waiting_slots();
        // The new owner may already have changed a watched key.
        let watches_waiting_slot = is_exec
            && !waiting.is_empty()
            && transactions.watched_keys(session.id).any(|key| waiting.contains(key_slot(key)));
        let must_wait = watches_waiting_slot
            || (demand.replaces_all_keys && self.may_have_frozen_slots())
            || (name == "cluster" && reads_map(argv) && self.cluster.has_unconfirmed_map());
        Ok(!must_wait)
    }

    /// A restarted master does not know whether it was frozen until it has a sentinel's map.
    fn may_have_frozen_slots(&self) -> bool {
        !self.cluster.waiting_slots().is_empty()
            || (self.cluster.has_unconfirmed_map() && self.replication.is_master())
    }

    /// Checks a command that a script calls, and returns its slot. A script cannot wait or be redirected.
    pub(crate) fn route_script_call(
        &self,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
        has_written: bool,
    ) -> Result<Option<Slot>, CommandError> {
        let mut demand = Demand::default();
        demand.add(self.cx.table.entry(id), argv).map_err(|_| NON_LOCAL_KEY)?;
        // A script that has written must finish even if the role has changed meanwhile.
        let is_served = |slot| match has_written {
            true => self.cluster.is_local_slot(slot),
            false => self.serves_slot(slot, demand.access(session)),
        };
        if !demand.slot.is_none_or(is_served) {
            return Err(NON_LOCAL_KEY.into());
        }
        if demand.replaces_all_keys && self.may_have_frozen_slots() {
            return Err(
                "ERR Script attempted to delete all keys while slots change their owner; try again".into()
            );
        }
        Ok(demand.slot)
    }
}

/// Runs just before a command executes. As in Redis, MULTI queues a command that fails these checks.
pub(crate) fn check_rules(
    cluster: &mut Cluster,
    is_supervised: bool,
    entry: &Entry,
    argv: &[&[u8]],
) -> Result<(), CommandError> {
    if entry.spec.has(RUNS_SCRIPT) {
        cluster.set_script_slot(entry.command.key_positions(argv).next().map(|at| key_slot(argv[at])));
        return Ok(());
    }
    let error = match entry.spec.name {
        "select" if is_other_database(argv[1]) => Some("ERR SELECT is not allowed in cluster mode"),
        "move" => Some("ERR MOVE is not allowed in cluster mode"),
        "swapdb" => Some("ERR SWAPDB is not allowed in cluster mode"),
        "copy" => argv[3..]
            .windows(2)
            .any(|pair| pair[0].eq_ignore_ascii_case(b"db") && is_other_database(pair[1]))
            .then_some("ERR Copying to another database is not allowed in cluster mode"),
        "sort" | "sort_ro" => sort_error(key_slot(argv[1]), &argv[2..]),
        // Before it has a group, a server may replicate: that is how groups form and clusters are imported.
        "replicaof" | "slaveof" if is_supervised => Some("ERR REPLICAOF not allowed in cluster mode."),
        "failover" => Some("ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead."),
        _ => None,
    };
    error.map_or(Ok(()), |text| Err(text.into()))
}

fn is_other_database(arg: &[u8]) -> bool {
    parse_i64(arg).is_some_and(|db| db != 0)
}

/// The patterns of BY and GET need a hash tag for `slot`, that of the sorted key. SORT itself reports syntax errors.
fn sort_error(slot: Slot, mut options: &[&[u8]]) -> Option<&'static str> {
    while let [option, value, ..] = options {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let may_leave_slot = pattern_slot(value) != Some(slot);
        if is("by") && value.contains(&b'*') && may_leave_slot {
            return Some("ERR BY option of SORT denied in Cluster mode.");
        }
        if is("get") && *value != b"#" && may_leave_slot {
            return Some("ERR GET option of SORT denied in Cluster mode.");
        }
        // The values of LIMIT are numbers, so they cannot be mistaken for an option.
        options = &options[if is("by") || is("get") || is("store") { 2 } else { 1 }..];
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_patterns_must_stay_in_the_slot_of_the_key() {
        let error = |options: &str| {
            sort_error(key_slot(b"{a}list"), &Vec::from_iter(options.split(' ').map(str::as_bytes)))
        };
        for options in ["BY {a}w*", "BY nosort GET #", "LIMIT 0 1 GET x{a}*->field GET #"] {
            assert_eq!(error(options), None, "{options}");
        }
        for options in ["BY w*", "BY {b}*", "BY {a*}", "BY *{a}", "GET {}{a}*", "GET {a}* GET w*"] {
            assert!(error(options).is_some(), "{options}");
        }
    }
}
