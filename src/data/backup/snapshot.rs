//! Verifies or copies one RDB file while it streams. Memory use is proportional to its largest key.

use super::error::BackupError;
use super::shared::{SHARED_FIELD, SharedRecord};
use crate::base::model::carrier::RDB_FIELD;
use crate::base::model::cluster::{SlotSet, key_slot};
use crate::data::rdb::{Decoded, Item, Outline, RdbError, Reader, encode_aux};
use crc_fast::{CrcAlgorithm, Digest};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

const CHECKSUM_BYTES: usize = 8;
/// The length of the mark that ends a diskless transfer.
pub(super) const MARK_BYTES: usize = 40;

/// What a verified RDB file holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub bytes: u64,
    /// 0 if the file has none.
    pub checksum: u64,
    pub keys_by_db: BTreeMap<u64, u64>,
    /// Keys outside the requested slots. They are not counted elsewhere.
    pub foreign_keys: u64,
    pub functions: u64,
    /// Milliseconds since the Unix epoch.
    pub created_ms: Option<u64>,
}

impl Snapshot {
    pub fn keys(&self) -> u64 {
        self.keys_by_db.values().sum()
    }
}

/// The form in which a scan gives the values.
pub(super) trait ValueForm {
    type Value;

    fn next_item(&self, reader: &mut Reader<impl Read>) -> Result<Item<Self::Value>, RdbError>;
}

pub(super) struct WholeValues;

impl ValueForm for WholeValues {
    type Value = Decoded;

    fn next_item(&self, reader: &mut Reader<impl Read>) -> Result<Item, RdbError> {
        reader.next_item()
    }
}

pub(super) struct Outlines;

impl ValueForm for Outlines {
    type Value = Outline;

    fn next_item(&self, reader: &mut Reader<impl Read>) -> Result<Item<Outline>, RdbError> {
        reader.next_outline()
    }
}

/// Keeps the bytes that the parser has read, so that each item can be copied without encoding it again.
struct Recorder<R>(RefCell<Recording<R>>);

struct Recording<R> {
    from: R,
    bytes: Vec<u8>,
    /// The first byte of `bytes` that has not been taken.
    start: usize,
    /// The offset of that byte in the file.
    offset: u64,
}

impl<R: Read> Read for &Recorder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut recording = self.0.borrow_mut();
        let count = recording.from.read(buffer)?;
        let taken = std::mem::take(&mut recording.start);
        recording.bytes.drain(..taken);
        recording.bytes.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

impl<R: Read> Recording<R> {
    /// The bytes from the end of the previous call up to `offset`, which the parser has read.
    fn take_until(&mut self, offset: u64) -> &[u8] {
        let start = self.start;
        self.start += (offset - self.offset) as usize;
        self.offset = offset;
        &self.bytes[start..self.start]
    }

    /// Data after the end, as in an append-only file, would be lost silently. `redis-cli --rdb -` leaves the
    /// transfer's end mark there, which is harmless.
    fn check_rest(&mut self, end: u64) -> Result<(), BackupError> {
        let mut rest = self.bytes[self.start + (end - self.offset) as usize..].to_vec();
        let read = self.from.by_ref().take(MARK_BYTES as u64 + 1).read_to_end(&mut rest);
        read.map_err(|error| RdbError::Io(error.to_string()))?;
        if rest.is_empty() || (rest.len() == MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit)) {
            return Ok(());
        }
        Err(BackupError::Invalid(format!("unexpected data follows the end of the RDB, at byte {end}")))
    }
}

/// Passes each item with its bytes to `visit`, except keys outside `slots`. The header and the end have no
/// item. The end is passed without the checksum, and only when everything is verified.
pub(super) fn scan<F: ValueForm>(
    from: impl Read,
    form: &F,
    slots: Option<&SlotSet>,
    mut visit: impl FnMut(Option<Item<F::Value>>, &[u8]) -> Result<(), BackupError>,
) -> Result<Snapshot, BackupError> {
    let recorder = Recorder(RefCell::new(Recording { from, bytes: Vec::new(), start: 0, offset: 0 }));
    let mut reader = Reader::new(&recorder)?;
    visit(None, recorder.0.borrow_mut().take_until(reader.offset()))?;
    let mut snapshot = Snapshot::default();
    loop {
        let item = form.next_item(&mut reader)?;
        let mut recording = recorder.0.borrow_mut();
        match &item {
            Item::Entry(entry) if slots.is_some_and(|slots| !slots.contains(key_slot(&entry.key))) => {
                // This may drop a SELECTDB too. A cluster has only database 0, where every loader starts.
                recording.take_until(reader.offset());
                snapshot.foreign_keys += 1;
                continue;
            }
            Item::Entry(entry) if i32::try_from(entry.db).is_err() => {
                let db = entry.db;
                return Err(BackupError::Invalid(format!(
                    "a key is in database {db}, which no server can have; the snapshot is damaged"
                )));
            }
            Item::Entry(entry) => *snapshot.keys_by_db.entry(entry.db).or_default() += 1,
            Item::Function(_) => snapshot.functions += 1,
            Item::Aux { name, value } if name == b"ctime" => {
                let seconds = std::str::from_utf8(value).ok().and_then(|text| text.parse::<u32>().ok());
                snapshot.created_ms = seconds.map(|seconds| u64::from(seconds) * 1000);
            }
            Item::Aux { .. } => {}
            Item::End => {
                recording.check_rest(reader.offset())?;
                let mut bytes = recording.take_until(reader.offset());
                if let Some((end, checksum)) = bytes.split_last_chunk::<CHECKSUM_BYTES>()
                    && reader.has_checksum()
                {
                    (bytes, snapshot.checksum) = (end, u64::from_le_bytes(*checksum));
                }
                visit(None, bytes)?;
                snapshot.bytes = reader.offset();
                return Ok(snapshot);
            }
        }
        visit(Some(item), recording.take_until(reader.offset()))?;
    }
}

/// Copies a server's snapshot without the keys outside `slots`, and describes the copy.
///
/// The copy always has a checksum, even if the server has `rdbchecksum no`. The checksum is written last, so a
/// failed copy is never a valid file.
pub fn copy_snapshot(
    from: impl Read,
    slots: Option<&SlotSet>,
    to: &mut dyn Write,
    on_key: impl FnMut(),
) -> Result<Snapshot, BackupError> {
    copy_snapshot_with(from, slots, None, to, on_key)
}

/// Like [`copy_snapshot`], and adds the shared users and settings after the header.
pub(crate) fn copy_snapshot_with(
    from: impl Read,
    slots: Option<&SlotSet>,
    shared: Option<&SharedRecord>,
    to: &mut dyn Write,
    mut on_key: impl FnMut(),
) -> Result<Snapshot, BackupError> {
    let mut field = shared.map(|record| encode_aux(SHARED_FIELD, &record.encode()));
    let (mut digest, mut bytes) = (Digest::new(CrcAlgorithm::Crc64Redis), CHECKSUM_BYTES as u64);
    let snapshot = scan(from, &Outlines, slots, |item, raw| {
        match item {
            Some(Item::Entry(_)) => on_key(),
            // State records belong to the running group, and include its secret hash seed.
            Some(Item::Aux { name, .. }) if name == RDB_FIELD => return Ok(()),
            _ => {}
        }
        let added = field.take();
        for part in std::iter::once(raw).chain(added.as_deref()) {
            digest.update(part);
            bytes += part.len() as u64;
            to.write_all(part).map_err(BackupError::Write)?;
        }
        Ok(())
    })?;
    let checksum = digest.finalize();
    to.write_all(&checksum.to_le_bytes()).and_then(|()| to.flush()).map_err(BackupError::Write)?;
    Ok(Snapshot { bytes, checksum, ..snapshot })
}
