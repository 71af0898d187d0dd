//! A slow reader of a snapshot delays no replica, backup or verification.

use super::{Destination, Fault, Minio};
use crate::backup::data::run;
use crate::support::fleet::{Data, Fleet, GROUP, info_field};
use crate::support::{Ended, Process, Wire, eventually, eventually_with_logs};

const EXPORT_FIELD: &str = "vedette_snapshot_export";
const YIELDED: &str = "a replica waits for a full sync";

/// A stalled transfer must not time out before a slow test has ended.
fn start(data: Data, nodes: usize) -> Fleet {
    let builder = super::group().data(data).nodes(nodes).sentinels(1).down_after_ms(10_000);
    builder.directive("repl-diskless-sync-delay", "0").directive("repl-timeout", "3600").start()
}

/// Writes more than the socket buffers and one part of an upload hold. The values do not compress.
fn fill(port: u16) {
    let (mut wire, mut value) = (Wire::connect(port), vec![0; 1 << 20]);
    for key in 0..32 {
        getrandom::fill(&mut value).unwrap();
        let mut request = Vec::new();
        vedette::base::resp::encode::command(
            &mut request,
            &[&b"SET"[..], key.to_string().as_bytes(), &value],
        );
        wire.send_raw(&request);
        assert_eq!(wire.next().unwrap().error(), None);
    }
}

/// Asks for a snapshot as `redis-cli --rdb` does, and reads none of it.
fn request_snapshot(port: u16) -> Wire {
    let mut reader = Wire::connect(port);
    run(&mut reader, &["REPLCONF capa eof", "REPLCONF rdb-only 1"]);
    reader.send(&["PSYNC", "?", "-1"]).unwrap();
    reader
}

#[track_caller]
fn await_field(port: u16, field: &str, part: &str) {
    eventually(&format!("{field} has {part}"), || {
        info_field(port, field).is_some_and(|it| it.contains(part))
    });
}

fn follow(replica: &Process, master: u16) {
    run(&mut replica.connect(), &[&format!("REPLICAOF 127.0.0.1 {master}")]);
}

/// Without the timeout, only the rules under test can end a stalled transfer.
fn filled_server(sync_delay: &str) -> Process {
    let server = Process::vedette(&["--repl-timeout", "3600", "--repl-diskless-sync-delay", sync_delay]);
    fill(server.port);
    server
}

#[test]
fn replica_aborts_an_export_whose_reader_gets_no_eof_mark() {
    let (master, replica) = (filled_server("0"), Process::vedette(&[]));
    let mut reader = request_snapshot(master.port);
    await_field(master.port, EXPORT_FIELD, "client");
    follow(&replica, master.port);
    await_field(replica.port, "master_link_status", "up");

    let received = reader.rest();
    let mark = received.windows(5).position(|bytes| bytes == b"$EOF:").unwrap() + 5;
    assert!(!received.ends_with(&received[mark..mark + 40]));
}

#[test]
fn replica_goes_first_and_shares_no_snapshot_with_an_export() {
    let (master, replica) = (filled_server("1000"), Process::vedette(&[]));
    let _reader = request_snapshot(master.port);
    follow(&replica, master.port);
    await_field(master.port, "slave1", "wait_bgsave");
    run(&mut master.connect(), &["CONFIG SET repl-diskless-sync-delay 0"]);
    await_field(replica.port, "master_link_status", "up");
}

#[test]
fn first_aof_base_aborts_an_export() {
    let server = filled_server("0");
    let mut reader = request_snapshot(server.port);
    await_field(server.port, EXPORT_FIELD, "client");
    run(&mut server.connect(), &["CONFIG SET appendonly yes"]);
    eventually("the export ends", || info_field(server.port, EXPORT_FIELD).is_none());
    assert!(reader.rest().len() < 32 << 20);
}

fn replica_syncs_during_a_stalled_upload(data: Data, replica: &Process) -> (Fleet, String) {
    let (minio, fleet) = (Minio::start(), start(data, 1));
    let (archive, master) = (Destination::s3(&minio), fleet.data[0].port);
    fill(master);
    // The delay holds the snapshot back until the store is silent.
    fleet.write(master, &["CONFIG", "SET", "repl-diskless-sync-delay", "1000"]);
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    let await_log =
        |text: &str| eventually_with_logs(text, || archiver.log(), || archiver.log().contains(text));
    await_log("taking a snapshot");
    minio.set(Fault::Silence);
    fleet.write(master, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    eventually("the upload begins", || !minio.proxy.requests("POST", "uploads").is_empty());

    follow(replica, master);
    await_field(replica.port, "master_link_status", "up");
    minio.set(Fault::None);
    await_log(&format!("from 127.0.0.1:{master} failed"));
    (fleet, archiver.log())
}

#[test]
fn bundled_master_aborts_a_stalled_upload_for_a_replica() {
    let (fleet, _) = replica_syncs_during_a_stalled_upload(Data::Bundled, &Process::vedette(&[]));
    fleet.data[0].await_log(&format!("aborted: {YIELDED}"));
}

#[test]
fn stalled_upload_yields_to_a_replica_of_a_stock_master() {
    let (_, log) = replica_syncs_during_a_stalled_upload(Data::Stock, &Process::redis(&[]));
    assert!(log.contains(YIELDED), "{log}");
}

#[test]
fn backup_into_a_full_pipe_yields_to_a_replica_of_a_stock_master() {
    let (fleet, replica, commands) = (start(Data::Stock, 1), Process::redis(&[]), Destination::directory());
    let (master, sentinel) = (fleet.data[0].port, fleet.sentinels[0].port);
    fill(master);
    let backup = commands.command(&format!("backup -o - --sentinel 127.0.0.1:{sentinel}")).spawn().unwrap();
    await_field(master, "rdb_bgsave_in_progress", "1");
    follow(&replica, master);
    await_field(replica.port, "master_link_status", "up");
    let Ended { code, stderr, .. } = Ended::of(backup);
    assert!(code == Some(1) && stderr.contains(YIELDED), "{code:?}: {stderr}");
}

#[test]
fn backup_and_verification_succeed_while_a_replica_sends_an_export() {
    let (fleet, commands) = (start(Data::Bundled, 3), Destination::directory());
    let sentinel = format!("--sentinel 127.0.0.1:{}", fleet.sentinels[0].port);
    fill(fleet.data[0].port);
    assert_eq!(Wire::connect(fleet.data[0].port).line("SET last 1").error(), None);
    for replica in &fleet.data[1..] {
        await_field(replica.port, "master_link_status", "up");
        eventually("the replica has the data", || {
            Wire::connect(replica.port).line("EXISTS last").as_integer() == Some(1)
        });
    }
    // The first replica in status is the one that a backup would use otherwise.
    let busy = fleet.group_status().replicas[0].address.clone();
    let reader = request_snapshot(busy.port);
    await_field(busy.port, EXPORT_FIELD, "client");

    let report = commands.json(&format!("backup -o free.rdb --json {sentinel}"));
    assert_ne!(report["sources"][0], busy.to_string());
    let verified = commands.ok(&format!("verify --retry 0 {sentinel}"));
    assert!(verified.stdout.contains("keys read"), "{verified:?}");

    let backup = commands.command(&format!("backup -o busy.rdb --from {busy} {sentinel}")).spawn().unwrap();
    await_field(busy.port, "slave1", "wait_bgsave");
    drop(reader);
    let ended = Ended::of(backup);
    assert!(ended.code == Some(0) && ended.stderr.contains("is sending another snapshot"), "{ended:?}");
}
