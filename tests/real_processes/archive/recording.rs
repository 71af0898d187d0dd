//! `vedette archive run`: what servers see of it, and what it records through failovers, restarts and slot moves.

use super::{Archiver, Destination, now};
use crate::backup::data::{contents, run};
use crate::support::fleet::{CLUSTER, Cluster, Data, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Peer, Process, Wire, all_threads_stopped, eventually_with_logs};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

#[track_caller]
fn exported(archive: &Destination, flags: &str) -> BTreeMap<String, String> {
    let mut copy = Process::vedette(&[]);
    copy.kill();
    archive.ok(&format!("archive export URL -o {} {flags}", copy.path("dump.rdb").display()));
    copy.restart();
    contents(&[copy.port], &[0])
}

pub(super) fn snapshots(archive: &Destination) -> usize {
    archive.files().iter().filter(|file| file.to_string_lossy().ends_with(".rdb.zst")).count()
}

#[track_caller]
pub(super) fn await_log(archiver: &Archiver, text: &str) {
    eventually_with_logs(text, || archiver.log(), || archiver.log().contains(text));
}

/// `None` if the server is not installed, which is reported.
fn start(data: Data, nodes: usize) -> Option<Fleet> {
    if let Data::Peer(peer) = data {
        peer.server_program()?;
    }
    let builder = Fleet::builder().data(data).nodes(nodes).sentinels(1);
    Some(builder.directive("repl-diskless-sync-delay", "0").start())
}

pub(super) fn on_each_kind_of_server(nodes: usize, scenario: fn(Fleet)) {
    std::thread::scope(|scope| {
        for data in [Data::Bundled, Data::Peer(Peer::Redis8), Data::Peer(Peer::Valkey9)] {
            scope.spawn(move || start(data, nodes).map(scenario));
        }
    });
}

#[test]
fn archiver_is_never_counted_discovered_or_promoted() {
    on_each_kind_of_server(1, |mut fleet| {
        let (archive, master, sentinel) =
            (Destination::directory(), fleet.data[0].port, fleet.sentinels[0].port);
        fleet.write(master, &["SET", "in-snapshot", "1"]);
        let archiver = archive.archiver(GROUP, sentinel, &[]);
        archive.await_archived(&archiver);

        let mut wire = Wire::connect(master);
        run(&mut wire, &["SET in-stream 1"]);
        archive.await_archived(&archiver);
        assert_eq!(wire.line("WAIT 1 600").as_integer(), Some(0));
        assert!(fleet.group_status().replicas.is_empty());
        assert!(Wire::connect(sentinel).ask(&["SENTINEL", "FAILOVER", GROUP]).error().is_some());

        run(&mut wire, &["CONFIG SET min-replicas-to-write 1"]);
        if fleet.group_status().master.bundled {
            assert_eq!(info_field(master, "connected_slaves").as_deref(), Some("0"));
        } else {
            await_log(&archiver, "min-replicas-to-write");
        }
        assert!(wire.line("SET refused 1").error().is_some_and(|error| error.starts_with("NOREPLICAS")));
        run(
            &mut wire,
            &["CONFIG SET min-replicas-to-write 0", "CONFIG SET shutdown-timeout 3600", "SET last 1"],
        );
        archive.await_archived(&archiver);
        assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
        assert_eq!(snapshots(&archive), 1, "{}", archiver.log());

        wire.send(&["SHUTDOWN", "NOSAVE"]).unwrap();
        eventually_with_logs("the master exits", || archiver.log(), || fleet.data[0].ended().is_some());
    });
}

#[test]
fn failover_and_restart_need_no_new_snapshot() {
    on_each_kind_of_server(2, |mut fleet| {
        let (archive, old) = (Destination::directory(), fleet.data[0].port);
        // Otherwise the old master can return so soon that a stock pair has no source with the last writes.
        let unmanaged = format!("SENTINEL SET {GROUP} manage-min-replicas no");
        run(&mut Wire::connect(fleet.sentinels[0].port), &[&unmanaged]);
        fleet.write(old, &["SET", "in-snapshot", "1"]);
        let mut archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
        archive.await_archived(&archiver);
        await_log(&archiver, &format!("on 127.0.0.1:{}", fleet.data[1].port));
        run(&mut Wire::connect(old), &["RPUSH log before-failover", "WAIT 1 0"]);
        fleet.fail_over(DEADLINE);
        let master = fleet.data[1].port;
        fleet.write(master, &["RPUSH", "log", "after-failover"]);
        archive.await_archived(&archiver);

        archiver.kill();
        fleet.write(master, &["RPUSH", "log", "while-stopped"]);
        archiver.restart();
        archive.await_archived(&archiver);
        let before_flush = contents(&[master], &[0]);
        let script = "redis.call('SET', 'half', 1) redis.call('FLUSHDB') redis.call('SET', 'after', 1)";
        fleet.write(master, &["EVAL", script, "0"]);
        assert_eq!(archiver.terminate(), Some(0), "{}", archiver.log());

        assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
        let listed = archive.json("archive list URL --json");
        let position = listed["archives"][0]["flushes"][0]["position"].as_str().unwrap();
        assert_eq!(exported(&archive, &format!("--at {position}")), before_flush);
        assert_eq!(snapshots(&archive), 1, "{}", archiver.log());
    });
}

#[test]
fn downtime_is_restorable_until_the_backlog_overflows() {
    let fleet = start(Data::Bundled, 1).unwrap();
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    let mut archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    archiver.kill();
    fleet.write(master, &["SET", "key", "first"]);
    std::thread::sleep(Duration::from_millis(1100));
    let (moment, expected) = (now(), contents(&[master], &[0]));
    fleet.write(master, &["SET", "key", "second"]);
    archiver.restart();
    archive.await_archived(&archiver);
    assert_eq!(exported(&archive, &format!("--at {moment}")), expected);

    archiver.kill();
    fleet.write(master, &["CONFIG", "SET", "repl-backlog-size", "16384"]);
    fleet.write(master, &["SET", "key", &"x".repeat(100_000)]);
    let lost = now();
    archiver.restart();
    archive.await_archived(&archiver);
    // The archiver is usually still checking whether another one has covered the gap, and no later one would see it.
    assert_eq!(archiver.terminate(), Some(0));
    await_log(&archiver, "the archive has a gap");
    await_problem(&fleet, &archiver, "archive-gap", true);
    assert!(archive.run(&format!("archive export URL -o lost.rdb --at {lost}")).stderr.contains("gap"));
    assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
}

#[test]
fn scheduled_snapshots_and_large_values_keep_the_link() {
    let fleet = Fleet::builder().nodes(1).sentinels(1).down_after_ms(20_000).start();
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &["--snapshot-every", "1s"]);
    archive.await_archived(&archiver);
    fleet.write(master, &["SET", "large", &"x".repeat(100 << 20)]);
    let before = snapshots(&archive);
    eventually_with_logs("two more snapshots", || archiver.log(), || snapshots(&archive) >= before + 2);
    assert!(archiver.peak_memory() < 100_000_000, "{} bytes", archiver.peak_memory());
    assert_eq!(info_field(master, "sync_partial_ok").as_deref(), Some("1"), "{}", archiver.log());
}

#[test]
fn two_archivers_follow_added_and_removed_shards() {
    let (fleet, archive) =
        (Cluster::start("--shards 1 --replicas 1 --spare-shards 1"), Destination::directory());
    let mut first = archive.archiver(CLUSTER, fleet.sentinels[0], &[]);
    archive.await_archived(&first);
    let second = archive.archiver(CLUSTER, fleet.sentinels[1], &[]);
    let master = fleet.master("shard-1");
    let mut wire = Wire::connect(master);
    (0..100).for_each(|key| run(&mut wire, &[&format!("RPUSH {key} one")]));
    archive.await_archived(&first);
    let (moment, expected) = (now(), contents(&[master], &[0]));

    fleet.ok(&format!("add-shard {CLUSTER} shard-2 --weight 6"));
    fleet.ok(&format!("rebalance {CLUSTER}"));
    assert!(Wire::connect(fleet.master("shard-2")).line("DBSIZE").as_integer() > Some(0));
    archive.await_archived(&first);
    assert_eq!(exported(&archive, ""), expected);
    first.kill();
    fleet.ok(&format!("drain-shard {CLUSTER} shard-2"));
    fleet.ok(&format!("remove-shard {CLUSTER} shard-2"));
    let master = fleet.master("shard-1");
    let mut wire = Wire::connect(master);
    (0..100).for_each(|key| run(&mut wire, &[&format!("RPUSH {key} two")]));
    archive.await_archived(&second);
    assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
    assert_eq!(exported(&archive, &format!("--at {moment}")), expected);
}

#[track_caller]
pub(super) fn await_problem(fleet: &Fleet, archiver: &Archiver, kind: &str, is_listed: bool) {
    eventually_with_logs(
        kind,
        || archiver.log(),
        || fleet.status().problems.iter().any(|it| it.kind.name() == kind) == is_listed,
    );
}

#[test]
fn deleted_objects_are_reported_and_start_a_snapshot() {
    let (fleet, archive) = (start(Data::Bundled, 1).unwrap(), Destination::directory());
    let master = fleet.data[0].port;
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    fleet.write(master, &["SET", "key", "1"]);
    archive.await_archived(&archiver);
    fs::rename(archive.root().join(GROUP), archive.scratch().join("removed")).unwrap();
    await_log(&archiver, "stored objects are missing");
    await_problem(&fleet, &archiver, "archive-gap", true);
    archive.await_archived(&archiver);
    assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
}

#[test]
fn unsupported_data_is_a_problem_until_it_is_deleted() {
    let Some(fleet) = start(Data::Peer(Peer::Redis8), 1) else { return };
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    run(&mut Wire::connect(master), &["ARSET array 0 x", "SET after 1"]);
    await_log(&archiver, "'arset' cannot be replayed");
    await_problem(&fleet, &archiver, "archive-failing", true);
    let listed = archive.json("archive list URL --json");
    assert_eq!(listed["archives"][0]["raw_snapshots"].as_array().unwrap().len(), 1, "{}", archiver.log());
    assert!(fleet.status().problems.iter().any(|it| it.evidence.contains("export --snapshot")));
    archive.fails("archive export URL -o latest.rdb", 1, "export --snapshot");
    let mut copy = Fleet::builder().data(Data::Peer(Peer::Redis8)).nodes(1).data_only();
    let (data, dir) = (&mut copy.data, &copy.dir);
    data[0].kill();
    let file = dir.path().join(&data[0].name).join("dump.rdb");
    archive.ok(&format!("archive export URL --snapshot --force -o {}", file.display()));
    data[0].start();
    let value = || Wire::once(data[0].port, &["ARGET", "array", "0"]);
    eventually_with_logs(
        "the snapshot loads",
        || data[0].log(),
        || value().is_some_and(|it| it.as_str() == Some("x")),
    );
    let other = archive.root().join("mymaster/group-other/mymaster/snapshots");
    fs::create_dir_all(&other).unwrap();
    for suffix in ["", ".raw"] {
        fs::write(other.join(format!("0000000001000-aa-0-00000000.v1.rdb.zst{suffix}")), "").unwrap();
    }
    archive.fails("archive export URL --snapshot -o other.rdb", 2, "mymaster/group-other");
    fs::remove_dir_all(archive.root().join("mymaster/group-other")).unwrap();
    let refused = format!("archive export URL -o refused.rdb --at {}", now());

    run(&mut Wire::connect(master), &["DEL array"]);
    archive.await_archived(&archiver);
    await_problem(&fleet, &archiver, "archive-failing", false);
    await_problem(&fleet, &archiver, "archive-gap", true);
    assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
    archive.fails(&refused, 1, "These periods can be restored");
}

#[test]
fn a_library_that_cannot_be_replayed_is_a_problem_until_it_is_deleted() {
    let (fleet, archive) = (start(Data::Stock, 1).unwrap(), Destination::directory());
    let (master, sentinel) = (fleet.data[0].port, fleet.sentinels[0].port);
    let mut first = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&first);
    let version = info_field(master, "redis_version").unwrap();
    let source = format!(
        "#!lua name=picky\nif redis.REDIS_VERSION == '{version}' then redis.register_function('f', function() end) end"
    );
    fleet.write(master, &["FUNCTION", "LOAD", &source]);
    await_log(&first, "'picky' cannot be replayed");
    assert_eq!(first.terminate(), Some(0));
    let second = archive.archiver(GROUP, sentinel, &[]);
    await_log(&second, "'picky' cannot be replayed");
    await_problem(&fleet, &second, "archive-failing", true);
    archive.ok("archive export URL -o skipped.rdb --skip-failed-commands");
    fleet.write(master, &["FUNCTION", "DELETE", "picky"]);
    await_problem(&fleet, &second, "archive-failing", false);
    archive.await_archived(&second);
    archive.ok("archive export URL -o latest.rdb");
}

/// A stock master with these arguments of `rename-command`.
fn start_with_renamed(renames: &[&str]) -> Fleet {
    let builder =
        Fleet::builder().data(Data::Stock).nodes(1).sentinels(1).directive("repl-diskless-sync-delay", "0");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, String::from_iter(renames.iter().map(|it| format!("rename-command {it}\n")))).unwrap();
    builder.directive("include", file.path().to_str().unwrap()).start()
}

#[test]
fn a_command_that_cannot_be_replayed_is_reported_and_starts_a_snapshot() {
    // This gives ZADD arguments that the replay does not know.
    let (fleet, archive) = (start_with_renamed(&["zadd unused", "rpush zadd"]), Destination::directory());
    let master = fleet.data[0].port;
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    let valid_only_with_data = [
        "XADD stream 1-1 f v",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group consumer STREAMS stream >",
        "XSETID stream 2-2",
        "BITFIELD bits SET u8 100000 1",
        "COPY bits bits DB 1",
        "DEL stream bits",
        "SELECT 1",
        "COPY bits bits DB 0",
    ];
    run(&mut Wire::connect(master), &valid_only_with_data);
    archive.await_archived(&archiver);
    assert!(!archiver.log().contains("cannot be replayed"), "{}", archiver.log());
    run(&mut Wire::connect(master), &["DEL bits", "ZADD key NEWER 1 member"]);
    await_log(&archiver, "'zadd' cannot be replayed");
    await_problem(&fleet, &archiver, "archive-gap", true);
    archive.await_archived(&archiver);
    assert_eq!(exported(&archive, ""), contents(&[master], &[0]));
}

#[test]
fn a_renamed_flush_has_a_position() {
    let (fleet, archive) = (start_with_renamed(&["flushdb secret"]), Destination::directory());
    let master = fleet.data[0].port;
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&archiver);
    fleet.write(master, &["SET", "key", "1"]);
    let before = contents(&[master], &[0]);
    fleet.write(master, &["SECRET", "ASYNC"]);
    archive.await_archived(&archiver);
    let listed = archive.ok("archive list URL").stdout;
    assert_eq!(exported(&archive, &listed[listed.find("--at").expect(&listed)..]), before);
}

#[test]
fn a_standby_dates_stock_writes_during_the_takeover() {
    let Some(fleet) = start(Data::Peer(Peer::Redis8), 1) else { return };
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    let mut first = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    archive.await_archived(&first);
    let second = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    await_log(&second, "standing by");
    fleet.write(master, &["SET", "key", "before"]);
    archive.await_archived(&first);
    first.kill();
    fleet.write(master, &["SET", "key", "during"]);
    std::thread::sleep(Duration::from_millis(1100));
    let (moment, expected) = (now(), contents(&[master], &[0]));
    archive.await_archived(&second);
    assert_eq!(exported(&archive, &format!("--at {moment}")), expected);
}

fn signal(archiver: &Archiver, signal: Signal) {
    kill_process(Pid::from_raw(archiver.pid() as i32).unwrap(), signal).unwrap();
}

/// Times in this format sort as text.
fn has_logged_gap_at(archiver: &Archiver, moment: &str) -> bool {
    let log = archiver.log();
    let mut gaps = log.lines().filter_map(|line| line.split_once("has a gap from ")?.1.split_once(" to "));
    gaps.any(|(from, to)| from <= moment && moment <= to)
}

#[test]
fn a_gap_that_another_archiver_has_covered_is_not_reported() {
    assert_covered_gap_is_not_reported(&[], None);
}

#[test]
fn a_gap_is_not_reported_before_the_upload_interval_has_passed() {
    assert_covered_gap_is_not_reported(&["--upload-every", "15s"], Some(Duration::from_secs(5)));
}

/// The segments that cover the gap reach the store `upload_delay` after the first archiver has resumed.
fn assert_covered_gap_is_not_reported(flags: &[&str], upload_delay: Option<Duration>) {
    let Some(fleet) = start(Data::Peer(Peer::Redis8), 1) else { return };
    let (archive, master) = (Destination::directory(), fleet.data[0].port);
    let first = archive.archiver(GROUP, fleet.sentinels[0].port, flags);
    archive.await_archived(&first);
    let mut second = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
    await_log(&second, "standing by");
    fleet.write(master, &["SET", "key", "before"]);
    archive.await_archived(&first);
    let pause_first_and_write = |value: &str| {
        signal(&first, Signal::STOP);
        eventually_with_logs("all threads are stopped", || first.log(), || all_threads_stopped(first.pid()));
        // A gap of up to 3 s would only be logged.
        std::thread::sleep(Duration::from_millis(3100));
        fleet.write(master, &["SET", "key", value]);
        now()
    };

    let earlier_files = archive.files();
    let covered = pause_first_and_write("covered");
    archive.await_archived(&second);
    // Otherwise the first could stand by before it sees its gap.
    assert_eq!(second.terminate(), Some(0), "{}", second.log());
    let mut late_files = archive.files();
    late_files.retain(|file| upload_delay.is_some() && !earlier_files.contains(file));
    let aside = |index: usize| archive.scratch().join(format!("late-{index}"));
    late_files.iter().enumerate().for_each(|(index, file)| fs::rename(file, aside(index)).unwrap());
    signal(&first, Signal::CONT);
    std::thread::sleep(upload_delay.unwrap_or_default());
    late_files.iter().enumerate().for_each(|(index, file)| fs::rename(aside(index), file).unwrap());
    archive.await_archived(&first);

    // Gaps are checked in order, so the report of this one shows that the earlier check has ended.
    let missed = pause_first_and_write("missed");
    signal(&first, Signal::CONT);
    eventually_with_logs("the second gap is logged", || first.log(), || has_logged_gap_at(&first, &missed));
    await_problem(&fleet, &first, "archive-gap", true);
    assert!(!has_logged_gap_at(&first, &covered), "{covered}\n{}", first.log());
}

#[test]
fn an_archive_of_redis_6_is_a_problem_and_a_warning() {
    crate::support::require(&["redis6"]);
    for (data, is_too_old) in [(Data::Redis6, true), (Data::Stock, false)] {
        let (fleet, archive) = (start(data, 1).unwrap(), Destination::directory());
        let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &[]);
        archive.await_archived(&archiver);
        await_problem(&fleet, &archiver, "archive-unrestorable", is_too_old);
        assert_eq!(archive.ok("archive verify URL").stderr.contains("archived from Redis 6.2"), is_too_old);
    }
}

#[test]
fn new_keys_start_a_snapshot() {
    let (fleet, archive) = (start(Data::Bundled, 1).unwrap(), Destination::directory());
    let (master, sentinel) = (fleet.data[0].port, fleet.sentinels[0].port);
    archive.await_archived(&archive.archiver(GROUP, sentinel, &[]));
    for file in ["first.key", "second.key"] {
        let mut archiver = archive.archiver(GROUP, sentinel, &["--encrypt-to", &archive.key_pair(file)]);
        await_log(&archiver, "stored a snapshot");
        fleet.write(master, &["SET", "key", file]);
        assert_eq!(archiver.terminate(), Some(0));
        assert_eq!(exported(&archive, &format!("--identity-file {file}")), contents(&[master], &[0]));
    }
}

#[test]
fn unknown_name_is_a_usage_error() {
    let fleet = start(Data::Bundled, 1).unwrap();
    for action in ["run", "forget"] {
        let line = format!("archive {action} typo --to URL --sentinel 127.0.0.1:{}", fleet.sentinels[0].port);
        Destination::directory().fails(&line, 2, "no group or cluster is named 'typo'");
    }
}

#[test]
fn invalid_periods_are_refused() {
    for flag in ["--retain 7", "--retain 0s", "--snapshot-every soon", "--upload-every 21s"] {
        let line = format!(
            "archive run {GROUP} --to URL --sentinel 127.0.0.1:{} {flag}",
            crate::support::free_port()
        );
        Destination::directory().fails(&line, 2, "a duration with a unit");
    }
}
