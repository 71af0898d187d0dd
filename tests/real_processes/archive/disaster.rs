//! A fleet loses every process and disk, and a new one gets its data, users and settings from the archive.

use super::{Archiver, Destination, now};
use crate::backup::data::run;
use crate::backup::shared::{ADD_SHOP, logs_in, setting};
use crate::support::fleet::{CLUSTER, Cluster, Fleet, GROUP};
use crate::support::{Wire, eventually, eventually_with_logs};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

fn group() -> Fleet {
    super::group().nodes(2).sentinels(1).start()
}

fn at_sentinel(line: &str, port: u16) -> String {
    format!("{line} --sentinel 127.0.0.1:{port}")
}

fn installations(archive: &Destination) -> Vec<Value> {
    let listed = serde_json::from_str::<Value>(&archive.run("archive list URL --json").stdout);
    listed.ok().and_then(|listed| listed["archives"].as_array().cloned()).unwrap_or_default()
}

/// Waits until the newest record has one setting and this many users.
#[track_caller]
fn await_users(archive: &Destination, archiver: &Archiver, users: Option<usize>) {
    let is_stored = |it: &Value| it["shared"]["users"] == json!(users) && it["shared"]["settings"] == 1;
    eventually_with_logs(
        "the users are archived",
        || archiver.log(),
        || installations(archive).iter().any(is_stored),
    );
}

fn records(archive: &Destination) -> Vec<PathBuf> {
    archive.files().into_iter().filter(|path| path.to_string_lossy().contains("/shared.state/")).collect()
}

#[track_caller]
fn assert_serves_shop(port: u16) {
    let mut wire = Wire::connect(port);
    run(&mut wire, &["AUTH shop shop-secret"]);
    assert_eq!(wire.line("GET shop:1").as_str(), Some("book"));
    assert_eq!(setting(port, "maxmemory"), "104857600");
}

#[test]
fn lost_group_comes_back_from_the_installation_that_is_named() {
    let (old, archive) = (group(), Destination::directory());
    let recipient = archive.key_pair("key");
    let archiver = archive.archiver(GROUP, old.sentinels[0].port, &["--encrypt-to", &recipient]);
    archive.ok(&at_sentinel("config set mymaster maxmemory 100mb", old.sentinels[0].port));
    run(&mut Wire::connect(old.data[0].port), &["SET shop:1 book", ADD_SHOP, "ACL SETUSER default -keys"]);
    archive.await_archived(&archiver);
    await_users(&archive, &archiver, Some(2));
    drop((archiver, old));
    assert!(records(&archive).iter().all(|path| fs::read(path).unwrap().starts_with(b"age-encryption.org/")));
    let directory = installations(&archive)[0]["directory"].as_str().unwrap().to_owned();

    let new = group();
    let archiver = archive.archiver(GROUP, new.sentinels[0].port, &["--encrypt-to", &recipient]);
    let has_period = |it: &Value| it["periods"][0].is_object();
    eventually("the new fleet is archived", || installations(&archive).get(1).is_some_and(has_period));
    let restore = at_sentinel("restore mymaster URL --identity-file key --yes", new.sentinels[0].port);
    archive.fails(&restore, 2, &format!("--archive-name {directory}"));
    let restore = format!("{restore} --archive-name {directory}");

    // A failed attempt has changed the shared settings twice, and the next one is still a recovery.
    let is_snapshot = |path: &PathBuf| path.to_string_lossy().contains(".rdb.zst");
    let is_old = |path: &PathBuf| path.to_string_lossy().contains(&directory);
    let snapshot = archive.files().into_iter().filter(is_old).find(is_snapshot).unwrap();
    let intact = fs::read(&snapshot).unwrap();
    fs::write(&snapshot, &intact[..intact.len() - 1]).unwrap();
    archive.fails(&restore, 1, "nothing was changed");
    assert!(new.group_status().restore.is_some() && !logs_in(new.data[0].port, "shop"));
    fs::write(&snapshot, intact).unwrap();

    let ended = archive.ok(&restore);
    assert!(ended.stdout.contains("Restored 2 users and 1 setting."), "{ended:?}");
    assert_serves_shop(new.data[0].port);
    assert!(Wire::connect(new.data[0].port).line("KEYS *").error().unwrap().starts_with("NOPERM"));
    eventually_with_logs(
        "the new archive has the user",
        || archiver.log(),
        || installations(&archive).iter().filter(|it| it["shared"]["users"] == 2).count() == 2,
    );
}

#[test]
fn group_that_has_had_a_key_gets_only_the_data() {
    let (source, archive) = (group(), Destination::directory());
    let archiver = archive.archiver(GROUP, source.sentinels[0].port, &[]);
    archive.ok(&at_sentinel("config set mymaster maxmemory 100mb", source.sentinels[0].port));
    run(&mut Wire::connect(source.data[0].port), &["SET shop:1 book", ADD_SHOP]);
    archive.await_archived(&archiver);
    await_users(&archive, &archiver, Some(1));
    drop((archiver, source));

    let target = Cluster::start("--shards 1 --replicas 1 --sentinels 1");
    target.wait_until_healthy();
    let master = target.master("shard-1");
    run(&mut Wire::connect(master), &["SET own 1", "FLUSHALL"]);
    let restore = at_sentinel(&format!("restore {CLUSTER} URL --yes"), target.sentinels[0]);
    for flags in ["", " --archive-name mymaster"] {
        let ended = archive.ok(&format!("{restore}{flags}"));
        assert!(ended.stderr.contains("shop; --restore-users"), "{ended:?}");
        assert_eq!(Wire::connect(master).line("GET shop:1").as_str(), Some("book"));
        assert!(!logs_in(master, "shop"));
        assert_eq!(setting(master, "maxmemory"), "0");
    }
}

#[test]
fn lost_cluster_comes_back_with_another_number_of_shards() {
    let (old, archive) = (Cluster::start("--shards 2 --replicas 1 --sentinels 1"), Destination::directory());
    let recipient = archive.key_pair("key");
    let archiver = archive.archiver(CLUSTER, old.sentinels[0], &["--encrypt-to", &recipient]);
    archive.ok(&at_sentinel("config set mycluster maxmemory 100mb", old.sentinels[0]));
    let is_owner = |port: &u16| Wire::connect(*port).line("SET shop:1 book").is_ok();
    eventually("a shard takes the key", || old.servers.iter().any(is_owner));
    run(&mut Wire::connect(old.servers[0]), &[ADD_SHOP]);
    archive.await_archived(&archiver);
    await_users(&archive, &archiver, Some(1));
    drop((archiver, old));

    let new = Cluster::start("--shards 1 --replicas 1 --sentinels 1");
    archive.ok(&at_sentinel("restore mycluster URL --identity-file key --yes", new.sentinels[0]));
    assert_serves_shop(new.master("shard-1"));
}

#[test]
fn past_moment_revives_a_revoked_login_only_when_asked() {
    let (old, archive) = (group(), Destination::directory());
    let archiver = archive.archiver(GROUP, old.sentinels[0].port, &[]);
    archive.ok(&at_sentinel("config set mymaster maxmemory 100mb", old.sentinels[0].port));
    let mut master = Wire::connect(old.data[0].port);
    run(&mut master, &["SET shop:1 book", ADD_SHOP, "ACL SETUSER former on >former-secret"]);
    archive.await_archived(&archiver);
    await_users(&archive, &archiver, Some(2));
    let moment = now();
    archive.await_archived(&archiver);
    run(&mut master, &["ACL DELUSER former"]);
    await_users(&archive, &archiver, Some(1));
    drop(archiver);

    let new = group();
    for fleet in [&old, &new] {
        let restore =
            at_sentinel(&format!("restore mymaster URL --yes --at {moment}"), fleet.sentinels[0].port);
        archive.ok(&restore);
        assert_serves_shop(fleet.data[0].port);
        assert!(!logs_in(fleet.data[0].port, "former"));
        archive.ok(&format!("{restore} --restore-users"));
        assert!(logs_in(fleet.data[0].port, "former"));
    }
    let exported =
        |flags: &str| archive.json(&format!("archive export URL -o past.rdb --force --json {flags}"));
    assert_eq!(exported("--match shop:*")["shared"]["users"], 0);
    assert_eq!(exported(&format!("--at {moment}"))["shared"]["users"], 2);
    assert_eq!(archive.json("backup --verify past.rdb --json")["shared"]["users"], 2);
}

#[test]
fn damaged_record_is_reported_and_does_not_block_the_data() {
    let (fleet, archive) = (group(), Destination::directory());
    archive.ok(&at_sentinel("config set mymaster maxmemory 100mb", fleet.sentinels[0].port));
    let mut archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &["--snapshot-every", "1s"]);
    await_users(&archive, &archiver, Some(0));
    records(&archive).iter().for_each(|path| fs::remove_file(path).unwrap());
    await_users(&archive, &archiver, Some(0));
    archive.await_archived(&archiver);
    archiver.kill();

    archive.ok("archive verify URL");
    records(&archive).iter().for_each(|path| fs::write(path, "damaged").unwrap());
    archive.fails("archive verify URL", 1, "shared.state");
    let restore = at_sentinel("restore mymaster URL --yes --allow-empty", fleet.sentinels[0].port);
    archive.fails(&format!("{restore} --restore-settings"), 1, "nothing was changed");
    assert!(archive.ok(&restore).stderr.contains("no users or settings are restored"));
}

#[test]
fn archiver_that_may_not_read_hashes_names_the_permission_and_keeps_archiving() {
    let (fleet, archive) = (group(), Destination::directory());
    archive.ok(&at_sentinel("config set mymaster maxmemory 100mb", fleet.sentinels[0].port));
    let mut master = Wire::connect(fleet.data[0].port);
    run(&mut master, &["ACL SETUSER archiver on >secret +info +replconf +psync"]);
    fs::write(archive.scratch().join("password"), "secret").unwrap();
    let login = ["--server-user", "archiver", "--server-password-file", "password"];
    let archiver = archive.archiver(GROUP, fleet.sentinels[0].port, &login);
    archive.await_archived(&archiver);
    await_users(&archive, &archiver, None);
    assert!(archive.ok("archive list URL").stderr.contains("+vedette|getshared"));
    eventually("the log names the permission", || archiver.log().contains("+vedette|getshared"));

    run(&mut master, &["ACL SETUSER archiver +vedette|getshared"]);
    await_users(&archive, &archiver, Some(1));
}
