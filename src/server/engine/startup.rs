//! Startup: creates an empty server, installs the loaded data, and determines the initial role.

use crate::base::config::server::ServerConfig;
use crate::base::model::ReplId;
use crate::base::stdx::Rng;
use crate::base::stdx::time::Now;
use crate::data::rdb::Position;
use crate::data::store::Keyspace;
use crate::server::context::Context;
use crate::server::pipeline::permissions;
use crate::server::replication;
use crate::server::supervision::state::Record;
use crate::server::{Gate, Level, Server, admin, durability};
use std::sync::Arc;

impl Server {
    /// `seed` seeds all randomness. `now` is the process start time.
    pub fn new(mut config: ServerConfig, seed: u64, now: Now) -> Self {
        if config.cluster.enabled {
            config.databases = 1;
        }
        let mut rng = Rng::with_seed(seed);
        let keyspace = match config.cluster.enabled {
            true => Keyspace::with_slots(rng.u64(..)),
            false => Keyspace::with_databases(rng.u64(..), config.databases),
        };
        let gate = Arc::new(Gate::default());
        let replication = replication::Replicator::new(&config, &mut rng, gate.clone());
        let buffers = replication.buffers().clone();
        let cx = Context::new(config, keyspace, gate, buffers, rng, permissions::port_callbacks(), now);
        let mut server = Server {
            memory: Default::default(),

            replication,
            supervisor: Default::default(),
            logged_orders: Default::default(),
            drill_faults: Default::default(),
            readiness: Default::default(),
            group_state: crate::server::shared_state::GroupState::new(&cx),

            persistence: crate::server::persistence::Persistence::new(now, &cx.buffers),
            commits: durability::Commits::new(seed),
            verification: Default::default(),
            shutdown: Default::default(),

            cluster: Default::default(),
            messages: Default::default(),
            migrations: Default::default(),

            blocking: Default::default(),
            scripting: Default::default(),
            functions: crate::server::function::Functions::new(cx.config.compatibility),
            restore: Default::default(),

            renames: Default::default(),
            transactions: Default::default(),
            propagation: Default::default(),
            effects: Default::default(),
            process: Default::default(),
            config_applier: None,
            next_cron: now.mono,
            refusal_logged_at: None,
            sends_shared_bulks: false,
            shared_bulk: None,
            cx,
        };
        server.cx.keyspace.set_clock((now.wall.as_millis() / 1000) as u32);
        server.memory.config_changed(&mut server.cx);
        server
    }

    /// Installs the data set that was loaded at startup.
    pub fn load(&mut self, now: Now, loaded: crate::data::rdb::Loaded) {
        let old = std::mem::replace(&mut self.cx.keyspace, loaded.keyspace);
        self.cx.keyspace.inherit(&old, (now.wall.as_millis() / 1000) as u32);
        self.take_functions(&loaded.functions);
        self.install_loaded_sessions();
        self.apply_loaded_records(false);
        let is_master = self.drops_expired_at_load();
        self.persistence.rdb_loaded(&self.cx, now, loaded.position, loaded.expired, is_master);
    }

    /// Options for building a keyspace outside the server: hash seed, limits and layout.
    pub fn hash_seed(&mut self) -> crate::data::rdb::LoadOptions {
        crate::data::rdb::LoadOptions {
            seed: self.cx.keyspace.seed().secret(),
            limits: self.cx.keyspace.limits(),
            ages: self.cx.keyspace.ages_now(),
            databases: self.cx.keyspace.layout(),
        }
    }

    /// Applies the `rename-command` directives in order. Call it once, before serving clients.
    pub(crate) fn rename_commands(&mut self) -> Result<(), String> {
        for (old, new) in &self.cx.config.stock.renames {
            self.renames.add(&self.cx.table, old, new).map_err(|why| format!("rename-command: {why}"))?;
        }
        Ok(())
    }

    /// Sets the ports and the process ID that INFO reports.
    pub fn introduce(&mut self, port: u16, tls_port: u16, process_id: u32) {
        self.cx.config.port = port;
        self.cx.config.tls_port = tls_port;
        self.process.process_id = process_id;
    }

    /// Sets the process details that INFO reports.
    pub(crate) fn settle_in(&mut self, place: admin::ProcessInfo) {
        self.process.place = place;
    }

    /// Restores the state file's record, if there is one. Call it before loading data or serving clients.
    pub fn restore(&mut self, now: Now, record: Option<Record>) {
        let Some(record) = record else { return };
        let (group, epoch) = (record.group.clone(), record.epoch);
        self.restore_supervision(now, record);
        self.group_state.note_earlier_supervision();
        self.cx.log(
            Level::Warning,
            format!(
                "supervised (group '{group}', epoch {epoch}): waiting for the sentinels to assign a role"
            ),
        );
    }

    /// For the simulator, whose checks must also see the data of a server that refuses reads.
    pub fn keyspace(&self) -> &Keyspace {
        &self.cx.keyspace
    }

    /// Ends a scan that a `vedette verify` marker in an archive has started. A replay has no ticks that would finish it.
    pub(crate) fn cancel_verification(&mut self) {
        self.verification.interrupt(&mut self.cx.keyspace, "an archive is being replayed");
    }

    /// Removes the keys and returns them with the function libraries, at the end of an archive's replay.
    pub(crate) fn take_data(&mut self) -> (Keyspace, Vec<Vec<u8>>) {
        let functions = self.functions.texts().map(<[u8]>::to_vec).collect();
        (std::mem::replace(&mut self.cx.keyspace, Keyspace::new(0)), functions)
    }

    pub fn key_count(&self) -> usize {
        self.cx.keyspace.total_len()
    }

    /// Whether expired keys are skipped when the data file is loaded. Only a master expires keys.
    pub(crate) fn drops_expired_at_load(&self) -> bool {
        self.replication.is_master() && self.cx.config.replicaof.is_none()
    }

    /// Assumes the configured role after loading, unless the sentinels assign roles. `position` is the
    /// replication ID and offset from the data file, if any.
    pub fn take_up_role(&mut self, now: Now, position: Option<Position>) {
        let following = self.cx.config.replicaof.clone().filter(|_| !self.is_supervised());
        let master = self.replication.is_master() && following.is_none();
        // Nothing shows that such files have a record for each write, and a write for each record.
        if position.is_none() || self.replication.holds_modified_data() {
            self.forget_sessions();
            self.messages.reset(&mut self.cx);
        }
        // With a library missing, the data does not match the replication offset.
        let is_complete = !self.functions.is_incomplete();
        if self.replication.restore_position(&mut self.cx, position, is_complete, master) && master {
            // Use a new replication ID: old replicas may have received different writes after the last
            // save.
            let fresh = ReplId::random(&mut self.cx.rng);
            self.persistence.begin_history(&self.cx, &mut self.replication, fresh);
        }
        if let Some(address) = following {
            self.replication.follow_configured_master();
            self.become_replica(now, address, false);
        } else if self.is_supervised() {
            self.replication.announce_presence(&mut self.cx);
        }
        self.end_of_turn(now);
    }
}
