//! Ways in which stale or uncommitted data could leave a server, other than a plain read on a synchronous master.

use super::server_support::{Master, assert_error, assert_silent, grant};
use crate::support::{Process, eventually};
use std::time::Duration;
use vedette::base::resp::Reply;

#[test]
fn leased_reads_of_an_async_group_need_the_role_and_the_lease() {
    let server = Process::vedette(&["--read-consistency", "lease"]);
    let mut sentinel = server.connect();
    assert_error(&sentinel.line("CONFIG SET read-consistency strong"), "ERR");
    grant(&mut sentinel, "g", 1, "1 1 127.0.0.1:1");
    assert!(sentinel.line("SET k 1").is_ok());
    assert_eq!(sentinel.line("VEDETTE FENCE g 2").error(), None);
    server.connect().assert_closed_by("GET k");
    assert!(sentinel.line("VEDETTE PROMOTE g 3").is_ok());
    let mut reader = server.connect();
    assert_eq!(reader.line("PING").as_str(), Some("PONG"));
    reader.send(&["GET", "k"]);
    assert_silent([&mut reader]);
    grant(&mut sentinel, "g", 3, "1 2 127.0.0.1:1");
    assert_eq!(reader.next().unwrap().as_str(), Some("1"));
}

#[test]
fn a_server_without_a_role_obeys_replica_serve_stale_data() {
    let server = Process::vedette(&[]);
    let mut sentinel = server.connect();
    assert!(sentinel.line("SET k 1").is_ok());
    assert_eq!(sentinel.line("VEDETTE FENCE g 1").error(), None);
    let mut operator = server.connect();
    assert_eq!(operator.line("GET k").as_str(), Some("1"));
    assert!(operator.line("CONFIG SET replica-serve-stale-data no").is_ok());
    server.connect().assert_closed_by("GET k");
    for line in ["PING", "SAVE", "DURABILITY ASYNC", "GET k"] {
        assert_eq!(operator.line(line).error(), None, "{line}");
    }
}

#[test]
fn a_supervised_replica_without_data_refuses_reads_until_its_first_sync() {
    let unreachable = crate::support::free_port().to_string();
    let [master, replica] = [&[][..], &["--replicaof", "127.0.0.1", &unreachable]].map(Process::vedette);
    assert!(master.connect().line("SET k 1").is_ok());
    let (mut sentinel, mut reader) = (replica.connect(), replica.connect());
    // As on Redis, while no sentinel supervises it.
    assert_eq!(reader.line("EXISTS k").as_integer(), Some(0));
    assert!(sentinel.line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {unreachable} STOCK")).is_ok());
    let mut reader = replica.connect();
    for line in ["GET k", "SCAN 0", "OBJECT ENCODING k", "EVAL_RO return 0"] {
        assert_error(&reader.line(line), "LOADING");
    }
    for line in ["PING", "DBSIZE", "ROLE", "CONFIG SET replica-serve-stale-data no"] {
        assert_eq!(reader.line(line).error(), None, "{line}");
    }
    assert_error(&reader.line("GET k"), "MASTERDOWN");
    assert!(sentinel.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {} STOCK", master.port)).is_ok());
    eventually("the replica has the key", || replica.connect().line("GET k").as_str() == Some("1"));
}

#[test]
fn a_quorum_read_needs_an_acknowledgement_from_after_the_read() {
    let mut master = Master::start("sync", &["--read-consistency", "quorum"]);
    master.write("SET k 1");
    let (mut reader, before) = (master.connect(), master.offset());
    reader.send(&["GET", "k"]);
    master.replicas[0].acknowledge(before);
    assert_silent([&mut reader]);
    eventually("the read is confirmed", || {
        master.commit();
        !reader.is_silent_for(Duration::from_millis(10))
    });
    assert_eq!(reader.next().unwrap().as_str(), Some("1"));
}

#[test]
fn a_switchover_pause_holds_the_read_of_an_expired_key() {
    let mut master = Master::start("sync", &[]);
    assert!(master.sentinel.line("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    master.write("SET lock owner PX 1");
    std::thread::sleep(Duration::from_millis(5));
    assert!(master.sentinel.line("CLIENT PAUSE 60000 WRITE").is_ok());
    let mut reader = master.connect();
    assert_eq!(reader.line("GET other"), Reply::Null);
    reader.send(&["GET", "lock"]);
    assert_silent([&mut reader]);
    master.execute(&mut master.connect(), &["CLIENT", "UNPAUSE"]);
    master.commit();
    assert_eq!(reader.next(), Some(Reply::Null));
}

#[test]
fn a_switchover_pause_holds_a_key_listing_only_if_a_key_has_expired() {
    let mut master = Master::start("sync", &[]);
    assert!(master.sentinel.line("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    for request in [&["KEYS", "*"][..], &["SCAN", "0"], &["RANDOMKEY"]] {
        let mut reader = master.connect();
        let empty = reader.ask(request);
        master.write("SET lock owner EX 3600");
        assert!(master.sentinel.line("CLIENT PAUSE 60000 WRITE").is_ok());
        assert_ne!(reader.ask(request), empty);
        assert!(master.sentinel.line("CLIENT UNPAUSE").is_ok());

        master.write("SET lock owner PX 1");
        std::thread::sleep(Duration::from_millis(5));
        assert!(master.sentinel.line("CLIENT PAUSE 60000 WRITE").is_ok());
        reader.send(request);
        assert_silent([&mut reader]);
        master.execute(&mut master.connect(), &["CLIENT", "UNPAUSE"]);
        master.commit();
        assert_eq!(reader.next(), Some(empty));
    }
}

#[test]
fn a_master_that_refuses_writes_starts_no_commit_in_a_script_or_transaction() {
    let mut master = Master::start("sync", &[]);
    assert!(master.sentinel.line("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    let (mut link, mut queued, mut client) = (master.connect(), master.connect(), master.connect());
    let id = "7".repeat(32);
    link.send_raw(format!("VPROXY ATTACH 1 127.0.0.1:7\r\nVPROXY ID {id}\r\nSUBSCRIBE news\r\n").as_bytes());
    eventually("the master keeps messages", || {
        master.sentinel.line("PUBSUB CHANNELS").as_array().is_some_and(|channels| !channels.is_empty())
    });
    assert!(queued.line("MULTI").is_ok());
    assert_eq!(queued.line("GET lock").as_str(), Some("QUEUED"));
    let (publish, read) = ("return(redis.call('PUBLISH','news',1))", "return(redis.call('GET',ARGV[1]))");
    for script in [publish, read] {
        master.write(&format!("SCRIPT LOAD {script}"));
    }
    master.write("SET kept value");
    master.write("SET lock owner PX 1");
    grant(&mut master.sentinel, "g", 1, "1 9 127.0.0.1:9 DURABILITY sync ACKS 1 DOWNAFTER 100");
    master.await_state("refusing");

    assert_error(&client.ask(&["EVAL", publish, "0"]), "NOREPLICAS");
    assert_error(&client.ask(&["EVAL", read, "0", "lock"]), "NOREPLICAS");
    assert_error(&queued.line("EXEC"), "EXECABORT Transaction discarded because of: NOREPLICAS");
    assert!(queued.line("WATCH lock").is_ok());
    assert_eq!(client.ask(&["EVAL", read, "0", "kept"]).as_str(), Some("value"));
}

#[test]
fn a_script_cannot_keep_a_write_from_the_replicas() {
    let mut master = Master::start("sync", &[]);
    master.write("SET k 1");
    let mut client = master.connect();
    let script = "redis.set_repl(redis.REPL_NONE) return redis.call('INCR', 'k')";
    master.execute(&mut client, &["EVAL", script, "0"]);
    assert_silent([&mut client]);
    master.commit();
    assert_eq!(client.next(), Some(Reply::Integer(2)));
}

#[test]
fn migrate_and_save_wait_for_the_commit() {
    let (mut master, target) = (Master::start("sync", &[]), Process::vedette(&[]));
    let [mut writer, mut mover, mut saver] = [(); 3].map(|()| master.connect());
    master.execute(&mut writer, &["SET", "k", "1"]);
    mover.send(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "k", "0", "60000", "COPY"]);
    saver.send(&["SAVE"]);
    assert_silent([&mut mover, &mut saver]);
    assert_eq!(target.connect().line("GET k"), Reply::Null);
    master.commit();
    assert!(mover.next().unwrap().is_ok() && saver.next().unwrap().is_ok());
    assert_eq!(target.connect().line("GET k").as_str(), Some("1"));
}
