//! A master that has lost its lease, with and without a replica that could have replaced it.

use super::server_support::{MockReplica, assert_error, grant};
use crate::cluster::mock_sentinel::{MockCluster, await_blocked};
use crate::support::{Process, Wire, eventually};
use std::time::Duration;

/// A new epoch ends the earlier lease, and a LEASE without a stamp grants none.
fn end_lease(sentinel: &mut Wire, group: &str, members: &str) {
    let reply =
        sentinel.ask(&["VEDETTE", "LEASE", group, "2", "500", "0", "1", "1", members, "DOWNAFTER", "200"]);
    assert_eq!(reply.error(), None);
}

#[track_caller]
fn assert_closed(client: &mut Wire) {
    eventually("the connection is closed", || client.drain(Duration::from_millis(50)).1);
}

/// Only a cluster client gets an `error` before it is disconnected.
fn isolate(server: &Process, group: &str, error: Option<&str>) -> Wire {
    let [mut sentinel, mut reader, mut blocked, mut subscriber, mut caching] =
        [(); 5].map(|()| server.connect());
    assert!(reader.line("SET k old").is_ok());
    assert_eq!(subscriber.line("SUBSCRIBE news").error(), None);
    assert!(caching.line("CLIENT TRACKING ON").is_ok());
    blocked.send(&["BLPOP", "queue", "0"]);
    await_blocked(server, 1);
    end_lease(&mut sentinel, group, "127.0.0.1:1");
    [&mut blocked, &mut subscriber, &mut caching].into_iter().for_each(assert_closed);
    assert_eq!(reader.line("PING").as_str(), Some("PONG"));
    for (mut client, line) in
        [(reader, "DBSIZE"), (server.connect(), "SUBSCRIBE news"), (server.connect(), "PUBLISH news 1")]
    {
        match error {
            Some(error) => {
                assert_error(&client.line(line), error);
                assert_closed(&mut client);
            }
            None => client.assert_closed_by(line),
        }
    }
    sentinel
}

#[test]
fn an_isolated_master_sends_its_clients_away_until_it_has_a_lease() {
    let server = Process::vedette(&[]);
    grant(&mut server.connect(), "g", 1, "1 1 127.0.0.1:1");
    let mut sentinel = isolate(&server, "g", None);
    server.connect().assert_closed_by("GET k");
    assert!(sentinel.line("CONFIG SET cluster-allow-reads-when-down yes").is_ok());
    assert_eq!(server.connect().line("GET k").as_str(), Some("old"));
    assert!(sentinel.line("CONFIG SET cluster-allow-reads-when-down no").is_ok());
    grant(&mut sentinel, "g", 2, "1 1 127.0.0.1:1");
    assert_eq!(server.connect().line("GET k").as_str(), Some("old"));
}

#[test]
fn an_isolated_master_reports_the_cluster_as_down() {
    let cluster = MockCluster::start(1, 0);
    let mut sentinel = isolate(cluster.master(0), "shard-0", Some("CLUSTERDOWN"));
    assert!(sentinel.line("CLUSTER INFO").as_str().unwrap().contains("cluster_state:fail"));
    assert_error(&cluster.master(0).connect().line("GET k"), "CLUSTERDOWN");
    assert!(sentinel.line("CONFIG SET cluster-allow-reads-when-down yes").is_ok());
    assert_eq!(cluster.master(0).connect().line("GET k").as_str(), Some("old"));
}

#[test]
fn a_master_that_cannot_have_been_replaced_keeps_its_reads() {
    let [alone, followed, isolated] = [(); 3].map(|()| Process::vedette(&[]));
    grant(&mut followed.connect(), "g", 1, "1 1 127.0.0.1:1");
    // Its acknowledgements are of the earlier epoch, so they renew no lease.
    let mut replica = MockReplica::attach(&followed, 1, 1);
    for (server, members) in [(&alone, ""), (&followed, "127.0.0.1:1"), (&isolated, "127.0.0.1:1")] {
        end_lease(&mut server.connect(), "g", members);
        eventually("writes are refused", || {
            replica.acknowledge(0);
            server.connect().try_ask(&["SET", "k", "1"]).is_none_or(|reply| reply.error().is_some())
        });
    }
    eventually("the last server to lose its lease refuses reads", || {
        replica.acknowledge(0);
        isolated.connect().try_ask(&["GET", "k"]).is_none_or(|reply| reply.error().is_some())
    });
    assert_eq!(alone.connect().line("GET k").error(), None);
    eventually("the master whose replica is current serves reads", || {
        let offset = crate::support::fleet::info_field(followed.port, "master_repl_offset");
        replica.acknowledge(offset.unwrap().parse().unwrap());
        followed.connect().try_ask(&["GET", "k"]).is_some_and(|reply| reply.error().is_none())
    });
}
