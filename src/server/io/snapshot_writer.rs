//! The thread that compresses and writes RDB snapshots, so that neither the engine nor its loop blocks on
//! that work. Results return to the loop as engine inputs.

use crate::data::rdb::{Part, PartEncoder};
use crate::io::net::cooperative_yield::{Yielder, lower_priority};
use crate::server::Input;
use crate::server::common::pacer::Pacer;
use crate::server::io::disk::snapshot::SnapshotFile;
use crate::server::io::net::snapshot_copy::ReceivedBase;
use rustix::time::{ClockId, clock_gettime};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

pub(crate) enum SnapshotJob {
    Begin,
    /// The base of the append-only file.
    BeginBase,
    /// Ends the base with this file instead.
    UseBase(ReceivedBase),
    Part {
        part: Part,
        /// A client, a replica or a shutdown waits for the file, so it is written without pauses.
        in_haste: bool,
    },
    End,
    Cancel,
    Abandon,
}

/// Starts the thread, which writes snapshots to `path` and AOF bases to `base`. It exits when the sender is
/// dropped.
pub(crate) fn start(
    path: PathBuf,
    base: PathBuf,
    notify: impl Fn(Input) + Send + 'static,
) -> std::io::Result<Sender<SnapshotJob>> {
    let (jobs, inbox) = channel();
    std::thread::Builder::new().name("snapshot".into()).spawn(move || {
        lower_priority();
        let mut file: Option<SnapshotFile> = None;
        let mut current = &path;
        let mut encoder = PartEncoder::default();
        let mut yielder = Yielder::begin();
        for job in inbox {
            if matches!(job, SnapshotJob::Begin | SnapshotJob::BeginBase) {
                encoder = PartEncoder::default();
                yielder = Yielder::begin();
            }
            let result = match job {
                SnapshotJob::Begin => {
                    current = &path;
                    SnapshotFile::create(current).map(|new| file = Some(new))
                }
                SnapshotJob::BeginBase => {
                    current = &base;
                    create_base(current).map(|new| file = Some(new))
                }
                SnapshotJob::Part { part, in_haste } => {
                    let (began, cpu_time_before) = (Instant::now(), thread_cpu_time());
                    let mut between = || {
                        if !in_haste {
                            yielder.step_aside()
                        }
                    };
                    let bytes = encoder.pack(part, &mut between);
                    let result = file.as_mut().map_or(Ok(()), |file| file.append(&bytes));
                    notify(Input::SnapshotPartWritten);
                    if !in_haste {
                        let cpu_time = thread_cpu_time().saturating_sub(cpu_time_before);
                        std::thread::sleep(Pacer::write_pause(began.elapsed(), cpu_time, bytes.len()));
                    }
                    result
                }
                SnapshotJob::Cancel => {
                    // Without a file, a failure has already ended the snapshot.
                    if let Some(file) = file.take() {
                        file.abandon();
                        notify(Input::SnapshotEnded { result: Err("cancelled".to_owned()) });
                    }
                    Ok(())
                }
                SnapshotJob::Abandon => {
                    file.take().into_iter().for_each(SnapshotFile::abandon);
                    Ok(())
                }
                SnapshotJob::UseBase(received) => match file.take() {
                    // An earlier failure was already reported.
                    None => Ok(()),
                    Some(file) => {
                        file.abandon();
                        received.publish(&base).map(|()| notify(Input::SnapshotEnded { result: Ok(()) }))
                    }
                },
                SnapshotJob::End => match file.take() {
                    // An earlier failure was already reported.
                    None => Ok(()),
                    Some(file) => file.publish().map(|()| notify(Input::SnapshotEnded { result: Ok(()) })),
                },
            };
            if let Err(error) = result {
                if let Some(file) = file.take() {
                    file.abandon();
                }
                notify(Input::SnapshotEnded { result: Err(write_error(current, &error)) });
            }
        }
    })?;
    Ok(jobs)
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The directory may not exist yet if the AOF was enabled at run time.
fn create_base(path: &Path) -> std::io::Result<SnapshotFile> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    SnapshotFile::create(path)
}

fn write_error(path: &Path, error: &std::io::Error) -> String {
    format!("{} cannot be written ({error}); free space or give this user access", path.display())
}
