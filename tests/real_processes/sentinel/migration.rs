//! `vedette migrate` on a live group.

use super::writer::{Writer, lost};
use crate::support::fleet::{Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Peer, Process, Wire, vedette};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use vedette::base::resp::Reply;

fn stock_fleet(data: Data) -> Fleet {
    let plan = Fleet::builder().data(data).nodes(2).extra(PATIENT_RAFT);
    let fleet = plan.launch();
    for server in &fleet.data {
        fleet.write(server.port, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    }
    fleet.await_ready(1);
    fleet
}

fn new_server(directives: &[&str]) -> Process {
    Process::vedette(&[&["--require-supervision", "yes"], directives].concat())
}

/// Returns the result as JSON, or the error output.
fn migrate(fleet: &Fleet, args: &[&str]) -> Result<serde_json::Value, String> {
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let mut command = Command::new(vedette());
    let output =
        command.args(["migrate", GROUP, "--json", "--sentinel", &sentinel]).args(args).output().unwrap();
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Runs the command that `vedette migrate` prints after `purpose`, and returns its output.
fn run_suggestion(fleet: &Fleet, purpose: &str) -> String {
    let stdout = |args: &[&str]| {
        let output = Command::new(vedette()).args(args).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let report = stdout(&["migrate", "--sentinel", &format!("127.0.0.1:{}", fleet.sentinels[0].port)]);
    let line = report.lines().find_map(|line| line.strip_prefix(purpose)).expect(&report);
    stdout(&Vec::from_iter(line.split_whitespace().skip(1)))
}

fn run(wire: &mut Wire, lines: &[&str]) {
    for line in lines {
        assert_eq!(wire.line(line).error(), None, "{line}");
    }
}

/// Writes 8 keys, most of them longer than one page of the comparison.
fn fill(fleet: &Fleet) -> Wire {
    fleet.write(fleet.data[0].port, &["SET", "text", &"x".repeat(150_000), "EX", "100000"]);
    let mut wire = Wire::connect(fleet.data[0].port);
    let script = "for n = 1, 600 do \
        redis.call('RPUSH', 'list', n) redis.call('SADD', 'set', 'm' .. n) redis.call('HSET', 'hash', 'f' .. n, n) \
        redis.call('ZADD', 'zset', n / 10, 'm' .. n) redis.call('XADD', 'stream', n .. '-1', 'f', n) end";
    assert_eq!(wire.ask(&["EVAL", script, "0"]).error(), None);
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    assert_eq!(wire.ask(&["FUNCTION", "LOAD", library]).error(), None);
    run(
        &mut wire,
        &["XGROUP CREATE stream g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS stream >", "PFADD hll a b"],
    );
    run(&mut wire, &["SELECT 3", "SET elsewhere 1", "SELECT 0"]);
    wire
}

fn migrate_there_and_back_and_there(data: Data) {
    let mut fleet = stock_fleet(data);
    let mut old = fill(&fleet);
    if data != Data::Stock {
        run(&mut old, &["HPEXPIREAT hash 4102444800000 FIELDS 2 f1 f500"]);
    }
    let new = [new_server(&[]), new_server(&[])];
    let servers = format!("{},{}", new[0].address(), new[1].address());
    if data == Data::Peer(Peer::Redis8) {
        run(&mut old, &["ARSET array 0 x"]);
        let error = migrate(&fleet, &["--servers", &servers]).unwrap_err();
        assert!(error.contains("called ARSET") && error.contains("the key 'array' in database 0"), "{error}");
        // The replica has counted the command too, and may be the master after the rollback.
        run(&mut old, &["DEL array", "WAIT 1 0"]);
        for server in &fleet.data {
            run(&mut Wire::connect(server.port), &["CONFIG RESETSTAT"]);
        }
    }
    let writer = Writer::start(fleet.sentinels.iter().map(|sentinel| sentinel.port).collect());
    let await_writes_at =
        |fleet: &Fleet, port| fleet.wait("a write", DEADLINE, || writer.last_port() == port);
    await_writes_at(&fleet, fleet.master());

    assert_eq!(migrate(&fleet, &["--servers", &servers, "--dry-run"]).unwrap()["phase"], "not-started");
    let result = migrate(&fleet, &["--servers", &servers]).unwrap();
    assert_eq!(
        (&result["phase"], &result["comparison"]["keys"]),
        (&"switched".into(), &9.into()),
        "{result}"
    );
    assert!(result["servers"].as_array().unwrap().iter().all(|server| server["in_sync"] == true), "{result}");
    await_writes_at(&fleet, Some(new[0].port));
    assert!(migrate(&fleet, &["--cancel"]).unwrap_err().contains("switch back first"));

    let report = run_suggestion(&fleet, "To switch back:");
    assert!(report.contains("has a stock master") && !report.contains("HOST:PORT"), "{report}");
    assert!(fleet.data.iter().any(|server| fleet.master() == Some(server.port)));
    await_writes_at(&fleet, fleet.master());
    assert!(migrate(&fleet, &["--confirm"]).unwrap_err().contains("switch over first"));

    assert_eq!(migrate(&fleet, &["--servers", &servers]).unwrap()["phase"], "switched");
    let result = migrate(&fleet, &["--confirm"]).unwrap();
    assert_eq!((&result["phase"], result["stopped"].as_array().unwrap().len()), (&"complete".into(), 2));
    await_writes_at(&fleet, Some(new[0].port));
    for server in &mut fleet.data {
        crate::support::eventually("the old server exits", || server.ended().is_some());
    }
    // A switchover also keeps the writes that WAIT did not confirm.
    let mut acknowledged = writer.finish();
    acknowledged.iter_mut().for_each(|write| write.replicas = 1);
    assert_eq!(lost(new[0].port, &acknowledged), [0; 0]);
    assert_eq!(new[0].connect().line("FCALL one 0"), Reply::Integer(1));
    // Under its unit, a bundled server cannot write its file, and the refusal would be a lasting problem.
    let mut wire = new[0].connect();
    wire.line("CONFIG REWRITE");
    let statistics = wire.line("INFO commandstats");
    assert!(statistics.as_str().unwrap().contains("cmdstat_config|rewrite:calls=1,"), "{statistics:?}");
}

#[test]
fn a_redis_7_group_migrates_and_rolls_back_without_loss() {
    migrate_there_and_back_and_there(Data::Stock);
}

#[test]
fn current_redis_and_valkey_groups_migrate_and_roll_back_without_loss() {
    std::thread::scope(|scope| {
        for peer in Peer::ALL.into_iter().filter(|peer| peer.server_program().is_some()) {
            scope.spawn(move || migrate_there_and_back_and_there(Data::Peer(peer)));
        }
    });
}

#[test]
fn old_servers_that_are_stopped_in_maintenance_leave_the_group() {
    let mut fleet = stock_fleet(Data::Stock);
    let new = [new_server(&[]), new_server(&[])];
    migrate(&fleet, &["--servers", &format!("{},{}", new[0].address(), new[1].address())]).unwrap();
    for server in &mut fleet.data {
        let pause = format!("SENTINEL PAUSE {GROUP} INSTANCE 127.0.0.1:{} FOR 3600", server.port);
        run(&mut Wire::connect(fleet.sentinels[0].port), &[&pause]);
        server.kill();
    }
    let is_complete = || migrate(&fleet, &["--confirm"]).is_ok_and(|result| result["phase"] == "complete");
    fleet.wait("the migration is complete", DEADLINE, is_complete);
}

#[test]
fn a_migrated_group_keeps_its_persistence_and_has_the_data_on_disk() {
    for (name, value) in [("save", "3600 1"), ("appendonly", "yes")] {
        let fleet = stock_fleet(Data::Stock);
        fill(&fleet);
        // Often only a replica has persistence.
        fleet.write(fleet.data[1].port, &["CONFIG", "SET", name, value, "appendfsync", "always"]);
        let mut new = [new_server(&[]), new_server(&[])];
        let servers = format!("{},{}", new[0].address(), new[1].address());
        let result = migrate(&fleet, &["--servers", &servers]).unwrap();
        assert!(!result["warnings"].to_string().contains(name), "{result}");
        assert_eq!(migrate(&fleet, &["--rollback"]).unwrap()["phase"], "attached");
        assert_eq!(migrate(&fleet, &["--servers", &servers]).unwrap()["phase"], "switched");
        assert_eq!(migrate(&fleet, &["--confirm"]).unwrap()["phase"], "complete");
        // Without sentinels and the other server, each has only its own files.
        drop(fleet);
        new.iter_mut().for_each(Process::kill);
        for server in &mut new {
            server.restart();
            assert_eq!(
                info_field(server.port, "db3").as_deref().map(|db| &db[..7]),
                Some("keys=1,"),
                "{name}"
            );
            let fsync = server.connect().line("CONFIG GET appendfsync");
            assert_eq!(fsync.as_array().unwrap()[1].as_str() == Some("always"), name == "appendonly");
            server.kill();
        }
    }
}

#[test]
fn a_cancelled_migration_leaves_the_old_servers_persistence_as_it_was() {
    let fleet = stock_fleet(Data::Stock);
    fill(&fleet);
    fleet.write(
        fleet.data[1].port,
        &["CONFIG", "SET", "save", "5 1", "appendonly", "yes", "appendfsync", "always"],
    );
    let settings = || {
        let mut master = Wire::connect(fleet.data[0].port);
        ["save", "appendonly", "appendfsync"].map(|name| master.ask(&["CONFIG", "GET", name]))
    };
    let (before, new) = (settings(), new_server(&[]));
    assert_eq!(migrate(&fleet, &["--servers", &new.address()]).unwrap()["phase"], "switched");
    migrate(&fleet, &["--rollback"]).unwrap();
    migrate(&fleet, &["--cancel"]).unwrap();
    fleet.await_ready(1);
    assert_eq!(settings(), before);
    let shared = Wire::connect(fleet.sentinels[0].port).ask(&["SENTINEL", "SHARED", "STATUS", GROUP]);
    assert!(shared.as_str().unwrap().contains(r#""settings":{}"#), "{shared:?}");
}

#[test]
fn a_new_server_that_cannot_save_or_would_evict_keys_is_not_promoted() {
    let fleet = stock_fleet(Data::Stock);
    fill(&fleet);
    let new = new_server(&["--save", "3600 1", "--maxmemory-policy", "allkeys-lru", "--maxmemory", "1"]);
    std::fs::create_dir(new.path("dump.rdb")).unwrap();
    for part in ["its maxmemory is 1", "cannot save the data"] {
        let error = migrate(&fleet, &["--servers", &new.address()]).unwrap_err();
        assert!(error.contains(part), "{error}");
        run(&mut new.connect(), &["CONFIG SET maxmemory 0"]);
    }
    assert_eq!(fleet.master(), Some(fleet.data[0].port));
}

#[test]
fn incompatibilities_and_different_data_stop_a_migration() {
    let fleet = stock_fleet(Data::Stock);
    let mut old = fill(&fleet);
    let (used, small) = (Process::vedette(&[]), Process::vedette(&["--databases", "2"]));
    run(&mut used.connect(), &["SET mine 1"]);
    run(&mut old, &["ACL SETUSER reports"]);
    let servers = format!("{},{},127.0.0.1:{}", used.address(), small.address(), fleet.data[1].port);
    let error = migrate(&fleet, &["--servers", &servers]).unwrap_err();
    for part in [
        "is not empty",
        "`databases 16`",
        "lacks the users reports",
        "is not a Vedette server",
        "add `require-supervision yes`",
    ] {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert_eq!(used.connect().line("GET mine").as_str(), Some("1"));

    const OPENED: &str = "accepts logins that the master refuses, for the users reports";
    for (on_old, on_new, finding) in [
        ("on >current", "on >revoked", Some(OPENED)),
        ("on >current", "on >current >revoked", Some(OPENED)),
        ("on >same", "off >same", Some("refuses logins that the master accepts, for the users reports")),
        ("off nopass", "on nopass", Some(OPENED)),
        ("on >current", "on nopass", Some(OPENED)),
        ("on >same +get", "on >same +set", Some("has other rules than the master for the users reports")),
        ("on >same &* +@all", "on >same +@all", Some("allows no Pub/Sub channel to the users reports")),
        ("on >same ~a* +@read", "on >same ~a* +@read", None),
        ("off nopass", "off", None),
    ] {
        run(&mut old, &[&format!("ACL SETUSER reports reset {on_old}")]);
        run(&mut small.connect(), &[&format!("ACL SETUSER reports reset {on_new}")]);
        let error = migrate(&fleet, &["--servers", &small.address()]).unwrap_err();
        assert_eq!(error.contains(finding.unwrap_or("reports")), finding.is_some(), "{on_old}: {error}");
    }

    // A replica that evicts by itself loses keys without an error.
    let new = new_server(&["--replica-ignore-maxmemory", "no", "--maxmemory-policy", "volatile-ttl"]);
    run(&mut old, &["ACL DELUSER reports"]);
    let result = migrate(&fleet, &["--servers", &new.address(), "--no-switch"]).unwrap();
    assert_eq!((&result["phase"], &result["comparison"]["unsettled"]), (&"attached".into(), &0.into()));
    assert!(result["warnings"].to_string().contains("maxmemory-policy"), "{result}");
    let mut wire = new.connect();
    run(&mut wire, &["CONFIG SET maxmemory 1"]);
    fleet.wait("the key with a TTL is evicted", DEADLINE, || wire.line("EXISTS text") == Reply::Integer(0));
    run(&mut wire, &["CONFIG SET maxmemory 0"]);
    let error = migrate(&fleet, &["--servers", &new.address()]).unwrap_err();
    assert!(error.contains("differs from the master in the key 'text' in database 0"), "{error}");

    assert_eq!(migrate(&fleet, &["--cancel"]).unwrap()["phase"], "not-started");
    assert_eq!(fleet.master(), Some(fleet.data[0].port));
}

#[test]
fn users_are_checked_before_attaching_and_before_either_switch() {
    let fleet = stock_fleet(Data::Stock);
    let on_old_servers =
        |line: &str| fleet.data.iter().for_each(|old| run(&mut Wire::connect(old.port), &[line]));
    on_old_servers("ACL SETUSER leaver on >secret");
    let new = new_server(&["--share-users", "no", "--user", "leaver on >secret"]);
    let (mut wire, address) = (new.connect(), new.address());

    // The sentinels log in as `default`.
    run(&mut wire, &["ACL SETUSER default -vedette"]);
    let error = migrate(&fleet, &["--servers", &address]).unwrap_err();
    assert!(error.contains("sentinels' user default") && error.contains("+vedette"), "{error}");
    assert!(wire.line("INFO replication").as_str().unwrap().contains("role:master"));
    run(&mut wire, &["ACL SETUSER default +@all", "ACL SETUSER further on >secret"]);
    let result = migrate(&fleet, &["--servers", &address]).unwrap();
    assert_eq!(
        result["warnings"].to_string().matches("users that the master lacks: further").count(),
        1,
        "{result}"
    );

    run(&mut wire, &["ACL DELUSER leaver"]);
    let error = migrate(&fleet, &["--rollback"]).unwrap_err();
    assert!(error.contains("users that the master lacks: leaver"), "{error}");
    assert_eq!(fleet.master(), Some(new.port));
    on_old_servers("ACL DELUSER leaver");
    let result = migrate(&fleet, &["--rollback"]).unwrap();
    assert_eq!(result["phase"], "attached");
    assert!(result["warnings"].to_string().contains("lacks the users further"), "{result}");
}

#[test]
fn the_comparison_needs_no_transactions_or_pauses() {
    let fleet = stock_fleet(Data::Stock);
    let mut old = fill(&fleet);
    let new = new_server(&["--replica-ignore-maxmemory", "no", "--maxmemory-policy", "volatile-ttl"]);
    let (mut wire, address) = (new.connect(), new.address());
    let password = fleet.dir.path().join("mover.pass");
    std::fs::write(&password, "secret").unwrap();
    let user = "ACL SETUSER mover on >secret ~* &* +@all -@transaction -client|pause -exists";
    run(&mut wire, &[user]);
    fleet.data.iter().for_each(|server| run(&mut Wire::connect(server.port), &[user]));
    let login = ["--server-user", "mover", "--server-password-file", password.to_str().unwrap()];
    let compare = || migrate(&fleet, &[&["--servers", &address, "--no-switch"][..], &login].concat());

    // A key that keeps changing is never taken for a difference.
    let is_done = AtomicBool::new(false);
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                run(&mut old, &["INCR counter", "SET lock 1", "DEL lock"]);
            }
        });
        let result = compare();
        is_done.store(true, Ordering::Relaxed);
        result.unwrap()
    });
    let names_permissions = result["warnings"].to_string().contains("+@transaction +client|pause");
    assert_eq!(names_permissions, result["comparison"]["unsettled"] != 0, "{result}");

    run(&mut wire, &["CONFIG SET maxmemory 1"]);
    fleet.wait("the key with a TTL is evicted", DEADLINE, || wire.line("EXISTS text") == Reply::Integer(0));
    run(&mut wire, &["CONFIG SET maxmemory 0"]);
    let error = compare().unwrap_err();
    assert!(error.contains("differs from the master in the key 'text' in database 0"), "{error}");
}

#[test]
fn renamed_commands_and_intended_login_changes_do_not_stop_a_migration() {
    let plan = Fleet::builder().data(Data::Stock).nodes(2).extra(PATIENT_RAFT);
    let mut fleet =
        plan.directive("repl-diskless-sync-delay", "0").directive("rename-command KEYS", "list-keys").start();
    let new = new_server(&["--rename-command", "KEYS", "list-keys"]);
    run(&mut Wire::connect(fleet.data[0].port), &["list-keys *", "ACL SETUSER app on >current >previous"]);
    run(&mut new.connect(), &["ACL SETUSER app on nopass"]);
    let error = migrate(&fleet, &["--servers", &new.address()]).unwrap_err();
    assert!(error.contains("--allow-different-logins"), "{error}");
    let result =
        migrate(&fleet, &["--servers", &new.address(), "--allow-different-logins", "--dry-run"]).unwrap();
    assert!(
        result["warnings"].to_string().contains("that the master refuses, for the users app"),
        "{result}"
    );
    run(&mut new.connect(), &["ACL SETUSER app >current"]);
    let result = migrate(&fleet, &["--servers", &new.address()]).unwrap();
    assert!(result["warnings"].to_string().contains("refuses logins that the master accepts"), "{result}");

    assert_eq!(migrate(&fleet, &["--servers", &new.address()]).unwrap()["phase"], "switched");
    let late = new_server(&[]);
    for address in [late.address(), "127.0.0.1:1".to_owned()] {
        let result = migrate(&fleet, &["--servers", &address]).unwrap();
        assert!(result["warnings"].to_string().contains(&format!("were not added: {address}")), "{result}");
    }

    for server in &mut fleet.data {
        let _ = Wire::once(server.port, &["SHUTDOWN", "NOSAVE"]);
        crate::support::eventually("the old server exits", || server.ended().is_some());
    }
    fleet.wait("the old servers are unreachable", DEADLINE, || {
        let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
        let output = Command::new(vedette()).args(["migrate", "--sentinel", &sentinel]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).matches("unreachable replica").count() == 2
    });
    assert_eq!(migrate(&fleet, &["--confirm"]).unwrap()["stopped"].as_array().unwrap().len(), 2);
}
