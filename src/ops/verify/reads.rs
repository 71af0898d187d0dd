//! Compares stock servers by reading every key from both, for `verify` and `migrate`.
//!
//! They cannot be read at a chosen offset, so each key is compared at its own time. A reading counts only
//! if the key did not change on the master while the replica caught up and was read.

use super::result::{KeyDifference, KeyState, Method, NAMED_KEYS_MAX, ReplicaResult, Verdict};
use super::{Progress, has_reached, master_offset, replica_offset};
use crate::base::resp::Reply;
use crate::client::data::connection::{Connection, RequestError};
use crate::client::data::reader::{Features, Item, Reader};
use crate::client::data::scan::KeyScan;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Keys per pipeline, which other clients may have to wait for.
const BATCH: usize = 64;
/// With more unequal keys than this, they are settled before the scan continues.
const UNEQUAL_MAX: usize = 1000;
const ROUNDS: usize = 12;
/// Earlier rounds settle the keys that change only occasionally.
const FIRST_PAUSED_ROUND: usize = 4;
const ROUND_DELAY: Duration = Duration::from_millis(250);
/// Each server hides expired keys and fields by its own clock, so a difference must last for about a second.
const PROOFS_NEEDED: u8 = 5;
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A pause also holds the sentinels' hello messages, so it must stay well below down-after.
pub(crate) fn pause_length(down_after_ms: u64) -> Duration {
    PAUSE_MAX.min(Duration::from_millis(down_after_ms / 4))
}

struct Comparison<'a> {
    master: Reader,
    replica: Reader,
    replid: &'a str,
    pause: Option<Duration>,
    may_watch: bool,
    /// The permissions that would have settled more of the items that keep changing.
    missing_permissions: Vec<&'static str>,
    progress: Progress<'a>,
    keys: u64,
    /// Items whose readings were unequal, with the number of times that this was conclusive.
    unequal: BTreeMap<Item, u8>,
    different: BTreeMap<Item, KeyState>,
    /// The number of items that changed during too many readings.
    unsettled: usize,
}

/// Without `pause`, the master's writes are never paused. If the master refuses pauses or transactions, the comparison
/// continues without them.
pub(crate) fn compare<'a>(
    mut master: Connection,
    mut replica: Connection,
    replid: &'a str,
    pause: Option<Duration>,
    progress: Progress<'a>,
) -> Result<ReplicaResult, RequestError> {
    let features = Features::of(&mut master)?.common(Features::of(&mut replica)?);
    for server in [&mut master, &mut replica] {
        // Keeps the eviction order. Servers before Redis 7.2 refuse it.
        server.exchange(&["CLIENT", "NO-TOUCH", "on"])?;
    }
    if replica.info()?.number("cluster_enabled") > 0 {
        replica.call(&["READONLY"])?;
    }
    let mut comparison = Comparison {
        master: Reader::new(master, features),
        replica: Reader::new(replica, features),
        replid,
        pause,
        may_watch: true,
        missing_permissions: Vec::new(),
        progress,
        keys: 0,
        unequal: BTreeMap::from([(Item::Functions, 0)]),
        different: BTreeMap::new(),
        unsettled: 0,
    };
    comparison.compare_master_keys()?;
    comparison.find_extra_keys()?;
    comparison.settle()?;
    Ok(comparison.into_result())
}

impl Comparison<'_> {
    fn has_enough_differences(&self) -> bool {
        self.different.len() > NAMED_KEYS_MAX
    }

    fn compare_master_keys(&mut self) -> Result<(), RequestError> {
        let mut scan = KeyScan::new(&self.master.connection().info()?);
        while !self.has_enough_differences()
            && let Some((db, keys)) = scan.next(self.master.connection())?
        {
            let items: Vec<Item> = keys.into_iter().map(|key| Item::Key { db, key }).collect();
            for batch in items.chunks(BATCH) {
                let began = Instant::now();
                self.compare_batch(batch)?;
                self.keys += batch.len() as u64;
                self.end_batch("reading", began)?;
            }
        }
        Ok(())
    }

    fn find_extra_keys(&mut self) -> Result<(), RequestError> {
        let mut scan = KeyScan::new(&self.replica.connection().info()?);
        while !self.has_enough_differences()
            && let Some((db, keys)) = scan.next(self.replica.connection())?
        {
            for batch in keys.chunks(BATCH) {
                let began = Instant::now();
                let replies = are_missing(self.master.connection(), db, batch)?;
                for (key, _) in batch.iter().zip(replies).filter(|(_, is_missing)| *is_missing) {
                    self.unequal.entry(Item::Key { db, key: key.clone() }).or_default();
                }
                self.end_batch("looking for extra keys", began)?;
            }
        }
        Ok(())
    }

    /// Leaves the servers alone for as long as the batch took.
    fn end_batch(&mut self, activity: &str, began: Instant) -> Result<(), RequestError> {
        std::thread::sleep(began.elapsed().min(ROUND_DELAY));
        (self.progress)(activity, self.keys)?;
        if self.unequal.len() > UNEQUAL_MAX { self.settle() } else { Ok(()) }
    }

    fn compare_batch(&mut self, items: &[Item]) -> Result<(), RequestError> {
        let ours = self.master.digests(items)?;
        self.wait_for_replica()?;
        let theirs = self.replica.digests(items)?;
        // A wrong value that keeps changing, such as a counter, can match an earlier one of the master.
        let after = self.master.digests(items)?;
        for (at, item) in items.iter().enumerate() {
            if ours[at].is_some() && ours[at] == theirs[at] && ours[at] == after[at] {
                self.unequal.remove(item);
            } else {
                self.unequal.entry(item.clone()).or_default();
            }
        }
        Ok(())
    }

    /// Reads the unequal items again until each is equal, is proven different, or has used up its rounds.
    fn settle(&mut self) -> Result<(), RequestError> {
        let mut changing = BTreeSet::new();
        for round in 0..ROUNDS {
            let mut paused_at: Option<Instant> = None;
            for item in Vec::from_iter(self.unequal.keys().cloned()) {
                (self.progress)("reading unequal keys again", self.keys)?;
                if let Some(pause) =
                    self.pause.filter(|_| round >= FIRST_PAUSED_ROUND && changing.contains(&item))
                    && paused_at.is_none_or(|at| at.elapsed() >= pause)
                {
                    // Clients get twice as long as the pause. It is left to expire, because CLIENT UNPAUSE could
                    // end the pause of a switchover.
                    std::thread::sleep(pause * 2);
                    paused_at = Some(Instant::now());
                    let command = ["CLIENT", "PAUSE", &pause.as_millis().to_string(), "WRITE"];
                    if self.master.connection().exchange(&command)?.error().is_some() {
                        self.pause = None;
                        self.missing_permissions.push("+client|pause");
                    }
                }
                if !self.compare_watched(&item)? {
                    changing.insert(item);
                }
            }
            if self.unequal.is_empty() {
                break;
            }
            std::thread::sleep(ROUND_DELAY);
        }
        self.unsettled += std::mem::take(&mut self.unequal).len();
        Ok(())
    }

    /// Compares one item, and returns whether it stayed unchanged on the master meanwhile.
    fn compare_watched(&mut self, item: &Item) -> Result<bool, RequestError> {
        let items = std::slice::from_ref(item);
        let offset = master_offset(self.master.connection(), self.replid)?;
        self.watch(item)?;
        // WATCH does not cover consumer groups and function libraries, so the master is also read twice.
        let before = self.master.digests(items)?;
        self.wait_for_replica()?;
        let theirs = self.replica.digests(items)?;
        let state = if is_missing(&mut self.master, item)? {
            KeyState::Extra
        } else if is_missing(&mut self.replica, item)? {
            KeyState::Missing
        } else {
            KeyState::Different
        };
        replica_offset(self.replica.connection(), self.replid)?;
        let after = self.master.digests(items)?;
        let is_unwritten = match self.end_watch()? {
            Some(is_unwritten) => is_unwritten,
            // Without WATCH, any write may have been to this key.
            None => master_offset(self.master.connection(), self.replid)? == offset,
        };
        let is_unchanged = is_unwritten && before == after;
        if is_unchanged && theirs != [None] && theirs == before {
            self.unequal.remove(item);
        } else if let Some(proofs) = self.unequal.get_mut(item).filter(|_| is_unchanged) {
            *proofs += 1;
            if *proofs == PROOFS_NEEDED {
                self.unequal.remove(item);
                self.different.insert(item.clone(), state);
            }
        }
        Ok(is_unchanged)
    }

    fn watch(&mut self, item: &Item) -> Result<(), RequestError> {
        if let Item::Key { db, key } = item
            && self.may_watch
        {
            let replies =
                exchange_for_keys(self.master.connection(), "WATCH", *db, std::slice::from_ref(key))?;
            if replies.iter().any(|reply| reply.error().is_some()) {
                self.stop_watching();
            }
        }
        Ok(())
    }

    /// Whether no client has written the watched key. `None` if the master refuses transactions.
    fn end_watch(&mut self) -> Result<Option<bool>, RequestError> {
        if !self.may_watch {
            return Ok(None);
        }
        // A refused EXEC also ends the transaction.
        let master = self.master.connection();
        let (began, ended) = (master.exchange(&["MULTI"])?, master.exchange(&["EXEC"])?);
        if began.error().is_some() || ended.error().is_some() {
            self.stop_watching();
            return Ok(None);
        }
        Ok(Some(ended != Reply::Null))
    }

    fn stop_watching(&mut self) {
        self.may_watch = false;
        self.missing_permissions.push("+@transaction");
    }

    fn wait_for_replica(&mut self) -> Result<(), RequestError> {
        let (offset, began) = (master_offset(self.master.connection(), self.replid)?, Instant::now());
        while !has_reached(self.replica.connection(), self.replid, offset, began)? {
            if began.elapsed() > ROUND_DELAY {
                (self.progress)("waiting for the replica", self.keys)?;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn into_result(mut self) -> ReplicaResult {
        let reason = if self.unsettled > 0 {
            let remedy = if !self.missing_permissions.is_empty() {
                format!("give the user {}", self.missing_permissions.join(" "))
            } else if self.pause.is_some() {
                "repeat when there are fewer writes".to_owned()
            } else {
                "allow pause-writes".to_owned()
            };
            Some(format!("{} key(s) changed too often to be compared; {remedy}", self.unsettled))
        } else {
            self.master
                .has_seen_module_value()
                .then(|| "values of module types cannot be compared".to_owned())
        };
        let verdict = match (self.different.is_empty(), &reason) {
            (false, _) => Verdict::Different,
            (true, Some(_)) => Verdict::Unverified,
            (true, None) => Verdict::Identical,
        };
        let is_complete = reason.is_none() && !self.has_enough_differences();
        let mut result = ReplicaResult {
            result: verdict,
            method: Some(Method::Reads),
            keys: self.keys,
            unsettled: self.unsettled,
            functions_differ: self.different.contains_key(&Item::Functions),
            ..ReplicaResult::unverified(&self.replica.connection().address, reason)
        };
        let keys = self.different.iter().filter_map(|(item, state)| match item {
            Item::Key { db, key } => Some(KeyDifference::new(*db, key, *state)),
            _ => None,
        });
        result.set_differences(keys.collect(), is_complete);
        result
    }
}

/// False unless the item is a key.
fn is_missing(server: &mut Reader, item: &Item) -> Result<bool, RequestError> {
    let Item::Key { db, key } = item else { return Ok(false) };
    Ok(are_missing(server.connection(), *db, std::slice::from_ref(key))? == [true])
}

/// Uses TYPE, which reading a key needs anyway. EXISTS would be one more permission.
fn are_missing(server: &mut Connection, db: u32, keys: &[Vec<u8>]) -> Result<Vec<bool>, RequestError> {
    let replies = exchange_for_keys(server, "TYPE", db, keys)?;
    match replies.iter().find_map(Reply::error) {
        Some(error) => Err(server.refusal(&["TYPE"], error)),
        None => Ok(replies.iter().map(|reply| reply.as_str() == Some("none")).collect()),
    }
}

/// Sends the command for each key. Error replies are returned as replies.
fn exchange_for_keys(
    server: &mut Connection,
    command: &str,
    db: u32,
    keys: &[Vec<u8>],
) -> Result<Vec<Reply>, RequestError> {
    server.call(&["SELECT", &db.to_string()])?;
    let commands: Vec<_> = keys.iter().map(|key| vec![command.as_bytes().to_vec(), key.clone()]).collect();
    let mut replies = Vec::new();
    server.pipeline(&commands, |_, reply| replies.push(reply))?;
    Ok(replies)
}
