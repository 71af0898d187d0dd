//! What plain clients of a group of bundled servers see when the master changes.

use super::support::{Proxy, crash_master, group, switch_over, sync_group};
use crate::security::flat;
use crate::support::fleet::{Fleet, info_field};
use crate::support::{DEADLINE, Wire};
use std::collections::BTreeSet;
use std::sync::mpsc::{self, TryRecvError};

#[track_caller]
fn expect(wire: &mut Wire, line: &str, reply: &str) {
    assert_eq!(flat(&wire.line(line)).trim(), reply, "{line}");
}

fn next(wire: &mut Wire) -> String {
    flat(&wire.next().expect("the connection is open")).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Each reply is checked, so a lost or repeated write and a read that ran out of order all fail.
fn count_while(proxy: &Proxy, faults: impl FnOnce()) {
    let mut wire = proxy.connect();
    let (running, stopped) = mpsc::channel::<()>();
    let counter = std::thread::spawn(move || {
        let mut count = wire.line("INCR n").as_integer().unwrap();
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            wire.send_raw(b"GET n\r\nINCR n\r\nMULTI\r\nINCR n\r\nEXEC\r\n");
            wire.send(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"]).unwrap();
            let replies: Vec<String> = (0..6).map(|_| next(&mut wire)).collect();
            assert_eq!(
                replies.join(" "),
                format!("{count} {} OK QUEUED {} {}", count + 1, count + 2, count + 3)
            );
            count += 3;
        }
        count
    });
    faults();
    drop(running);
    let count = counter.join().unwrap();
    expect(&mut proxy.connect(), "GET n", &count.to_string());
}

#[test]
fn pipelined_writes_run_once_through_a_switchover_a_crash_and_a_stall() {
    let mut fleet = sync_group();
    let proxy = Proxy::before(&fleet, "");
    count_while(&proxy, || {
        switch_over(&fleet);
        crash_master(&mut fleet);
        let master = &fleet.data[fleet.index_of(fleet.master().unwrap())];
        master.stop();
        let (successor, _) = fleet.await_switch(master.port, DEADLINE);
        master.resume();
        fleet.await_replicas(successor);
    });
}

#[test]
fn large_replies_keep_their_bytes_and_their_order_among_small_ones() {
    let fleet = group("async").start();
    let proxy = Proxy::before(&fleet, "");
    let mut wire = proxy.connect();
    let values = [13_000, 30_000, 100_000, 400_000].map(|count| "0123456789".repeat(count));
    for (key, value) in values.iter().enumerate() {
        assert!(wire.ask(&["SET", &key.to_string(), value]).is_ok());
    }
    wire.send_raw(&b"GET 3\r\nPING\r\nGET 0\r\nGET 2\r\nINCR n\r\nGET 1\r\nMGET 2 3\r\n".repeat(3));
    for round in 1..=3 {
        let [a, b, c, d] = values.each_ref().map(String::as_str);
        for expected in [d, "PONG", a, c, &round.to_string(), b, &format!("{c} {d}")] {
            assert!(next(&mut wire) == expected, "{round}: the reply of {} bytes", expected.len());
        }
    }
}

#[test]
fn asynchronous_group_keeps_clients_through_a_rolling_restart() {
    let mut fleet = group("async").down_after_ms(5000).append_only().start();
    let proxy = Proxy::before(&fleet, "");
    count_while(&proxy, || {
        for index in [2, 1, 0] {
            fleet.data[index].terminate();
            fleet.data[index].start();
            fleet.await_replicas(fleet.await_switch(fleet.data[index].port, DEADLINE).0);
            fleet.await_ready(2);
        }
    });
}

#[test]
fn connection_state_survives_a_change_of_master() {
    let mut fleet = sync_group();
    let proxy = Proxy::before(&fleet, "");
    let mut admin = proxy.connect();
    expect(&mut admin, "ACL SETUSER app on >secret ~app:* +@all", "OK");
    // redis-py sends this on every RESP3 connection.
    let mut library = proxy.connect();
    library.line("HELLO 3");
    expect(&mut library, "CLIENT MAINT_NOTIFICATIONS ON", "OK");
    let keys: BTreeSet<String> = (0..200).map(|number| format!("key:{number}")).collect();
    expect(&mut admin, &keys.iter().fold("MSET".to_owned(), |line, key| line + " " + key + " 1"), "OK");
    let digest = flat(&admin.ask(&["SCRIPT", "LOAD", "return redis.error_reply('READONLY from a script')"]));

    let changes: [fn(&mut Fleet); 2] = [|fleet| switch_over(fleet), crash_master];
    for (round, change) in (1..).zip(changes) {
        let [mut user, mut queued, mut watcher, mut popper, mut reader] = [(); 5].map(|()| proxy.connect());
        for line in ["AUTH app secret", "SELECT 3", "CLIENT SETNAME web", "SET app:a 1"] {
            expect(&mut user, line, "OK");
        }
        expect(&mut queued, "MULTI", "OK");
        expect(&mut queued, "INCR queued", "QUEUED");
        expect(&mut watcher, "WATCH watched", "OK");
        expect(&mut admin, "SET watched changed", "OK");
        popper.send(&["BLPOP", "jobs", "0"]).unwrap();
        reader.send(&["XREAD", "BLOCK", "0", "STREAMS", "events", "$"]).unwrap();
        let master = fleet.master().unwrap();
        fleet.wait("both block", DEADLINE, || info_field(master, "blocked_clients").as_deref() == Some("2"));
        let mut page = flat(&admin.line("SCAN 0 MATCH key:*"));

        change(&mut fleet);

        expect(&mut user, "GET app:a", "1");
        expect(&mut user, "CLIENT GETNAME", "web");
        assert!(flat(&user.line("GET other")).starts_with("NOPERM"));
        expect(&mut queued, "EXEC", &round.to_string());
        expect(&mut watcher, "MULTI", "OK");
        expect(&mut watcher, "SET watched stale", "QUEUED");
        expect(&mut watcher, "EXEC", "");
        expect(&mut watcher, "GET watched", "changed");
        expect(&mut admin, "RPUSH jobs first", "1");
        assert_eq!(next(&mut popper), "jobs first");
        expect(&mut admin, &format!("XADD events {round}-0 f v"), &format!("{round}-0"));
        assert_eq!(next(&mut reader), format!("events {round}-0 f v"));
        expect(&mut admin, &format!("EVALSHA {digest} 0"), "READONLY from a script");
        let mut scanned = BTreeSet::new();
        loop {
            let (cursor, found) = page.split_once(' ').unwrap();
            scanned.extend(found.split_whitespace().map(String::from));
            if cursor == "0" {
                break;
            }
            page = flat(&admin.line(&format!("SCAN {cursor} MATCH key:*")));
        }
        assert_eq!(scanned, keys);
    }
}

#[test]
fn master_that_refuses_writes_still_publishes() {
    let fleet = sync_group();
    let (proxy, master) = (Proxy::before(&fleet, ""), fleet.master().unwrap());
    let [mut admin, mut subscriber] = [(); 2].map(|()| Wire::connect(master));
    let [mut with_session, mut without_session] = [(); 2].map(|()| proxy.connect());
    subscriber.line("SUBSCRIBE news");
    expect(&mut with_session, "INCR n", "1");
    expect(&mut admin, "CONFIG SET min-replicas-to-write 5", "OK");
    for publisher in [&mut with_session, &mut without_session] {
        publisher.send_raw(b"PUBLISH news a\r\nGET n\r\nPUBLISH news b\r\n");
        assert_eq!([(); 3].map(|()| next(publisher)), ["1"; 3]);
        assert_eq!([(); 2].map(|()| next(&mut subscriber)), ["message news a", "message news b"]);
    }
    expect(&mut admin, "CONFIG SET min-replicas-to-write 0", "OK");
    expect(&mut with_session, "INCR n", "2");
    expect(&mut without_session, "INCR n", "3");
}

#[test]
fn only_subscribers_that_can_miss_notifications_are_closed() {
    let fleet = sync_group();
    let proxy = Proxy::before(&fleet, "");
    let [mut all, mut news] = [(); 2].map(|()| proxy.connect());
    all.line("PSUBSCRIBE *s");
    news.line("SUBSCRIBE news");
    switch_over(&fleet);
    proxy.connect().line("PUBLISH news first");
    assert_eq!([next(&mut all), next(&mut news)], ["pmessage *s news first", "message news first"]);
    for server in &fleet.data {
        expect(&mut Wire::connect(server.port), "CONFIG SET notify-keyspace-events KA", "OK");
    }
    switch_over(&fleet);
    assert_eq!(all.rest(), b"");
    proxy.connect().line("PUBLISH news second");
    assert_eq!(next(&mut news), "message news second");
}

#[test]
fn writes_with_a_connection_each_run_once_through_a_switchover_and_a_crash() {
    let mut fleet = sync_group();
    let proxy = Proxy::before(&fleet, "");
    let (port, (running, stopped)) = (proxy.port, mpsc::channel::<()>());
    let counter = std::thread::spawn(move || {
        for count in (1..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
            assert_eq!(Wire::with_timeout(port, DEADLINE).unwrap().line("INCR n").as_integer(), Some(count));
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    });
    switch_over(&fleet);
    crash_master(&mut fleet);
    drop(running);
    counter.join().unwrap();
}
