//! The administrative commands, including INFO, and the configuration changes that reach several components.

use crate::base::config::server::{ServerConfig, group_settings};
use crate::base::model::info::InfoWriter;
use crate::base::model::persistence::SaveState;
use crate::base::model::rotation;
use crate::base::model::shared_state::SharedState;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::help;
use crate::base::session::client::unknown_subcommand;
use crate::base::session::{Class, Session};
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::admin::config::{self, ConfigApplier};
use crate::server::admin::memory::Overhead;
use crate::server::admin::{command, debug, info, memory, rewrite, time, unsupported};
use crate::server::metrics::latency;
use crate::server::{NewSecrets, Server, ServerRow};
use std::sync::Arc;

type Done = Result<(), CommandError>;

pub(crate) const ROWS: &[ServerRow] = &[
    info::INFO.run(info),
    config::CONFIG.run(Server::config_command),
    command::COMMAND.run(|s, _, _, argv, out| command::command(&s.cx.table, &s.renames, argv, out)),
    time::TIME.run(|s, _, now, _, out| time::time(s.cx.wall_micros(now), out)),
    debug::DEBUG.run(Server::debug_command),
    memory::MEMORY.run(|s, session, now, argv, out| {
        s.memory.sample_peak(&s.cx);
        let overhead = s.overhead();
        memory::memory(&mut s.cx, &mut s.memory, &overhead, session, now, argv, out)
    }),
];

pub(crate) const UNSUPPORTED_ROWS: &[ServerRow] = &[
    unsupported::MODULE.run(|_, _, _, argv, out| unsupported::module(argv, out)),
    unsupported::LOLWUT
        .run(|s, _, _, _, out| unsupported::lolwut(s.cx.config.compatibility.redis_version(), out)),
];

impl Server {
    fn config_command(&mut self, _: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        match argv[1].to_ascii_lowercase().as_slice() {
            b"get" => {
                config::get(&rewrite::effective_config(&self.cx, self.replication.role()), &argv[2..], out)
            }
            b"set" if argv.len() % 2 == 1 => return Err(CommandError::Syntax),
            b"set" => {
                let next = self.prepare_config(&argv[2..])?;
                self.apply_config(now, next);
                self.group_state.on_config_set(&argv[2..]);
                out.ok();
            }
            b"resetstat" => {
                self.count_replica_bytes();
                self.cx.metrics.stats.reset();
                self.cx.metrics.drop_histograms();
                self.memory.reset_stats();
                self.cx.completions.reset_stats();
                self.cx.keyspace.garbage_counters().reset_freed();
                out.ok();
            }
            b"rewrite" => {
                let applier = self.config_applier.as_deref().filter(|_| self.cx.config.file.is_some());
                let applier = applier.ok_or("ERR The server is running without a config file")?;
                let is_supervised = self.replication.is_supervised();
                let running = rewrite::effective_config(&self.cx, self.replication.role()).into_owned();
                let config = self.group_state.config_to_rewrite(running, is_supervised);
                rewrite::rewrite_config(&mut self.cx, &config, applier)?;
                self.group_state.on_config_rewritten(&mut self.cx, config, is_supervised);
                let read = |path: &std::path::Path| applier.read_password_file(path);
                self.group_state.check_rewritten(&self.cx, &read).map_err(CommandError::Text)?;
                out.ok();
            }
            b"help" => help::write(out, "config", config::SUBCOMMANDS),
            _ => return Err(unknown_subcommand("config", argv).into()),
        }
        Ok(())
    }

    /// Sets the `ConfigApplier`. Without one, a configuration change affects only the server core.
    pub(crate) fn set_surroundings(&mut self, applier: Arc<dyn ConfigApplier>) {
        self.config_applier = Some(applier);
    }

    pub(crate) fn apply_secrets(&mut self, now: Now, secrets: NewSecrets) {
        let mut next = self.cx.config.clone();
        if secrets.requirepass.is_some() {
            next.requirepass = secrets.requirepass;
        }
        if secrets.masterauth.is_some() {
            next.masterauth = secrets.masterauth;
        }
        if let Some(passwords) = secrets.requirepass_extra {
            self.cx.hub.auth.set_extra_passwords(&passwords);
            next.requirepass_extra = passwords;
        }
        self.apply_config(now, next);
    }

    /// Applies the users and settings that the last run stored. Call it after defining the server's own users, and
    /// before loading data. `is_own` is false for a new server, whose file can only be a copy of another one's.
    pub fn restore_shared_file(&mut self, file: &[u8], is_own: bool) -> Result<(), String> {
        self.group_state.restore(&mut self.cx, file, is_own)?;
        let mut next = self.cx.config.clone();
        for (name, value) in self.group_state.due_settings(self.cx.started.mono) {
            let result = group_settings::apply(&mut next, &name, &value);
            self.group_state.setting_applied(
                &mut self.cx,
                &name,
                result.map(drop).map_err(|why| why.to_string()),
            );
        }
        config::install(&mut self.cx, next);
        self.replication.config_changed(&self.cx.config);
        self.memory.config_changed(&mut self.cx);
        Ok(())
    }

    pub(crate) fn shared_state(&self) -> &SharedState {
        self.group_state.state()
    }

    /// Lowers `maxclients` to what the file descriptor limit allows.
    pub(crate) fn limit_clients(&mut self, clients_max: usize) {
        (self.cx.config.clients_max, self.cx.hub.settings.clients_max) = (clients_max, clients_max);
    }

    /// Applies and stores what is due. Eviction is left to the cron, because a reply to a sentinel must not wait
    /// for the commit of deletions.
    pub(super) fn apply_group_settings(&mut self, now: Now) {
        if !self.persistence.is_loading() && !self.scripting.is_busy() {
            for (name, value) in self.group_state.due_settings(now.mono) {
                let next = group_settings::find(&name).map_err(|why| why.to_string()).and_then(|_| {
                    self.prepare_config(&[name.as_bytes(), value.as_bytes()]).map_err(|why| why.to_string())
                });
                let result = next.map(|next| self.install_config(now, next));
                self.group_state.setting_applied(&mut self.cx, &name, result);
            }
        }
        self.group_state.store_if_due(&mut self.cx, self.persistence.aof().is_on());
    }

    fn prepare_config(&mut self, pairs: &[&[u8]]) -> Result<ServerConfig, CommandError> {
        let (is_replica, needs_aof) =
            (self.replication.is_replica(), self.commits.syncs_every_write(&self.replication));
        config::prepare(&mut self.cx, self.config_applier.as_deref(), is_replica, needs_aof, pairs)
    }

    /// Only a trial shows whether the process gets what a setting needs, such as file descriptors.
    pub(super) fn check_config(&mut self, pairs: &[&[u8]]) -> Result<(), CommandError> {
        let tried = self.prepare_config(pairs)?;
        let back =
            config::Change { old: &tried, new: &self.cx.config, is_replica: self.replication.is_replica() };
        if let Some(Err((name, reason))) = self.config_applier.as_deref().map(|applier| applier.adjust(&back))
        {
            self.cx.log(Level::Warning, format!("cannot restore {name} after a trial: {reason}"));
        }
        Ok(())
    }

    fn apply_config(&mut self, now: Now, next: ServerConfig) {
        self.install_config(now, next);
        self.evict(now);
    }

    /// Installs a configuration and updates the components that keep copies of its values.
    fn install_config(&mut self, now: Now, next: ServerConfig) {
        let old = config::install(&mut self.cx, next);
        let config = &self.cx.config;
        self.replication.config_changed(config);
        // Only while the port serves both transports: with separate ports, as in Redis, the master's address
        // has to change too.
        if config.tls.allow_plaintext && config.tls_replication != old.tls_replication {
            self.replication.reconnect_to_master(&mut self.cx, now, "tls-replication has changed");
            self.cluster.reconnect_bus();
        }
        self.cx.metrics.trim_command_logs(&self.cx.config);
        self.log_switched(now);
        self.memory.config_changed(&mut self.cx);
        if self.cx.config.stock.share_users != old.stock.share_users {
            self.group_state.on_sharing_changed(&mut self.cx, old.stock.share_users);
        }
        if self.cx.config.requirepass != old.requirepass {
            self.group_state.on_requirepass_changed(&self.cx);
        }
    }

    fn debug_command(
        &mut self,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        match debug::debug(&mut self.cx, session, now, self.propagation.in_exec, argv, out)? {
            None => return Ok(()),
            Some(debug::Request::HoldMove(point)) => self.cluster.set_hold_point(point)?,
            Some(debug::Request::ActiveExpiry(is_on)) => self.memory.set_active_expiry(is_on),
            Some(debug::Request::Reload) => self.reload()?,
        }
        out.ok();
        Ok(())
    }

    fn reload(&mut self) -> Done {
        let fresh = debug::reloaded(&mut self.cx)?;
        self.cluster.fail_moves(&mut self.cx, "ran DEBUG RELOAD");
        self.cx.keyspace.replace_data(fresh);
        // Redis reloads through its snapshot file, so callers expect the data there.
        self.persistence.invalidate_snapshot();
        Ok(())
    }
}

type Section = fn(&Server, Now, &mut InfoWriter);

/// Sections in output order. Those after the first `DEFAULTS` appear only on request.
const SECTIONS: &[(&str, Section)] = &[
    ("server", |s, now, out| info::server(&s.cx, &s.process, s.shutdown.left_ms(now.mono), now, out)),
    ("clients", clients),
    ("memory", |s, now, out| memory::info(&s.cx, &s.memory, &s.overhead(), now, out)),
    ("persistence", |server, now, out| server.persistence.info(&server.cx, now, out)),
    ("stats", |s, now, out| {
        info::stats(&s.cx, &s.memory, s.migrations.idle_connection_count(), now, out);
        s.cx.completions.info(out);
        out.field("proxy_message_bytes", s.messages.memory_bytes());
    }),
    ("replication", replication),
    ("cpu", |s, _, out| info::cpu(&s.process, out)),
    ("modules", |_, _, out| _ = out.section("Modules")),
    ("errorstats", |s, _, out| info::errorstats(&s.cx, out)),
    ("cluster", |s, _, out| s.cluster.write_info(&s.cx, out)),
    ("keyspace", |s, now, out| info::keyspace(&s.cx, now, out)),
    ("commandstats", |s, _, out| info::commandstats(&s.cx, out)),
    ("latencystats", |s, _, out| {
        latency::info(&s.cx.metrics, &s.cx.config.latency.percentiles, &s.cx.table, out)
    }),
];
const DEFAULTS: usize = 11;

/// Collects the requested sections from the components. The sentinels parse the result.
fn info(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    let wanted: Vec<String> =
        argv[1..].iter().map(|arg| String::from_utf8_lossy(arg).to_lowercase()).collect();
    let asked = |name: &str| wanted.iter().any(|arg| arg == name);
    let all = asked("all") || asked("everything");
    let defaults = wanted.is_empty() || asked("default");
    server.count_replica_bytes();
    server.memory.sample_peak(&server.cx);
    let mut text = InfoWriter::default();
    for (index, (name, section)) in SECTIONS.iter().enumerate() {
        // The Vedette section is written together with Replication.
        let named = asked(name) || (*name == "replication" && asked("vedette"));
        if all || named || (defaults && index < DEFAULTS) {
            section(server, now, &mut text);
            if *name == "replication" {
                text.field("vedette_shared", server.group_state.report(&server.cx, session));
            }
        }
    }
    if asked(rotation::SECTION) {
        info::rotation_info(&server.cx, session, now).write(&mut text);
    }
    out.verbatim("txt", text.finish());
    Ok(())
}

impl Server {
    /// Adds the per-replica counters of sent bytes to the stats. Call it before reading or resetting the
    /// stats.
    pub(crate) fn count_replica_bytes(&mut self) {
        self.cx.metrics.stats.replication_output_bytes += self.replication.take_sent_bytes();
    }

    pub(super) fn overhead(&self) -> Overhead {
        Overhead {
            backlog: self.replication.stream().backlog_used() as u64,
            aof_buffer: self.persistence.aof().waiting_bytes(),
            cluster_links: self.cluster.bus().stats().buffered_bytes as u64,
            not_counted: self.not_counted_bytes(),
            scripts: self.scripting.sizes(),
            functions: self.functions.sizes(),
            function_count: self.functions.function_count(),
            library_count: self.functions.library_count(),
        }
    }
}

fn clients(server: &Server, _: Now, out: &mut InfoWriter) {
    let count = |class| server.cx.hub.count_of(class);
    // Clients blocked on keys, in WAIT, or in WAITAOF.
    let blocked =
        server.blocking.len() + server.replication.waits().len() + server.persistence.aof().waits.count();
    let held =
        server.cx.hub.paused() + server.replication.write_hold().count() + server.cluster.holds().count();
    out.section("Clients")
        .field("connected_clients", server.cx.hub.len() - count(Class::Replica))
        .field("cluster_connections", server.cluster.bus().stats().connections)
        .field("maxclients", server.cx.config.clients_max)
        .field("blocked_clients", blocked + held + server.shutdown.waiting_clients())
        .field("pubsub_clients", count(Class::PubSub))
        .field("tracking_clients", server.cx.hub.tracking.clients());
    server.blocking.info(out);
}

fn replication(server: &Server, now: Now, out: &mut InfoWriter) {
    let (fleet, is_pending) = (server.supervisor.fleet(now.mono), server.has_pending_replies(now.mono));
    server.replication.info(&server.cx.config, now, fleet, is_pending, write_refusal(server, now), out);
    server.commits.info(&server.cx.config, &server.replication, out);
    let fsynced = server.persistence.aof().reported_fsynced_offset(server.cx.gate.durable());
    if let Some(offset) = fsynced.filter(|_| server.commits.syncs_every_write(&server.replication)) {
        out.field("vedette_fsynced_offset", offset);
    }
    out.field(SaveState::INFO_FIELD, server.persistence.save_state(&server.cx.config).name());
    server.persistence.loaded_files_info(&server.replication, out);
    if server.cx.config.aof.enabled && !server.persistence.is_loading() {
        out.field("vedette_replayed_keys", server.persistence.replayed_keys());
    }
    if server.cx.config.cluster.enabled {
        out.field("vedette_cluster", server.cluster_report().encode());
    }
    if let Some(report) = server.restore.report() {
        out.field("vedette_restore", report);
    }
    if let Some(attempt) = server.cluster.moves().confirmed_import() {
        out.field("vedette_confirmed_import", attempt);
    }
}

/// Why a master accepts no writes, unless PING, the lease or the commit state already shows it.
fn write_refusal(server: &Server, now: Now) -> Option<&'static str> {
    if server.replication.is_replica() {
        None
    } else if server.cx.hub.is_paused(now.mono, true) && !server.cx.hub.is_paused_for_switchover() {
        Some("paused")
    } else if server.memory.refuse_for_memory().is_some() {
        Some("memory")
    } else if server.cx.hub.len() >= server.cx.hub.settings.clients_max {
        Some("max-clients")
    } else {
        server.replication.lacks_min_replicas(now).then_some("min-replicas")
    }
}
