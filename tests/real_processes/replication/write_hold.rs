//! A master without a write lease holds writes, and a replica drops a link that is silent for down-after.

use super::*;
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;

/// Returns the stamp for the next lease.
fn lease(sentinel: &mut Wire, ttl_ms: u64, echo: i64, down_after_ms: u64) -> i64 {
    let (ttl, echo, down_after) = (ttl_ms.to_string(), echo.to_string(), down_after_ms.to_string());
    let reply =
        sentinel.ask(&["VEDETTE", "LEASE", "g", "1", &ttl, &echo, "0", "1", "", "DOWNAFTER", &down_after]);
    reply.as_array().and_then(|items| items[0].as_integer()).unwrap_or_else(|| panic!("{reply:?}"))
}

fn await_blocked(wire: &mut Wire, count: usize) {
    let line = format!("blocked_clients:{count}\r\n");
    eventually(&line, || wire.line("INFO clients").as_str().is_some_and(|text| text.contains(&line)));
}

#[test]
fn writes_wait_for_the_renewal_while_reads_are_answered() {
    let master = Process::vedette(&[]);
    let mut sentinel = master.connect();
    assert!(sentinel.line("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    assert!(sentinel.line("SET expired 1 PX 1").is_ok());
    let stamp = lease(&mut sentinel, 0, 0, 600_000);
    assert!(sentinel.line("DEBUG SET-ACTIVE-EXPIRE 1").is_ok());
    let (mut plain, mut script, mut transaction) = (master.connect(), master.connect(), master.connect());
    plain.send(&["INCR", "n"]);
    script.send(&["EVAL", "return redis.call('INCR', 'n')", "0"]);
    assert!(transaction.line("MULTI").is_ok());
    assert_eq!(transaction.line("INCR n").as_str(), Some("QUEUED"));
    transaction.send(&["EXEC"]);
    await_blocked(&mut sentinel, 3);
    assert!(plain.is_silent_for(Duration::from_millis(300)));
    assert_eq!((sentinel.line("GET n"), sentinel.line("GET expired")), (Reply::Null, Reply::Null));
    assert_eq!(sentinel.line("DBSIZE"), Reply::Integer(1), "the expired key is hidden, not deleted");
    assert_eq!(sentinel.line("PUBLISH __sentinel__:hello x"), Reply::Integer(0));
    lease(&mut sentinel, 60_000, stamp, 600_000);
    for client in [&mut plain, &mut script, &mut transaction] {
        assert_accepted(&client.next().expect("a reply"));
    }
    assert_eq!(sentinel.line("GET n").as_str(), Some("3"));
}

#[test]
fn held_writes_are_refused_at_a_fence_and_after_down_after() {
    for is_fenced in [true, false] {
        let master = Process::vedette(&[]);
        let (mut sentinel, mut client) = (master.connect(), master.connect());
        lease(&mut sentinel, 0, 0, 600_000);
        client.send(&["SET", "k", "1"]);
        await_blocked(&mut sentinel, 1);
        if is_fenced {
            assert_accepted(&sentinel.line("VEDETTE FENCE g 2"));
        } else {
            lease(&mut sentinel, 0, 0, 200);
        }
        assert_eq!(client.rest(), b"", "the client has to look for the new master");
        if !is_fenced {
            assert_error(&sentinel.line("SET k 1"), &["READONLY", "VEDETTE RELEASE g"]);
        }
        assert_eq!(sentinel.line("GET k"), Reply::Null);
    }
}

#[test]
fn a_link_that_is_silent_for_down_after_is_redialled() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut to_master, mut to_replica) = (master.connect(), replica.connect());
    lease(&mut to_master, 60_000, 0, 1000);
    let order = format!("VEDETTE FOLLOW g 1 127.0.0.1 {} DOWNAFTER", master.port);
    assert_error(&to_replica.line(&format!("{order} soon")), &["DOWNAFTER", "milliseconds"]);
    assert!(to_replica.line(&format!("{order} 1000")).is_ok());
    eventually("the link is up", || follows(&replica));
    let pid = Pid::from_raw(master.pid() as i32).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    eventually("the link is down", || !follows(&replica));
    kill_process(pid, Signal::CONT).unwrap();
    eventually("the link is up again", || follows(&replica));
    assert!(!to_master.line("INFO stats").as_str().unwrap().contains("sync_partial_ok:0"));
}
