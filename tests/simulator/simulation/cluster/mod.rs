//! Cluster worlds: several groups form a cluster, and slots move between them while faults occur. This file has
//! the plan and the types that clients, servers and checkers share. `world/cluster` runs such a world.
//!
//! In a cluster world, up to 4 groups form a cluster while an operator moves slots, changes weights, adds and drains
//! shards and cancels moves. Each key is a list in a slot of its own. Its client appends unique values with `WAIT`,
//! reads the list and follows `MOVED`. Some requests go to the key's former owner, as from a client with an old slot
//! map. At the end, all hosts are restored.
//!
//! The servers are either the model or the production server core, with real RESP, replication and slot moves over the
//! simulated network. In cluster worlds the real servers run without an append-only file: one that keeps its data
//! writes a snapshot when it is killed.
//!
//! Cluster worlds have no stock servers, which cannot be shards, and no second installation. Only a modelled server can
//! be made to reject a command of its master.

pub mod checker;
pub mod draw;
mod grid;
mod planted;
mod scenarios;
mod sweep;

use super::data_node::cluster::Bugs;
use super::schedule::Plan;
use super::world::GROUP;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::LazyLock;
use vedette::base::model::Address;
use vedette::base::model::cluster::{ExportPhase, SLOT_COUNT, Slot, SlotSet, key_slot};

pub const CLUSTER: &str = "mycluster";

/// The number of a key. Each key is a list in a slot of its own, and a write appends a unique value.
pub type Key = usize;
/// The keys of one server, including those that it hides from clients.
pub type Keys = BTreeMap<Key, Vec<u64>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPlan {
    /// Servers per group. The first server of a group starts as its master.
    pub group_size: usize,
    /// The number of groups in the cluster at the start. The remaining groups can be added. With 0, there is
    /// no cluster, and the one group has all keys.
    pub shards: usize,
    pub keys: usize,
    pub auto_rebalance: bool,
    /// The servers run the production core instead of the model.
    pub real_servers: bool,
    pub bugs: Bugs,
}

impl Default for ClusterPlan {
    fn default() -> Self {
        ClusterPlan {
            group_size: 3,
            shards: 2,
            keys: 24,
            auto_rebalance: false,
            real_servers: false,
            bugs: Bugs::default(),
        }
    }
}

impl ClusterPlan {
    pub const OPTIONS: &[&str] = &["group-size", "shards", "keys", "auto-rebalance", "real-servers"];

    /// Reads one `NAME=VALUE` of a schedule's plan line.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = || value.parse::<usize>().map_err(|_| format!("`{name}={value}`: expected a number"));
        let truth = || value.parse::<bool>().map_err(|_| format!("`{name}={value}`: true or false"));
        match name {
            "group-size" => self.group_size = number()?,
            "shards" => self.shards = number()?,
            "keys" => self.keys = number()?,
            "auto-rebalance" => self.auto_rebalance = truth()?,
            "real-servers" => self.real_servers = truth()?,
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }

    pub fn group_of(&self, node: usize) -> usize {
        node / self.group_size
    }

    pub fn nodes_of(&self, group: usize) -> Range<usize> {
        group * self.group_size..(group + 1) * self.group_size
    }

    /// Keys are spread evenly, so that every shard and every larger move has some.
    pub fn slot_of(&self, key: Key) -> Slot {
        ((2 * key + 1) * SLOT_COUNT / (2 * self.keys)) as Slot
    }

    /// A range of slots that contains exactly these keys.
    pub fn slots_around(&self, keys: Range<Key>) -> SlotSet {
        let boundary = |key: Key| key.min(self.keys) * SLOT_COUNT / self.keys;
        SlotSet::range(boundary(keys.start) as Slot, (boundary(keys.end) - 1) as Slot)
    }

    pub fn keys_in<'a>(&'a self, slots: &'a SlotSet) -> impl Iterator<Item = Key> + 'a {
        (0..self.keys).filter(move |key| slots.contains(self.slot_of(*key)))
    }
}

impl fmt::Display for ClusterPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterPlan { group_size, shards, keys, auto_rebalance, real_servers, .. } = self;
        write!(
            f,
            "group-size={group_size} shards={shards} keys={keys} auto-rebalance={auto_rebalance} real-servers={real_servers}"
        )
    }
}

impl Plan {
    /// 3 sentinels with the default lease, and `groups` groups in safe mode.
    pub fn with_cluster(seed: u64, groups: usize, cluster: ClusterPlan) -> Self {
        Plan { nodes: groups * cluster.group_size, lease_ms: 500, cluster: Some(cluster), ..Plan::calm(seed) }
    }
}

/// The first group has the name that all worlds use, because the checks of the fleet ask for that group.
pub fn group_name(group: usize) -> String {
    if group == 0 { GROUP.to_owned() } else { format!("shard-{group}") }
}

pub fn group_named(name: &str) -> Option<usize> {
    if name == GROUP { Some(0) } else { name.strip_prefix("shard-")?.parse().ok() }
}

/// The name of a key in this slot, for real servers.
pub fn key_name(slot: Slot) -> &'static str {
    static NAMES: LazyLock<BTreeMap<Slot, String>> = LazyLock::new(|| {
        let mut names = BTreeMap::new();
        for name in (0..).map(|number: u32| format!("key:{number}")) {
            names.entry(key_slot(name.as_bytes())).or_insert(name);
            if names.len() == SLOT_COUNT {
                break;
            }
        }
        names
    });
    &NAMES[&slot]
}

/// The steps of a slot move at which a fault can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The move is in the ledger, and no attempt has begun.
    Queued,
    Connecting,
    Copying,
    Streaming,
    Frozen,
    /// The source is sealed, and no sentinel knows that yet.
    Sealed,
    /// A sentinel has applied the commit and has not sent the map to any server.
    Committed,
    /// The source has deleted the moved keys, and its replicas have not.
    Trim,
}

pub const STEPS: [(Step, &str); 8] = [
    (Step::Queued, "queued"),
    (Step::Connecting, "connecting"),
    (Step::Copying, "copying"),
    (Step::Streaming, "streaming"),
    (Step::Frozen, "frozen"),
    (Step::Sealed, "sealed"),
    (Step::Committed, "committed"),
    (Step::Trim, "trim"),
];

impl Step {
    pub fn of(phase: ExportPhase) -> Option<Step> {
        match phase {
            ExportPhase::Connecting => Some(Step::Connecting),
            ExportPhase::Copying => Some(Step::Copying),
            ExportPhase::Streaming => Some(Step::Streaming),
            ExportPhase::Frozen => Some(Step::Frozen),
            ExportPhase::Sealed => Some(Step::Sealed),
            ExportPhase::Failed | ExportPhase::Refused => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// Unique in the world. A write appends this value.
    pub id: u64,
    pub key: Key,
    /// The replica count for the WAIT that follows a write. `None` for a read.
    pub wait: Option<usize>,
}

#[derive(Clone, Debug)]
pub enum Answer {
    Written { acks: usize },
    Read,
    Moved(Address),
    Error(String),
}

/// What a server in cluster mode tells the world besides its messages to other servers.
#[derive(Debug)]
pub enum Observation {
    /// It executed a write to this key, which it may never acknowledge.
    Wrote(Key),
    Read(Key, Vec<u64>),
    Reached(Step),
}

/// Totals that show whether a run tested what it was meant to test.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub moves_committed: u64,
    pub attempts_aborted: u64,
    pub shards_added: u64,
    pub confirmed_writes: u64,
    /// Confirmed writes that were found on their owner at the end and that no exception of P2 covered.
    pub verified_writes: u64,
    /// The confirmed writes that each `checker::Exemption` covered.
    pub exempt_writes: [u64; checker::EXEMPTIONS.len()],
    pub redirects: u64,
    pub client_errors: u64,
    pub step_faults_injected: u64,
}

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        self.moves_committed += other.moves_committed;
        self.attempts_aborted += other.attempts_aborted;
        self.shards_added += other.shards_added;
        self.confirmed_writes += other.confirmed_writes;
        self.verified_writes += other.verified_writes;
        for (total, count) in self.exempt_writes.iter_mut().zip(other.exempt_writes) {
            *total += count;
        }
        self.redirects += other.redirects;
        self.client_errors += other.client_errors;
        self.step_faults_injected += other.step_faults_injected;
    }
}
