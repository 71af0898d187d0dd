//! An operator cuts a FLUSHALL from the append-only file of a stopped server, or from a copy of it.

use super::modified::edit;
use crate::support::fleet::{Data, Fleet, GROUP};
use crate::support::{DEADLINE, Process, Wire, vedette};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) fn dir(fleet: &Fleet, index: usize) -> PathBuf {
    let reply = Wire::once(fleet.data[index].port, &["CONFIG", "GET", "dir"]).unwrap();
    reply.as_array().unwrap()[1].as_str().unwrap().into()
}

pub(super) fn entries(dir: PathBuf, part: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    entries
        .filter(|entry| entry.file_name().to_str().unwrap().contains(part))
        .map(|entry| entry.path())
        .collect()
}

/// Writes one key before a FLUSHALL and one after it. Returns the file of this server that has the commands.
fn flush_by_mistake(fleet: &Fleet, index: usize) -> PathBuf {
    for command in [&["SET", "before", "1"][..], &["FLUSHALL"], &["SET", "after", "1"]] {
        fleet.write(fleet.data[0].port, command);
    }
    let file = |index| entries(dir(fleet, index).join("appendonlydir"), ".incr.").into_iter().max();
    let is_written = |index| {
        file(index)
            .and_then(|file| std::fs::read_to_string(file).ok())
            .is_some_and(|text| text.contains("after"))
    };
    fleet.wait("both servers have written the commands", DEADLINE, || is_written(0) && is_written(1));
    file(index).unwrap()
}

fn remove_flushall(file: &Path) {
    edit(file, |text| text.replace("*1\r\n$8\r\nFLUSHALL\r\n", ""));
}

/// The edited server has two keys, and the other has one. Server 0 is the master.
fn rescue_on(index: usize) -> Fleet {
    let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
    let file = flush_by_mistake(&fleet, index);
    assert_eq!(Wire::once(fleet.data[0].port, &["WAITAOF", "1", "1", "0"]).unwrap().error(), None);
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
    remove_flushall(&file);
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
    fleet
}

/// The exit code, and the output without line breaks.
pub(super) fn cli(fleet: &Fleet, args: &str) -> (Option<i32>, String) {
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let output =
        Command::new(vedette()).args(args.split(' ')).args(["--sentinel", &sentinel]).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

pub(super) fn await_state(fleet: &Fleet, keys: [i64; 2], code: i32, text: &str) {
    let count = |index: usize| Wire::once(fleet.data[index].port, &["DBSIZE"])?.as_integer();
    fleet.wait(&format!("{keys:?} keys and status {code} with {text:?}"), DEADLINE, || {
        let status = cli(fleet, "status");
        status.0 == Some(code) && status.1.contains(text) && [count(0), count(1)] == keys.map(Some)
    });
}

#[test]
fn both_copies_stay_until_an_operator_chooses_one() {
    for keeps_master in [true, false] {
        let fleet = rescue_on(0);
        let to_master = format!("failover {GROUP} --force --to 127.0.0.1:{}", fleet.data[0].port);
        let to_replica = format!("failover {GROUP} --force");
        await_state(&fleet, [2, 1], 1, &format!("Or keep theirs with `vedette {to_replica}"));
        let (command, keys, replaced) = if keeps_master { (&to_master, 2, 1) } else { (&to_replica, 1, 0) };
        let (code, output) = cli(&fleet, command);
        assert_eq!(code, Some(0), "{output}");
        await_state(&fleet, [keys; 2], 0, "Healthy");
        assert_eq!(entries(dir(&fleet, replaced), "divergent-").len(), 1);
    }
}

#[test]
fn an_edited_replica_keeps_its_files_and_copies_the_master() {
    let fleet = rescue_on(1);
    await_state(&fleet, [1, 1], 0, "a full sync has replaced that data");
    assert_eq!(entries(dir(&fleet, 1), "divergent-").len(), 1);
}

#[test]
fn a_rescue_survives_restarts_of_the_master_and_the_sentinel() {
    let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
    let master = fleet.data[0].port;
    let file = flush_by_mistake(&fleet, 0);
    fleet.sentinels[0].kill();
    fleet.data[0].kill();
    remove_flushall(&file);
    fleet.data[0].start();
    let keys = || Wire::once(master, &["DBSIZE"])?.as_integer();
    fleet.wait("the master has loaded", DEADLINE, || keys() == Some(2));
    fleet.sentinels[0].start();
    await_state(&fleet, [2, 1], 1, "Or keep theirs with");

    fleet.sentinels[0].kill();
    fleet.data[0].terminate();
    fleet.sentinels[0].start();
    fleet.sentinels[0].await_log("+odown");
    let (code, output) = cli(&fleet, &format!("failover {GROUP}"));
    assert!(code == Some(1) && output.contains("changed while it was stopped"), "{output}");
    let keep_master = format!("failover {GROUP} --force --to 127.0.0.1:{master}");
    assert!(cli(&fleet, &keep_master).1.contains("start it"));

    fleet.data[0].start();
    await_state(&fleet, [2, 1], 1, "The master's data files changed");
    assert!(cli(&fleet, &format!("explain {GROUP}")).1.contains("changed while it was stopped"));
    let replica = fleet.group_status().replicas.remove(0);
    assert_eq!((replica.in_sync_set, replica.lag_bytes, replica.stats.unwrap().keys.count), (false, None, 1));
    assert_eq!(cli(&fleet, &keep_master).0, Some(0));
    await_state(&fleet, [2, 2], 0, "Healthy");
}

#[test]
fn an_edited_copy_is_inspected_and_restored_into_the_running_group() {
    for data in [Data::Bundled, Data::StockWithFile] {
        let builder = Fleet::builder().data(data).directive("repl-diskless-sync-delay", "0");
        let fleet = builder.nodes(2).sentinels(1).append_only().start();
        let file = flush_by_mistake(&fleet, 0);
        let (code, output) =
            cli(&fleet, &format!("failover {GROUP} --force --to 127.0.0.1:{}", fleet.data[0].port));
        assert_eq!((code, output.contains("vedette restore")), (Some(2), data != Data::Bundled), "{output}");

        let start = if data == Data::Bundled { Process::vedette } else { Process::redis };
        let mut separate = start(&["--appendonly", "yes"]);
        separate.kill();
        let copy_of = |file: &Path| separate.path("appendonlydir").join(file.file_name().unwrap());
        for part in entries(dir(&fleet, 0).join("appendonlydir"), "appendonly") {
            std::fs::copy(&part, copy_of(&part)).unwrap();
        }
        remove_flushall(&copy_of(&file));
        separate.restart();
        assert_eq!(separate.connect().line("GET before").as_str(), Some("1"));
        assert_eq!(separate.connect().line("SAVE").error(), None);
        let (code, output) =
            cli(&fleet, &format!("restore {GROUP} {} --match * --yes", separate.path("dump.rdb").display()));
        assert_eq!(code, Some(0), "{output}");
        await_state(&fleet, [2, 2], 0, "Healthy");
    }
}
