//! Reads a backup for a partial restore, and keeps the selected keys, so that the backup is read only once.

use super::origin::{Origin, Verified};
use crate::data::backup::{self, Selector};
use crate::io::net::clock::now_ms;
use crate::io::net::cooperative_yield::{Yielder, lower_priority};
use crate::ops::backup::files::Input;
use bytes::Bytes;
use std::io::{self, Read, Write};
use std::path::Path;

const MEMORY_BYTES_MAX: usize = 32 << 20;
/// Takes about 100 µs to verify.
const SLICE_BYTES: usize = 32 << 10;

/// An RDB file with the selected keys.
enum Kept {
    Memory(Vec<u8>),
    File(Input),
    /// Too large for memory, and no temporary file is needed.
    Nothing,
}

/// Verifies the backup, and replaces `origin` with the selected keys. Those that do not fit into memory go to a file
/// in `directory`, unless there is none or the backup can be read again.
pub(super) fn read(
    origin: &mut Origin,
    selector: &Selector,
    directory: Option<&Path>,
) -> Result<Verified, String> {
    // The command often runs on a data host, where reading a large backup must not delay the clients.
    lower_priority();
    let from = Yielding { from: origin.read("verifying")?, yielder: Yielder::begin() };
    let (name, directory) = (origin.name().to_owned(), directory.filter(|_| !origin.is_repeatable()));
    let mut kept = Kept::Memory(Vec::new());
    let result = backup::extract(from, selector, now_ms(), &mut |bytes| kept.append(bytes, &name, directory));
    let (contents, requirements) = result.map_err(|error| origin.describe(error))?;
    let is_selection = !matches!(kept, Kept::Nothing);
    match kept {
        Kept::Memory(bytes) => *origin = Origin::Memory { name, bytes: Bytes::from(bytes) },
        Kept::File(input) => *origin = Origin::of_file(input),
        Kept::Nothing => {}
    }
    Ok(Verified { contents, requirements, is_selection })
}

impl Kept {
    fn append(&mut self, chunk: &[u8], name: &str, directory: Option<&Path>) -> Result<(), String> {
        match self {
            Kept::Memory(bytes) if bytes.len() + chunk.len() <= MEMORY_BYTES_MAX => {
                bytes.extend_from_slice(chunk)
            }
            Kept::Memory(bytes) => {
                let file =
                    directory.map(|directory| Input::spool(name, bytes.as_slice().chain(chunk), directory));
                *self =
                    file.transpose().map_err(|failure| failure.message)?.map_or(Kept::Nothing, Kept::File);
            }
            Kept::File(input) => {
                input.file.write_all(chunk).map_err(|error| {
                    format!("cannot copy the selected keys: {error}; give a --temp-dir or TMPDIR with room for them")
                })?;
                input.bytes = input.bytes.map(|bytes| bytes + chunk.len() as u64);
            }
            Kept::Nothing => {}
        }
        Ok(())
    }
}

/// Offers the core to other threads between two slices of the input.
struct Yielding<R> {
    from: R,
    yielder: Yielder,
}

impl<R: Read> Read for Yielding<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.yielder.step_aside();
        let length = buffer.len().min(SLICE_BYTES);
        self.from.read(&mut buffer[..length])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_selection_moves_to_a_file_or_is_dropped() {
        let (dir, chunk) = (tempfile::tempdir().unwrap(), vec![7; MEMORY_BYTES_MAX]);
        let keep = |directory: Option<&Path>| {
            let mut kept = Kept::Memory(Vec::new());
            for chunk in [&b"head"[..], &chunk, b"tail"] {
                kept.append(chunk, "backup", directory).unwrap();
            }
            kept
        };
        assert!(matches!(keep(None), Kept::Nothing));
        let Kept::File(input) = keep(Some(dir.path())) else { panic!("the keys are not in a file") };
        let mut bytes = Vec::new();
        input.rewound().unwrap().read_to_end(&mut bytes).unwrap();
        assert!(bytes == [&b"head"[..], &chunk, b"tail"].concat());
        assert_eq!(input.bytes, Some(bytes.len() as u64));
    }
}
