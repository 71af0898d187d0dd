//! Registry of blocked clients: their keys, arrival order and deadlines. Does not depend on command handlers.

use super::Kind;
use crate::base::resp::Protocol;
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::store::{Entry, Keyspace, Value};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Timeouts wake the event loop at most this often, however many idle clients poll.
const TIMEOUT_PERIOD: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Blocking {
    pub(super) waits: BTreeMap<SessionId, Wait>,
    /// By database and key.
    queues: BTreeMap<usize, BTreeMap<Arc<[u8]>, Queue>>,
    next_arrival: u64,
    pub(super) last_timeout: Instant,
    pub(super) deadlines: BTreeSet<(Instant, SessionId)>,
    /// Clients blocked in XREADGROUP with CLAIM, which the passing of time can serve.
    pub(super) claimers: BTreeSet<SessionId>,
    /// Modified keys not yet processed, in order.
    ready: VecDeque<(usize, Arc<[u8]>)>,
    /// The ACL version against which all blocked clients were last checked.
    pub allowed_at: u64,
    /// The event loop must recompute its next wakeup, for example because a deadline was added.
    pub needs_wakeup: bool,
}

/// Clients by arrival number.
type Waiters = BTreeMap<u64, SessionId>;

/// The clients blocked on one key, by the type that they wait for.
#[derive(Debug, Default)]
struct Queue {
    key: Arc<[u8]>,
    list: Waiters,
    sorted_set: Waiters,
    stream: Waiters,
    consumer_group: Waiters,
    is_ready: bool,
}

impl Queue {
    fn waiters(&mut self, kind: Kind) -> &mut Waiters {
        match kind {
            Kind::Pop(_) | Kind::Move | Kind::Many("LMPOP") => &mut self.list,
            Kind::ZPop(_) | Kind::Many(_) => &mut self.sorted_set,
            Kind::Read { group: false } => &mut self.stream,
            Kind::Read { group: true } => &mut self.consumer_group,
        }
    }

    fn is_empty(&self) -> bool {
        [&self.list, &self.sorted_set, &self.stream, &self.consumer_group].into_iter().all(Waiters::is_empty)
    }
}

/// The command of a blocked client.
#[derive(Clone, Debug)]
pub(crate) struct BlockedCommand {
    pub id: SessionId,
    pub kind: Kind,
    pub protocol: Protocol,
    /// The client may cache the reply. Decided when it blocks, because CLIENT CACHING applies to one command.
    pub is_tracked: bool,
    /// Shared, so that a retry does not copy a long argument list.
    pub argv: Arc<[Box<[u8]>]>,
}

#[derive(Debug)]
pub(super) struct Wait {
    pub(super) command: BlockedCommand,
    pub(super) db: usize,
    pub(super) keys: SmallVec<Arc<[u8]>, 1>,
    arrival: u64,
    deadline: Option<Instant>,
}

/// A modified key whose blocked clients are being retried.
pub(crate) struct ReadyKey {
    pub db: usize,
    pub key: Arc<[u8]>,
    /// Clients that arrived earlier have been retried.
    next_arrival: u64,
    /// A pop found nothing, although the key may still exist because it has expired.
    pub(super) is_empty: bool,
}

impl Blocking {
    pub(crate) fn is_empty(&self) -> bool {
        self.waits.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.waits.len()
    }

    /// Number of blocked clients that have a timeout.
    pub(crate) fn with_timeout(&self) -> usize {
        self.deadlines.len()
    }

    /// Number of keys with blocked clients.
    pub(crate) fn keys(&self) -> usize {
        self.queues.values().map(BTreeMap::len).sum()
    }

    /// Number of keys whose deletion unblocks a client, that is, keys with a blocked XREADGROUP.
    pub(crate) fn keys_missed(&self) -> usize {
        self.queues
            .values()
            .flat_map(BTreeMap::values)
            .filter(|queue| !queue.consumer_group.is_empty())
            .count()
    }

    /// Returns each blocked client with the arguments of its command.
    pub(crate) fn asked(&self) -> impl Iterator<Item = (SessionId, &[Box<[u8]>])> {
        self.waits.iter().map(|(id, wait)| (*id, &wait.command.argv[..]))
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.next_deadline().map(|deadline| deadline.max(self.last_timeout + TIMEOUT_PERIOD))
    }

    pub(crate) fn forget(&mut self, id: SessionId) {
        let Some(wait) = self.waits.remove(&id) else { return };
        self.claimers.remove(&id);
        if let Some(deadline) = wait.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        let Some(queues) = self.queues.get_mut(&wait.db) else { return };
        for key in &wait.keys {
            if let Some(queue) = queues.get_mut(key) {
                queue.waiters(wait.command.kind).remove(&wait.arrival);
                if queue.is_empty() {
                    queues.remove(key);
                }
            }
        }
    }

    pub(crate) fn signal(&mut self, db: usize, key: &[u8]) {
        if let Some(queue) = self.queues.get_mut(&db).and_then(|queues| queues.get_mut(key))
            && !std::mem::replace(&mut queue.is_ready, true)
        {
            self.ready.push_back((db, queue.key.clone()));
        }
    }

    pub(crate) fn signal_all(&mut self) {
        self.ready.clear();
        for (&db, queues) in &mut self.queues {
            for queue in queues.values_mut() {
                queue.is_ready = true;
                self.ready.push_back((db, queue.key.clone()));
            }
        }
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn next_ready(&mut self) -> Option<ReadyKey> {
        let (db, key) = self.ready.pop_front()?;
        if let Some(queue) = self.queues.get_mut(&db).and_then(|queues| queues.get_mut(&key)) {
            queue.is_ready = false;
        }
        Some(ReadyKey { db, key, next_arrival: 0, is_empty: false })
    }

    /// The next client that the key may be able to serve, in arrival order.
    pub(crate) fn next_retry(&self, keyspace: &Keyspace, ready: &mut ReadyKey) -> Option<BlockedCommand> {
        let queue = self.queues.get(&ready.db)?.get(&ready.key)?;
        let for_type =
            match keyspace.entry(ready.db, &ready.key).filter(|_| !ready.is_empty).map(Entry::value) {
                Some(Value::List(_)) => Some(&queue.list),
                Some(Value::ZSet(_)) => Some(&queue.sorted_set),
                Some(Value::Stream(_)) => Some(&queue.stream),
                _ => None,
            };
        // Consumers are always tried, because they must learn that a stream was deleted.
        let candidates = for_type.into_iter().chain([&queue.consumer_group]);
        let (arrival, id) =
            candidates.filter_map(|waiters| waiters.range(ready.next_arrival..).next()).min()?;
        ready.next_arrival = arrival + 1;
        self.waits.get(id).map(|wait| wait.command.clone())
    }

    /// Copies a command's arguments. Workers usually send the same command, so it is shared with the last client
    /// that blocked on `key` if they are equal.
    pub(super) fn store_argv(
        &mut self,
        db: usize,
        key: &[u8],
        kind: Kind,
        argv: &[&[u8]],
    ) -> Arc<[Box<[u8]>]> {
        let queue = self.queues.get_mut(&db).and_then(|queues| queues.get_mut(key));
        match queue.and_then(|queue| self.waits.get(queue.waiters(kind).last_key_value()?.1)) {
            Some(wait) if wait.command.argv.iter().map(|arg| &**arg).eq(argv.iter().copied()) => {
                wait.command.argv.clone()
            }
            _ => argv.iter().map(|&arg| arg.into()).collect(),
        }
    }

    pub(super) fn add(
        &mut self,
        command: BlockedCommand,
        db: usize,
        keys: &[&[u8]],
        deadline: Option<Instant>,
    ) {
        let (id, arrival) = (command.id, self.next_arrival);
        self.next_arrival += 1;
        self.deadlines.extend(deadline.map(|deadline| (deadline, id)));
        let queues = self.queues.entry(db).or_default();
        let enqueue = |&key: &&[u8]| {
            let queue = match queues.get_mut(key) {
                Some(queue) => queue,
                None => queues
                    .entry(key.into())
                    .or_insert_with_key(|key| Queue { key: key.clone(), ..Queue::default() }),
            };
            queue.waiters(command.kind).insert(arrival, id);
            queue.key.clone()
        };
        let keys = keys.iter().map(enqueue).collect();
        self.waits.insert(id, Wait { command, db, keys, arrival, deadline });
    }
}
