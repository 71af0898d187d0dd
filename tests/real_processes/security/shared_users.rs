//! ACL users that belong to a group or cluster.

use super::flat;
use crate::support::fleet::{Cluster, Daemon, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Wire, eventually};
use rustix::process::Signal;
use sha2::{Digest, Sha256};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

fn connect(port: u16) -> Wire {
    let mut wire = None;
    eventually("the server listens", || {
        wire = Wire::with_timeout(port, DEADLINE);
        wire.is_some()
    });
    wire.unwrap()
}

pub(super) fn ask(port: u16, line: &str) -> String {
    flat(&connect(port).line(line))
}

#[track_caller]
pub(super) fn ok(port: u16, line: &str) {
    assert_eq!(ask(port, line), "OK", "{line} on {port}");
}

/// Sends read-only commands on one connection and returns the last reply. Starts over after a disconnect, because
/// a restarted server closes its client connections when it is assigned a role.
pub(super) fn query(port: u16, lines: &[&str]) -> String {
    let mut replies: Option<Vec<_>> = None;
    eventually("the server replies", || {
        let mut wire = connect(port);
        replies = lines.iter().map(|line| wire.try_ask(&Vec::from_iter(line.split_whitespace()))).collect();
        replies.is_some()
    });
    flat(replies.unwrap().last().unwrap())
}

pub(super) fn accepts(port: u16, login: &str) -> bool {
    query(port, &[&format!("AUTH {login}")]) == "OK"
}

fn logged_in(port: u16, login: &str) -> Wire {
    let mut wire = connect(port);
    assert!(wire.line(&format!("AUTH {login}")).is_ok(), "{login} on {port}");
    wire
}

pub(super) fn ports<const COUNT: usize>(fleet: &Fleet) -> [u16; COUNT] {
    std::array::from_fn(|index| fleet.data[index].port)
}

pub(super) fn stored_file(fleet: &Fleet, index: usize) -> PathBuf {
    let server = &fleet.data[index];
    fleet.dir.path().join(&server.name).join(format!("vedette-{}.shared", server.port))
}

pub(super) fn await_stored(fleet: &Fleet, index: usize, login: &[&str]) {
    fleet.wait("the state is stored", DEADLINE, || {
        let info = query(fleet.data[index].port, &[login, &["INFO vedette"]].concat());
        let revision = info.split("vedette_shared:{").nth(1).unwrap().split(',').next().unwrap();
        let text = fs::read_to_string(stored_file(fleet, index)).unwrap_or_default();
        text.ends_with('\n') && text.contains(revision)
    });
}

fn assert_in_no_file(dir: &Path, secret: &str) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        match path.is_dir() {
            true => assert_in_no_file(&path, secret),
            false => {
                assert!(!String::from_utf8_lossy(&fs::read(&path).unwrap()).contains(secret), "{path:?}")
            }
        }
    }
}

#[test]
fn users_survive_a_failover_and_restarts() {
    let mut fleet = Fleet::builder().append_only().directive("user", "old on nopass +ping").start();
    let servers = ports::<3>(&fleet);
    ok(servers[0], "ACL SETUSER shop on >shop-secret ~shop:* +@read +@write");
    fleet.data[0].kill();
    let (master, _) = fleet.await_switch(servers[0], DEADLINE);
    assert!(flat(&logged_in(master, "shop shop-secret").line("GET other")).starts_with("NOPERM"));
    fleet.wait("the failover ends", DEADLINE, || fleet.group_status().failover.is_none());

    let deleted = [servers[1], servers[2]].map(|port| logged_in(port, "old any"));
    assert_eq!(ask(master, "ACL DELUSER old unknown"), "1");
    deleted.into_iter().for_each(|mut wire| assert!(wire.drain(DEADLINE).1));
    ok(master, "ACL SETUSER late on >late-secret (%R~a) +ping");
    fleet.data[0].start();
    fleet.wait("the returning server has the user", DEADLINE, || accepts(servers[0], "late late-secret"));
    fleet.wait("the returning server is a replica", DEADLINE, || {
        info_field(servers[0], "vedette_role").as_deref() == Some("replica")
    });

    let users = ask(master, "ACL LIST");
    (0..3).for_each(|index| await_stored(&fleet, index, &[]));
    fleet.sentinels.iter_mut().chain(&mut fleet.data).for_each(Daemon::kill);
    assert_in_no_file(fleet.dir.path(), "shop-secret");
    assert_eq!(stored_file(&fleet, 0).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    fleet.data.iter_mut().for_each(Daemon::start);
    for port in servers {
        assert_eq!(ask(port, "ACL LIST"), users, "no sentinel is needed");
        assert!(accepts(port, "shop shop-secret") && !accepts(port, "old any"));
    }

    fleet.data[2].kill();
    fs::write(stored_file(&fleet, 2), "{").unwrap();
    fleet.data[2].start();
    assert!(!fleet.data[2].wait().success());
    fleet.data[2].await_log("Remove it to use");
    fs::remove_file(stored_file(&fleet, 2)).unwrap();
    fleet.data[2].start();
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.wait("the sentinels send the users again", DEADLINE, || query(servers[2], &["ACL LIST"]) == users);
}

#[test]
fn changes_on_several_servers_add_up_and_need_a_leader() {
    let fleet = Fleet::builder().sentinels(1).directive("slowlog-log-slower-than", "0").start();
    let servers = ports::<3>(&fleet);
    std::thread::scope(|scope| {
        for (number, port) in servers.repeat(4).into_iter().enumerate() {
            scope.spawn(move || ok(port, &format!("ACL SETUSER busy ~key{number}")));
        }
    });
    servers.iter().for_each(|&port| assert_eq!(ask(port, "ACL GETUSER busy").matches("~key").count(), 12));

    // A program that manages each server by itself.
    ok(servers[1], "ACL SETUSER app on >first");
    for port in servers {
        ok(port, "ACL SETUSER app >second <first (+get ~a)");
        ok(port, "ACL SETUSER app ~b allkeys");
    }
    assert_eq!(ask(servers[0], "ACL LIST").matches("(~a").count(), 1);
    assert!(ask(servers[0], "ACL SETUSER app <typo").contains("does not exist"));
    assert!(!ask(servers[0], "SLOWLOG GET 128").contains("\"users\""));
    assert_eq!(servers.map(|port| ask(port, "ACL DELUSER app")), ["1"; 3]);
    assert_eq!(ask(servers[0], "ACL DELUSER app"), "0");

    ok(servers[0], "ACL SETUSER own on nopass +acl +info");
    let mut own = logged_in(servers[0], "own any");
    assert_eq!(flat(&own.line("ACL DELUSER own")), "1");
    assert!(own.drain(DEADLINE).1);

    fleet.sentinels[0].stop();
    let mut waiting = connect(servers[0]);
    waiting.send(&["ACL", "SETUSER", "pending", "on", ">pending-secret"]).unwrap();
    let id = info_field(servers[0], "vedette_group_id").unwrap();
    fleet.wait("the request is open", DEADLINE, || {
        let request = ask(servers[0], &format!("VEDETTE GETREQUEST {GROUP} GROUPID {id}"));
        assert!(!request.contains("pending-secret"));
        request.contains("pending")
    });
    assert!(flat(&waiting.next().unwrap()).starts_with("TRYAGAIN"));
    assert!(!accepts(servers[0], "pending pending-secret"));

    ok(servers[2], "CONFIG SET share-users no");
    ok(servers[2], "ACL SETUSER local on nopass");
    fleet.sentinels[0].resume();
    fleet.wait("the leader is back", DEADLINE, || ask(servers[0], "ACL SETUSER later on nopass") == "OK");
    assert!(!accepts(servers[2], "later any") && !accepts(servers[0], "local any"));
    ok(servers[2], "CONFIG SET share-users yes");
    fleet.wait("the server shares again", DEADLINE, || accepts(servers[2], "later any"));
}

#[test]
fn a_change_reaches_every_server_whatever_their_files_define() {
    let builder = Fleet::builder().sentinels(1).append_only();
    let mut fleet = builder.data_only();
    // The same rights in another order, as Redis 7.0 rewrites them, and then other rights and another user.
    let files: [&[&str]; 3] = [
        &["worker on >leaked +info +keys", "shop on >first +ping"],
        &["worker on >leaked +keys +info", "shop on >first +ping"],
        &["worker on >leaked +@all", "shop on >other +ping", "own on >secret"],
    ];
    for (server, users) in fleet.data.iter_mut().zip(files) {
        server.kill();
        users.iter().for_each(|user| server.add_arguments(&["--user", user]));
        server.start();
    }
    builder.add_sentinels(&mut fleet);
    fleet.await_ready(2);
    let restart = |fleet: &mut Fleet| {
        fleet.data.iter_mut().for_each(Daemon::terminate);
        fleet.data.iter_mut().for_each(Daemon::start);
    };
    restart(&mut fleet);
    let servers = ports::<3>(&fleet);
    for (port, line) in [(servers[0], "ACL DELUSER worker"), (servers[1], "ACL SETUSER shop >second <first")]
    {
        let mut reply = None;
        fleet.wait(line, DEADLINE, || {
            reply = connect(port).try_ask(&Vec::from_iter(line.split(' '))).map(|reply| flat(&reply));
            reply
                .as_ref()
                .is_some_and(|reply| !reply.starts_with("TRYAGAIN") && !reply.starts_with("LOADING"))
        });
        assert!(matches!(reply.as_deref(), Some("OK" | "0" | "1")), "{line}: {reply:?}");
    }
    let has_changes = |port: u16| {
        let logins = ["worker leaked", "shop first", "shop other", "shop second", "own secret"];
        logins.map(|login| accepts(port, login)) == [false, false, false, true, port == servers[2]]
    };
    fleet.wait("every server has both changes", DEADLINE, || servers.into_iter().all(has_changes));
    (0..3).for_each(|index| await_stored(&fleet, index, &[]));
    fleet.sentinels[0].kill();
    restart(&mut fleet);
    assert_eq!(servers.map(has_changes), [true; 3]);
}

#[test]
fn lockouts_are_refused_and_password_changes_work() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, password: &str| {
        fs::write(dir.path().join("new"), format!("{password}\n")).unwrap();
        fs::rename(dir.path().join("new"), dir.path().join(name)).unwrap();
        dir.path().join(name).display().to_string()
    };
    let mut fleet = Fleet::builder()
        .nodes(2)
        .sentinels(1)
        .directive("requirepass-file", &write("default", "first"))
        .directive("user", "watch on >watch-1 &* +@all")
        .directive("user", "copy on >copy-1 +ping +psync +replconf")
        .directive("masteruser", "copy")
        .directive("masterauth", "copy-1")
        .extra(format!("    auth-user: watch\n    auth-pass-file: {}\n", write("watch", "watch-1")))
        .start();
    let [master, replica] = ports(&fleet);
    let mut admin = logged_in(master, "first");
    let before = admin.line("ACL LIST");
    for (change, victim) in [
        ("DELUSER watch", "the sentinels"),
        ("SETUSER watch >watch-2 <watch-1", "the sentinels"),
        ("SETUSER watch -vedette|lease", "the sentinels"),
        ("SETUSER copy off", "replication"),
        ("SETUSER copy resetpass >copy-2", "replication"),
        ("SETUSER copy -replconf", "replication"),
    ] {
        let reply = flat(&admin.line(&format!("ACL {change}")));
        assert!(reply.contains(&format!("would lock out {victim}")), "{change}: {reply}");
    }
    assert_eq!(admin.line("ACL LIST"), before);

    assert!(admin.line("ACL SETUSER other on >copy-1 +ping +psync +replconf").is_ok());
    assert!(logged_in(replica, "first").line("CONFIG SET masteruser other").is_ok());
    assert!(flat(&admin.line("ACL DELUSER other")).contains(&format!("reported by 127.0.0.1:{replica}")));

    assert!(admin.line("ACL SETUSER watch >watch-2").is_ok());
    write("watch", "watch-2");
    fleet.wait("the old password can go", DEADLINE, || admin.line("ACL SETUSER watch <watch-1").is_ok());
    assert!(flat(&admin.line("ACL SETUSER watch <watch-2")).contains("would lock out"));

    assert!(admin.line("ACL SETUSER default -flushall >extra").is_ok());
    assert!(accepts(replica, "extra"));
    write("default", "second");
    fleet.wait("the rotation ends", DEADLINE, || accepts(master, "second") && accepts(replica, "second"));
    assert!(admin.line("ACL SETUSER default -keys").is_ok());
    await_stored(&fleet, 1, &["AUTH second"]);
    fleet.data[1].kill();
    fleet.data[1].start();
    for port in [master, replica] {
        assert!(!accepts(port, "first") && !accepts(port, "extra"));
        assert!(query(port, &["AUTH second", "ACL GETUSER default"]).contains("-flushall -keys"));
    }
    let fingerprint = &hex::encode(Sha256::digest("second"))[..4];
    assert!(
        flat(&admin.line("INFO rotation")).contains(fingerprint),
        "`rotate` works with a restricted user"
    );

    write("default", "first");
    fleet.wait("a restart would not revive the password that the rotation removed", DEADLINE, || {
        let stored = fs::read_to_string(stored_file(&fleet, 1)).unwrap();
        let latest = stored.lines().rfind(|line| line.contains(r#""default":{"revision""#)).unwrap();
        accepts(replica, "first") && !latest.contains(&hex::encode(Sha256::digest("extra")))
    });
}

#[test]
fn the_first_password_may_be_the_one_that_the_sentinels_already_send() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(secret.path(), "first\n").unwrap();
    let login = format!("    auth-pass-file: {}\n", secret.path().display());
    let fleet = Fleet::builder().nodes(1).sentinels(1).directive("masterauth", "first").extra(login).start();
    let [master] = ports(&fleet);
    assert!(ask(master, "ACL SETUSER default >other").contains("would lock out the sentinels"));
    ok(master, "ACL SETUSER default >first");
}

#[test]
fn own_files_work_with_the_shared_state() {
    let builder = Fleet::builder().nodes(2).sentinels(1);
    let mut fleet = builder.data_only();
    let [master, replica] = ports(&fleet);
    let home = fleet.dir.path().join(&fleet.data[0].name);
    let (conf, aclfile) = (home.join("redis.conf"), home.join("users.acl"));
    fs::write(&conf, format!("port {master}\ndir {}\nhz 20\naclfile users.acl\n", home.display())).unwrap();
    fs::write(&aclfile, "").unwrap();
    fleet.data[0].kill();
    let (name, args) = (fleet.data[0].name.clone(), vec!["server".to_owned(), conf.display().to_string()]);
    fleet.data[0] = Daemon::new(name, master, crate::support::vedette(), args, home.join("log")).started();
    builder.add_sentinels(&mut fleet);
    fleet.await_ready(1);

    fs::write(&aclfile, "user default off\n").unwrap();
    assert!(ask(master, "ACL LOAD").contains("would lock out"));
    fs::write(&aclfile, "user filed on >one\n").unwrap();
    ok(master, "ACL LOAD");
    assert!(accepts(replica, "filed one"));

    ok(replica, "ACL SETUSER added on nopass");
    fs::write(&aclfile, "user filed on >two\n").unwrap();
    fleet.data[0].signal(Signal::HUP);
    fleet.data[0].await_log("the group overrides user filed");
    assert!(accepts(master, "filed one") && accepts(replica, "filed one") && accepts(master, "added any"));

    ok(master, "ACL SAVE");
    assert_eq!(ask(replica, "ACL DELUSER added"), "1");

    let set = ["SENTINEL", "SHARED", "SET", GROUP, "hz", "30", "appendonly", "yes"];
    fleet.sentinel_command(fleet.sentinels[0].port, &set);
    fleet.wait("the setting applies", DEADLINE, || ask(master, "CONFIG GET hz") == "hz 30 ");
    ok(master, "CONFIG REWRITE");
    assert!(fs::read_to_string(&conf).unwrap().contains("hz 20"));
    ok(master, "CONFIG SET hz 40");
    assert!(ask(master, "CONFIG REWRITE").contains("would take hz from the group"));
    ok(master, "CONFIG SET hz 30");
    await_stored(&fleet, 0, &[]);

    fleet.sentinels[0].kill();
    ok(master, &format!("VEDETTE RELEASE {GROUP}"));
    ok(master, "SET only-in-aof 1");
    fleet.data[0].kill();
    fleet.data[0].start();
    fleet.wait("the AOF is loaded", DEADLINE, || ask(master, "GET only-in-aof") == "1");
    assert!(!accepts(master, "added any"));
    ok(master, "ACL SAVE");
    ok(master, "CONFIG REWRITE");
    assert!(fs::read_to_string(&conf).unwrap().contains("hz 30"));
    fleet.wait("the released server needs only its own files", DEADLINE, || !stored_file(&fleet, 0).exists());
}

#[test]
fn stock_replica_does_not_stop_bundled_servers_from_sharing() {
    let fleet = Fleet::builder().nodes(2).sentinels(1).start();
    let [master, replica] = ports(&fleet);
    let port = crate::support::free_port();
    let args = format!(
        "--port {port} --bind 127.0.0.1 --replicaof 127.0.0.1 {master} --dir {}",
        fleet.dir.path().display()
    );
    let args = args.split(' ').map(str::to_owned).collect();
    let _stock = Daemon::new(
        "stock".to_owned(),
        port,
        "redis-server".into(),
        args,
        fleet.dir.path().join("stock.log"),
    )
    .started();
    fleet.wait("the stock replica is monitored", DEADLINE, || {
        fleet.group_status().replicas.iter().any(|it| it.address.port == port && it.stats.is_some())
    });
    ok(master, "ACL SETUSER shop on >secret");
    assert!(accepts(replica, "shop secret"));
}

#[test]
fn new_shard_gets_the_users_of_its_cluster() {
    let fleet = Cluster::start("--shards 2 --spare-shards 1 --replicas 1");
    ok(fleet.master("shard-1"), "ACL SETUSER shop on >secret");
    assert!(accepts(fleet.master("shard-2"), "shop secret"));
    assert!(!accepts(fleet.master("shard-3"), "shop secret"));
    fleet.ok("add-shard mycluster shard-3");
    assert!(accepts(fleet.master("shard-3"), "shop secret"));
}
