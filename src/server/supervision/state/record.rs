//! The supervision state that survives a restart, and its text format in the state file.

use crate::base::model::{Address, Durability, Epoch, GroupId, ReplId};

/// The role that a sentinel last assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignedRole {
    Master,
    Replica,
    /// Fenced: neither accepts writes nor replicates.
    Still,
}

impl AssignedRole {
    pub(crate) fn name(self) -> &'static str {
        match self {
            AssignedRole::Master => "master",
            AssignedRole::Replica => "replica",
            AssignedRole::Still => "still",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub node: String,
    pub group: String,
    pub epoch: Epoch,
    pub assigned_role: AssignedRole,
    /// Other servers of the group: the master for a replica, the sync set for a master.
    pub peers: Vec<Address>,
    /// Former peers, most recent first.
    pub known: Vec<Address>,
    /// A master's replication ID. A snapshot loaded after a restart may have an older one.
    pub history: Option<ReplId>,
    /// The mode that it last had as master. After a restart, a synchronous master serves no reads without a role.
    pub durability: Durability,
    /// All other servers of the group, as the sentinels last listed them.
    pub servers: Vec<Address>,
}

/// Maximum number of former peers to remember.
const KNOWN_MAX: usize = 16;

impl Record {
    /// Replaces the peers and moves the former ones to `known`.
    pub(crate) fn with_peers(mut self, peers: Vec<Address>) -> Self {
        let before = std::mem::replace(&mut self.peers, peers);
        let old = std::mem::take(&mut self.known);
        for address in before.into_iter().chain(old) {
            if !self.peers.contains(&address) && !self.known.contains(&address) {
                self.known.push(address);
            }
        }
        self.known.truncate(KNOWN_MAX);
        self
    }
}

/// Starts the first line; the format version follows.
const HEAD: &str = "vedette-state ";
/// Version 2 adds the line `group-id`. A file without an id stays at version 1.
pub(crate) const VERSION_MAX: u64 = 2;

/// The format version that the first line of a state file declares.
pub(crate) fn version_of(text: &str) -> Option<u64> {
    text.lines().next()?.strip_prefix(HEAD)?.parse().ok()
}

impl Record {
    pub fn encode(&self) -> String {
        self.encode_with(None)
    }

    pub(crate) fn encode_with(&self, group_id: Option<&GroupId>) -> String {
        let head = match group_id {
            Some(id) => format!("{HEAD}2\ngroup-id {id}"),
            None => format!("{HEAD}1"),
        };
        let Record { node, group, epoch, assigned_role, peers, known, history, durability, servers } = self;
        let history = history.as_ref().map_or("", ReplId::as_str);
        let (assigned_role, peers, known) = (assigned_role.name(), list(peers), list(known));
        // Both versions may have these two lines.
        let durability =
            if durability.is_async() { String::new() } else { format!("durability {durability}\n") };
        let servers = if servers.is_empty() { String::new() } else { format!("servers {}\n", list(servers)) };
        format!(
            "{head}\nnode {node}\ngroup {group}\nepoch {epoch}\nrole {assigned_role}\npeers {peers}\nknown {known}\nhistory {history}\n{durability}{servers}end\n"
        )
    }

    /// Returns `None` for an incomplete file, which must not be mistaken for an older epoch.
    pub fn decode(text: &str) -> Option<Record> {
        Record::decode_with_id(text).map(|(record, _)| record)
    }

    pub(crate) fn decode_with_id(text: &str) -> Option<(Record, Option<GroupId>)> {
        let mut lines = text.strip_suffix("end\n")?.lines().skip(1).peekable();
        let mut field = |name: &str| {
            let value = lines.peek()?.strip_prefix(name)?.strip_prefix(' ')?.to_owned();
            lines.next().map(|_| value)
        };
        let group_id = match version_of(text)? {
            1 => None,
            2 => Some(GroupId::parse(&field("group-id")?)?),
            _ => return None,
        };
        let node = field("node")?;
        let group = field("group")?;
        let epoch = field("epoch")?.parse().ok()?;
        let assigned_role = match field("role")?.as_str() {
            "master" => AssignedRole::Master,
            "replica" => AssignedRole::Replica,
            "still" => AssignedRole::Still,
            _ => return None,
        };
        // Older versions did not write these fields.
        let peers = parse_list(&field("peers").unwrap_or_default())?;
        let known = parse_list(&field("known").unwrap_or_default())?;
        let history = field("history").and_then(|id| ReplId::parse(&id));
        let durability = field("durability").map_or(Ok(Durability::Async), |mode| mode.parse()).ok()?;
        let servers = parse_list(&field("servers").unwrap_or_default())?;
        Some((
            Record { node, group, epoch, assigned_role, peers, known, history, durability, servers },
            group_id,
        ))
    }
}

/// Formats addresses as a comma-separated list, for the state file and INFO.
pub fn list(peers: &[Address]) -> String {
    peers.iter().map(Address::to_string).collect::<Vec<_>>().join(",")
}

/// The inverse of [`list`].
pub(super) fn parse_list(text: &str) -> Option<Vec<Address>> {
    text.split(',').filter(|item| !item.is_empty()).map(|item| item.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips_and_rejects_truncation() {
        for peers in [Vec::new(), vec![Address::new("::1", 6380), Address::new("h", 6381)]] {
            let (node, group) = ("n-1".to_owned(), "orders".to_owned());
            let history = ReplId::parse("abc");
            let durability = if peers.is_empty() { Durability::Async } else { Durability::SyncDisk };
            let record = Record {
                node,
                group,
                epoch: 7,
                assigned_role: AssignedRole::Still,
                peers,
                known: Vec::new(),
                history,
                durability,
                servers: vec![Address::new("h", 6382)],
            };
            let text = record.encode();
            assert_eq!(Record::decode(&text), Some(record.clone()));
            let later = record.with_peers(vec![Address::new("new", 1)]);
            assert_eq!(Record::decode(&later.encode()), Some(later.clone()));
            assert_eq!(later.with_peers(Vec::new()).known[0], Address::new("new", 1));
            for end in 0..text.len() {
                assert_eq!(Record::decode(&text[..end]), None, "{end}");
            }
        }
    }

    #[test]
    fn stored_servers_follow_the_lines_that_earlier_releases_read() {
        let fixture = include_str!("../../../../tests/released/level-10/servers.state");
        let (record, id) = Record::decode_with_id(fixture).unwrap();
        assert_eq!(record.servers, [Address::new("127.0.0.1", 6380), Address::new("::1", 6381)]);
        assert_eq!(record.durability, Durability::Sync);
        assert_eq!(record.encode_with(id.as_ref()), fixture);
    }
}
