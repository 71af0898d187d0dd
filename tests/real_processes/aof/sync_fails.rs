//! Simulates fsync failures: an `LD_PRELOAD` library returns EIO for AOF files while a trigger file exists.

use super::{check_aof, info};
use crate::support::{Process, Wire, eventually};
use std::path::{Path, PathBuf};
use std::process::Command;
use vedette::base::resp::Reply;

const SHIM: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int fails(int fd) {
    char link[64], path[4096];
    const char *trigger = getenv("SYNC_FAILS_WHILE");
    if (!trigger || access(trigger, F_OK) != 0) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    // That of the directory, once, when its list names this file.
    const char *named = getenv("DIRECTORY_SYNC_FAILS_FOR"), *directory = "appendonlydir";
    if (named) {
        static int failed;
        char list[4200], text[4096] = "";
        if (length < 13 || strcmp(path + length - 13, directory) != 0 || failed) return 0;
        snprintf(list, sizeof list, "%s/appendonly.aof.manifest", path);
        FILE *file = fopen(list, "r");
        if (!file) return 0;
        text[fread(text, 1, sizeof text - 1, file)] = 0;
        fclose(file);
        return failed = strstr(text, named) != NULL;
    }
    return strstr(path, "appendonly.aof") != NULL;
}

int fdatasync(int fd) {
    if (fails(fd)) { errno = EIO; return -1; }
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(fd);
}

int fsync(int fd) {
    if (fails(fd)) { errno = EIO; return -1; }
    return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(fd);
}
"#;

fn shim(dir: &Path) -> PathBuf {
    let (source, library) = (dir.join("shim.c"), dir.join("shim.so"));
    std::fs::write(&source, SHIM).unwrap();
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .status()
        .unwrap();
    assert!(built.success());
    library
}

fn check_fsync_failure(fsync: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (library, trigger) = (shim(dir.path()), dir.path().join("fail"));
    let mut server = Process::vedette_with(
        &["--appendonly", "yes", "--appendfsync", fsync],
        &[("LD_PRELOAD", library.to_str().unwrap()), ("SYNC_FAILS_WHILE", trigger.to_str().unwrap())],
    );
    let port = server.port;
    let filler = std::thread::spawn(move || {
        let mut wire = Wire::connect(port);
        let mut acknowledged = 0;
        loop {
            match wire.try_ask(&["SET", &format!("key:{acknowledged}"), "value"]) {
                Some(reply) if reply.is_ok() => acknowledged += 1,
                // Retry a refused write until the crash closes the connection.
                Some(_) => std::thread::sleep(std::time::Duration::from_millis(5)),
                None => return acknowledged,
            }
        }
    });
    let mut wire = server.connect();
    eventually("some are acknowledged", || wire.line("EXISTS key:50") == Reply::Integer(1));
    std::fs::write(&trigger, "").unwrap();
    eventually("writing fails", || info(&mut wire, "aof_last_write_status") == "err");
    let refused = format!("{:?}", wire.line("SET other 1"));
    assert!(refused.contains("MISCONF Errors writing to the AOF file"), "{refused}");
    assert!(wire.line("GET other").error().is_none(), "reads go on");
    std::fs::remove_file(&trigger).unwrap();
    eventually("a new base is on disk and writes are accepted", || wire.line("SET other 1").is_ok());
    let keys = wire.line("DBSIZE").as_integer().unwrap();
    eventually("more are acknowledged", || wire.line("DBSIZE").as_integer() > Some(keys + 50));
    server.kill();
    let acknowledged: i64 = filler.join().unwrap();
    server.restart();
    let mut wire = server.connect();
    for number in 0..acknowledged {
        assert_eq!(wire.line(&format!("EXISTS key:{number}")), Reply::Integer(1), "key:{number}");
    }
    assert_eq!(wire.line("GET other").as_str(), Some("1"));
    check_aof(&server.path("appendonlydir/appendonly.aof.manifest"));
}

#[test]
fn fsync_failure_refuses_writes_and_recovers_with_always() {
    check_fsync_failure("always");
}

#[test]
fn fsync_failure_refuses_writes_and_recovers_with_everysec() {
    check_fsync_failure("everysec");
}

/// If the directory fsync fails, the new manifest may still be on disk, so the file it names must not be
/// deleted.
#[test]
fn failed_directory_fsync_keeps_files_named_in_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let (library, trigger) = (shim(dir.path()), dir.path().join("fail"));
    let mut server = Process::vedette_with(
        &["--appendonly", "yes", "--appendfsync", "always"],
        &[
            ("LD_PRELOAD", library.to_str().unwrap()),
            ("SYNC_FAILS_WHILE", trigger.to_str().unwrap()),
            ("DIRECTORY_SYNC_FAILS_FOR", ".2.incr.aof"),
        ],
    );
    let mut wire = server.connect();
    assert!(wire.line("SET before 1").is_ok());
    std::fs::write(&trigger, "").unwrap();
    wire.line("BGREWRITEAOF");
    let manifest = server.path("appendonlydir/appendonly.aof.manifest");
    eventually("the manifest names a new file", || {
        let text = std::fs::read_to_string(&manifest).unwrap_or_default();
        text.lines().any(|line| line.contains(".incr.aof") && !line.contains(".1.incr.aof"))
    });
    eventually("writes are accepted", || wire.line("SET after 1").is_ok());
    server.kill();
    std::fs::remove_file(&trigger).unwrap();
    server.restart();
    assert_eq!(server.connect().line("EXISTS before after"), Reply::Integer(2));
    check_aof(&manifest);
}

/// After a process crash the end of the file may be in the page cache only, yet the server reports it as fsynced.
#[test]
fn startup_syncs_the_loaded_file() {
    let mut server = Process::vedette(&["--appendonly", "yes", "--appendfsync", "no"]);
    assert!(server.connect().line("SET a 1").is_ok());
    server.kill();
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new("timeout")
        .args(["20", env!("CARGO_BIN_EXE_vedette"), "server", "--bind", "127.0.0.1", "--appendonly", "yes"])
        .args(["--port", &server.port.to_string(), "--dir"])
        .arg(server.dir())
        .env("LD_PRELOAD", shim(dir.path()))
        .env("SYNC_FAILS_WHILE", dir.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && text.contains("Input/output error"), "{text}");
}
