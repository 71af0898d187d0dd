//! Executes the engine's actions in order.

use super::cluster_links::LinkWorker;
use super::engine::Engine;
use super::file_writer::FileWriter;
use super::readiness;
use super::snapshot_writer::SnapshotJob;
use super::state_writer;
use super::tls::Credentials;
use crate::base::model::RunId;
use crate::data::store::garbage::Garbage;
use crate::io::process::clock;
use crate::io::process::logging::UNFILTERED;
use crate::io::process::machine;
use crate::io::process::memory_meter;
use crate::io::secrets::acl_file;
use crate::server::io::disk::aof::writer_file::WriterFile;
use crate::server::io::disk::divergent;
use crate::server::io::net::replica_link::ReplicaLink;
use crate::server::replication::divergent::Content;
use crate::server::{Action, Input, Level};
use slog::{debug, error, info, warn};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// The worker threads and paths that actions use.
pub(super) struct Workers {
    pub position_file: crate::server::io::disk::position_file::PositionFile,
    pub(super) dir: std::path::PathBuf,
    /// File name of the RDB snapshot in `dir`.
    pub(super) snapshot: String,
    /// Name of the AOF directory in `dir`.
    pub(super) log_folder: String,
    pub(super) log_writer_file: WriterFile,
    pub(super) link: ReplicaLink,
    pub(super) cluster_links: LinkWorker,
    pub(super) credentials: Arc<Credentials>,
    pub(super) snapshot_jobs: Sender<SnapshotJob>,
    pub(super) restore_jobs: Sender<crate::server::restore::job::Job>,
    pub(super) spill_jobs: Sender<crate::server::replication::spill::Job>,
    pub(super) state: state_writer::StateWriter,
    /// `None` outside cluster mode.
    pub(super) map: Option<FileWriter>,
    pub(super) shared_state: FileWriter,
    pub(super) garbage: Sender<Vec<Garbage>>,
    /// Runs a function on every I/O thread.
    pub(super) on_io_threads: Box<dyn Fn(fn()) + Send>,
    pub(super) aclfile: Option<PathBuf>,
    pub(super) edited_file: Option<Arc<parking_lot::Mutex<super::edited_file::EditedFile>>>,
    /// Whether to notify the service manager.
    pub(super) is_supervised: bool,
}

/// Executes the actions in order. Returns an exit code if the process must exit.
pub(super) fn execute(engine: &Arc<Engine>, workers: &Workers, actions: Vec<Action>) -> Option<u8> {
    let logger = &engine.logger;
    for action in actions {
        match action {
            Action::Log { level, message } => match level {
                Level::Debug => debug!(logger, "{message}"),
                Level::Info => info!(logger, "{message}"),
                Level::Audit => info!(logger, #UNFILTERED, "{message}"),
                Level::Warning => warn!(logger, "{message}"),
                Level::Error => error!(logger, "{message}"),
            },
            Action::Respond { session, reply } => engine.server.lock().respond(session, reply),
            // The thread lives as long as its sender, so these cannot fail.
            Action::SnapshotBegin => drop(workers.snapshot_jobs.send(SnapshotJob::Begin)),
            Action::BaseBegin => drop(workers.snapshot_jobs.send(SnapshotJob::BeginBase)),
            Action::BaseFromFullSync => {
                // Without the file, the rewrite fails and is repeated.
                let job =
                    engine.received_base.lock().take().map_or(SnapshotJob::Cancel, SnapshotJob::UseBase);
                drop(workers.snapshot_jobs.send(job))
            }
            Action::SnapshotPart { part, in_haste } => {
                drop(workers.snapshot_jobs.send(SnapshotJob::Part { part, in_haste }))
            }
            Action::SnapshotAbandon => drop(workers.snapshot_jobs.send(SnapshotJob::Abandon)),
            Action::SnapshotEnd => drop(workers.snapshot_jobs.send(SnapshotJob::End)),
            Action::SnapshotCancel => drop(workers.snapshot_jobs.send(SnapshotJob::Cancel)),
            Action::Restore(job) => drop(workers.restore_jobs.send(job)),
            Action::Spill(job) => drop(workers.spill_jobs.send(job)),
            Action::Free(garbage) => {
                // If the lazy-free thread is gone, free the values here.
                if let Err(unsent) = workers.garbage.send(garbage) {
                    drop(unsent);
                }
            }
            Action::RecordLogWriter(run_id) => record_log_writer(workers, run_id, logger),
            Action::PurgeMemory => {
                memory_meter::purge();
                (workers.on_io_threads)(memory_meter::purge);
            }
            Action::Stall { duration } => {
                let _held = engine.server.lock();
                std::thread::sleep(duration);
            }
            Action::Migrate { session, request } => engine.start_transfer(session, request),
            Action::Crash => machine::crash(logger),
            Action::AclFile { session, order } => {
                let result = acl_file::execute(workers.aclfile.as_deref(), &order, logger);
                engine.server.lock().acl_file_done(session, &order, result);
                engine.wakeup.notify_one();
            }
            Action::Keep { ticket, record } => {
                let _ = workers.state.send(state_writer::StateWrite { ticket, record });
            }
            Action::KeepWithGroupId { ticket, record, group_id } => {
                let _ =
                    workers.state.send_with_group_id(state_writer::StateWrite { ticket, record }, group_id);
            }
            Action::Release { ticket, master } => workers.state.release(ticket, master),
            Action::StoreMap(map) => {
                if let Some(writer) = &workers.map {
                    writer.store(map);
                }
            }
            Action::StoreSharedState(state) => workers.shared_state.store(state),
            Action::AppendSharedState(bytes) => workers.shared_state.append(bytes),
            Action::RoleConfigured(replicaof) => workers.state.set_configured_role(replicaof),
            Action::ForgetReleasedRole => workers.state.forget_released_role(),
            Action::KeepDivergent { report, content } => {
                // Blocks on the disk, because the data must be saved before replication from the new master
                // starts.
                let result = match &content {
                    Content::Commands(bytes) => divergent::write(&workers.dir, &report.file, bytes),
                    Content::Snapshot => divergent::link(&workers.dir, &workers.snapshot, &report.file),
                    Content::Log => divergent::link_all(&workers.dir, &workers.log_folder, &report.file),
                };
                let result = result.map_err(|error| format!("{} cannot be written ({error})", report.file));
                let mut more = Vec::new();
                engine.server.lock().handle(clock::now(), Input::DivergentKept { report, result }, &mut more);
                if let Some(code) = execute(engine, workers, more) {
                    return Some(code);
                }
            }
            Action::Follow { generation } => workers.link.order(Some(generation)),
            Action::Link(action) => workers.cluster_links.execute(action),
            Action::CheckReadiness { peers, tests_disk } => {
                let dir = tests_disk.then(|| workers.dir.clone());
                let (credentials, file) = (workers.credentials.clone(), workers.edited_file.clone());
                tokio::spawn(readiness::check(engine.clone(), credentials, peers, dir, file));
            }
            Action::Unfollow => workers.link.order(None),
            Action::Exit { code } => return Some(code),
        }
    }
    None
}

/// No request waits for this, because a missing file only makes the sentinels more careful.
fn record_log_writer(workers: &Workers, run_id: RunId, logger: &slog::Logger) {
    let report = {
        let logger = logger.clone();
        move |error: std::io::Error| {
            warn!(logger, "cannot write the AOF's writer file, so after a power cut the group may wait for all servers";
                "error" => %error);
        }
    };
    let (file, on_error) = (workers.log_writer_file.clone(), report.clone());
    let write = move || file.write(&run_id).unwrap_or_else(on_error);
    std::thread::Builder::new().name("aof-writer-file".into()).spawn(write).map_or_else(report, drop);
}
