//! Client session edge cases that must match redis-server.

use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

fn both(directives: &[&str]) -> [Process; 2] {
    [Process::vedette(directives), Process::redis(directives)]
}

/// Sends each line to both servers and asserts that the replies are equal.
fn assert_same_replies(wires: &mut [Wire; 2], lines: &[&str]) {
    let [ours, theirs] = wires;
    for line in lines {
        assert_eq!(ours.line(line), theirs.line(line), "{line}");
    }
}

#[test]
fn sort_reads_other_keys_only_with_full_read_access() {
    let servers = both(&[]);
    let mut wires = servers.each_ref().map(Process::connect);
    assert_same_replies(&mut wires, &["RPUSH mylist 2 1", "MSET v1 b v2 a"]);
    for rules in ["(+sort ~mylist)", "(+sort ~mylist ~v*)", "(+sort ~mylist %W~*)", "(+sort ~mylist %R~*)"] {
        let words = ["ACL", "SETUSER", "t", "reset", "on", "nopass", rules];
        wires.iter_mut().for_each(|wire| assert!(wire.ask(&words).is_ok(), "{rules}"));
        let mut limited = servers.each_ref().map(Process::connect);
        assert_same_replies(
            &mut limited,
            &["AUTH t x", "SORT mylist", "SORT mylist BY v* ALPHA", "SORT mylist GET v*"],
        );
    }
    let rules = "ACL SETUSER u on nopass +sort +multi +exec +eval ~mylist";
    assert_same_replies(&mut wires, &[rules, "AUTH u x", "MULTI", "SORT mylist BY v*", "EXEC"]);
    let script = ["EVAL", "return redis.pcall('sort', 'mylist', 'get', 'v*')", "0"];
    let replies = wires.each_mut().map(|wire| wire.ask(&script));
    assert_eq!(replies[0], replies[1]);
}

#[test]
fn client_with_replies_off_gets_subscribe_confirmation() {
    for server in both(&[]) {
        let mut wire = server.connect();
        wire.send(&["CLIENT", "REPLY", "OFF"]);
        wire.send(&["PING"]);
        let confirmed = wire.line("SUBSCRIBE k");
        let words = confirmed.as_array().expect("a confirmation");
        assert_eq!(words[0].as_str(), Some("subscribe"));
        assert_eq!(wire.line("UNSUBSCRIBE k").as_array().map(<[Reply]>::len), Some(3));
    }
}

#[test]
fn monitor_client_is_not_idle() {
    let server = Process::vedette(&["--timeout", "1"]);
    let mut monitor = server.connect();
    assert!(monitor.line("MONITOR").is_ok());
    let mut idle = server.connect();
    assert!(idle.line("ECHO one").as_str().is_some());
    assert!(monitor.next().is_some());
    assert_eq!(idle.next(), None, "the idle client is disconnected after 1 s");
    server.connect().line("ECHO two");
    let shown = monitor.next().expect("the monitor stays connected");
    assert!(shown.as_str().is_some_and(|line| line.contains("two")), "{shown:?}");
}

#[test]
fn write_pause_allows_no_writes_scripts() {
    for server in both(&[]) {
        let (mut wire, mut writer) = (server.connect(), server.connect());
        let library = "#!lua name=l\nredis.register_function{function_name='f', callback=function() return 2 end, flags={'no-writes'}}";
        assert!(wire.ask(&["FUNCTION", "LOAD", library]).error().is_none());
        let script = "#!lua flags=no-writes\nreturn 1";
        let digest = wire.ask(&["SCRIPT", "LOAD", script]);
        assert!(wire.line("CLIENT PAUSE 1000000 WRITE").is_ok());
        assert_eq!(wire.ask(&["EVAL", script, "0"]), Reply::Integer(1));
        assert_eq!(wire.ask(&["EVALSHA", digest.as_str().unwrap(), "0"]), Reply::Integer(1));
        assert_eq!(wire.ask(&["FCALL", "f", "0"]), Reply::Integer(2));
        assert!(wire.line("MULTI").is_ok());
        assert_eq!(wire.ask(&["EVAL", script, "0"]).as_str(), Some("QUEUED"));
        assert_eq!(wire.line("EXEC"), Reply::Array(vec![Reply::Integer(1)]));
        writer.send(&["EVAL", "return 3", "0"]);
        eventually("a script without flags is blocked and counted", || {
            wire.line("INFO clients").as_str().unwrap_or_default().contains("blocked_clients:1\r\n")
        });
        assert!(wire.line("CLIENT UNPAUSE").is_ok());
        assert_eq!(writer.next(), Some(Reply::Integer(3)));
    }
}

#[test]
fn pause_hides_expired_keys_without_deleting_them() {
    for server in both(&[]) {
        let mut wire = server.connect();
        // One transaction, so that the key cannot be deleted before the pause begins.
        for line in ["MULTI", "SET k v PX 50", "CLIENT PAUSE 1000000 WRITE"] {
            assert_eq!(wire.line(line).error(), None, "{line}");
        }
        assert!(wire.line("EXEC").as_array().unwrap().iter().all(Reply::is_ok));
        eventually("the key has expired", || wire.line("GET k") == Reply::Null);
        assert_eq!(wire.line("DBSIZE"), Reply::Integer(1), "a read does not delete the key during the pause");
        assert!(wire.line("INFO stats").as_str().unwrap().contains("expired_keys:0\r\n"));
        assert!(wire.line("CLIENT UNPAUSE").is_ok());
        eventually("the key is deleted", || wire.line("DBSIZE") == Reply::Integer(0));
    }
}

#[test]
fn self_publish_delivers_message_before_reply() {
    let servers = both(&[]);
    let replies = servers.each_ref().map(|server| {
        let mut wire = server.connect();
        wire.line("HELLO 3");
        wire.line("SUBSCRIBE k");
        [wire.line("PUBLISH k v"), wire.next().expect("both the message and the reply")]
    });
    assert_eq!(replies[0], replies[1]);
    assert_eq!(replies[0][1], Reply::Integer(1));
}

/// Long messages are written in chunks, and a reply must not be inserted between them.
#[test]
fn reply_is_not_interleaved_with_a_long_message() {
    // Larger than the socket buffers.
    let message = "x".repeat(20_000_000);
    for server in both(&[]) {
        let mut subscriber = server.connect();
        subscriber.line("SUBSCRIBE news");
        server.connect().ask(&["PUBLISH", "news", &message]);
        let received = subscriber.line("PING");
        assert!(received.as_array().unwrap()[2].as_str() == Some(&message));
        assert_eq!(subscriber.next().unwrap().as_array().unwrap()[0].as_str(), Some("pong"));
    }
}

#[test]
fn pending_message_does_not_stop_a_client_that_is_not_reading() {
    let server = Process::vedette(&[]);
    let (mut client, mut other) = (server.connect(), server.connect());
    // Larger than the socket buffers.
    other.line("SETRANGE large 19999999 x");
    client.line("HELLO 3");
    client.line("SUBSCRIBE news");
    client.send_raw(b"GET large\r\nSET step 1\r\n");
    eventually("the reply is waiting", || other.line("GET step").as_str() == Some("1"));
    other.line("PUBLISH news hello");
    client.send(&["SET", "step", "2"]);
    eventually("the next request has run", || other.line("GET step").as_str() == Some("2"));
    assert_eq!(client.next().unwrap().as_bytes().map(<[u8]>::len), Some(20_000_000));
    assert_eq!([(); 3].map(|()| client.next().unwrap().is_ok()), [true, false, true]);
}

#[test]
fn replies_are_not_written_into_the_replication_stream() {
    let server = Process::vedette(&[]);
    let (mut replica, mut writer) = (server.connect(), server.connect());
    replica.send(&["PSYNC", "?", "-1"]);
    let mut info_contains = |section, what| writer.ask(&["INFO", section]).as_str().unwrap().contains(what);
    eventually("the replica is online", || info_contains("replication", "state=online"));
    replica.send(&["ECHO", "a stray reply"]);
    eventually("ECHO has run", || info_contains("commandstats", "cmdstat_echo"));
    writer.line("SET the end");
    assert!(!String::from_utf8_lossy(&replica.bytes_until(b"end\r\n")).contains("a stray reply"));
}
