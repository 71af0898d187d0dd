//! `vedette config` changes the settings of all data servers, and the status reports servers that differ.

use crate::support::fleet::{Builder, CLUSTER, Cluster, Daemon, Data, Fleet, info_field};
use crate::support::{DEADLINE, Ended, Peer, Wire, eventually, external, free_port, spawn_vedette, vedette};
use vedette::base::model::problems::{Problem, Severity};
use vedette::base::model::status::Status;

const GB: &str = "1073741824";

fn pair(data: Data) -> Builder {
    let builder = Fleet::builder().data(data).nodes(2).sentinels(1).down_after_ms(30_000);
    builder.directive("repl-diskless-sync-delay", "0")
}

/// Runs a command line, and checks its exit status and a part of its output.
#[track_caller]
fn expect(sentinel: u16, line: &str, code: i32, part: &str) {
    let line = format!("{line} --sentinel 127.0.0.1:{sentinel}");
    let ended = Ended::of(spawn_vedette(line.split(' ').skip(1)));
    let output = format!("{}{}", ended.stdout, ended.stderr);
    assert!(ended.code == Some(code) && output.contains(part), "{line}: {ended:?}");
}

#[track_caller]
fn send(port: u16, line: &str) {
    let reply = Wire::connect(port).line(line);
    assert!(reply.error().is_none(), "{line}: {reply:?}");
}

fn setting(port: u16, name: &str) -> String {
    let value = || Some(Wire::once(port, &["CONFIG", "GET", name])?.as_array()?.get(1)?.as_str()?.to_owned());
    value().unwrap_or_default()
}

fn problem(sentinel: u16, kind: &str) -> Option<Problem> {
    let reply = Wire::connect(sentinel).line("SENTINEL STATUS");
    let status: Status = serde_json::from_slice(reply.as_bytes().unwrap()).unwrap();
    status.problems.into_iter().find(|problem| problem.kind.name() == kind)
}

#[track_caller]
fn await_problem(sentinel: u16, kind: &str) -> Problem {
    let mut found = None;
    eventually(kind, || {
        found = problem(sentinel, kind);
        found.is_some()
    });
    found.unwrap()
}

fn fleet_with_shared_maxmemory(data: Data) -> Fleet {
    let builder = pair(data).with_files().directive("maxmemory", "500000000");
    let mut fleet = builder.start();
    let (sentinel, master) = (fleet.sentinels[0].port, fleet.data[0].port);
    for (words, part) in [
        ("mymaster maxmemory 2gb maxmemory-policy allkeys-lur", "invalid value"),
        ("mymaster maxmemory 2gb quorum 1", "separate commands"),
        ("mymaster replica-priority 1", "one server"),
        ("nobody maxmemory 2gb", "mymaster"),
        ("maxmemory=lots", "invalid value"),
    ] {
        expect(sentinel, &format!("vedette config set {words}"), 2, part);
    }
    assert_eq!(setting(master, "maxmemory"), "500000000");

    send(master, "CONFIG SET maxmemory 1gb");
    let differs = await_problem(sentinel, "settings-differ");
    expect(sentinel, "vedette status", 0, "settings-differ");
    expect(sentinel, &differs.commands[0], 0, "In force on");
    assert_eq!(setting(fleet.data[1].port, "maxmemory"), GB);
    assert_eq!(problem(sentinel, "settings-differ"), None);
    expect(sentinel, "vedette config show mymaster", 0, GB);

    fleet.data[1].kill();
    fleet.data[1].start();
    fleet.add_server(&builder, free_port(), Some(master));
    fleet.wait("the restarted and the new server have the setting", DEADLINE, || {
        fleet.data.iter().all(|server| setting(server.port, "maxmemory") == GB)
    });
    fleet
}

#[test]
fn bundled_servers_share_a_setting_until_it_is_unset() {
    let fleet = fleet_with_shared_maxmemory(Data::Bundled);
    let (sentinel, replica) = (fleet.sentinels[0].port, fleet.data[1].port);
    send(replica, "CONFIG SET maxmemory 2gb");
    expect(sentinel, &await_problem(sentinel, "settings-differ").commands[0], 0, "In force on");
    assert_eq!(setting(replica, "maxmemory"), GB);
    // No process gets this many file descriptors.
    let evicting =
        "vedette config set mymaster maxmemory 1 maxmemory-policy allkeys-lru maxclients 2147483640";
    expect(sentinel, evicting, 1, "Nothing was changed");
    assert!(fleet.data.iter().all(|server| !server.log().contains("sets maxmemory to '1'")));
    assert!(fleet.data.iter().all(|server| setting(server.port, "maxmemory") == GB));
    expect(sentinel, "vedette config unset mymaster maxmemory", 0, "from their start");
    assert!(fleet.data.iter().all(|server| setting(server.port, "maxmemory") == "500000000"));
}

/// Runs `vedette config` on a pseudo-terminal that answers any question with no, and returns the exit status.
fn config_on_terminal(sentinel: u16, words: &str) -> Option<i32> {
    let script = "import os, subprocess, sys\n\
                  keyboard, terminal = os.openpty()\n\
                  os.write(keyboard, b'no\\n')\n\
                  sys.exit(subprocess.run(sys.argv[1:], stdin=terminal, stderr=terminal).returncode)";
    let line = format!("config {words} --sentinel 127.0.0.1:{sentinel}");
    let mut python = external("python3");
    python.args(["-c", script]).arg(vedette()).args(line.split(' '));
    python.output().unwrap().status.code()
}

#[test]
fn a_setting_that_evicts_keys_warns_and_never_asks() {
    let fleet = pair(Data::Bundled).directive("maxmemory-policy", "allkeys-lru").start();
    let (sentinel, master) = (fleet.sentinels[0].port, fleet.data[0].port);
    fleet.write(master, &["SET", "key", "value"]);
    fleet.wait("the memory use is known", DEADLINE, || fleet.status().groups[0].master.stats.is_some());
    for (words, limit) in [
        ("set mymaster maxmemory 1gb", GB),
        ("set mymaster maxmemory 4096", "4096"),
        ("unset mymaster maxmemory", "0"),
    ] {
        assert_eq!(config_on_terminal(sentinel, words), Some(0), "{words}");
        assert_eq!(setting(master, "maxmemory"), limit, "{words}");
    }
    expect(sentinel, "vedette config set mymaster maxmemory 1024 --dry-run", 0, "this change evicts about");
    expect(sentinel, "vedette config set mymaster hz 20 --dry-run", 0, "hz (each server's own) -> 20");
    expect(sentinel, "vedette config set mymaster hz 30 --dry-run", 0, "hz (each server's own) -> 30");
    expect(sentinel, "vedette config set mymaster parallel-syncs 7 --dry-run", 0, "parallel-syncs 1 -> 7");
    expect(sentinel, "vedette config set mymaster parallel-syncs 8 --dry-run", 0, "parallel-syncs 1 -> 8");
    expect(sentinel, "vedette config set mymaster maxmemory 1024", 0, "warning: this change evicts about");
    expect(sentinel, "vedette config unset mymaster maxmemory", 0, "which may evict keys");
}

#[test]
fn stock_servers_validate_a_setting_before_it_is_committed() {
    let fleet = fleet_with_shared_maxmemory(Data::Stock);
    let (sentinel, replica) = (fleet.sentinels[0].port, fleet.data[1].port);
    for words in
        ["maxmemory-policy allkeys-lrm", "read-consistency lease", "appendonly yes", "maxclients 90000000"]
    {
        expect(
            sentinel,
            &format!("vedette config set mymaster maxmemory 2gb {words}"),
            1,
            "Nothing was changed",
        );
    }
    assert!(fleet.data.iter().all(|server| setting(server.port, "maxmemory") == GB));

    let mut admin = Wire::connect(replica);
    for line in [
        "ACL SETUSER admin on nopass +@all",
        "AUTH admin x",
        "ACL SETUSER default -config|set",
        "CONFIG SET maxmemory 0",
    ] {
        assert!(admin.line(line).is_ok(), "{line}");
    }
    let unapplied = await_problem(sentinel, "shared-state-not-applied");
    assert_eq!((unapplied.severity, unapplied.servers[0].port), (Severity::Warning, replica));
    expect(sentinel, "vedette config set mymaster timeout 900", 1, "+config|set");
    expect(sentinel, &unapplied.commands[0], 0, "The last values stay");
    assert_eq!(problem(sentinel, "shared-state-not-applied"), None);
}

#[test]
fn different_programs_differ_only_in_what_was_changed() {
    let builder = pair(Data::Stock);
    let mut fleet = builder.data_only();
    let peers = Peer::ALL.into_iter().filter(|peer| peer.server_program().is_some());
    for data in peers.map(Data::Peer).chain([Data::Bundled]) {
        fleet.add_server(&pair(data), free_port(), Some(fleet.data[0].port));
    }
    for server in &fleet.data {
        eventually("the server has synchronized", || {
            info_field(server.port, "role").is_some_and(|role| role == "master")
                || info_field(server.port, "master_link_status").is_some_and(|status| status == "up")
        });
        assert!(
            Wire::connect(server.port)
                .ask(&["CONFIG", "SET", "save", "", "notify-keyspace-events", "KEA"])
                .is_ok()
        );
        send(server.port, "ACL SETUSER app on >secret ~a:* +@all -@dangerous +info");
        send(
            server.port,
            "ACL SETUSER reader on nopass +@read +@connection -@admin -keys +set (+del ~tmp:*)",
        );
        // A deliberate difference on each server shows that it has been compared.
        send(server.port, &format!("ACL SETUSER marker >{}", server.port));
        send(server.port, &format!("CONFIG SET timeout {}", server.port));
    }
    builder.add_sentinels(&mut fleet);
    fleet.wait("all replicas are compared", DEADLINE, || {
        let found = fleet.group_status().differences;
        assert!(
            found.users.iter().all(|it| it.user.as_deref() == Some("marker")) && !found.can_adopt,
            "{found:?}"
        );
        assert!(found.settings.iter().all(|it| it.name == "timeout"), "{found:?}");
        found.users.len() == fleet.data.len() - 1 && found.settings.len() == 1
    });
}

#[test]
fn denied_commands_are_sent_once_and_info_is_compared() {
    let builder = pair(Data::Stock);
    let mut fleet = builder.data_only();
    let replica = fleet.data[1].port;
    eventually("the replica answers", || setting(replica, "maxmemory") == "0");
    send(replica, "CONFIG SET maxmemory 1gb");
    send(replica, "ACL SETUSER default -config|get -acl|list");
    builder.add_sentinels(&mut fleet);
    fleet.await_ready(1);
    assert!(await_problem(fleet.sentinels[0].port, "settings-differ").evidence.contains(GB));
    assert_eq!(info_field(replica, "errorstat_NOPERM").as_deref(), Some("count=2"));
    expect(fleet.sentinels[0].port, "vedette config show", 0, "ACL LIST is refused");
}

#[test]
fn remedies_make_the_shards_of_a_cluster_equal() {
    let cluster = Cluster::start("--shards 2 --replicas 1");
    let leader = cluster.leader();
    let follower = *cluster.sentinels.iter().find(|port| **port != leader).unwrap();
    for (name, user, timeout) in [("shard-1", "kept", 900), ("shard-2", "extra", 800)] {
        let shard = cluster.shard(name);
        for port in [shard.master.port, shard.replicas[0].port] {
            send(port, &format!("CONFIG SET share-users no timeout {timeout}"));
            send(port, &format!("ACL SETUSER {user} on >secret"));
            send(port, "CONFIG SET share-users auto");
        }
    }
    // A sentinel that polled a server while it had `share-users no` offers no adoption until its next poll.
    let mut users = None;
    cluster.eventually("the adoption of one server's users is offered", || {
        users = problem(follower, "users-differ").filter(|found| found.remedy.contains("--from 127.0.0.1"));
        users.is_some()
    });
    let (users, settings) = (users.unwrap(), await_problem(follower, "settings-differ"));
    assert_eq!(users.cluster.as_deref(), Some(CLUSTER));
    expect(follower, "vedette config set shard-1 timeout 900", 2, "name its cluster");
    expect(follower, &settings.commands[0], 0, "In force on");
    expect(follower, &format!("{} --dry-run", users.commands[0]), 0, "Would delete: extra");
    expect(follower, &users.commands[0], 2, "--yes");
    expect(follower, &format!("{} --yes", users.commands[0]), 0, "Deleted: extra");
    for &port in &cluster.servers {
        cluster.eventually("the server has the chosen users and setting", || {
            let logs_in = |user| Wire::connect(port).ask(&["AUTH", user, "secret"]).is_ok();
            setting(port, "timeout") == "900" && logs_in("kept") && !logs_in("extra")
        });
    }
}

#[test]
fn an_edited_file_is_a_notice_until_it_is_in_force() {
    let fleet = pair(Data::Bundled).start();
    let (sentinel, master, replica) = (fleet.sentinels[0].port, fleet.data[0].port, free_port());
    let dir = tempfile::tempdir().unwrap();
    let (file, log) = (dir.path().join("server.conf"), dir.path().join("server.log"));
    let text = format!(
        "port {replica}\nbind 127.0.0.1\ndir {}\nreplicaof 127.0.0.1 {master}\n",
        dir.path().display()
    );
    std::fs::write(&file, &text).unwrap();
    let arguments = vec!["server".to_owned(), file.display().to_string()];
    let _server = Daemon::new("edited".to_owned(), replica, vedette(), arguments, log).started();
    eventually("the replica answers", || setting(replica, "hz") == "10");
    std::fs::write(&file, text + "hz 20\n").unwrap();
    let edited = await_problem(sentinel, "server-file-edited");
    assert!(edited.evidence.ends_with(&format!(":{replica} are not in force: hz.")), "{edited:?}");
    assert_eq!(edited.severity, Severity::Notice);
    send(replica, "CONFIG SET hz 20");
    eventually("the notice ends", || problem(sentinel, "server-file-edited").is_none());
}
