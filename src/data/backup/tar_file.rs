//! Reads a backup of either kind, and writes the tar archive of a cluster.

use super::error::BackupError;
use super::manifest::{FILE_NAME, MANIFEST_BYTES_MAX, Manifest};
use super::snapshot::{Outlines, Snapshot, ValueForm, WholeValues, scan};
use crate::base::model::cluster::SlotSet;
use crate::base::stdx::text::one_line;
use crate::data::rdb::{Decoded, Item, Outline};
use std::io::{self, Read, Write};

/// The size of a tar header.
const BLOCK_BYTES: u64 = 512;
/// The offset of `ustar` in a tar header.
const TAR_MAGIC_OFFSET: usize = 257;
const COMPRESSORS: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];

/// What a verified backup holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// `None` for a plain RDB file.
    pub manifest: Option<Manifest>,
    /// One for each RDB file.
    pub snapshots: Vec<Snapshot>,
}

type Visit<'a, V> = &'a mut dyn FnMut(Item<V>) -> Result<(), String>;
type VisitRecord<'a, V> = &'a mut dyn FnMut(Option<Item<V>>, &[u8]) -> Result<(), String>;

/// Verifies a backup, and passes its items to `visit`. A later error means that earlier items may be damaged.
pub fn read(from: impl Read, visit: Visit<'_, Decoded>) -> Result<Contents, BackupError> {
    read_records(from, &WholeValues, &mut |item, _| item.map_or(Ok(()), &mut *visit))
}

/// Like [`read`], for a caller that needs no values.
pub(crate) fn check(from: impl Read, visit: Visit<'_, Outline>) -> Result<Contents, BackupError> {
    read_records(from, &Outlines, &mut |item, _| item.map_or(Ok(()), &mut *visit))
}

/// Like [`read`], with the bytes of each item. The header and the end of each RDB file have no item.
pub(super) fn read_records<F: ValueForm>(
    mut from: impl Read,
    form: &F,
    visit: VisitRecord<'_, F::Value>,
) -> Result<Contents, BackupError> {
    let mut head = Vec::new();
    from.by_ref().take(BLOCK_BYTES).read_to_end(&mut head).map_err(unreadable)?;
    let whole = head.as_slice().chain(from);
    if head.starts_with(b"REDIS") || head.starts_with(b"VALKEY") {
        return Ok(Contents { manifest: None, snapshots: vec![read_rdb(whole, None, form, visit)?] });
    }
    if head.get(TAR_MAGIC_OFFSET..).is_some_and(|rest| rest.starts_with(b"ustar")) {
        return read_archive(whole, form, visit);
    }
    Err(BackupError::Invalid(match COMPRESSORS.iter().find(|(magic, _)| head.starts_with(magic)) {
        Some((_, program)) => {
            format!("it is compressed; pipe it through `{program} -dc` and give - as the file")
        }
        None if head.is_empty() => "it is empty".to_owned(),
        None => "it is neither an RDB file nor the archive of a cluster".to_owned(),
    }))
}

fn read_rdb<F: ValueForm>(
    from: impl Read,
    slots: Option<&SlotSet>,
    form: &F,
    visit: VisitRecord<'_, F::Value>,
) -> Result<Snapshot, BackupError> {
    scan(from, form, slots, |item, record| visit(item, record).map_err(BackupError::Stopped))
}

fn read_archive<F: ValueForm>(
    from: impl Read,
    form: &F,
    visit: VisitRecord<'_, F::Value>,
) -> Result<Contents, BackupError> {
    let mut archive = tar::Archive::new(from);
    // Raw mode does not load extension headers, whose size the input would control.
    let mut entries = archive.entries().map_err(unreadable)?.raw(true);
    let mut json = Vec::new();
    let file = next_file(&mut entries, FILE_NAME)?;
    if file.size() > MANIFEST_BYTES_MAX {
        return Err(BackupError::Invalid(format!("{FILE_NAME} is larger than {MANIFEST_BYTES_MAX} bytes")));
    }
    file.take(MANIFEST_BYTES_MAX).read_to_end(&mut json).map_err(unreadable)?;
    let manifest = Manifest::parse(&json)?;
    let mut snapshots = Vec::new();
    for shard in &manifest.shards {
        let file = next_file(&mut entries, &shard.file)?;
        let snapshot = read_rdb(file, Some(&shard.slots), form, visit);
        let checked = snapshot.and_then(|snapshot| shard.check(&snapshot).map(|()| snapshot));
        snapshots.push(checked.map_err(|error| match error {
            BackupError::Stopped(_) => error,
            _ => BackupError::InFile { file: one_line(&shard.file).into_owned(), error: Box::new(error) },
        })?);
    }
    if entries.next().transpose().map_err(unreadable)?.is_some() {
        return Err(BackupError::Invalid(format!("the archive has a file that {FILE_NAME} does not list")));
    }
    Ok(Contents { manifest: Some(manifest), snapshots })
}

fn next_file<'a, R: Read>(
    entries: &mut tar::Entries<'a, R>,
    name: &str,
) -> Result<tar::Entry<'a, R>, BackupError> {
    let Some(entry) = entries.next().transpose().map_err(unreadable)? else {
        return Err(BackupError::Invalid(format!("the archive ends before {}", one_line(name))));
    };
    if !entry.header().entry_type().is_file() || *entry.path_bytes() != *name.as_bytes() {
        let found = entry.path_bytes().escape_ascii().to_string();
        return Err(BackupError::Invalid(format!(
            "the archive has '{found}' in place of {}",
            one_line(name)
        )));
    }
    Ok(entry)
}

fn unreadable(error: io::Error) -> BackupError {
    BackupError::Invalid(format!("it cannot be read: {}", one_line(&error.to_string())))
}

/// Writes the manifest and then `files`, which are the RDB files of its shards.
pub fn write_archive(
    to: &mut dyn Write,
    manifest: &Manifest,
    files: impl IntoIterator<Item = impl Read>,
) -> Result<(), BackupError> {
    manifest.check_slots()?;
    let write = || -> io::Result<()> {
        let header = |name: &str, bytes: u64| -> io::Result<tar::Header> {
            let mut header = tar::Header::new_gnu();
            header.set_path(name)?;
            header.set_entry_type(tar::EntryType::Regular);
            header.set_size(bytes);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(manifest.created_ms / 1000);
            header.set_cksum();
            Ok(header)
        };
        let json = serde_json::to_string_pretty(manifest)? + "\n";
        let mut builder = tar::Builder::new(to);
        builder.append(&header(FILE_NAME, json.len() as u64)?, json.as_bytes())?;
        for (shard, file) in manifest.shards.iter().zip(files) {
            builder.append(&header(&shard.file, shard.bytes)?, file)?;
        }
        builder.into_inner()?.flush()
    };
    write().map_err(BackupError::Write)
}
