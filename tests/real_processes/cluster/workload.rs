//! A minimal cluster client, and a writer that checks afterwards that no confirmed write was lost or repeated.

use crate::support::{Wire, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use vedette::base::model::cluster::{SlotSet, key_slot};
use vedette::base::resp::Reply;

/// Follows `MOVED` and nothing else, so that tests see every other error.
pub struct Client {
    servers: Vec<u16>,
    owners: BTreeMap<String, u16>,
    connections: BTreeMap<u16, Wire>,
}

impl Client {
    pub fn new(servers: &[u16]) -> Client {
        Client { servers: servers.to_vec(), owners: BTreeMap::new(), connections: BTreeMap::new() }
    }

    /// Sends a command to the server that last served `key`. `None` if the connection failed.
    pub fn try_ask(&mut self, key: &str, args: &[&str]) -> Option<Reply> {
        let mut reply = None;
        for _ in 0..4 {
            let port = *self.owners.entry(key.to_owned()).or_insert(self.servers[0]);
            let wire = self.connections.remove(&port).or_else(|| Wire::try_connect(port));
            let Some((answer, wire)) = wire.and_then(|mut wire| Some((wire.try_ask(args)?, wire))) else {
                self.owners.remove(key);
                self.servers.rotate_left(1);
                return None;
            };
            self.connections.insert(port, wire);
            let moved = answer.error().filter(|error| error.starts_with("MOVED "));
            let Some((_, port)) = moved.and_then(|error| error.rsplit_once(':')) else { return Some(answer) };
            self.owners.insert(key.to_owned(), port.parse().unwrap());
            reply = Some(answer);
        }
        reply
    }

    /// Repeats an idempotent command, whose key is its first argument, until it succeeds.
    #[track_caller]
    pub fn ask(&mut self, args: &[&str]) -> Reply {
        let mut reply = None;
        eventually(&format!("{args:?} succeeds"), || {
            reply = self.try_ask(args[1], args).filter(|reply| reply.error().is_none());
            reply.is_some()
        });
        reply.unwrap()
    }

    /// Stores each key with its name as the value, on the master and a replica.
    pub fn fill(&mut self, keys: &[String]) {
        for key in keys {
            self.ask(&["SET", key, key]);
        }
        for wire in self.connections.values_mut() {
            // A replica that only redirected refuses `WAIT`.
            assert_ne!(wire.ask(&["WAIT", "1", "0"]), Reply::Integer(0));
        }
    }

    #[track_caller]
    pub fn assert_filled(&mut self, keys: &[String]) {
        for key in keys {
            assert_eq!(self.ask(&["GET", key]).as_str(), Some(key.as_str()));
        }
    }
}

/// `count` key names in `slots`.
pub fn keys_in(slots: &SlotSet, prefix: &str, count: usize) -> Vec<String> {
    let names = (0..).map(|number| format!("{prefix}:{number}"));
    names.filter(|key| slots.contains(key_slot(key.as_bytes()))).take(count).collect()
}

/// Appends distinct numbers to lists, each followed by `WAIT`.
pub struct Writer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<History>>,
    lists: usize,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// Writes confirmed since the last one that was not.
    streak: AtomicU64,
}

#[derive(Default)]
pub struct History {
    confirmed: BTreeMap<String, Vec<u64>>,
    /// Error replies and failed connections.
    pub errors: BTreeSet<String>,
}

impl Writer {
    pub fn start(servers: &[u16], lists: Vec<String>) -> Writer {
        let (shared, mut client) = (Arc::new(Shared::default()), Client::new(servers));
        let (state, count) = (shared.clone(), lists.len());
        let thread = std::thread::spawn(move || {
            let mut history = History::default();
            for (number, list) in (0u64..).zip(lists.iter().cycle()) {
                if state.stop.load(Ordering::Relaxed) {
                    break;
                }
                match append(&mut client, list, number) {
                    Ok(true) => {
                        history.confirmed.entry(list.clone()).or_default().push(number);
                        state.streak.fetch_add(1, Ordering::Relaxed);
                    }
                    unconfirmed => {
                        history.errors.extend(unconfirmed.err());
                        state.streak.store(0, Ordering::Relaxed);
                    }
                }
                std::thread::sleep(Duration::from_millis(2));
            }
            history
        });
        let writer = Writer { shared, thread: Some(thread), lists: count };
        writer.wait_for_writes();
        writer
    }

    /// Waits until a new write to every list is confirmed.
    #[track_caller]
    pub fn wait_for_writes(&self) {
        self.shared.streak.store(0, Ordering::Relaxed);
        eventually("writes are confirmed", || self.shared.streak.load(Ordering::Relaxed) > self.lists as u64);
    }

    /// Stops writing and checks the lists.
    #[track_caller]
    pub fn verify(mut self, servers: &[u16]) -> History {
        self.wait_for_writes();
        self.shared.stop.store(true, Ordering::Relaxed);
        let history = self.thread.take().unwrap().join().unwrap();
        let mut client = Client::new(servers);
        for (list, confirmed) in &history.confirmed {
            let reply = client.ask(&["LRANGE", list, "0", "-1"]);
            let items = reply.as_array().unwrap();
            let stored: BTreeSet<u64> =
                items.iter().map(|item| item.as_str().unwrap().parse().unwrap()).collect();
            assert_eq!(stored.len(), items.len(), "{list} has a write twice");
            let lost: Vec<_> = confirmed.iter().filter(|number| !stored.contains(number)).collect();
            assert!(lost.is_empty(), "{list} lost confirmed writes {lost:?}");
        }
        let is_forbidden =
            |error: &String| ["ASK", "TRYAGAIN", "READONLY"].iter().any(|code| error.starts_with(code));
        assert!(!history.errors.iter().any(is_forbidden), "{:?}", history.errors);
        history
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

/// Whether a replica has confirmed the write.
fn append(client: &mut Client, list: &str, number: u64) -> Result<bool, String> {
    let mut integer = |args: &[&str]| match client.try_ask(list, args) {
        Some(Reply::Integer(value)) => Ok(value),
        Some(Reply::Error(error)) => Err(error),
        other => Err(format!("no reply: {other:?}")),
    };
    integer(&["RPUSH", list, &number.to_string()])?;
    Ok(integer(&["WAIT", "1", "2000"])? >= 1)
}
