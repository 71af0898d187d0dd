//! Expiry of hash fields on real servers: background removal, replication and the append-only file.

use crate::support::{Peer, Process, Wire, eventually};
use vedette::base::resp::{Reply, reply};

const DIRECTIVES: [&str; 4] = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];

fn start(directives: &[&str]) -> Process {
    Process::vedette(&[&DIRECTIVES, directives].concat())
}

/// Formats a reply as words.
fn words(reply: &Reply) -> String {
    match (reply.as_array(), reply.as_integer()) {
        (Some(items), _) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        (_, Some(number)) if reply.as_str().is_none() => number.to_string(),
        _ => reply.as_str().unwrap_or("nil").to_owned(),
    }
}

#[track_caller]
fn run(wire: &mut Wire, line: &str) -> String {
    let reply = wire.line(line);
    assert_eq!(reply.error(), None, "{line}");
    words(&reply)
}

fn info(wire: &mut Wire, name: &str) -> String {
    let info = run(wire, "INFO");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}

/// `FIELDS count f0 ...`, with `value` after each name.
fn fields(count: usize, value: &str) -> String {
    format!("FIELDS {count}{}", (0..count).map(|n| format!(" f{n} {value}")).collect::<String>())
}

fn replicate(master: &Process, replica: &Process) -> (Wire, Wire) {
    let (mut to_master, mut to_replica) = (master.connect(), replica.connect());
    run(&mut to_replica, &format!("REPLICAOF 127.0.0.1 {}", master.port));
    eventually("the link is up", || info(&mut to_replica, "master_link_status") == "up");
    await_replica(&mut to_master, &mut to_replica);
    (to_master, to_replica)
}

fn await_replica(master: &mut Wire, replica: &mut Wire) {
    let marker = run(master, "INCR marker");
    eventually("the replica catches up", || run(replica, "GET marker") == marker);
}

/// Every kind of change, in a small and a large hash. Ends after the short-lived fields have been removed.
fn write_all_kinds(wire: &mut Wire) {
    for (key, count) in [("small", 12), ("large", 1200)] {
        for line in [
            format!("HSETEX {key} EX 5000 {}", fields(count, "1")),
            format!("HEXPIRE {key} 6000 GT FIELDS 2 f0 missing"),
            format!("HPERSIST {key} FIELDS 1 f1"),
            format!("HSET {key} f2 2"),
            format!("HINCRBY {key} f3 2"),
            format!("HINCRBYFLOAT {key} f4 0.5"),
            format!("HSETEX {key} KEEPTTL FIELDS 3 f1 3 f5 3 new 3"),
            format!("HGETEX {key} PX 7000000 FIELDS 1 f6"),
            format!("HGETEX {key} PERSIST FIELDS 1 f7"),
            format!("HGETDEL {key} FIELDS 1 f8"),
            format!("HEXPIRE {key} 0 FIELDS 1 f9"),
            format!("HPEXPIRE {key} 1 FIELDS 1 f10"),
        ] {
            run(wire, &line);
        }
        eventually("f10 is removed", || run(wire, &format!("HLEN {key}")) == (count - 2).to_string());
    }
}

fn contents(wire: &mut Wire) -> Vec<String> {
    let names: String = (0..1200).map(|n| format!(" f{n}")).collect();
    let lines = ["small", "large"].into_iter().flat_map(|key| {
        [
            format!("HLEN {key}"),
            format!("HMGET {key} new{names}"),
            format!("HPEXPIRETIME {key} FIELDS 1201 new{names}"),
        ]
    });
    lines.map(|line| run(wire, &line)).collect()
}

fn check_replication(master: &Process, replica: &Process) {
    let (mut master, mut replica) = replicate(master, replica);
    write_all_kinds(&mut master);
    await_replica(&mut master, &mut replica);
    assert_eq!(contents(&mut replica), contents(&mut master));
}

#[test]
fn fields_expire_in_the_background_with_events() {
    let server = start(&["--notify-keyspace-events", "Khg"]);
    let (mut wire, mut subscriber) = (server.connect(), server.connect());
    run(&mut subscriber, "SUBSCRIBE __keyspace@3__:small");
    run(&mut wire, "SELECT 3");
    run(&mut wire, "HSETEX small PX 1 FIELDS 2 a 1 b 2");
    run(&mut wire, "HSET large kept 1");
    run(&mut wire, &format!("HSETEX large PX 1 {}", fields(5000, "v")));
    for event in ["hset", "hexpire", "hexpired", "del"] {
        assert_eq!(words(&subscriber.next().unwrap()), format!("message __keyspace@3__:small {event}"));
    }
    eventually("the large hash shrinks", || run(&mut wire, "HLEN large") == "1");
    assert_eq!(run(&mut wire, "KEYS *"), "large");
    for name in ["expired_subkeys", "expired_subkeys_active", "expired_fields"] {
        assert_eq!(info(&mut wire, name), "5002");
    }
    assert_eq!(info(&mut wire, "db3"), "keys=1,expires=0,avg_ttl=0");
}

#[test]
fn a_pause_hides_expired_fields_without_removing_them() {
    let server = start(&[]);
    let mut wire = server.connect();
    for line in ["MULTI", "HSETEX h PX 1 FIELDS 1 a 1", "CLIENT PAUSE 1000000 WRITE", "EXEC"] {
        run(&mut wire, line);
    }
    eventually("the field is hidden", || run(&mut wire, "HGET h a") == "nil");
    assert_eq!([run(&mut wire, "HRANDFIELD h -3"), run(&mut wire, "HLEN h")], ["", "1"]);
    run(&mut wire, "CLIENT UNPAUSE");
    eventually("the key is deleted", || run(&mut wire, "DBSIZE") == "0");
}

#[test]
fn a_replica_hides_expired_fields_until_it_is_promoted() {
    let servers = [start(&[]), start(&[])];
    let (mut master, mut replica) = replicate(&servers[0], &servers[1]);
    run(&mut master, "DEBUG SET-ACTIVE-EXPIRE 0");
    for (key, count) in [("small", 3), ("large", 1000)] {
        run(&mut master, &format!("HSET {key} kept 1"));
        run(&mut master, &format!("HSETEX {key} PX 1 {}", fields(count, "v")));
        await_replica(&mut master, &mut replica);
        eventually("the field is hidden", || run(&mut replica, &format!("HEXISTS {key} f0")) == "0");
        for (line, expected) in [
            ("HGETALL _", "kept 1"),
            ("HMGET _ f1 kept", "nil 1"),
            ("HSCAN _ 0 COUNT 5000", "0 kept 1"),
            ("HRANDFIELD _", "kept"),
            ("HRANDFIELD _ 5 WITHVALUES", "kept 1"),
            ("HRANDFIELD _ -3", "kept kept kept"),
            ("HTTL _ FIELDS 2 f1 kept", "-2 -1"),
            ("HLEN _", &(count + 1).to_string()),
        ] {
            assert_eq!(run(&mut replica, &line.replace('_', key)), expected, "{line} of {key}");
        }
        assert_eq!(run(&mut master, &format!("HINCRBY {key} f0 5")), "5");
        await_replica(&mut master, &mut replica);
        assert_eq!(run(&mut replica, &format!("HGET {key} f0")), "5");
    }
    assert_eq!(info(&mut replica, "expired_subkeys"), "0");
    run(&mut replica, "REPLICAOF NO ONE");
    eventually("the promoted replica removes the fields", || info(&mut replica, "expired_subkeys") == "1001");
    assert_eq!([run(&mut replica, "HLEN small"), run(&mut replica, "HLEN large")], ["2", "2"]);
}

#[test]
fn a_bundled_replica_follows() {
    check_replication(&start(&[]), &start(&[]));
}

#[test]
fn peers_follow_and_are_followed() {
    for peer in Peer::ALL {
        let Some(replica) = Process::peer(peer, &DIRECTIVES) else { continue };
        check_replication(&start(&[]), &replica);
        let Some(master) = Process::peer(peer, &DIRECTIVES) else { continue };
        check_replication(&master, &start(&[]));
    }
}

#[test]
fn the_append_only_file_restores_expiry_times() {
    for preamble in ["no", "yes"] {
        let mut server =
            start(&["--appendonly", "yes", "--appendfsync", "always", "--aof-use-rdb-preamble", preamble]);
        write_all_kinds(&mut server.connect());
        let expected = contents(&mut server.connect());
        for rewrites in [false, true] {
            if rewrites {
                let mut wire = server.connect();
                run(&mut wire, "BGREWRITEAOF");
                eventually("the rewrite ends", || {
                    ["aof_rewrite_scheduled", "aof_rewrite_in_progress"].map(|name| info(&mut wire, name))
                        == ["0"; 2]
                });
                assert_eq!(info(&mut wire, "aof_last_bgrewrite_status"), "ok");
            }
            server.kill();
            server.restart();
            assert_eq!(contents(&mut server.connect()), expected);
        }
    }
}

#[test]
fn replay_applies_writes_to_fields_that_have_expired_since() {
    let mut server = start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut wire = server.connect();
    // Time stands still in a script, so the field is alive for all three commands.
    let script = "redis.call('HSETEX', 'h', 'PX', 1, 'FIELDS', 1, 'a', 1) redis.call('HINCRBY', 'h', 'a', 1) \
                  return redis.call('HPERSIST', 'h', 'FIELDS', 1, 'a')";
    assert_eq!(words(&wire.ask(&["EVAL", script, "1", "h"])), "1");
    server.kill();
    server.restart();
    assert_eq!(run(&mut server.connect(), "HGETALL h"), "a 2");
}

#[test]
fn only_commands_of_redis_7_4_are_propagated() {
    let server = start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut wire = server.connect();
    let mut expected = vec!["SELECT 0"];
    for (line, propagated) in [
        ("HSETEX h FNX FIELDS 2 a 1 b 2", "HSET h a 1 b 2"),
        ("HEXPIREAT h 9000000000 NX FIELDS 2 a x", "HPEXPIREAT h 9000000000000 FIELDS 1 a"),
        ("HINCRBYFLOAT h a 0.5", "MULTI,HSET h a 1.5,HPEXPIREAT h 9000000000000 FIELDS 1 a,EXEC"),
        ("HSETEX h KEEPTTL FIELDS 1 b 3", "HSET h b 3"),
        (
            "HSETEX h EXAT 8000000000 FIELDS 1 c 4",
            "MULTI,HSET h c 4,HPEXPIREAT h 8000000000000 FIELDS 1 c,EXEC",
        ),
        ("HGETEX h PERSIST FIELDS 2 a b", "HPERSIST h FIELDS 1 a"),
        ("HGETDEL h FIELDS 2 a x", "HDEL h a"),
        ("HPEXPIREAT h 1 FIELDS 1 b", "HDEL h b"),
    ] {
        run(&mut wire, line);
        expected.extend(propagated.split(','));
    }
    let files =
        std::fs::read_dir(server.dir().join("appendonlydir")).unwrap().map(|file| file.unwrap().path());
    let log = files.filter(|path| path.to_string_lossy().ends_with(".incr.aof")).max().unwrap();
    let log = std::fs::read_to_string(log).unwrap();
    let log: String = log.split_inclusive('\n').filter(|line| !line.starts_with('#')).collect();
    let (mut rest, mut commands) = (log.as_bytes(), Vec::new());
    while let Some((command, used)) = reply::parse(rest, 1 << 20).unwrap() {
        commands.push(words(&command));
        rest = &rest[used..];
    }
    assert_eq!(commands, expected);
}
