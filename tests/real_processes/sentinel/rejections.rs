//! Data servers that close the sentinels' connections.

use crate::support::ReadSome;
use crate::support::fleet::{Data, Fleet};
use crate::support::{DEADLINE, Wire};
use std::io::Write;
use std::net::TcpListener;
use std::time::{Duration, Instant};

fn rejected_connections(wire: &mut Wire) -> u64 {
    let info = wire.try_ask(&["INFO", "stats"]).unwrap();
    let count = info.as_str().unwrap().lines().find_map(|line| line.strip_prefix("rejected_connections:"));
    count.unwrap().trim().parse().unwrap()
}

#[test]
fn master_at_maxclients_is_reported_and_neither_replaced_nor_flooded() {
    let fleet = Fleet::builder().data(Data::Stock).down_after_ms(1000).start();
    let master = fleet.master().unwrap();
    let mut admin = Wire::with_timeout(master, DEADLINE).unwrap();
    let began = Instant::now();
    admin.try_ask(&["CONFIG", "SET", "maxclients", "1"]).unwrap();
    admin.try_ask(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
    fleet.wait("status and log give the reason for longer than down-after", DEADLINE, || {
        let reason = "max number of clients reached";
        began.elapsed() > Duration::from_secs(3)
            && format!("{:?}", fleet.group_status()).contains(reason)
            && fleet.has_logged(reason)
    });
    // Each of three sentinels tries four times per down-after.
    let rejected = rejected_connections(&mut admin);
    assert!((1..=20 * (began.elapsed().as_secs() + 1)).contains(&rejected), "{rejected} connections");
    assert!(!fleet.has_logged("+sdown master"), "{}", fleet.logs());

    admin.try_ask(&["CONFIG", "SET", "maxclients", "100"]).unwrap();
    fleet.wait("the sentinels are connected again", DEADLINE, || {
        !format!("{:?}", fleet.group_status()).contains("rejects")
    });
    assert_eq!(fleet.master(), Some(master));
}

#[test]
fn a_server_that_closes_each_connection_after_the_login_is_redialled_with_back_off() {
    const CONNECTIONS: u32 = 45;
    let fleet = Fleet::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let began = Instant::now();
    fleet.sentinel_command(
        fleet.sentinels[0].port,
        &["SENTINEL", "MONITOR", "closing", "127.0.0.1", &port, "2"],
    );
    let mut connections = 0;
    while connections < CONNECTIONS {
        assert!(began.elapsed() < DEADLINE, "only {connections} connections\n{}", fleet.logs());
        let Ok((mut stream, _)) = listener.accept() else {
            std::thread::sleep(Duration::from_millis(1));
            continue;
        };
        connections += 1;
        stream.set_nonblocking(false).unwrap();
        if stream.read_some(&mut [0; 256]).is_ok() {
            let _ = stream.write_all(b"+OK\r\n");
        }
    }
    // A lower bound, so a busy machine cannot break it: at least one of the three sentinels backed off 14
    // times, mostly for 100 ms or more.
    assert!(began.elapsed() > Duration::from_secs(1), "{CONNECTIONS} connections in {:?}", began.elapsed());
}
