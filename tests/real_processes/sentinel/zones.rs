//! The forecast, moves between zones, and the standby site.

use crate::support::fleet::{Builder, Cluster, Data, Fleet, GROUP, info_field, peers};
use crate::support::{DEADLINE, Ended, Process, Wire, spawn_vedette};

fn run(fleet: &Fleet, line: &str) -> Ended {
    let running = fleet.sentinels.iter().find(|sentinel| sentinel.is_running()).unwrap();
    Ended::of(spawn_vedette(format!("{line} --sentinel 127.0.0.1:{}", running.port).split(' ')))
}

/// Repeats a command that changes nothing, or is safe to repeat.
fn await_result(fleet: &Fleet, line: &str, code: i32, text: &str) {
    fleet.wait(&format!("`{line}` exits with {code} and prints '{text}'"), DEADLINE, || {
        let ended = run(fleet, line);
        ended.code == Some(code) && (ended.stdout + &ended.stderr).contains(text)
    });
}

fn synchronous(zones: &[&str], settings: &str) -> Builder {
    Fleet::builder()
        .zones(zones)
        .directive("require-supervision", "yes")
        .extra(format!("    durability: sync\n{settings}"))
}

fn await_states(fleet: &Fleet, states: &str) {
    fleet.await_sentinels(states, |port| peers(port).iter().map(|peer| &peer.2).eq(states.split(' ')));
}

#[test]
fn the_forecast_follows_the_loss_of_a_zone_and_the_master_returns() {
    let mut fleet = synchronous(&["a", "b", "c"], "").start();
    await_result(&fleet, "status", 0, "Survives the loss of any one zone, but not of host localhost.");
    await_result(&fleet, "explain --lose a", 0, "automatic failover");
    await_result(&fleet, "explain --lose b", 0, "mymaster: no effect");
    await_result(&fleet, "explain --lose a --lose b", 1, "1 of 3 voting sentinels would be left");
    await_result(&fleet, "explain --lose d", 2, "zones: a, b and c");
    await_result(&fleet, "failover --to-zone d", 2, "zones: a, b, c");
    await_result(&fleet, "config set standby-zone a", 1, "all writes would stop");

    await_result(&fleet, "failover --to-zone c", 0, &fleet.data[2].port.to_string());
    await_result(&fleet, "config set prefer-zone c return-to-zone-after 1000", 0, "");
    await_result(&fleet, "explain --lose c", 0, "automatic failover");
    fleet.data[2].kill();
    fleet.await_switch(fleet.data[2].port, DEADLINE);
    await_result(&fleet, "explain --lose a", 1, &format!("Bring 127.0.0.1:{} back", fleet.data[2].port));
    fleet.data[2].start();
    fleet.wait("the master is in zone c again", DEADLINE, || fleet.master() == Some(fleet.data[2].port));
}

#[test]
fn the_forecast_names_the_sync_quorum_that_a_layout_needs() {
    let fleet = Fleet::builder().zones(&["a", "a", "b", "c", "c"]).start();
    await_result(&fleet, "status", 0, "Does not survive the loss of host localhost or zone a.");
    await_result(&fleet, "explain --lose a", 1, "vedette config set mymaster sync-quorum 2");
    await_result(&fleet, "config set sync-quorum 2", 0, "");
    await_result(&fleet, "explain --lose a", 0, "automatic failover");
    await_result(&fleet, "config set standby-zone far", 0, "");
    await_result(&fleet, "status", 1, "zone-empty");
}

#[test]
fn the_forecast_names_a_stock_candidate_that_lacks_a_user_or_a_database() {
    let builder = Fleet::builder().data(Data::Stock).directive("repl-diskless-sync-delay", "0");
    let mut fleet = builder.zones(&["a", "b", "c"]).start();
    let zones =
        fleet.data.iter().zip(["a", "b", "c"]).map(|(it, zone)| format!("127.0.0.1:{}={zone}", it.port));
    await_result(&fleet, &format!("config set {GROUP} zones {}", Vec::from_iter(zones).join(",")), 0, "");
    let mut master = Wire::connect(fleet.data[0].port);
    assert!(master.line("ACL SETUSER app on >secret").is_ok());
    await_result(&fleet, "explain --lose a", 1, "would refuse the user 'app'");
    await_result(&fleet, "status", 1, "WARNING  tolerance-lost");
    for replica in &fleet.data[1..] {
        assert!(Wire::connect(replica.port).line("ACL SETUSER app on >secret +get").is_ok());
    }
    await_result(&fleet, "explain --lose a", 0, "user rules that differ on");

    fleet.data[1].kill();
    fleet.data[1].add_arguments(&["--databases", "2"]);
    fleet.data[1].start();
    // A snapshot with this database would make the replica exit.
    fleet.wait("the replica has synced", DEADLINE, || {
        let role = Wire::once(fleet.data[1].port, &["ROLE"]);
        role.is_some_and(|role| role.as_array().is_some_and(|items| items[3].as_str() == Some("connected")))
    });
    assert!(master.line("SELECT 2").is_ok() && master.line("SET key 1").is_ok());
    await_result(&fleet, "explain --lose a", 1, "lacks a database");
}

#[test]
fn sites_switch_and_the_standby_takes_over() {
    const EAST: [usize; 3] = [0, 1, 4];
    const WEST: [usize; 3] = [2, 3, 5];
    const EAST_VOTES: &str = "voter voter standby standby voter standby";
    const WEST_VOTES: &str = "standby standby voter voter standby voter";
    let zones = ["east", "east", "west", "west", "east", "west"];
    let builder = synchronous(&zones, "    standby-zone: west\n")
        .nodes(4)
        .append_only()
        .directive("appendfsync", "always");
    let mut fleet = builder.launch();
    await_states(&fleet, EAST_VOTES);
    fleet.await_sync_set(&[fleet.data[1].port]);
    await_result(&fleet, "status", 0, "Standby site: up to date");
    await_result(&fleet, "explain --lose west", 0, "no effect");
    await_result(&fleet, "explain --lose east", 1, "vedette takeover");
    assert_eq!(run(&fleet, "takeover").code, Some(2));

    for (zone, votes) in [("west", WEST_VOTES), ("east", EAST_VOTES)] {
        fleet.write(fleet.master().unwrap(), &["SET", "key", zone]);
        await_result(&fleet, &format!("failover {GROUP} --to-zone {zone}"), 0, "has the votes");
        await_states(&fleet, votes);
        await_result(&fleet, "status", 0, "1 of 1 replica in sync");
        assert_eq!(zones[fleet.index_of(fleet.master().unwrap())], zone);
        assert_eq!(fleet.cli(fleet.master().unwrap(), &["GET", "key"]), zone);
    }

    let old = fleet.master().unwrap();
    fleet.data[2..].iter_mut().for_each(|server| server.terminate());
    fleet.write(old, &["SET", "only-in-east", "1"]);
    EAST.iter().for_each(|index| fleet.sentinels[*index].kill());
    fleet.data[..2].iter_mut().for_each(|server| server.kill());
    fleet.data[2..].iter_mut().for_each(|server| server.start());
    await_result(&fleet, "status", 1, "s behind");
    let takeover = run(&fleet, "takeover --main-site-is-down");
    assert!(takeover.code == Some(0) && takeover.stdout.contains("It has every write until"), "{takeover:?}");
    let new = fleet.master().unwrap();
    fleet.write(new, &["SET", "after", "1"]);
    assert_eq!(fleet.cli(new, &["GET", "key"]), "east");
    await_result(&fleet, "status", 1, "WARNING  sentinels-not-replaced");

    // The old leader reaches the servers before any sentinel can tell it of the takeover.
    WEST.iter().for_each(|index| fleet.sentinels[*index].kill());
    fleet.data[..2].iter_mut().for_each(|server| server.start());
    EAST.iter().for_each(|index| fleet.sentinels[*index].start());
    await_result(&fleet, "status", 1, "other site has taken over");
    WEST.iter().for_each(|index| fleet.sentinels[*index].start());
    await_states(&fleet, WEST_VOTES);
    fleet.await_replicas(new);
    await_result(&fleet, "status", 0, "Standby site: up to date");
    // Just after its demotion, it closes the connection instead of answering.
    assert!(Wire::once(old, &["SET", "key", "old"]).is_none_or(|reply| reply.error().is_some()));
    // A demoted master refuses reads for a moment, because clients may still take it for the master.
    fleet.wait("the old master has the new write", DEADLINE, || fleet.cli(old, &["GET", "after"]) == "1");
    assert_eq!(fleet.cli(old, &["EXISTS", "only-in-east"]), "0");
    let home = fleet.dir.path().join(&fleet.data[fleet.index_of(old)].name);
    assert!(
        home.read_dir().unwrap().any(|file| file
            .unwrap()
            .file_name()
            .to_string_lossy()
            .contains("divergent"))
    );
}

#[test]
fn a_takeover_names_the_groups_that_stay_without_writes() {
    let mut fleet = synchronous(&["east", "east", "west"], "    standby-zone: west\n").launch();
    await_states(&fleet, "voter voter standby");
    await_result(&fleet, "status", 0, "Standby site");
    let [mut master, replica] = ["east", "west"].map(|zone| Process::vedette(&["--availability-zone", zone]));
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    await_result(&fleet, &format!("group add second {}", master.address()), 0, "");
    await_result(&fleet, "status", 1, "vedette config set second standby-zone west");
    // Prevents an automatic failover after the takeover.
    assert!(replica.connect().line("CONFIG SET replica-priority 0").is_ok());

    fleet.sentinels[..2].iter_mut().chain(&mut fleet.data[..2]).for_each(|process| process.kill());
    master.kill();
    await_result(&fleet, "status", 1, "no-majority");
    let takeover = run(&fleet, "takeover --main-site-is-down");
    assert_eq!(takeover.code, Some(1), "{takeover:?}");
    let remedy = "config set mymaster when-degraded continue";
    assert!(
        takeover.stderr.contains(remedy) && takeover.stderr.contains("second has no standby-zone"),
        "{takeover:?}"
    );
    await_result(&fleet, remedy, 0, "");
    fleet.write(fleet.data[2].port, &["SET", "key", "1"]);
}

#[test]
fn a_stock_master_in_the_standby_site_is_demoted_only_once_a_sentinel_there_answers() {
    let builder = Fleet::builder().data(Data::Stock).with_files().zones(&["east", "west"]);
    let mut fleet = builder.extra("    standby-zone: west\n").launch();
    let (master, local, distant) = (fleet.data[0].port, fleet.data[1].port, fleet.data[2].port);
    // Both sentinels share a host, so a server without an entry would get the zone that is reported first.
    let zones = format!("127.0.0.1:{master}=east,127.0.0.1:{local}=east,127.0.0.1:{distant}=west");
    await_result(&fleet, &format!("config set {GROUP} zones {zones}"), 0, "");
    await_states(&fleet, "voter standby");
    await_result(&fleet, "status", 0, "Standby site");
    fleet.sentinels[1].kill();
    await_result(&fleet, "status", 1, "sentinel-down");
    assert_eq!(fleet.cli(distant, &["REPLICAOF", "NO", "ONE"]), "OK");
    // The correction of another replica shows that the leader has had its turn.
    for _ in 0..2 {
        assert_eq!(fleet.cli(local, &["REPLICAOF", "127.0.0.1", "1"]), "OK");
        fleet.wait("it follows the master", DEADLINE, || {
            info_field(local, "master_port") == Some(master.to_string())
        });
    }
    assert_eq!(info_field(distant, "role").as_deref(), Some("master"));
    fleet.sentinels[1].start();
    fleet.await_replicas(master);
}

#[test]
fn slots_move_only_once_the_standby_has_their_keys() {
    let cluster = Cluster::start("--shards 2 --replicas 2");
    let standby = cluster.status().groups[1].replicas[0].address.clone();
    let line = format!(
        "config set shard-2 zones {standby}=far standby-zone far --sentinel 127.0.0.1:{}",
        cluster.leader()
    );
    assert_eq!(Ended::of(spawn_vedette(line.split(' '))).code, Some(0));
    cluster.eventually("a key is in slot 3300", || {
        Wire::connect(cluster.master("shard-1")).line("SET b old").is_ok()
    });
    let mut standby = Wire::connect(standby.port);
    assert!(standby.line("CLIENT PAUSE 600000 WRITE").is_ok());
    let moving = cluster.spawn_at(cluster.leader(), "move --slots 3300 --to shard-2");
    cluster.eventually("the move waits", || format!("{:?}", cluster.cluster()).contains("standby site"));
    assert!(standby.line("CLIENT UNPAUSE").is_ok());
    assert_eq!(Ended::of(moving).code, Some(0));
}

#[test]
fn a_sentinel_that_never_joined_is_a_problem_and_holds_no_feature_back() {
    let mut fleet = Fleet::builder().launch();
    // A new sentinel waits for a second before its first election.
    fleet.sentinels[2].kill();
    await_result(&fleet, "status", 1, "sentinel-down");
    assert!(fleet.status().feature_level >= 10);
    fleet.sentinels[2].start();
    await_result(&fleet, "status", 0, "Runs on one host");
}

#[test]
fn sentinels_that_a_recovery_dropped_are_a_problem_until_they_are_given_up() {
    let mut fleet = Fleet::start();
    fleet.wait("every sentinel has joined", DEADLINE, || {
        fleet.status().peers.iter().all(|peer| !peer.run_id.is_empty())
    });
    fleet.sentinels.iter_mut().for_each(|sentinel| sentinel.kill());
    let file = fleet.dir.path().join("sentinel-1.yaml");
    assert_eq!(Ended::of(spawn_vedette(["recover", file.to_str().unwrap(), "--yes"])).code, Some(0));
    fleet.sentinels[0].start();
    for id in [2, 3] {
        await_result(&fleet, "status", 1, &format!("vedette peer remove {id}"));
        await_result(&fleet, "status", 1, "WARNING  sentinels-not-replaced");
        await_result(&fleet, &format!("peer remove {id}"), 0, "");
    }
    fleet.wait("the warning ends", DEADLINE, || !run(&fleet, "status").stdout.contains("not-replaced"));
    await_result(&fleet, "status", 0, "Healthy");
}

#[test]
fn a_new_fleet_is_never_promised_a_failover_that_its_servers_refuse() {
    let builder = Fleet::builder().data(Data::Stock).directive("repl-diskless-sync-delay", "0");
    let builder = builder.zones(&["a", "b", "c"]);
    let mut fleet = builder.data_only();
    for server in &fleet.data {
        let denied = ["ACL", "SETUSER", "default", "-slaveof", "-replicaof"];
        fleet.wait("the server answers", DEADLINE, || {
            Wire::once(server.port, &denied).is_some_and(|it| it.is_ok())
        });
    }
    builder.add_sentinels(&mut fleet);
    let zones =
        fleet.data.iter().zip(["a", "b", "c"]).map(|(it, zone)| format!("127.0.0.1:{}={zone}", it.port));
    await_result(&fleet, &format!("config set {GROUP} zones {}", Vec::from_iter(zones).join(",")), 0, "");
    fleet.wait("the forecast names the refusal", DEADLINE, || {
        let ended = run(&fleet, "explain --lose a");
        assert_ne!(ended.code, Some(0), "{ended:?}");
        ended.stdout.contains("SLAVEOF is not permitted")
    });
}
