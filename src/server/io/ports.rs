//! The data server's TCP listeners, which can be changed at run time.
//!
//! Established connections are not affected. If the new ports cannot be bound, the old ones stay in use. An
//! unchanged port is closed briefly only if its new addresses require that.

use super::engine::Engine;
use crate::base::config::server::ServerConfig;
use crate::io::net::listener::{self, BindError};
use crate::io::net::tls::Acceptor;
use crate::server::io::net::accept::{TlsHandshaker, accept, start_tls_thread};
use crate::server::io::net::io_threads::IoThreads;
use parking_lot::Mutex;
use slog::{Logger, error, info, warn};
use socket2::SockRef;
use std::net::{Shutdown, TcpListener};
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Tls,
}

impl Kind {
    pub(crate) const ALL: [Kind; 2] = [Kind::Plain, Kind::Tls];

    fn port(self, config: &ServerConfig) -> u16 {
        match self {
            Kind::Plain => config.port,
            Kind::Tls => config.tls_port,
        }
    }

    /// The name of the configuration directive.
    fn name(self) -> &'static str {
        match self {
            Kind::Plain => "port",
            Kind::Tls => "tls-port",
        }
    }

    /// Returns no listeners if the port is 0.
    pub(crate) fn bind(self, config: &ServerConfig, logger: &Logger) -> Result<Vec<TcpListener>, BindError> {
        match self.port(config) {
            0 => Ok(Vec::new()),
            port => bind(config, port, logger),
        }
    }
}

/// Listens on `port` at every configured address that exists on this host.
pub(crate) fn bind(config: &ServerConfig, port: u16, logger: &Logger) -> Result<Vec<TcpListener>, BindError> {
    let missing =
        |host: &str| warn!(logger, "bind: address {} is not available on this host; skipping it", host);
    listener::bind(&config.bind, port, config.tcp_backlog, missing)
}

pub(crate) struct Ports {
    engine: Weak<Engine>,
    threads: Arc<IoThreads>,
    runtime: Handle,
    /// The runtime for TLS handshakes, started with the first TLS port.
    tls_runtime: Mutex<Option<Handle>>,
    handshakes_max: usize,
    open: Mutex<Vec<ActiveListener>>,
}

/// Listeners that are bound but not yet accepting.
type Bound = Vec<(Kind, Vec<TcpListener>)>;

/// A listener with a running accept task.
struct ActiveListener {
    kind: Kind,
    /// A duplicate of the accept task's socket, used to shut it down.
    socket: Option<TcpListener>,
    task: AbortHandle,
}

impl Drop for ActiveListener {
    fn drop(&mut self) {
        // The aborted task closes its socket only when next polled, but the port must be free immediately.
        if let Some(socket) = &self.socket {
            let _ = SockRef::from(socket).shutdown(Shutdown::Both);
        }
        self.task.abort();
    }
}

impl Ports {
    /// The calling runtime will accept the plaintext connections.
    pub(crate) fn new(engine: &Arc<Engine>, threads: Arc<IoThreads>, clients_max: usize) -> Self {
        Ports {
            engine: Arc::downgrade(engine),
            threads,
            runtime: Handle::current(),
            tls_runtime: Mutex::default(),
            handshakes_max: listener::handshakes_max(clients_max),
            open: Mutex::default(),
        }
    }

    /// The runtime that accepts TLS or plaintext connections.
    fn runtime_of(&self, tls: bool) -> std::io::Result<Handle> {
        if !tls {
            return Ok(self.runtime.clone());
        }
        let mut known = self.tls_runtime.lock();
        let runtime = match known.take() {
            Some(runtime) => runtime,
            None => start_tls_thread()?,
        };
        *known = Some(runtime.clone());
        Ok(runtime)
    }

    pub(crate) fn serve(&self, kind: Kind, listeners: Vec<TcpListener>, tls: Option<&Arc<Acceptor>>) {
        let Some(engine) = self.engine.upgrade() else { return };
        let runtime = match self.runtime_of(tls.is_some()) {
            Ok(runtime) => runtime,
            Err(error) => {
                error!(engine.logger, "cannot start the thread of the TLS port: {error}");
                return;
            }
        };
        let handshaker =
            tls.map(|acceptor| Arc::new(TlsHandshaker::new(acceptor.clone(), self.handshakes_max)));
        for listener in listeners {
            if let Ok(address) = listener.local_addr() {
                info!(engine.logger, "ready to accept connections"; "address" => %address, "tls" => tls.is_some());
            }
            let socket = listener.try_clone().ok();
            let accepting = accept(listener, handshaker.clone(), self.threads.clone(), engine.clone());
            let task = runtime.spawn(accepting).abort_handle();
            self.open.lock().push(ActiveListener { kind, socket, task });
        }
    }

    /// Turns plaintext listeners into TLS listeners and vice versa. The sockets stay open, so no connection
    /// attempt is refused. Returns false, with nothing changed, if a socket is not available.
    fn swap_kinds(&self, tls: Option<&Arc<Acceptor>>) -> bool {
        let mut open = self.open.lock();
        if open.iter().any(|listener| listener.socket.is_none()) {
            return false;
        }
        let (mut to_tls, mut to_plain) = (Vec::new(), Vec::new());
        for mut listener in open.drain(..) {
            match listener.kind {
                Kind::Plain => to_tls.extend(listener.socket.take()),
                Kind::Tls => to_plain.extend(listener.socket.take()),
            }
        }
        drop(open);
        self.serve(Kind::Plain, to_plain, None);
        self.serve(Kind::Tls, to_tls, tls);
        true
    }

    /// Switches to the listeners of `new`. An error holds the failing directive and the reason.
    pub(crate) fn change(
        &self,
        old: &ServerConfig,
        new: &ServerConfig,
        tls: Option<&Arc<Acceptor>>,
    ) -> Result<(), (&'static str, String)> {
        let moved = |kind: &Kind| old.bind != new.bind || kind.port(old) != kind.port(new);
        let moved: Vec<Kind> = Kind::ALL.into_iter().filter(moved).collect();
        if moved.is_empty() {
            return Ok(());
        }
        let is_swap = old.bind == new.bind && (old.port, old.tls_port) == (new.tls_port, new.port);
        if is_swap && self.swap_kinds(tls) {
            return Ok(());
        }
        let Some(engine) = self.engine.upgrade() else { return Ok(()) };
        let bind = |config: &ServerConfig| -> Result<Bound, (Kind, BindError)> {
            let bound = |&kind: &Kind| match kind.bind(config, &engine.logger) {
                Ok(listeners) => Ok((kind, listeners)),
                Err(error) => Err((kind, error)),
            };
            moved.iter().map(bound).collect()
        };
        let close = || self.open.lock().retain(|open| !moved.contains(&open.kind));
        let serve = |all: Bound| {
            for (kind, listeners) in all {
                self.serve(kind, listeners, tls.filter(|_| kind == Kind::Tls));
            }
        };
        // Try with the old listeners still open. Overlapping addresses require closing them first.
        if let Ok(fresh) = bind(new) {
            close();
            serve(fresh);
            return Ok(());
        }
        close();
        let (kind, why) = match bind(new) {
            Ok(fresh) => {
                serve(fresh);
                return Ok(());
            }
            Err(failed) => failed,
        };
        match bind(old) {
            Ok(again) => serve(again),
            Err((_, error)) => {
                error!(engine.logger, "cannot listen on the previous ports again: {error}");
            }
        }
        // The texts begin as those of Redis, which tools match.
        Err(match old.bind == new.bind {
            true => (kind.name(), format!("Unable to listen on this port; {why}")),
            false => ("bind", format!("Failed to bind to specified addresses; {why}")),
        })
    }
}
