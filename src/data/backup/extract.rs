//! Copies the keys of a partial restore out of a backup, while it is verified.

use super::error::BackupError;
use super::key::Selector;
use super::requirements::Requirements;
use super::snapshot::ValueForm;
use super::tar_file::{Contents, read_records};
use crate::data::rdb::{Decoded, Entry, Item, RdbError, Reader, RecordWriter};
use std::io::Read;

const CHUNK_BYTES: usize = 256 * 1024;

/// The value of a key that cannot match is not decoded, because it may be a large collection.
impl ValueForm for Selector {
    type Value = Option<Decoded>;

    fn next_item(&self, reader: &mut Reader<impl Read>) -> Result<Item<Self::Value>, RdbError> {
        reader.next_if(|name| self.matches_name(name))
    }
}

/// Passes an RDB file with the selected keys to `send`, in chunks. The result describes the whole backup.
pub(crate) fn extract(
    from: impl Read,
    selector: &Selector,
    now_ms: u64,
    send: &mut dyn FnMut(&[u8]) -> Result<(), String>,
) -> Result<(Contents, Requirements), BackupError> {
    let (mut selected, mut requirements) = (RecordWriter::default(), Requirements::default());
    let contents = read_records(from, selector, &mut |item, record| {
        match item {
            Some(Item::Entry(Entry { db, key, value: Some(value), expires_at_ms, used })) => {
                let entry = Entry { db, key, value, expires_at_ms, used };
                if selector.matches(&entry) {
                    selected.add_key(db, record);
                    requirements.add(Item::Entry(entry), selector, now_ms);
                }
            }
            Some(Item::Entry(_)) => {}
            Some(Item::Function(code)) => _ = requirements.add_library(&code),
            Some(item) => requirements.add_aux(&item),
            None => selected.note_header(record)?,
        }
        if selected.held_bytes() >= CHUNK_BYTES { selected.drain(&mut *send) } else { Ok(()) }
    })?;
    send(&selected.finish()).map_err(BackupError::Stopped)?;
    Ok((contents, requirements))
}
