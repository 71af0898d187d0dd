//! Models a bundled server in cluster mode: the slot map, routing, held requests and the deletion of slots.
//! `moves` has both sides of a slot move.
//!
//! The keys are derived from the node's replicated log, so they follow it through resyncs and restarts.

mod moves;

use super::{DataNode, Entry, GroupName, Output, Role};
use crate::simulation::cluster::{Answer, ClusterPlan, Key, Keys, Observation, Request, Step};
pub use moves::MoveMessage;
use moves::{Export, Import};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use vedette::base::model::Address;
use vedette::base::model::cluster::{
    Announcement, ClusterMap, MapVersion, MoveAttempt, ServerReport, Shard, SlotSet,
};
use vedette::base::resp::Reply;

/// Bugs that tests inject into a modelled server in cluster mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// A frozen source serves its slots again after a timeout.
    pub resumes_on_timeout: bool,
    /// A frozen source holds writes but serves reads.
    pub reads_while_frozen: bool,
    /// The target confirms a move without waiting for its replicas.
    pub seals_without_acks: bool,
    /// A master deletes slots by a map that does not name its epoch.
    pub trims_by_any_map: bool,
    /// Writes to slots that are already copied do not reach the target.
    pub forwards_nothing: bool,
    /// Keys in slots of other shards are never deleted.
    pub never_trims: bool,
    /// A frozen source refuses commands instead of holding them.
    pub refuses_while_frozen: bool,
}

const HOLD_MIN_US: u64 = 5_000_000;
const BYTES_PER_VALUE: u64 = 8;

/// A log entry has the key above these bits and the value in them. Value 0 with `DELETE` removes the key.
const VALUE_BITS: u32 = 32;
const DELETE: Entry = 1 << 63;

fn entry(key: Key, value: u64) -> Entry {
    (key as u64) << VALUE_BITS | value
}

/// The key and the value of a log entry.
pub fn split_entry(entry: Entry) -> (Key, u64) {
    (((entry & !DELETE) >> VALUE_BITS) as Key, entry & ((1 << VALUE_BITS) - 1))
}

/// Shares decoded maps between the servers of a world. With 500 shards, decoding would dominate the run.
#[derive(Default)]
pub struct MapCache {
    newest_first: RefCell<VecDeque<(Vec<u8>, Rc<ClusterMap>)>>,
}

impl MapCache {
    fn decode(&self, bytes: &[u8]) -> Result<Rc<ClusterMap>, String> {
        let mut maps = self.newest_first.borrow_mut();
        if let Some((_, map)) = maps.iter().find(|(known, _)| known == bytes) {
            return Ok(map.clone());
        }
        let map = Rc::new(ClusterMap::decode(bytes).map_err(|error| error.to_string())?);
        maps.push_front((bytes.to_vec(), map.clone()));
        maps.truncate(16);
        Ok(map)
    }
}

enum Route {
    Execute,
    Hold,
    Answer(Answer),
}

pub struct ClusterState {
    plan: ClusterPlan,
    cache: Rc<MapCache>,
    map: Option<Rc<ClusterMap>>,
    /// The index of this server's shard in `map`.
    own: Option<usize>,
    is_confirmed: bool,
    /// The map on disk. It lags `map`, because it is written in the background.
    stored: Option<Rc<ClusterMap>>,
    keys: Keys,
    /// The number of log entries that `keys` reflects.
    applied: usize,
    /// Requests that wait, each with the time of its arrival.
    held: Vec<(Request, u64)>,
    export: Option<Export>,
    import: Option<Import>,
    /// The map version and the epoch for which foreign slots were last deleted.
    trimmed_for: Option<(MapVersion, u64)>,
}

impl ClusterState {
    pub fn new(plan: ClusterPlan, cache: Rc<MapCache>) -> Self {
        ClusterState {
            plan,
            cache,
            map: None,
            own: None,
            is_confirmed: false,
            stored: None,
            keys: Keys::new(),
            applied: 0,
            held: Vec::new(),
            export: None,
            import: None,
            trimmed_for: None,
        }
    }

    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Must be called when the log is replaced.
    pub(super) fn forget_keys(&mut self) {
        (self.keys, self.applied) = (Keys::new(), 0);
    }

    pub(super) fn forget_stored_map(&mut self) {
        self.stored = None;
    }

    pub(super) fn restart(&mut self, node: &DataNode) {
        let stored = self.stored.take();
        *self = ClusterState::new(self.plan.clone(), self.cache.clone());
        if let Some(map) = &stored {
            self.install(node, map.clone());
        }
        self.stored = stored;
        self.apply_log(node);
    }

    fn install(&mut self, node: &DataNode, map: Rc<ClusterMap>) {
        self.own = map.shards.iter().position(|shard| shard.name == node.group.name);
        self.map = Some(map);
    }

    fn own_shard(&self) -> Option<&Shard> {
        self.map.as_ref()?.shards.get(self.own?)
    }

    fn own_move(&self) -> Option<&MoveAttempt> {
        self.map.as_ref()?.move_of(&self.own_shard()?.name)
    }

    /// Whether the server is master and a confirmed map names its epoch.
    fn is_acting_master(&self, node: &DataNode) -> bool {
        let is_named = self.own_shard().is_some_and(|shard| shard.epoch == node.epoch);
        node.role == Role::Master && self.is_confirmed && is_named
    }

    fn apply_log(&mut self, node: &DataNode) {
        for &entry in node.data[self.applied..].iter().filter(|entry| **entry != 0) {
            let (key, value) = split_entry(entry);
            if entry & DELETE == 0 {
                self.keys.entry(key).or_default().push(value);
            } else {
                self.keys.remove(&key);
            }
        }
        self.applied = node.data.len();
    }

    /// `VEDETTE MAP` and `VEDETTE GETMAP`, without the first word.
    fn command(&mut self, node: &DataNode, now_us: u64, args: &[Vec<u8>], out: &mut Vec<Output>) -> Reply {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (args, id) = match args {
            [args @ .., option, id] if option == b"GROUPID" => (args, text(id)),
            args => (args, String::new()),
        };
        let name = args.get(1).map_or(String::new(), |name| text(name));
        if node.epoch == 0 {
            return Reply::Error("NOGROUP this server is not supervised yet".into());
        }
        if node.group.conflicts_with(&GroupName { name, id }) {
            return Reply::Error(format!("WRONGGROUP {}", node.group.name));
        }
        match args {
            [verb, _] if verb == b"GETMAP" => {
                self.map.as_ref().map_or(Reply::Null, |map| Reply::Bulk(map.encode()))
            }
            [verb, _, bytes] if verb == b"MAP" => match self.cache.decode(bytes) {
                Ok(map) => self.accept_map(node, now_us, map, out),
                Err(reason) => Reply::Error(format!("ERR {reason}")),
            },
            _ => Reply::Error("ERR syntax error".into()),
        }
    }

    fn accept_map(
        &mut self,
        node: &DataNode,
        now_us: u64,
        map: Rc<ClusterMap>,
        out: &mut Vec<Output>,
    ) -> Reply {
        if let Some(known) = &self.map {
            if known.id != map.id {
                return Reply::Error(format!("WRONGCLUSTER this server belongs to cluster {}", known.id));
            }
            if known.version > map.version {
                return Reply::Error(format!("STALEMAP {} {}", known.version.layout, known.version.revision));
            }
        }
        let is_first = !std::mem::replace(&mut self.is_confirmed, true);
        self.install(node, map);
        self.update_attempts(node, now_us, is_first, out);
        Reply::Simple("OK".into())
    }

    pub(super) fn visible_keys(&self) -> usize {
        let is_visible =
            |key: &&Key| self.own_shard().is_none_or(|shard| shard.slots.contains(self.plan.slot_of(**key)));
        self.keys.keys().filter(is_visible).count()
    }

    pub(super) fn report(&self, node: &DataNode) -> ServerReport {
        let slots = self.keys.keys().map(|key| self.plan.slot_of(*key)).filter(|_| self.map.is_none());
        ServerReport {
            announced: Announcement {
                id: Announcement::id_of(&node.uuid()),
                ip: None,
                hostname: None,
                port: Some(node.address.port),
                tls_port: None,
                bus_port: None,
            },
            cluster_id: self.map.as_deref().map(|map| map.id.clone()),
            version: self.map.as_ref().map(|map| map.version).unwrap_or_default(),
            confirmed: self.is_confirmed,
            keys: self.visible_keys() as u64,
            key_slots: SlotSet::from_ranges(slots.map(|slot| (slot, slot))),
            data_bytes: self.keys.values().map(|values| values.len() as u64 * BYTES_PER_VALUE).sum(),
            free_bytes: None,
            export: self.export.as_ref().filter(|_| node.role == Role::Master).map(Export::report),
        }
    }

    fn route(&self, node: &DataNode, now_us: u64, request: &Request) -> Route {
        let refuse = |text: &str| Route::Answer(Answer::Error(text.to_owned()));
        let redirect = |to: &Address| Route::Answer(Answer::Moved(to.clone()));
        let Some(map) = &self.map else { return refuse("CLUSTERDOWN Hash slot not served") };
        let slot = self.plan.slot_of(request.key);
        if !self.is_confirmed || self.import.as_ref().is_some_and(|import| import.is_sealed_for(slot)) {
            return Route::Hold;
        }
        let Some(shard) = self.own_shard().filter(|shard| shard.slots.contains(slot)) else {
            let owner = map.shards.iter().find(|shard| shard.slots.contains(slot));
            return redirect(&owner.expect("a valid map covers all slots").master.address);
        };
        if !self.is_acting_master(node) {
            let names_other_master = shard.master.address != node.address && shard.epoch >= node.epoch;
            return if names_other_master { redirect(&shard.master.address) } else { Route::Hold };
        }
        let (is_write, bugs) = (request.wait.is_some(), self.plan.bugs);
        if self.export.as_ref().is_some_and(|export| export.is_frozen_for(slot, now_us, &bugs)) {
            if bugs.refuses_while_frozen {
                return refuse("TRYAGAIN the slot is moving");
            }
            if is_write || !bugs.reads_while_frozen {
                return Route::Hold;
            }
        }
        if is_write && node.disk_full {
            return refuse("MISCONF the disk is full");
        }
        if is_write && (now_us < node.paused_until_us || !node.has_lease(now_us)) {
            return Route::Hold;
        }
        Route::Execute
    }

    fn run_requests(&mut self, node: &mut DataNode, now_us: u64, out: &mut Vec<Output>) {
        let hold_us = HOLD_MIN_US.max(2 * node.hold.down_after_us);
        for (request, since_us) in std::mem::take(&mut self.held) {
            let Request { id, key, wait } = request;
            let answer = match (self.route(node, now_us, &request), wait) {
                (Route::Hold, _) if now_us < since_us + hold_us => {
                    self.held.push((request, since_us));
                    continue;
                }
                (Route::Hold, _) => Answer::Error("CLUSTERDOWN The cluster is down".into()),
                (Route::Answer(answer), _) => answer,
                (Route::Execute, None) => {
                    let values = self.keys.get(&key).cloned().unwrap_or_default();
                    out.push(Output::Observed(Observation::Read(key, values)));
                    Answer::Read
                }
                (Route::Execute, Some(wait)) => {
                    out.push(Output::Observed(Observation::Wrote(key)));
                    node.take_write(now_us, entry(key, id), wait, out);
                    self.apply_log(node);
                    self.forward(key, id, out);
                    continue;
                }
            };
            out.push(Output::Answered { id, key, answer });
        }
    }

    /// Deletes the keys in slots that the shard neither owns nor imports.
    fn trim(&mut self, node: &mut DataNode, now_us: u64, out: &mut Vec<Output>) {
        let bugs = self.plan.bugs;
        let may_trim = self.is_acting_master(node) || (bugs.trims_by_any_map && node.role == Role::Master);
        let state = self.map.as_ref().map(|map| (map.version, node.epoch));
        if !may_trim || bugs.never_trims || std::mem::replace(&mut self.trimmed_for, state) == state {
            return;
        }
        let Some(shard) = self.own_shard() else { return };
        let imported = self.own_move().filter(|attempt| attempt.target == shard.name);
        let is_foreign = |key: &Key| {
            let slot = self.plan.slot_of(*key);
            !shard.slots.contains(slot) && imported.is_none_or(|attempt| !attempt.slots.contains(slot))
        };
        let foreign: Vec<Key> = self.keys.keys().copied().filter(is_foreign).collect();
        if !foreign.is_empty() {
            out.push(Output::Observed(Observation::Reached(Step::Trim)));
        }
        for key in foreign {
            node.append(now_us, DELETE | entry(key, 0), out);
        }
        self.apply_log(node);
    }
}

impl DataNode {
    /// Runs `act` on the cluster state and the rest of the node. Returns `None` outside cluster mode.
    pub(super) fn with_cluster<T>(
        &mut self,
        act: impl FnOnce(&mut ClusterState, &mut DataNode) -> T,
    ) -> Option<T> {
        let mut cluster = self.cluster.take()?;
        let result = act(&mut cluster, self);
        self.cluster = Some(cluster);
        Some(result)
    }

    /// Returns `None` unless this is a command about the slot map and the server is in cluster mode.
    pub(super) fn map_command(
        &mut self,
        now_us: u64,
        argv: &[Vec<u8>],
        out: &mut Vec<Output>,
    ) -> Option<Reply> {
        match argv {
            [name, verb, ..] if name == b"VEDETTE" && (verb == b"MAP" || verb == b"GETMAP") => {
                self.with_cluster(|cluster, node| cluster.command(node, now_us, &argv[1..], out))
            }
            _ => None,
        }
    }

    /// Queues a client's request. `advance_cluster` runs it.
    pub fn request(&mut self, now_us: u64, request: Request) {
        if let Some(cluster) = &mut self.cluster {
            cluster.held.push((request, now_us));
        }
    }

    /// Must follow every input, because roles, leases and acknowledgements decide what can run.
    pub fn advance_cluster(&mut self, now_us: u64, out: &mut Vec<Output>) {
        self.with_cluster(|cluster, node| {
            cluster.apply_log(node);
            cluster.trim(node, now_us, out);
            cluster.advance_export(node, now_us, out);
            cluster.advance_import(node, out);
            cluster.run_requests(node, now_us, out);
        });
    }

    pub(super) fn store_map(&mut self) {
        if let Some(cluster) = self.cluster.as_mut().filter(|_| !self.disk_full) {
            cluster.stored.clone_from(&cluster.map);
        }
    }
}
