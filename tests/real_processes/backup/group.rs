//! Backups and restores of one group, with bundled and stock servers.

use super::Operator;
use super::data::{KEYS, contents, fill, run};
use crate::support::fleet::{Data, Fleet, info_field};
use crate::support::{DEADLINE, Ended, Peer, Wire, eventually};
use std::os::unix::fs::PermissionsExt;
use vedette::base::resp::Reply;

const DATABASES: &[u32] = &[0, 3];

pub(super) fn start(data: Data, nodes: usize) -> Fleet {
    let fleet = Fleet::builder().data(data).nodes(nodes).launch();
    for server in &fleet.data {
        fleet.write(server.port, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    }
    fleet.await_ready(nodes - 1);
    fleet.write(fleet.data[0].port, &["DEL", "ready"]);
    fleet
}

/// Fills the group, backs it up to `all.rdb`, changes it and restores it.
fn round_trip(fleet: &Fleet, has_field_expiry: bool) {
    let (operator, master) = (Operator::of(fleet), fleet.data[0].port);
    fill(master, has_field_expiry);
    let mut wire = Wire::connect(master);
    run(&mut wire, &["SELECT 3", "SET elsewhere 1"]);
    let expected = contents(&[master], DATABASES);
    let report = operator.ok("backup -o all.rdb --json").json();
    assert_eq!(report["keys_by_db"], serde_json::json!({"0": KEYS, "3": 1}));
    assert_ne!(report["sources"][0], format!("127.0.0.1:{master}"));
    eventually("the status shows the backup", || {
        fleet.status().backups.iter().map(|backup| backup.name.as_str()).eq(["mymaster"])
    });

    run(
        &mut wire,
        &["SET later 1", "SELECT 0", "DEL {small}set", "RPUSH {large}list more", "FUNCTION FLUSH"],
    );
    let report = operator.ok("restore mymaster all.rdb --yes --json").json();
    assert_eq!(report["shards"][0]["keys_after"], KEYS + 1);
    assert_eq!(report["shards"][0]["confirmed_by_replicas"], fleet.data.len() - 1);
    assert_eq!(report["warnings"], serde_json::json!([]));
    for server in &fleet.data {
        assert_eq!(contents(&[server.port], DATABASES), expected, "{}", server.name);
    }
}

#[test]
fn bundled_group_is_restored_and_survives_a_failover() {
    let mut fleet = start(Data::Bundled, 3);
    round_trip(&fleet, true);
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    let (mut wire, expected) = (Wire::connect(master), contents(&[master], DATABASES));
    let path = fleet.dir.path().join("all.rdb");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    // None of these may change anything.
    let file = operator.stdout("backup mymaster -o -");
    operator.fails("restore other all.rdb --yes", 2, "name one of: mymaster");
    operator.fails("restore mymaster all.rdb --yes --match nothing*", 1, "no key in the backup matches");
    run(&mut wire, &["CONFIG SET maxmemory 1mb"]);
    operator.fails("restore mymaster all.rdb --dry-run", 1, "raise maxmemory");
    // Staging has no limit on the length of a string.
    run(&mut wire, &["CONFIG SET maxmemory 0 proto-max-bulk-len 1mb"]);
    operator.ok("restore mymaster all.rdb --yes");
    assert_eq!(contents(&[master], DATABASES), expected);

    run(&mut wire, &["DEL {small}hash", "SET {large}list wrong", "SET kept 1"]);
    assert!(operator.ok("restore mymaster all.rdb --dry-run").stdout.contains("DELETES ALL keys"));
    assert_eq!(operator.run("restore mymaster - --yes --match *[hl][ai]s[ht]", &file).code, Some(0));
    assert_eq!(wire.line("DEL kept"), Reply::Integer(1));
    run(&mut wire, &["WAIT 2 0"]);

    fleet.data[0].kill();
    let (successor, _) = fleet.await_switch(master, DEADLINE);
    assert_eq!(contents(&[successor], DATABASES), expected);
}

#[test]
fn stock_group_is_restored_and_refuses_data_that_it_cannot_hold() {
    let fleet = start(Data::Stock, 2);
    round_trip(&fleet, false);
    let (operator, master, replica) = (Operator::of(&fleet), fleet.data[0].port, fleet.data[1].port);

    // The replica lags, and sends its snapshot from disk.
    let mut wire = Wire::connect(replica);
    run(&mut wire, &["CONFIG SET repl-diskless-sync no", "CLIENT PAUSE 300 WRITE"]);
    run(&mut Wire::connect(master), &["SET latest 1"]);
    assert_eq!(operator.ok("backup -o all.rdb --force --json").json()["keys"], KEYS + 2);

    // A client sees a large value only when it is complete.
    let mut admin = Wire::connect(master);
    run(&mut admin, &["DEL {large}list"]);
    let client =
        std::thread::spawn(move || Wire::connect(master).line("BLMPOP 0 1 {large}list LEFT COUNT 1000"));
    eventually("the client blocks", || info_field(master, "blocked_clients").as_deref() == Some("1"));
    operator.ok("restore mymaster all.rdb --yes --no-save --match *list");
    assert_eq!(client.join().unwrap().as_array().unwrap()[1].as_array().unwrap().len(), 400);

    run(&mut admin, &["ACL SETUSER default -rename -flushall"]);
    operator.fails("restore mymaster all.rdb --dry-run", 1, "refused FLUSHALL");
    operator.ok("restore mymaster all.rdb --yes --no-save --match *list");
    assert_eq!(admin.line("LLEN {large}list"), Reply::Integer(400));

    run(&mut admin, &["ACL SETUSER default +@all", "CONFIG SET proto-max-bulk-len 1mb"]);
    operator.fails("restore mymaster all.rdb --yes", 1, "raise proto-max-bulk-len");
    let bundled = crate::support::Process::vedette(&["--databases", "32"]);
    let lines = ["SELECT 20", "HSET h f v", "HPEXPIREAT h 4102444800000 FIELDS 1 f", "SAVE"];
    run(&mut bundled.connect(), &lines);
    let line = format!("restore mymaster {} --yes", bundled.path("dump.rdb").display());
    operator.fails(&line, 1, "cannot hold hash fields with an expiry time");
    operator.fails(&line, 1, "restart it with `databases 21`");
    assert_eq!(wire.line("EXISTS latest"), Reply::Integer(1));

    let ended = operator.run("restore mymaster - --yes", super::files::ARCHIVE);
    assert!(ended.stdout.contains("Restored 6 keys"), "{ended:?}");
    assert_eq!((wire.line("DBSIZE"), wire.line("LLEN queue")), (Reply::Integer(6), Reply::Integer(3)));
}

#[test]
fn master_without_replicas_is_restored() {
    for data in [Data::Bundled, Data::Stock] {
        let fleet = start(data, 1);
        let ended = Operator::of(&fleet).run("restore mymaster - --yes", super::files::ARCHIVE);
        assert!(ended.code == Some(0) && ended.stderr.contains("has no replica"), "{ended:?}");
        assert_eq!(Wire::connect(fleet.data[0].port).line("DBSIZE"), Reply::Integer(6));
    }
}

#[test]
fn current_peers_keep_field_expiry() {
    std::thread::scope(|scope| {
        for peer in Peer::ALL.into_iter().filter(|peer| peer.server_program().is_some()) {
            scope.spawn(move || round_trip(&start(Data::Peer(peer), 2), true));
        }
    });
}

#[test]
fn stock_restore_keeps_idempotent_ids_of_removed_entries_and_the_size_of_strings() {
    if Peer::Redis8.server_program().is_none() {
        return;
    }
    let fleet = start(Data::Peer(Peer::Redis8), 1);
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    let mut wire = Wire::connect(master);
    let add_all = |wire: &mut Wire| {
        let value = "x".repeat(10_000);
        Vec::from_iter(
            (0..60).map(|n| wire.line(&format!("XADD events MAXLEN 50 IDMP p{} m{n} * f {value}", n % 3))),
        )
    };
    run(
        &mut wire,
        &["CONFIG SET stream-idmp-duration 86400", "SETRANGE text 1100000 end", "SETRANGE text 0 start"],
    );
    let ids = add_all(&mut wire);
    run(&mut wire, &[&format!("XDEL events {}", ids[30].as_str().unwrap())]);
    let (expected, text_bytes) =
        (contents(&[master], &[0]), wire.line("MEMORY USAGE text").as_integer().unwrap());

    operator.ok("backup -o all.rdb");
    operator.ok("restore mymaster all.rdb --yes --no-save");
    assert_eq!(add_all(&mut wire), ids);
    assert_eq!(contents(&[master], &[0]), expected);
    assert!(wire.line("MEMORY USAGE text").as_integer().unwrap() < text_bytes + 1000);
}

#[test]
fn backup_is_no_replica_and_waits_for_a_failover() {
    let mut fleet = start(Data::Bundled, 3);
    let (dir, master) = (tempfile::tempdir().unwrap(), fleet.data[0].port);
    let operator = Operator { dir: dir.path(), sentinel: fleet.sentinels[0].port };
    let mut wire = Wire::connect(master);
    run(&mut wire, &["MSET a 1 b 2", "CONFIG SET repl-diskless-sync-delay 1000"]);

    let backup = operator.spawn(&format!("backup -o all.rdb --from 127.0.0.1:{master}"));
    // Sentinels ignore port 0.
    eventually("the backup waits", || {
        info_field(master, "slave2").is_some_and(|line| line.contains("port=0,"))
    });
    assert!(wire.line("WAIT 3 100").as_integer() < Some(3));
    // A kill would leave nothing behind.
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    run(&mut wire, &["CONFIG SET repl-diskless-sync-delay 0"]);
    assert_eq!(Ended::of(backup).code, Some(0));
    assert_eq!(fleet.group_status().replicas.len(), 2);

    run(&mut wire, &["SET c 3", "WAIT 2 0"]);
    fleet.data[0].kill();

    // A backup waits for the failover by itself.
    assert_eq!(operator.ok("backup -o during.rdb --json").json()["keys"], 3);
    operator.ok("restore mymaster all.rdb --yes");
    for server in &fleet.data[1..] {
        assert_eq!(Wire::connect(server.port).line("DBSIZE"), Reply::Integer(2));
    }
}
