//! `archive list`, `verify` and `export`: flushes, refused moments, and damaged or missing objects.

use super::Destination;
use crate::backup::data::{contents, fill, run};
use crate::support::fleet::{CLUSTER, Cluster, GROUP};
use crate::support::{Process, Wire};
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;
use vedette::archive::format::{ObjectKind, ObjectName, Segment};

pub(super) fn exported(
    destination: &Destination,
    flags: &str,
    databases: &[u32],
) -> BTreeMap<String, String> {
    let mut server = Process::vedette(&["--databases", "100"]);
    server.kill();
    destination.ok(&format!("archive export URL -o {} {flags}", server.path("dump.rdb").display()));
    server.restart();
    contents(&[server.port], databases)
}

/// The `--at` flag for the only flush, as `list` prints it.
fn before_the_flush(destination: &Destination) -> String {
    let text = destination.ok("archive list URL").stdout;
    assert_eq!(text.matches("FLUSHALL").count(), 1, "{text}");
    text[text.find("--at").expect(&text)..].to_owned()
}

/// Replaces bytes of the archived stream with others of the same length.
fn edit_stream(destination: &Destination, old: &[u8], new: &[u8]) {
    for path in destination.files() {
        let name = ObjectName::parse(path.strip_prefix(destination.root()).unwrap().to_str().unwrap());
        let Ok(ObjectName { kind: ObjectKind::Segment(name), .. }) = name else { continue };
        let mut segment = Segment::decode(&name, &fs::read(&path).unwrap()[..]).unwrap();
        if let Some(at) = segment.stream.windows(old.len()).position(|window| window == old) {
            segment.stream[at..at + old.len()].copy_from_slice(new);
            fs::write(&path, segment.encode(Vec::new()).unwrap()).unwrap();
        }
    }
}

#[test]
fn a_flush_is_undone_and_bad_objects_are_named() {
    let fleet = super::group().nodes(2).sentinels(1).directive("databases", "100").start();
    let (destination, master) = (Destination::directory(), fleet.master().unwrap());
    destination.fails("archive list URL", 1, "there is no archive");
    let mut archiver = destination.archiver(GROUP, fleet.sentinels[0].port, &[]);
    destination.await_archived(&archiver);
    fill(master, true);
    let mut wire = Wire::connect(master);
    run(&mut wire, &["SELECT 99", "SET last 1"]);
    let before = contents(&[master], &[0, 99]);
    run(&mut wire, &["MULTI", "SET half 1", "FLUSHALL", "EXEC"]);
    destination.await_archived(&archiver);
    run(&mut wire, &["SET after 1"]);
    destination.await_archived(&archiver);
    // No segment has this moment yet.
    let by_time = destination.ok(&format!("archive export URL -o now.rdb --at {}", super::now()));
    assert_eq!(archiver.terminate(), Some(0));

    let at = before_the_flush(&destination);
    assert!(by_time.stderr.contains(at.trim()), "{by_time:?}");
    assert!(destination.ok("archive export URL -o latest.rdb").stderr.contains(at.trim()));
    assert_eq!(exported(&destination, &at, &[0, 99]), before);
    assert_eq!(exported(&destination, "", &[0, 99]), contents(&[master], &[0, 99]));
    assert_eq!(
        destination.json(&format!("archive export URL -o some.rdb --match *list --json {at}"))["keys"],
        2
    );
    destination.fails("archive export URL -o some.rdb", 2, "--force");
    destination.fails("archive list URL --name other", 2, "name one of: mymaster");
    let listed = destination.json("archive list URL --json");
    for (at, reason) in [
        ("2027-01-05T09:30:00", "no time zone"),
        ("2001-01-01T00:00:00Z", "before the start"),
        ("2999-01-01T00:00:00Z", "after the end"),
        ("before-flush-1-1", "no such flush"),
    ] {
        for message in [reason, listed["archives"][0]["periods"][0]["from"].as_str().unwrap()] {
            destination.fails(&format!("archive export URL -o refused.rdb --at {at}"), 2, message);
        }
    }

    let both_fail = |message: &str| {
        destination.fails("archive verify URL", 1, message);
        destination.fails("archive export URL -o refused.rdb", 1, message);
    };
    for (part, if_missing) in [(".rdb.zst", "has no snapshot"), ("-cf-", "is missing (offsets")] {
        let path =
            destination.files().into_iter().find(|path| path.to_str().unwrap().contains(part)).unwrap();
        let intact = fs::read(&path).unwrap();
        let mut wrong_checksum = intact.clone();
        *wrong_checksum.last_mut().unwrap() ^= 1;
        for damaged in [&wrong_checksum[..], &intact[..intact.len() - 1], &[]] {
            fs::write(&path, damaged).unwrap();
            both_fail(&format!("{} is damaged", path.file_name().unwrap().display()));
        }
        fs::remove_file(&path).unwrap();
        both_fail(if_missing);
        fs::write(&path, intact).unwrap();
    }
    assert!(!destination.scratch().join("refused.rdb").exists());
    assert_eq!(destination.json("archive verify URL --json")["ok"], true);

    edit_stream(&destination, b"SET\r\n$4\r\nhalf", b"NEW\r\n$4\r\nhalf");
    let failed = "NEW on 'half' in database 99";
    let restore = format!("restore mymaster URL --yes --sentinel 127.0.0.1:{}", fleet.sentinels[0].port);
    both_fail(failed);
    destination.fails(&restore, 1, "--skip-failed-commands");
    for command in ["archive export URL -o skipped.rdb", &restore] {
        let ended = destination.ok(&format!("{command} --skip-failed-commands --json"));
        assert!(ended.stderr.contains(failed) && ended.stdout.contains(failed), "{ended:?}");
        assert_eq!(ended.json()["keys"], 1);
    }

    let earlier = destination.root().join("mymaster/group-earlier/mymaster/snapshots");
    fs::create_dir_all(&earlier).unwrap();
    fs::write(earlier.join("0000000001000-aa-0-00000000.v1.rdb.zst.age"), "").unwrap();
    destination.fails(
        "archive export URL -o refused.rdb --at 2001-01-01T00:00:00Z",
        1,
        "between two installations",
    );
    assert_eq!(destination.ok("archive list URL").stdout.matches(", encrypted").count(), 1);
}

#[test]
fn one_position_undoes_the_flush_of_every_shard() {
    let fleet = Cluster::start("--shards 2 --replicas 1");
    let destination = Destination::directory();
    let archiver = destination.archiver(CLUSTER, fleet.sentinels[0], &[]);
    destination.await_archived(&archiver);
    let masters = [fleet.master("shard-1"), fleet.master("shard-2")];
    run(&mut Wire::connect(masters[0]), &["SET b 1"]);
    run(&mut Wire::connect(masters[1]), &["HSETEX a EX 86400 FIELDS 1 f1 1"]);
    let before = contents(&masters, &[0]);
    for master in masters {
        // The flushes fall between different time marks.
        std::thread::sleep(Duration::from_millis(300));
        run(&mut Wire::connect(master), &["FLUSHALL"]);
    }
    destination.await_archived(&archiver);
    assert_eq!(exported(&destination, &before_the_flush(&destination), &[0]), before);
}

#[test]
fn a_flush_is_listed_without_the_key_of_an_earlier_one() {
    let fleet = crate::support::fleet::Fleet::builder().nodes(1).sentinels(1).down_after_ms(10_000).start();
    let destination = Destination::directory();
    for (key, flush) in [("old.key", "FLUSHDB"), ("new.key", "FLUSHALL")] {
        let recipient = destination.key_pair(key);
        let mut archiver =
            destination.archiver(GROUP, fleet.sentinels[0].port, &["--encrypt-to", &recipient]);
        destination.await_archived(&archiver);
        fleet.write(fleet.data[0].port, &[flush]);
        destination.await_archived(&archiver);
        archiver.terminate();
    }
    let ended = destination.ok("archive list URL --identity-file new.key");
    assert!(ended.stdout.contains("FLUSHALL") && ended.stderr.contains("another key"), "{ended:?}");
    let position = &ended.stdout[ended.stdout.rfind("--at before-flush").unwrap()..];
    destination.ok(&format!(
        "archive export URL -o before.rdb --identity-file new.key {}",
        position.lines().next().unwrap()
    ));
}
