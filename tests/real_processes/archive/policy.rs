//! Archivers of one archive with different retention times and keys.

use super::recording::{await_log, await_problem, snapshots};
use super::s3::{assert_exports_current_data, start_group};
use super::{Archiver, Destination, now};
use crate::support::eventually_with_logs;
use crate::support::fleet::{Fleet, GROUP};
use std::fs;
use std::time::Duration;

fn await_notice(fleet: &Fleet, archiver: &Archiver, text: &str) {
    let is_listed =
        || fleet.status().problems.iter().any(|it| it.evidence.contains(text) && !it.fails_status());
    eventually_with_logs(text, || archiver.log(), is_listed);
}

#[test]
fn a_shorter_retention_applies_only_once_every_archiver_has_it() {
    let (archive, (fleet, master, sentinel)) = (Destination::directory(), start_group());
    let short = ["--snapshot-every", "1s", "--retain", "1s"];
    let mut long = archive.archiver(GROUP, sentinel, &["--retain", "60m"]);
    archive.await_archived(&long);
    let export = format!("archive export URL -o past.rdb --force --at {}", now());
    await_notice(&fleet, &long, "--retain 60m means 60 minutes, not months");
    let standby = archive.archiver(GROUP, sentinel, &short);
    await_log(&long, "so the longer one applies");
    await_notice(&fleet, &standby, "--retain is 1s on");
    assert_eq!(long.terminate(), Some(0));
    let write = || {
        fleet.write(master, &["INCR", "counter"]);
        std::thread::sleep(Duration::from_millis(200));
    };
    let has_snapshots = || {
        write();
        standby.log().matches("stored a snapshot").count() >= 5
    };
    eventually_with_logs("the standby stores snapshots", || standby.log(), has_snapshots);
    assert!(!standby.log().contains("old objects"), "{}", standby.log());
    archive.ok(&export);

    let _edited = archive.archiver(GROUP, sentinel, &short);
    await_log(&standby, "old objects with");
    await_problem(&fleet, &standby, "archive-options", false);
}

#[test]
fn an_archiver_without_keys_uses_those_of_another() {
    let (archive, (fleet, master, sentinel)) = (Destination::directory(), start_group());
    let mut plain = archive.archiver(GROUP, sentinel, &["--deployment", "a"]);
    archive.await_archived(&plain);
    let recipient = archive.key_pair("archive.key");
    let mut standby = archive.archiver(GROUP, sentinel, &["--deployment", "b", "--encrypt-to", &recipient]);
    await_notice(&fleet, &plain, "a has no keys, so it encrypts to those of b");
    let is_encrypted = || archive.files().iter().any(|it| it.to_string_lossy().ends_with(".rdb.zst.age"));
    eventually_with_logs("an encrypted snapshot is stored", || plain.log(), is_encrypted);

    standby.kill();
    plain.kill();
    let before = archive.files();
    plain.restart();
    fleet.write(master, &["SET", "secret", "1"]);
    archive.await_archived(&plain);
    for file in archive.files().iter().filter(|it| !before.contains(it)) {
        assert_ne!(file.extension().unwrap(), "zst", "{}", file.display());
    }
    archive.fails("archive export URL -o refused.rdb", 1, "--identity-file");
    assert_exports_current_data(&archive, "--identity-file archive.key", master);
}

#[test]
fn bundled_servers_continue_the_archive_of_the_stock_servers_before_them() {
    let (archive, (fleet, master, sentinel)) = (Destination::directory(), start_group());
    let mut archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);
    archiver.kill();
    // Stock servers have no group id, so their directory has that of the fleet.
    let directory = || archive.json("archive list URL --json")["archives"][0]["directory"].clone();
    let stock = format!("{GROUP}/group-{}", fleet.status().cluster_id);
    assert_ne!(directory(), stock);
    fs::rename(archive.root().join(directory().as_str().unwrap()), archive.root().join(&stock)).unwrap();
    fleet.write(master, &["SET", "later", "1"]);
    archiver.restart();
    archive.await_archived(&archiver);
    assert_eq!((directory(), snapshots(&archive)), (stock.into(), 1));
    assert_exports_current_data(&archive, "", master);
}
