//! `WAIT 1` confirms a write in a group of any size.

use crate::support::fleet::{Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Wire, vedette};
use std::process::Command;
use std::time::Duration;

fn await_quorum(fleet: &Fleet, quorum: usize) {
    fleet.wait(&format!("the sync quorum is {quorum}"), DEADLINE, || {
        let group = fleet.group_status();
        group.sync_quorum == quorum && group.replicas.iter().all(|replica| replica.in_sync_set)
    });
}

#[test]
fn a_bundled_master_reports_no_replica_until_the_sync_quorum_has_the_write() {
    for mode in ["safe", "available"] {
        let extra = format!("{PATIENT_RAFT}lease-milliseconds: 60000\n");
        let fleet = Fleet::builder().nodes(4).sentinels(1).append_only().extra(extra).start();
        fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SET", GROUP, "mode", mode]);
        await_quorum(&fleet, 2);
        let master = fleet.data[0].port;
        let mut client = Wire::connect(master);
        fleet.wait("the master has the sync set", DEADLINE, || {
            client.line("WAIT 3 100").as_integer() == Some(3)
        });
        // The sentinel would remove the stopped replicas, and lower the quorum.
        [&fleet.sentinels[0], &fleet.data[2], &fleet.data[3]].into_iter().for_each(|process| process.stop());
        assert!(client.line("SET k 1").is_ok());
        let offset = |port| info_field(port, "master_repl_offset").unwrap().parse::<u64>().unwrap();
        let written = offset(master);
        fleet.wait("one replica has the write", DEADLINE, || offset(fleet.data[1].port) >= written);
        assert_eq!(client.line("WAIT 1 300").as_integer(), Some(0), "{mode}");
        assert_eq!(client.line("WAITAOF 0 1 1500").as_array().unwrap()[1].as_integer(), Some(0), "{mode}");
        fleet.data[2].resume();
        assert_eq!(client.line("WAIT 1 0").as_integer(), Some(2), "{mode}");
    }
}

#[test]
fn the_quorum_of_stock_servers_is_1_once_a_client_has_called_wait() {
    let mut fleet = Fleet::builder().data(Data::Stock).nodes(4).start();
    await_quorum(&fleet, 2);
    let (dir, sentinel) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", fleet.sentinels[0].port));
    let backup = dir.path().join("backup").display().to_string();
    fleet.write(fleet.data[0].port, &["SET", "k", "0"]);
    for line in [format!("backup -o {backup}"), format!("restore {backup} --match k --yes")] {
        let output =
            Command::new(vedette()).args(line.split(' ')).args(["--sentinel", &sentinel]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    // The leader reads the counters once a second while there are writes.
    for _ in 0..6 {
        fleet.write(fleet.data[0].port, &["SET", "k", "0"]);
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(fleet.group_status().sync_quorum, 2, "the WAIT of a restore is no application's");
    }

    let mut client = Wire::connect(fleet.data[0].port);
    fleet.wait("the write is confirmed", DEADLINE, || {
        client.line("SET k 1").is_ok() && client.line("WAIT 1 1000").as_integer() > Some(0)
    });
    await_quorum(&fleet, 1);

    // The next leader finds no call in the master's counters.
    assert!(client.line("CONFIG RESETSTAT").is_ok());
    let leader = fleet.leader();
    fleet.sentinels[leader].kill();
    fleet.sentinels[leader].start();
    fleet.await_ready(3);
    let old = fleet.data[0].port;
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    fleet.await_switch(old, DEADLINE);
    fleet.await_ready(3);
    assert_eq!(fleet.group_status().sync_quorum, 1);

    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SET", GROUP, "sync-quorum", "2"]);
    await_quorum(&fleet, 2);
}
