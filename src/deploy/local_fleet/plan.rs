//! The layout of a local fleet: directory, ports and one command line per process.
//!
//! The plan is saved as `fleet.json`, so that the same directory gives the same fleet again. This module
//! starts no processes.

use crate::base::model::durability::{Durability, WhenDegraded};
use crate::base::stdx::version;
use crate::client::Failure;
use crate::deploy::durability::DurabilityOptions;
use serde::{Deserialize, Serialize};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

/// As in a fleet from `vedette init`.
pub(in crate::deploy) const HOST_TIMEOUT_MS: u64 = 1000;
pub(crate) const GROUP: &str = "mymaster";
pub(crate) const CLUSTER: &str = "mycluster";
pub(in crate::deploy) const HOST: &str = "127.0.0.1";
/// Offset from the first data port to the first sentinel port, as from 6379 to 26379.
const SENTINEL_OFFSET: u16 = 20_000;
/// Distance between sentinel ports. Each status page uses its sentinel's port plus 1.
const SENTINEL_STEP: u16 = 100;
/// An archiver that restarts reads the missed writes from the backlog. This holds 30 s of writes at 1 MB/s.
const ARCHIVE_BACKLOG_SIZE: &str = "32mb";
const ZONES: usize = 3;
const FILE: &str = "fleet.json";
/// Format version of `fleet.json` for a single group. A file without `version` has this version.
const GROUP_VERSION: u64 = 1;
/// Format version of `fleet.json` for a cluster, and the newest one.
const VERSION: u64 = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct FleetSpec {
    pub(crate) port_base: u16,
    pub(crate) replicas: usize,
    pub(crate) sentinels: usize,
    pub(crate) down_after_ms: u64,
    pub(crate) cluster: Option<ClusterSpec>,
    pub(crate) durability: DurabilityOptions,
}

/// The durability settings of the group, or of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DurabilitySpec {
    #[serde(rename = "durability", skip_serializing_if = "Durability::is_async")]
    pub(crate) mode: Durability,
    #[serde(skip_serializing_if = "WhenDegraded::is_refuse")]
    when_degraded: WhenDegraded,
}

impl DurabilitySpec {
    pub(in crate::deploy) fn overridden_by(self, options: DurabilityOptions) -> Self {
        DurabilitySpec {
            mode: options.durability.unwrap_or(self.mode),
            when_degraded: options.when_degraded.unwrap_or(self.when_degraded),
        }
    }

    /// The keys for an entry of `masters` or `clusters`.
    fn yaml(self) -> String {
        if self == DurabilitySpec::default() {
            return String::new();
        }
        format!("    durability: {}\n    when-degraded: {}\n", self.mode, self.when_degraded)
    }
}

/// The groups of a cluster when it first starts. Later changes are stored by the sentinels.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterSpec {
    pub(crate) shards: u8,
    /// Groups in cluster mode that are monitored but not in the cluster.
    pub(crate) spare_shards: u8,
}

impl ClusterSpec {
    fn groups(self) -> usize {
        usize::from(self.shards) + usize::from(self.spare_shards)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Data server ports, group after group. The first server of a group is its master when the fleet starts
    /// for the first time.
    pub(crate) data: Vec<u16>,
    pub(crate) sentinels: Vec<SentinelPorts>,
    pub(crate) down_after_ms: u64,
    #[serde(skip)]
    pub(crate) cluster: Option<ClusterSpec>,
    #[serde(flatten)]
    pub(crate) durability: DurabilitySpec,
    /// The archive's URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) archive: Option<String>,
    /// The transparent proxy's port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proxy: Option<u16>,
    /// Whether the processes are spread over zones. Only a drill does that, and it never restarts a fleet.
    #[serde(skip)]
    pub(crate) has_zones: bool,
    /// The file with the password of all processes, for a fleet that holds real data.
    #[serde(skip)]
    pub(crate) password_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SentinelPorts {
    pub(crate) port: u16,
    pub(crate) http: u16,
}

#[derive(Serialize)]
struct PlanFile<T> {
    version: u64,
    #[serde(flatten)]
    plan: T,
}

/// The stored plan of a cluster. It lists its ports under `servers`, and has no `data` key.
#[derive(Serialize, Deserialize)]
struct ClusterPlan {
    cluster: ClusterSpec,
    servers: Vec<u16>,
    sentinels: Vec<SentinelPorts>,
    down_after_ms: u64,
    #[serde(flatten)]
    durability: DurabilitySpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    archive: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    proxy: Option<u16>,
}

impl ClusterPlan {
    fn parse(text: &str) -> Result<Plan, String> {
        let ClusterPlan { cluster, servers, sentinels, down_after_ms, durability, archive, proxy } =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        if cluster.shards == 0 || servers.is_empty() || !servers.len().is_multiple_of(cluster.groups()) {
            return Err("the servers cannot be divided among the shards".to_owned());
        }
        Ok(Plan {
            data: servers,
            sentinels,
            down_after_ms,
            cluster: Some(cluster),
            durability,
            archive,
            proxy,
            has_zones: false,
            password_file: None,
        })
    }
}

/// One process of the fleet.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// Process name, also used for its log file.
    pub(crate) name: String,
    /// 0 if it listens on none.
    pub(crate) port: u16,
    pub(crate) argv: Vec<String>,
}

impl Plan {
    /// Assigns the requested ports, moving each one that is in use up to the next free port. Also returns a
    /// message for each moved port.
    pub(crate) fn choose(
        spec: FleetSpec,
        is_free: impl Fn(u16) -> bool,
    ) -> Result<(Self, Vec<String>), Failure> {
        Self::choose_around(spec, None, is_free)
    }

    /// Like [`Self::choose`], but the servers' ports skip `reserved`.
    pub(in crate::deploy) fn choose_around(
        spec: FleetSpec,
        reserved: Option<u16>,
        is_free: impl Fn(u16) -> bool,
    ) -> Result<(Self, Vec<String>), Failure> {
        let mut taken = Vec::from_iter(reserved);
        let mut moved = Vec::new();
        let mut pick = |what: String, wanted: u32| -> Result<u16, Failure> {
            let found = (wanted..=u32::from(u16::MAX))
                .filter_map(|port| u16::try_from(port).ok())
                .find(|port| *port != 0 && !taken.contains(port) && is_free(*port))
                .ok_or_else(|| {
                    Failure::usage(format!(
                        "no free port at or above {wanted} for {what}; use a lower --port-base"
                    ))
                })?;
            taken.push(found);
            if u32::from(found) != wanted {
                moved.push(format!("port {wanted} is taken, so {what} listens on {found}"));
            }
            Ok(found)
        };
        let base = u32::from(spec.port_base);
        let mut data = Vec::new();
        let servers = (spec.replicas + 1) * spec.cluster.map_or(1, ClusterSpec::groups);
        let ports = (base..).filter(|port| Some(*port) != reserved.map(u32::from));
        for (index, wanted) in ports.take(servers).enumerate() {
            data.push(pick(format!("server {}", index + 1), wanted)?);
        }
        let mut sentinels = Vec::new();
        for index in 0..spec.sentinels {
            let wanted = base + u32::from(SENTINEL_OFFSET) + index as u32 * u32::from(SENTINEL_STEP);
            let port = pick(format!("sentinel {}", index + 1), wanted)?;
            let http = pick(format!("the status page of sentinel {}", index + 1), u32::from(port) + 1)?;
            sentinels.push(SentinelPorts { port, http });
        }
        let durability = DurabilitySpec::default().overridden_by(spec.durability);
        Ok((
            Plan {
                data,
                sentinels,
                down_after_ms: spec.down_after_ms,
                cluster: spec.cluster,
                durability,
                archive: None,
                proxy: None,
                has_zones: false,
                password_file: None,
            },
            moved,
        ))
    }

    /// The plan that an earlier run left in `dir`, if any.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, Failure> {
        let path = dir.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Failure::usage(format!("cannot read {}: {error}", path.display()))),
        };
        let found = version::of_json(text.as_bytes()).unwrap_or(GROUP_VERSION);
        if found > VERSION {
            return Err(Failure::usage(format!(
                "{} has version {found}, which is newer than this version reads ({VERSION}): upgrade Vedette",
                path.display()
            )));
        }
        let plan = match found {
            VERSION => ClusterPlan::parse(&text),
            _ => serde_json::from_str(&text).map_err(|error| error.to_string()),
        };
        plan.map(Some).map_err(|error| {
            Failure::usage(format!(
                "{} does not describe a fleet ({error}); start in an empty directory",
                path.display()
            ))
        })
    }

    /// Writes `fleet.json` and the sentinels' configurations, and makes each process' directory.
    pub(crate) fn lay_out(&self, dir: &Path) -> std::io::Result<()> {
        self.lay_out_except(dir, &[])
    }

    /// Like [`Self::lay_out`], but does not write the sentinels' configurations in `kept`.
    pub(in crate::deploy) fn lay_out_except(&self, dir: &Path, kept: &[PathBuf]) -> std::io::Result<()> {
        std::fs::create_dir_all(dir.join("log"))?;
        for index in 0..self.data.len() {
            std::fs::create_dir_all(node_dir(dir, "server", index))?;
        }
        for index in 0..self.sentinels.len() {
            std::fs::create_dir_all(node_dir(dir, "sentinel", index))?;
            let path = self.config_path(dir, index);
            if !kept.contains(&path) {
                std::fs::write(path, self.sentinel_yaml(dir, index))?;
            }
        }
        let text = match self.cluster {
            None => serde_json::to_string_pretty(&PlanFile { version: GROUP_VERSION, plan: self }),
            Some(cluster) => {
                let (servers, sentinels) = (self.data.clone(), self.sentinels.clone());
                let plan = ClusterPlan {
                    cluster,
                    servers,
                    sentinels,
                    down_after_ms: self.down_after_ms,
                    durability: self.durability,
                    archive: self.archive.clone(),
                    proxy: self.proxy,
                };
                serde_json::to_string_pretty(&PlanFile { version: VERSION, plan })
            }
        };
        std::fs::write(dir.join(FILE), text.map_err(std::io::Error::other)? + "\n")
    }

    /// The name of the cluster, or of the only group.
    pub(in crate::deploy) fn name(&self) -> &'static str {
        if self.cluster.is_some() { CLUSTER } else { GROUP }
    }

    /// Servers per group.
    pub(crate) fn group_size(&self) -> usize {
        (self.data.len() / self.cluster.map_or(1, ClusterSpec::groups)).max(1)
    }

    /// The name and the server ports of each group. Spare shards come last.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (String, &[u16])> {
        self.data.chunks(self.group_size()).enumerate().map(|(index, ports)| match self.cluster {
            None => (GROUP.to_owned(), ports),
            Some(_) => (format!("shard-{}", index + 1), ports),
        })
    }

    /// `keeps_data` enables the AOF, so that data survives a restart or crash of the fleet. `sync-disk` needs it in any case.
    pub(crate) fn nodes(&self, dir: &Path, keeps_data: bool) -> Vec<Node> {
        let appendonly =
            if keeps_data || self.durability.mode == Durability::SyncDisk { "yes" } else { "no" };
        let servers = self.data.iter().enumerate().map(|(index, &port)| {
            let mut argv = to_args(&["server", "--bind", HOST, "--save", "", "--appendonly", appendonly]);
            argv.extend(to_args(&[
                "--port",
                &port.to_string(),
                "--dir",
                &node_dir(dir, "server", index).to_string_lossy(),
            ]));
            if self.cluster.is_some() {
                argv.extend(to_args(&["--cluster-enabled", "yes"]));
            }
            argv.extend(to_args(&["--require-supervision", "yes"]));
            if let Some(file) = self.password_file.as_deref().map(Path::to_string_lossy) {
                argv.extend(to_args(&["--requirepass-file", &file, "--masterauth-file", &file]));
            }
            if self.archive.is_some() {
                argv.extend(to_args(&["--repl-backlog-size", ARCHIVE_BACKLOG_SIZE]));
            }
            if let Some(zone) = self.zone_of(port) {
                argv.extend(to_args(&["--availability-zone", &zone]));
            }
            let master = index - index % self.group_size();
            if index != master {
                argv.extend(to_args(&["--replicaof", &format!("{HOST} {}", self.data[master])]));
            }
            Node { name: format!("server-{}", index + 1), port, argv }
        });
        let sentinels = self.sentinels.iter().enumerate().map(|(index, ports)| Node {
            name: format!("sentinel-{}", index + 1),
            port: ports.port,
            argv: to_args(&["sentinel", "--config", &self.config_path(dir, index).to_string_lossy()]),
        });
        servers.chain(sentinels).collect()
    }

    /// The zone of the server or sentinel on this port. Each shard starts one zone further, to spread the masters.
    pub(crate) fn zone_of(&self, port: u16) -> Option<String> {
        let position = match self.data.iter().position(|server| *server == port) {
            Some(index) => index / self.group_size() + index % self.group_size(),
            None => self.sentinels.iter().position(|sentinel| sentinel.port == port)?,
        };
        self.has_zones.then(|| format!("zone-{}", position % ZONES + 1))
    }

    pub(crate) fn quorum(&self) -> usize {
        self.sentinels.len() / 2 + 1
    }

    /// Every port, for the check that an earlier fleet's ports are still free.
    pub(crate) fn ports(&self) -> impl Iterator<Item = u16> {
        let sentinels = self.sentinels.iter().flat_map(|ports| [ports.port, ports.http]);
        self.data.iter().copied().chain(sentinels).chain(self.proxy)
    }

    pub(in crate::deploy) fn config_path(&self, dir: &Path, index: usize) -> PathBuf {
        dir.join(format!("sentinel-{}.yaml", index + 1))
    }

    pub(in crate::deploy) fn sentinel_yaml(&self, dir: &Path, index: usize) -> String {
        let own = self.sentinels[index];
        let mut yaml = format!(
            "# Read by sentinel {id}. `vedette up` keeps your edits, except to dir.\n\
             id: {id}\nbind: {HOST}\nport: {port}\n\
             http: {HOST}:{http}\ndir: {dir}\npeers:\n",
            id = index + 1,
            port = own.port,
            http = own.http,
            dir = quoted(&node_dir(dir, "sentinel", index)),
        );
        for (other, ports) in self.sentinels.iter().enumerate() {
            yaml.push_str(&format!("  - {{ id: {}, address: \"{HOST}:{}\" }}\n", other + 1, ports.port));
        }
        if let Some(zone) = self.zone_of(own.port) {
            yaml.push_str(&format!("availability-zone: {zone}\n"));
        }
        if let Some(file) = &self.password_file {
            // A client or peer of an open sentinel could make it send the servers' password to another port.
            for key in ["auth-pass-file", "requirepass-file", "cluster-secret-file"] {
                yaml.push_str(&format!("{key}: {}\n", quoted(file)));
            }
        }
        yaml.push_str("masters:\n");
        for (name, ports) in self.groups() {
            // Disable the flapping limit, because users kill masters here repeatedly for practice.
            yaml.push_str(&format!(
            "  - name: {name}\n    address: {HOST}:{}\n    quorum: {}\n    down-after-milliseconds: {}\n    \
             host-timeout-milliseconds: {HOST_TIMEOUT_MS}\n    failovers-max: 0\n",
            ports[0],
            self.quorum(),
            self.down_after_ms
        ));
        }
        if let Some(cluster) = self.cluster {
            let shards: Vec<String> =
                self.groups().take(cluster.shards.into()).map(|(name, _)| name).collect();
            yaml.push_str(&format!("clusters:\n  - name: {CLUSTER}\n    shards: [{}]\n", shards.join(", ")));
        }
        // The last entry is the cluster, or else the only group.
        yaml.push_str(&self.durability.yaml());
        yaml
    }
}

/// Whether the port can be bound now. If another process takes it later, the fleet's process reports the bind
/// error.
pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind((HOST, port)).is_ok()
}

fn node_dir(dir: &Path, kind: &str, index: usize) -> PathBuf {
    dir.join(format!("{kind}-{}", index + 1))
}

fn to_args(args: &[&str]) -> Vec<String> {
    args.iter().map(|word| (*word).to_owned()).collect()
}

/// A JSON string is also a valid YAML string.
fn quoted(path: &Path) -> String {
    serde_json::Value::String(crate::base::config::environment::escape(&path.to_string_lossy())).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::sentinel;

    const SPEC: FleetSpec = FleetSpec {
        port_base: 6379,
        replicas: 2,
        sentinels: 3,
        down_after_ms: 1000,
        cluster: None,
        durability: DurabilityOptions { durability: None, when_degraded: None },
    };

    #[test]
    fn the_file_of_commit_0395119_is_read_and_gains_only_a_version() {
        let released = include_str!("../../../tests/released/0395119/fleet.json");
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), released).unwrap();
        let plan = Plan::load(dir.path()).unwrap().unwrap();
        let sentinels = vec![SentinelPorts { port: 29100, http: 29101 }];
        assert_eq!(
            plan,
            Plan {
                data: vec![9100, 9101],
                sentinels,
                down_after_ms: 2345,
                cluster: None,
                durability: DurabilitySpec::default(),
                archive: None,
                proxy: None,
                has_zones: false,
                password_file: None,
            }
        );
        plan.lay_out(dir.path()).unwrap();
        let written = std::fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert_eq!(written, released.replacen('{', "{\n  \"version\": 1,", 1));
    }

    #[test]
    fn default_ports_are_used_when_free() {
        let (plan, moved) = Plan::choose(SPEC, |_| true).unwrap();
        assert_eq!(plan.data, [6379, 6380, 6381]);
        assert_eq!(plan.sentinels.iter().map(|ports| ports.port).collect::<Vec<_>>(), [26379, 26479, 26579]);
        assert_eq!(plan.sentinels[0].http, 26380);
        assert!(moved.is_empty());
    }

    #[test]
    fn port_in_use_is_replaced_and_reported() {
        let (plan, moved) = Plan::choose(SPEC, |port| ![6379, 26380].contains(&port)).unwrap();
        assert_eq!(plan.data, [6380, 6381, 6382]);
        assert_eq!(plan.sentinels[0].http, 26381);
        assert!(moved[0].contains("6379 is taken, so server 1 listens on 6380"), "{moved:?}");
    }

    #[test]
    fn servers_skip_the_port_of_the_proxy() {
        let spec = FleetSpec { cluster: Some(ClusterSpec { shards: 5, spare_shards: 0 }), ..SPEC };
        let (plan, moved) = Plan::choose_around(spec, Some(6390), |_| true).unwrap();
        assert_eq!(plan.data[10..], [6389, 6391, 6392, 6393, 6394]);
        assert!(moved.is_empty(), "{moved:?}");
    }

    #[test]
    fn too_high_a_base_is_an_error_with_a_remedy() {
        let spec = FleetSpec { port_base: 60_000, ..SPEC };
        assert!(Plan::choose(spec, |_| true).unwrap_err().message.contains("--port-base"));
    }

    #[test]
    fn keeps_data_enables_aof() {
        let (plan, _) = Plan::choose(SPEC, |_| true).unwrap();
        for (keeps_data, word) in [(true, "--appendonly yes"), (false, "--appendonly no")] {
            let nodes = plan.nodes(Path::new("/x"), keeps_data);
            assert!(nodes[..3].iter().all(|node| node.argv.join(" ").contains(word)), "{nodes:?}");
        }
    }

    #[test]
    fn archive_enlarges_the_backlog_of_every_server() {
        let (mut plan, _) = Plan::choose(SPEC, |_| true).unwrap();
        for (archive, servers) in [(None, 0), (Some("file:///archive".to_owned()), 3)] {
            plan.archive = archive;
            let nodes = plan.nodes(Path::new("/x"), false);
            let enlarged =
                nodes.iter().filter(|node| node.argv.join(" ").contains("--repl-backlog-size 32mb"));
            assert_eq!(enlarged.count(), servers);
        }
    }

    #[test]
    fn written_files_are_readable_by_sentinel_and_next_run() {
        let dir = tempfile::tempdir().unwrap();
        let odd = dir.path().join("a \"quoted\" name");
        let (plan, _) = Plan::choose(SPEC, |_| true).unwrap();
        plan.lay_out(&odd).unwrap();
        for index in 0..3 {
            let text = std::fs::read_to_string(plan.config_path(&odd, index)).unwrap();
            let config = sentinel::parse(&text).unwrap_or_else(|errors| panic!("{errors:?}\n{text}"));
            assert_eq!(config.id, index as u64 + 1);
            assert_eq!(config.dir, node_dir(&odd, "sentinel", index));
            assert_eq!(config.masters[0].quorum, 2);
        }
        assert_eq!(Plan::load(&odd).unwrap(), Some(plan));
        assert_eq!(Plan::load(dir.path()).unwrap(), None);
    }
}
