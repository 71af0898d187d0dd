//! Signals that files should be reloaded, on SIGHUP or when one changes. Does not read the files.

use parking_lot::Mutex;
use rustix::time::{ClockId, Timespec, clock_gettime};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// A change is reported after 2 consecutive polls agree, so that a file is not read while it is being
/// written.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReloadReason {
    Signal,
    Changed,
}

/// Size, ctime and inode of each file; `None` for a missing file. Uses ctime because an unreadable file may
/// be fixed by changing only its owner.
type FileStamps = Vec<(PathBuf, Option<(u64, i64, i64, u64)>)>;

/// What [`prepare`] keeps for the first [`watch`]. It is global, like the signal handler.
static STARTUP: Mutex<Option<(Signal, Timespec)>> = Mutex::new(None);

/// Call it before a daemon reads its files. A SIGHUP or a change during the start then causes a reload as soon as
/// [`watch`] runs. Otherwise the signal would end the process, and the change would be missed.
pub(crate) fn prepare() {
    // File times come from the coarse clock, which lags behind the precise one.
    let started = clock_gettime(ClockId::RealtimeCoarse);
    // Any later runtime delivers the signal. It also meets and reports the same errors.
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else { return };
    let _entered = runtime.enter();
    *STARTUP.lock() = signal(SignalKind::hangup()).ok().map(|hangup| (hangup, started));
}

/// Sends a message whenever a reload is due. `paths` is called for each poll. Needs a tokio runtime, and
/// stops when the receiver is dropped.
pub(crate) fn watch(
    paths: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static,
) -> std::io::Result<mpsc::Receiver<ReloadReason>> {
    let (hangup, started) = STARTUP.lock().take().unzip();
    let mut hangup = hangup.map_or_else(|| signal(SignalKind::hangup()), Ok)?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut known = stat_files(paths()).await;
        if let Some(started) = started
            && has_changed_since(paths(), started).await
        {
            known.clear();
        }
        let mut unsettled: Option<FileStamps> = None;
        loop {
            let why = tokio::select! {
                _ = hangup.recv() => {
                    known = stat_files(paths()).await;
                    unsettled = None;
                    Some(ReloadReason::Signal)
                }
                () = tokio::time::sleep(POLL_INTERVAL) => {
                    let now = stat_files(paths()).await;
                    if now == known {
                        unsettled = None;
                        None
                    } else if unsettled.as_ref() == Some(&now) {
                        known = now;
                        unsettled = None;
                        Some(ReloadReason::Changed)
                    } else {
                        unsettled = Some(now);
                        None
                    }
                }
                () = sender.closed() => return,
            };
            if let Some(why) = why
                && sender.send(why).await.is_err()
            {
                return;
            }
        }
    });
    Ok(receiver)
}

/// Ignores pipes, which cannot be read again.
async fn has_changed_since(paths: Vec<PathBuf>, time: Timespec) -> bool {
    let check = move || {
        let files = paths.iter().filter(|path| path.is_file());
        // A new symbolic link can lead to an old file.
        let links = files
            .clone()
            .flat_map(|path| path.ancestors())
            .flat_map(std::fs::symlink_metadata)
            .filter(std::fs::Metadata::is_symlink);
        files
            .flat_map(std::fs::metadata)
            .chain(links)
            .any(|meta| (meta.ctime(), meta.ctime_nsec()) >= (time.tv_sec, time.tv_nsec))
    };
    tokio::task::spawn_blocking(check).await.unwrap_or_default()
}

/// Runs on a blocking thread so that a hung file system cannot stall the loop.
async fn stat_files(paths: Vec<PathBuf>) -> FileStamps {
    let look = move || {
        let one = |path: PathBuf| {
            let meta = std::fs::metadata(&path).ok();
            let seen = meta.map(|meta| (meta.size(), meta.ctime(), meta.ctime_nsec(), meta.ino()));
            (path, seen)
        };
        paths.into_iter().map(one).collect()
    };
    tokio::task::spawn_blocking(look).await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn change_is_reported_once_stable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        std::fs::write(&path, "one").unwrap();
        let (polls, mut polls_begun) = tokio::sync::watch::channel(0_u32);
        let mut reloads = watch({
            let paths = vec![path.clone(), dir.path().join("absent")];
            move || {
                polls.send_modify(|count| *count += 1);
                paths.clone()
            }
        })
        .unwrap();
        // A write before the end of the first poll would not count as a change.
        polls_begun.wait_for(|count| *count >= 2).await.unwrap();
        std::fs::write(&path, "two and more").unwrap();
        let why = tokio::time::timeout(Duration::from_secs(20), reloads.recv()).await.unwrap();
        assert_eq!(why, Some(ReloadReason::Changed));
        // A permission change must trigger a reload too, because it can make an unreadable key readable.
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        let why = tokio::time::timeout(Duration::from_secs(20), reloads.recv()).await.unwrap();
        assert_eq!(why, Some(ReloadReason::Changed));
    }
}
