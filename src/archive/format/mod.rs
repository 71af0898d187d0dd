//! The names and contents of archive objects. Encryption is applied outside these encodings.

mod name;
mod segment;

pub(crate) use name::raw_marker;
pub(crate) use name::{Begins, BranchName, unescape};
pub use name::{NameError, ObjectKind, ObjectName, SegmentName, ShardPath, SnapshotName, escape};
pub(crate) use segment::Flush;
pub use segment::{Header, Mark, Ownership, Segment};
use std::io::{self, BufReader, Read, Write};

pub(crate) const VERSION: u32 = 1;
/// How far the clocks of two hosts may differ before one of them counts as wrong.
pub(crate) const CLOCK_SKEW_MS: u64 = 300_000;
/// Higher levels cannot keep up with a busy master.
const COMPRESSION_LEVEL: i32 = 1;
/// Limits what a damaged frame header can make the decoder allocate.
const WINDOW_LOG_MAX: u32 = 24;

/// Writes one zstd frame with a checksum. The caller must call `finish`.
pub fn compress<W: Write>(output: W) -> io::Result<zstd::Encoder<'static, W>> {
    let mut encoder = zstd::Encoder::new(output, COMPRESSION_LEVEL)?;
    encoder.include_checksum(true)?;
    Ok(encoder)
}

/// The checksum is verified only when the result is read to its end.
pub(crate) fn decompress<R: Read>(input: R) -> io::Result<zstd::Decoder<'static, BufReader<R>>> {
    let mut decoder = zstd::Decoder::new(input)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    Ok(decoder)
}
