//! The slot map: which shard owns which slots, which servers form each shard, and which moves are running. The
//! ledger holds it, sentinels send it to servers, and servers store it.

use super::SlotSet;
use crate::base::model::{Address, Epoch, GroupId};
use crate::base::stdx::sha1;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const FORMAT: u64 = 1;
const PREFIX: &str = "vedette-slot-map ";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    pub name: String,
    /// Distinguishes clusters that have the same name.
    pub id: GroupId,
    pub version: MapVersion,
    /// In order of joining. Their slots are disjoint and cover all slots.
    pub shards: Vec<Shard>,
    /// A shard takes part in at most one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<MoveAttempt>,
}

/// The JSON form of a map.
#[derive(Serialize, Deserialize)]
struct EncodedMap<M> {
    #[serde(flatten)]
    map: M,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    standby_nodes: Vec<String>,
}

/// Orders the maps of one cluster. `layout` is compared first, so that a fleet that was restored from an old
/// log cannot undo a slot move, however many other changes it commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MapVersion {
    /// Rises when a slot changes its owner.
    pub layout: u64,
    /// Rises with every change to the map.
    pub revision: u64,
}

/// A group that serves slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// The group's name.
    pub name: String,
    pub slots: SlotSet,
    /// The group's epoch. A master serves or deletes slots only by a map that names its own epoch.
    pub epoch: Epoch,
    /// Shown to clients. Unique in the cluster; rises with every failover and every gain of slots.
    pub config_epoch: u64,
    pub master: Node,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<Node>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Where sentinels and other servers reach it.
    pub address: Address,
    pub announced: Announcement,
    /// Committed as down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
}

/// How a server presents itself to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// 40 hex digits that survive restarts.
    pub id: String,
    /// `cluster-announce-ip`. Without it, clients get the host of the node's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The plaintext port, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_port: Option<u16>,
    /// `cluster-announce-bus-port`. Only displayed, because there is no separate bus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus_port: Option<u16>,
}

/// One attempt to move slots. The entry that commits or aborts it removes it from the map, and so does a
/// failover of either shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveAttempt {
    /// The revision of the first map that lists this attempt.
    pub attempt: u64,
    pub slots: SlotSet,
    pub source: String,
    pub target: String,
    /// Replicas of the target that must acknowledge the last imported byte.
    pub acks: usize,
    /// Limit on the copy, in bytes per second. 0 means no limit.
    pub rate: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadMap {
    #[error(
        "the slot map has format {0}, which is newer than this version reads ({FORMAT}): upgrade Vedette"
    )]
    Newer(u64),
    #[error("the slot map is invalid: {0}")]
    Invalid(String),
}

impl Announcement {
    /// The node ID of the server with this node uuid.
    pub fn id_of(uuid: &str) -> String {
        sha1::hex(uuid.as_bytes())
    }

    /// Stands in for a server that has not reported its own announcement yet.
    pub fn assumed(address: &Address) -> Self {
        let id = Announcement::id_of(&address.to_string());
        Announcement {
            id,
            ip: None,
            hostname: None,
            port: Some(address.port),
            tls_port: None,
            bus_port: None,
        }
    }

    /// Whether all fields can be written unquoted into `CLUSTER NODES` and `MOVED`.
    pub(crate) fn is_valid(&self) -> bool {
        let is_hex = self.id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let mut hosts = self.ip.iter().chain(&self.hostname);
        self.id.len() == 40 && is_hex && hosts.all(|host| Address::is_valid_host(host))
    }
}

impl Node {
    /// The host that clients get unless they are given host names.
    pub(crate) fn ip(&self) -> &str {
        self.announced.ip.as_deref().unwrap_or(&self.address.host)
    }

    /// The port for a client that uses TLS or plaintext, or the other port if the node has only that.
    pub(crate) fn client_port(&self, tls: bool) -> u16 {
        let Announcement { port, tls_port, .. } = self.announced;
        if tls { tls_port.or(port) } else { port.or(tls_port) }.unwrap_or(self.address.port)
    }
}

impl Shard {
    /// The master, then the replicas.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.master).chain(&self.replicas)
    }
}

impl ClusterMap {
    pub fn shard(&self, name: &str) -> Option<&Shard> {
        self.shards.iter().find(|shard| shard.name == name)
    }

    /// The running attempt in which this shard is the source or the target.
    pub fn move_of(&self, shard: &str) -> Option<&MoveAttempt> {
        self.moves.iter().find(|attempt| attempt.source == shard || attempt.target == shard)
    }

    /// A line with the format version, then JSON. Used on the wire and on disk.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_standby(Vec::new())
    }

    /// `standby_nodes`: the IDs of the standby replicas that the running moves wait for.
    pub(crate) fn encode_with_standby(&self, standby_nodes: Vec<String>) -> Vec<u8> {
        let mut bytes = format!("{PREFIX}{FORMAT}\n").into_bytes();
        // Writing to a vector cannot fail, and the map has no JSON keys other than field names.
        let written = serde_json::to_writer(&mut bytes, &EncodedMap { map: self, standby_nodes });
        debug_assert!(written.is_ok());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, BadMap> {
        Self::decode_with_standby(bytes).map(|(map, _)| map)
    }

    pub(crate) fn decode_with_standby(bytes: &[u8]) -> Result<(Self, Vec<String>), BadMap> {
        let invalid = |reason: &dyn std::fmt::Display| BadMap::Invalid(reason.to_string());
        let text = std::str::from_utf8(bytes).map_err(|error| invalid(&error))?;
        let header = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('\n'));
        let json = match header.map(|(format, json)| (format.parse::<u64>(), json)) {
            Some((Ok(FORMAT), json)) => json,
            Some((Ok(format), _)) if format > FORMAT => return Err(BadMap::Newer(format)),
            _ => return Err(invalid(&"it has no format version")),
        };
        let EncodedMap::<ClusterMap> { map, standby_nodes } =
            serde_json::from_str(json).map_err(|error| invalid(&error))?;
        map.validate().map_err(BadMap::Invalid)?;
        Ok((map, standby_nodes))
    }

    /// Checks that each slot has exactly one owner, and that names, nodes and moves are consistent.
    pub fn validate(&self) -> Result<(), String> {
        let mut names = BTreeSet::new();
        let is_valid = |node: &Node| node.announced.is_valid() && Address::is_valid_host(&node.address.host);
        for shard in &self.shards {
            if !names.insert(&shard.name) {
                return Err(format!("shard {:?} is listed twice", shard.name));
            }
            if !shard.nodes().all(is_valid) {
                return Err(format!("a node of shard {:?} has a malformed ID or host", shard.name));
            }
        }
        let ranges = self.shards.iter().flat_map(|shard| shard.slots.ranges());
        let covered = SlotSet::from_ranges(ranges.map(std::ops::RangeInclusive::into_inner));
        if covered != SlotSet::all() {
            return Err(format!("slots {} have no owner", covered.complement()));
        }
        if self.shards.iter().map(|shard| shard.slots.len()).sum::<usize>() != covered.len() {
            return Err("the slots of two shards overlap".to_owned());
        }
        for attempt in &self.moves {
            let is_owner =
                self.shard(&attempt.source).is_some_and(|shard| attempt.slots.is_subset(&shard.slots));
            // Removing the names also detects a shard that takes part in two moves.
            if !(is_owner && names.remove(&attempt.source) && names.remove(&attempt.target)) {
                return Err(format!("move attempt {} does not fit the shards", attempt.attempt));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(slots: &[&str]) -> ClusterMap {
        let shard = |(index, slots): (usize, &&str)| {
            let address = Address::new("10.0.0.1", 7000 + index as u16);
            Shard {
                name: format!("s{index}"),
                slots: slots.parse().unwrap(),
                epoch: 1,
                config_epoch: index as u64 + 1,
                master: Node { announced: Announcement::assumed(&address), address, failed: false },
                replicas: Vec::new(),
            }
        };
        ClusterMap {
            name: "c".to_owned(),
            id: GroupId::from_bytes([1; 16]),
            version: MapVersion { layout: 1, revision: 1 },
            shards: slots.iter().enumerate().map(shard).collect(),
            moves: Vec::new(),
        }
    }

    #[test]
    fn decoding_requires_exactly_one_owner_per_slot() {
        let good = map(&["0-99,16383", "100-16382", ""]);
        assert_eq!(ClusterMap::decode(&good.encode()), Ok(good));
        let error = |slots: &[&str]| ClusterMap::decode(&map(slots).encode()).unwrap_err().to_string();
        assert!(error(&["0-99", "101-16383"]).ends_with("slots 100 have no owner"));
        assert!(error(&["0-100", "100-16383"]).ends_with("overlap"));
    }

    /// Servers store this text, so a change to it needs a new format version.
    #[test]
    fn format_1_is_read_and_written_unchanged() {
        let stored = concat!(
            "vedette-slot-map 1\n",
            r#"{"name":"c","id":"01010101010101010101010101010101","version":{"layout":2,"revision":9},"#,
            r#""shards":[{"name":"a","slots":"0-99,16383","epoch":4,"config_epoch":3,"#,
            r#""master":{"address":"10.0.0.1:1","announced":{"id":"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa","#,
            r#""ip":"::1","hostname":"a.example","port":1,"tls_port":2,"bus_port":3}},"#,
            r#""replicas":[{"address":"10.0.0.2:1","#,
            r#""announced":{"id":"bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"},"failed":true}]},"#,
            r#"{"name":"b","slots":"100-16382","epoch":5,"config_epoch":2,"#,
            r#""master":{"address":"10.0.0.3:1","announced":{"id":"cccccccccccccccccccccccccccccccccccccccc"}}}],"#,
            r#""moves":[{"attempt":9,"slots":"0-9","source":"a","target":"b","acks":1,"rate":1024}]}"#,
        );
        let map = ClusterMap::decode(stored.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(map.encode()).unwrap(), stored);
    }

    #[test]
    fn a_newer_format_is_not_reported_as_damage() {
        assert_eq!(ClusterMap::decode(b"vedette-slot-map 2\n?"), Err(BadMap::Newer(2)));
    }

    #[test]
    fn layout_outranks_revision() {
        assert!(MapVersion { layout: 2, revision: 3 } > MapVersion { layout: 1, revision: 900 });
    }

    #[test]
    fn standby_nodes_travel_with_the_map_and_earlier_releases_skip_them() {
        let (map, nodes) = (map(&["0-16383"]), vec![Announcement::id_of("standby")]);
        let bytes = map.encode_with_standby(nodes.clone());
        let json = bytes.strip_prefix(b"vedette-slot-map 1\n").unwrap();
        assert_eq!(serde_json::from_slice::<ClusterMap>(json).unwrap(), map);
        assert_eq!(ClusterMap::decode_with_standby(&bytes), Ok((map, nodes)));
    }
}
