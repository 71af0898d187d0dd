//! Pub/sub between the servers of a cluster.

use super::mock_sentinel::{MockCluster, node};
use crate::replication::follow;
use crate::support::ReadSome;
use crate::support::{Authority, Process, Wire, eventually, free_port};
use std::io::Write;
use std::net::TcpListener;
use vedette::base::model::cluster::{Announcement, Node};
use vedette::base::model::{Address, GroupId};
use vedette::base::resp::Reply;

fn subscribe(server: &Process, command: &str, channel: &str) -> Wire {
    let mut wire = server.connect();
    let reply = wire.ask(&[command, channel]);
    assert_eq!(reply.error(), None);
    wire
}

fn next_message(subscriber: &mut Wire) -> String {
    let reply = subscriber.next().expect("the subscriber is connected");
    reply.as_array().and_then(<[Reply]>::last).and_then(Reply::as_str).expect("a message").to_owned()
}

#[track_caller]
fn assert_receives(subscribers: &mut [Wire], messages: &[&str]) {
    for (index, subscriber) in subscribers.iter_mut().enumerate() {
        let received: Vec<_> = messages.iter().map(|_| next_message(subscriber)).collect();
        assert_eq!(received, messages, "subscriber {index}");
    }
}

fn publish(server: &Process, channel: &str, message: &str) {
    assert_eq!(server.connect().ask(&["PUBLISH", channel, message]).error(), None);
}

/// A numeric field of `INFO` or `CLUSTER INFO`.
fn figure(server: &Process, name: &str) -> u64 {
    let mut wire = server.connect();
    let text =
        ["INFO", "CLUSTER INFO"].map(|command| wire.line(command).as_str().unwrap_or("").to_owned()).concat();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).expect(name)
}

/// Writes through the master's replication stream and waits for its replicas, so that every message that was
/// put into the stream has been delivered.
fn drain_stream(cluster: &MockCluster, shard: usize) {
    let mut wire = cluster.master(shard).connect();
    assert!(wire.ask(&["SET", &cluster.key(shard, 0), "1"]).is_ok());
    let replicas = cluster.map.shards[shard].replicas.len();
    assert_eq!(wire.line(&format!("WAIT {replicas} 0")).as_integer(), Some(replicas as i64));
}

fn placeholder(port: u16) -> Node {
    let address = Address::new("127.0.0.1", port);
    Node { announced: Announcement::assumed(&address), address, failed: false }
}

#[test]
fn publish_on_any_server_reaches_every_server_once() {
    let cluster = MockCluster::start(2, 1);
    let servers: Vec<_> = cluster.shards.iter().flatten().collect();
    assert_eq!(figure(servers[0], "cluster_connections"), 0, "links open on demand");
    let mut subscribers: Vec<_> =
        servers.iter().map(|server| subscribe(server, "SUBSCRIBE", "news")).collect();
    subscribers.push(subscribe(servers[3], "PSUBSCRIBE", "n*"));
    for server in &servers {
        let mut wire = server.connect();
        wire.line("PUBLISH news plain");
        wire.ask(&["EVAL", "redis.call('PUBLISH', 'news', 'script')", "0"]);
        for command in ["MULTI", "PUBLISH news transaction", "EXEC"] {
            assert_eq!(wire.line(command).error(), None);
        }
        assert_receives(&mut subscribers, &["plain", "script", "transaction"]);
    }
    (0..2).for_each(|shard| drain_stream(&cluster, shard));
    assert_eq!(servers[0].connect().line("PUBLISH news last"), Reply::Integer(1), "local receivers only");
    assert_receives(&mut subscribers, &["last"]);
    assert_eq!(figure(servers[1], "cluster_stats_messages_received"), 10);
    eventually("all messages count as sent", || figure(servers[0], "cluster_stats_messages_sent") == 12);
    assert_eq!(figure(servers[0], "cluster_connections"), 6);
}

#[test]
fn large_and_pipelined_messages_arrive_in_order() {
    let cluster = MockCluster::start(2, 0);
    let mut subscriber = subscribe(cluster.master(1), "SUBSCRIBE", "news");
    let size = |index: usize| if index == 1000 { 3_000_000 } else { index % 300 };
    let messages: Vec<_> = (0..2000).map(|index| format!("{index}\r\n{}", "x".repeat(size(index)))).collect();
    let mut publisher = cluster.master(0).connect();
    messages.iter().for_each(|message| publisher.send(&["PUBLISH", "news", message]).unwrap());
    assert!(messages.iter().all(|message| next_message(&mut subscriber) == *message));
}

#[test]
fn shard_messages_and_sentinel_hellos_stay_in_their_shard() {
    let cluster = MockCluster::start(2, 2);
    let (channel, shard) = (cluster.key(0, 0), &cluster.shards[0]);
    let mut subscribers: Vec<_> =
        shard.iter().map(|server| subscribe(server, "SSUBSCRIBE", &channel)).collect();
    for (index, server) in shard.iter().enumerate() {
        assert_eq!(server.connect().ask(&["SPUBLISH", &channel, &index.to_string()]), Reply::Integer(1));
        assert_receives(&mut subscribers, &[&index.to_string()]);
        drain_stream(&cluster, 0);
    }
    let mut own = [subscribe(&shard[1], "PSUBSCRIBE", "*")];
    let mut other = [subscribe(cluster.master(1), "PSUBSCRIBE", "*")];
    publish(&shard[0], "__sentinel__:hello", "hello");
    assert_receives(&mut own, &["hello"]);
    publish(&shard[0], "news", "last");
    assert_receives(&mut own, &["last"]);
    assert_receives(&mut other, &["last"]);
    assert_eq!(figure(cluster.master(1), "cluster_stats_messages_received"), 1);
}

#[test]
fn replica_outside_cluster_mode_gets_messages_by_replication() {
    let mut cluster = MockCluster::start(1, 1);
    let standalone = Process::vedette(&[]);
    cluster.map.shards[0].replicas.push(placeholder(standalone.port));
    cluster.shards[0].push(standalone);
    cluster.order(0, cluster.replica(0, 1), "FOLLOW", &format!("127.0.0.1 {}", cluster.master(0).port));
    cluster.await_replicas(0);
    cluster.map.version.revision += 1;
    assert!(cluster.shards[0][..2].iter().all(|server| cluster.send_map(0, server).is_ok()));
    for (listen, send) in [("SUBSCRIBE", "PUBLISH"), ("SSUBSCRIBE", "SPUBLISH")] {
        let mut subscribers: Vec<_> =
            cluster.shards[0].iter().map(|server| subscribe(server, listen, "news")).collect();
        for message in ["first", "second", "third"] {
            cluster.master(0).connect().ask(&[send, "news", message]);
            assert_receives(&mut subscribers, &[message]);
        }
    }
    assert_eq!(figure(cluster.replica(0, 0), "cluster_stats_messages_received"), 0);
}

#[test]
fn replicas_do_not_forward_the_messages_of_a_standalone_master() {
    let mut cluster = MockCluster::start(1, 2);
    cluster.shards[0][0] = Process::vedette(&[]);
    cluster.map.shards[0].master = placeholder(cluster.master(0).port);
    (cluster.map.shards[0].epoch, cluster.map.version.revision) = (2, 2);
    cluster.assign_roles(0);
    cluster.await_replicas(0);
    let replicas = &cluster.shards[0][1..];
    assert!(replicas.iter().all(|server| cluster.send_map(0, server).is_ok()));
    let mut subscribers: Vec<_> =
        replicas.iter().map(|server| subscribe(server, "SUBSCRIBE", "news")).collect();
    for server in &cluster.shards[0] {
        publish(server, "news", &server.address());
        assert_receives(&mut subscribers, &[&server.address()]);
    }
}

#[test]
fn servers_without_a_map_use_replication() {
    let start = || Process::vedette(&["--cluster-enabled", "yes"]);
    let (master, replica) = (start(), start());
    follow(&replica, &master);
    let mut subscribers = [subscribe(&replica, "SUBSCRIBE", "news")];
    publish(&master, "news", "replicated");
    assert_receives(&mut subscribers, &["replicated"]);
}

#[test]
fn paused_or_fenced_server_still_delivers() {
    let cluster = MockCluster::start(3, 0);
    let mut subscribers = [subscribe(cluster.master(1), "SUBSCRIBE", "news")];
    assert!(cluster.master(1).connect().line("CLIENT PAUSE 600000 ALL").is_ok());
    publish(cluster.master(0), "news", "paused");
    assert_receives(&mut subscribers, &["paused"]);

    eventually("the link is open", || figure(cluster.master(2), "cluster_stats_messages_received") == 1);
    let reply = cluster.master(2).connect().line("VEDETTE FENCE shard-2 2");
    assert_eq!(reply.error(), None);
    let mut subscribers = [subscribe(cluster.master(2), "SUBSCRIBE", "news")];
    publish(cluster.master(0), "news", "fenced");
    assert_receives(&mut subscribers, &["fenced"]);
    assert_eq!(figure(cluster.master(0), "cluster_stats_messages_dropped"), 0);
}

#[test]
fn link_reopens_after_a_restart_and_closes_when_the_server_leaves() {
    let mut cluster = MockCluster::start(2, 0);
    cluster.shards[1][0].kill();
    publish(cluster.master(0), "news", "lost");
    eventually("the loss is counted", || figure(cluster.master(0), "cluster_stats_messages_dropped") == 1);
    cluster.shards[1][0].restart();
    cluster.publish();
    let mut subscribers = [subscribe(cluster.master(1), "SUBSCRIBE", "news")];
    publish(cluster.master(0), "news", "back");
    assert_receives(&mut subscribers, &["back"]);

    let slots = cluster.map.shards[1].slots.clone();
    cluster.assign_slots(&slots, 0);
    cluster.map.shards.pop();
    cluster.publish();
    eventually("the link closes", || figure(cluster.master(1), "cluster_connections") == 0);
}

#[test]
fn stalled_server_uses_bounded_memory_and_does_not_delay_others() {
    let mut cluster = MockCluster::start_with(2, 0, &["--cluster-link-sendbuf-limit", "1mb"]);
    let stalled = TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.map.shards[1].replicas.push(placeholder(stalled.local_addr().unwrap().port()));
    cluster.publish();
    let sender = cluster.master(0);
    publish(sender, "other", "open the link");
    let (mut link, _) = stalled.accept().unwrap();
    assert!(link.read_some(&mut [0; 256]).unwrap() > 0);
    link.write_all(b"+OK\r\n").unwrap();

    let mut subscribers = [subscribe(cluster.master(1), "SUBSCRIBE", "news")];
    let message = "x".repeat(256 * 1024);
    eventually("the limit is reached", || {
        publish(sender, "news", &message);
        assert!(next_message(&mut subscribers[0]) == message);
        figure(sender, "cluster_stats_messages_dropped") > 2
    });
    assert!(figure(sender, "total_cluster_links_buffer_limit_exceeded") > 0);
    assert!(figure(sender, "mem_cluster_links") < 2 << 20);
    drop((link, stalled));
    eventually("the queue is freed", || figure(sender, "mem_cluster_links") == 0);
}

#[test]
fn other_clusters_and_malformed_requests_are_refused() {
    let cluster = MockCluster::start(1, 0);
    let (id, other_id) = (&cluster.map.id, GroupId::from_bytes([1; 16]));
    let mut wire = cluster.master(0).connect();
    let mut subscribers = [subscribe(cluster.master(0), "SUBSCRIBE", "news")];
    for (request, error) in [
        ("vedette-bus".to_owned(), "ERR syntax"),
        ("vedette-bus nonsense".to_owned(), "ERR REPLCONF vedette-bus takes"),
        (format!("vedette-bus {other_id}"), "WRONGCLUSTER"),
        ("vedette-publish news refused".to_owned(), "ERR send REPLCONF vedette-bus first"),
        ("vedette-spublish news".to_owned(), "ERR syntax"),
    ] {
        let reply = wire.line(&format!("REPLCONF {request}"));
        assert!(reply.error().is_some_and(|text| text.starts_with(error)), "{request}: {reply:?}");
    }
    assert!(wire.line(&format!("REPLCONF vedette-bus {id}")).is_ok());
    wire.send(&["REPLCONF", "vedette-publish", "news", "accepted"]).unwrap();
    assert_receives(&mut subscribers, &["accepted"]);
}

#[test]
fn server_listed_under_a_placeholder_id_does_not_send_to_itself() {
    let mut cluster = MockCluster::start(1, 0);
    cluster.map.shards[0].master = placeholder(cluster.master(0).port);
    cluster.publish();
    publish(cluster.master(0), "news", "once");
    eventually("the link is refused", || figure(cluster.master(0), "cluster_stats_messages_dropped") == 1);
    assert_eq!(figure(cluster.master(0), "cluster_stats_messages_received"), 0);
}

#[test]
fn links_log_in_with_the_replication_credentials() {
    let cluster = MockCluster::start_with(2, 0, &["--masteruser", "replication", "--masterauth", "wrong"]);
    let (sender, receiver) = (cluster.master(0), cluster.master(1));
    let mut subscribers = [subscribe(receiver, "SUBSCRIBE", "news")];
    let mut admin = receiver.connect();
    assert!(admin.line("ACL SETUSER replication on >secret resetchannels +psync +replconf +ping").is_ok());
    assert!(admin.line("CONFIG SET requirepass other").is_ok());
    publish(sender, "news", "refused");
    eventually("the login fails", || figure(sender, "cluster_stats_messages_dropped") == 1);
    assert!(sender.connect().line("CONFIG SET masterauth secret").is_ok());
    publish(sender, "news", "accepted");
    assert_receives(&mut subscribers, &["accepted"]);
}

#[test]
fn links_use_tls_and_a_password() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "cluster");
    let mut cluster = MockCluster::start(2, 0);
    for shard in 0..2 {
        let tls_port = free_port();
        let tls = authority.directives(&authority.issue(&format!("server-{shard}")), tls_port);
        let mut directives = vec!["--cluster-enabled", "yes", "--masterauth", "secret"];
        directives.extend(tls.iter().map(String::as_str));
        cluster.shards[shard][0] = Process::vedette(&directives);
        let address = Address::new("localhost", tls_port);
        cluster.map.shards[shard].master = Node { address, ..node(cluster.master(shard)) };
        cluster.assign_roles(shard);
    }
    cluster.publish();
    let mut subscribers = [subscribe(cluster.master(1), "SUBSCRIBE", "news")];
    assert!(cluster.master(1).connect().line("CONFIG SET requirepass secret").is_ok());
    let large = "x".repeat(1 << 20);
    for message in ["small", &large] {
        publish(cluster.master(0), "news", message);
        assert!(next_message(&mut subscribers[0]) == message);
    }
}
