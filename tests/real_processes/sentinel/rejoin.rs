//! Sentinels as pods: restarted without a volume, scaled up, and moved.

use crate::support::fleet::{Daemon, Fleet, GROUP, peers};
use crate::support::{DEADLINE, Wire, free_port, free_ports, vedette};
use std::fs;
use std::process::Command;

fn states(port: u16) -> Vec<String> {
    peers(port).into_iter().map(|(_, _, state)| state).collect()
}

fn await_states(fleet: &Fleet, expected: &[&str]) {
    fleet.wait(&format!("all name the master and list {expected:?}"), DEADLINE, || {
        let mut running = fleet.sentinels.iter().filter(|sentinel| sentinel.is_running());
        running.all(|sentinel| states(sentinel.port) == expected && fleet.named_by(sentinel).is_some())
    });
}

fn await_addresses(fleet: &Fleet) {
    let mut expected: Vec<String> = fleet.sentinels.iter().map(|s| format!("127.0.0.1:{}", s.port)).collect();
    expected.sort();
    fleet.wait("all list the current addresses", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| {
            let mut listed: Vec<String> = peers(sentinel.port).into_iter().map(|peer| peer.1).collect();
            listed.sort();
            listed == expected && fleet.named_by(sentinel).is_some()
        })
    });
}

fn wipe(fleet: &mut Fleet, index: usize) {
    fleet.sentinels[index].kill();
    fs::remove_dir_all(fleet.dir.path().join(&fleet.sentinels[index].name)).unwrap();
}

/// Starts a sentinel whose directory is named like the process. `membership`: its `id` and `peers`, or an alternative.
fn start(fleet: &Fleet, name: &str, port: u16, membership: &str) -> Daemon {
    let (root, master) = (fleet.dir.path(), fleet.data[0].port);
    let text = format!(
        "bind: 127.0.0.1\nport: {port}\ndir: {}\n{membership}\nmasters:\n  - {{ name: {GROUP}, \
         address: \"127.0.0.1:{master}\", quorum: 2 }}\n",
        root.join(name).display()
    );
    let file = root.join(format!("{name}.yaml"));
    fs::write(&file, text).unwrap();
    Daemon::with_config("sentinel", name, port, &file)
}

fn with_peers(id: usize, ports: &[u16]) -> String {
    let line = |(id, port)| format!("\n  - {{ id: {id}, address: \"127.0.0.1:{port}\" }}");
    format!("id: {id}\npeers:{}", (1..).zip(ports).map(line).collect::<String>())
}

fn ports(fleet: &Fleet) -> Vec<u16> {
    fleet.sentinels.iter().map(|sentinel| sentinel.port).collect()
}

/// The next restart begins as soon as the previous sentinel names the master, as behind a readiness probe.
#[test]
fn a_rolling_restart_without_volumes_keeps_the_fleet_and_its_settings() {
    let mut fleet = Fleet::start();
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SET", GROUP, "parallel-syncs", "7"]);
    let leader = fleet.leader();
    for step in 0..3 {
        let index = (leader + step) % 3;
        wipe(&mut fleet, index);
        if step == 1 {
            let mut ports = ports(&fleet);
            ports[index] = free_port();
            let name = fleet.sentinels[index].name.clone();
            fleet.sentinels[index] = start(&fleet, &name, ports[index], &with_peers(index + 1, &ports));
        } else {
            fleet.sentinels[index].start();
        }
        fleet.wait("it names the master", DEADLINE, || fleet.named_by(&fleet.sentinels[index]).is_some());
    }
    await_states(&fleet, &["voter"; 3]);
    await_addresses(&fleet);
    for sentinel in &fleet.sentinels {
        assert_eq!(fleet.group_field(sentinel.port, "parallel-syncs"), "7");
        assert!(!sentinel.log().contains("another fleet"), "{}", sentinel.log());
    }
    fleet.await_ready(2);
    fleet.fail_over(DEADLINE);
}

#[test]
fn duplicate_id_joins_after_original_stops_and_locks_it_out() {
    let mut fleet = Fleet::builder().nodes(2).start();
    let mut ports = ports(&fleet);
    ports[2] = free_port();
    let duplicate = start(&fleet, "duplicate", ports[2], &with_peers(3, &ports));
    fleet.wait("it is refused", DEADLINE, || {
        duplicate.log().contains("another running sentinel has the id 3")
    });
    assert_eq!(fleet.named_by(&duplicate), None);
    let mut original = std::mem::replace(&mut fleet.sentinels[2], duplicate);
    assert!(original.ended().is_none(), "{}", original.log());
    original.kill();
    await_states(&fleet, &["voter"; 3]);
    await_addresses(&fleet);

    fleet.sentinels[2].kill();
    original.start();
    fleet.wait("the original exits", DEADLINE, || original.ended().is_some());
    assert_eq!(original.ended().unwrap().code(), Some(2));
    assert!(original.log().contains("it rejoins under the id 3"), "{}", original.log());
}

#[test]
fn two_wiped_sentinels_do_not_bootstrap_while_one_survives() {
    let mut fleet = Fleet::builder().nodes(2).start();
    wipe(&mut fleet, 1);
    wipe(&mut fleet, 2);
    fleet.sentinels[1..].iter_mut().for_each(Daemon::start);
    for sentinel in &fleet.sentinels[1..] {
        fleet.wait("the sentinel logs the recovery command", DEADLINE, || {
            sentinel
                .log()
                .lines()
                .any(|line| line.contains("waits to join") && line.contains("vedette recover"))
        });
        assert_eq!((fleet.named_by(sentinel), states(sentinel.port)), (None, Vec::new()));
    }
    // Once the last directory is wiped too, no state is left to protect, so the fleet bootstraps again.
    wipe(&mut fleet, 0);
    fleet.sentinels[0].start();
    await_states(&fleet, &["voter"; 3]);
}

#[test]
fn added_sentinels_answer_clients_and_vote_only_after_peer_add() {
    let mut fleet = Fleet::builder().nodes(2).start();
    let ports = [ports(&fleet), free_ports(2)].concat();
    for id in [4, 5] {
        let added = start(&fleet, &format!("sentinel-{id}"), ports[id - 1], &with_peers(id, &ports));
        fleet.sentinels.push(added);
    }
    let scaled = ["voter", "voter", "voter", "non-voter", "non-voter"];
    await_states(&fleet, &scaled);
    let info = Wire::once(ports[4], &["INFO", "raft"]).unwrap();
    assert!(info.as_str().unwrap().contains("raft_voters:3"), "{info:?}");
    wipe(&mut fleet, 4);
    fleet.sentinels[4].start();
    await_states(&fleet, &scaled);

    let (new, asked) = (format!("127.0.0.1:{}", ports[3]), format!("127.0.0.1:{}", ports[4]));
    let added =
        Command::new(vedette()).args(["peer", "add", "4", &new, "--sentinel", &asked]).output().unwrap();
    assert!(added.status.success(), "{}\n{}", String::from_utf8_lossy(&added.stderr), fleet.logs());
    await_states(&fleet, &["voter", "voter", "voter", "voter", "non-voter"]);

    // Three of five sentinels are left, but only two of four voters.
    fleet.sentinels[..2].iter_mut().for_each(Daemon::kill);
    fleet.wait("no sentinel reports a master", DEADLINE, || {
        fleet.sentinels[2..].iter().all(|sentinel| fleet.named_by(sentinel).is_none())
    });
}

#[test]
fn a_bootstrapped_fleet_survives_a_lost_directory_and_new_addresses() {
    let mut fleet = Fleet::builder().nodes(2).data_only();
    let start_at_new_address = |fleet: &Fleet, index: usize| {
        start(fleet, &format!("sentinel-{index}"), free_port(), "bootstrap-expect: 3")
    };
    fleet.sentinels = (0..3).map(|index| start_at_new_address(&fleet, index)).collect();
    await_states(&fleet, &["voter"; 3]);
    fleet.await_ready(1);

    wipe(&mut fleet, 1);
    fleet.sentinels[1] = start_at_new_address(&fleet, 1);
    await_states(&fleet, &["voter"; 3]);
    await_addresses(&fleet);

    fleet.sentinels.clear();
    fleet.sentinels = (0..3).map(|index| start_at_new_address(&fleet, index)).collect();
    await_addresses(&fleet);
}
