//! Decides which imported commands the target accepts, and whether it has room for them.

use super::estimate;
use super::protocol::Failure;
use crate::base::model::Address;
use crate::base::model::cluster::{SlotSet, key_slot};
use crate::base::resp::spec::{MAY_REPLICATE, WRITE};
use crate::base::stdx::Rng;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::{CommandError, Handler};
use crate::data::store::eviction::Policy;
use crate::server::common::table::{Run, Table};
use crate::server::context::Context;
use crate::server::memory::evict::policy_of;
use crate::server::persistence::Persistence;
use crate::server::replication::Replicator;
use crate::server::replication::replica::Replica;

/// Kept free for the growth of tables and for one slice of the import.
const MEMORY_MARGIN_BYTES: u64 = 256 * 1024;
/// The import waits while a replica has more output queued. Lower output buffer limits reduce this.
const REPLICA_BYTES_MAX: usize = 32 << 20;
/// Replicas acknowledge every second. This is shorter than the time for which the source waits for progress.
const REPLICA_SILENCE_MAX: Duration = Duration::from_secs(3);
/// A quarter of the queue length at which a stalled disk makes the server refuse writes.
const AOF_BYTES_MAX: u64 = 16 << 20;
/// Eviction waits at most this long for the keys of a failed import to be freed.
pub(super) const FREEING_TIME_MAX: Duration = Duration::from_secs(2);

/// The queue that is too long for more imported data, if any.
pub(crate) fn backpressure(
    replication: &Replicator,
    persistence: &Persistence,
    standby_nodes: &[String],
    now: Instant,
) -> Option<&'static str> {
    let limit = replication.settings().limit;
    let limits = [limit.hard_bytes / 4, limit.soft_bytes / 2].into_iter().filter(|&bytes| bytes > 0);
    let bytes_max = limits.fold(REPLICA_BYTES_MAX, usize::min);
    let mut behind = replication.replicas().attached().filter(|replica| replica.waiting_bytes() > bytes_max);
    if behind.any(|replica| is_awaited(replica, &replication.supervision().set, standby_nodes, now)) {
        return Some("a replica to read its stream");
    }
    (persistence.aof().queue.waiting_bytes() > AOF_BYTES_MAX).then_some("its append-only file to be written")
}

/// A silent replica that the commit does not need would stop every attempt until `repl-timeout`. Its output buffer limit
/// applies instead, as it does for the writes of clients.
fn is_awaited(replica: &Replica, sync_set: &[Address], standby_nodes: &[String], now: Instant) -> bool {
    let is_silent = replica.is_online() && now.since(replica.heard_at) > REPLICA_SILENCE_MAX;
    !is_silent || sync_set.contains(&replica.address) || replica.is_one_of(standby_nodes)
}

/// Whether the policy allows evicting one of the target's own keys. Imported keys must stay until the commit, because
/// the source forwards writes to them.
pub(crate) fn can_evict(cx: &Context) -> bool {
    let evictable_keys = match policy_of(&cx.config.memory) {
        Policy::NoEviction => 0,
        policy if policy.is_volatile() => cx.keyspace.visible_expires_len(0),
        _ => cx.keyspace.visible_len(0),
    };
    cx.config.memory.max_bytes > 0 && evictable_keys > 0
}

/// The target's memory, in bytes. A limit of 0 is no limit.
pub(crate) struct ImportMemory {
    pub(crate) used: u64,
    /// The part of `used` that counts against `maxmemory`.
    pub(crate) counted: u64,
    pub(crate) maxmemory: u64,
    pub(crate) machine: u64,
    /// What `counted` would be without any key.
    pub(crate) startup: u64,
    pub(crate) can_evict: bool,
    /// Whether deleted keys still use memory, so that a lack of memory may be temporary.
    pub(crate) holds_deleted_keys: bool,
}

impl ImportMemory {
    pub(super) fn exceeds_maxmemory(&self) -> bool {
        self.maxmemory > 0 && self.counted > self.maxmemory
    }

    /// The import waits meanwhile, because it can write faster than the slices of eviction delete.
    pub(super) fn is_eviction_behind(&self) -> bool {
        self.can_evict && self.counted > self.maxmemory.saturating_add(MEMORY_MARGIN_BYTES)
    }

    /// Checks a whole move before its first key, so that nothing is evicted for one that cannot fit.
    pub(super) fn check_move(&self, cx: &mut Context, bytes: u64, seed: u64) -> Result<(), Failure> {
        self.check(bytes)?;
        let excess = self
            .counted
            .saturating_add(bytes)
            .saturating_add(MEMORY_MARGIN_BYTES)
            .saturating_sub(self.maxmemory);
        let keeps_keys = policy_of(&cx.config.memory).is_volatile()
            && cx.keyspace.visible_expires_len(0) < cx.keyspace.visible_len(0);
        if !self.can_evict || !keeps_keys || excess == 0 {
            return Ok(());
        }
        let evictable = estimate::volatile_bytes(&mut cx.keyspace, &mut Rng::with_seed(seed));
        if excess <= evictable {
            return Ok(());
        }
        Err(Failure::permanent(format!(
            "the target lacks memory: it must free about {excess} bytes, but may evict only keys with an expiry, \
             which use about {evictable}; raise maxmemory on the target, or move fewer slots"
        )))
    }

    /// Fails unless `bytes` more fit into `maxmemory` and the machine's memory. A refusal is final, so all keys count
    /// as evictable for as long as one is.
    pub(super) fn check(&self, bytes: u64) -> Result<(), Failure> {
        let needed = bytes.saturating_add(MEMORY_MARGIN_BYTES);
        let (kept, growth) = match self.can_evict {
            true => (self.startup, needed.min(self.maxmemory.saturating_sub(self.counted))),
            false => (self.counted, needed),
        };
        let limits = [
            ("maxmemory", self.maxmemory, kept, needed, "raise maxmemory"),
            ("the machine's memory", self.machine, self.used, growth, "add memory"),
        ];
        for (name, limit, used, needed, remedy) in limits {
            if limit > 0 && used.saturating_add(needed) > limit {
                return Err(Failure::permanent(format!(
                    "the target lacks memory: it uses {used} bytes that it cannot evict and needs at least \
                     {needed} more, but {name} is {limit} bytes; {remedy} on the target, or move fewer slots"
                )));
            }
        }
        Ok(())
    }
}

/// A data command that writes only to the moving slots.
pub(crate) struct ImportedCommand {
    name: &'static str,
    pub(crate) handler: Handler,
}

impl ImportedCommand {
    pub(super) fn find(table: &Table, slots: &SlotSet, argv: &[&[u8]]) -> Result<Self, Failure> {
        let id = argv.first().and_then(|name| table.find(name));
        let id = id.ok_or_else(|| Failure::transient("the target does not know a command of the import"))?;
        let entry = table.entry(id);
        let name = entry.spec.name;
        let failed = |reason: &str| command_failure(name, reason);
        table.takes(id, argv).map_err(|_| failed("wrong arguments"))?;
        let flags = entry.spec.flags | entry.command.subcommand(argv).map_or(0, |row| row.spec.flags);
        let handler = match entry.run {
            Run::Data(handler) if flags & (WRITE | MAY_REPLICATE) != 0 => handler,
            _ => return Err(failed("only writes to keys can be imported")),
        };
        let mut keys = entry.command.key_positions(argv).filter_map(|at| argv.get(at)).peekable();
        if keys.peek().is_none() || !keys.all(|key| slots.contains(key_slot(key))) {
            return Err(failed("its keys are not in the moving slots"));
        }
        Ok(ImportedCommand { name, handler })
    }

    pub(crate) fn check_result(&self, result: Result<(), CommandError>, reply: &[u8]) -> Result<(), Failure> {
        // Only the error code is reported, because the text may quote a user's data.
        let code = |text: &str| {
            command_failure(
                self.name,
                &format!("{} error", text.split([' ', '\r']).next().unwrap_or_default()),
            )
        };
        match (result, reply.strip_prefix(b"-")) {
            (Err(error), _) => Err(code(&error.to_string())),
            (Ok(()), Some(text)) => Err(code(&String::from_utf8_lossy(text))),
            (Ok(()), None) => Ok(()),
        }
    }
}

fn command_failure(name: &str, reason: &str) -> Failure {
    Failure::transient(format!("{name} failed on the target: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::replication::replica::Phase;
    use std::sync::Arc;

    #[test]
    fn a_full_cache_has_room_for_as_much_as_it_can_evict() {
        let [used, machine, startup] = [100, 110, 5].map(|mib| mib << 20);
        let cache = ImportMemory {
            used,
            counted: used,
            maxmemory: used,
            machine,
            startup,
            can_evict: true,
            holds_deleted_keys: false,
        };
        assert!(cache.check(90 << 20).is_ok() && !cache.is_eviction_behind());
        assert!(cache.check(95 << 20).unwrap_err().reason.contains("raise maxmemory"));
        assert!(ImportMemory { can_evict: false, ..cache }.check(1).is_err());
        assert!(ImportMemory { counted: 101 << 20, ..cache }.is_eviction_behind());
        let above_machine = ImportMemory { maxmemory: 200 << 20, ..cache };
        assert!(above_machine.check(90 << 20).unwrap_err().reason.contains("add memory"));
    }

    #[test]
    fn a_silent_replica_is_awaited_only_if_the_commit_needs_it() {
        let (sync_set, standby_nodes) = ([Address::new("replica", 1)], ["node".to_owned()]);
        let mut replica = Replica::new(1, Arc::default(), sync_set[0].clone(), Instant::ZERO);
        replica.cluster_node_id = Some(standby_nodes[0].clone());
        let [soon, late] = [1000, 4000].map(Instant::from_millis);
        replica.phase = Phase::Loading;
        assert!(is_awaited(&replica, &[], &[], late));
        replica.phase = Phase::Online;
        assert!(is_awaited(&replica, &[], &[], soon));
        assert!(!is_awaited(&replica, &[], &[], late));
        assert!(is_awaited(&replica, &sync_set, &[], late));
        assert!(is_awaited(&replica, &[], &standby_nodes, late));
    }
}
