//! Shows whether a directory's disk takes writes, for a process that may have written nothing for days.

use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A slower write is a fault even if it succeeds. Otherwise a hanging disk would look repaired after each write.
const WRITE_TIME_MAX: Duration = Duration::from_secs(10);

fn write_and_sync(dir: &Path) -> io::Result<()> {
    // Servers may share a directory, and `O_TMPFILE` is missing on network file systems.
    let path = dir.join(format!("temp-write-test-{:016x}", fastrand::u64(..)));
    let mut file = File::create_new(&path)?;
    std::fs::remove_file(path)?;
    // Some file systems store no block for zeros.
    file.write_all(&[0x55; 4096])?;
    file.sync_data()
}

fn check_space(dir: &Path, megabytes_min: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    // Some file systems report no size.
    match disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >> 20 >= megabytes_min {
        true => Ok(()),
        false => Err(io::Error::other(format!("less than {megabytes_min} MB is free"))),
    }
}

fn write_within(dir: &Path, limit: Duration) -> io::Result<()> {
    let began = Instant::now();
    write_and_sync(dir)?;
    match began.elapsed() < limit {
        true => Ok(()),
        false => Err(io::Error::other(format!("it takes more than {} s", limit.as_secs()))),
    }
}

/// The error of a test write, if it fails or too little space is free. It never ends while the disk hangs.
pub(crate) async fn fault(dir: &Path, free_megabytes_min: u64) -> Option<String> {
    let (dir, (sender, result)) = (dir.to_owned(), oneshot::channel());
    let test = move || {
        _ = sender
            .send(write_within(&dir, WRITE_TIME_MAX).and_then(|()| check_space(&dir, free_megabytes_min)))
    };
    // Tokio's blocking pool panics if the system refuses a thread. That refusal says nothing about the disk.
    std::thread::Builder::new().name("write-test".into()).spawn(test).ok()?;
    let error = result.await.ok()?.err()?;
    // A process at its limit of descriptors has a problem of its own.
    (!matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE))).then(|| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_test_leaves_no_file_and_reports_a_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(fault(dir.path(), 1).await, None);
        assert!(fault(dir.path(), u64::MAX).await.unwrap().ends_with("MB is free"));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(fault(&dir.path().join("gone"), 0).await.unwrap().contains("No such file"));
    }

    #[test]
    fn a_write_that_succeeds_too_late_is_a_fault() {
        let dir = tempfile::tempdir().unwrap();
        let error = write_within(dir.path(), Duration::ZERO).unwrap_err();
        assert_eq!(error.to_string(), "it takes more than 0 s");
    }
}
