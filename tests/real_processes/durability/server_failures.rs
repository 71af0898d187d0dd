//! A synchronous master that cannot commit, loses its lease or loses its role.

use super::server_support::{Master, MockReplica, assert_error, assert_silent, grant, number};
use crate::support::{Process, WAIT_FOR_CLIENTS_SCRIPT, Wire, eventually};
use vedette::base::resp::Reply;

fn await_blocked(wire: &mut Wire, count: usize) {
    let line = format!("blocked_clients:{count}\r\n");
    eventually(&line, || wire.line("INFO clients").as_str().is_some_and(|text| text.contains(&line)));
}

#[test]
fn a_fence_closes_waiting_connections_and_a_second_promotion_still_waits_for_their_writes() {
    let mut master = Master::start("sync", &["--notify-keyspace-events", "KEA"]);
    let (mut writer, mut subscriber) = (master.connect(), master.connect());
    assert_eq!(subscriber.line("PSUBSCRIBE __key*").error(), None);
    master.execute(&mut writer, &["SET", "k", "1"]);
    assert_eq!(master.sentinel.line("VEDETTE FENCE g 2").error(), None);
    assert_eq!((writer.rest(), subscriber.rest()), (Vec::new(), Vec::new()));
    master.connect().assert_closed_by("GET k");

    assert!(master.sentinel.line("VEDETTE PROMOTE g 3 DURABILITY sync").is_ok());
    master.epoch = 3;
    master.set_terms("sync", 1);
    let mut reader = master.connect();
    reader.send(&["GET", "k"]);
    assert_silent([&mut reader]);
    master.replicas[0] = MockReplica::attach(&master.process, 1, 3);
    master.commit();
    assert_eq!(reader.next().unwrap().as_str(), Some("1"));
}

#[test]
fn a_restarted_master_serves_no_reads_until_it_has_a_role_a_lease_and_a_replica() {
    let mut master = Master::start("sync", &["--appendonly", "yes"]);
    master.write("SET k 1");
    let state = master.process.path(&format!("vedette-{}.state", master.process.port));
    eventually("the mode is stored", || {
        std::fs::read_to_string(&state).unwrap().contains("durability sync\n")
    });
    master.process.kill();
    master.process.restart();
    let mut sentinel = master.connect();
    master.connect().assert_closed_by("GET k");
    let mut operator = master.connect();
    assert!(operator.line("DURABILITY ASYNC").is_ok());
    assert_eq!(operator.line("GET k").as_str(), Some("1"));

    assert!(sentinel.line("VEDETTE PROMOTE g 2 DURABILITY sync").is_ok());
    // A request for a timestamp names no mode, and must not change it.
    assert_eq!(sentinel.ask(&["VEDETTE", "LEASE", "g", "2", "0", "0", "0", "0", ""]).error(), None);
    let mut reader = master.connect();
    reader.send(&["GET", "k"]);
    await_blocked(&mut sentinel, 1);
    grant(&mut sentinel, "g", 2, "1 9 127.0.0.1:1 DURABILITY sync ACKS 1");
    // It cannot tell which of the loaded writes were committed.
    assert_silent([&mut reader]);
    (master.epoch, master.sentinel) = (2, sentinel);
    master.replicas[0] = MockReplica::attach(&master.process, 1, 2);
    master.commit();
    assert_eq!(reader.next().unwrap().as_str(), Some("1"));
}

#[test]
fn a_server_that_requires_supervision_serves_no_data_before_its_first_order() {
    let server = Process::vedette(&["--require-supervision", "yes"]);
    let mut client = server.connect();
    for line in ["SET k 1", "GET k", "EVAL return(1) 0", "FUNCTION FLUSH"] {
        assert_error(&client.line(line), "READONLY This server serves no data until");
    }
    assert_eq!(client.line("PUBLISH __sentinel__:hello x"), Reply::Integer(0));
    grant(&mut client, "g", 1, "1 1 127.0.0.1:1");
    assert!(client.line("SET k 1").is_ok() && client.line("VEDETTE RELEASE g").is_ok());
    assert_error(&client.line("GET k"), "READONLY");
    assert!(client.line("CONFIG SET require-supervision no").is_ok());
    assert_eq!(client.line("GET k").as_str(), Some("1"));
}

#[test]
fn a_master_that_awaits_supervision_replaces_no_replicas_data() {
    let server = Process::vedette(&["--require-supervision", "yes"]);
    let with_data = format!("PSYNC {} 500", "a".repeat(40));
    let is_served = |request: &str| {
        server.connect().line(request).as_str().is_some_and(|text| text.starts_with("FULLRESYNC"))
    };
    assert_error(&server.connect().line(&with_data), "NOMASTERLINK");
    assert!(is_served("PSYNC ? -1"));
    grant(&mut server.connect(), "g", 1, "1 1 127.0.0.1:1");
    assert!(is_served(&with_data));
}

#[test]
fn an_unsupervised_replica_keeps_its_files_unless_a_user_chose_the_master() {
    let master = Process::vedette(&["--require-supervision", "yes", "--repl-diskless-sync-delay", "0"]);
    let port = master.port.to_string();
    for (appendonly, is_configured) in [("yes", true), ("no", true), ("yes", false)] {
        let mut original = Process::vedette(&["--appendonly", appendonly]);
        assert!(original.connect().line("SET k 1").is_ok() && original.connect().line("SAVE").is_ok());
        original.terminate();
        let dir = original.path("");
        let start = |more: &[&str]| {
            Process::vedette(&[&["--dir", dir.to_str().unwrap(), "--appendonly", appendonly], more].concat())
        };
        let directives = [
            "--require-supervision",
            "yes",
            "--replicaof",
            "127.0.0.1",
            if is_configured { &port } else { "0" },
        ];
        let mut replica = start(&directives);
        if !is_configured {
            eventually("REPLICAOF is accepted", || {
                replica.connect().ask(&["REPLICAOF", "127.0.0.1", &port]).is_ok()
            });
        }
        let field = |name| crate::replication::info(&mut replica.connect(), name);
        eventually("the replica has synced", || field("master_link_status").as_deref() == Some("up"));
        replica.terminate();
        let mut names =
            std::fs::read_dir(&dir).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let kept = names.find(|name| name.starts_with("divergent-"));
        assert_eq!(kept.is_some(), is_configured);
        if let Some(kept) = kept {
            let copy = start(&[if appendonly == "yes" { "--appenddirname" } else { "--dbfilename" }, &kept]);
            eventually("the copy has the key", || copy.connect().line("GET k").as_str() == Some("1"));
        }
    }
}

#[test]
fn reads_are_refused_after_down_after_without_a_lease() {
    let master = Process::vedette(&[]);
    let (mut sentinel, mut reader) = (master.connect(), master.connect());
    let reply = sentinel.line("VEDETTE LEASE g 1 0 0 1 1 127.0.0.1:1 DURABILITY sync ACKS 1 DOWNAFTER 100");
    assert_eq!(reply.error(), None);
    reader.assert_closed_by("GET k");
    assert_eq!(master.connect().line("PING").as_str(), Some("PONG"));
}

#[test]
fn a_blocked_client_is_disconnected_if_its_timeout_cannot_be_sent_without_a_lease() {
    let master = Process::vedette(&[]);
    let (mut sentinel, mut worker) = (master.connect(), master.connect());
    worker.send(&["BLPOP", "queue", "0"]);
    await_blocked(&mut sentinel, 1);
    // With a member in the sync set, the master would soon find itself isolated and close the worker for that reason.
    let lease = "VEDETTE LEASE g 1 0 0 1 1 , DURABILITY sync ACKS 1 DOWNAFTER 100";
    assert_eq!(sentinel.line(lease).error(), None);
    master.connect().assert_closed_by("GET k");
    let clients = sentinel.line("CLIENT LIST").as_str().unwrap().to_owned();
    let id =
        clients.lines().find(|line| line.contains("cmd=blpop")).unwrap().split([' ', '=']).nth(1).unwrap();
    assert_eq!(sentinel.line(&format!("CLIENT UNBLOCK {id} TIMEOUT")), Reply::Integer(1));
    assert_eq!(worker.rest(), b"");
}

#[test]
fn an_unconfirmed_write_closes_its_connection_and_later_writes_are_refused_unexecuted() {
    let mut master = Master::start("sync", &[]);
    master.write("SET other 1");
    let mut writer = master.connect();
    master.execute(&mut writer, &["INCR", "n"]);
    master.down_after_ms = 100;
    master.set_terms("sync", 1);
    assert_eq!(writer.rest(), b"");
    let mut client = master.connect();
    for line in ["INCR n", "EVAL return(redis.call('INCR','n')) 0", "GET n", "DBSIZE", "PUBLISH news x"] {
        assert_error(&client.line(line), "NOREPLICAS");
    }
    assert_error(&client.line("FUNCTION FLUSH"), "NOREPLICAS");
    assert_eq!(client.line("GET other").as_str(), Some("1"));
    eventually("the time is counted", || number(&mut client, "vedette_degraded_ms") > 0);
    master.down_after_ms = 600_000;
    master.commit();
    master.await_state("protected");
    master.set_terms("sync", 1);
    assert_eq!(master.write("INCR n"), Reply::Integer(2));
    assert_eq!(number(&mut client, "vedette_commit_timeouts"), 1);
}

#[test]
fn without_members_writes_wait_until_the_sentinels_degrade_the_group() {
    let mut master = Master::start("sync", &[]);
    assert_eq!(master.sentinel.line("CLIENT KILL TYPE replica"), Reply::Integer(2));
    master.await_state("waiting");
    let mut writer = master.connect();
    writer.send(&["SET", "k", "1"]);
    await_blocked(&mut master.sentinel, 1);
    assert_eq!(master.connect().line("DBSIZE"), Reply::Integer(0));
    master.set_terms("sync", 0);
    assert!(writer.next().unwrap().is_ok());
    master.await_state("degraded");
}

#[test]
fn held_replies_are_bounded_and_further_requests_wait() {
    const VALUE_BYTES: usize = 1 << 20;
    let mut master = Master::start("sync", &[]);
    master.write("SET other 1");
    let (mut writer, value) = (master.connect(), "v".repeat(VALUE_BYTES));
    master.execute(&mut writer, &["SET", "k", &value]);
    let mut readers: Vec<Wire> = (0..40).map(|_| master.connect()).collect();
    readers.iter_mut().for_each(|reader| reader.send(&["GET", "k"]).unwrap());
    await_blocked(&mut master.sentinel, 25);
    writer.send(&["SET", "later", "1"]);
    await_blocked(&mut master.sentinel, 26);
    assert!(number(&mut master.sentinel, "vedette_commit_pending_bytes") < 17 << 20);
    assert_eq!(master.connect().line("GET other").as_str(), Some("1"));
    let before = number(&mut master.sentinel, "vedette_wrote");
    master.commit();
    eventually("the write runs", || number(&mut master.sentinel, "vedette_wrote") > before);
    master.commit();
    assert!(writer.next().unwrap().is_ok() && writer.next().unwrap().is_ok());
    readers.iter_mut().for_each(|reader| assert_eq!(reader.next().unwrap().as_str(), Some(&*value)));
}

#[test]
fn a_suspended_script_shows_nothing_and_gets_no_reply_after_a_fence() {
    let mut master = Master::start("sync", &["--busy-reply-threshold", "1"]);
    let (mut caller, mut subscriber) = (master.connect(), master.connect());
    assert_eq!(subscriber.line("SUBSCRIBE news").error(), None);
    let script =
        format!("redis.call('SET', 'k', 1) redis.call('PUBLISH', 'news', 'x') {WAIT_FOR_CLIENTS_SCRIPT}");
    caller.send(&["EVAL", &script, "1", "k", "20"]);
    eventually("the script is busy", || master.sentinel.line("PING").error().is_some());
    master.commit();
    assert_silent([&mut caller, &mut subscriber]);
    assert_eq!(master.sentinel.line("VEDETTE FENCE g 2").error(), None);
    let _awaited = [(); 20].map(|()| master.connect());
    assert_eq!((caller.rest(), subscriber.rest()), (Vec::new(), Vec::new()));
}
