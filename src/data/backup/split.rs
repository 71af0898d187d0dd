//! Divides a backup into one RDB file for each shard of the target, while it is verified.
//!
//! Records are copied as they are, which is much faster than encoding them again. A part gets its end only after
//! the whole backup is verified, so a damaged backup never yields a valid part.

use super::error::BackupError;
use super::requirements::Requirements;
use super::snapshot::Outlines;
use super::tar_file::{Contents, read_records};
use crate::base::model::cluster::{SLOT_COUNT, SlotSet, key_slot};
use crate::data::rdb::{Item, RecordWriter};
use std::io::Read;

/// Below the lowest `proto-max-bulk-len`.
const CHUNK_BYTES: usize = 256 * 1024;

type SendChunk<'a> = dyn FnMut(usize, &[u8]) -> Result<(), String> + 'a;

/// Passes the bytes of each part to `send`, in chunks, with the index of its shard. Every part gets all function
/// libraries. The requirements have only counts, because the servers check the parts themselves.
/// `cluster` has the slots of each shard, and is `None` for a group.
pub(crate) fn split(
    from: impl Read,
    cluster: Option<&[SlotSet]>,
    now_ms: u64,
    send: &mut SendChunk<'_>,
) -> Result<(Contents, Requirements), BackupError> {
    let group = [SlotSet::all()];
    let shards = cluster.unwrap_or(&group);
    let mut owners = vec![None; SLOT_COUNT];
    for (index, slots) in shards.iter().enumerate() {
        slots.iter().for_each(|slot| owners[usize::from(slot)] = Some(index));
    }
    let mut parts: Vec<RecordWriter> = shards.iter().map(|_| RecordWriter::default()).collect();
    let mut send_chunks = |index, bytes: &[u8]| bytes.chunks(CHUNK_BYTES).try_for_each(|it| send(index, it));
    let mut requirements = Requirements::default();
    let contents = read_records(from, &Outlines, &mut |item, record| {
        match item {
            Some(Item::Entry(entry)) => {
                if entry.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
                    || entry.value.have_all_fields_expired(now_ms)
                {
                    requirements.expired_keys += 1;
                    return Ok(());
                }
                let slot = key_slot(&entry.key);
                let index = owners[usize::from(slot)].ok_or_else(|| format!("no shard owns slot {slot}"))?;
                requirements.count_key(entry.db, slot);
                if cluster.is_some() {
                    requirements.check_cluster()?;
                }
                if parts[index].held_bytes() + record.len() > CHUNK_BYTES {
                    parts[index].drain(|bytes| send_chunks(index, bytes))?;
                }
                parts[index].add_key(entry.db, record);
            }
            Some(Item::Function(code)) => {
                if requirements.add_library(&code) {
                    parts.iter_mut().for_each(|part| part.add_library(&code));
                }
            }
            Some(item) => requirements.add_aux(&item),
            None => parts.iter_mut().try_for_each(|part| part.note_header(record))?,
        }
        Ok(())
    })?;
    for (index, part) in parts.into_iter().enumerate() {
        send_chunks(index, &part.finish()).map_err(BackupError::Stopped)?;
    }
    Ok((contents, requirements))
}
