//! Compares bundled servers by the checksums that they compute at a marker in the replication stream.
//!
//! The first pass compares buckets of keys. If some differ, a second pass at a later offset also lists the keys
//! of those buckets. Each pass is a complete comparison.

use super::result::{KeyDifference, KeyState, Method, ReplicaResult, Verdict};
use super::{Outcomes, Progress, has_reached};
use crate::base::model::Offset;
use crate::base::model::verify::{BUCKETS, LISTED_BUCKETS_MAX};
use crate::base::resp::Reply;
use crate::client::data::connection::{Connection, RequestError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
/// The second pass selects buckets that hold about this many keys.
const LISTED_KEYS_TARGET: u64 = 20_000;
/// More than any server lists.
const LISTED_KEYS_MAX: usize = 200_000;

/// One server's result of a pass.
struct Scan {
    keys: u64,
    functions: i64,
    buckets: Vec<[u8; 8]>,
    /// By the hash of database and name.
    listed: BTreeMap<i64, ListedKey>,
    is_list_truncated: bool,
}

struct ListedKey {
    db: u32,
    name: Vec<u8>,
    checksum: i64,
}

struct Pass {
    offset: Offset,
    master: Scan,
    replicas: Vec<Result<Scan, RequestError>>,
}

struct Servers<'a> {
    master: Connection,
    replicas: Vec<Connection>,
    replid: &'a str,
}

pub(super) fn compare(
    master: Connection,
    replicas: Vec<Connection>,
    replid: &str,
    progress: Progress<'_>,
) -> Outcomes {
    let mut servers = Servers { master, replicas, replid };
    let (mut outcomes, mut listed) = (Outcomes::new(), BTreeSet::new());
    for activity in ["comparing", "finding the keys that differ"] {
        if servers.replicas.is_empty() {
            break;
        }
        let pass = servers.run_pass(&listed, &mut |keys| progress(activity, keys));
        let (replicas, mut next) = (std::mem::take(&mut servers.replicas), BTreeSet::new());
        let count = replicas.len();
        for (index, replica) in replicas.into_iter().enumerate() {
            let scans = pass.as_ref().and_then(|pass| pass.replicas[index].as_ref().map(|scan| (pass, scan)));
            match scans {
                Ok((pass, scan)) => {
                    outcomes.insert(replica.address.clone(), Ok(evaluate(pass, scan, &replica, &listed)));
                    if pass.master.buckets != scan.buckets {
                        let budget = buckets_to_list(pass.master.keys.max(scan.keys)) / count;
                        next.extend(unequal_buckets(&pass.master, scan).take(budget.max(1)));
                        servers.replicas.push(replica);
                    }
                }
                // A full sync may have replaced the data that the first pass saw, so its result is dropped.
                Err(reason) => drop(outcomes.insert(replica.address, Err(reason.clone()))),
            }
        }
        listed = next;
    }
    outcomes
}

fn buckets_to_list(keys: u64) -> usize {
    ((LISTED_KEYS_TARGET * BUCKETS as u64 / keys.max(1)) as usize).min(LISTED_BUCKETS_MAX)
}

fn unequal_buckets<'a>(master: &'a Scan, replica: &'a Scan) -> impl Iterator<Item = usize> + 'a {
    (0..BUCKETS).filter(|&bucket| master.buckets[bucket] != replica.buckets[bucket])
}

fn evaluate(pass: &Pass, replica: &Scan, server: &Connection, listed: &BTreeSet<usize>) -> ReplicaResult {
    let master = &pass.master;
    let mut keys = Vec::new();
    for (id, key) in &master.listed {
        let state = match replica.listed.get(id) {
            Some(other) if other.checksum != key.checksum => KeyState::Different,
            None if !replica.is_list_truncated => KeyState::Missing,
            _ => continue,
        };
        keys.push(KeyDifference::new(key.db, &key.name, state));
    }
    let extra =
        replica.listed.iter().filter(|(id, _)| !master.is_list_truncated && !master.listed.contains_key(id));
    keys.extend(extra.map(|(_, key)| KeyDifference::new(key.db, &key.name, KeyState::Extra)));
    let functions_differ = master.functions != replica.functions;
    let differs = functions_differ || master.buckets != replica.buckets;
    let mut result = ReplicaResult {
        result: if differs { Verdict::Different } else { Verdict::Identical },
        method: Some(Method::Checksums),
        offset: Some(pass.offset),
        keys: master.keys,
        functions_differ,
        ..ReplicaResult::unverified(&server.address, None)
    };
    let is_truncated = master.is_list_truncated || replica.is_list_truncated;
    result.set_differences(
        keys,
        unequal_buckets(master, replica).all(|it| !is_truncated && listed.contains(&it)),
    );
    result
}

impl Servers<'_> {
    fn run_pass(
        &mut self,
        listed: &BTreeSet<usize>,
        progress: &mut dyn FnMut(u64) -> Result<(), String>,
    ) -> Result<Pass, RequestError> {
        let buckets: Vec<String> = listed.iter().map(usize::to_string).collect();
        let reply = call(&mut self.master, "START", &Vec::from_iter(buckets.iter().map(String::as_str)))?;
        let Some(&[Reply::Integer(id), Reply::Integer(offset)]) = reply.as_array() else {
            return Err(unexpected(&self.master));
        };
        let id = id.to_string();
        let pass = self.collect(&id, offset as Offset, progress);
        for server in self.replicas.iter_mut().chain([&mut self.master]) {
            // A server that misses this drops the scan after a timeout.
            let _ = call(server, "STOP", &[&id]);
        }
        pass
    }

    fn collect(
        &mut self,
        id: &str,
        offset: Offset,
        progress: &mut dyn FnMut(u64) -> Result<(), String>,
    ) -> Result<Pass, RequestError> {
        let began = Instant::now();
        let mut scans: Vec<Option<Result<Scan, RequestError>>> = self.replicas.iter().map(|_| None).collect();
        loop {
            let (is_master_done, mut slowest) = status(&mut self.master, id)?;
            for (replica, scan) in self.replicas.iter_mut().zip(&mut scans).filter(|(_, scan)| scan.is_none())
            {
                let has_begun = has_reached(replica, self.replid, offset, began);
                match has_begun
                    .and_then(|has_begun| if has_begun { status(replica, id) } else { Ok((false, 0)) })
                {
                    Ok((false, keys)) => slowest = slowest.min(keys),
                    done => *scan = Some(done.and_then(|_| fetch(replica, id))),
                }
            }
            if let [Some(Err(reason))] = scans.as_slice() {
                return Err(reason.clone());
            }
            if is_master_done && scans.iter().all(Option::is_some) {
                let replicas = scans.into_iter().flatten().collect();
                return Ok(Pass { offset, master: fetch(&mut self.master, id)?, replicas });
            }
            progress(slowest)?;
            std::thread::sleep(POLL);
        }
    }
}

/// Whether the scan is complete, and its number of keys so far.
fn status(server: &mut Connection, id: &str) -> Result<(bool, u64), RequestError> {
    match call(server, "STATUS", &[id])?.as_array() {
        Some(&[Reply::Integer(is_done), Reply::Integer(keys)]) => Ok((is_done == 1, keys as u64)),
        _ => Err(unexpected(server)),
    }
}

fn fetch(server: &mut Connection, id: &str) -> Result<Scan, RequestError> {
    use Reply::{Bulk, Integer};
    let mut scan = match call(server, "RESULT", &[id])?.as_array() {
        Some([Integer(keys), Integer(functions), Integer(truncated), Bulk(sums)])
            if sums.len() == BUCKETS * 8 =>
        {
            Scan {
                keys: *keys as u64,
                functions: *functions,
                buckets: sums.as_chunks::<8>().0.to_vec(),
                listed: BTreeMap::new(),
                is_list_truncated: *truncated != 0,
            }
        }
        _ => return Err(unexpected(server)),
    };
    let mut from = 0;
    while from < LISTED_KEYS_MAX {
        let reply = call(server, "KEYS", &[id, &from.to_string()])?;
        let page = reply.as_array().ok_or_else(|| unexpected(server))?;
        if page.is_empty() {
            return Ok(scan);
        }
        for key in page {
            let Some([Integer(db), Bulk(name), Integer(id), Integer(checksum)]) = key.as_array() else {
                return Err(unexpected(server));
            };
            scan.listed.insert(*id, ListedKey { db: *db as u32, name: name.clone(), checksum: *checksum });
        }
        from += page.len();
    }
    Err(unexpected(server))
}

fn call(server: &mut Connection, verb: &str, args: &[&str]) -> Result<Reply, RequestError> {
    server.call(&[&["VEDETTE", "VERIFY", verb], args].concat())
}

fn unexpected(server: &Connection) -> RequestError {
    format!("{} sent an unexpected reply to VEDETTE VERIFY", server.address).into()
}
