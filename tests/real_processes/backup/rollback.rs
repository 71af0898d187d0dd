//! On stock servers, a failed restore of a whole backup is rolled back, or else is an open problem.

use super::Operator;
use super::data::{contents, dump_of, fill, run};
use super::group::start;
use crate::support::fleet::{Data, Fleet};
use crate::support::{DEADLINE, Ended, Wire, eventually};
use rustix::process::{Pid, Signal, kill_process};
use vedette::base::model::restore::RestorePhase;

pub(super) fn await_phase(fleet: &Fleet, phase: RestorePhase) {
    fleet.wait(&format!("the restore is {phase:?}"), DEADLINE, || {
        let status = fleet.status();
        let is_problem = serde_json::to_string(&status.problems).unwrap().contains("restore-incomplete");
        status.groups[0].restore.as_ref().is_some_and(|restore| restore.phase == phase)
            && is_problem == (phase == RestorePhase::Incomplete)
    });
}

fn saved_files(operator: &Operator) -> Vec<String> {
    let names =
        operator.dir.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("vedette-before-restore")).collect()
}

#[test]
fn failed_restore_is_rolled_back_or_reported() {
    let fleet = start(Data::Stock, 2);
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    std::fs::write(operator.dir.join("new.rdb"), dump_of(20_000)).unwrap();
    fill(master, false);
    let mut wire = Wire::connect(master);
    run(&mut wire, &["MSET key:1 old key:other old", "SELECT 3", "SET key:1 elsewhere"]);
    let old = contents(&[master], &[0, 3]);
    let assert_rolled_back = || {
        await_phase(&fleet, RestorePhase::Aborted);
        fleet.data.iter().for_each(|server| assert_eq!(contents(&[server.port], &[0, 3]), old));
        assert_eq!(saved_files(&operator), [""; 0]);
    };
    operator.fails("restore mymaster new.rdb --yes --temp-dir missing", 1, "cannot save the current data");

    // The user may write the old keys, but only some of the new ones.
    run(&mut wire, &["ACL SETUSER default resetkeys ~[^k]* ~key:[1-8o]*"]);
    operator.fails("restore mymaster new.rdb --yes", 1, "was rolled back");
    assert_rolled_back();

    // Now the old keys cannot be written back either.
    run(&mut wire, &["ACL SETUSER default resetkeys ~v*"]);
    operator.fails("restore mymaster new.rdb --yes", 1, "INCOMPLETE");
    await_phase(&fleet, RestorePhase::Incomplete);
    assert!(operator.ok("backup -o partial.rdb").stderr.contains("may hold partial data"));
    let saved = fleet.group_status().restore.unwrap().saved.unwrap();
    run(&mut wire, &["ACL SETUSER default allkeys"]);
    operator.ok(&format!("restore mymaster {saved} --yes --no-save"));
    await_phase(&fleet, RestorePhase::Done);
    assert_eq!(contents(&[master], &[0, 3]), old);
}

#[test]
fn full_cache_may_evict_a_few_keys() {
    let fleet = start(Data::Stock, 1);
    let (operator, mut wire) = (Operator::of(&fleet), Wire::connect(fleet.data[0].port));
    std::fs::write(operator.dir.join("new.rdb"), dump_of(12_000)).unwrap();
    let script = "for n = 1, 3000 do redis.call('SETRANGE', n, 5000, 'x') end";
    assert_eq!(wire.ask(&["EVAL", script, "0"]).error(), None);
    run(
        &mut wire,
        &[
            "CONFIG SET maxmemory-eviction-tenacity 100 maxmemory-policy allkeys-random maxmemory 12mb",
            "PING",
        ],
    );
    let ended = operator.ok("restore mymaster new.rdb --yes --no-save --match key:???");
    assert!(ended.stderr.contains("is at its maxmemory and evicted"), "{ended:?}");
    operator.fails("restore mymaster new.rdb --yes --no-save --match key:*", 1, "raise its maxmemory");
}

#[test]
fn full_master_keeps_a_large_key_that_it_may_not_take_back() {
    let fleet = start(Data::Stock, 1);
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    let mut wire = Wire::connect(master);
    run(&mut wire, &["SETRANGE large 400000 x", "SETRANGE other 4000000 x"]);
    operator.ok("backup -o all.rdb");
    let (restore, old) = ("restore mymaster all.rdb --yes --match large", contents(&[master], &[0]));
    run(&mut wire, &["CONFIG SET maxmemory 4mb"]);
    operator.fails(restore, 1, "may refuse a large key");
    assert_eq!(contents(&[master], &[0]), old);
}

#[test]
fn full_master_takes_a_backup_that_fits_after_the_flush() {
    let fleet = start(Data::Stock, 1);
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    let mut wire = Wire::connect(master);
    let fill = |count: u32| format!("for n = 1, {count} do redis.call('SETRANGE', n, 10000, 'x') end");
    assert_eq!(wire.ask(&["EVAL", &fill(1000), "0"]).error(), None);
    run(&mut wire, &["SETRANGE large 400000 x"]);
    operator.ok("backup -o all.rdb");
    let keys = wire.line("DBSIZE");
    run(&mut wire, &["ACL SETUSER default -strlen"]);
    for (policy, warning) in
        [("noeviction", "no room for a rollback"), ("volatile-lru", "give the user +strlen")]
    {
        run(&mut wire, &["CONFIG SET maxmemory 0"]);
        assert_eq!(wire.ask(&["EVAL", &fill(2200), "0"]).error(), None);
        run(&mut wire, &[&format!("CONFIG SET maxmemory-policy {policy} maxmemory 19mb")]);
        let ended = operator.ok("restore mymaster all.rdb --yes");
        assert!(ended.stderr.contains(warning), "{policy}: {ended:?}");
        assert_eq!(wire.line("DBSIZE"), keys, "{policy}");
    }
}

#[test]
fn rollback_follows_a_failover() {
    let mut fleet = start(Data::Stock, 3);
    let (dir, master) = (tempfile::tempdir().unwrap(), fleet.data[0].port);
    let operator = Operator { dir: dir.path(), sentinel: fleet.sentinels[0].port };
    std::fs::write(dir.path().join("new.rdb"), dump_of(10_000)).unwrap();
    run(&mut Wire::connect(master), &["MSET a 1 b 2", "WAIT 2 0"]);
    let old = contents(&[master], &[0]);

    // A replica that has stopped confirming keeps the restore from finishing.
    let lagging = fleet.group_status().replicas[1].address.port;
    run(&mut Wire::connect(lagging), &["CLIENT PAUSE 600000 WRITE"]);
    let restore = operator.spawn("restore mymaster new.rdb --yes");
    eventually("keys arrive", || Wire::connect(master).line("DBSIZE").as_integer() > Some(2));
    kill_process(Pid::from_child(&restore), Signal::STOP).unwrap();
    // Redis forgets its replication position if its master fails during a pause.
    run(&mut Wire::connect(lagging), &["CLIENT UNPAUSE"]);
    run(&mut Wire::connect(master), &["SET during 1", "WAIT 2 0"]);
    fleet.data[0].kill();
    kill_process(Pid::from_child(&restore), Signal::CONT).unwrap();
    let ended = Ended::of(restore);
    assert!(ended.code == Some(1) && ended.stderr.contains("was rolled back"), "{ended:?}");
    fleet.data[1..].iter().for_each(|server| assert_eq!(contents(&[server.port], &[0]), old));
}

#[test]
fn permissions_decide_the_method() {
    let (fleet, file) = (start(Data::Bundled, 2), dump_of(10));
    let operator = Operator::of(&fleet);
    std::fs::write(operator.dir.join("password"), "secret").unwrap();
    for (rules, code, message) in [
        ("", 0, "CANNOT be rolled back"),
        ("+replconf +psync", 0, "A failure is rolled back"),
        ("+vedette|restore", 0, "is committed"),
        ("-restore", 1, "refused RESTORE"),
        ("resetkeys ~app:*", 1, "refused RESTORE"),
        ("-flushall", 1, "nothing was changed"),
    ] {
        let base =
            "ACL SETUSER user reset on >secret ~* +@write +@connection +@transaction +info +config|get";
        for server in &fleet.data {
            run(&mut Wire::connect(server.port), &[format!("{base} {rules}").trim_end()]);
        }
        fleet.write(fleet.data[0].port, &["SET", "old", "1"]);
        let ended = operator
            .run("restore mymaster - --yes --server-user user --server-password-file password", &file);
        assert!(ended.code == Some(code) && ended.stderr.contains(message), "{rules}: {ended:?}");
        let keys = Wire::connect(fleet.data[0].port).line("DBSIZE").as_integer();
        assert_eq!(keys, Some(if code == 0 { 10 } else { 11 }), "{rules}");
    }
}
