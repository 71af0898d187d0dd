//! Checks the contents of a real AOF directory after each step.

use super::folder::MODE;
use super::manifest::Part;
use super::{BaseKind, Folder, Log};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn folder(dir: &Path) -> Folder {
    Folder::new(dir.join("appendonlydir"), "appendonly.aof")
}

#[test]
fn base_replaces_files_before_its_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    let manifest = folder.begin(BaseKind::Snapshot, |path| fs::write(path, "base1")).unwrap();
    let mut log = Log::open(folder.clone(), manifest).unwrap();
    log.append(b"one").unwrap();
    log.rotate(false).unwrap().unwrap();
    let mode = |name: &str| fs::metadata(folder.path(name)).unwrap().permissions().mode() & 0o777;
    // A file created with the default mode shows the effect of the umask.
    let plain = mode("appendonly.aof.1.base.rdb");
    assert_eq!(mode("appendonly.aof.2.incr.aof"), plain & MODE);
    assert_eq!(mode("appendonly.aof.manifest"), plain & MODE);
    log.append(b"two").unwrap();
    assert_eq!(log.bytes(), 11);
    let listed = folder.manifest().unwrap().unwrap();
    assert_eq!(listed.increments.len(), 2, "both files are listed until the base is installed");
    fs::write(folder.new_base_path(), "REDIS!").unwrap();
    log.take_base().unwrap();
    assert_eq!(
        names(folder.dir()),
        ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof", "appendonly.aof.manifest"]
    );
    assert_eq!(log.bytes(), 9);
    log.append(b"three").unwrap();
    assert_eq!(fs::read(folder.path("appendonly.aof.2.incr.aof")).unwrap(), b"twothree");
    let mut log = Log::open(folder.clone(), folder.manifest().unwrap().unwrap()).unwrap();
    log.append(b"!").unwrap();
    assert_eq!(fs::read(folder.path("appendonly.aof.2.incr.aof")).unwrap(), b"twothree!");
}

#[test]
fn fresh_file_is_unlisted_until_its_base_is_installed() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    let manifest = folder.begin(BaseKind::Snapshot, |path| fs::write(path, "old")).unwrap();
    let before = folder.manifest().unwrap();
    let mut log = Log::open(folder.clone(), manifest).unwrap();
    log.append(b"old").unwrap();
    log.rotate(true).unwrap().unwrap();
    log.append(b"first attempt").unwrap();
    log.rotate(true).unwrap().unwrap();
    log.append(b"new").unwrap();
    assert_eq!(folder.manifest().unwrap(), before);
    fs::write(folder.new_base_path(), "REDIS").unwrap();
    log.take_base().unwrap();
    log.append(b"er").unwrap();
    let listed = folder.manifest().unwrap().unwrap();
    assert_eq!(listed.increments.len(), 1);
    assert_eq!(fs::read(folder.path(&listed.increments[0].name)).unwrap(), b"newer");
    assert_eq!(names(folder.dir()).len(), 3);
    assert!(log.take_base().is_err(), "one base, one rotation");
}

#[test]
fn clean_removes_only_crash_leftovers() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    let mut manifest = folder.begin(BaseKind::Snapshot, |path| fs::write(path, "base")).unwrap();
    manifest.history.push(Part { name: "appendonly.aof.0.incr.aof".into(), seq: 9 });
    fs::write(folder.path("appendonly.aof.0.incr.aof"), "x").unwrap();
    fs::write(folder.new_base_path(), "x").unwrap();
    fs::write(folder.path("mine"), "x").unwrap();
    folder.clean(&mut manifest, false).unwrap();
    assert_eq!(
        names(folder.dir()),
        ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof", "appendonly.aof.manifest", "mine"]
    );
    assert!(folder.has_files() && manifest.history.is_empty());
}

/// The setting that keeps history files can be turned off between startup and the writer's first iteration.
/// The files must be deleted then, not at the next start.
#[test]
fn history_is_deleted_when_setting_changes_before_first_use() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    let mut manifest = folder.begin(BaseKind::Snapshot, |path| fs::write(path, "base")).unwrap();
    manifest.history.push(Part { name: "appendonly.aof.0.incr.aof".into(), seq: 9 });
    fs::write(folder.path("appendonly.aof.0.incr.aof"), "x").unwrap();
    folder.clean(&mut manifest, true).unwrap();
    let mut log = Log::open(folder.clone(), manifest).unwrap();
    assert_eq!(names(folder.dir()).len(), 4);
    log.set_keeps_history(false);
    assert_eq!(names(folder.dir()).len(), 3);
}
