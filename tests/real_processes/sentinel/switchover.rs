//! Planned switchovers lose no write, clients see only READONLY or a disconnect, and a failed switchover is
//! rolled back.

use crate::support::fleet::{Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, spawn_vedette};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use vedette::base::resp::Reply;

/// The replies received by a client that writes without WAIT.
#[derive(Default)]
pub(super) struct WriteResults {
    pub acknowledged: BTreeSet<u64>,
    /// Replies other than success and READONLY.
    unexpected: Vec<String>,
}

/// Writes one number after the other at the published address until it is stopped.
pub(super) struct PlainWriter {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<WriteResults>,
}

impl PlainWriter {
    pub fn start(sentinels: Vec<u16>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let ended = stop.clone();
        let thread = std::thread::spawn(move || {
            let (mut results, mut value, mut wire) = (WriteResults::default(), 0_u64, None);
            while !ended.load(Ordering::Relaxed) {
                let Some(connection) = wire.as_mut() else {
                    wire = sentinels.iter().find_map(|&port| {
                        let found = Wire::once(port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP])?;
                        let port = found.as_array()?.get(1)?.as_integer()?;
                        // The timeout exceeds any pause, so that a paused write is not abandoned.
                        Wire::with_timeout(port as u16, DEADLINE)
                    });
                    continue;
                };
                value += 1;
                match connection.try_ask(&["SADD", "plain", &value.to_string()]) {
                    Some(Reply::Integer(_)) => {
                        results.acknowledged.insert(value);
                        continue;
                    }
                    Some(Reply::Error(text)) if text.starts_with("READONLY") => {}
                    Some(other) => results.unexpected.push(format!("{other:?}")),
                    // Disconnected: the outcome is unknown and the write was not acknowledged.
                    None => {}
                }
                wire = None;
                std::thread::sleep(Duration::from_millis(1));
            }
            results
        });
        PlainWriter { stop, thread }
    }

    pub fn finish(self) -> WriteResults {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

pub(super) fn members(port: u16) -> BTreeSet<u64> {
    let reply =
        Wire::with_timeout(port, DEADLINE).and_then(|mut wire| wire.try_ask(&["SMEMBERS", "plain"])).unwrap();
    reply.as_array().unwrap().iter().filter_map(|m| m.as_str()?.parse().ok()).collect()
}

pub(super) fn writes(port: u16) -> Option<u64> {
    Wire::once(port, &["SCARD", "plain"])?.as_integer().map(|count| count as u64)
}

fn check_repeated_switchovers(data: Data) {
    let fleet = Fleet::builder().data(data).down_after_ms(5000).start();
    let writer = PlainWriter::start(fleet.sentinels.iter().map(|s| s.port).collect());
    for round in 0..4 {
        let old = fleet.master().unwrap();
        let before = writes(old).unwrap_or(0);
        fleet
            .wait("the writer makes progress", DEADLINE, || writes(old).is_some_and(|now| now > before + 50));
        let target = fleet.data.iter().map(|process| process.port).find(|&port| port != old).unwrap();
        // The previous sync set must settle, and a machine stall may roll a switchover back, so retry. A
        // repeated request is harmless during a switchover and refused after it.
        let to = format!("127.0.0.1:{target}");
        fleet.wait("the switchover is done", DEADLINE, || {
            let args = ["SENTINEL", "FAILOVER", GROUP, "COORDINATED", "TO", &to];
            let _ = Wire::once(fleet.sentinels[round % 3].port, &args);
            fleet.master() == Some(target)
        });
        let (new, _) = fleet.await_switch(old, DEADLINE);
        fleet.wait("the writer continues on the new master", DEADLINE, || {
            writes(new).is_some_and(|now| now > before + 100)
        });
        fleet.await_replicas(new);
        fleet.await_ready(2);
    }
    let results = writer.finish();
    let missing: Vec<_> =
        results.acknowledged.difference(&members(fleet.master().unwrap())).copied().collect();
    assert!(missing.is_empty(), "acknowledged writes are lost: {missing:?}\n{}", fleet.logs());
    assert!(results.unexpected.is_empty(), "{:?}", results.unexpected);
    assert!(results.acknowledged.len() > 200, "{}", results.acknowledged.len());
}

#[test]
fn a_planned_switchover_loses_nothing_and_fails_no_write() {
    check_repeated_switchovers(Data::Bundled);
}

#[test]
fn a_planned_switchover_of_stock_servers_loses_nothing_and_fails_no_write() {
    check_repeated_switchovers(Data::Stock);
}

/// The target replica is frozen: the old master keeps accepting writes in the same epoch, and the reason is
/// reported.
fn assert_rolled_back(data: Data) {
    let fleet = Fleet::builder().data(data).down_after_ms(5000).start();
    let old = fleet.master().unwrap();
    let standby = fleet.data.iter().find(|process| process.port != old).unwrap();
    let mut client = Wire::with_timeout(old, DEADLINE).unwrap();
    fleet.wait("the first write is accepted", DEADLINE, || {
        client.try_ask(&["SET", "before", "1"]).is_some_and(|reply| reply.is_ok())
    });
    let epoch = || fleet.group_field(fleet.sentinels[0].port, "config-epoch");
    let before = epoch();
    standby.stop();
    let to = format!("127.0.0.1:{}", standby.port);
    fleet.sentinel_command(
        fleet.sentinels[0].port,
        &["SENTINEL", "FAILOVER", GROUP, "TO", &to, "TIMEOUT", "300"],
    );
    fleet.wait("the rollback and its reason are reported", DEADLINE, || {
        let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
        reply
            .as_ref()
            .and_then(|reply| reply.as_str())
            .is_some_and(|text| text.contains("-switchover-rolled-back") && text.contains("does not answer"))
    });
    // A machine stall longer than the lease may cause a refusal regardless of the rollback.
    fleet.wait("writes continue on the same connection", DEADLINE, || {
        client.try_ask(&["SET", "after", "2"]).is_some_and(|reply| reply.is_ok())
    });
    assert_eq!(fleet.master(), Some(old));
    assert_eq!(epoch(), before, "the epoch is unchanged");
    standby.resume();
    fleet.await_replicas(old);
}

#[test]
fn failed_switchover_is_rolled_back() {
    assert_rolled_back(Data::Bundled);
}

#[test]
fn failed_stock_switchover_is_rolled_back() {
    assert_rolled_back(Data::Stock);
}

/// The switchover starts without a further request.
#[test]
fn a_scheduled_switchover_begins_at_its_time() {
    let fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    // Leaves enough time to list the schedule before the switchover starts.
    let at = (wall.as_secs() + 10).to_string();
    let sentinel = fleet.sentinels[1].port;
    fleet.sentinel_command(sentinel, &["SENTINEL", "FAILOVER", GROUP, "AT", &at]);
    fleet.wait("it is listed", DEADLINE, || {
        let listed = Wire::once(sentinel, &["SENTINEL", "FAILOVER", GROUP, "SCHEDULED"]);
        listed.as_ref().and_then(Reply::as_array).map(<[Reply]>::len) == Some(2)
    });
    assert_eq!(fleet.master(), Some(old));
    fleet.await_switch(old, DEADLINE);
}

/// A writer and a subscriber on the old master are both disconnected. Otherwise they would get READONLY
/// forever or miss all messages.
fn assert_clients_disconnected(data: Data) {
    let fleet = Fleet::builder().data(data).down_after_ms(5000).start();
    let old = fleet.master().unwrap();
    let mut listener = Wire::with_timeout(old, DEADLINE).unwrap();
    assert!(listener.try_ask(&["SUBSCRIBE", "news"]).is_some());
    let writers: Vec<_> = (0..10)
        .map(|_| {
            let mut wire = Wire::with_timeout(old, DEADLINE).unwrap();
            // Returns `true` on a disconnect or read timeout, and `false` if it is still being served at the
            // deadline.
            std::thread::spawn(move || {
                let began = std::time::Instant::now();
                while wire.try_ask(&["SET", "k", "v"]).is_some() {
                    if began.elapsed() > 2 * DEADLINE {
                        return false;
                    }
                    std::thread::sleep(Duration::from_millis(1));
                }
                true
            })
        })
        .collect();
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    fleet.await_switch(old, DEADLINE);
    assert!(
        writers.into_iter().all(|writer| writer.join().unwrap()),
        "a writer was not disconnected\n{}",
        fleet.logs()
    );
    assert!(listener.drain(DEADLINE).1, "the subscriber was not disconnected\n{}", fleet.logs());
}

#[test]
fn old_master_disconnects_clients() {
    assert_clients_disconnected(Data::Bundled);
}

#[test]
fn old_stock_master_disconnects_clients() {
    assert_clients_disconnected(Data::Stock);
}

#[test]
fn command_names_the_new_master_while_it_waits_for_replicas() {
    let fleet = Fleet::builder().data(Data::Stock).start();
    // With this password, the old master cannot replicate from its successor.
    let old = fleet.master().unwrap();
    assert_eq!(fleet.cli(old, &["CONFIG", "SET", "masterauth", "wrong"]).trim(), "OK");
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let mut command = spawn_vedette(["failover", GROUP, "--sentinel", &sentinel]);
    let mut notice = String::new();
    BufReader::new(command.stderr.as_mut().unwrap()).read_line(&mut notice).unwrap();
    fleet.cli(old, &["CONFIG", "SET", "masterauth", ""]);
    assert!(command.wait().unwrap().success(), "{notice}");
    let new = fleet.await_switch(old, DEADLINE).0;
    assert!(notice.contains(&format!("127.0.0.1:{new} is the master; waiting")), "{notice}");
}

#[test]
fn command_follows_a_switchover_whose_reply_was_lost() {
    let fleet = Fleet::start();
    let old = fleet.master().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay = listener.local_addr().unwrap().to_string();
    let command = spawn_vedette(["failover", GROUP, "--timeout", "60s", "--sentinel", &relay]);
    let mut client = listener.accept().unwrap().0;
    drop(listener);
    let mut sentinel = TcpStream::connect(("127.0.0.1", fleet.sentinels[0].port)).unwrap();
    let (mut from, mut to) = (sentinel.try_clone().unwrap(), client.try_clone().unwrap());
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
    let mut request = [0; 1024];
    while let Ok(length @ 1..) = client.read(&mut request) {
        if String::from_utf8_lossy(&request[..length]).contains("FAILOVER") {
            client.shutdown(Shutdown::Both).unwrap();
        }
        sentinel.write_all(&request[..length]).unwrap();
    }
    let output = command.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    fleet.await_switch(old, DEADLINE);
}
