//! Configures and starts the servers and sentinels of a [`Fleet`].

use super::{Daemon, Fleet, GROUP, info_field};
use crate::support::peer::redis6_program;
use crate::support::{Authority, DEADLINE, Peer, free_port, free_ports, vedette};
use std::fs;
use std::path::Path;

/// Longer than the stalls of a busy machine. A crash is detected without waiting for it.
pub(crate) const DOWN_AFTER_MS: u64 = 8000;

/// Long Raft timeouts, for tests that a leader change would disturb. Pass it to [`Builder::extra`].
pub(crate) const PATIENT_RAFT: &str = "raft: { heartbeat-milliseconds: 100, election-milliseconds-min: 1500, election-milliseconds-max: 3000 }\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Data {
    Bundled,
    Stock,
    /// Stock Redis with its own redis.conf, which it may rewrite, and an AOF.
    StockWithFile,
    /// The oldest supported Redis, which must be installed.
    Redis6,
    /// Current Redis or Valkey, which must be installed.
    Peer(Peer),
}

#[derive(Clone)]
pub(crate) struct Builder {
    pub(crate) data: Data,
    nodes: usize,
    sentinels: usize,
    down_after_ms: u64,
    append_only: bool,
    has_files: bool,
    directives: Vec<String>,
    minimal_config: bool,
    zones: Vec<String>,
    extra: String,
    tls: Option<Authority>,
}

impl Default for Builder {
    fn default() -> Self {
        Builder {
            data: Data::Bundled,
            nodes: 3,
            sentinels: 3,
            down_after_ms: DOWN_AFTER_MS,
            append_only: false,
            has_files: false,
            directives: Vec::new(),
            minimal_config: false,
            zones: Vec::new(),
            extra: String::new(),
            tls: None,
        }
    }
}

impl Builder {
    pub(crate) fn data(self, data: Data) -> Self {
        Builder { data, ..self }
    }

    /// The number of data servers. With 0, the sentinels monitor a closed port.
    pub(crate) fn nodes(self, nodes: usize) -> Self {
        Builder { nodes, ..self }
    }

    pub(crate) fn sentinels(self, sentinels: usize) -> Self {
        Builder { sentinels, ..self }
    }

    /// A replica silent for half of this cannot be promoted, so it must exceed the stalls of a busy machine.
    pub(crate) fn down_after_ms(self, down_after_ms: u64) -> Self {
        Builder { down_after_ms, ..self }
    }

    pub(crate) fn append_only(self) -> Self {
        Builder { append_only: true, ..self }
    }

    /// Gives each stock server a redis.conf that it may rewrite. Without one, the status has a warning.
    pub(crate) fn with_files(self) -> Self {
        Builder { has_files: true, ..self }
    }

    /// One sentinel for each of these zones. A bundled server is in the zone of the sentinel with its number.
    pub(crate) fn zones(self, zones: &[&str]) -> Self {
        Builder { sentinels: zones.len(), zones: zones.iter().map(|&zone| zone.to_owned()).collect(), ..self }
    }

    /// Adds a directive to every data server.
    pub(crate) fn directive(mut self, name: &str, value: &str) -> Self {
        self.directives.extend([format!("--{name}"), value.to_owned()]);
        self
    }

    /// Leaves the listeners, the quorum and the failover settings of the sentinels at their defaults.
    pub(crate) fn minimal_config(self) -> Self {
        Builder { minimal_config: true, ..self }
    }

    /// Lines appended to every sentinel.yaml, after the group's settings.
    pub(crate) fn extra(self, lines: impl Into<String>) -> Self {
        Builder { extra: lines.into(), ..self }
    }

    /// Makes every process accept only TLS. The queries of [`Fleet`] use plain text, so use [`Fleet::cli`].
    pub(crate) fn tls(self, authority: &Authority) -> Self {
        Builder { tls: Some(authority.clone()), ..self }
    }

    /// Starts all processes and waits until every sentinel reports all replicas.
    pub(crate) fn start(&self) -> Fleet {
        let fleet = self.launch();
        let replicas = self.nodes - 1;
        match self.tls {
            None => fleet.await_ready(replicas),
            Some(_) => fleet.await_sentinels("the replicas are in sync", |port| {
                let text = fleet.cli(port, &["SENTINEL", "REPLICAS", GROUP]);
                text.matches("vedette-in-sync\nyes").count() == replicas
            }),
        }
        // Without a replica, nothing above shows that a sentinel has reached the master.
        if replicas == 0 && self.data == Data::Bundled {
            fleet.wait("the master has a lease", DEADLINE, || {
                info_field(fleet.data[0].port, "vedette_vouched").is_none_or(|lease| lease == "yes")
            });
        }
        // The sentinels pause the master for this, which would disturb a test. They wait while it refuses writes.
        let changes_min_replicas = (self.directives.concat() + &self.extra).contains("min-replicas");
        if replicas > 0 && self.writes_files() && !changes_min_replicas {
            fleet.wait("the master starts as a replica", DEADLINE, || {
                let file = fs::read_to_string(fleet.dir.path().join("data-1.conf")).unwrap();
                file.contains("replicaof 127.0.0.1 1\n")
            });
        }
        fleet
    }

    fn writes_files(&self) -> bool {
        self.data == Data::StockWithFile || (self.has_files && self.data != Data::Bundled)
    }

    /// Starts all processes without waiting for them.
    pub(crate) fn launch(&self) -> Fleet {
        let mut fleet = self.data_only();
        self.add_sentinels(&mut fleet);
        fleet
    }

    /// Starts a master and its replicas without sentinels.
    pub(crate) fn data_only(&self) -> Fleet {
        let dir = tempfile::tempdir().unwrap();
        let ports = free_ports(self.nodes);
        let server = |index| self.server(dir.path(), index + 1, ports[index], (index > 0).then(|| ports[0]));
        let data = (0..self.nodes).map(server).collect();
        Fleet { data, sentinels: Vec::new(), tls_flags: Vec::new(), dir }
    }

    pub(crate) fn add_sentinels(&self, fleet: &mut Fleet) {
        let master = fleet.data.first().map_or_else(free_port, |server| server.port);
        let ports = free_ports(self.sentinels);
        fleet
            .sentinels
            .extend((1..=ports.len()).map(|id| self.sentinel(fleet.dir.path(), id, &ports, master)));
        if let Some(authority) = &self.tls {
            fleet.tls_flags = authority.cli(Some(&authority.issue("operator")));
        }
    }

    pub(super) fn server(&self, dir: &Path, number: usize, port: u16, master: Option<u16>) -> Daemon {
        let name = format!("data-{number}");
        let home = dir.join(&name);
        fs::create_dir_all(&home).unwrap();
        let plain_port = if self.tls.is_some() { 0 } else { port };
        let append_only = self.append_only || self.data == Data::StockWithFile;
        let mut args = self.directives.clone();
        let mut set = |name: &str, value: &str| args.extend([format!("--{name}"), value.to_owned()]);
        set("port", &plain_port.to_string());
        set("bind", "127.0.0.1");
        set("dir", home.to_str().unwrap());
        set("save", "");
        if let Some(zone) = self.zones.get(number - 1).filter(|_| self.data == Data::Bundled) {
            set("availability-zone", zone);
        }
        set("appendonly", if append_only { "yes" } else { "no" });
        if let Some(master) = master {
            set("replicaof", &format!("127.0.0.1 {master}"));
        }
        if let Some(authority) = &self.tls {
            args.extend(authority.directives(&authority.issue(&name), port));
        }
        if self.data == Data::StockWithFile {
            // Redis postpones AOF writes of acknowledged commands during a slow fsync, unless every write is synced.
            args.extend(["--appendfsync", "always"].map(str::to_owned));
        }
        if self.writes_files() {
            let file = home.with_extension("conf");
            fs::write(&file, redis_conf(&args)).unwrap();
            args = vec![file.display().to_string(), "--port".to_owned(), plain_port.to_string()];
        }
        let (program, args) = match self.data {
            Data::Bundled => (vedette(), [vec!["server".to_owned()], args].concat()),
            Data::Stock | Data::StockWithFile => ("redis-server".into(), args),
            // Redis 6 takes an address and its port only as two arguments.
            Data::Redis6 => {
                (redis6_program(), args.iter().flat_map(|arg| arg.split(' ')).map(str::to_owned).collect())
            }
            Data::Peer(peer) => (peer.server_program().expect("the test has checked for it"), args),
        };
        Daemon::new(name, port, program, args, home.with_extension("log")).started()
    }

    fn sentinel(&self, dir: &Path, id: usize, ports: &[u16], master: u16) -> Daemon {
        let (name, port) = (format!("sentinel-{id}"), ports[id - 1]);
        let home = dir.join(&name);
        let mut listeners = format!("port: {port}\n");
        if let Some(authority) = &self.tls {
            let own = authority.issue(&name);
            let (certificate, key, ca) =
                (own.certificate.display(), own.key.display(), authority.ca.display());
            listeners = format!(
                "port: 0\ntls-port: {port}\ntls-cert-file: {certificate}\ntls-key-file: {key}\n\
                 tls-ca-cert-file: {ca}\ntls-peers: yes\ntls-replication: yes\n"
            );
        }
        let mut settings = vec![format!("down-after-milliseconds: {}", self.down_after_ms)];
        // A single sentinel refuses the default quorum of 2.
        if !self.minimal_config || ports.len() == 1 {
            let standby = self
                .zones
                .iter()
                .filter(|zone| self.extra.contains(&format!("standby-zone: {zone}\n")))
                .count();
            settings.insert(0, format!("quorum: {}", (ports.len() - standby) / 2 + 1));
        }
        if !self.minimal_config {
            listeners = format!("bind: 127.0.0.1\n{listeners}http: 127.0.0.1:{}\n", free_port());
            let failover = ["failovers-max: 0", "failover-timeout: 20000", "parallel-syncs: 1", "mode: safe"];
            settings.extend(failover.map(str::to_owned));
        }
        listeners.extend(self.zones.get(id - 1).map(|zone| format!("availability-zone: {zone}\n")));
        let peer = |(port, id)| format!("  - {{ id: {id}, address: \"127.0.0.1:{port}\" }}\n");
        let peers: String = ports.iter().zip(1..).map(peer).collect();
        let text = format!(
            "id: {id}\n{listeners}dir: {}\npeers:\n{peers}\
             masters:\n  - name: {GROUP}\n    address: 127.0.0.1:{master}\n    {}\n{}",
            home.display(),
            settings.join("\n    "),
            self.extra,
        );
        let config = home.with_extension("yaml");
        fs::write(&config, text).unwrap();
        Daemon::with_config("sentinel", &name, port, &config)
    }
}

/// Only empty values are quoted, because an address and its port are two arguments.
fn redis_conf(args: &[String]) -> String {
    let line = |pair: &[String]| {
        let value = if pair[1].is_empty() { "\"\"" } else { &pair[1] };
        format!("{} {value}\n", pair[0].trim_start_matches('-'))
    };
    args.chunks(2).map(line).collect()
}
