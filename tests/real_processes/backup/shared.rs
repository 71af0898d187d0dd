//! The shared users and settings in a backup file, and which of them a restore applies.

use super::Operator;
use super::data::run;
use crate::support::fleet::{Cluster, Data, Fleet};
use crate::support::{Peer, Process, Wire, eventually};
use serde_json::json;

pub(crate) const ADD_SHOP: &str = "ACL SETUSER shop on >shop-secret ~shop:* +@read +@connection";

/// Whether the user logs in with the password `NAME-secret`.
pub(crate) fn logs_in(port: u16, user: &str) -> bool {
    Wire::connect(port).ask(&["AUTH", user, &format!("{user}-secret")]).is_ok()
}

pub(crate) fn setting(port: u16, name: &str) -> String {
    let reply = Wire::connect(port).ask(&["CONFIG", "GET", name]);
    reply.as_array().unwrap()[1].as_str().unwrap().to_owned()
}

fn group() -> Fleet {
    Fleet::builder().nodes(2).sentinels(1).start()
}

/// Gives a group a key, the user `shop` and a setting, and returns its backup.
fn backup_of(fleet: &Fleet) -> Vec<u8> {
    let operator = Operator::of(fleet);
    operator.ok("config set mymaster maxmemory 100mb");
    fleet.write(fleet.data[0].port, &["SET", "shop:1", "book"]);
    run(&mut Wire::connect(fleet.data[0].port), &[ADD_SHOP]);
    operator.stdout("backup -o -")
}

#[track_caller]
fn restore(fleet: &Fleet, flags: &str, file: &[u8]) -> String {
    let ended = Operator::of(fleet).run(&format!("restore mymaster - {flags}"), file);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let output = ended.stderr + &ended.stdout;
    assert!(!output.contains('#'), "{output}");
    output
}

#[test]
fn even_a_new_group_gets_the_users_and_settings_of_a_file_only_when_asked() {
    let old = group();
    let users = ["ACL SETUSER ops on >ops-secret +@all", "ACL SETUSER default -keys"];
    run(&mut Wire::connect(old.data[0].port), &users);
    let file = backup_of(&old);
    let verified = Operator::of(&old).run("backup --verify -", &file);
    assert!(verified.stdout.contains("3 users and 1 setting"), "{verified:?}");
    drop(old);

    let new = Fleet::builder().nodes(2).sentinels(1).directive("user", "ops off").start();
    let output = restore(&new, "--yes", &file);
    assert!(output.contains("default, ops, shop; --restore-users"), "{output}");
    assert!(output.contains("maxmemory; --restore-settings"), "{output}");
    for flags in ["--yes --data-only", "--yes --match shop:*", "--dry-run --restore-users --restore-settings"]
    {
        assert!(!restore(&new, flags, &file).contains("; --restore-"), "{flags}");
        assert!(!logs_in(new.data[0].port, "shop"), "{flags}");
        assert_eq!(setting(new.data[0].port, "maxmemory"), "0", "{flags}");
    }

    let output = restore(&new, "--yes --restore-users --restore-settings", &file);
    assert!(output.contains("Restored 3 users and 1 setting"), "{output}");
    for port in new.data.iter().map(|server| server.port) {
        eventually("the server has the users", || logs_in(port, "shop") && logs_in(port, "ops"));
        assert_eq!(setting(port, "maxmemory"), "104857600");
    }
    assert!(Wire::connect(new.data[0].port).line("KEYS *").error().unwrap().starts_with("NOPERM"));
}

#[test]
fn cluster_gets_the_users_and_settings_when_asked() {
    let dir = tempfile::tempdir().unwrap();
    let operator = |cluster: &Cluster| Operator { dir: dir.path(), sentinel: cluster.sentinels[0] };
    let old = Cluster::start("--shards 2 --replicas 1 --sentinels 1");
    operator(&old).ok("config set mycluster maxmemory 100mb");
    run(&mut Wire::connect(old.master("shard-2")), &[ADD_SHOP]);
    let report = operator(&old).ok("backup -o all.tar --json").json();
    assert_eq!(report["shared"], json!({"users": 1, "settings": 1}));
    drop(old);

    let new = Cluster::start("--shards 3 --replicas 1 --sentinels 1");
    let report =
        operator(&new).ok("restore mycluster all.tar --yes --json --restore-users --restore-settings").json();
    assert_eq!(report["shared"]["added_users"], json!(["shop"]));
    for &port in &new.servers {
        assert!(logs_in(port, "shop"));
        assert_eq!(setting(port, "maxmemory"), "104857600");
    }
}

#[test]
fn revoked_login_comes_back_only_when_asked() {
    let fleet = group();
    let (file, master) = (backup_of(&fleet), fleet.data[0].port);
    assert!(!restore(&fleet, "--yes", &file).contains("--restore-"));

    Operator::of(&fleet).ok("config set mymaster maxmemory 200mb");
    for (revocation, plan) in
        [("ACL SETUSER shop resetpass >new", "EARLIER"), ("ACL DELUSER shop", "COME BACK")]
    {
        run(&mut Wire::connect(master), &[revocation]);
        let output = restore(&fleet, "--yes", &file);
        assert!(
            output.contains("shop; --restore-users") && output.contains("--restore-settings"),
            "{output}"
        );
        let output = restore(&fleet, "--dry-run --restore-users", &file);
        assert!(output.lines().any(|line| line.contains(plan) && line.ends_with(": shop.")), "{output}");
        assert!(!logs_in(master, "shop"));

        run(&mut Wire::connect(master), &["ACL SETUSER later on >later-secret"]);
        restore(&fleet, "--yes --restore-users", &file);
        assert!(logs_in(master, "shop") && logs_in(master, "later"));
    }
    assert_eq!(setting(master, "maxmemory"), "209715200");
    restore(&fleet, "--yes --restore-settings", &file);
    eventually("the setting is restored", || setting(master, "maxmemory") == "104857600");
}

#[test]
fn settings_are_in_force_for_the_data_and_a_failed_restore_takes_them_back() {
    let fleet = group();
    let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
    let mut wire = Wire::connect(master);
    operator.ok("config set mymaster hash-max-listpack-entries 1");
    fleet.write(master, &["HSET", "hash", "a", "1", "b", "2"]);
    let file = backup_of(&fleet);
    operator.ok("config unset mymaster hash-max-listpack-entries");
    operator.ok("config set mymaster maxmemory 200mb");
    run(&mut wire, &["ACL DELUSER shop"]);
    let settings = || ["hash-max-listpack-entries", "maxmemory"].map(|name| setting(master, name));
    let before = settings();

    restore(&fleet, "--yes", &file);
    assert_eq!(settings(), before);
    assert_eq!(wire.line("OBJECT ENCODING hash").as_str(), Some("listpack"));

    let line = "restore mymaster - --yes --restore-users --restore-settings";
    let ended = operator.run(line, &file[..file.len() - 1]);
    assert!(ended.code == Some(1) && ended.stderr.contains("nothing was changed"), "{ended:?}");
    eventually("the settings are taken back", || settings() == before);
    assert!(!logs_in(master, "shop"));

    super::atomic::kill_after_commit(&operator, "mymaster --restore-users --restore-settings", &file);
    assert!(logs_in(master, "shop"));
    assert_eq!(settings(), ["1", "104857600"]);
    eventually("the data is loaded under the settings", || {
        wire.line("OBJECT ENCODING hash").as_str() == Some("hashtable")
    });
}

#[test]
fn data_that_exceeds_the_limit_of_its_backup_is_restored() {
    for data in [Data::Bundled, Data::Stock] {
        let builder = Fleet::builder().data(data).nodes(2).sentinels(1);
        let fleet = builder.directive("repl-diskless-sync-delay", "0").start();
        let (operator, master) = (Operator::of(&fleet), fleet.data[0].port);
        fleet.write(master, &["SETRANGE", "large", "8000000", "x"]);
        operator.ok("config set mymaster maxmemory 4mb");
        let file = operator.stdout("backup -o -");
        operator.ok("config set mymaster maxmemory 100mb");
        eventually("the limit is raised", || setting(master, "maxmemory") == "104857600");
        fleet.write(master, &["DEL", "large"]);

        let output = restore(&fleet, "--yes --restore-settings", &file);
        assert!(output.contains("the setting maxmemory is not restored"), "{output}");
        assert_eq!(Wire::connect(master).line("STRLEN large").as_integer(), Some(8_000_001));
        assert_eq!(setting(master, "maxmemory"), "104857600");
    }
}

#[test]
fn user_that_would_lock_out_replication_is_skipped_with_a_warning() {
    let old = group();
    run(&mut Wire::connect(old.data[0].port), &["ACL SETUSER copy on >old +ping +psync +replconf"]);
    let file = backup_of(&old);
    drop(old);

    let builder = Fleet::builder().nodes(2).sentinels(1);
    let builder = builder.directive("user", "copy on >copy-secret +ping +psync +replconf");
    let new = builder.directive("masteruser", "copy").directive("masterauth", "copy-secret").start();
    let output = restore(&new, "--yes --restore-users", &file);
    assert!(output.contains("the user copy is not restored") && output.contains("lock out"), "{output}");
    assert!(logs_in(new.data[0].port, "copy") && logs_in(new.data[0].port, "shop"));
}

#[test]
fn login_that_may_not_read_hashes_gets_a_backup_without_users() {
    let fleet = group();
    backup_of(&fleet);
    let (operator, mut master) = (Operator::of(&fleet), Wire::connect(fleet.data[0].port));
    std::fs::write(operator.dir.join("password"), "secret").unwrap();
    let line = "backup -o limited.rdb --force --json --server-user backup --server-password-file password";

    run(&mut master, &["ACL SETUSER backup on >secret +info +replconf +psync"]);
    let ended = operator.ok(line);
    assert!(ended.stderr.contains("+vedette|getshared"), "{ended:?}");
    assert_eq!(ended.json()["shared"], json!({"users": null, "settings": 1}));
    operator.fails("restore mymaster limited.rdb --yes --restore-users", 1, "nothing was changed");

    run(&mut master, &["ACL SETUSER backup +vedette|getshared"]);
    assert_eq!(operator.ok(line).json()["shared"], json!({"users": 2, "settings": 1}));
}

#[test]
fn backup_goes_on_if_no_server_has_the_latest_users() {
    let fleet = Fleet::builder().nodes(1).sentinels(1).start();
    let lines = [
        "ACL SETUSER shop on >secret",
        "CONFIG SET share-users no",
        "ACL SETUSER default -vedette|setshared",
    ];
    run(&mut Wire::connect(fleet.data[0].port), &lines);
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "SHARED", "SET", "mymaster", "hz", "20"]);
    let operator = Operator::of(&fleet);
    let ended = operator.ok("backup -o data.rdb");
    assert!(ended.stderr.contains("the backup lacks the shared users and settings"), "{ended:?}");
    operator.ok("backup verify data.rdb");
}

#[test]
fn stock_group_gets_users_only_when_asked() {
    let file = backup_of(&group());
    let builder = Fleet::builder().data(Data::Stock).nodes(2).sentinels(1);
    let stock = builder.directive("repl-diskless-sync-delay", "0").start();
    assert!(restore(&stock, "--yes --no-save", &file).contains("shop; --restore-users"));
    assert!(!logs_in(stock.data[0].port, "shop"));
    assert!(
        restore(&stock, "--yes --no-save --restore-users --restore-settings", &file).contains("ACL SAVE")
    );
    for port in stock.data.iter().map(|server| server.port) {
        assert!(logs_in(port, "shop"));
        eventually("the setting is restored", || setting(port, "maxmemory") == "104857600");
    }
    let report = Operator::of(&stock).ok("backup -o stock.rdb --json").json();
    assert_eq!(report["shared"], json!({"users": 0, "settings": 1}));
}

#[test]
fn servers_load_a_backup_that_has_users() {
    let (file, dir) = (backup_of(&group()), tempfile::tempdir().unwrap());
    std::fs::write(dir.path().join("dump.rdb"), file).unwrap();
    let directives = ["--dir", dir.path().to_str().unwrap(), "--appendonly", "no"];
    let check = |server: Process| {
        eventually("the file is loaded", || server.connect().line("GET shop:1").as_str() == Some("book"));
        assert!(!logs_in(server.port, "shop"));
    };
    check(Process::vedette(&directives));
    check(Process::redis(&directives));
    Peer::ALL.into_iter().filter_map(|peer| Process::peer(peer, &directives)).for_each(check);
}
