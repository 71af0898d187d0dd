//! The administrative commands, and the configuration changes that reach several components.

use crate::commands::CommandError;
use crate::config::server::{ServerConfig, group_settings};
use crate::model::shared_state::SharedState;
use crate::resp::Writer;
use crate::resp::command::prelude::help;
use crate::server::Level;
use crate::server::admin::config::{self, ConfigApplier};
use crate::server::admin::{command, debug, info, memory, rewrite, time, unsupported};
use crate::server::{NewSecrets, Server, ServerRow};
use crate::session::Session;
use crate::session::client::unknown_subcommand;
use crate::stdx::time::Now;
use std::sync::Arc;

type Done = Result<(), CommandError>;

pub(crate) const ROWS: &[ServerRow] = &[
    info::INFO.run(super::info::info),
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
                out.ok();
            }
            b"resetstat" => {
                self.count_replica_bytes();
                self.cx.metrics.stats.reset();
                self.cx.metrics.drop_histograms();
                self.memory.reset_stats();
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
                out.ok();
            }
            b"help" => help::write(out, "config", config::SUBCOMMANDS),
            _ => return Err(unknown_subcommand("config", argv).into()),
        }
        Ok(())
    }

    /// Sets the `ConfigApplier`. Without one, a configuration change affects only the server core.
    pub fn set_surroundings(&mut self, applier: Arc<dyn ConfigApplier>) {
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
    /// before loading data.
    #[doc(hidden)]
    pub fn restore_shared_state(&mut self, state: SharedState) {
        self.group_state.restore(&mut self.cx, state);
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
            self.group_state.apply_users(&mut self.cx);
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
            Some(debug::Request::Reload) => self.reload(now)?,
        }
        out.ok();
        Ok(())
    }

    fn reload(&mut self, now: Now) -> Done {
        if self.persistence.snapshot().is_walking() || self.cx.keyspace.is_snapshot_running() {
            return Err("ERR a snapshot is being written, try again when it is done".into());
        }
        let mut fresh = debug::reloaded(&mut self.cx)?;
        self.cluster.fail_moves(&mut self.cx, "ran DEBUG RELOAD");
        fresh.inherit_slot_copy(&mut self.cx.keyspace);
        let old = std::mem::replace(&mut self.cx.keyspace, fresh);
        self.cx.keyspace.inherit(&old, (now.wall.as_millis() / 1000) as u32);
        Ok(())
    }
}
