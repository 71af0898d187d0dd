//! The thread that writes and reads the temporary file of a full sync.

use crate::server::Input;
use crate::server::io::net::temp_file::TempFile;
use crate::server::replication::spill::{Event, Job};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};

/// Starts the thread, which exits when the sender is dropped.
pub(super) fn start(dir: PathBuf, notify: impl Fn(Input) + Send + 'static) -> io::Result<Sender<Job>> {
    let (jobs, inbox) = channel();
    std::thread::Builder::new().name("sync-file".into()).spawn(move || {
        let mut file = None;
        let describe = |action: &str, error: io::Error| {
            format!(
                "a temporary file in {} cannot be {action} ({error}); check the disk's space and permissions",
                dir.display()
            )
        };
        for job in inbox {
            match job {
                Job::Write { id, offset, bytes } => {
                    let event = match append(&mut file, &dir, offset, &bytes) {
                        Ok(()) => Event::Written { offset, len: bytes.len() },
                        Err(error) => Event::WriteFailed(describe("written", error)),
                    };
                    notify(Input::Spill(id, event));
                }
                Job::Read { id, offset, len } => {
                    let event = match file
                        .as_ref()
                        .map_or(Err(io::ErrorKind::NotFound.into()), |file| file.read_at(offset, len))
                    {
                        Ok(bytes) => Event::Read { offset, bytes },
                        Err(error) => Event::ReadFailed(describe("read", error)),
                    };
                    notify(Input::Spill(id, event));
                }
                Job::Remove => file = None,
            }
        }
    })?;
    Ok(jobs)
}

fn append(file: &mut Option<TempFile>, dir: &Path, offset: u64, bytes: &[u8]) -> io::Result<()> {
    if offset == 0 {
        *file = None;
        *file = Some(TempFile::create(dir)?);
    }
    let file = file.as_mut().filter(|file| file.written() == offset);
    // The file takes at most half of the free space, because the AOF and the next snapshot need the disk too.
    file.ok_or_else(|| io::Error::other("an earlier write failed"))?.append(bytes, offset)
}
