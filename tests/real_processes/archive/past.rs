//! Moments before a rollback, an empty restart or a restore, and what finding one costs.

use super::reading::exported;
use super::recording::{on_each_kind_of_server, snapshots};
use super::{Destination, now};
use crate::backup::data::{contents, run};
use crate::support::fleet::{Data, Fleet, GROUP};
use crate::support::{Wire, eventually_with_logs};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

fn restore(fleet: &Fleet, flags: &str) -> String {
    format!("restore {GROUP} URL --yes --sentinel 127.0.0.1:{} {flags}", fleet.sentinels[0].port)
}

fn shard_directory(archive: &Destination) -> PathBuf {
    let snapshot = archive.files().into_iter().find(|path| path.to_string_lossy().ends_with(".rdb.zst"));
    snapshot.unwrap().ancestors().nth(2).unwrap().to_owned()
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

#[test]
fn a_power_cut_changes_no_earlier_moment() {
    on_each_kind_of_server(1, |mut fleet| {
        let (archive, master) = (Destination::directory(), fleet.data[0].port);
        let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
        archive.await_archived(&archiver);
        fleet.write(master, &["SET", "orders", "100"]);
        run(&mut Wire::connect(master), &["SAVE", "SET orders 1000"]);
        archive.await_archived(&archiver);
        fleet.write(master, &["SET", "orders", "1000"]);
        let (moment, expected) = (now(), contents(&[master], &[0]));
        archive.await_archived(&archiver);
        fleet.data[0].kill();
        fleet.data[0].start();
        fleet.write(master, &["SET", "after", "1"]);
        archive.await_archived(&archiver);

        assert_eq!(exported(&archive, &format!("--at {moment}"), &[0]), expected);
        assert_eq!(exported(&archive, "", &[0]), contents(&[master], &[0]));
        let listed = archive.json("archive list URL --json");
        let position = listed["archives"][0]["rollbacks"][0]["position"].as_str().unwrap();
        assert_eq!(exported(&archive, &format!("--at {position}"), &[0]), expected);
        assert!(archive.ok("archive export URL -o latest.rdb").stderr.contains(position));
        archive.ok("archive verify URL");
    });
}

#[test]
fn a_switchover_is_not_listed_as_a_rollback() {
    let mut fleet = super::group().nodes(2).sentinels(1).start();
    let archive = Destination::directory();
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    fleet.fail_over(crate::support::DEADLINE);
    archive.await_archived(&archiver);
    assert_eq!(archive.json("archive list URL --json")["archives"][0]["rollbacks"], serde_json::json!([]));
}

#[test]
fn the_state_before_an_outage_outlasts_the_retention_time_and_is_not_mistaken_for_the_latest() {
    let mut fleet = Fleet::builder().nodes(1).sentinels(1).directive("save", "").start();
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    fleet.write(master, &["SET", "accounts", "1000"]);
    let expected = contents(&[master], &[0]);
    let mut archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    archiver.kill();
    // The outage is simulated by dating every object a month earlier.
    let shard = shard_directory(&archive);
    for path in archive.files().into_iter().filter(|path| path.starts_with(&shard)) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if name.ends_with(".rdb.zst") {
            let earlier = name[..13].parse::<u64>().unwrap() - 30 * 86_400_000;
            fs::rename(&path, path.with_file_name(format!("{earlier}{}", &name[13..]))).unwrap();
        } else if name.ends_with(".seg.zst") {
            fs::remove_file(path).unwrap();
        }
    }
    let obsolete = shard.join("snapshots/0000000001000-aa-0-00000000.v1.rdb.zst");
    fs::write(&obsolete, "").unwrap();
    fleet.data[0].kill();
    fleet.data[0].start();
    fleet.write(master, &["DEL", "nothing"]);
    archiver.restart();
    eventually_with_logs("retention runs", || archiver.log(), || archiver.log().contains("deleted 1 old"));
    archive.await_archived(&archiver);
    for at in ["", "--at latest"] {
        let ended = archive.ok(&restore(&fleet, &format!("--dry-run {at}")));
        assert!(ended.stderr.contains("no keys at that moment"), "{ended:?}");
    }
    archive.ok(&restore(&fleet, "--allow-empty --dry-run"));

    archiver.kill();
    for path in archive.files().into_iter().filter(|path| path.starts_with(&shard)) {
        let created = path.file_name().unwrap().to_str().unwrap()[..13].parse::<u64>().unwrap();
        if created + 86_400_000 > now_ms() {
            fs::remove_file(path).unwrap();
        }
    }
    assert_eq!(exported(&archive, "", &[0]), expected);
}

#[test]
fn a_snapshot_from_the_future_causes_no_further_snapshots() {
    let fleet = Fleet::builder().nodes(1).sentinels(1).start();
    let archive = Destination::directory();
    let mut archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    archiver.kill();
    let name = format!("snapshots/{}-aa-0-00000000.v1.rdb.zst", now_ms() + 8 * 3_600_000);
    fs::write(shard_directory(&archive).join(name), "").unwrap();
    archiver.restart();
    // Covers the first check for missing objects.
    std::thread::sleep(Duration::from_secs(6));
    fleet.write(fleet.data[0].port, &["SET", "key", "1"]);
    archive.await_archived(&archiver);
    assert!(snapshots(&archive) == 2 && !archiver.log().contains("missing"), "{}", archiver.log());
    assert_eq!(exported(&archive, "", &[0]), contents(&[fleet.data[0].port], &[0]));
}

#[test]
fn a_recent_moment_needs_no_listing_of_older_days() {
    let fleet = Fleet::builder().nodes(1).sentinels(1).start();
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    fleet.write(master, &["SET", "key", "1"]);
    let mut archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    let moment = now();
    archive.await_archived(&archiver);
    archiver.kill();
    let (shard, hour) = (shard_directory(&archive), now_ms() / 3_600_000);
    fs::write(shard.join(format!("snapshots/{}-aa-0-00000000.v1.rdb.zst", (hour - 6) * 3_600_000)), "")
        .unwrap();
    // A listing that reaches this name fails.
    let old = shard.join(format!("segments/{:07}", hour - 7));
    fs::create_dir(&old).unwrap();
    fs::write(old.join("0.v2.seg.zst"), "").unwrap();
    archive.fails("archive list URL", 1, "upgrade Vedette");
    for flags in [String::new(), format!("--at {moment}")] {
        assert_eq!(exported(&archive, &flags, &[0]), contents(&[master], &[0]));
    }
}

#[test]
fn the_advice_to_undo_a_flush_names_the_first_and_ends_with_the_restore() {
    for data in [Data::Bundled, Data::Stock] {
        let builder = Fleet::builder().data(data).nodes(1).sentinels(1);
        let fleet = builder.directive("repl-diskless-sync-delay", "0").start();
        let (archive, master) = (Destination::directory(), fleet.data[0].port);
        let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
        archive.await_archived(&archiver);
        fleet.write(master, &["SET", "key", "1"]);
        archive.await_archived(&archiver);
        run(&mut Wire::connect(master), &["FLUSHALL", "FLUSHALL"]);
        archive.await_archived(&archiver);
        let advice = archive.ok("archive export URL -o flushed.rdb").stderr;
        let first = advice[advice.find("--at").expect(&advice)..].lines().next().unwrap();
        archive.ok(&restore(&fleet, first));
        archive.await_archived(&archiver);
        let exported = archive.ok("archive export URL -o restored.rdb");
        assert!(exported.stdout.contains("1 key") && !exported.stderr.contains("--at"), "{exported:?}");
    }
}
