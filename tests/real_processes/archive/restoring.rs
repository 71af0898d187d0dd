//! `vedette restore` from an archive, into its own fleet and into fleets of other shapes.

use super::Destination;
use crate::backup::data::{KEYS, contents, fill, run};
use crate::support::Wire;
use crate::support::fleet::{Cluster, Data, Fleet, GROUP};

#[test]
fn a_moment_is_restored_into_any_fleet() {
    let fleet = super::group().nodes(2).sentinels(1).start();
    let (destination, master) = (Destination::directory(), fleet.master().unwrap());
    let recipient = destination.key_pair("key");
    let mut archiver = destination.archiver(GROUP, fleet.sentinels[0].port, &["--encrypt-to", &recipient]);
    destination.await_archived(&archiver);
    let mut wire = Wire::connect(master);
    run(&mut wire, &["DEL ready"]);
    fill(master, false);
    // This puts a marker into the archived stream.
    destination.ok(&format!("verify {GROUP} --sentinel 127.0.0.1:{}", fleet.sentinels[0].port));
    let before = contents(&[master], &[0]);
    run(&mut wire, &["FLUSHALL", "SET after 1"]);
    destination.await_archived(&archiver);
    let listed = destination.ok("archive list URL --identity-file key").stdout;
    let at = listed[listed.find("--at").expect(&listed)..].trim_end();
    let line = |name: &str, sentinel: u16, flags: &str| {
        format!("restore {name} URL --yes --json --identity-file key --sentinel 127.0.0.1:{sentinel} {flags}")
    };
    let own = |flags: &str| line(GROUP, fleet.sentinels[0].port, flags);

    destination.fails(&own("--at 2001-01-01T00:00:00Z"), 2, "These periods can be restored");
    destination.fails(&own("--archive-name other"), 2, "name one of: mymaster");
    destination.fails("restore mymaster dump.rdb --at 2001-01-01T00:00:00Z", 2, "need an archive URL");
    let snapshot =
        destination.files().into_iter().find(|path| path.to_str().unwrap().contains(".rdb.zst")).unwrap();
    let intact = std::fs::read(&snapshot).unwrap();
    std::fs::write(&snapshot, &intact[..intact.len() - 1]).unwrap();
    destination.fails(&own(at), 1, snapshot.file_name().unwrap().to_str().unwrap());
    std::fs::write(&snapshot, intact).unwrap();
    assert_eq!(destination.json(&own(&format!("{at} --dry-run")))["keys"], KEYS);
    assert_eq!(wire.line("DBSIZE").as_integer(), Some(1));

    assert_eq!(destination.json(&own(&format!("{at} --match *list")))["shards"][0]["keys_after"], 3);
    destination.await_archived(&archiver);
    let listed = destination.ok("archive list URL --identity-file key").stdout;
    assert!(listed.contains(": 1 snapshot ") && !listed.contains("a restore replaced the data"), "{listed}");
    assert_eq!(destination.json(&own(at))["atomic"], true);
    assert_eq!(contents(&[master], &[0]), before);

    // The archive goes on after a restore, so its latest state is the restored data.
    destination.await_archived(&archiver);
    assert_eq!(archiver.terminate(), Some(0));
    let cluster = Cluster::start("--shards 2 --replicas 1");
    let report = destination.json(line("mycluster", cluster.sentinels[0], "").trim_end());
    assert!(report["warnings"].to_string().contains("gets the data of another group"), "{report}");
    assert_eq!(contents(&[cluster.master("shard-1"), cluster.master("shard-2")], &[0]), before);
    let again = |flags: &str| line("mycluster", cluster.sentinels[0], flags);
    for flags in ["", "--dry-run", "--match *"] {
        assert!(destination.ok(&again(flags)).stderr.contains("give --archive-name mymaster"), "{flags}");
    }
    assert!(!destination.ok(&again("--archive-name mymaster")).stderr.contains("another group"));

    let stock = Fleet::builder().data(Data::Stock).nodes(1).sentinels(1).start();
    assert_eq!(
        destination.json(&line(GROUP, stock.sentinels[0].port, &format!("{at} --no-save")))["atomic"],
        false
    );
    let restored = contents(&[stock.data[0].port], &[0]);
    assert!(restored.keys().eq(before.keys()), "{restored:?}");
    assert_eq!(restored["0/{large}list"], before["0/{large}list"]);
}

#[test]
fn an_empty_moment_is_refused_only_if_it_would_delete_keys() {
    let fleet = Fleet::builder().nodes(1).sentinels(1).start();
    let (destination, master) = (Destination::directory(), fleet.data[0].port);
    fleet.write(master, &["FLUSHALL"]);
    let archiver = destination.archiver(GROUP, fleet.sentinels[0].port, &[]);
    destination.await_archived(&archiver);
    drop(archiver);
    let restore = format!("restore {GROUP} URL --yes --sentinel 127.0.0.1:{}", fleet.sentinels[0].port);
    assert!(destination.ok(&restore).stderr.contains("warning: the archive has no keys at that moment"));

    fleet.write(master, &["SET", "order", "1"]);
    destination.fails(&restore, 1, "give --allow-empty");
    assert_eq!(Wire::connect(master).line("DBSIZE").as_integer(), Some(1));
    destination.ok(&format!("{restore} --allow-empty"));
    assert_eq!(Wire::connect(master).line("DBSIZE").as_integer(), Some(0));
}

#[test]
fn a_dry_run_finds_a_function_that_two_shards_define() {
    let (cluster, destination) = (Cluster::start("--shards 2 --replicas 1"), Destination::directory());
    for number in 1..=2 {
        let source = format!("#!lua name=library{number}\nredis.register_function('f', function() end)");
        Wire::once(cluster.master(&format!("shard-{number}")), &["FUNCTION", "LOAD", &source]).unwrap();
    }
    run(&mut Wire::connect(cluster.master("shard-1")), &["SET b 1"]);
    destination.await_archived(&destination.archiver("mycluster", cluster.sentinels[0], &[]));
    let line = format!("restore mycluster URL --dry-run --sentinel 127.0.0.1:{}", cluster.sentinels[0]);
    destination.fails(&line, 1, "Function f already exists");
    destination.ok(&format!("{line} --match *"));
}
