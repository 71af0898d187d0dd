//! `vedette recover` with real processes: two of three machines are lost for good.

use crate::support::fleet::{Daemon, Data, Fleet, GROUP, peers};
use crate::support::{DEADLINE, Wire, free_port, vedette};
use std::fs;
use std::process::{Command, Stdio};

/// The exit status and all output of a `vedette` command.
fn run(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(vedette()).args(args).stdin(Stdio::null()).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn recover(fleet: &Fleet, sentinel: usize, flags: &[&str]) -> (Option<i32>, String) {
    let file = fleet.dir.path().join(format!("{}.yaml", fleet.sentinels[sentinel].name));
    run(&[&["recover", file.to_str().unwrap()], flags].concat())
}

#[track_caller]
fn expect((status, output): (Option<i32>, String), wanted: i32, text: &str) -> String {
    assert!(
        status == Some(wanted) && output.contains(text),
        "{status:?}, wanted {wanted} and {text:?}:\n{output}"
    );
    output
}

/// A fleet with a write that every server holds.
fn fleet_with_data(data: Data) -> Fleet {
    let fleet = Fleet::builder().data(data).start();
    fleet.write(fleet.data[0].port, &["SET", "kept", "yes"]);
    fleet.wait("every server has the write", DEADLINE, || {
        fleet.data.iter().all(|server| has_data(server.port))
    });
    fleet
}

fn has_data(port: u16) -> bool {
    Wire::once(port, &["GET", "kept"]).is_some_and(|reply| reply.as_str() == Some("yes"))
}

/// Leaves the first sentinel, stopped, and one data server.
fn lose_two_machines(fleet: &mut Fleet, surviving_server: usize) {
    fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());
    for (_, server) in fleet.data.iter_mut().enumerate().filter(|(index, _)| *index != surviving_server) {
        server.kill();
    }
}

fn await_writable(fleet: &Fleet, port: u16) {
    fleet.wait("the surviving server is master", DEADLINE, || {
        fleet.named_by(&fleet.sentinels[0]) == Some(port)
    });
    fleet.write(port, &["SET", "after", "1"]);
    assert!(has_data(port));
}

fn check_surviving_replica_promotion(data: Data) {
    let mut fleet = fleet_with_data(data);
    lose_two_machines(&mut fleet, 1);
    let output = expect(recover(&fleet, 0, &["--yes"]), 0, "Recovered.");
    fleet.sentinels[0].start();
    let address = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let force = format!("vedette failover {GROUP} --force");
    fleet.wait("status names the command", DEADLINE, || run(&["status", "-s", &address]).1.contains(&force));
    let printed = output.lines().find(|line| line.contains(&force)).unwrap();
    expect(run(&printed.split_whitespace().skip(1).collect::<Vec<_>>()), 0, "even of confirmed writes");
    await_writable(&fleet, fleet.data[1].port);
}

#[test]
fn a_surviving_bundled_replica_is_promoted_by_the_printed_command() {
    check_surviving_replica_promotion(Data::Bundled);
}

#[test]
fn a_surviving_stock_replica_is_promoted_by_the_printed_command() {
    check_surviving_replica_promotion(Data::Stock);
}

#[test]
fn a_surviving_master_takes_writes_again_by_itself() {
    for data in [Data::Bundled, Data::Stock] {
        let mut fleet = fleet_with_data(data);
        lose_two_machines(&mut fleet, 0);
        expect(recover(&fleet, 0, &["--yes"]), 0, "Recovered.");
        fleet.sentinels[0].start();
        await_writable(&fleet, fleet.data[0].port);
    }
}

#[test]
fn recover_refuses_until_it_is_needed_and_confirmed() {
    let mut fleet = Fleet::start();
    expect(recover(&fleet, 0, &["--yes"]), 1, "is still running. Stop it");
    fleet.sentinels[0].kill();
    fleet.sentinels[1].kill();
    expect(recover(&fleet, 0, &["--yes"]), 1, "the majority is not lost: sentinel 3 answers");

    let last = fleet.sentinels[2].port;
    fleet.wait("the last sentinel logs the remedy", DEADLINE, || {
        fleet.sentinels[2].log().contains("vedette recover")
    });
    let address = format!("127.0.0.1:{last}");
    expect(run(&["status", "-s", &address]), 1, "vedette recover");
    assert!(run(&["explain", GROUP, "-s", &address]).1.contains("vedette recover"));
    for args in [["SENTINEL", "MASTER", GROUP], ["SENTINEL", "CKQUORUM", GROUP]] {
        let reply = Wire::once(last, &args).unwrap();
        let error = reply.error().unwrap();
        assert!(error.starts_with("NOQUORUM ") && error.contains("vedette recover"), "{error}");
    }

    fleet.sentinels[2].kill();
    assert!(expect(recover(&fleet, 0, &[]), 2, "add --yes").contains("Risk:"));
    let home = fleet.dir.path().join(&fleet.sentinels[1].name);
    fs::remove_dir_all(&home).unwrap();
    expect(recover(&fleet, 1, &["--yes"]), 1, "holds no Raft log");
    assert!(!home.exists());

    // The refused commands changed nothing: the two sentinels that kept their logs form a majority.
    fleet.sentinels[0].start();
    fleet.sentinels[2].start();
    assert_eq!(fleet.master(), Some(fleet.data[0].port));
    assert_eq!(peers(fleet.sentinels[0].port).len(), 3);
}

#[test]
fn recovery_keeps_state_and_rejects_old_sentinels() {
    let mut fleet = fleet_with_data(Data::Bundled);
    fleet.fail_over(DEADLINE);
    fleet.await_ready(2);
    let survivor = fleet.sentinels[0].port;
    fleet.sentinel_command(survivor, &["SENTINEL", "SET", GROUP, "parallel-syncs", "3"]);
    fleet.wait("the setting is applied", DEADLINE, || fleet.group_field(survivor, "parallel-syncs") == "3");
    let before = fleet.status();
    assert!(!before.incidents.is_empty());
    fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());

    expect(recover(&fleet, 0, &["--yes"]), 0, "raft.redb.before-recover");
    expect(recover(&fleet, 0, &["--yes"]), 0, "nothing was changed");
    fleet.sentinels[0].start();
    fleet.wait("the group has a new epoch", DEADLINE, || {
        fleet.group_status().epoch > before.groups[0].epoch + 1_000_000
    });
    let after = fleet.status();
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_eq!(after.groups[0].master.address, before.groups[0].master.address);
    assert!(before.incidents.iter().all(|old| after.incidents.iter().any(|kept| kept.id == old.id)));
    assert_eq!(fleet.group_field(survivor, "parallel-syncs"), "3");
    assert_eq!(fleet.group_field(survivor, "quorum"), "1");

    expect(recover(&fleet, 1, &["--yes"]), 1, "recovered already");
    for old in [1, 2] {
        fleet.sentinels[old].start();
    }
    for old in [1, 2] {
        crate::support::eventually("the old sentinel exits", || fleet.sentinels[old].ended().is_some());
        assert_eq!(fleet.sentinels[old].ended().unwrap().code(), Some(2));
        assert!(fleet.sentinels[old].log().contains("Move all files out"), "{}", fleet.logs());
        fleet.sentinels[old].kill();
    }
    fleet.wait("both replicas are in sync", DEADLINE, || fleet.group_status().sync_set.len() == 2);
    let master = fleet.master().unwrap();
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    await_writable(&fleet, fleet.await_switch(master, DEADLINE).0);
}

#[test]
fn replacements_with_empty_directories_get_their_votes_and_the_quorum_returns() {
    let mut fleet = Fleet::start();
    let survivor = fleet.sentinels[0].port;
    let epoch = fleet.group_field(survivor, "config-epoch");
    for lost in &mut fleet.sentinels[1..] {
        lost.kill();
        fs::remove_dir_all(fleet.dir.path().join(&lost.name)).unwrap();
    }
    // One replacement is already running, like a pod that restarted immediately.
    fleet.sentinels[1].start();
    fleet.wait("it waits for a majority", DEADLINE, || fleet.sentinels[1].log().contains("vedette recover"));
    fleet.sentinels[0].kill();
    expect(recover(&fleet, 0, &["--yes"]), 0, "runs with an empty directory");
    fleet.sentinels[0].start();
    fleet.sentinels[2].start();
    let voters = || peers(survivor).iter().filter(|(_, _, state)| state == "voter").count();
    fleet.wait("all three vote", DEADLINE, || voters() == 3);
    assert_eq!(fleet.group_field(survivor, "quorum"), "2");
    // The new epoch restarts the sync set.
    fleet.wait("the master has a new epoch", DEADLINE, || {
        fleet.group_field(survivor, "config-epoch") != epoch
    });
    fleet.await_ready(2);

    let master = fleet.data[0].port;
    fleet.sentinels[0].kill();
    fleet.data[0].kill();
    fleet.await_switch(master, DEADLINE);
}

/// Adds a fourth sentinel, which the files of the first three do not list.
fn add_unlisted_sentinel(fleet: &mut Fleet) {
    let (name, port) = ("sentinel-4", free_port());
    let config = serde_json::json!({
        "id": 4, "bind": "127.0.0.1", "port": port, "dir": fleet.dir.path().join(name),
        "join": [format!("127.0.0.1:{}", fleet.sentinels[0].port)],
        "masters": [{ "name": GROUP, "address": format!("127.0.0.1:{}", fleet.data[0].port), "quorum": 2 }],
    });
    let file = fleet.dir.path().join(format!("{name}.yaml"));
    fs::write(&file, config.to_string()).unwrap();
    fleet.sentinels.push(Daemon::with_config("sentinel", name, port, &file));
    fleet.wait("the added sentinel has joined", DEADLINE, || fleet.named_by(&fleet.sentinels[3]).is_some());
}

#[test]
fn replacements_join_a_survivor_that_their_files_do_not_list() {
    for data in [Data::Bundled, Data::Stock] {
        let mut fleet = Fleet::builder().data(data).nodes(2).start();
        add_unlisted_sentinel(&mut fleet);
        fleet.sentinels.iter_mut().for_each(Daemon::kill);
        for lost in &fleet.sentinels[..3] {
            fs::remove_dir_all(fleet.dir.path().join(&lost.name)).unwrap();
        }
        expect(recover(&fleet, 3, &["--yes"]), 0, "Recovered.");
        fleet.sentinels[3].start();
        fleet.wait("the survivor leads", DEADLINE, || fleet.named_by(&fleet.sentinels[3]).is_some());
        fleet.sentinels[..3].iter_mut().for_each(Daemon::start);
        fleet.await_sentinels("all four vote in one fleet", |port| {
            peers(port).iter().filter(|(_, _, state)| state == "voter").count() == 4
        });
    }
}

#[test]
fn the_backup_undoes_a_recovery() {
    let mut fleet = Fleet::start();
    fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());
    expect(recover(&fleet, 0, &["--yes"]), 0, "Recovered.");
    let home = fleet.dir.path().join(&fleet.sentinels[0].name);
    fs::rename(home.join("raft.redb.before-recover"), home.join("raft.redb")).unwrap();
    fleet.sentinels[0].start();
    fleet.sentinels[1].start();
    assert_eq!(fleet.master(), Some(fleet.data[0].port));
    assert_eq!(fleet.group_field(fleet.sentinels[0].port, "quorum"), "2");
}
