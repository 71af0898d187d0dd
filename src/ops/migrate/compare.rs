//! Compares the data of a master and its replica while clients keep writing.
//!
//! Equal readings of a key are accepted at any time. Unequal ones prove nothing, unless the replica had applied
//! the master's whole stream and that stream did not grow meanwhile. Such keys are therefore read again, in
//! the end during short write pauses.

use crate::client::data::connection::Connection;
use crate::client::data::reader::{self, Item, Reader};
use crate::client::data::replication::ReplicationInfo;
use crate::client::data::scan::KeyScan;
use crate::client::operator::Operator;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

/// Readings of a key that keeps changing, without and then with a write pause.
const PLAIN_ROUNDS: usize = 3;
const PAUSED_ROUNDS: usize = 8;
/// A key that is just expiring can look different once, because each server judges that by its own clock.
const PROOFS_NEEDED: u8 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(100);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Keys per pipeline and per write pause.
const BATCH: usize = 256;
/// Bounds memory. With more unequal keys than this, they are settled before the scan continues.
const UNEQUAL_MAX: usize = 100_000;

#[derive(Default, serde::Serialize)]
pub(super) struct Outcome {
    keys: u64,
    /// Items that changed during every reading, even with writes paused.
    unsettled: u64,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "compared {} keys: no difference", self.keys)?;
        match self.unsettled {
            0 => Ok(()),
            count => write!(f, ", but {count} items changed too often to be compared"),
        }
    }
}

struct Comparison {
    master: Reader,
    replica: Reader,
    pause: Duration,
    /// Items whose readings were unequal, with the number of times that this was conclusive.
    unequal: BTreeMap<Item, u8>,
    outcome: Outcome,
}

/// Fails if the data differs.
pub(super) fn run(
    mut master: Connection,
    mut replica: Connection,
    down_after_ms: u64,
    operator: &mut Operator,
) -> Result<Outcome, String> {
    let info = master.info()?;
    let features = reader::Features::of(&mut master)?;
    for connection in [&mut master, &mut replica] {
        // Keeps the eviction order. Servers before Redis 7.2 refuse it.
        connection.exchange(&["CLIENT", "NO-TOUCH", "on"])?;
    }
    let mut comparison = Comparison {
        master: Reader::new(master, features),
        replica: Reader::new(replica, features),
        // A pause also holds the sentinels' hello messages, so it must stay well below down-after.
        pause: PAUSE_MAX.min(Duration::from_millis(down_after_ms / 4)),
        unequal: BTreeMap::from([(Item::KeyCounts, 0), (Item::Functions, 0)]),
        outcome: Outcome::default(),
    };
    let mut scan = KeyScan::new(&info);
    while let Some((db, keys)) = scan.next(comparison.master.connection())? {
        operator.check_interrupt()?;
        let items: Vec<Item> = keys.into_iter().map(|key| Item::Key { db, key }).collect();
        for batch in items.chunks(BATCH) {
            comparison.compare(batch)?;
        }
        comparison.outcome.keys += items.len() as u64;
        operator.status(&format!("comparing: {} of {} keys", comparison.outcome.keys, info.keys()));
        if comparison.unequal.len() > UNEQUAL_MAX {
            comparison.settle(operator)?;
        }
    }
    comparison.unequal.insert(Item::KeyCounts, 0);
    comparison.settle(operator)?;
    Ok(comparison.outcome)
}

impl Comparison {
    /// Reads the unequal items again until each is equal, is proven different, or has used up its rounds.
    fn settle(&mut self, operator: &mut Operator) -> Result<(), String> {
        for round in 0..PLAIN_ROUNDS + PAUSED_ROUNDS {
            let items: Vec<Item> = self.unequal.keys().cloned().collect();
            for batch in items.chunks(BATCH) {
                operator.check_interrupt()?;
                operator.status(&format!("comparing: {} keys have changed meanwhile", self.unequal.len()));
                let began = Instant::now();
                if round >= PLAIN_ROUNDS {
                    // The pause is left to expire: CLIENT UNPAUSE could end that of a switchover.
                    let length = self.pause.as_millis().to_string();
                    self.master.connection().exchange(&["CLIENT", "PAUSE", &length, "WRITE"])?;
                }
                self.compare(batch)?;
                if round >= PLAIN_ROUNDS {
                    // Clients get at least twice as long as the pause.
                    std::thread::sleep((self.pause * 3).saturating_sub(began.elapsed()));
                }
            }
            let mut different = self.unequal.iter().filter(|(_, proofs)| **proofs >= PROOFS_NEEDED);
            if let Some((item, _)) = different.next().filter(|_| round >= PLAIN_ROUNDS) {
                let others = different.count();
                let others =
                    if others > 0 { format!(", and in {others} other items") } else { String::new() };
                return Err(format!("the new server differs from the master in {item}{others}"));
            }
        }
        self.outcome.unsettled += std::mem::take(&mut self.unequal).len() as u64;
        Ok(())
    }

    fn compare(&mut self, items: &[Item]) -> Result<(), String> {
        let offset = self.wait_for_replica()?;
        let (ours, theirs) = (self.master.digests(items)?, self.replica.digests(items)?);
        let is_conclusive = self.master_state()?.master_offset == offset;
        for ((item, ours), theirs) in items.iter().zip(ours).zip(theirs) {
            if ours.is_some() && ours == theirs {
                self.unequal.remove(item);
            } else {
                *self.unequal.entry(item.clone()).or_default() += u8::from(is_conclusive);
            }
        }
        Ok(())
    }

    fn master_state(&mut self) -> Result<ReplicationInfo, String> {
        let master = self.master.connection();
        let state = master.replication()?;
        if !state.is_master {
            return Err(format!("{} stopped being the master during the comparison", master.address));
        }
        Ok(state)
    }

    /// Returns the master's offset, once the replica has reached it.
    fn wait_for_replica(&mut self) -> Result<u64, String> {
        let (master, began) = (self.master_state()?, Instant::now());
        let replica = self.replica.connection();
        if replica
            .wait_for_offset(&master, Duration::from_millis(1), || began.elapsed() >= CATCH_UP_TIMEOUT)?
        {
            return Ok(master.master_offset);
        }
        Err(format!("{} no longer keeps up with the master; see its log", replica.address))
    }
}
