//! The memory that a client is charged for must be the memory that it holds.

use crate::support::{Process, Wire, eventually};

fn number_after(wire: &mut Wire, request: &str, label: &str) -> usize {
    let reply = wire.line(request);
    let (_, rest) = reply.as_str().unwrap().split_once(label).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
fn backlog_of_short_messages_is_counted_in_full() {
    // Each request produces a message of about the size of its argument.
    for (listen, request) in
        [("SUBSCRIBE news", "PUBLISH news"), ("MONITOR", "EXISTS"), ("CLIENT TRACKING ON BCAST", "INCR")]
    {
        let server = Process::vedette(&[]);
        let (mut stalled, mut wire) = (server.connect(), server.connect());
        stalled.line("HELLO 3 SETNAME stalled");
        stalled.line(listen);
        let send = |wire: &mut Wire, argument: &str| {
            wire.ask(&request.split(' ').chain([argument]).collect::<Vec<_>>());
        };
        // Fill the socket, so that further messages stay in the server.
        while number_after(&mut wire, "CLIENT LIST NAME stalled", "omem=") < 1 << 20 {
            send(&mut wire, &"x".repeat(200_000));
        }
        let sizes = |wire: &mut Wire| {
            let charged = number_after(wire, "CLIENT LIST NAME stalled", "tot-mem=");
            (charged as i64, number_after(wire, "INFO memory", "used_memory:") as i64)
        };
        let before = sizes(&mut wire);
        (0..4000).for_each(|_| send(&mut wire, "k"));
        let after = sizes(&mut wire);
        let (charged, used) = (after.0 - before.0, after.1 - before.1);
        assert!(used < charged + 150_000, "{listen}: charged for {charged} of {used} bytes");
    }
}

#[test]
fn reply_buffers_are_freed_after_a_message_to_many_subscribers() {
    let server = Process::vedette(&["--io-threads", "1"]);
    let mut subscribers: Vec<Wire> = (0..150).map(|_| server.connect()).collect();
    subscribers.iter_mut().for_each(|subscriber| _ = subscriber.line("SUBSCRIBE news"));
    let mut wire = server.connect();
    let before = number_after(&mut wire, "INFO memory", "used_memory:");
    wire.ask(&["PUBLISH", "news", &"x".repeat(60_000)]);
    assert!(subscribers.iter_mut().all(|subscriber| subscriber.next().is_some()));
    let after = number_after(&mut wire, "INFO memory", "used_memory:");
    assert!(after < before + (4 << 20), "from {before} to {after} bytes");
}

#[test]
fn arguments_of_an_incomplete_request_count_towards_maxmemory_clients() {
    let server = Process::vedette(&["--maxmemory-clients", "2mb"]);
    let (mut sender, mut wire) = (server.connect(), server.connect());
    let _ = sender.try_send_raw(format!("*200000\r\n{}", "$1\r\nk\r\n".repeat(150_000)).as_bytes());
    eventually("the client is evicted", || number_after(&mut wire, "INFO stats", "evicted_clients:") == 1);
}
