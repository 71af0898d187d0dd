//! The old cluster: reads and cross-checks its state, pauses and resumes its writes, and shuts it down.

use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::nodes::{ListedNode, parse_nodes};
use crate::base::resp::Reply;
use crate::client::data::connection::{Access, Connection, NodeInfo, in_parallel};
use crate::client::data::types;
use crate::ops::persistence::Settings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Ten years. CLIENT PAUSE has no form without a timeout.
pub(super) const PERMANENT_PAUSE: Duration = Duration::from_secs(3650 * 86_400);
/// A master saves its data before it exits.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a stopped node is watched for a restart by its service manager.
const RESTART_WATCH: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);

pub(super) struct Source {
    access: Arc<Access>,
    /// The seed at first, and then every node that the cluster has listed.
    connections: BTreeMap<Address, Connection>,
    /// The node whose list of nodes is read first.
    contact: Address,
    /// Nodes that were sent a pause, whether or not they answered.
    paused: BTreeSet<Address>,
}

/// A state on which all live nodes agree.
#[derive(Clone, Debug)]
pub(super) struct SourceState {
    /// The masters that have slots, in order of their first slot.
    pub(super) masters: Vec<OldMaster>,
    /// The run ID of each live node.
    pub(super) run_ids: BTreeMap<Address, String>,
    /// The replication ID of each live node, which a master shares with its replicas.
    replication_ids: BTreeMap<Address, String>,
    /// Nodes without slots that the cluster has marked as failed.
    pub(super) failed: Vec<Address>,
}

#[derive(Clone, Debug)]
pub(super) struct OldMaster {
    pub(super) address: Address,
    pub(super) slots: SlotSet,
    pub(super) info: NodeInfo,
}

#[derive(Debug)]
pub(super) enum SourceError {
    /// Ends by itself if its cause is a failover.
    Transient(String),
    Permanent(String),
}

impl From<SourceError> for String {
    fn from(error: SourceError) -> String {
        let (SourceError::Transient(text) | SourceError::Permanent(text)) = error;
        text
    }
}

impl SourceState {
    /// The master and its live replicas.
    pub(super) fn nodes_of<'a>(&'a self, master: &'a OldMaster) -> impl Iterator<Item = &'a Address> {
        let id = master.info.replication().replid;
        self.replication_ids.iter().filter(move |(_, own)| **own == id).map(|(address, _)| address)
    }

    /// Whether the same processes have the same roles and slots.
    pub(super) fn has_same_topology(&self, other: &SourceState) -> bool {
        let theirs = other.masters.iter().map(|master| (&master.address, &master.slots));
        self.run_ids == other.run_ids
            && self.masters.iter().map(|master| (&master.address, &master.slots)).eq(theirs)
    }
}

impl Source {
    pub(super) fn new(seed: &Address, access: Arc<Access>) -> Self {
        let connections = BTreeMap::from([(seed.clone(), Connection::new(seed, &access))]);
        Source { access, connections, contact: seed.clone(), paused: BTreeSet::new() }
    }

    pub(super) fn access(&self) -> &Access {
        &self.access
    }

    /// Asks every live node, and checks that the cluster can be imported.
    pub(super) fn read_state(&mut self) -> Result<SourceState, SourceError> {
        let listed = self.list_nodes().map_err(SourceError::Transient)?;
        let (mut live, mut failed) = (BTreeMap::new(), Vec::new());
        for node in listed.iter().filter(|node| !node.is_in_handshake) {
            match &node.address {
                Some(address) if !node.is_failed => drop(live.insert(address.clone(), node)),
                address if node.slots.is_empty() => failed.extend(address.clone()),
                address => {
                    let name = address.as_ref().map_or(node.id.clone(), Address::to_string);
                    return Err(SourceError::Transient(format!(
                        "the old master {name} has failed and still owns slots {}; start it or fail it over",
                        node.slots
                    )));
                }
            }
        }
        let answers = in_parallel(self.select(live.keys()), |connection| {
            read_node(connection).map(|answer| (connection.address.clone(), answer))
        });
        let mut state = SourceState {
            masters: Vec::new(),
            run_ids: BTreeMap::new(),
            replication_ids: BTreeMap::new(),
            failed,
        };
        for answer in answers {
            let (address, (view, info)) = answer?;
            let Some(node) = live.get(&address) else { continue };
            let is_expected_node = view.iter().any(|own| own.is_myself && own.id == node.id);
            let has_expected_role = node.slots.is_empty() || info.replication().is_master;
            if !is_expected_node || !has_expected_role || owners(&view) != owners(&listed) {
                return Err(SourceError::Transient(format!(
                    "the old nodes {} and {address} disagree about the cluster; see redis-cli --cluster check",
                    self.contact
                )));
            }
            state.run_ids.insert(address.clone(), info.text("run_id").to_owned());
            state.replication_ids.insert(address.clone(), info.replication().replid);
            if !node.slots.is_empty() {
                state.masters.push(OldMaster { address, slots: node.slots.clone(), info });
            }
        }
        state.masters.sort_by_key(|master| master.slots.iter().next());
        let covered = state.masters.iter().fold(SlotSet::default(), |all, master| all.union(&master.slots));
        if covered != SlotSet::all() {
            return Err(SourceError::Transient(format!(
                "slots {} of the old cluster have no owner; assign them with redis-cli --cluster fix",
                covered.complement()
            )));
        }
        Ok(state)
    }

    /// The list of the contact node or, if it does not answer, of any other known node.
    fn list_nodes(&mut self) -> Result<Vec<ListedNode>, String> {
        let contact = self.connections.get_mut(&self.contact).ok_or("no old node is known")?;
        list_nodes_of(contact).or_else(|error| {
            let mut others = self.connections.values_mut().filter(|other| other.address != self.contact);
            let found = others.find_map(|other| Some((list_nodes_of(other).ok()?, other.address.clone())));
            let (listed, address) = found.ok_or(error)?;
            self.contact = address;
            Ok(listed)
        })
    }

    fn select<'a>(&mut self, addresses: impl IntoIterator<Item = &'a Address>) -> Vec<&mut Connection> {
        let wanted: BTreeSet<&Address> = addresses.into_iter().collect();
        for &address in &wanted {
            self.connections.entry(address.clone()).or_insert_with(|| Connection::new(address, &self.access));
        }
        self.connections.values_mut().filter(|connection| wanted.contains(&connection.address)).collect()
    }

    /// Fails if a master has a key of a type that Vedette does not support.
    pub(super) fn check_types(&mut self, state: &SourceState) -> Result<(), String> {
        let masters = self.select(state.masters.iter().map(|master| &master.address));
        let results = in_parallel(masters, |master| {
            types::find_unsupported(master, |_| Ok(()))?.into_iter().next().map_or(Ok(()), Err)
        });
        results.into_iter().collect()
    }

    pub(super) fn read_persistence(&mut self, state: &SourceState) -> Result<Vec<Settings>, String> {
        in_parallel(self.select(state.run_ids.keys()), Settings::read).into_iter().collect()
    }

    /// Pauses writes on all live nodes. Replicas are included, because a failover may promote them.
    pub(super) fn pause(&mut self, state: &SourceState, length: Duration) -> Result<(), String> {
        self.paused.extend(state.run_ids.keys().cloned());
        in_parallel(self.select(state.run_ids.keys()), |node| pause_node(node, length)).into_iter().collect()
    }

    /// Ends the pause. Returns one message for each node that may still be paused.
    pub(super) fn resume(&mut self) -> Vec<String> {
        let paused = std::mem::take(&mut self.paused);
        let results = in_parallel(self.select(&paused), |node| {
            // The second call uses a new connection if the first one was broken.
            let unpause = ["CLIENT", "UNPAUSE"];
            let error = node.call(&unpause).or_else(|_| node.call(&unpause)).err()?;
            Some(format!("{} may still be paused, so send it CLIENT UNPAUSE ({error})", node.address))
        });
        results.into_iter().flatten().collect()
    }

    /// Tries to pause the failed nodes too. Returns those that cannot be paused.
    pub(super) fn pause_failed_nodes(&mut self, state: &SourceState) -> Vec<Address> {
        let results = in_parallel(self.select(&state.failed), |node| {
            pause_node(node, PERMANENT_PAUSE).is_err().then(|| node.address.clone())
        });
        results.into_iter().flatten().collect()
    }

    /// Shuts down the replicas and then the masters, so that no failover starts. Returns one message for each
    /// node that still runs.
    pub(super) fn shut_down(&mut self, state: &SourceState, nodes: &[Address]) -> Vec<String> {
        let is_master = |address: &&Address| state.masters.iter().any(|master| master.address == **address);
        let (masters, replicas): (Vec<&Address>, Vec<&Address>) = nodes.iter().partition(is_master);
        let mut results = in_parallel(self.select(replicas), shut_down_node);
        results.extend(in_parallel(self.select(masters), shut_down_node));
        results.into_iter().filter_map(Result::err).collect()
    }
}

fn list_nodes_of(connection: &mut Connection) -> Result<Vec<ListedNode>, String> {
    let reply = connection.call(&["CLUSTER", "NODES"])?;
    let address = &connection.address;
    parse_nodes(reply.as_str().unwrap_or_default(), &address.host)
        .map_err(|error| format!("{address}: {error}"))
}

fn owners(nodes: &[ListedNode]) -> BTreeMap<&str, &SlotSet> {
    nodes.iter().filter(|node| !node.slots.is_empty()).map(|node| (node.id.as_str(), &node.slots)).collect()
}

fn read_node(connection: &mut Connection) -> Result<(Vec<ListedNode>, NodeInfo), SourceError> {
    let view = list_nodes_of(connection).map_err(SourceError::Transient)?;
    let info = connection.info().map_err(|error| SourceError::Transient(error.into()))?;
    let problem = if let Some(node) = view.iter().find(|node| !node.open_slots.is_empty()) {
        Some(format!(
            "is moving slots {}; let the move finish, or close the slots with redis-cli --cluster fix",
            node.open_slots
        ))
    } else if let Some((db, _)) = info.numbered("db").find(|(db, _)| *db != 0) {
        Some(format!(
            "has keys in database {db}, but a Vedette cluster has only database 0; move or delete them"
        ))
    } else if let Some(cancel) = running_migration(connection, &info).map_err(SourceError::Transient)? {
        Some(format!("is moving slots; let the move finish, or send {cancel}"))
    } else {
        version_problem(&info)
    };
    match problem {
        Some(problem) => {
            Err(SourceError::Permanent(format!("the old node {} {problem}", connection.address)))
        }
        None => Ok((view, info)),
    }
}

fn is_valkey(info: &NodeInfo) -> bool {
    !info.text("valkey_version").is_empty()
}

/// Redis 8.4 and Valkey 9 move slots without marking them as open. Returns the command that cancels such a move
/// if one is running. Valkey 8 refuses the query.
fn running_migration(connection: &mut Connection, info: &NodeInfo) -> Result<Option<&'static str>, String> {
    let (reply, cancel) = if is_valkey(info) {
        (connection.exchange(&["CLUSTER", "GETSLOTMIGRATIONS"])?, "CLUSTER CANCELSLOTMIGRATIONS")
    } else if version_of(info) >= (8, 4) {
        (connection.exchange(&["CLUSTER", "MIGRATION", "STATUS", "ALL"])?, "CLUSTER MIGRATION CANCEL ALL")
    } else {
        return Ok(None);
    };
    let fields =
        reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_array).flat_map(|job| job.chunks(2));
    let mut states = fields.filter_map(|field| match field {
        [name, value] if name.as_str() == Some("state") => value.as_str(),
        _ => None,
    });
    let is_finished = |state| matches!(state, "success" | "completed" | "failed" | "cancelled" | "canceled");
    Ok((!states.all(is_finished)).then_some(cancel))
}

/// The major and minor version. Valkey reports Redis 7.2 here, and sends an RDB version that its replica can read.
fn version_of(info: &NodeInfo) -> (u32, u32) {
    let mut numbers = info.text("redis_version").split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

fn version_problem(info: &NodeInfo) -> Option<String> {
    if !info.text("vedette_version").is_empty() {
        return Some("is a Vedette server; only Redis and Valkey clusters can be imported".to_owned());
    }
    let text: String = info.text("redis_version").chars().filter(char::is_ascii_graphic).take(32).collect();
    // There is no upper limit: a server that cannot read the snapshot reports that, and the import is undone.
    (version_of(info) < (6, 2))
        .then(|| format!("runs Redis {text}, which cannot pause only writes; upgrade it to 6.2 or later"))
}

fn pause_node(node: &mut Connection, length: Duration) -> Result<(), String> {
    node.call(&["CLIENT", "PAUSE", &length.as_millis().to_string(), "WRITE"])?;
    Ok(())
}

fn shut_down_node(node: &mut Connection) -> Result<(), String> {
    // Success has no reply.
    if let Ok(Reply::Error(error)) = node.exchange(&["SHUTDOWN"]) {
        return Err(node.describe_refusal(&["SHUTDOWN"], &error));
    }
    let began = Instant::now();
    let mut down_since = None;
    // A restart ends the pause, so a node that answers again is paused again.
    while began.elapsed() < SHUTDOWN_TIMEOUT {
        if pause_node(node, PERMANENT_PAUSE).is_ok() {
            return Err(format!(
                "{} runs again after SHUTDOWN and was paused; stop its service",
                node.address
            ));
        }
        if node.is_listening() {
            down_since = None;
        } else if down_since.get_or_insert_with(Instant::now).elapsed() > RESTART_WATCH {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    Err(format!("{} has not exited after SHUTDOWN; stop its service", node.address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_with_a_write_pause_are_accepted() {
        let problem =
            |version: &str| version_problem(&NodeInfo::parse(&format!("redis_version:{version}\r\n")));
        for version in ["6.2.14", "7.0.15", "7.2.4", "7.4.0", "8.8.0"] {
            assert_eq!(problem(version), None);
        }
        assert!(problem("6.0.16").unwrap().contains("cannot pause"));
    }
}
