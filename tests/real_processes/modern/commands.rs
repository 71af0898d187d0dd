//! The new string, bitmap, sorted set and geo commands: what a transcript cannot show.

use crate::support::{Process, eventually};
use vedette::base::resp::Reply;

#[test]
fn a_redis_7_replica_follows_the_new_commands() {
    let master = Process::vedette(&["--enable-debug-command", "yes"]);
    let master_address = master.port.to_string();
    let replica =
        Process::redis(&["--enable-debug-command", "yes", "--replicaof", "127.0.0.1", &master_address]);
    let (mut writer, mut reader) = (master.connect(), replica.connect());
    writer.line("SET synced 1");
    eventually("the full sync ends", || reader.line("EXISTS synced") == Reply::Integer(1));
    for line in [
        "MSETEX 4 a 1 b 2 c 3 d 4 NX EX 1000",
        "MSETEX 2 a hello e 5 KEEPTTL",
        "SET b 20 IFEQ 2 KEEPTTL",
        "SET a world IFDEQ 9555e8555c62dcfd",
        "DELEX c IFNE 0",
        "DELIFEQ d 4",
        "INCREX b BYINT 5 UBOUND 22 SATURATE PERSIST",
        "INCREX f BYFLOAT 0.1 EX 1000",
        "BITOP ONE bits a b",
        "BITOP DIFF e none none",
        "GEOADD places 13.4 38.1 west 15.1 37.5 east",
        "GEOSEARCHSTORE inside places BYPOLYGON 3 12 37 14 37 13.5 40 STOREDIST",
        "ZUNIONSTORE counts 2 places inside AGGREGATE COUNT",
        "GEOSEARCHSTORE inside places BYPOLYGON 3 0 0 1 0 0 1",
        "SET done 1",
    ] {
        let reply = writer.line(line);
        assert!(reply.error().is_none() && reply != Reply::Null, "{line}: {reply:?}");
    }
    eventually("the replica has the last write", || reader.line("EXISTS done") == Reply::Integer(1));
    assert_eq!(writer.line("DEBUG DIGEST"), reader.line("DEBUG DIGEST"));
    assert_eq!(writer.line("PEXPIRETIME f"), reader.line("PEXPIRETIME f"));
}

#[test]
fn msetex_checks_the_permissions_of_keys_only() {
    let server = Process::vedette(&[]);
    let mut client = server.connect();
    assert!(client.line("ACL SETUSER app on nopass ~app:* +@all").is_ok());
    assert!(client.line("AUTH app any").is_ok());
    assert_eq!(client.line("MSETEX 2 app:a other app:b other EX 100"), Reply::Integer(1));
    let refused = client.line("MSETEX 2 app:a app:a other app:b");
    assert!(refused.error().is_some_and(|error| error.starts_with("NOPERM")), "{refused:?}");
}

#[test]
fn blocked_clients_and_scripts_get_the_configured_form_of_scores() {
    for (compatibility, score) in [("default", "0.10000000000000001"), ("latest", "0.1")] {
        let server = Process::vedette(&["--redis-compatibility", compatibility]);
        let (mut blocked, mut other) = (server.connect(), server.connect());
        let waiter = std::thread::spawn(move || blocked.line("BZPOPMIN z 0"));
        eventually("the client blocks", || {
            other.line("INFO clients").as_str().is_some_and(|info| info.contains("\nblocked_clients:1"))
        });
        other.line("ZADD z 0.1 a 0.1 b");
        assert_eq!(waiter.join().unwrap().as_array().unwrap()[2].as_str(), Some(score));
        assert_eq!(other.ask(&["EVAL", "return redis.call('ZSCORE', 'z', 'b')", "0"]).as_str(), Some(score));
    }
}

#[test]
fn a_large_union_keeps_the_sign_of_every_zero() {
    for server in [Process::vedette(&[]), Process::redis(&[])] {
        let mut wire = server.connect();
        let members: Vec<String> = (0..300).map(|n| format!("m{n}")).collect();
        wire.line(&format!("SADD set {}", members.join(" ")));
        let reply = wire.line("ZUNION 1 set WEIGHTS -0 WITHSCORES");
        let words = reply.as_array().unwrap().iter();
        assert_eq!(words.filter(|word| word.as_str() == Some("-0")).count(), members.len());
    }
}
