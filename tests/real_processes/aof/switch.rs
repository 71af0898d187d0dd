//! Enabling and disabling the AOF at runtime, and automatic rewrites.

use super::{await_aof_written, check_aof, info, rewrite, rewrites};
use crate::replication::content;
use crate::support::{Process, eventually};
use vedette::base::resp::Reply;

#[test]
fn enabling_aof_at_runtime_includes_existing_data() {
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    let mut wire = server.connect();
    wire.line("SET old 1");
    assert!(wire.line("CONFIG SET appendonly no").is_ok());
    assert_eq!(info(&mut wire, "aof_enabled"), "0");
    for number in 0..2000 {
        wire.line(&format!("SET key:{number} {number}"));
    }
    assert!(wire.line("CONFIG SET appendonly yes").is_ok());
    wire.line("SET new 1");
    eventually("the initial rewrite finishes", || info(&mut wire, "aof_pending_rewrite") == "0");
    wire.line("SET newer 1");
    await_aof_written(&mut wire);
    let before = content(&server);
    server.kill();
    check_aof(&server.path("appendonlydir/appendonly.aof.manifest"));
    server.restart();
    assert_eq!(content(&server), before);
}

#[test]
fn new_aof_includes_existing_rdb() {
    let saved = Process::vedette(&[]);
    let mut wire = saved.connect();
    for number in 0..500 {
        wire.line(&format!("SET key:{number} {number}"));
    }
    wire.line("SAVE");
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    server.kill();
    std::fs::remove_dir_all(server.path("appendonlydir")).unwrap();
    std::fs::copy(saved.path("dump.rdb"), server.path("dump.rdb")).unwrap();
    server.restart();
    let mut wire = server.connect();
    assert_eq!(wire.line("DBSIZE"), Reply::Integer(500));
    wire.line("SET after 1");
    await_aof_written(&mut wire);
    server.kill();
    server.restart();
    assert_eq!(server.connect().line("DBSIZE"), Reply::Integer(501));
}

#[test]
fn aof_growth_triggers_rewrite() {
    let server = Process::vedette(&[
        "--appendonly",
        "yes",
        "--auto-aof-rewrite-min-size",
        "64kb",
        "--auto-aof-rewrite-percentage",
        "50",
    ]);
    let mut wire = server.connect();
    let value = "x".repeat(1000);
    let mut number = 0;
    eventually("two automatic rewrites", || {
        for _ in 0..100 {
            wire.ask(&["SET", "same", &value]);
            number += 1;
        }
        rewrites(&mut wire) >= 2
    });
    let size: u64 = info(&mut wire, "aof_current_size").parse().unwrap();
    assert!(size < number * 1000, "{size} bytes after {number} writes");
}

#[test]
fn waitaof_reports_local_fsync() {
    let server = Process::vedette(&["--appendonly", "yes", "--appendfsync", "everysec"]);
    let mut wire = server.connect();
    wire.line("SET a 1");
    assert_eq!(wire.line("WAITAOF 1 0 20000"), Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)]));
    assert_eq!(wire.line("WAITAOF 0 1 10"), Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)]));
    assert!(wire.line("WAITAOF 2 0 0").error().is_some());
    assert!(wire.line("WAITAOF 1 -1 0").error().is_some());
    wire.line("CONFIG SET appendonly no");
    let refused = wire.line("WAITAOF 1 0 0");
    assert!(format!("{refused:?}").contains("appendonly is disabled"), "{refused:?}");
}

#[test]
fn bgrewriteaof_works_without_enabling_aof() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    for round in 1..=2 {
        assert!(wire.line(&format!("SET key:{round} value")).is_ok());
        rewrite(&mut wire);
        assert_eq!(info(&mut wire, "aof_enabled"), "0");
        check_aof(&server.path("appendonlydir/appendonly.aof.manifest"));
    }
    assert!(wire.line("SET later value").is_ok());
    assert!(wire.line("CONFIG SET appendonly yes").is_ok());
    eventually("the AOF is enabled", || info(&mut wire, "aof_enabled") == "1");
}

#[test]
fn disabling_aof_ends_its_first_rewrite() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    wire.line("DEBUG POPULATE 100000");
    // One write, so that the rewrite cannot finish between the commands.
    wire.send_raw(b"CONFIG SET appendonly yes\r\nCONFIG SET appendonly no\r\nBGSAVE\r\n");
    let replies = [wire.next().unwrap(), wire.next().unwrap(), wire.next().unwrap()];
    assert_eq!(replies[2].as_str(), Some("Background saving started"), "{replies:?}");
    eventually("the snapshot is written", || server.path("dump.rdb").exists());
    let files = std::fs::read_dir(server.path("appendonlydir")).into_iter().flatten().flatten();
    assert_eq!(files.filter(|file| file.file_name().to_string_lossy().ends_with(".part")).count(), 0);
}

#[test]
fn a_base_of_commands_begins_with_a_timestamp() {
    let directives =
        ["--appendonly", "yes", "--aof-timestamp-enabled", "yes", "--aof-use-rdb-preamble", "no"];
    let server = Process::vedette(&directives);
    let mut wire = server.connect();
    wire.line("SET a 1");
    rewrite(&mut wire);
    let mut files = std::fs::read_dir(server.path("appendonlydir")).unwrap().map(|file| file.unwrap().path());
    let base = files.find(|path| path.to_string_lossy().ends_with(".base.aof")).unwrap();
    assert!(std::fs::read(base).unwrap().starts_with(b"#TS:"));
    check_aof(&server.path("appendonlydir/appendonly.aof.manifest"));
}
