//! The state that all components use. The engine lends it to one component at a time.

use crate::base::config::server::ServerConfig;
use crate::base::model::RunId;
use crate::base::session::outbox::Hold;
use crate::base::session::{Hub, HubSettings, PortCallbacks, Session, SessionId};
use crate::base::stdx::Rng;
use crate::base::stdx::buffer::BufferCounter;
use crate::base::stdx::time::{Duration, Now};
use crate::data::store::Keyspace;
use crate::server::common::table::Table;
use crate::server::metrics::{Metrics, Recorder};
use crate::server::proxied::records::Completions;
use crate::server::{Action, Gate, Level};
use bytes::Bytes;
use std::sync::Arc;

pub(crate) struct Context {
    pub config: ServerConfig,
    pub hub: Hub,
    pub keyspace: Keyspace,
    pub gate: Arc<Gate>,
    pub buffers: BufferCounter,
    pub rng: Rng,
    /// Actions that the I/O layer has not yet collected.
    pub actions: Vec<Action>,
    pub table: Table,
    pub metrics: Metrics,
    /// Here because every deferred reply needs a number.
    pub completions: Completions,
    pub run_id: RunId,
    pub started: Now,
}

impl Context {
    pub(crate) fn new(
        config: ServerConfig,
        keyspace: Keyspace,
        gate: Arc<Gate>,
        buffers: BufferCounter,
        mut rng: Rng,
        port: PortCallbacks,
        started: Now,
    ) -> Self {
        let settings = HubSettings {
            mode: if config.cluster.enabled { "cluster" } else { "standalone" },
            version: config.compatibility.redis_version().to_owned(),
            protected_mode: config.protected_mode,
            clients_max: config.clients_max,
            output_bytes_max: config.output_bytes_max(),
            output_soft: config.output_soft(),
            databases: config.databases,
            port,
        };
        let password = config.requirepass.as_ref().map(|secret| secret.expose_bytes().into_owned());
        let mut hub = Hub::new(settings, password);
        hub.auth.set_extra_passwords(&config.requirepass_extra);
        hub.availability_zone.clone_from(&config.stock.availability_zone);
        hub.tracking.keys_max = config.tracking_keys_max;
        hub.auth.acl.log.entries_max = config.stock.acl_log_max;
        hub.auth.acl.channels_open = config.stock.channels_open;
        hub.auth.acl.has_latest_forms = config.compatibility.has_latest_forms();
        hub.auth.acl.cluster_user = config.cluster_user();
        let table = Table::new();
        let (metrics, run_id) = (Metrics::new(&table), RunId::random(&mut rng));
        let completions = Completions::default();
        Context {
            config,
            hub,
            keyspace,
            gate,
            buffers,
            rng,
            actions: Vec::new(),
            table,
            metrics,
            completions,
            run_id,
            started,
        }
    }

    pub(crate) fn log(&mut self, level: Level, message: impl Into<String>) {
        self.actions.push(Action::Log { level, message: message.into() });
    }

    /// Blocks a session until [`Self::unblock`]: it runs no further requests, and the current reply is
    /// deferred. The calling handler must not write a reply.
    pub(crate) fn block(&mut self, session: &mut Session) {
        session.blocked = true;
        session.memory.blocked_command = 0;
    }

    /// Like [`Self::block`], for a command that Redis runs synchronously. A client that has closed its sending side, as
    /// `nc` does, still gets the reply, and its later requests run. A proxy closes a link only to give it up.
    pub(crate) fn defer_reply(&mut self, session: &mut Session) {
        self.block(session);
        if !session.is_attached {
            session.outbox.defer_reply();
        }
    }

    /// Sends the deferred reply of a blocked session. `gated` is set if the reply acknowledges a write.
    pub(crate) fn unblock(&mut self, id: SessionId, reply: Bytes, gated: Option<Hold>) {
        self.recorder().record_deferred_reply(id, &reply);
        if let Some(session) = self.hub.session_mut(id) {
            session.blocked = false;
            let reply =
                if session.is_attached { self.completions.on_deferred_reply(id, reply) } else { reply };
            let gated = gated.map(|hold| if session.skips_commit { hold.without_batch() } else { hold });
            match std::mem::take(&mut session.drops_blocked_reply) {
                true => session.outbox.resume(Bytes::new(), None),
                false => session.outbox.resume(reply, gated),
            }
        }
    }

    #[inline]
    pub(crate) fn recorder(&mut self) -> Recorder<'_> {
        self.metrics.recorder(&self.config, &self.table, &self.hub)
    }

    pub(crate) fn note_if_slow(&mut self, now: Now, event: &'static str, took: Duration) {
        self.recorder().note_if_slow(now, event, took);
    }

    /// Microseconds since the Unix epoch.
    pub(crate) fn wall_micros(&self, now: Now) -> u64 {
        self.metrics.wall_micros(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Context {
        /// The default configuration and an empty keyspace, to test a component alone.
        pub(crate) fn for_test() -> Self {
            let config = ServerConfig::default();
            let keyspace = Keyspace::with_databases(1, config.databases);
            let port = crate::server::pipeline::permissions::port_callbacks();
            Context::new(
                config,
                keyspace,
                Arc::default(),
                BufferCounter::default(),
                Rng::with_seed(1),
                port,
                Now::at_millis(1_000_000),
            )
        }
    }
}
