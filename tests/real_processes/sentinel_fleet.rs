//! Three real sentinels over stock Redis: they bootstrap within seconds, announce the new master to every
//! client after a crash, and handle a sentinel that lost its log.
//!
//! Requires `redis-server` on the PATH.

use crate::support::DEADLINE;
use crate::support::fleet::{Daemon, Data, Fleet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

fn launch(nodes: usize, down_after_ms: u64) -> Fleet {
    let builder =
        Fleet::builder().data(Data::Stock).nodes(nodes).down_after_ms(down_after_ms).minimal_config();
    // By default, Redis waits for more replicas before a diskless sync.
    builder.directive("repl-diskless-sync-delay", "0").directive("repl-ping-replica-period", "1").launch()
}

/// The raw reply to one inline command, or empty if the port is closed.
fn ask(port: u16, line: &str) -> String {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else { return String::new() };
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let mut reply = String::new();
    // QUIT closes the connection, so the reply is complete at EOF.
    let asked = stream.write_all(format!("{line}\r\nQUIT\r\n").as_bytes());
    if asked.and_then(|()| stream.read_to_string(&mut reply)).is_err() {
        return String::new();
    }
    reply
}

fn master_is(sentinel: u16, port: u16) -> bool {
    let reply = ask(sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    reply.contains(&format!("\r\n{port}\r\n"))
}

#[test]
fn three_sentinels_announce_new_master() {
    // The only replica must stay in the sync set during a stall. A crash is detected before down-after.
    let mut fleet = launch(2, 5000);
    let (master, replica) = (fleet.data[0].port, fleet.data[1].port);

    fleet.await_sentinels("an answer", |port| ask(port, "PING").starts_with("+PONG"));
    fleet.await_sentinels("the master's address", |port| master_is(port, master));
    fleet.await_sentinels("a replica in sync", |port| {
        let text = ask(port, "SENTINEL MASTER mymaster");
        text.contains("flags\r\n$6\r\nmaster\r\n") && text.contains(&format!("\r\n127.0.0.1:{replica}\r\n"))
    });
    fleet.await_sentinels("three usable sentinels", |port| {
        ask(port, "SENTINEL CKQUORUM mymaster").starts_with("+OK 3 usable Sentinels")
    });
    assert!(ask(fleet.sentinels[1].port, "ROLE").starts_with("*2\r\n$8\r\nsentinel\r\n*1\r\n$8\r\nmymaster"));

    let listeners: Vec<BufReader<TcpStream>> = fleet
        .sentinels
        .iter()
        .map(|sentinel| {
            let mut stream = TcpStream::connect(("127.0.0.1", sentinel.port)).unwrap();
            stream.set_read_timeout(Some(DEADLINE)).unwrap();
            stream.write_all(b"SUBSCRIBE +switch-master\r\n").unwrap();
            let mut lines = BufReader::new(stream);
            // *3 $9 subscribe $14 +switch-master :1
            (0..6).for_each(|_| assert!(lines.read_line(&mut String::new()).unwrap() > 0));
            lines
        })
        .collect();

    fleet.data[0].kill();
    let expected = format!("mymaster 127.0.0.1 {master} 127.0.0.1 {replica}");
    for mut lines in listeners {
        let mut message = String::new();
        // *3 $7 message $14 +switch-master $n payload
        (0..7).for_each(|_| {
            message.clear();
            lines.read_line(&mut message).unwrap();
        });
        assert_eq!(message.trim_end(), expected);
    }
    // After the switch event, clients get the new master, or none during a leader election.
    fleet.await_sentinels("the new master's address", |port| {
        assert!(!master_is(port, master), "the old master is named after the switch");
        master_is(port, replica)
    });
    assert!(ask(replica, "ROLE").contains("master"));

    // The old master comes back and is made a replica.
    fleet.data[0].start();
    fleet.wait("the old master is demoted", DEADLINE, || {
        ask(master, "ROLE").contains(&format!("slave\r\n$9\r\n127.0.0.1\r\n:{replica}"))
    });
}

#[test]
fn a_sentinel_that_lost_its_log_gets_its_vote_back() {
    let mut fleet = launch(0, 1000);
    fleet.await_sentinels("a leader", |port| {
        let raft = ask(port, "INFO raft");
        raft.contains("vedette_fresh:yes") && ask(port, "INFO sentinel").contains("sentinel_masters:1")
    });
    // Each voter is bound to its data directory once its `+sentinel` event is committed.
    fleet.await_sentinels("three bound voters", |port| {
        ask(port, "SENTINEL SENTINELS mymaster").matches("runid").count() == 2
    });

    fleet.sentinels[2].kill();
    std::fs::remove_dir_all(fleet.dir.path().join("sentinel-3")).unwrap();
    fleet.sentinels[2].start();
    fleet.wait("the sentinel with a new directory becomes a voter", DEADLINE, || {
        fleet.sentinels[0].log().contains("+sentinel-voter 3")
    });

    // A second process reports that the port is in use.
    let config = fleet.dir.path().join("sentinel-1.yaml");
    let mut second = Daemon::with_config("sentinel", "second", fleet.sentinels[0].port, &config);
    assert_eq!(second.wait().code(), Some(1));
    assert!(second.log().contains("in use by another process"));
}
