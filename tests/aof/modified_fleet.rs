//! An operator cuts a FLUSHALL from the append-only file of one server while the whole fleet is stopped.

use super::modified::edit;
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Wire, vedette};
use std::path::PathBuf;
use std::process::Command;

fn dir(fleet: &Fleet, index: usize) -> PathBuf {
    let reply = Wire::once(fleet.data[index].port, &["CONFIG", "GET", "dir"]).unwrap();
    reply.as_array().unwrap()[1].as_str().unwrap().into()
}

fn entries(dir: PathBuf, part: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    entries
        .filter(|entry| entry.file_name().to_str().unwrap().contains(part))
        .map(|entry| entry.path())
        .collect()
}

/// The edited server has two keys, and the other has one. Server 0 is the master.
fn rescue_on(index: usize) -> Fleet {
    let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
    let master = fleet.data[0].port;
    for command in [&["SET", "before", "1"][..], &["FLUSHALL"], &["SET", "after", "1"]] {
        fleet.write(master, command);
    }
    assert_eq!(Wire::once(master, &["WAITAOF", "1", "1", "0"]).unwrap().error(), None);
    let file = entries(dir(&fleet, index).join("appendonlydir"), ".incr.").into_iter().max().unwrap();
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(|process| process.kill());
    edit(&file, |text| text.replace("*1\r\n$8\r\nFLUSHALL\r\n", ""));
    fleet.data.iter_mut().chain(&mut fleet.sentinels).for_each(|process| process.start());
    fleet
}

/// The exit code, and the output without line breaks.
fn cli(fleet: &Fleet, args: &str) -> (Option<i32>, String) {
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let output =
        Command::new(vedette()).args(args.split(' ')).args(["--sentinel", &sentinel]).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn await_state(fleet: &Fleet, keys: [i64; 2], code: i32, text: &str) {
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
        await_state(
            &fleet,
            [2, 1],
            1,
            &format!("`vedette {to_master}`, or theirs with `vedette {to_replica}`"),
        );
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
