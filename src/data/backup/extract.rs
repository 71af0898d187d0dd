//! Copies the keys of a partial restore out of a backup, while it is verified.

use super::error::BackupError;
use super::key::Selector;
use super::requirements::Requirements;
use super::tar_file::{Contents, read_records};
use crate::data::rdb::{Item, RecordWriter};
use std::io::Read;

const CHUNK_BYTES: usize = 256 * 1024;

/// Passes an RDB file with the selected keys to `send`, in chunks. The result describes the whole backup.
pub(crate) fn extract(
    from: impl Read,
    selector: &Selector,
    now_ms: u64,
    send: &mut dyn FnMut(&[u8]) -> Result<(), String>,
) -> Result<(Contents, Requirements), BackupError> {
    let (mut selected, mut requirements) = (RecordWriter::default(), Requirements::default());
    let contents = read_records(from, &mut |item: Option<Item>, record| {
        match &item {
            Some(Item::Entry(entry)) if selector.matches(entry) => selected.add_key(entry.db, record),
            Some(Item::Entry(_)) => return Ok(()),
            Some(_) => {}
            None => selected.note_header(record)?,
        }
        if let Some(item) = item {
            requirements.add(item, selector, now_ms);
        }
        if selected.held_bytes() >= CHUNK_BYTES { selected.drain(&mut *send) } else { Ok(()) }
    })?;
    send(&selected.finish()).map_err(BackupError::Stopped)?;
    Ok((contents, requirements))
}
