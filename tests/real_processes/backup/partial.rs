//! A restore of selected keys is ordinary writes, on every kind of server.

use super::Operator;
use super::data::{dump_of, run};
use super::group::start;
use super::rollback::await_phase;
use crate::support::fleet::{Data, Fleet, info_field};
use crate::support::{DEADLINE, Wire};
use vedette::base::model::restore::RestorePhase;

/// The counters of the work that grows with the whole data set.
fn snapshots(fleet: &Fleet) -> Vec<String> {
    // A replica rewrites its file after its first sync, and a bundled one counts a rewrite at its end.
    fleet.wait("no rewrite is scheduled or running", DEADLINE, || {
        let is_idle = |port| {
            let info = Wire::connect(port).line("INFO persistence");
            let states = ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0", "aof_pending_rewrite:0"];
            states.iter().all(|state| info.as_str().unwrap().contains(state))
        };
        fleet.data.iter().all(|server| is_idle(server.port))
    });
    let fields = ["aof_rewrites", "rdb_saves", "sync_full"];
    fleet.data.iter().flat_map(|server| fields.map(|field| info_field(server.port, field).unwrap())).collect()
}

#[test]
fn only_the_selected_keys_are_written() {
    for data in [Data::Bundled, Data::Stock] {
        let builder = Fleet::builder().data(data).nodes(2).sentinels(1).append_only();
        let fleet = builder.directive("repl-diskless-sync-delay", "0").start();
        let (operator, mut wire) = (Operator::of(&fleet), Wire::connect(fleet.data[0].port));
        // The slots of `a` and `b` are 15495 and 3300.
        fleet.write(fleet.data[0].port, &["MSET", "a", "old", "b", "old"]);
        run(&mut wire, &["SELECT 2", "MSET a old b old"]);
        let file = operator.stdout("backup -o -");
        let before = snapshots(&fleet);
        for (flags, expected) in [
            ("--db 2", "new - old old"),
            ("--match b", "new old new old"),
            ("--slots 0-5460,6000", "new old new old"),
            ("--db 0 --slots 15495 --match ?", "old - new -"),
        ] {
            run(&mut wire, &["SELECT 0", "SET a new", "DEL b", "SELECT 2", "FLUSHDB", "SET a new"]);
            let ended = operator.run(&format!("restore mymaster - --yes --temp-dir missing {flags}"), &file);
            assert!(ended.code == Some(0) && ended.stderr.contains("safe to repeat"), "{flags}: {ended:?}");
            for server in &fleet.data {
                let (mut wire, mut found) = (Wire::connect(server.port), Vec::new());
                for select in ["SELECT 0", "SELECT 2"] {
                    run(&mut wire, &[select]);
                    found.extend(
                        ["GET a", "GET b"].map(|get| wire.line(get).as_str().unwrap_or("-").to_owned()),
                    );
                }
                assert_eq!(found.join(" "), expected, "{flags}");
            }
        }
        assert_eq!(snapshots(&fleet), before);
        let ended = operator.run("restore mymaster - --yes --db 1", &file);
        assert!(ended.code == Some(1) && ended.stderr.contains("matches '*' in database 1"), "{ended:?}");
    }
}

#[test]
fn failed_restore_is_reported_and_can_be_repeated() {
    for data in [Data::Bundled, Data::Stock] {
        let fleet = start(data, 1);
        let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
        std::fs::write(operator.dir.join("new.rdb"), dump_of(20_000)).unwrap();
        let mut wire = Wire::connect(master);
        fleet.write(master, &["SETRANGE", "other", "8000000", "x"]);

        // Memory runs out after a part of the keys.
        let used: u64 = info_field(master, "used_memory").unwrap().parse().unwrap();
        run(&mut wire, &[&format!("CONFIG SET maxmemory {}", used + 1_000_000)]);
        let restore = "restore mymaster new.rdb --yes --match key:*";
        operator.fails(restore, 1, "INCOMPLETE");
        await_phase(&fleet, RestorePhase::Incomplete);
        assert!((2..20_000).contains(&wire.line("DBSIZE").as_integer().unwrap()));

        run(&mut wire, &["CONFIG SET maxmemory 0"]);
        operator.ok(restore);
        await_phase(&fleet, RestorePhase::Done);
        assert_eq!(wire.line("DBSIZE").as_integer(), Some(20_001));
    }
}

#[test]
fn large_key_keeps_its_value_until_the_restored_one_is_complete() {
    for data in [Data::Bundled, Data::Stock] {
        let fleet = start(data, 1);
        let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
        fleet.write(master, &["SETRANGE", "large", "2000000", "x"]);
        operator.ok("backup -o all.rdb");
        let (restore, mut wire) = ("restore mymaster all.rdb --yes --match large", Wire::connect(master));

        // The restore stops while it builds the value.
        run(&mut wire, &["SET large current", "ACL SETUSER default -setrange"]);
        operator.fails(restore, 1, "refused the key 'large'");
        assert_eq!(wire.line("GET large").as_str(), Some("current"));

        run(&mut wire, &["ACL SETUSER default +setrange"]);
        operator.ok(restore);
        assert_eq!(wire.line("STRLEN large").as_integer(), Some(2_000_001));
        assert_eq!(wire.line("DBSIZE").as_integer(), Some(1));
    }
}
