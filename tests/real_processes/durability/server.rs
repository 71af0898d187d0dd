//! What waits for a commit on a synchronous master, and what does not.

use super::server_support::{Master, MockReplica, assert_error, assert_silent, grant, number};
use crate::replication::{follows, info};
use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

fn sending(master: &Master, lines: &[&str]) -> Wire {
    let mut client = master.connect();
    let (last, setup) = lines.split_last().unwrap();
    setup.iter().for_each(|line| assert_eq!(client.line(line).error(), None, "{line}"));
    client.send(&last.split(' ').collect::<Vec<_>>());
    client
}

#[test]
fn a_write_waits_for_the_required_members_of_this_epoch() {
    let mut master = Master::start("sync", &[]);
    master.set_terms("sync", 2);
    let mut others = [MockReplica::attach(&master.process, 3, 1), MockReplica::attach(&master.process, 2, 0)];
    let mut client = master.connect();
    master.execute(&mut client, &["SET", "k", "1"]);
    let wrote = number(&mut master.sentinel, "vedette_wrote");
    others.iter_mut().for_each(|other| other.acknowledge(wrote));
    master.replicas[0].acknowledge(wrote);
    master.replicas[1].acknowledge(wrote - 1);
    assert_silent([&mut client]);
    master.replicas[1].acknowledge(wrote);
    assert!(client.next().unwrap().is_ok());
    assert_eq!(number(&mut master.sentinel, "vedette_commit_offset"), wrote);
    assert!(info(&mut master.sentinel, "vedette_commit_latency_usec").unwrap().starts_with("p50="));
}

#[test]
fn changes_of_the_script_cache_wait_for_their_commit() {
    let mut master = Master::start("sync", &[]);
    let mut clients = [master.connect(), master.connect(), master.connect()];
    master.execute(&mut clients[0], &["SCRIPT", "LOAD", "return 1"]);
    master.execute(&mut clients[1], &["SCRIPT", "LOAD", "return 1"]);
    master.execute(&mut clients[2], &["SCRIPT", "FLUSH"]);
    assert_silent(&mut clients);
    master.commit();
    clients.iter_mut().for_each(|client| assert_eq!(client.next().unwrap().error(), None));
}

#[test]
fn nothing_shows_a_write_before_its_commit() {
    let mut master = Master::start("sync", &["--notify-keyspace-events", "KEA"]);
    master.write("MSET other 1 k 0");
    master.write("RPUSH order x");
    let mut tracking = master.connect();
    for line in ["HELLO 3", "CLIENT TRACKING on", "GET k"] {
        assert_eq!(tracking.line(line).error(), None);
    }
    let mut watching = master.connect();
    for line in ["WATCH k", "MULTI", "GET other"] {
        assert_eq!(watching.line(line).error(), None);
    }
    let mut waiting = vec![tracking, sending(&master, &["BLPOP queue 0"])];
    for line in ["SUBSCRIBE news", "SUBSCRIBE __keyspace@0__:k"] {
        let mut subscriber = master.connect();
        assert_eq!(subscriber.line(line).error(), None);
        waiting.push(subscriber);
    }
    let blocked = |wire: &mut Wire| wire.line("INFO clients").as_str().unwrap().contains("blocked_clients:1");
    eventually("BLPOP blocks", || blocked(&mut master.sentinel));
    let mut writer = master.connect();
    // The message is published before the script's writes are in the replication stream.
    let script =
        "redis.call('PUBLISH', 'news', 'x') redis.call('SET', 'k', 1) redis.call('RPUSH', 'queue', 'job')";
    master.execute(&mut writer, &["EVAL", script, "0"]);
    watching.send(&["EXEC"]);
    waiting.extend([writer, watching]);
    let requests: [&[&str]; 11] = [
        &["GET k"],
        &["MGET other k"],
        &["MEMORY USAGE k"],
        &["LLEN k"],
        &["SETNX k 2"],
        &["DBSIZE"],
        &["SCAN 0"],
        &["SORT_RO order BY nosort GET k*"],
        &["BLPOP queue 0.01"],
        &["EVAL_RO return(redis.call('GET','k')) 0"],
        &["MULTI", "GET k", "EXEC"],
    ];
    waiting.extend(requests.map(|lines| sending(&master, lines)));
    assert_silent(&mut waiting);

    let mut reader = master.connect();
    let unaffected =
        ["GET other", "EVAL_RO return(redis.call('GET','other')) 0", "MULTI", "GET other", "EXEC"];
    for line in unaffected.into_iter().chain(["PING", "ROLE", "PUBLISH __sentinel__:hello x"]) {
        assert_eq!(reader.line(line).error(), None, "{line}");
    }
    master.commit();
    let replies: Vec<Reply> = waiting.iter_mut().map(|client| client.next().expect("a reply")).collect();
    assert_eq!(replies[1].as_array().unwrap()[1].as_str(), Some("job"));
    assert_eq!(replies[6].as_str(), Some("1"));
}

#[test]
fn a_read_of_an_expired_key_waits_for_its_deletion() {
    let mut master = Master::start("sync", &[]);
    assert!(master.sentinel.line("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    master.write("SET lock owner PX 1");
    std::thread::sleep(std::time::Duration::from_millis(5));
    let mut reader = master.connect();
    master.execute(&mut reader, &["GET", "lock"]);
    assert_silent([&mut reader]);
    master.commit();
    assert_eq!(reader.next(), Some(Reply::Null));
}

#[test]
fn a_connection_keeps_executing_and_gets_each_reply_at_its_own_commit() {
    let mut master = Master::start("sync", &[]);
    let mut client = master.connect();
    let offsets = [(); 3].map(|()| {
        master.execute(&mut client, &["INCR", "n"]);
        number(&mut master.sentinel, "vedette_wrote")
    });
    for (count, offset) in (1..).zip(offsets) {
        assert_silent([&mut client]);
        master.replicas[1].acknowledge(offset);
        assert_eq!(client.next(), Some(Reply::Integer(count)));
    }
}

#[test]
fn a_connection_can_opt_out_without_exposing_its_writes() {
    let mut master = Master::start("sync", &[]);
    let mut cache = master.connect();
    assert_eq!(cache.line("DURABILITY").as_str(), Some("sync"));
    assert_error(&cache.line("DURABILITY sync-disk"), "ERR DURABILITY takes ASYNC or DEFAULT");
    assert!(cache.line("DURABILITY ASYNC").is_ok() && cache.line("SET k 1").is_ok());
    assert_eq!((cache.line("GET k").as_str(), cache.line("DURABILITY").as_str()), (Some("1"), Some("async")));
    assert_eq!(cache.line("RESET").as_str(), Some("RESET"));
    cache.send(&["GET", "k"]);
    assert_silent([&mut cache]);
    master.commit();
    assert_eq!(cache.next().unwrap().as_str(), Some("1"));
}

#[test]
fn changing_the_mode_covers_earlier_writes_and_releases_waiting_replies() {
    let mut master = Master::start("async", &[]);
    let mut client = master.connect();
    assert!(client.line("SET k 1").is_ok());
    master.set_terms("sync", 1);
    client.send(&["GET", "k"]);
    // A delayed lease with an older sync set does not bring the old mode back.
    grant(&mut master.sentinel, "g", 1, "1 1 127.0.0.1:1,127.0.0.1:2");
    assert_silent([&mut client]);
    master.set_terms("async", 1);
    assert_eq!(client.next().unwrap().as_str(), Some("1"));
    assert!(client.line("SET k 2").is_ok());
    assert_eq!(info(&mut client, "vedette_commit_state"), None);
    for (option, error) in
        [("DURABILITY fast ACKS 1", "ERR DURABILITY must be"), ("DURABILITY sync", "ERR DURABILITY")]
    {
        assert_error(&client.line(&format!("VEDETTE LEASE g 1 500 0 1 9 127.0.0.1:1 {option}")), error);
    }
}

#[test]
fn sync_disk_waits_for_the_fsync_of_a_replica() {
    let mut master = Master::start("sync-disk", &["--appendonly", "yes", "--appendfsync", "no"]);
    master.await_state("waiting");
    master.commit();
    master.await_state("protected");
    let (mut client, before) = (master.connect(), master.offset());
    master.execute(&mut client, &["SET", "k", "1"]);
    let offset = master.offset();
    master.replicas[0].acknowledge_fsync(offset, before);
    master.replicas[1].acknowledge(offset);
    assert_silent([&mut client]);
    master.commit();
    assert!(client.next().unwrap().is_ok());
    // Inside MULTI, WAITAOF reports what is fsynced without waiting.
    for line in ["MULTI", "WAITAOF 1 0 0"] {
        assert_eq!(client.line(line).error(), None);
    }
    let counts = client.line("EXEC").as_array().unwrap()[0].clone();
    assert_eq!(
        counts.as_array().unwrap()[0],
        Reply::Integer(1),
        "the master has fsynced despite appendfsync no"
    );
    assert_error(&client.line("CONFIG SET appendonly no"), "ERR CONFIG SET failed");
}

#[test]
fn real_replicas_learn_the_mode_from_the_stream() {
    for mode in ["sync", "sync-disk"] {
        let directives = ["--appendonly", "yes", "--appendfsync", "no"];
        let [master, mut dead, replica] = [(); 3].map(|()| Process::vedette(&directives));
        let (mut client, members) = (master.connect(), format!("{},{}", dead.address(), replica.address()));
        grant(&mut client, "g", 1, &format!("1 1 {members} DURABILITY {mode} ACKS 1"));
        for server in [&dead, &replica] {
            assert!(server.connect().line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {}", master.port)).is_ok());
            eventually("the replica follows", || follows(server));
        }
        dead.kill();
        let mut reader = replica.connect();
        for count in 1..=50 {
            assert_eq!(client.line("INCR n"), Reply::Integer(count));
            assert_eq!(reader.line("GET n").as_str(), Some(&*count.to_string()));
        }
        assert_eq!(info(&mut reader, "vedette_durability").as_deref(), Some(mode));
        assert_eq!(reader.line("CONFIG SET appendonly no").is_ok(), mode == "sync");
    }
}
