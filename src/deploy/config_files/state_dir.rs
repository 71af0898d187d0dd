//! Keeps a sentinel's Raft log out of directories that the system empties.
//!
//! Redis' sample `sentinel.conf` has `dir /tmp`. That is harmless for Redis Sentinel, which stores its state by
//! replacing the file itself. The file's directory is therefore writable and lasting, and takes the Raft log.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::sentinel_conf::LOG_DIR_PREFIX;
use crate::sentinel::io::has_state;
use std::path::{Path, PathBuf};

const SAMPLE_DIR: &str = "/tmp";
/// Emptied at boot, or cleared of old files.
const TEMPORARY: [&str; 5] = [SAMPLE_DIR, "/var/tmp", "/run", "/var/run", "/dev/shm"];

fn is_temporary(dir: &Path) -> bool {
    TEMPORARY.iter().any(|root| dir.starts_with(root))
}

fn folder_of(file: &Path) -> Option<PathBuf> {
    Some(std::path::absolute(file).ok()?.parent()?.to_owned())
}

/// The directory beside the sentinel.conf `file` that replaces `dir`, if that comes from `dir /tmp`.
fn substitute(file: &Path, dir: &Path) -> Option<PathBuf> {
    let name = dir.strip_prefix(SAMPLE_DIR).ok()?.to_str().filter(|name| name.starts_with(LOG_DIR_PREFIX))?;
    // Containers with a `/tmp` each may share the directory of their files.
    let name = format!("{name}-{}", file.file_name()?.to_str()?);
    Some(folder_of(file).filter(|folder| !is_temporary(folder))?.join(name))
}

/// The substitute for `dir`, if it holds the sentinel's state. State in `dir` comes first, because earlier releases
/// store it there.
pub(super) fn used_substitute(file: &Path, dir: &Path) -> Option<PathBuf> {
    substitute(file, dir).filter(|other| !has_state(dir) && has_state(other))
}

/// Moves `config.dir` of a sentinel that runs from the sentinel.conf `file` to its substitute, if that is in use or
/// can be. `lists_sentinels`: the file names the other sentinels, so they do not share it.
pub(crate) fn settle(file: &Path, lists_sentinels: bool, config: &mut SentinelConfig) {
    if config.observe {
        return;
    }
    // Without an id, sentinels that share one file would get the same name.
    let is_unique = lists_sentinels || !config.founds();
    let can_create = |other: &PathBuf| {
        let is_writable = |folder| rustix::fs::access(folder, rustix::fs::Access::WRITE_OK).is_ok();
        is_unique && !has_state(&config.dir) && other.parent().is_some_and(is_writable)
    };
    let other =
        used_substitute(file, &config.dir).or_else(|| substitute(file, &config.dir).filter(can_create));
    if let Some(other) = other {
        config.dir = other;
    }
}

/// The warning about a temporary `dir`. A trial whose files are all in one temporary folder gets none.
pub(crate) fn warning(file: &Path, dir: &Path) -> Option<String> {
    let is_root = |folder: &Path| TEMPORARY.iter().any(|root| Path::new(root).starts_with(folder));
    let dir = std::path::absolute(dir).ok()?;
    let is_trial = folder_of(file).is_some_and(|folder| !is_root(&folder) && dir.starts_with(folder));
    let root = TEMPORARY.iter().find(|root| dir.starts_with(root)).filter(|_| !is_trial)?;
    Some(format!(
        "the system empties {root}, and if every sentinel loses its Raft log there, clients can be sent to a former \
         master; set `dir` to a directory that survives a reboot, and move any log there while the sentinel is stopped"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::sentinel_conf::{self, Fleet};

    #[test]
    fn the_log_of_a_file_with_the_sample_dir_is_beside_it_unless_one_is_in_tmp() {
        // A writable directory whose path does not begin with a temporary one.
        let lasting = tempfile::tempdir_in("/proc/self/root/tmp").unwrap();
        let file = lasting.path().join("sentinel.conf");
        let in_tmp = tempfile::Builder::new().prefix(LOG_DIR_PREFIX).tempdir_in(SAMPLE_DIR).unwrap();
        let name = format!("{}-sentinel.conf", in_tmp.path().file_name().unwrap().display());
        let beside = lasting.path().join(name);
        let settled = |file: &Path, fleet: &Fleet, lists_sentinels| {
            let text = "dir /tmp\nsentinel monitor m 127.0.0.1 6379 2\n";
            let (mut config, _) = sentinel_conf::read(text, fleet, None).unwrap();
            assert!(substitute(Path::new("/etc/sentinel.conf"), &config.dir).is_some());
            config.dir = in_tmp.path().to_owned();
            settle(file, lists_sentinels, &mut config);
            config.dir
        };
        let with_id = super::super::placeholder_fleet();
        let without_id = Fleet { bootstrap_expect: Some(3), ..Fleet::default() };
        assert_eq!(settled(&file, &with_id, false), beside);
        assert_eq!(settled(&file, &without_id, true), beside);
        assert_eq!(settled(&file, &without_id, false), in_tmp.path());
        assert_eq!(settled(&lasting.path().join("missing/sentinel.conf"), &with_id, false), in_tmp.path());

        std::fs::create_dir(&beside).unwrap();
        std::fs::write(beside.join("founding.json"), "").unwrap();
        assert_eq!(settled(&file, &without_id, false), beside);
        std::fs::write(in_tmp.path().join("raft.redb"), "").unwrap();
        assert_eq!(settled(&file, &with_id, true), in_tmp.path());
    }

    #[test]
    fn a_temporary_dir_is_reported_unless_the_file_is_in_the_same_folder() {
        for (file, dir, is_reported) in [
            ("/etc/sentinel.conf", "/tmp/vedette-sentinel-1", true),
            ("/tmp/sentinel.conf", "/tmp/vedette-sentinel-1", true),
            ("/sentinel.conf", "/tmp/vedette-sentinel-1", true),
            ("/etc/sentinel.yaml", "/run/vedette", true),
            ("/tmp/trial/sentinel.yaml", "/tmp/trial/state", false),
            ("/etc/sentinel.yaml", "/tmpfiles", false),
        ] {
            assert_eq!(warning(Path::new(file), Path::new(dir)).is_some(), is_reported, "{file} {dir}");
        }
    }
}
