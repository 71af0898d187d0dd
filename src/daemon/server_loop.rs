//! `vedette server`: one engine behind a lock, the listeners and threads that bring it requests, and
//! the one loop that carries out its actions. Decides nothing.

mod actions;
mod start;

use super::claims::Claims;
use super::clock;
use super::engine::Engine;
use super::loading::{self, Loader, Loading};
use super::machine::{self, cpu_seconds, resident_bytes};
use super::memory_meter;
use super::panics;
use super::pid_file::PidFile;
use super::ports::{self, Kind, Ports};
use super::server_material::Material;
use super::shutdown::Signals;
use super::surroundings::Outside;
use super::systemd::Notifier;
use crate::config::server::ServerConfig;
use crate::net::courtesy::Courtesy;
use crate::net::io_threads::IoThreads;
use crate::net::listener;
use crate::net::unix;
use crate::server::Input;
use crate::server::gate::Proof;
use crate::stdx::time::{Duration, Instant};
use actions::{Hands, carry_out};
use parking_lot::MutexGuard;
use slog::{Logger, error, info, warn};
use start::{equip, open_state, start_hands};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How long clients have to take what waits for them when the process ends.
const FAREWELL: Duration = Duration::from_millis(50);
/// Loading that takes no longer is over before the first client is heard.
const HEARD_AFTER: std::time::Duration = std::time::Duration::from_millis(200);
const MEMORY_PERIOD: Duration = Duration::from_millis(100);

/// Why the server could not start or go on; the text names place and remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServerError(pub String);

/// Runs until SIGTERM, SIGINT or SHUTDOWN.
pub fn run(mut config: ServerConfig, logger: Logger) -> Result<(), ServerError> {
    panics::end_the_process(&logger);
    check_directory(&config)?;
    // As it is shown and written into files: true wherever the next process is started.
    let absolute = std::fs::canonicalize(&config.dir).ok().filter(|path| path.to_str().is_some());
    config.dir = absolute.unwrap_or(config.dir);
    // Before anything is read, for reading mends what seems to be left over.
    let claims = Arc::new(Claims::new(&logger));
    claims.take(&config).map_err(|(_, why)| ServerError(why))?;
    machine::raise_descriptor_limit(&mut config, &logger);
    if config.stock.huge_pages_disabled {
        machine::forgo_huge_pages(&logger);
    }
    let pid_file =
        config.stock.pidfile.as_ref().map(|path| PidFile::write(config.dir.join(path))).transpose();
    let _pid_file = pid_file.unwrap_or_else(|why| {
        warn!(logger, "{why}");
        None
    });
    if let Err(why) = machine::set_oom_score(&config.stock.oom, config.replicaof.is_some()) {
        warn!(logger, "oom-score-adj: {why}");
    }
    let material = Arc::new(Material::read(&mut config, &logger).map_err(ServerError)?);
    let refused = |error: listener::BindError| ServerError(error.to_string());
    let tls_listeners = Kind::Tls.bind(&config, &logger).map_err(refused)?;
    let unix = config
        .unix
        .path
        .as_ref()
        .map(|path| unix::bind(&config.dir.join(path), config.unix.mode, config.tcp_backlog));
    let unix = unix.transpose().map_err(ServerError)?;
    // With another way in port 0 is none, else any free one.
    let is_reached = config.tls_port != 0 || unix.is_some();
    let listeners = match config.port {
        0 if is_reached => Vec::new(),
        port => ports::bind(&config, port, &logger).map_err(refused)?,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_stop(memory_meter::flush)
        .build()
        .map_err(|error| ServerError(format!("cannot start the runtime: {error}")))?;
    let port_of = |listeners: &[std::net::TcpListener]| {
        listeners.first().and_then(|listener| listener.local_addr().ok()).map_or(0, |at| at.port())
    };
    let (mut state, kept) = open_state(&config)?;
    state.load_released_role(&mut config.replicaof).map_err(ServerError)?;
    let (server, progress) =
        equip(&config, kept, state.group_id().cloned(), [port_of(&listeners), port_of(&tls_listeners)])?;
    let queue = server.log_queue();
    let engine = Arc::new(Engine::new(server, logger.clone()));
    engine.set_limits(&config);
    let threads = IoThreads::start(config.io_threads, "io", &engine)
        .map_err(|error| ServerError(format!("cannot start I/O threads: {error}")))?;
    if config.io_uring
        && let Err(error) = threads.use_rings()
    {
        slog::info!(
            engine.logger,
            "io_uring is not to be had ({error}): each socket takes its own system calls"
        );
    }
    let hands = start_hands(&config, state, &engine, &threads, &material)?;
    let clients_max = config.clients_max;
    // Found again wherever the process goes.
    let config_file = config.file.as_ref().and_then(|path| std::path::absolute(path).ok());
    let snapshot = config.dir.join(&config.dbfilename);
    let loader = Loader { engine: engine.clone(), config, snapshot, queue, progress };
    let ended = runtime.block_on(async {
        let mut loading = Loading::begin(loader)?;
        let mut signals =
            Signals::listen().map_err(|error| ServerError(format!("cannot listen to signals: {error}")))?;
        // A small data set is there before the first client is heard.
        tokio::select! {
            result = loading.ended() => result?,
            () = tokio::time::sleep(HEARD_AFTER) => {
                info!(logger, "loading takes a while: clients are heard, and told so");
            }
            _ = signals.next(false) => return Ok(()),
        }
        let threads = Arc::new(threads);
        let ports = Ports::new(&engine, threads.clone(), clients_max);
        ports.serve(Kind::Plain, listeners, None);
        ports.serve(Kind::Tls, tls_listeners, material.acceptor().as_ref());
        engine.server.lock().set_surroundings(Arc::new(Outside {
            engine: Arc::downgrade(&engine),
            claims: Arc::downgrade(&claims),
            ports,
            material: material.clone(),
            file: config_file,
        }));
        // Until the end of the loop: then the file is removed.
        let mut _socket_file = None;
        if let Some(unix::Bound { listener, file }) = unix {
            let path = file.path.display().to_string();
            info!(logger, "ready to accept connections"; "unixsocket" => &path);
            tokio::spawn(unix::accept(listener, path.into(), threads.clone(), engine.clone()));
            _socket_file = Some(file);
        }
        material
            .watch(&engine, hands.aclfile.clone())
            .map_err(|error| ServerError(format!("cannot listen to signals: {error}")))?;
        turn(&engine, &hands, signals, loading).await
    });
    // A look at a file, or a name, that hangs does not keep the process.
    runtime.shutdown_background();
    ended
}

/// The loop: what is due is handled, what was asked for is carried out, then it sleeps.
async fn turn(
    engine: &Arc<Engine>,
    hands: &Hands,
    mut signals: Signals,
    mut loading: Loading,
) -> Result<(), ServerError> {
    let mut notifier = if hands.is_supervised { Notifier::from_environment() } else { Notifier::silent() };
    if let Err(error) = notifier.cover_long_commands(|| cpu_seconds()[0].iter().sum()) {
        warn!(
            engine.logger,
            "cannot start the watchdog thread ({error}): a long command may trigger WatchdogSec"
        );
    }
    let mut extended = Instant::ZERO;
    if loading.is_over() {
        notifier.ready("serving");
    }
    let mut input = Input::Tick;
    let mut memory_at = Instant::ZERO;
    let mut oom = engine.server.lock().oom_standing();
    let mut is_ending = false;
    let mut walk: Option<Courtesy> = None;
    loop {
        let now = clock::now();
        notifier.beat(now.mono);
        // Where there is much to load or to save.
        if (is_ending || !loading.is_over()) && now.mono.since(extended) >= loading::EXTENSION / 2 {
            extended = now.mono;
            notifier.takes_longer(loading::EXTENSION);
        }
        let mut actions = Vec::new();
        let waiting = std::mem::take(&mut *engine.inbox.lock());
        let resident_bytes = if now.mono >= memory_at { resident_bytes() } else { 0 };
        let (wakeup, oom_now) = {
            let mut server = engine.server.lock();
            server.handle(now, input, &mut actions);
            for input in waiting {
                server.handle(now, input, &mut actions);
            }
            if now.mono >= memory_at {
                memory_at = now.mono + MEMORY_PERIOD;
                server.handle(now, Input::Memory { resident_bytes }, &mut actions);
                let [seconds, first_thread] = cpu_seconds();
                server.handle(now, Input::Cpu { seconds, first_thread }, &mut actions);
            }
            let (wakeup, oom) = (server.next_wakeup(now), server.oom_standing());
            is_ending = server.is_ending();
            engine.is_walking.store(server.is_walking(), Relaxed);
            walk = (server.is_walking() && !is_ending).then(|| walk.unwrap_or_else(Courtesy::begin));
            // Slices of a walk follow each other closely: whoever waits for the engine comes in between.
            MutexGuard::unlock_fair(server);
            (wakeup, oom)
        };
        if std::mem::replace(&mut oom, oom_now) != oom_now
            && let Err(why) = machine::set_oom_score(&oom.0, oom.1)
        {
            warn!(engine.logger, "oom-score-adj: {why}");
        }
        engine.write_waiting();
        if let Some(code) = carry_out(engine, hands, actions) {
            finish_log(engine);
            tokio::time::sleep(FAREWELL).await;
            return if code == 0 { Ok(()) } else { Err(ServerError(format!("ended with code {code}"))) };
        }
        if let Some(courtesy) = &mut walk {
            courtesy.step_aside();
        }
        let wakeup = wakeup.map_or(memory_at, |wakeup| wakeup.min(memory_at));
        let nap = wakeup.since(clock::mono());
        input = tokio::select! {
            () = engine.stirred.notified() => Input::Tick,
            result = loading.ended(), if !loading.is_over() => {
                result?;
                notifier.ready("serving");
                Input::Tick
            }
            signal = signals.next(is_ending) => {
                notifier.stopping();
                extended = Instant::ZERO;
                Input::Terminate { by_interrupt: signal == "SIGINT" }
            }
            () = pause(nap) => Input::Tick,
        };
    }
}

/// In any case other tasks have their turn.
async fn pause(nap: Duration) {
    match nap {
        Duration::ZERO => tokio::task::yield_now().await,
        nap => tokio::time::sleep(nap).await,
    }
}

/// What was acknowledged is on the disk before the process ends; what comes now is not acknowledged.
fn finish_log(engine: &Engine) {
    if !engine.server.lock().is_log_on() {
        return;
    }
    engine.gate.require(Proof::Synced);
    if engine.log.get().is_some_and(|log| !log.finish()) {
        error!(
            engine.logger,
            "the disk took the rest of the append-only file too slowly; its end may be missing"
        );
    }
}

fn check_directory(config: &ServerConfig) -> Result<(), ServerError> {
    let dir = &config.dir;
    std::fs::read_dir(dir).map(|_| ()).map_err(|error| {
        ServerError(format!(
            "dir '{}' cannot be read ({error}); create it, give this user access, or point --dir elsewhere",
            dir.display()
        ))
    })
}
