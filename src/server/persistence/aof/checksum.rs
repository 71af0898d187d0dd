//! The running checksum that ties each replication offset in the AOF to all data before it.
//!
//! It covers the commands, `#G` and `#R`, and starts from the position of the base file. `#C:<hex>` precedes `#P`, so a
//! torn tail leaves an earlier pair that still matches. `#S:<hex>` restarts it where a rewrite began, because the
//! loader reaches that point either through the new base file or through the files that it replaces.
//!
//! A restarted server continues from the value that it computed while loading. The last `#C` therefore decides: it
//! also covers files of earlier releases, and edits that an operator has accepted.

use crate::base::model::Offset;
use crate::data::rdb::Position;
use crc_fast::{CrcAlgorithm, Digest};

/// The seed of a checksum that does not depend on earlier data.
pub(super) const NO_BASE: u32 = 0;

#[derive(Clone, Copy)]
pub(crate) struct Checksum(Digest);

impl Default for Checksum {
    fn default() -> Self {
        Checksum::seeded(NO_BASE)
    }
}

impl Checksum {
    pub(super) fn seeded(seed: u32) -> Self {
        // CRC-32C has its own CPU instruction, which keeps short batches cheap.
        let mut checksum = Checksum(Digest::new(CrcAlgorithm::Crc32Iscsi));
        checksum.update(&seed.to_le_bytes());
        checksum
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The value of the `#C` line for this offset.
    pub(super) fn at(&self, offset: Offset) -> u32 {
        (self.0.finalize() ^ offset ^ (offset >> 32)) as u32
    }
}

/// Identifies a base file. Its content is protected by the file's own checksum.
pub(super) fn seed_of(position: &Position) -> u32 {
    let mut checksum = Checksum::default();
    checksum.update(position.replid.as_bytes());
    checksum.at(position.offset).max(NO_BASE + 1)
}

/// Compares the annotations of an AOF with its content while it is loaded.
#[derive(Default)]
pub(super) struct Verifier {
    pub(super) checksum: Checksum,
    /// The text of the `#C` line that awaits its `#P` line.
    stated: Option<String>,
    /// The file offset at which the current batch should end.
    batch_end: Option<u64>,
    /// The last position ended a batch, so a supervised server wrote it.
    was_in_batch: bool,
    has_mismatch: bool,
    /// Some `#C` line was wrong. Later lines match again if a server has loaded the file and continued it.
    pub(super) had_wrong_checksum: bool,
}

impl Verifier {
    pub(super) fn state(&mut self, hex: &str) {
        self.stated = Some(hex.to_owned());
    }

    /// Whether the next `#P` line has a checksum.
    pub(super) fn has_checksum(&self) -> bool {
        self.stated.is_some()
    }

    pub(super) fn begin_batch(&mut self, end: u64) {
        self.batch_end = Some(end);
    }

    /// Handles a `#P` line that ends at the file offset `end`.
    pub(super) fn check_position(&mut self, offset: Offset, end: u64) {
        let batch_end = self.batch_end.take();
        self.was_in_batch = batch_end.is_some();
        match self.stated.take() {
            Some(hex) => {
                self.has_mismatch = u32::from_str_radix(&hex, 16) != Ok(self.checksum.at(offset));
                self.had_wrong_checksum |= self.has_mismatch;
            }
            // Earlier releases wrote no checksum.
            None => self.has_mismatch |= batch_end.is_some_and(|declared| declared != end),
        }
    }

    /// Handles `#S`. After a mismatch the checksum runs on, so that the following `#C` lines fail too.
    pub(super) fn restart(&mut self, hex: &str, loaded: Option<&Position>) {
        let expected = loaded.filter(|_| !self.has_mismatch).map(seed_of);
        match u32::from_str_radix(hex, 16) {
            Ok(seed) if seed == NO_BASE || Some(seed) == expected => self.checksum = Checksum::seeded(seed),
            _ => self.has_mismatch = true,
        }
    }

    /// `has_position`: no command follows the last `#P` line. Only an unsupervised server writes such commands.
    pub(super) fn is_modified(&self, has_position: bool, is_supervised: bool) -> bool {
        match has_position {
            true => self.has_mismatch,
            false => is_supervised && (self.has_mismatch || self.was_in_batch),
        }
    }
}
