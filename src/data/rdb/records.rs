//! Writes an RDB file from the encoded keys of other RDB files.

use super::dialect::Dialect;
use super::opcode;
use super::primitive::put_length;
use super::version::Version;
use crc_fast::{CrcAlgorithm, Digest};

/// The bytes of an auxiliary field.
pub(crate) fn encode_aux(name: &[u8], value: &[u8]) -> Vec<u8> {
    let mut out = vec![opcode::AUX];
    for string in [name, value] {
        put_length(&mut out, string.len() as u64);
        out.extend_from_slice(string);
    }
    out
}

pub(crate) struct RecordWriter {
    out: Vec<u8>,
    digest: Digest,
    version: Option<Version>,
    db: Option<u64>,
}

impl Default for RecordWriter {
    fn default() -> Self {
        RecordWriter {
            out: Vec::new(),
            digest: Digest::new(CrcAlgorithm::Crc64Redis),
            version: None,
            db: None,
        }
    }
}

impl RecordWriter {
    /// Takes the magic string of each source file before its keys, and ignores other bytes. The first file sets
    /// the version. The others must be of its family, because Redis and Valkey number their types differently.
    pub(crate) fn note_header(&mut self, bytes: &[u8]) -> Result<(), &'static str> {
        let Some(version) = bytes.try_into().ok().and_then(|magic| Version::of_magic(magic).ok()) else {
            return Ok(());
        };
        match self.version.replace(version) {
            Some(previous) if previous.is_valkey() != version.is_valkey() => {
                return Err("the backup mixes the RDB formats of Redis and Valkey");
            }
            Some(_) => {}
            None if version.has_checksum() => self.out.extend_from_slice(bytes),
            None => self.out.extend_from_slice(Dialect::Redis10.magic().as_bytes()),
        }
        Ok(())
    }

    /// `record` is what a `Reader` consumed for one entry.
    pub(crate) fn add_key(&mut self, db: u64, record: &[u8]) {
        if self.db.replace(db) != Some(db) {
            self.out.push(opcode::SELECT_DB);
            put_length(&mut self.out, db);
        }
        self.out.extend_from_slice(record);
    }

    pub(crate) fn add_library(&mut self, code: &[u8]) {
        self.out.push(opcode::FUNCTION);
        put_length(&mut self.out, code.len() as u64);
        self.out.extend_from_slice(code);
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.out.len()
    }

    /// Passes the output since the previous call to `take`.
    pub(crate) fn drain<T>(&mut self, take: impl FnOnce(&[u8]) -> T) -> T {
        /// One large key must not keep its memory for the rest of the file.
        const CAPACITY_MAX: usize = 1024 * 1024;
        self.digest.update(&self.out);
        let result = take(&self.out);
        self.out.clear();
        self.out.shrink_to(CAPACITY_MAX);
        result
    }

    /// Returns the remaining output, the EOF marker and the checksum.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.out.push(opcode::EOF);
        self.digest.update(&self.out);
        self.out.extend_from_slice(&self.digest.finalize().to_le_bytes());
        self.out
    }
}
