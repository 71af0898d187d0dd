//! The data server's configuration by Redis' names: every value with its default, and what follows from
//! several of them. Every directive is one row of [`directives::DIRECTIVES`]; reading (`sources`), CONFIG GET
//! and CONFIG SET know no other.

pub mod aof;
pub mod directives;
pub mod ending;
pub mod latency;
pub mod memory;
pub mod notify;
pub mod oom;
pub mod rewrite;
mod scripts;
mod sources;
pub mod stock;
pub mod sync;
#[cfg(test)]
mod tests;
pub mod tls;
pub mod unix;
mod values;

use crate::config::Secret;
use crate::config::tls::AuthClients;
use crate::model::Address;
use crate::stdx::time::Duration;
use aof::AofConfig;
pub use directives::{DIRECTIVES, Directive};
use memory::MemoryConfig;
pub use sources::{ConfigError, ConfigFile, Reader, STANDARD_INPUT};
use std::path::PathBuf;
use sync::SyncConfig;
pub use values::{ClientsMemory, OutputLimit, SavePoint};

#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    pub bind: Vec<String>,
    /// 0: any free port, told in the log.
    pub port: u16,
    /// 0: off. `port 0` beside it turns plain text off.
    pub tls_port: u16,
    pub tls_cert_file: Option<PathBuf>,
    pub tls_key_file: Option<PathBuf>,
    /// Shown to a master instead of the two above.
    pub tls_client_cert_file: Option<PathBuf>,
    pub tls_client_key_file: Option<PathBuf>,
    pub tls_ca_cert_file: Option<PathBuf>,
    pub tls_auth_clients: AuthClients,
    /// The master is dialled by TLS.
    pub tls_replication: bool,
    /// MIGRATE dials by TLS, as in Redis.
    pub tls_cluster: bool,
    /// Expected in the master's certificate instead of the host that is dialled.
    pub tls_server_name: Option<String>,
    pub tls: tls::TlsConfig,
    pub unix: unix::UnixConfig,
    pub tcp_backlog: u32,
    pub tcp_keepalive_s: u64,
    /// Idle clients are closed after this; 0: never.
    pub timeout_s: u64,
    pub io_threads: usize,
    /// Several sockets are read or written in one system call, where the host allows it.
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
    pub requirepass: Option<Secret>,
    /// Read in place of `requirepass` at the start, and again when it changes.
    pub requirepass_file: Option<PathBuf>,
    /// Where ACL LOAD and SAVE keep users.
    pub aclfile: Option<PathBuf>,
    /// Lines of `user`; they may hold passwords.
    pub users: Vec<Secret>,
    pub protected_mode: bool,
    pub clients_max: usize,
    /// Normal, replica, pubsub.
    pub output_limits: [OutputLimit; 3],
    pub memory: MemoryConfig,
    pub proto_max_bulk_bytes: u64,
    /// Of one request, and of all that a session has queued since MULTI.
    pub query_buffer_bytes_max: u64,
    pub replicaof: Option<Address>,
    pub masterauth: Option<Secret>,
    /// The same for `masterauth`.
    pub masterauth_file: Option<PathBuf>,
    pub masteruser: Option<String>,
    pub replica_read_only: bool,
    pub replica_serve_stale_data: bool,
    pub replica_priority: u32,
    pub replica_announce_ip: Option<String>,
    pub replica_announce_port: u16,
    pub repl_backlog_bytes: u64,
    pub repl_timeout_s: u64,
    pub repl_ping_period_s: u64,
    pub min_replicas_to_write: usize,
    pub min_replicas_max_lag_s: u64,
    /// Microseconds; negative: off.
    pub slowlog_slower_than_us: i64,
    pub slowlog_len_max: usize,
    pub scripts: scripts::ScriptConfig,
    pub hz: u32,
    pub latency: latency::LatencyConfig,
    /// Keys that CLIENT TRACKING remembers at most; 0: any number.
    pub tracking_keys_max: usize,
    pub clients_max_memory: ClientsMemory,
    /// What is told of keys over pub/sub.
    pub notify_events: notify::Classes,
    /// `no`, `yes` or `local`.
    pub enable_debug_command: String,
    /// Whether sentinels may have this server end or stand still for a drill: `no`, `yes`, or `local`
    /// for those on this machine.
    pub enable_drill_command: String,
    pub ending: ending::EndingConfig,
    pub stock: stock::StockConfig,
    pub loglevel: String,
    pub logfile: String,
    /// The file that most of this was read from.
    pub file: Option<PathBuf>,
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
            requirepass: None,
            requirepass_file: None,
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
            replica_announce_ip: None,
            replica_announce_port: 0,
            repl_backlog_bytes: 1 << 20,
            repl_timeout_s: 60,
            repl_ping_period_s: 10,
            min_replicas_to_write: 0,
            min_replicas_max_lag_s: 10,
            slowlog_slower_than_us: 10_000,
            slowlog_len_max: 128,
            scripts: scripts::ScriptConfig::default(),
            hz: 10,
            notify_events: 0,
            latency: latency::LatencyConfig::default(),
            tracking_keys_max: 1_000_000,
            clients_max_memory: ClientsMemory::Bytes(0),
            enable_debug_command: "local".into(),
            enable_drill_command: "local".into(),
            ending: ending::EndingConfig::default(),
            stock: stock::StockConfig::default(),
            loglevel: "notice".into(),
            logfile: String::new(),
            file: None,
        }
    }
}

impl ServerConfig {
    /// The port that others are told: masters and sentinels reach a server whose replication is TLS
    /// by TLS.
    pub fn announced_port(&self) -> u16 {
        match self.replica_announce_port {
            0 if self.tls_port != 0 && (self.tls_replication || self.port == 0) => self.tls_port,
            0 => self.port,
            port => port,
        }
    }

    /// Bytes that all clients together may take; 0: any number.
    pub fn clients_bytes_max(&self) -> u64 {
        match self.clients_max_memory {
            ClientsMemory::Bytes(count) => count,
            ClientsMemory::Percent(percent) => self.memory.max_bytes / 100 * percent,
        }
    }

    /// Bytes that may wait for a session: normal, replica, pubsub; 0: any number.
    pub fn output_bytes_max(&self) -> [usize; 3] {
        self.output_limits.map(|limit| usize::try_from(limit.hard_bytes).unwrap_or(usize::MAX))
    }

    /// Bytes that may wait for a session for so long: normal, replica, pubsub; 0: any number.
    pub fn output_soft(&self) -> [(usize, Duration); 3] {
        self.output_limits.map(|limit| {
            let bytes = usize::try_from(limit.soft_bytes).unwrap_or(usize::MAX);
            (bytes, Duration::from_secs(limit.soft_s))
        })
    }
}
