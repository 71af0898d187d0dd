//! A stock master that is demoted closes its clients without an error reply, whatever they are doing.

use crate::support::fleet::{Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Wire};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use vedette::base::resp::Reply;

const SWITCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The states of a client: its command, and whether that is answered at once.
const STATES: [(&str, bool); 5] = [
    ("PING", true),
    ("MULTI", true),
    ("SUBSCRIBE news", true),
    ("BRPOP jobs 0", false),
    ("XREAD BLOCK 0 STREAMS stream $", false),
];

fn start(down_after_ms: u64) -> Fleet {
    Fleet::builder().data(Data::Stock).sentinels(1).down_after_ms(down_after_ms).extra(PATIENT_RAFT).start()
}

fn deny(fleet: &Fleet, rules: &str) {
    for server in &fleet.data {
        assert!(Wire::connect(server.port).line(&format!("ACL SETUSER default {rules}")).is_ok());
    }
}

/// One client in each state.
fn connect_clients(fleet: &Fleet, port: u16) -> [Wire; 5] {
    let clients = STATES.map(|(command, is_answered)| {
        let mut client = Wire::with_timeout(port, DEADLINE).unwrap();
        client.send_raw(format!("{command}\r\n").as_bytes());
        if is_answered {
            assert_eq!(client.next().unwrap().error(), None);
        }
        client
    });
    fleet.wait("the clients block", DEADLINE, || info_field(port, "blocked_clients").as_deref() == Some("2"));
    clients
}

#[track_caller]
fn assert_closed_without_error(clients: [Wire; 5]) {
    for (mut client, (command, _)) in clients.into_iter().zip(STATES) {
        assert_eq!(String::from_utf8_lossy(&client.rest()), "", "after {command}");
    }
}

/// Writes until its connection is closed, and asks the sentinel for the master at once. Returns that master's port.
fn start_writer(fleet: &Fleet, port: u16) -> JoinHandle<Option<i64>> {
    let [mut master, mut sentinel] =
        [port, fleet.sentinels[0].port].map(|it| Wire::with_timeout(it, DEADLINE).unwrap());
    std::thread::spawn(move || {
        while let Some(reply) = master.try_ask(&["INCR", "count"]) {
            assert_eq!(reply.error(), None);
            std::thread::sleep(Duration::from_micros(200));
        }
        loop {
            let asked_at = Instant::now();
            let reply = sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP]);
            let named = reply.as_array()?.get(1)?.as_integer();
            // On a busy machine the switch can outlast the sentinel's whole wait.
            if named != Some(i64::from(port)) || asked_at.elapsed() < SWITCH_WAIT_MAX {
                return named;
            }
        }
    })
}

fn switch_over(fleet: &Fleet, old: u16) -> u16 {
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    fleet.await_switch(old, DEADLINE).0
}

fn check_switchover(fleet: &Fleet) {
    let old = fleet.master().unwrap();
    let clients = connect_clients(fleet, old);
    let writer = start_writer(fleet, old);
    let new = switch_over(fleet, old);
    assert_closed_without_error(clients);
    assert_eq!(writer.join().unwrap(), Some(new.into()), "{}", fleet.logs());
}

#[test]
fn a_switchover_closes_clients_without_an_error() {
    check_switchover(&start(20_000));
}

/// The rules of Redis Sentinel allow neither command, so the master is frozen instead of paused.
#[test]
fn a_freeze_closes_clients_without_an_error() {
    let fleet = start(20_000);
    deny(&fleet, "-client|pause -client|unpause -client|list");
    check_switchover(&fleet);
}

#[test]
fn a_slow_reader_causes_no_error_for_other_clients() {
    // More than the socket buffers hold.
    const VALUE_BYTES: usize = 20_000_000;
    let fleet = start(20_000);
    let port = fleet.master().unwrap();
    let mut reader = Wire::with_timeout(port, DEADLINE).unwrap();
    assert_eq!(reader.line(&format!("SETRANGE large {} x", VALUE_BYTES - 1)).error(), None);
    reader.send(&["GETDEL", "large"]);
    fleet.wait("the value is taken", DEADLINE, || {
        Wire::once(port, &["EXISTS", "large"]) == Some(Reply::Integer(0))
    });
    check_switchover(&fleet);
    assert_eq!(reader.next().unwrap().as_bytes().map(<[u8]>::len), Some(VALUE_BYTES));
}

#[test]
fn a_replaced_master_that_returns_closes_clients_without_an_error() {
    let fleet = start(1000);
    let old = fleet.master().unwrap();
    let clients = connect_clients(&fleet, old);
    fleet.data[fleet.index_of(old)].stop();
    fleet.await_switch(old, DEADLINE);
    fleet.data[fleet.index_of(old)].resume();
    assert_closed_without_error(clients);
}

#[test]
fn a_second_master_closes_clients_without_an_error() {
    let fleet = start(20_000);
    let second = fleet.data[2].port;
    fleet.sentinels[0].stop();
    assert!(Wire::connect(second).line("REPLICAOF NO ONE").is_ok());
    let clients = connect_clients(&fleet, second);
    fleet.sentinels[0].resume();
    assert_closed_without_error(clients);
}

#[test]
fn a_rollback_removes_the_suspended_ping_period_from_the_file() {
    let fleet =
        Fleet::builder().data(Data::StockWithFile).nodes(2).sentinels(1).down_after_ms(20_000).start();
    let (master, standby) = (fleet.data[0].port, fleet.data[1].port);
    let has_setting = |name, value| {
        Wire::once(master, &["CONFIG", "GET", name]).unwrap().as_array().unwrap()[1].as_str() == Some(value)
    };
    let file = || std::fs::read_to_string(info_field(master, "config_file").unwrap()).unwrap();
    fleet.wait("the master is managed", DEADLINE, || has_setting("min-replicas-to-write", "1"));
    let sentinel = &fleet.sentinels[0];
    let rollbacks = || sentinel.log().matches("-switchover-rolled-back").count();
    let offset = |port| info_field(port, "master_repl_offset");
    // A paused replica applies nothing, so it cannot catch up. If the sentinel happens to read the master between the
    // write and its choice of the standby, it rolls back without a pause, and another switchover is needed.
    fleet.wait("a switchover suspends the pings", DEADLINE, || {
        assert!(Wire::connect(standby).line("CLIENT UNPAUSE").is_ok());
        fleet.wait("the replica catches up", DEADLINE, || offset(standby) == offset(master));
        let (before, mut is_suspended) = (rollbacks(), false);
        assert!(Wire::connect(standby).line("CLIENT PAUSE 600000 WRITE").is_ok());
        fleet.write(master, &["INCR", "missed"]);
        fleet.sentinel_command(sentinel.port, &["SENTINEL", "FAILOVER", GROUP, "TIMEOUT", "3000"]);
        fleet.wait("the switchover pauses the master or ends", DEADLINE, || {
            is_suspended = has_setting("repl-ping-replica-period", "3600");
            is_suspended || rollbacks() > before
        });
        is_suspended
    });
    assert!(Wire::connect(master).line("CONFIG REWRITE").is_ok());
    fleet.wait("the file is repaired", DEADLINE, || file().contains("repl-ping-replica-period 1\n"));
    assert_eq!(fleet.master(), Some(master));
}

#[test]
fn a_demotion_needs_neither_client_nor_multi() {
    let fleet = start(20_000);
    deny(&fleet, "-client -@transaction");
    let new = switch_over(&fleet, fleet.master().unwrap());
    fleet.await_replicas(new);
}

/// It refuses its demotion until it has loaded, and would then take that client's writes.
#[test]
fn a_replaced_master_closes_clients_while_it_loads() {
    let mut fleet = start(20_000);
    let old = fleet.master().unwrap();
    let at = fleet.index_of(old);
    let mut wire = Wire::connect(old);
    let fill = "for i = 1, 5000 do redis.call('SET', i, string.rep('x', 1100)) end return 1";
    assert_eq!(wire.ask(&["EVAL", fill, "0"]), Reply::Integer(1));
    assert!(wire.line("CONFIG SET rdbcompression no").is_ok() && wire.line("SAVE").is_ok());
    fleet.sentinels[0].stop();
    fleet.data[at].kill();
    // The load takes longer than the test.
    fleet.data[at].add_arguments(&[
        "--key-load-delay",
        "20000",
        "--loading-process-events-interval-bytes",
        "1024",
    ]);
    fleet.data[at].start();
    fleet.wait("it loads", DEADLINE, || info_field(old, "loading").as_deref() == Some("1"));
    let mut client = Wire::with_timeout(old, DEADLINE).unwrap();
    assert!(client.line("SET k v").error().unwrap().starts_with("LOADING"));
    fleet.sentinels[0].resume();
    fleet.await_switch(old, DEADLINE);
    assert!(client.drain(DEADLINE).1, "{}", fleet.logs());
    assert_eq!(info_field(old, "loading").as_deref(), Some("1"));
}
