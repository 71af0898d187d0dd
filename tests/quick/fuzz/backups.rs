//! Fuzzes the reader of backups and the framing of a snapshot transfer.

use super::{Target, Verdict};
use std::io::Read;
use vedette::base::model::cluster::SLOT_COUNT;
use vedette::base::stdx::Rng;
use vedette::data::backup::{self, Transfer};

/// Returns its bytes in reads of at most `step`.
struct Pieces<'a> {
    bytes: &'a [u8],
    step: usize,
}

impl Read for Pieces<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let length = self.step.min(buffer.len());
        self.bytes.read(&mut buffer[..length])
    }
}

fn backup_file(input: &[u8], rng: &mut Rng) -> Verdict {
    let read =
        |step| backup::read(Pieces { bytes: input, step }, &mut |_| Ok(())).map_err(|it| it.to_string());
    let whole = read(usize::MAX);
    if whole != read(rng.usize(1..600)) {
        return Err("the result depends on how the input is split".into());
    }
    match whole.map(|contents| contents.manifest) {
        Err(error) if error.is_empty() || error.contains(char::is_control) => {
            Err(format!("the error {error:?}"))
        }
        Ok(Some(manifest)) => {
            let mut slots: Vec<_> = manifest.shards.iter().flat_map(|shard| shard.slots.iter()).collect();
            slots.sort_unstable();
            slots.into_iter().eq(0..SLOT_COUNT as u16).then_some(()).ok_or("a slot is not there once".into())
        }
        _ => Ok(()),
    }
}

fn transfer(input: &[u8], rng: &mut Rng) -> Verdict {
    let Ok(Ok(transfer)) = Transfer::begin(Pieces { bytes: input, step: rng.usize(1..600) }) else {
        return Ok(());
    };
    let mut file = Vec::new();
    let copied = backup::copy_snapshot(transfer, None, &mut file, || ());
    match (copied, backup::read(file.as_slice(), &mut |_| Ok(()))) {
        (Ok(snapshot), Ok(contents)) if contents.snapshots.first() == Some(&snapshot) => Ok(()),
        (Err(_), Err(_)) => Ok(()),
        // Servers of today do not send versions without a checksum field.
        _ if matches!(file.get(..9), Some([b'R', .., b'0', b'0', b'0', b'1'..=b'4'])) => Ok(()),
        (copied, read) => Err(format!("the copy gave {copied:?}, but reading it gave {read:?}")),
    }
}

#[test]
fn backups() {
    Target { name: "backups", mutations: 500, memory_max: 8 << 20, judge: backup_file }.run();
}

#[test]
fn snapshot_transfers() {
    Target { name: "snapshot_transfers", mutations: 200, memory_max: 8 << 20, judge: transfer }.run();
}
