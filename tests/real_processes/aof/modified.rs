//! A supervised server keeps its replication position only if its data files are the ones that it wrote.

use super::{check_aof, files, last_increment, rewrite};
use crate::replication::info;
use crate::support::{Process, eventually};
use std::fs;
use std::path::{Path, PathBuf};
use vedette::server::persistence::integrity::ShutdownPosition;

const INCR: &str = "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
pub(super) const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

pub(super) fn edit(path: &Path, change: impl FnOnce(&str) -> String) {
    let text = fs::read_to_string(path).unwrap();
    let changed = change(&text);
    assert_ne!(changed, text);
    fs::write(path, changed).unwrap();
}

fn without_lines(text: &str, part: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.contains(part)).collect()
}

pub(super) fn base(server: &Process) -> PathBuf {
    server.path("appendonlydir").join(files(server).iter().find(|name| name.contains(".base.")).unwrap())
}

pub(super) fn run(server: &Process, lines: &[&str]) {
    let mut wire = server.connect();
    lines.iter().for_each(|line| assert_eq!(wire.line(line).error(), None, "{line}"));
}

/// Returns the new replication ID.
fn promote(server: &Process, epoch: u64) -> String {
    let mut wire = server.connect();
    assert!(wire.line(&format!("VEDETTE PROMOTE g {epoch}")).is_ok());
    let mut stamp = 0;
    for _ in 0..2 {
        let reply = wire.line(&format!("VEDETTE LEASE g {epoch} 60000 {stamp} 0 1 127.0.0.1:1"));
        stamp = reply.as_array().unwrap()[0].as_integer().unwrap();
    }
    info(&mut wire, "master_replid").unwrap()
}

/// A master with writes before and after a rewrite. Its first base file is kept as `old-base`.
pub(super) fn start(directives: &[&str]) -> (Process, String) {
    let server = Process::vedette(&[&["--appendonly", "yes"], directives].concat());
    let replid = promote(&server, 1);
    fs::copy(base(&server), server.path("old-base")).unwrap();
    run(&server, &["SET a first"]);
    rewrite(&mut server.connect());
    run(&server, &["SET b second", "INCR n", "MULTI", "SET c 1", "SET d 1", "EXEC"]);
    (server, replid)
}

/// Restarts the server, and checks that it reports modified files exactly if it drops the ID.
pub(super) fn keeps_position(server: &mut Process, replid: &str) -> bool {
    server.restart();
    let mut wire = server.connect();
    eventually("the data is loaded", || super::info(&mut wire, "loading") == "0");
    let is_kept = info(&mut wire, "master_replid").as_deref() == Some(replid);
    assert_eq!(info(&mut wire, "vedette_modified_files").as_deref(), (!is_kept).then_some("loaded"));
    is_kept
}

#[test]
fn every_kind_of_change_starts_a_new_history() {
    let changes: [fn(&Process); 7] = [
        |server| edit(&last_increment(server), |text| text.replace(INCR, "")),
        |server| edit(&last_increment(server), |text| text.replace("second", "SECOND")),
        |server| edit(&last_increment(server), |text| format!("{text}{INCR}")),
        |server| {
            let without_batch =
                |text: &str| text.split_inclusive("#B:").filter(|part| !part.contains(INCR)).collect();
            edit(&last_increment(server), without_batch);
        },
        |server| edit(&last_increment(server), |text| without_lines(&text.replace(INCR, ""), "#C:")),
        |server| fs::rename(server.path("old-base"), base(server)).unwrap(),
        |server| edit(&server.path(MANIFEST), |text| without_lines(text, "type b")),
    ];
    for (number, change) in changes.iter().enumerate() {
        let (mut server, replid) = start(&[]);
        server.kill();
        change(&server);
        assert!(!keeps_position(&mut server, &replid), "change {number}");
    }
}

#[test]
fn modified_data_is_reported_until_the_server_is_promoted() {
    let (mut server, replid) = start(&["--aof-use-rdb-preamble", "no", "--aof-timestamp-enabled", "yes"]);
    server.terminate();
    assert!(keeps_position(&mut server, &replid));
    server.kill();
    edit(&base(&server), |text| text.replace("first", "FIRST"));
    assert!(!keeps_position(&mut server, &replid));
    server.terminate();
    assert!(!keeps_position(&mut server, &replid));
    let replid = promote(&server, 2);
    assert_eq!(info(&mut server.connect(), "master_replid2"), Some("0".repeat(40)));
    super::await_aof_written(&mut server.connect());
    server.kill();
    assert!(keeps_position(&mut server, &replid));
}

#[test]
fn a_torn_tail_and_an_unfinished_rewrite_keep_the_position() {
    let (mut server, replid) = start(&["--aof-disable-auto-gc", "yes"]);
    server.kill();
    check_aof(&server.path(MANIFEST));
    edit(&last_increment(&server), |text| text[..text.rfind("EXEC").unwrap()].to_owned());
    assert!(keeps_position(&mut server, &replid));
    let replid = promote(&server, 2);
    run(&server, &["INCR n"]);
    server.kill();
    let parts = [("1.base.rdb", 1, 'b'), ("1.incr.aof", 1, 'i'), ("2.incr.aof", 2, 'i')];
    let lines = parts.map(|(name, seq, kind)| format!("file appendonly.aof.{name} seq {seq} type {kind}\n"));
    fs::write(server.path(MANIFEST), lines.concat()).unwrap();
    assert!(keeps_position(&mut server, &replid));
    server.kill();
    edit(&server.path(MANIFEST), |text| without_lines(text, "1.incr"));
    assert!(!keeps_position(&mut server, &replid));
}

#[test]
fn a_tail_that_is_cut_after_a_clean_shutdown_is_a_change() {
    let (mut server, replid) = start(&[]);
    server.terminate();
    edit(&last_increment(&server), |text| text[..text.find(INCR).unwrap()].to_owned());
    assert!(!keeps_position(&mut server, &replid));
    server.kill();
    assert!(!keeps_position(&mut server, &replid));
}

#[test]
fn a_snapshot_that_is_replaced_after_a_clean_shutdown_is_a_change() {
    let mut server = Process::vedette(&["--save", "3600 1"]);
    let replid = promote(&server, 1);
    run(&server, &["SET a 1", "SAVE"]);
    let backup = fs::read(server.path("dump.rdb")).unwrap();
    run(&server, &["DEL a"]);
    server.terminate();
    assert!(keeps_position(&mut server, &replid));
    server.terminate();
    fs::write(server.path("dump.rdb"), backup).unwrap();
    assert!(!keeps_position(&mut server, &replid));
}

#[test]
fn stored_formats_stay_readable() {
    let position = include_str!("../../released/level-8/vedette.position");
    assert_eq!(ShutdownPosition::decode(position).unwrap().encode(), position);
    assert!((0..position.len()).all(|end| ShutdownPosition::decode(&position[..end]).is_none()));
    let (mut server, _) = start(&[]);
    server.kill();
    fs::remove_dir_all(server.path("appendonlydir")).unwrap();
    fs::write(server.path("appendonly.aof"), include_str!("../../released/level-8/checksums.aof")).unwrap();
    assert!(keeps_position(&mut server, &"a".repeat(40)));
}

fn run_check(server: &Process) -> std::process::Output {
    std::process::Command::new(crate::support::vedette())
        .arg("check-aof")
        .arg(server.path(MANIFEST))
        .output()
        .unwrap()
}

#[test]
fn check_aof_reports_a_wrong_checksum_until_a_rewrite() {
    let (mut server, replid) = start(&[]);
    server.kill();
    edit(&last_increment(&server), |text| text.replace("second", "SECOND"));
    assert!(!keeps_position(&mut server, &replid));
    promote(&server, 2);
    run(&server, &["SET later 1"]);
    assert_eq!(run_check(&server).status.code(), Some(1));
    rewrite(&mut server.connect());
    assert_eq!(run_check(&server).status.code(), Some(0));
}
