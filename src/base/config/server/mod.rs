//! The data server's configuration, with Redis directive names, defaults and derived values. Every directive
//! is one row of [`directives::DIRECTIVES`], the only table that file parsing, CONFIG GET and CONFIG SET use.

pub mod aof;
pub mod cluster;
pub(crate) mod commandlog;
pub(crate) mod compatibility;
pub(crate) mod defrag;
pub mod directives;
mod environment;
pub(crate) mod flags;
pub(crate) mod group_settings;
mod ignored;
mod installation;
pub(crate) mod latency;
pub mod memory;
mod notes;
pub(crate) mod notify;
pub(crate) mod oom;
mod password_files;
pub(crate) mod read_consistency;
pub(crate) mod rewrite;
mod role;
mod scripts;
pub(crate) mod share_users;
pub(crate) mod shutdown;
pub(crate) mod slot_stats;
mod sources;
pub mod stock;
pub mod sync;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod unix;
pub(crate) mod values;

use crate::base::config::Secret;
use crate::base::config::tls::AuthClients;
use crate::base::model::Address;
use crate::base::model::installation::InstallationName;
use crate::base::stdx::time::Duration;
use aof::AofConfig;
pub use directives::DIRECTIVES;
pub(crate) use directives::Directive;
use memory::MemoryConfig;
pub(crate) use sources::STANDARD_INPUT;
pub use sources::{ConfigError, ConfigFile, Reader};
use std::path::PathBuf;
use sync::SyncConfig;
pub(crate) use values::{ClientsMemory, OutputLimit, SavePoint};

#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    pub bind: Vec<String>,
    /// 0: pick a free port and log it.
    pub port: u16,
    /// 0: off. If set, `port 0` disables plaintext.
    pub tls_port: u16,
    pub tls_cert_file: Option<PathBuf>,
    pub tls_key_file: Option<PathBuf>,
    /// Client certificate presented to a master, instead of `tls_cert_file` and `tls_key_file`.
    pub tls_client_cert_file: Option<PathBuf>,
    pub tls_client_key_file: Option<PathBuf>,
    pub tls_ca_cert_file: Option<PathBuf>,
    pub tls_auth_clients: AuthClients,
    /// Connect to the master over TLS.
    pub tls_replication: bool,
    /// MIGRATE connects over TLS, as in Redis.
    pub tls_cluster: bool,
    /// Name expected in the master's certificate, instead of the dialled host.
    pub tls_server_name: Option<String>,
    pub tls: tls::TlsConfig,
    pub unix: unix::UnixConfig,
    pub tcp_backlog: u32,
    pub tcp_keepalive_s: u64,
    /// Idle clients are closed after this; 0: never.
    pub timeout_s: u64,
    pub io_threads: usize,
    /// Batch socket reads and writes with `io_uring`, if the host allows it.
    pub io_uring: bool,
    pub databases: usize,
    pub dir: PathBuf,
    pub dbfilename: String,
    pub save: Vec<SavePoint>,
    pub stop_writes_on_bgsave_error: bool,
    pub rdb_compression: bool,
    pub rdb_checksum: bool,
    pub aof: AofConfig,
    pub sync: SyncConfig,
    pub cluster: cluster::ClusterConfig,
    pub compatibility: compatibility::Compatibility,
    pub requirepass: Option<Secret>,
    /// File that supplies `requirepass`. It is read at startup and whenever it changes.
    pub requirepass_file: Option<PathBuf>,
    /// File with further passwords that the default user accepts, one per line.
    pub requirepass_extra_file: Option<PathBuf>,
    /// The content of `requirepass_extra_file`.
    pub requirepass_extra: Vec<Secret>,
    /// The file that ACL LOAD and ACL SAVE use.
    pub aclfile: Option<PathBuf>,
    /// The `user` directives. They may contain passwords.
    pub users: Vec<Secret>,
    pub protected_mode: bool,
    pub clients_max: usize,
    /// Normal, replica, pubsub.
    pub output_limits: [OutputLimit; 3],
    pub memory: MemoryConfig,
    pub proto_max_bulk_bytes: u64,
    /// Limit for a single request, and for all commands that a session has queued since MULTI.
    pub query_buffer_bytes_max: u64,
    pub replicaof: Option<Address>,
    pub masterauth: Option<Secret>,
    /// File that supplies `masterauth`, read like `requirepass_file`.
    pub masterauth_file: Option<PathBuf>,
    pub masteruser: Option<String>,
    pub replica_read_only: bool,
    pub replica_serve_stale_data: bool,
    pub replica_priority: u32,
    /// `cluster-replica-no-failover`: in cluster mode, the same as a priority of 0.
    pub replica_no_failover: bool,
    pub replica_announce_ip: Option<String>,
    pub replica_announce_port: u16,
    pub repl_backlog_bytes: u64,
    /// The size was set, so an archiver does not raise it.
    pub has_backlog_size: bool,
    pub repl_timeout_s: u64,
    pub repl_ping_period_s: u64,
    pub min_replicas_to_write: usize,
    pub min_replicas_max_lag_s: u64,
    /// Microseconds; negative: off.
    pub slowlog_slower_than_us: i64,
    pub slowlog_len_max: usize,
    pub commandlog: commandlog::CommandLogConfig,
    pub slot_stats: slot_stats::SlotStatsConfig,
    pub scripts: scripts::ScriptConfig,
    pub hz: u32,
    pub latency: latency::LatencyConfig,
    /// Maximum number of keys in the CLIENT TRACKING table; 0: no limit.
    pub tracking_keys_max: usize,
    pub clients_max_memory: ClientsMemory,
    /// The enabled classes of keyspace notifications.
    pub notify_events: notify::Classes,
    /// `no`, `yes` or `local`.
    pub enable_debug_command: String,
    /// Whether sentinels may kill or hang this server for a drill: `no`, `yes`, or `local` for sentinels on
    /// this machine only.
    pub enable_drill_command: String,
    /// Serve no data while unsupervised. A master that has lost its directory cannot know that it was replaced.
    pub require_supervision: bool,
    pub read_consistency: read_consistency::ReadConsistency,
    /// `cluster-allow-reads-when-down`: a master that may have been replaced still serves reads, also outside a cluster.
    pub allow_reads_when_down: bool,
    /// Stored state is used only under the name with which it was written.
    pub installation: Option<InstallationName>,
    /// State of this other installation is given new identities instead of being refused.
    pub restore_from_installation: Option<InstallationName>,
    pub ending: shutdown::ShutdownConfig,
    pub stock: stock::StockConfig,
    pub loglevel: String,
    pub logfile: String,
    /// The main configuration file.
    pub file: Option<PathBuf>,
    pub role: role::RoleConfig,
    pub environment: environment::FromEnvironment,
}

impl Default for ServerConfig {
    fn default() -> Self {
        ServerConfig {
            bind: vec!["127.0.0.1".into(), "-::1".into()],
            port: 6379,
            tls_port: 0,
            tls_cert_file: None,
            tls_key_file: None,
            tls_client_cert_file: None,
            tls_client_key_file: None,
            tls_ca_cert_file: None,
            tls_auth_clients: AuthClients::Yes,
            tls_replication: false,
            tls_cluster: false,
            tls_server_name: None,
            tls: tls::TlsConfig::default(),
            unix: unix::UnixConfig::default(),
            tcp_backlog: 511,
            tcp_keepalive_s: 300,
            timeout_s: 0,
            io_threads: 1,
            io_uring: true,
            databases: 16,
            dir: PathBuf::from("."),
            dbfilename: "dump.rdb".into(),
            save: SavePoint::defaults(),
            stop_writes_on_bgsave_error: true,
            rdb_compression: true,
            rdb_checksum: true,
            aof: AofConfig::default(),
            sync: SyncConfig::default(),
            cluster: cluster::ClusterConfig::default(),
            compatibility: compatibility::Compatibility::default(),
            requirepass: None,
            requirepass_file: None,
            requirepass_extra_file: None,
            requirepass_extra: Vec::new(),
            aclfile: None,
            users: Vec::new(),
            protected_mode: true,
            clients_max: 10_000,
            output_limits: OutputLimit::defaults(),
            memory: MemoryConfig::default(),
            proto_max_bulk_bytes: 512 << 20,
            query_buffer_bytes_max: 1 << 30,
            replicaof: None,
            masterauth: None,
            masterauth_file: None,
            masteruser: None,
            replica_read_only: true,
            replica_serve_stale_data: true,
            replica_priority: 100,
            replica_no_failover: false,
            replica_announce_ip: None,
            replica_announce_port: 0,
            repl_backlog_bytes: 1 << 20,
            has_backlog_size: false,
            repl_timeout_s: 60,
            repl_ping_period_s: 10,
            min_replicas_to_write: 0,
            min_replicas_max_lag_s: 10,
            slowlog_slower_than_us: 10_000,
            slowlog_len_max: 128,
            commandlog: commandlog::CommandLogConfig::default(),
            slot_stats: slot_stats::SlotStatsConfig::default(),
            scripts: scripts::ScriptConfig::default(),
            hz: 10,
            notify_events: 0,
            latency: latency::LatencyConfig::default(),
            tracking_keys_max: 1_000_000,
            clients_max_memory: ClientsMemory::Bytes(0),
            enable_debug_command: "local".into(),
            enable_drill_command: "local".into(),
            require_supervision: false,
            read_consistency: read_consistency::ReadConsistency::default(),
            allow_reads_when_down: false,
            installation: None,
            restore_from_installation: None,
            ending: shutdown::ShutdownConfig::default(),
            stock: stock::StockConfig::default(),
            loglevel: "notice".into(),
            logfile: String::new(),
            file: None,
            role: role::RoleConfig::default(),
            environment: environment::FromEnvironment::default(),
        }
    }
}

impl ServerConfig {
    /// The user as which the other servers of a cluster log in, given that they are configured like this one.
    pub(crate) fn cluster_user(&self) -> Option<String> {
        self.cluster.enabled.then(|| self.masteruser.as_deref().unwrap_or("default").to_owned())
    }

    /// The port to announce. A server that replicates over TLS announces its TLS port, because masters and
    /// sentinels then connect to it over TLS.
    pub(crate) fn announced_port(&self) -> u16 {
        match self.replica_announce_port {
            0 if self.tls_port != 0 && (self.tls_replication || self.port == 0) => self.tls_port,
            0 => self.port,
            port => port,
        }
    }

    /// Memory limit in bytes for all clients together; 0: no limit.
    pub(crate) fn clients_bytes_max(&self) -> u64 {
        match self.clients_max_memory {
            ClientsMemory::Bytes(count) => count,
            ClientsMemory::Percent(percent) => self.memory.max_bytes / 100 * percent,
        }
    }

    /// Hard output buffer limits in bytes for normal, replica and pubsub clients; 0: no limit.
    pub(crate) fn output_bytes_max(&self) -> [usize; 3] {
        self.output_limits.map(|limit| usize::try_from(limit.hard_bytes).unwrap_or(usize::MAX))
    }

    /// Soft output buffer limits (bytes and duration) for normal, replica and pubsub clients; 0: no limit.
    pub(crate) fn output_soft(&self) -> [(usize, Duration); 3] {
        self.output_limits.map(|limit| {
            let bytes = usize::try_from(limit.soft_bytes).unwrap_or(usize::MAX);
            (bytes, Duration::from_secs(limit.soft_s))
        })
    }
}
