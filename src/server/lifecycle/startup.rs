//! Startup: creates an empty server, installs the loaded data, and determines the initial role.

use crate::commands::Effects;
use crate::config::server::ServerConfig;
use crate::model::{ReplId, RunId};
use crate::rdb::Position;
use crate::server::memory::evict;
use crate::server::metrics::{latency, monitor, stats};
use crate::server::persistence::aof;
use crate::server::pipeline::{permissions, propagate, renames, transaction};
use crate::server::replication::{self, Role};
use crate::server::shared::table;
use crate::server::supervised::Record;
use crate::server::{Gate, Level, Server, admin, blocking, durability, function, migrate, script};
use crate::session::{Hub, HubSettings};
use crate::stdx::Rng;
use crate::stdx::time::Now;
use crate::store::Keyspace;
use std::sync::Arc;

impl Server {
    /// `seed` seeds all randomness. `now` is the process start time.
    pub fn new(mut config: ServerConfig, seed: u64, now: Now) -> Self {
        if config.cluster.enabled {
            config.databases = 1;
        }
        let mut rng = Rng::with_seed(seed);
        let settings = HubSettings {
            mode: if config.cluster.enabled { "cluster" } else { "standalone" },
            version: config.compatibility.redis_version().to_owned(),
            protected_mode: config.protected_mode,
            clients_max: config.clients_max,
            output_bytes_max: config.output_bytes_max(),
            output_soft: config.output_soft(),
            databases: config.databases,
            port: permissions::port_callbacks(),
        };
        let password = config.requirepass.as_ref().map(|secret| secret.expose_bytes().into_owned());
        let table = table::Table::new();
        let functions = function::Functions::new(config.compatibility);
        let gate = Arc::new(Gate::default());
        let mut hub = Hub::new(settings, password);
        hub.auth.set_extra_passwords(&config.requirepass_extra);
        hub.availability_zone.clone_from(&config.stock.availability_zone);
        hub.tracking.keys_max = config.tracking_keys_max;
        hub.auth.acl.log.entries_max = config.stock.acl_log_max;
        hub.auth.acl.channels_open = config.stock.channels_open;
        hub.auth.acl.has_latest_forms = config.compatibility.has_latest_forms();
        let mut server = Server {
            hub,
            keyspace: match config.cluster.enabled {
                true => Keyspace::with_slots(rng.u64(..)),
                false => Keyspace::with_databases(rng.u64(..), config.databases),
            },
            replication: replication::Replication::new(&config, &mut rng, gate.clone()),
            gate,
            aof: aof::Aof::default(),
            commits: durability::Commits::new(seed),
            cluster: crate::server::cluster::Cluster::default(),
            transactions: transaction::Transactions::default(),
            blocking: blocking::Blocking::default(),
            stats: stats::Stats::new(table.slots()),
            latency: latency::Latency::new(table.slots()),
            monitors: monitor::Monitors::default(),
            table,
            renames: renames::Renames::default(),
            // Save points count from the start, not from 1970.
            size_logs: Default::default(),
            pending_calls: Default::default(),
            admin: admin::Admin::starting(now),
            eviction: evict::Eviction::default(),
            run_id: RunId::random(&mut rng),
            rng,
            effects: Effects::default(),
            actions: Vec::new(),
            propagation: propagate::Propagation::default(),
            scripting: script::Scripting::default(),
            functions,
            verify: None,
            started: now,
            wall_clock: None,
            migrations: migrate::Migrations::default(),
            config_applier: None,
            loading: false,
            load_state: None,
            terminating: None,
            next_cron: now.mono,
            next_expiry: None,
            refusal_logged_at: None,
            config,
        };
        server.keyspace.set_clock((now.wall.as_millis() / 1000) as u32);
        server.memory_config_changed();
        server
    }

    /// Installs the data set that was loaded at startup.
    pub fn load(&mut self, now: Now, loaded: crate::rdb::Loaded) {
        let old = std::mem::replace(&mut self.keyspace, loaded.keyspace);
        self.keyspace.inherit(&old, (now.wall.as_millis() / 1000) as u32);
        self.take_functions(&loaded.functions);
        self.aof.base_loaded(loaded.position.as_ref(), self.keyspace.total_len());
        self.admin.snapshot.position = loaded.position.clone().filter(|_| !self.config.aof.enabled);
        self.admin.snapshot.last_saved = now.wall;
        // A snapshot with a replication ID keeps its expired keys, so that their deletion reaches the replicas.
        let awaits_expiry = loaded.position.is_some() && self.drops_expired_at_load();
        let kept_expired = if awaits_expiry { self.count_expired_keys(now) } else { 0 };
        self.admin.loaded_keys = (self.keyspace.total_len() - kept_expired) as u64;
        self.admin.loaded_expired = loaded.expired + kept_expired as u64;
    }

    fn count_expired_keys(&self, now: Now) -> usize {
        let databases = self.keyspace.occupied().filter(|&db| self.keyspace.expires_len(db) > 0);
        let entries = databases.flat_map(|db| self.keyspace.iter(db));
        entries.filter(|entry| entry.is_expired(now.wall.as_millis())).count()
    }

    /// Options for building a keyspace outside the server: hash seed, limits and layout.
    pub fn hash_seed(&mut self) -> crate::rdb::LoadOptions {
        crate::rdb::LoadOptions {
            seed: self.rng.u64(..),
            limits: self.keyspace.limits(),
            ages: self.keyspace.ages_now(),
            databases: self.keyspace.layout(),
            accepts_newer_versions: self.config.rdb_version_check_relaxed,
        }
    }

    /// Sets the ports and the process ID that INFO reports.
    pub fn introduce(&mut self, port: u16, tls_port: u16, process_id: u32) {
        self.config.port = port;
        self.config.tls_port = tls_port;
        self.admin.process_id = process_id;
    }

    /// Sets the process details that INFO reports.
    pub fn settle_in(&mut self, place: admin::ProcessInfo) {
        self.admin.place = place;
    }

    /// Restores the state file's record, if there is one. Call it before loading data or serving clients.
    pub fn restore(&mut self, now: Now, record: Option<Record>) {
        let Some(record) = record else { return };
        let (group, epoch) = (record.group.clone(), record.epoch);
        self.restore_supervision(now, record);
        self.log(
            Level::Warning,
            format!(
                "supervised (group '{group}', epoch {epoch}): waiting for the sentinels to assign a role"
            ),
        );
    }

    /// For the simulator, whose checks must also see the data of a server that refuses reads.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    pub fn key_count(&self) -> usize {
        self.keyspace.total_len()
    }

    /// Whether expired keys are skipped when the data file is loaded. Only a master expires keys.
    pub fn drops_expired_at_load(&self) -> bool {
        matches!(self.replication.role, Role::Master) && self.config.replicaof.is_none()
    }

    /// Assumes the configured role after loading, unless the sentinels assign roles. `position` is the
    /// replication ID and offset from the data file, if any.
    pub fn take_up_role(&mut self, now: Now, position: Option<Position>) {
        let following = self.config.replicaof.clone().filter(|_| !self.is_supervised());
        let master = matches!(self.replication.role, Role::Master) && following.is_none();
        let position = self.verified_position(position);
        // A stream whose selected database no longer exists cannot be resumed.
        let position = position.filter(|position| position.stream_db < self.keyspace.databases());
        // With a library missing, the data does not match the replication offset.
        let position = position.filter(|_| !self.functions.is_incomplete);
        // Without a replication ID and offset, a server that awaits its role cannot claim to be in sync.
        self.replication.synced = master || position.is_some();
        let position = position.and_then(|position| {
            let replid = ReplId::parse(&position.replid)?;
            Some((replid, position))
        });
        if let Some((replid, position)) = position {
            self.replication.stream.adopt(replid, position.offset);
            self.replication.restored_db = position.stream_db;
            if master {
                // Use a new replication ID: old replicas may have received different writes after the last
                // save.
                let fresh = ReplId::random(&mut self.rng);
                self.begin_history(fresh);
            }
        }
        if let Some(address) = following {
            self.replication.follows_configured_master = true;
            self.become_replica(now, address, false);
        } else if self.is_supervised() {
            self.announce_presence();
        }
        self.end_of_turn(now);
    }
}
