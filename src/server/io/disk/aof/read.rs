//! Reads the files of an AOF in order and locates the first fault. The server and `vedette check-aof` both use it,
//! so they agree on where the intact data ends.

use super::manifest::Manifest;
use super::{BaseKind, Folder};
use crate::data::rdb::{Position, RdbError};
use crate::server::persistence::aof::replay::{Replay, ReplayFault};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The server replays this much per acquisition of the engine lock: about 1 ms of work.
const CHUNK_BYTES: u64 = 64 << 10;

pub(crate) trait Consumer {
    /// Reads the RDB snapshot at the start of the file. Returns its replication position and its length.
    fn snapshot(&mut self, path: &Path) -> Result<(Option<Position>, u64), RdbError>;

    fn commands(&mut self, replay: &mut Replay, chunk: &[u8]) -> Result<(), ReplayFault>;
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("cannot be read ({0})")]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Snapshot(#[from] RdbError),
    #[error(transparent)]
    Command(#[from] ReplayFault),
    #[error("ends in the middle of a command or with zeros, after byte {at}")]
    Truncated { at: u64, has_zeros: bool },
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub(crate) struct Fault {
    pub path: PathBuf,
    pub cause: Cause,
    /// `None` if cutting the AOF is no remedy.
    pub cut: Option<Cut>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// The length that the faulty file keeps.
    pub intact_bytes: u64,
    /// The bytes from the faulty record to the end of its file.
    pub tail_bytes: u64,
    pub later_files: usize,
}

pub(crate) fn read(
    folder: &Folder,
    manifest: &Manifest,
    replay: &mut Replay,
    consumer: &mut impl Consumer,
) -> Result<(), Box<Fault>> {
    for (index, part) in manifest.parts().enumerate() {
        let path = folder.path(&part.name);
        let is_base = index == 0 && manifest.base.is_some();
        let Err(cause) = read_file(&path, is_base, replay, consumer) else { continue };
        let cut = match cause {
            Cause::Truncated { at, .. }
            | Cause::Command(ReplayFault::Damaged { at, .. } | ReplayFault::Unknown { at, .. }) => {
                Some(Cut {
                    intact_bytes: replay.intact_bytes(at),
                    tail_bytes: path.metadata().map_or(u64::MAX, |file| file.len().saturating_sub(at)),
                    later_files: manifest.parts().count() - index - 1,
                })
            }
            _ => None,
        };
        // A base that is faulty from its first byte may be a snapshot, and a cut would leave nothing.
        let cut = cut.filter(|cut| {
            !is_base
                || cut.intact_bytes > 0
                || (cut.later_files == 0 && matches!(cause, Cause::Truncated { .. }))
        });
        return Err(Box::new(Fault { path, cause, cut }));
    }
    Ok(())
}

fn read_file(
    path: &Path,
    is_base: bool,
    replay: &mut Replay,
    consumer: &mut impl Consumer,
) -> Result<(), Cause> {
    let file = File::open(path)?;
    let (mut at, len) = (0, file.metadata()?.len());
    if is_base && BaseKind::of(path)? == BaseKind::Snapshot {
        let (position, bytes) = consumer.snapshot(path)?;
        replay.base(position.as_ref());
        at = bytes;
    }
    replay.begin_file(at);
    let mut buffer = vec![0; CHUNK_BYTES as usize];
    let end = end_of_data(&file, at, len, &mut buffer)?;
    while at < end {
        let chunk = &mut buffer[..(end - at).min(CHUNK_BYTES) as usize];
        file.read_exact_at(chunk, at)?;
        consumer.commands(replay, chunk)?;
        at += chunk.len() as u64;
    }
    while replay.accept_edited_batch() {
        consumer.commands(replay, &[])?;
    }
    replay.check_incomplete_command()?;
    match replay.end_file().valid_bytes {
        at if at < len => Err(Cause::Truncated { at, has_zeros: end < len }),
        _ => Ok(()),
    }
}

/// The length of the file without trailing zeros, which remain when a power cut has stored the length but not the
/// data. Every record ends with a line break, so they are never part of a complete one.
fn end_of_data(file: &File, start: u64, mut end: u64, buffer: &mut [u8]) -> io::Result<u64> {
    while end > start {
        let chunk = &mut buffer[..(end - start).min(CHUNK_BYTES) as usize];
        end -= chunk.len() as u64;
        file.read_exact_at(chunk, end)?;
        if let Some(last) = chunk.iter().rposition(|&byte| byte != 0) {
            return Ok(end + last as u64 + 1);
        }
    }
    Ok(start)
}
