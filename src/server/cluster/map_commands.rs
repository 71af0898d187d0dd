//! VEDETTE MAP and GETMAP, by which sentinels send and fetch the slot map, and the map's life cycle on a server.

use super::topology::Topology;
use crate::commands::CommandError;
use crate::model::GroupId;
use crate::model::cluster::{ClusterMap, MapVersion};
use crate::resp::Writer;
use crate::server::{Action, Level, Server};
use crate::session::Session;
use crate::stdx::text::one_line;
use crate::stdx::time::Now;

/// Room for more than 10,000 shards with two replicas each.
pub(crate) const MAP_BYTES_MAX: usize = 8 << 20;

type Done = Result<(), CommandError>;

impl Server {
    /// `VEDETTE MAP <group> <map> [GROUPID <id>]` and `VEDETTE GETMAP <group> [GROUPID <id>]`.
    pub(crate) fn map_command(
        &mut self,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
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
        if !self.cx.config.cluster.enabled {
            return Err("ERR this server is not in cluster mode; restart it with cluster-enabled yes".into());
        }
        self.check_identity(&String::from_utf8_lossy(group), group_id.as_ref())?;
        match (map, &self.cluster.topology) {
            (Some(map), _) => {
                self.replication.fleets.check_order(now.mono, session.id)?;
                self.accept_map(now, map)?;
                self.replication.supervision.supervisors.insert(session.id);
                out.ok();
            }
            (None, Some(topology)) => out.bulk(&topology.map().encode()),
            (None, None) => out.null(),
        }
        Ok(())
    }

    fn accept_map(&mut self, now: Now, bytes: &[u8]) -> Done {
        if !self.is_supervised() {
            return Err("NOGROUP this server has no group yet; send the map after its first role".into());
        }
        if bytes.len() > MAP_BYTES_MAX {
            return Err(CommandError::Text(format!("ERR the slot map is larger than {MAP_BYTES_MAX} bytes")));
        }
        let map = ClusterMap::decode(bytes)
            .map_err(|error| CommandError::Text(format!("ERR {}", one_line(&error.to_string()))))?;
        let group = &self.replication.supervision.group;
        let current = self.cluster.topology.as_ref();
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
        let is_stored = current.is_some_and(|current| *current.map() == map);
        if is_stored && current.is_some_and(Topology::is_confirmed) {
            return Ok(());
        }
        let is_new_layout = current.is_none_or(|current| current.map().version.layout != map.version.layout);
        let topology = Topology::new(map, group, true);
        self.cx.log(if is_new_layout { Level::Info } else { Level::Debug }, describe(&topology));
        self.cluster.topology = Some(topology);
        if !is_stored {
            self.store_map();
        }
        self.on_topology_changed(now);
        Ok(())
    }

    pub(super) fn store_map(&mut self) {
        let map = self.cluster.topology.as_ref().map(|topology| topology.map().encode().into());
        self.cx.actions.push(Action::StoreMap(map));
    }

    /// Installs the map from the map file. It serves nothing until a sentinel confirms it. Call it after
    /// [`Server::restore`], because only a supervised server has a map.
    pub fn restore_map(&mut self, now: Now, map: ClusterMap) {
        if self.cx.config.cluster.enabled && self.is_supervised() && map.validate().is_ok() {
            self.cluster.stored_map = Some((map.id.clone(), map.version.layout));
            self.cluster.topology = Some(Topology::new(map, &self.replication.supervision.group, false));
            self.on_topology_changed(now);
        }
    }

    /// Leaves the cluster and keeps all keys.
    pub(crate) fn forget_map(&mut self, now: Now) {
        if self.cluster.topology.take().is_some() {
            self.cluster.stored_map = None;
            self.store_map();
            self.on_topology_changed(now);
        }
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
