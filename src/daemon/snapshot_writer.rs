//! A thread that packs and writes snapshots, so that neither the engine nor its loop ever waits for the disk
//! or for a compressor.
//! What it has to say goes to the loop as inputs of the engine.

use crate::disk::snapshot::SnapshotFile;
use crate::net::courtesy::{Courtesy, lower_priority};
use crate::rdb::{Packing, Part};
use crate::server::Input;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

/// It rests as long as it worked, while nobody waits for it. A machine or a container that may use so much of its processors
/// and no more is stopped for tens of milliseconds when one thread more runs without a break, and every request with it.
const REST_MAX: Duration = Duration::from_millis(20);

/// And it writes no faster than this, about the pace of Redis' fork. The host of a virtual machine charges what its disk does to
/// the same allowance, and the append-only file has to get its syncs through the same disk.
const BYTES_PER_SECOND_MAX: u64 = 125_000_000;

/// After a part of so many bytes. Parts grow when writes outrun the walk, and the rest does not grow with them.
fn rest(worked: Duration, bytes: usize) -> Duration {
    let paced = Duration::from_micros(bytes as u64 * 1_000_000 / BYTES_PER_SECOND_MAX);
    paced.saturating_sub(worked).max(worked).min(REST_MAX)
}

pub enum Order {
    Begin,
    /// The base of the append-only file.
    BeginBase,
    Part {
        part: Part,
        in_haste: bool,
    },
    End,
}

/// Starts the thread for snapshots under `path` and bases under `base`; it ends with the sender.
pub fn start(
    path: PathBuf,
    base: PathBuf,
    tell: impl Fn(Input) + Send + 'static,
) -> std::io::Result<Sender<Order>> {
    let (orders, inbox) = channel();
    std::thread::Builder::new().name("snapshot".into()).spawn(move || {
        lower_priority();
        let mut file: Option<SnapshotFile> = None;
        let mut current = &path;
        let mut packing = Packing::default();
        let mut courtesy = Courtesy::begin();
        for order in inbox {
            if matches!(order, Order::Begin | Order::BeginBase) {
                packing = Packing::default();
                courtesy = Courtesy::begin();
            }
            let result = match order {
                Order::Begin => {
                    current = &path;
                    SnapshotFile::create(current).map(|new| file = Some(new))
                }
                Order::BeginBase => {
                    current = &base;
                    create_base(current).map(|new| file = Some(new))
                }
                Order::Part { part, in_haste } => {
                    let began = Instant::now();
                    let mut between = || {
                        if !in_haste {
                            courtesy.step_aside()
                        }
                    };
                    let bytes = packing.pack(part, &mut between);
                    let result = file.as_mut().map_or(Ok(()), |file| file.append(&bytes));
                    tell(Input::SnapshotPartWritten);
                    if !in_haste {
                        std::thread::sleep(rest(began.elapsed(), bytes.len()));
                    }
                    result
                }
                Order::End => match file.take() {
                    // It failed before; that was told then.
                    None => Ok(()),
                    Some(file) => file.publish().map(|()| tell(Input::SnapshotEnded { result: Ok(()) })),
                },
            };
            if let Err(error) = result {
                if let Some(file) = file.take() {
                    file.abandon();
                }
                tell(Input::SnapshotEnded { result: Err(complaint(current, &error)) });
            }
        }
    })?;
    Ok(orders)
}

/// Its directory may not be there yet: the log was turned on while running.
fn create_base(path: &Path) -> std::io::Result<SnapshotFile> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    SnapshotFile::create(path)
}

fn complaint(path: &Path, error: &std::io::Error) -> String {
    format!("{} cannot be written ({error}); free space or give this user access", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_rests_for_the_processor_or_for_the_disk_and_never_for_long() {
        let ms = Duration::from_millis;
        assert_eq!(rest(ms(3), 1000), ms(3));
        assert_eq!(rest(ms(1), 1_000_000), ms(7));
        assert_eq!(rest(ms(1), 1 << 30), REST_MAX);
    }
}
