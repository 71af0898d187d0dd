//! VEDETTE MAP and GETMAP, by which sentinels send and fetch the slot map, and the map's life cycle on a server.

use super::Cluster;
use super::topology::Topology;
use crate::base::model::GroupId;
use crate::base::model::cluster::{ClusterMap, MapVersion};
use crate::base::stdx::text::one_line;
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::{Action, Level};

/// Room for more than 10,000 shards with two replicas each.
pub(crate) const MAP_BYTES_MAX: usize = 8 << 20;

/// `VEDETTE MAP <group> <map> [GROUPID <id>]` or `VEDETTE GETMAP <group> [GROUPID <id>]`.
pub(crate) struct MapRequest<'a> {
    pub(crate) group: &'a [u8],
    pub(crate) group_id: Option<GroupId>,
    pub(crate) map: Option<&'a [u8]>,
}

impl<'a> MapRequest<'a> {
    pub(crate) fn parse(argv: &[&'a [u8]]) -> Result<Self, CommandError> {
        let (group, map, options) = match (argv[1].eq_ignore_ascii_case(b"MAP"), &argv[2..]) {
            (true, [group, map, options @ ..]) => (group, Some(map), options),
            (false, [group, options @ ..]) => (group, None, options),
            _ => return Err(CommandError::Arity("vedette".into())),
        };
        let group_id = match options {
            [] => None,
            [keyword, id] if keyword.eq_ignore_ascii_case(b"GROUPID") => Some(
                GroupId::parse(&String::from_utf8_lossy(id)).ok_or("ERR group id must be 32 hex digits")?,
            ),
            _ => return Err(CommandError::Syntax),
        };
        Ok(MapRequest { group, group_id, map: map.copied() })
    }
}

impl Cluster {
    pub(crate) fn encoded_map(&self) -> Option<Vec<u8>> {
        self.topology.as_ref().map(|topology| topology.map().encode())
    }

    /// Installs a sentinel's map. Returns whether the topology has changed.
    pub(crate) fn accept_map(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        bytes: &[u8],
    ) -> Result<bool, CommandError> {
        if !replication.supervision().is_supervised() {
            return Err("NOGROUP this server has no group yet; send the map after its first role".into());
        }
        if bytes.len() > MAP_BYTES_MAX {
            return Err(CommandError::Text(format!("ERR the slot map is larger than {MAP_BYTES_MAX} bytes")));
        }
        let (map, standby_nodes) = ClusterMap::decode_with_standby(bytes)
            .map_err(|error| CommandError::Text(format!("ERR {}", one_line(&error.to_string()))))?;
        let group = &replication.supervision().group;
        let current = self.topology.as_ref();
        if let Some(current) = current.map(Topology::map) {
            if current.id != map.id {
                return Err(CommandError::Text(format!(
                    "WRONGCLUSTER this server belongs to cluster '{}' with id {}; to move it to another cluster, \
                     send it VEDETTE RELEASE {group}",
                    one_line(&current.name),
                    current.id
                )));
            }
            if map.version < current.version {
                let MapVersion { layout, revision } = current.version;
                return Err(CommandError::Text(format!("STALEMAP {layout} {revision}")));
            }
        }
        self.standby_nodes = standby_nodes;
        let is_stored = current.is_some_and(|current| *current.map() == map);
        if is_stored && current.is_some_and(Topology::is_confirmed) {
            return Ok(false);
        }
        let is_new_layout = current.is_none_or(|current| current.map().version.layout != map.version.layout);
        let topology = Topology::new(map, group, true);
        cx.log(if is_new_layout { Level::Info } else { Level::Debug }, describe(&topology));
        self.topology = Some(topology);
        if !is_stored {
            self.store_map(cx);
        }
        Ok(true)
    }

    pub(super) fn store_map(&self, cx: &mut Context) {
        cx.actions.push(Action::StoreMap(self.encoded_map().map(Into::into)));
    }

    pub(crate) fn on_map_stored(&mut self, cluster_id: GroupId, layout: u64) {
        self.stored_map = Some((cluster_id, layout));
    }

    /// Installs the valid map from the map file. It serves nothing until a sentinel confirms it.
    pub(crate) fn restore_map(&mut self, map: ClusterMap, group: &str) {
        self.on_map_stored(map.id.clone(), map.version.layout);
        self.topology = Some(Topology::new(map, group, false));
    }

    /// Leaves the cluster and keeps all keys. Returns whether there was a map.
    pub(crate) fn forget_map(&mut self, cx: &mut Context) -> bool {
        let had_map = self.topology.take().is_some();
        if had_map {
            self.stored_map = None;
            self.store_map(cx);
        }
        had_map
    }
}

fn describe(topology: &Topology) -> String {
    let ClusterMap { name, version, .. } = topology.map();
    let share = match topology.own_shard() {
        Some(shard) => format!("this shard owns {} slots", shard.slots.len()),
        None => "this server's group is not a shard".to_owned(),
    };
    format!("slot map {}.{} of cluster '{}': {share}", version.layout, version.revision, one_line(name))
}
