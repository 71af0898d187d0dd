//! Data server start-up: builds the engine with its clocks, users and persisted state, and starts the worker
//! threads.

use super::ServerError;
use super::actions::Workers;
use super::cluster_links::LinkWorker;
use super::engine::Engine;
use super::file_writer::{FileWriter, Write};
use super::tls::Credentials;
use super::{aof_start, lazy_free, migration, snapshot_writer, state_writer};
use crate::base::config::server::{ServerConfig, group_settings};
use crate::base::model::cluster::ClusterMap;
use crate::base::model::installation;
use crate::io::process::machine::{self, machine_bytes};
use crate::io::process::{clock, logging, memory_meter};
use crate::io::secrets::acl_file;
use crate::server::admin::ProcessInfo;
use crate::server::io::disk::aof::writer_file::WriterFile;
use crate::server::io::disk::login_file::LoginFile;
use crate::server::io::disk::map_file::{MapFile, MapFileError};
use crate::server::io::disk::state_file::StateFile;
use crate::server::io::net::io_threads::IoThreads;
use crate::server::io::net::replica_link::ReplicaLink;
use crate::server::memory::evict::Meter;
use crate::server::persistence::loading::Progress;
use crate::server::shared_state::grant_remedy;
use crate::server::supervision::state::Record;
use crate::server::{Input, Server};
use slog::{Logger, warn};
use std::sync::Arc;

/// Creates the server with its clocks, memory meter, users and the role persisted by an earlier run.
pub(super) fn build_server(
    config: &ServerConfig,
    saved_record: Option<Record>,
    state: &StateFile,
    [port, tls_port]: [u16; 2],
) -> Result<(Server, Arc<Progress>), ServerError> {
    let seed =
        getrandom::u64().map_err(|error| ServerError(format!("the system has no entropy: {error}")))?;
    let mut server = Server::new(config.clone(), seed, clock::now());
    server.rename_commands().map_err(ServerError)?;
    server.set_script_clock(clock::mono);
    server.set_wall_clock(clock::wall_micros);
    let meter = Meter { used: memory_meter::allocated_bytes, peak: memory_meter::take_peak_bytes };
    server.set_meter(meter, machine_bytes());
    server.set_entropy(|bytes| getrandom::fill(bytes).is_ok());
    load_users(&mut server, config)?;
    if let Some(read) = super::user_lines::reader(config) {
        server.set_user_file_reader(read);
    }
    server.restore(clock::now(), saved_record);
    server.restore_group_id(state.group_id().cloned());
    let progress = server.loading_begins(clock::now());
    server.introduce(port, tls_port, std::process::id());
    server.settle_in(process_info(config));
    Ok((server, progress))
}

/// Warns of each login that worked only through an exemption in `file`. Call it once the shared users are restored,
/// because the remedy may be among them.
pub(super) fn warn_of_ended_exemptions(server: &Server, file: &LoginFile, logger: &Logger) {
    let exemptions = match file.read() {
        Ok(exemptions) => exemptions,
        Err(why) => return warn!(logger, "{why}; it has no effect, so you can remove it"),
    };
    if let Some(user) = exemptions.sentinel_user.as_ref().filter(|user| server.user_cannot_share(user)) {
        warn!(
            logger,
            "the sentinels' user '{user}' is no longer exempt from the ACL conditions of VEDETTE, so ACL changes get \
             TRYAGAIN and failovers may be refused; {}",
            grant_remedy(user)
        );
    }
    if server.overriding_password().is_some_and(|password| exemptions.ignores(&password.expose_bytes())) {
        warn!(
            logger,
            "the line of the default user no longer wins over requirepass-file, so clients with the line's passwords \
             are refused; write the password that they use into requirepass-file"
        );
    }
}

fn load_users(server: &mut Server, config: &ServerConfig) -> Result<(), ServerError> {
    match &config.aclfile {
        Some(path) if config.users.is_empty() => {
            let path = config.dir.join(path);
            let text = acl_file::read(&path).map_err(|why| ServerError(format!("aclfile: {why}")))?;
            server.load_users(&text, &path.display().to_string()).map_err(ServerError)?;
        }
        Some(_) => {
            return Err(ServerError(
                "aclfile: users are also defined with 'user'; keep them in one place".into(),
            ));
        }
        None => {
            let users = config.users.iter().map(crate::base::config::Secret::expose);
            server.define_users(users).map_err(ServerError)?;
        }
    }
    Ok(())
}

/// Returns the error that a start would report for the users, the renamed commands or the TLS settings.
/// Otherwise returns whether `requirepass` or the users make clients log in. Nothing is written, and no port
/// is opened.
pub(crate) fn check(config: &ServerConfig) -> Result<bool, ServerError> {
    installation::check_settings(config.installation.as_ref(), config.restore_from_installation.as_ref())
        .map_err(|why| ServerError(format!("restore-from-installation: {why}")))?;
    config.tls_server().map_err(ServerError)?;
    config.tls_dialling().map_err(ServerError)?;
    let mut server = Server::new(config.clone(), 0, clock::now());
    server.rename_commands().map_err(ServerError)?;
    load_users(&mut server, config)?;
    Ok(server.requires_password())
}

/// Opens the state file. It is named after the configured port, because an OS-assigned port changes on
/// restart.
pub(super) fn open_state(config: &ServerConfig) -> Result<(StateFile, Option<Record>), ServerError> {
    let port = if config.port == 0 { config.tls_port } else { config.port };
    let data = format!("{} {}/{}", config.dbfilename, config.aof.directory, config.aof.filename);
    StateFile::open(&config.dir, port, data).map_err(ServerError)
}

/// Applies the group's settings, which the server has restored from its last run, to `config` and to the process.
pub(super) fn apply_shared_settings(server: &mut Server, config: &mut ServerConfig, logger: &Logger) {
    let own = config.clone();
    for (name, value) in server.shared_state().setting_values() {
        // The server reports a setting that it cannot apply.
        let _ = group_settings::apply(config, name, value);
    }
    if config.clients_max > own.clients_max {
        machine::raise_descriptor_limit(config, logger);
        server.limit_clients(config.clients_max);
    }
    if config.stock.oom != own.stock.oom
        && let Err(why) = machine::set_oom_score(&config.stock.oom, config.replicaof.is_some())
    {
        warn!(logger, "oom-score-adj: {why}");
    }
    if let Some(level) = logging::level_named(&config.loglevel).filter(|_| config.loglevel != own.loglevel) {
        logging::set_level(level);
    }
}

/// Gives the server the slot map of its last run.
pub(super) fn restore_map(server: &mut Server, file: &MapFile, logger: &Logger) -> Result<(), ServerError> {
    match file.read() {
        Ok(None) => {}
        Ok(Some(map)) if server.is_supervised() => server.restore_map(clock::now(), map),
        // The state file was removed, so the server has left its group and with it the cluster.
        Ok(Some(_)) => file.store(None).unwrap_or_else(|why| warn!(logger, "{why}")),
        Err(MapFileError::Damaged(why)) => {
            warn!(logger, "{why}; ignoring it, the sentinels send the map again")
        }
        Err(MapFileError::Newer(why)) => return Err(ServerError(why)),
    }
    Ok(())
}

/// Lets a group that has left cluster mode become another cluster. Only a cluster of one shard can leave it, so a
/// larger map shows a start with the wrong setting, and stays.
pub(super) fn forget_former_cluster(file: &MapFile, logger: &Logger) {
    if file.read().is_ok_and(|map| map.is_some_and(|map| map.shards.len() == 1)) {
        file.store(None).unwrap_or_else(|why| warn!(logger, "{why}"));
    }
}

/// Starts the worker threads that execute the engine's actions.
pub(super) fn start_workers(
    config: &ServerConfig,
    state: StateFile,
    engine: &Arc<Engine>,
    threads: &IoThreads,
    credentials: &Arc<Credentials>,
) -> Result<Workers, ServerError> {
    let cannot_start =
        |what: &'static str| move |error| ServerError(format!("cannot start the {what} thread: {error}"));
    let orders = {
        let engine = engine.clone();
        let base_path = aof_start::folder(config).new_base_path();
        let snapshot_path = config.dir.join(&config.dbfilename);
        snapshot_writer::start(snapshot_path, base_path, move |input| engine.send_input(input))
            .map_err(cannot_start("snapshot"))?
    };
    let spill_jobs = {
        let engine = engine.clone();
        super::spill_file::start(config.dir.clone(), move |input| engine.send_input(input))
            .map_err(cannot_start("full sync file"))?
    };
    let position_file = state.position_file();
    let restore_jobs = super::restore_worker::start(
        engine.clone(),
        state.staged_files(),
        aof_start::folder(config).new_base_path(),
    )
    .map_err(cannot_start("restore"))?;
    let map = config.cluster.enabled.then(|| {
        let (engine, file) = (engine.clone(), state.map_file());
        FileWriter::start("slot map", engine.logger.clone(), move |write| {
            let Write::Replace(map) = write else { return Err("it cannot be appended to".to_owned()) };
            let map = map.as_deref();
            file.store(map)?;
            if let Some(Ok(map)) = map.map(ClusterMap::decode) {
                engine.send_input(Input::MapStored { cluster_id: map.id, layout: map.version.layout });
            }
            Ok(())
        })
    });
    let map = map.transpose().map_err(cannot_start("slot map"))?;
    let shared_state = {
        let (engine, file) = (engine.clone(), state.shared_state_file());
        FileWriter::start("shared state", engine.logger.clone(), move |write| {
            let result = match write {
                Write::Replace(content) => file.store(content.as_deref()),
                Write::Append(bytes) => file.append(bytes),
            };
            engine.send_input(Input::SharedStateStored { result: result.clone() });
            result
        })
        .map_err(cannot_start("shared state"))?
    };
    let state = {
        let engine = engine.clone();
        state_writer::StateWriter::start(state, move |input| engine.send_input(input))
            .map_err(cannot_start("state"))?
    };
    let (to_target, to_master) = (credentials.clone(), credentials.clone());
    let idle_connections = engine.server.lock().idle_migrate_connections();
    let carrier = migration::carrier(idle_connections, move || to_target.to_target());
    engine.server.lock().set_carrier(carrier.clone());
    engine.run_transfers_with(carrier);
    let link = ReplicaLink::start(engine.clone(), move || to_master.to_master())
        .map_err(cannot_start("replication link"))?;
    let garbage = {
        let engine = engine.clone();
        lazy_free::start(move || engine.wakeup.notify_one(), threads.everywhere())
            .map_err(cannot_start("lazy-free"))?
    };
    Ok(Workers {
        position_file,
        dir: config.dir.clone(),
        snapshot: config.dbfilename.clone(),
        log_folder: config.aof.directory.clone(),
        log_writer_file: WriterFile::of(&aof_start::folder(config)),
        link,
        cluster_links: LinkWorker::new(engine.clone(), credentials.clone()),
        credentials: credentials.clone(),
        snapshot_jobs: orders,
        restore_jobs,
        spill_jobs,
        state,
        map,
        shared_state,
        garbage,
        on_io_threads: Box::new(threads.everywhere()),
        aclfile: config.aclfile.as_ref().map(|path| config.dir.join(path)),
        edited_file: super::edited_file::EditedFile::new(config).map(|file| Arc::new(file.into())),
        is_supervised: config.stock.supervised != "no",
    })
}

/// Host and process details for INFO.
fn process_info(config: &ServerConfig) -> ProcessInfo {
    let kernel = rustix::system::uname();
    let shown = |path: std::io::Result<std::path::PathBuf>| {
        path.map_or(String::new(), |path| path.display().to_string())
    };
    let is_supervised = config.stock.supervised != "no" && std::env::var_os("NOTIFY_SOCKET").is_some();
    ProcessInfo {
        os: format!("Linux {} {}", kernel.release().to_string_lossy(), std::env::consts::ARCH),
        executable: shown(std::env::current_exe()),
        config_file: config.file.as_ref().map_or(String::new(), |file| shown(std::path::absolute(file))),
        machine: crate::io::process::machine::name(),
        supervised: if is_supervised { "systemd" } else { "no" }.into(),
        monotonic_clock: "POSIX clock_gettime",
    }
}
