//! Damaged data files: what a start repairs, `vedette check-aof`, and the resync of a supervised replica.

use super::modified::{MANIFEST, base, edit, keeps_position, run, start};
use super::modified_fleet::{await_state, cli, dir, entries};
use super::{files, last_increment};
use crate::replication::info;
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Process, Wire, eventually, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;

fn outcome(args: &[&str], path: &Path) -> (i32, String) {
    let output = Command::new(vedette()).args(args).arg(path).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn assert_outcome(args: &str, path: &Path, code: i32, text: &str) {
    let found = outcome(&Vec::from_iter(args.split(' ')), path);
    assert!(found.0 == code && found.1.contains(text), "{found:?}");
}

fn keys(server: &Process) -> Option<i64> {
    server.connect().line("DBSIZE").as_integer()
}

/// The content of `file` in the only directory of kept files.
fn kept(server: &Process, file: &Path) -> Option<Vec<u8>> {
    let dirs = entries(server.dir().to_owned(), "damaged-");
    assert_eq!(dirs.len(), 1);
    fs::read(dirs[0].join(file.file_name().unwrap())).ok()
}

/// Damages the last batch after its commands.
fn damage_last_batch(file: &Path) {
    edit(file, |text| text.rsplit_once("#C:").map(|(head, tail)| format!("{head}???{tail}")).unwrap());
}

#[test]
fn zeros_at_the_end_count_as_a_truncation() {
    for (lost_bytes, expected) in [(0, 5), (3, 3), (45, 3)] {
        let (mut server, replid) = start(&[]);
        server.kill();
        edit(&last_increment(&server), |text| {
            text[..text.len() - lost_bytes].to_owned() + &"\0".repeat(70_000)
        });
        assert!(keeps_position(&mut server, &replid));
        assert_eq!(keys(&server), Some(expected));
        assert_outcome("check-aof", &server.path(MANIFEST), 0, "is valid");
    }
}

#[test]
fn a_corrupt_tail_within_the_limit_is_discarded_with_its_batch() {
    let (mut server, replid) = start(&["--aof-load-corrupt-tail-max-size", "100"]);
    server.kill();
    let file = last_increment(&server);
    damage_last_batch(&file);
    let damaged = fs::read(&file).ok();
    let port = server.port;
    let args = format!(
        "server --bind 127.0.0.1 --port {port} --appendonly yes --aof-load-corrupt-tail-max-size 5 --dir"
    );
    assert_outcome(&args, server.dir(), 1, "`vedette check-aof ");
    assert!(keeps_position(&mut server, &replid));
    assert_eq!((keys(&server), kept(&server, &file)), (Some(3), damaged));
}

#[test]
fn repair_drops_later_files_and_keeps_the_original() {
    let (mut server, replid) = start(&[]);
    let (folder, file) = (server.path("appendonlydir"), last_increment(&server));
    assert_outcome("check-aof --fix --yes", &folder, 1, "stop it first");
    server.kill();
    edit(&file, |text| text.replace("INCR", "IN?R"));
    let later = folder.join("appendonly.aof.3.incr.aof");
    fs::write(&later, "*1\r\n$8\r\nFLUSHALL\r\n").unwrap();
    edit(&server.path(MANIFEST), |text| format!("{text}file appendonly.aof.3.incr.aof seq 3 type i\n"));
    let originals =
        [file.clone(), later, base(&server), server.path(MANIFEST)].map(|path| (fs::read(&path).ok(), path));
    assert_outcome("check-aof", &folder, 1, "'IN?R' at byte");
    assert_outcome("check-aof --json", &folder, 1, "\"valid\": false");
    assert_outcome("check-aof --fix", &folder, 2, "--yes");
    assert_outcome("check-aof --fix --yes", &file, 0, "The original files are in");
    assert!(keeps_position(&mut server, &replid));
    assert_eq!(keys(&server), Some(2));
    originals.iter().for_each(|(bytes, path)| assert_eq!(&kept(&server, path), bytes));
}

#[test]
fn check_reports_what_a_cut_cannot_repair() {
    let (mut server, _) = start(&[]);
    server.kill();
    edit(&last_increment(&server), |text| text.replace("second", "SECOND"));
    assert_outcome("check-aof --fix --yes", &server.path(MANIFEST), 1, "do not match their checksums");
    for content in ["REDIS0010", "?EDIS0010"] {
        fs::write(base(&server), content).unwrap();
        assert_outcome("check-aof --fix --yes", &server.path(MANIFEST), 1, "does not help");
    }
    assert_outcome("check-aof", server.dir(), 2, "0 AOF manifests");
    fs::write(server.path("single.aof"), "*1\r\n$8\r\nFLUSHALL\r\n???").unwrap();
    assert_outcome("check-aof --fix --yes", &server.path("single.aof"), 0, "the last 3 of 21 bytes");
}

#[test]
fn a_replica_keeps_its_damaged_files_until_it_has_resynced() {
    let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
    run(&master, &["SET a 1"]);
    let follow = |replica: &Process| {
        run(replica, &[&format!("VEDETTE FOLLOW g 1 127.0.0.1 {} STOCK", master.port)]);
        eventually("the replica has synced", || keys(replica) == Some(1));
        eventually("its AOF is valid", || super::info(&mut replica.connect(), "aof_pending_rewrite") != "1");
    };
    let state = |replica: &Process| info(&mut replica.connect(), "vedette_modified_files");
    for kind in ["snapshot", "increment", "base", "manifest"] {
        let mut replica = Process::vedette(&[
            "--save",
            "3600 1",
            "--appendonly",
            if kind == "snapshot" { "no" } else { "yes" },
        ]);
        follow(&replica);
        replica.terminate();
        let file = match kind {
            "snapshot" => replica.path("dump.rdb"),
            "increment" => last_increment(&replica),
            "base" => base(&replica),
            _ => replica.path(MANIFEST),
        };
        fs::write(&file, "REDIS???").unwrap();
        replica.restart();
        assert_eq!(replica.terminate(), Some(0));
        replica.restart();
        eventually("the damage is found again", || state(&replica).as_deref() == Some("damaged"));
        eventually("the load has ended", || replica.connect().line("PING").error().is_none());
        for line in ["VEDETTE FENCE g 2", "VEDETTE PROMOTE g 2", "SAVE", "GET a", "DBSIZE"] {
            assert!(
                replica.connect().line(line).error().is_some_and(|error| error.contains("damaged")),
                "{line}"
            );
        }
        follow(&replica);
        match kind {
            "snapshot" => {
                eventually("the file is replaced", || super::info(&mut replica.connect(), "rdb_saves") == "1")
            }
            _ => assert_eq!(files(&replica).len(), 3, "{kind}"),
        }
        replica.kill();
        replica.restart();
        eventually("the new files load", || keys(&replica) == Some(1));
        assert_eq!((state(&replica), kept(&replica, &file)), (None, Some(b"REDIS???".to_vec())), "{kind}");
    }
}

#[test]
fn a_restarted_group_continues_with_its_intact_master() {
    let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
    fleet.write(fleet.data[0].port, &["SET", "a", "1"]);
    assert_eq!(Wire::once(fleet.data[0].port, &["WAITAOF", "1", "1", "0"]).unwrap().error(), None);
    let damaged = dir(&fleet, 1).join("appendonlydir");
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
    edit(&entries(damaged, ".incr.")[0], |text| text.replace("$1\r\na\r\n", "??\r\na\r\n"));
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
    await_state(&fleet, [1, 1], 0, "even of confirmed writes: the damaged files of");
    assert_eq!(entries(dir(&fleet, 1), "damaged-").len(), 1);
}

#[test]
fn a_group_waits_for_a_damaged_replica_that_has_the_last_copy() {
    for is_repaired in [true, false] {
        let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
        fleet.write(fleet.data[0].port, &["SET", "a", "1"]);
        assert_eq!(Wire::once(fleet.data[0].port, &["WAITAOF", "1", "1", "0"]).unwrap().error(), None);
        let [lost, damaged] = [0, 1].map(|index| dir(&fleet, index).join("appendonlydir"));
        fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
        fs::remove_dir_all(lost).unwrap();
        edit(&entries(damaged.clone(), ".incr.")[0], |text| format!("{text}???"));
        fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
        eventually("a repair is suggested", || {
            cli(&fleet, "status").1.contains("Remedy: Stop the damaged servers")
        });
        if is_repaired {
            fleet.data[1].kill();
            assert_outcome("check-aof --fix --yes", &damaged, 0, "is valid");
            fleet.data[1].start();
            await_state(&fleet, [1, 1], 0, "Healthy");
        } else {
            let (code, output) = cli(&fleet, &format!("failover {GROUP} --force"));
            assert_eq!(code, Some(0), "{output}");
            await_state(&fleet, [0, 0], 0, "a full sync has replaced that data");
            for command in ["status", "incidents"] {
                let output = cli(&fleet, command).1;
                assert!(output.contains("even of confirmed writes"), "{output}");
            }
        }
    }
}

#[test]
fn a_group_waits_for_a_damaged_replica_whose_intact_part_has_more() {
    let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
    let logs = [0, 1].map(|index| dir(&fleet, index).join("appendonlydir"));
    let increment = |index: usize| entries(logs[index].clone(), ".incr.").into_iter().max().unwrap();
    let [with_first_key, _] = ["a", "b"].map(|key| {
        let mut client = Wire::connect(fleet.data[0].port);
        assert_eq!(client.line(&format!("SET {key} 1")).error(), None);
        assert_eq!(client.line("WAITAOF 1 1 0").error(), None);
        fs::read(increment(0)).unwrap()
    });
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
    fs::write(increment(0), with_first_key).unwrap();
    edit(&increment(1), |text| format!("{text}???"));
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
    eventually("a repair is suggested", || cli(&fleet, "status").1.contains("Stop the damaged servers"));
    fleet.data[1].kill();
    assert_outcome("check-aof --fix --yes", &logs[1], 0, "is valid");
    fleet.data[1].start();
    await_state(&fleet, [2, 2], 0, "Healthy");
}

#[test]
fn a_stale_replica_does_not_replace_a_damaged_member() {
    recover_damaged_member(false);
}

#[test]
fn a_stale_replica_does_not_replace_a_member_repaired_after_a_clean_shutdown() {
    recover_damaged_member(true);
}

fn recover_damaged_member(is_repaired_first: bool) {
    let mut fleet = Fleet::builder().sentinels(1).append_only().start();
    let [master, member, _] = [0, 1, 2].map(|index| fleet.data[index].port);
    let confirm = |key: &str, replicas: &str| {
        let mut client = Wire::connect(master);
        assert_eq!(client.line(&format!("SET {key} 1")).error(), None);
        assert_eq!(client.line(&format!("WAITAOF 1 {replicas} 0")).error(), None);
    };
    confirm("old", "2");
    fleet.data[2].terminate();
    fleet.await_sync_set(&[member]);
    confirm("new", "1");
    confirm("damaged", "1");
    let [lost, damaged] = [0, 1].map(|index| dir(&fleet, index).join("appendonlydir"));
    fleet.sentinels.iter_mut().chain(&mut fleet.data[..1]).for_each(|process| process.kill());
    fleet.data[1].terminate();
    fs::remove_dir_all(lost).unwrap();
    edit(&entries(damaged.clone(), ".incr.")[0], |text| text.replace("$7\r\ndamaged", "??\r\ndamaged"));
    for index in [0, 2] {
        fleet.data[index].start();
    }
    fleet.sentinels[0].start();
    if !is_repaired_first {
        fleet.data[1].start();
        eventually("a repair is suggested", || cli(&fleet, "status").1.contains("Stop the damaged servers"));
        fleet.data[1].kill();
    }
    assert_outcome("check-aof --fix --yes", &damaged, 0, "is valid");
    fleet.data[1].start();
    eventually("every server has both keys", || {
        let keys = |port: u16| Wire::once(port, &["DBSIZE"]).and_then(|reply| reply.as_integer());
        fleet.data.iter().all(|server| keys(server.port) == Some(2))
    });
}

/// Each change leaves valid files that lack acknowledged writes.
#[test]
fn a_sync_disk_master_with_repaired_or_replaced_files_waits_for_its_replicas() {
    for is_repaired in [true, false] {
        let mut fleet =
            Fleet::builder().extra("    durability: sync-disk\n").sentinels(1).append_only().start();
        fleet.wait("the sync set is on disk", DEADLINE, || {
            let group = fleet.group_status();
            group.sync_set.len() == 2 && group.sync_set_on_disk
        });
        let master = fleet.data[0].port;
        for line in [&["SET", "a", "1"][..], &["SAVE"], &["SET", "b", "2"], &["WAITAOF", "1", "2", "0"]] {
            fleet.write(master, line);
        }
        let log = dir(&fleet, 0).join("appendonlydir");
        fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
        if is_repaired {
            edit(&entries(log.clone(), ".incr.")[0], |text| text.replace("$1\r\nb\r\n", "??\r\nb\r\n"));
            assert_outcome("check-aof --fix --yes", &log, 0, "is valid");
        } else {
            fs::remove_dir_all(&log).unwrap();
        }
        fleet.data[..2].iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
        eventually("the group waits", || cli(&fleet, "status").1.contains("failover-refused"));
        fleet.data[2].start();
        eventually("every server has both keys", || {
            fleet.data.iter().all(|server| {
                Wire::once(server.port, &["DBSIZE"]).and_then(|reply| reply.as_integer()) == Some(2)
            })
        });
    }
}
