//! `vedette server`: the engine behind its lock, the listeners and I/O threads that feed it requests, and the
//! loop that executes its actions. Contains no decision logic.

mod actions;
pub(crate) mod aof_start;
pub(crate) mod aof_writer;
mod cluster_links;
pub(crate) mod config_applier;
pub mod disk;
mod edited_file;
pub(crate) mod engine;
pub(crate) mod file_locks;
mod file_writer;
mod installation;
pub(crate) mod lazy_free;
pub(crate) mod loading;
pub(crate) mod migration;
pub mod net;
pub(crate) mod passwords;
pub(crate) mod ports;
mod readiness;
pub(crate) mod replica_follower;
mod restore_worker;
pub(crate) mod snapshot_writer;
mod spill_file;
mod start;
pub(crate) mod state_writer;
pub(crate) mod tls;
mod usage_sampler;
mod user_lines;

use crate::base::config::server::ServerConfig;
use crate::base::stdx::time::{Duration, Instant};
use crate::io::net::cooperative_yield::Yielder;
use crate::io::net::listener;
use crate::io::process::clock;
use crate::io::process::closer;
use crate::io::process::machine::{self, cpu_seconds};
use crate::io::process::memory_meter;
use crate::io::process::panics;
use crate::io::process::pid_file::PidFile;
use crate::io::process::shutdown::Signals;
use crate::io::process::systemd::Notifier;
use crate::io::process::timer::Alarm;
use crate::server::Input;
use crate::server::common::gate::Durability;
use crate::server::io::net::io_threads::IoThreads;
use crate::server::io::net::unix;
use actions::{Workers, execute};
use config_applier::ProcessConfigApplier;
use engine::Engine;
use file_locks::Claims;
use loading::{Loader, Loading};
use parking_lot::MutexGuard;
use ports::{Kind, Ports};
use slog::{Logger, error, info, warn};
use start::{apply_shared_settings, build_server, open_state, restore_map, start_workers};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tls::Credentials;
use usage_sampler::UsageSampler;

/// Time allowed at exit for clients to receive pending replies.
const EXIT_FLUSH_TIME: Duration = Duration::from_millis(50);
/// If loading takes longer than this, connections are accepted while it continues.
const ACCEPT_WHILE_LOADING_AFTER: std::time::Duration = std::time::Duration::from_millis(200);
/// The loop runs at least this often, whatever `hz` is.
const SLEEP_MAX: Duration = Duration::from_millis(100);
/// Longer sleeps use an [`Alarm`], which wakes the process only once.
const SHORT_SLEEP_MAX: Duration = Duration::from_millis(10);

/// A fatal server error. The message says where it occurred and how to fix it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ServerError(pub String);

pub(crate) use start::check;
pub(crate) use user_lines::default_line_lacks_password;

/// Runs until SIGTERM, SIGINT or SHUTDOWN.
pub(crate) fn run(mut config: ServerConfig, logger: Logger) -> Result<(), ServerError> {
    panics::abort_on_panic(&logger);
    check_directory(&config)?;
    // The path is displayed and written to files, so it must not depend on the working directory.
    let absolute = std::fs::canonicalize(&config.dir).ok().filter(|path| path.to_str().is_some());
    config.dir = absolute.unwrap_or(config.dir);
    // Lock before loading, because loading cleans up files that look like leftovers.
    let claims = Arc::new(Claims::new(&logger));
    claims.take(&config).map_err(|(_, why)| ServerError(why))?;
    let _pid_file = prepare_process(&mut config, &logger);
    let credentials = Arc::new(Credentials::read(&mut config, &logger).map_err(ServerError)?);
    let refused = |error: listener::BindError| ServerError(error.to_string());
    let tls_listeners = Kind::Tls.bind(&config, &logger).map_err(refused)?;
    let unix = bind_unix_socket(&config)?;
    // Port 0 disables plain TCP if there is another listener; otherwise it selects a free port.
    let has_other_listener = config.tls_port != 0 || unix.is_some();
    let listeners = match config.port {
        0 if has_other_listener => Vec::new(),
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
    let (mut state, mut saved_record) = open_state(&config)?;
    installation::verify(&config, &mut state, saved_record.as_mut(), &logger)?;
    state.load_released_role(&mut config.replicaof).map_err(ServerError)?;
    let (mut server, progress) =
        build_server(&config, saved_record, &state, [port_of(&listeners), port_of(&tls_listeners)])?;
    if state
        .shared_state_file()
        .read(|file| server.restore_shared_file(file, state.has_state()))
        .map_err(ServerError)?
    {
        apply_shared_settings(&mut server, &mut config, &logger);
        // The group may have turned the AOF on.
        claims.take(&config).map_err(|(_, why)| ServerError(why))?;
    }
    start::warn_of_ended_exemptions(&server, &state.login_file(), &logger);
    if config.cluster.enabled {
        restore_map(&mut server, &state.map_file(), &logger)?;
    } else {
        start::forget_former_cluster(&state.map_file(), &logger);
    }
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
            "io_uring is unavailable ({error}): using separate system calls for each socket"
        );
    }
    let position_file = state.position_file();
    let workers = start_workers(&config, state, &engine, &threads, &credentials)?;
    let clients_max = config.clients_max;
    // Absolute, so that it stays valid if the working directory changes.
    let config_file = config.file.as_ref().and_then(|path| std::path::absolute(path).ok());
    let snapshot = config.dir.join(&config.dbfilename);
    let loader = Loader { engine: engine.clone(), config, snapshot, position_file, queue, progress };
    let ended = runtime.block_on(async {
        let mut loading = Loading::begin(loader)?;
        let mut signals = Signals::listen()
            .map_err(|error| ServerError(format!("cannot install signal handlers: {error}")))?;
        // Let a small data set finish loading before the first client is accepted.
        tokio::select! {
            result = loading.ended() => result?,
            () = tokio::time::sleep(ACCEPT_WHILE_LOADING_AFTER) => {
                info!(logger, "still loading the data set; accepting connections and replying LOADING");
            }
            _ = signals.next(false) => return Ok(()),
        }
        let threads = Arc::new(threads);
        let ports = Ports::new(&engine, threads.clone(), clients_max);
        ports.serve(Kind::Plain, listeners, None);
        ports.serve(Kind::Tls, tls_listeners, credentials.acceptor().as_ref());
        engine.server.lock().set_surroundings(Arc::new(ProcessConfigApplier {
            engine: Arc::downgrade(&engine),
            claims: Arc::downgrade(&claims),
            ports,
            credentials: credentials.clone(),
            file: config_file,
        }));
        // Dropped when the loop ends, which removes the socket file.
        let mut _socket_file = None;
        if let Some(unix::Bound { listener, file }) = unix {
            let path = file.path.display().to_string();
            info!(logger, "ready to accept connections"; "unixsocket" => &path);
            tokio::spawn(unix::accept(listener, path.into(), threads.clone(), engine.clone()));
            _socket_file = Some(file);
        }
        credentials
            .watch(&engine, workers.aclfile.clone())
            .map_err(|error| ServerError(format!("cannot install signal handlers: {error}")))?;
        run_loop(&engine, &workers, signals, loading).await
    });
    // A hung file access or DNS lookup must not delay the exit.
    runtime.shutdown_background();
    ended
}

/// Applies the settings of the process itself, and writes its PID file.
fn prepare_process(config: &mut ServerConfig, logger: &Logger) -> Option<PidFile> {
    machine::raise_descriptor_limit(config, logger);
    memory_meter::configure_allocator();
    if config.stock.huge_pages_disabled {
        machine::disable_huge_pages(logger);
    }
    closer::run_while_large(logger);
    let pid_file =
        config.stock.pidfile.as_ref().map(|path| PidFile::write(config.dir.join(path))).transpose();
    let pid_file = pid_file.unwrap_or_else(|why| {
        warn!(logger, "{why}");
        None
    });
    if let Err(why) = machine::set_oom_score(&config.stock.oom, config.replicaof.is_some()) {
        warn!(logger, "oom-score-adj: {why}");
    }
    pid_file
}

fn bind_unix_socket(config: &ServerConfig) -> Result<Option<unix::Bound>, ServerError> {
    let Some(path) = &config.unix.path else { return Ok(None) };
    let (mode, group) = (config.unix.mode, config.unix.group.as_deref());
    unix::bind(&config.dir.join(path), mode, group, config.tcp_backlog).map(Some).map_err(ServerError)
}

/// The server loop: handles due inputs, executes the resulting actions, then sleeps.
async fn run_loop(
    engine: &Arc<Engine>,
    workers: &Workers,
    mut signals: Signals,
    mut loading: Loading,
) -> Result<(), ServerError> {
    let mut notifier = if workers.is_supervised { Notifier::from_environment() } else { Notifier::silent() };
    if let Err(error) = notifier.cover_long_commands(|| cpu_seconds()[0].iter().sum()) {
        warn!(
            engine.logger,
            "cannot start the watchdog thread ({error}): a long command may trigger WatchdogSec"
        );
    }
    let mut extended = Instant::ZERO;
    if loading.is_finished() {
        notifier.ready("serving");
    }
    let mut input = Input::Tick;
    let mut sampler = UsageSampler::default();
    let mut alarm = Alarm::new().map_err(|error| ServerError(format!("cannot create a timer: {error}")))?;
    let mut oom = engine.server.lock().oom_standing();
    let mut is_ending = false;
    let mut snapshot_yielder: Option<Yielder> = None;
    loop {
        let now = clock::now();
        notifier.heartbeat(now.mono);
        // Extend systemd's timeout while a large data set is loaded or saved.
        if (is_ending || !loading.is_finished()) && now.mono.since(extended) >= loading::EXTENSION / 2 {
            extended = now.mono;
            notifier.takes_longer(loading::EXTENSION);
        }
        let mut actions = Vec::new();
        let waiting = std::mem::take(&mut *engine.inbox.lock());
        let usage = sampler.sample_if_due(now.mono);
        let (wakeup, oom_now) = {
            let mut server = engine.server.lock();
            // A slow command may have held the lock.
            let now = clock::now();
            server.handle(now, input, &mut actions);
            for input in waiting.into_iter().chain(usage.into_iter().flatten()) {
                server.handle(now, input, &mut actions);
            }
            let (wakeup, oom) = (server.next_wakeup(now), server.oom_standing());
            is_ending = server.is_ending();
            engine.snapshot_in_progress.store(server.is_walking(), Relaxed);
            snapshot_yielder =
                (server.is_walking() && !is_ending).then(|| snapshot_yielder.unwrap_or_else(Yielder::begin));
            // Snapshot slices run back to back, so unlock fairly to let waiting threads in between them.
            MutexGuard::unlock_fair(server);
            (wakeup, oom)
        };
        if std::mem::replace(&mut oom, oom_now) != oom_now
            && let Err(why) = machine::set_oom_score(&oom.0, oom.1)
        {
            warn!(engine.logger, "oom-score-adj: {why}");
        }
        engine.write_waiting();
        if let Some(code) = execute(engine, workers, actions) {
            finish_log(engine);
            let position = engine.server.lock().shutdown_position();
            if let Some(Err(reason)) = position.map(|position| workers.position_file.store(&position)) {
                warn!(engine.logger, "{reason}; the next start cannot notice replaced data files");
            }
            tokio::time::sleep(EXIT_FLUSH_TIME).await;
            return if code == 0 { Ok(()) } else { Err(ServerError(format!("exited with code {code}"))) };
        }
        if let Some(yielder) = &mut snapshot_yielder {
            yielder.step_aside();
        }
        let latest = now.mono + SLEEP_MAX;
        let wakeup = wakeup.map_or(latest, |wakeup| wakeup.min(latest));
        input = tokio::select! {
            () = engine.wakeup.notified() => Input::Tick,
            result = loading.ended(), if !loading.is_finished() => {
                result?;
                notifier.ready("serving");
                Input::Tick
            }
            signal = signals.next(is_ending) => {
                notifier.stopping();
                extended = Instant::ZERO;
                Input::Terminate { by_interrupt: signal == "SIGINT" }
            }
            () = pause(&mut alarm, wakeup) => Input::Tick,
        };
    }
}

/// Sleeps until `wakeup`. Yields even if that has passed, so that other tasks can run.
async fn pause(alarm: &mut Alarm, wakeup: Instant) {
    match wakeup.since(clock::mono()) {
        Duration::ZERO => tokio::task::yield_now().await,
        // Tokio rounds these up to whole milliseconds, which batches the steps of snapshots and expiry.
        delay if delay <= SHORT_SLEEP_MAX => tokio::time::sleep(delay).await,
        _ => {
            alarm.set(wakeup);
            std::future::poll_fn(|context| alarm.poll(context)).await;
        }
    }
}

/// Makes all acknowledged writes durable before exit. Later writes are not acknowledged.
fn finish_log(engine: &Engine) {
    if !engine.server.lock().is_log_on() {
        return;
    }
    engine.gate.require(Durability::Synced);
    if engine.log.get().is_some_and(|log| !log.finish()) {
        error!(engine.logger, "timed out flushing the append-only file; its end may be missing");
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
