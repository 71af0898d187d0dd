//! Tests leases, fencing, promotion and lease expiry by acting as a sentinel on a raw connection.

use super::*;
use crate::support::{WAIT_FOR_CLIENTS_SCRIPT, all_threads_stopped, send_signal};

/// Grants a lease of `ttl_ms` at `epoch`, echoing the last stamp. Returns the new stamp and whether the lease
/// is valid.
fn lease(wire: &mut Wire, epoch: u64, ttl_ms: u64, echo: i64, quorum: usize, set: &str) -> (i64, bool) {
    let args = [
        "VEDETTE",
        "LEASE",
        "g",
        &epoch.to_string(),
        &ttl_ms.to_string(),
        &echo.to_string(),
        &quorum.to_string(),
        "1",
        set,
        // Without a lease, writes are held this long and then refused.
        "DOWNAFTER",
        "300",
    ];
    let reply = wire.ask(&args);
    let items = reply.as_array().unwrap_or_else(|| panic!("{reply:?}"));
    (items[0].as_integer().unwrap(), items[2].as_integer() == Some(1))
}

fn signal(process: &Process, name: &str) {
    assert!(send_signal(name, process.pid()));
}

fn is_readonly(reply: &Reply) -> bool {
    reply.error().is_some_and(|text| text.starts_with("READONLY"))
}

/// Waits until writes are refused. Polls INFO, because the reply to a write made just before expiry is held
/// until the lease is renewed.
#[track_caller]
fn await_lease_expiry(wire: &mut Wire) {
    eventually("the lease expires", || info(wire, "vedette_vouched_by").as_deref() == Some("none"));
    let reply = wire.line("SET refused 1");
    assert!(is_readonly(&reply), "{reply:?}");
}

#[test]
fn a_stopped_master_whose_lease_ran_out_acknowledges_nothing_when_it_resumes() {
    let master = Process::vedette(&[]);
    let (mut sentinel, mut client) = (master.connect(), master.connect());
    let (stamp, _) = lease(&mut sentinel, 1, 2000, 0, 0, "");
    let (_, has_lease) = lease(&mut sentinel, 1, 2000, stamp, 0, "");
    assert!(has_lease);
    assert!(client.line("SET a 1").is_ok());
    signal(&master, "-STOP");
    eventually("all threads are stopped", || all_threads_stopped(master.pid()));
    // This write waits in the socket while the lease expires.
    client.send(&["SET", "a", "2"]);
    std::thread::sleep(std::time::Duration::from_millis(2100));
    signal(&master, "-CONT");
    assert_eq!(client.rest(), b"");
    // A grant that was delayed as long is invalid; one that echoes a new stamp is valid.
    let (stamp, has_lease) = lease(&mut sentinel, 1, 2000, stamp, 0, "");
    assert!(!has_lease);
    master.connect().assert_closed_by("SET a 3");
    assert!(lease(&mut sentinel, 1, 60_000, stamp, 0, "").1);
    assert_eq!(master.connect().line("SET a 4 GET").as_str(), Some("1"));
}

/// A planned switchover pauses writes before it fences. A client disconnected at the fence would query a
/// sentinel before the new master is known, and some libraries then back off for 1 second.
#[test]
fn switchover_keeps_clients_until_new_master_exists() {
    let (master, successor) = (Process::vedette(&[]), Process::vedette(&[]));
    let mut sentinel = master.connect();
    let (mut idle, mut writer, mut reader) = (master.connect(), master.connect(), master.connect());
    lease(&mut sentinel, 1, 60_000, 0, 0, "");
    let mut popping = master.connect();
    popping.send(&["BLPOP", "jobs", "0"]);
    eventually("BLPOP is blocked", || {
        sentinel.line("INFO clients").as_str().is_some_and(|text| text.contains("blocked_clients:1\r\n"))
    });
    assert!(writer.line("SET a 1").is_ok());
    assert!(sentinel.line("CLIENT PAUSE 5000 WRITE").is_ok());
    writer.send(&["SET", "a", "2"]);
    assert_eq!(reader.line("GET a").as_str(), Some("1"));
    assert!(sentinel.line("VEDETTE FENCE g 2").as_array().is_some());
    assert!(popping.next().is_none(), "BLPOP is disconnected, because job queues give up on an error");
    reader.send(&["GET", "a"]);
    eventually("data commands are blocked", || {
        sentinel.line("INFO clients").as_str().is_some_and(|text| text.contains("blocked_clients:2\r\n"))
    });
    assert_eq!(idle.line("PING").as_str(), Some("PONG"));
    assert!(sentinel.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", successor.port)).is_ok());
    assert_eq!(writer.rest(), b"", "the paused write gets no error");
    assert!(reader.next().is_some());
    for wire in [&mut idle, &mut writer, &mut reader] {
        assert!(wire.next().is_none(), "every client is disconnected");
    }
    // A client sent here by a sentinel with stale information.
    for write in ["SET a 3", "EVAL return(redis.call('SET','a','3')) 0"] {
        master.connect().assert_closed_by(write);
    }
}

/// If the sentinels die after fencing, clients are disconnected long before the pause ends.
#[test]
fn fenced_master_without_successor_releases_clients() {
    let master = Process::vedette(&[]);
    let (mut sentinel, mut writer) = (master.connect(), master.connect());
    lease(&mut sentinel, 1, 60_000, 0, 0, "");
    assert!(sentinel.line("CLIENT PAUSE 600000 WRITE").is_ok());
    writer.send(&["SET", "k", "1"]);
    eventually("the write is blocked", || {
        sentinel.line("INFO clients").as_str().is_some_and(|text| text.contains("blocked_clients:1\r\n"))
    });
    assert!(sentinel.line("VEDETTE FENCE g 2").error().is_none());
    assert_eq!(writer.rest(), b"");
}

#[test]
fn fenced_master_refuses_writes_and_stale_epochs() {
    let mut master = Process::vedette(&[]);
    let (mut sentinel, mut client) = (master.connect(), master.connect());
    lease(&mut sentinel, 3, 60_000, 0, 0, "");
    assert!(client.line("SET a 1").is_ok());
    let report = sentinel.line("VEDETTE FENCE g 4");
    assert_eq!(report.as_array().map(<[Reply]>::len), Some(7), "{report:?}");
    master.connect().assert_closed_by("SET a 2");
    let stale = sentinel.line("VEDETTE PROMOTE g 3");
    assert_eq!(stale.error(), Some("STALEEPOCH 4"));
    assert!(sentinel.line("VEDETTE LEASE g 4 500 0 0 1 -").error().is_some());
    // The epoch survives a restart; the role does not.
    master.kill();
    master.restart();
    let mut sentinel = master.connect();
    assert_eq!(info(&mut sentinel, "vedette_role").as_deref(), Some("awaiting"));
    assert_eq!(info(&mut sentinel, "vedette_epoch").as_deref(), Some("4"));
    assert_eq!(info(&mut sentinel, "vedette_synced").as_deref(), Some("0"));
    master.connect().assert_closed_by("SET a 2");
    assert_eq!(sentinel.line("VEDETTE PROMOTE g 3").error(), Some("STALEEPOCH 4"));
    assert!(sentinel.line("VEDETTE PROMOTE g 5").is_ok());
    assert!(is_readonly(&sentinel.line("SET a 2")), "promoted, but without a lease yet");
    let (stamp, _) = lease(&mut sentinel, 5, 60_000, 0, 0, "");
    assert!(lease(&mut sentinel, 5, 60_000, stamp, 0, "").1);
    assert!(sentinel.line("SET a 2").is_ok());
    assert!(
        sentinel.line("VEDETTE FENCE g 5").error().is_some(),
        "a late FENCE for the epoch in which it is master is refused"
    );
    assert!(sentinel.line("SET a 3").is_ok());
}

/// Every later command needs a higher epoch, so accepting this one would lock out all fleets.
#[test]
fn an_epoch_that_no_fleet_can_reach_is_refused_and_changes_nothing() {
    let server = Process::vedette(&[]);
    let (mut sentinel, mut client) = (server.connect(), server.connect());
    lease(&mut sentinel, 3, 60_000, 0, 0, "");
    for epoch in ["9007199254740993", "18446744073709551615"] {
        for order in [
            format!("VEDETTE FENCE g {epoch}"),
            format!("VEDETTE PROMOTE g {epoch}"),
            format!("VEDETTE FOLLOW g {epoch} 127.0.0.1 1"),
            format!("VEDETTE LEASE g {epoch} 500 0 0 1 127.0.0.1:1"),
        ] {
            let reply = sentinel.line(&order);
            let is_named = reply.error().is_some_and(|error| error.contains("at most 9007199254740992"));
            assert!(is_named, "{order}: {reply:?}");
        }
    }
    assert_eq!(info(&mut sentinel, "vedette_epoch").as_deref(), Some("3"));
    assert!(client.line("SET a 1").is_ok(), "still master with a valid lease");
    assert!(
        sentinel.line("VEDETTE FENCE g 9007199254740992").error().is_none(),
        "the maximum epoch is accepted"
    );
}

#[test]
fn replicas_renew_lease_without_sentinels_until_fenced() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut to_master, mut to_replica) = (master.connect(), replica.connect());
    lease(&mut to_master, 2, 300, 0, 1, &replica.address());
    let order = format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port);
    assert!(to_replica.line(&order).is_ok());
    eventually("the replica renews the lease", || {
        info(&mut to_master, "vedette_vouched_by").as_deref() == Some("replicas")
    });
    std::thread::sleep(std::time::Duration::from_millis(700));
    // A briefly stalled replica does not renew the lease, so retry.
    eventually("writes are taken long after the last lease", || to_master.line("SET a 1").is_ok());
    assert_eq!(to_master.line("WAIT 1 20000"), Reply::Integer(1));
    assert!(to_replica.line("VEDETTE FENCE g 3").error().is_none());
    await_lease_expiry(&mut to_master);
    assert!(to_replica.line("VEDETTE PROMOTE g 3").is_ok());
    lease(&mut to_replica, 3, 60_000, 0, 0, "");
    assert_eq!(to_replica.line("GET a").as_str().map(str::to_owned).as_deref(), Some("1"));
}

/// Planned switchovers rely on the replica reaching the offset that the fenced master reported.
#[test]
fn a_replica_gets_the_end_of_a_fenced_masters_stream() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut sentinel, mut to_replica) = (master.connect(), replica.connect());
    lease(&mut sentinel, 2, 60_000, 0, 0, "");
    assert!(to_replica.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port)).is_ok());
    eventually("it follows", || follows(&replica));
    // The master sends the stream only after the first acknowledgement.
    eventually("the replica is online", || {
        info(&mut sentinel, "slave0").is_some_and(|line| line.contains("state=online"))
    });
    signal(&replica, "-STOP");
    eventually("all threads are stopped", || all_threads_stopped(replica.pid()));
    assert!(master.connect().ask(&["SET", "big", &"x".repeat(BIG_BYTES)]).is_ok());
    let report = sentinel.line("VEDETTE FENCE g 3");
    let end = report.as_array().and_then(|items| items[2].as_integer()).expect("an offset");
    signal(&replica, "-CONT");
    eventually("the replica reaches the final offset", || offset(&replica) == end as u64);
}

#[test]
fn master_requests_a_lease_when_its_replica_hangs() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut sentinel, mut client) = (master.connect(), master.connect());
    lease(&mut sentinel, 2, 500, 0, 1, &replica.address());
    assert!(replica.connect().line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port)).is_ok());
    eventually("the replica renews the lease", || {
        info(&mut client, "vedette_vouched_by").as_deref() == Some("replicas")
    });
    let set = replica.address();
    let args = ["VEDETTE", "LEASE", "g", "2", "500", "0", "1", "1", &set, "CALL"];
    assert!(sentinel.ask(&args).as_array().is_some());
    signal(&replica, "-STOP");
    let Some(Reply::Push(call)) = sentinel.next() else { panic!("no call") };
    assert_eq!((call[0].as_str(), call[2].as_integer()), (Some("vedette-lease-wanted"), Some(2)));
    let stamp = call[1].as_integer().expect("a stamp").to_string();
    let args = ["VEDETTE", "LEASE", "g", "2", "60000", &stamp, "1", "1", &set];
    sentinel.send(&args);
    eventually("leased", || info(&mut client, "vedette_vouched_by").as_deref() == Some("lease"));
    assert!(client.line("SET a 1").is_ok());
}

#[test]
fn a_master_that_cannot_show_the_epoch_does_not_wipe_a_replica() {
    let (master, replica, empty) = (Process::vedette(&[]), Process::vedette(&[]), Process::vedette(&[]));
    let mut to_master = master.connect();
    lease(&mut to_master, 2, 60_000, 0, 0, "");
    to_master.line("SET precious data");
    let mut to_replica = replica.connect();
    assert!(to_replica.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port)).is_ok());
    eventually("synced", || to_replica.line("GET precious").as_str() == Some("data"));
    assert!(to_replica.line(&format!("VEDETTE FOLLOW g 3 127.0.0.1 {}", empty.port)).is_ok());
    let (mut to_empty, listed) = (empty.connect(), format!("port={},state=awaiting", replica.port));
    eventually("the empty master lists the replica for the sentinels", || {
        info(&mut to_empty, "slave0").is_some_and(|line| line.contains(&listed))
    });
    assert_eq!(info(&mut to_replica, "master_link_status").as_deref(), Some("down"));
    assert_eq!(to_replica.line("GET precious").as_str(), Some("data"));
    assert!(to_replica.line(&format!("VEDETTE FOLLOW g 3 127.0.0.1 {} STOCK", empty.port)).is_ok());
    eventually("with STOCK, the replica syncs from the empty master", || {
        to_replica.line("DBSIZE") == Reply::Integer(0)
    });
}

/// Sets up a master with a large value and one lease of `ttl_ms`, and a client with an unread transaction
/// reply that ends in a write acknowledgement.
fn unread_acknowledgement(ttl_ms: u64) -> (Process, Wire, i64, Wire) {
    let master = Process::vedette(&[]);
    let big = "x".repeat(BIG_BYTES);
    assert!(master.connect().ask(&["SET", "big", &big]).is_ok());
    let (mut sentinel, mut client) = (master.connect(), master.connect());
    let (stamp, _) = lease(&mut sentinel, 1, ttl_ms, 0, 0, "");
    let (stamp, has_lease) = lease(&mut sentinel, 1, ttl_ms, stamp, 0, "");
    assert!(has_lease);
    client.send_raw(b"MULTI\r\nGET big\r\nSET a 1\r\nEXEC\r\n");
    eventually("the transaction ran", || sentinel.line("GET a").as_str() == Some("1"));
    (master, sentinel, stamp, client)
}

/// Larger than the send and receive socket buffers together.
const BIG_BYTES: usize = 48 << 20;
const QUIET: std::time::Duration = std::time::Duration::from_millis(500);

#[test]
fn buffered_reply_is_sent_only_under_valid_lease() {
    let (_master, mut sentinel, stamp, mut client) = unread_acknowledgement(3000);
    await_lease_expiry(&mut sentinel);
    let early = client.bytes_until_silent_for(QUIET);
    assert!(
        early.len() < BIG_BYTES,
        "the rest must be held without a lease, but {} bytes arrived",
        early.len()
    );
    assert!(lease(&mut sentinel, 1, 60_000, stamp, 0, "").0 > 0);
    let (stamp, _) = lease(&mut sentinel, 1, 60_000, 0, 0, "");
    assert!(lease(&mut sentinel, 1, 60_000, stamp, 0, "").1);
    // Once the lease is renewed, the write is acknowledged.
    let late = client.bytes_until(b"\r\n+OK\r\n");
    assert!(early.len() + late.len() > BIG_BYTES);
}

#[test]
fn fenced_master_never_sends_a_buffered_reply() {
    let (master, mut sentinel, _, mut client) = unread_acknowledgement(60_000);
    assert!(sentinel.line("VEDETTE FENCE g 2").error().is_none());
    let bytes = client.rest();
    assert!(
        bytes.len() < BIG_BYTES,
        "the connection must close before the reply completes, but {} bytes arrived",
        bytes.len()
    );
    assert_eq!(master.connect().line("GET a").as_str(), Some("1"), "the write itself was done");
}

/// A counter of INFO stats.
fn counter(process: &Process, name: &str) -> u64 {
    let reply = process.connect().line("INFO stats");
    let text = reply.as_str().unwrap_or_default();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {text}"))
}

#[test]
fn replica_restarted_from_snapshot_awaits_role_and_resyncs_partially() {
    let (master, mut replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut to_master, mut to_replica) = (master.connect(), replica.connect());
    lease(&mut to_master, 2, 60_000, 0, 0, "");
    let (stamp, _) = lease(&mut to_master, 2, 60_000, 0, 0, "");
    assert!(lease(&mut to_master, 2, 60_000, stamp, 0, "").1);
    let order = format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port);
    assert!(to_replica.line(&order).is_ok());
    for line in ["SELECT 3", "SET there 1", "SELECT 0", "SET here 1"] {
        assert!(to_master.line(line).is_ok());
    }
    eventually("the replica has it", || to_replica.line("GET here").as_str() == Some("1"));
    assert_eq!((counter(&master, "sync_full"), counter(&master, "sync_partial_ok")), (1, 0));
    // Read these first, because the master's pings advance the offset.
    let (replid, saved_at) = (info(&mut to_replica, "master_replid"), offset(&replica));
    assert!(to_replica.line("SAVE").is_ok());
    // Written after the snapshot, so the replica loses it in the restart.
    to_master.line("SET later 1");
    eventually("the replica has this too", || to_replica.line("GET later").as_str() == Some("1"));
    replica.kill();
    to_master.line("SET missed 1");
    replica.restart();
    let mut to_replica = replica.connect();
    assert_eq!(info(&mut to_replica, "vedette_role").as_deref(), Some("awaiting"));
    assert_eq!(info(&mut to_replica, "vedette_epoch").as_deref(), Some("2"));
    assert_eq!(info(&mut to_replica, "vedette_synced").as_deref(), Some("1"));
    assert_eq!(info(&mut to_replica, "master_replid"), replid, "the replication ID is kept");
    assert!(offset(&replica) >= saved_at, "the offset is kept");
    replica.connect().assert_closed_by("SET here 2");
    // Clients that connected meanwhile may take it for the master and would read stale data forever.
    let mut client = replica.connect();
    assert_eq!(client.line("GET here").as_str(), Some("1"));
    assert!(to_replica.line(&order).is_ok());
    eventually("the client is disconnected", || client.try_ask(&["PING"]).is_none());
    let mut reader = replica.connect();
    assert!(to_replica.line(&order).is_ok());
    assert_eq!(reader.line("PING").as_str(), Some("PONG"), "readers of a replica stay connected");
    same_content(&master, &replica);
    assert_eq!(to_replica.line("GET missed").as_str(), Some("1"));
    let counts = ["sync_full", "sync_partial_ok", "sync_partial_err"].map(|name| counter(&master, name));
    assert_eq!(counts, [1, 1, 0], "no second full sync");
}

#[test]
fn unknown_replid_counts_as_failed_partial_sync() {
    let (master, other) = (Process::vedette(&[]), Process::vedette(&[]));
    let replica = Process::vedette(&[]);
    follow(&replica, &other);
    follow(&replica, &master);
    let counts = ["sync_full", "sync_partial_ok", "sync_partial_err"].map(|name| counter(&master, name));
    assert_eq!(counts, [1, 0, 1]);
}

#[test]
fn returned_master_saves_divergent_writes_before_resync() {
    check_divergent_writes_are_saved(true);
}

/// A sentinel names no fork point if it read INFO while the server was loading its data.
#[test]
fn returned_master_finds_its_divergent_writes_by_itself() {
    check_divergent_writes_are_saved(false);
}

fn check_divergent_writes_are_saved(order_names_fork: bool) {
    let (old, new) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut to_old, mut to_new) = (old.connect(), new.connect());
    lease(&mut to_old, 1, 60_000, 0, 1, &new.address());
    assert!(to_new.line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {}", old.port)).is_ok());
    assert!(to_old.line("SET shared 1").is_ok());
    assert_eq!(to_old.line("WAIT 1 20000"), Reply::Integer(1));
    // The replica is fenced and promoted while the old master still accepts writes.
    let fence_reply = to_new.line("VEDETTE FENCE g 2");
    let fence_reply = fence_reply.as_array().unwrap();
    let replid = fence_reply[1].as_str().unwrap().to_owned();
    let fork = fence_reply[2].as_integer().unwrap();
    assert!(to_old.line("SET only-here 42").is_ok());
    assert!(to_new.line("VEDETTE PROMOTE g 2").is_ok());
    let (stamp, _) = lease(&mut to_new, 2, 60_000, 0, 0, "");
    assert!(lease(&mut to_new, 2, 60_000, stamp, 0, "").1);
    assert!(to_new.line("SET elsewhere 1").is_ok());
    let option = if order_names_fork { format!("FORK {replid} {fork}") } else { String::new() };
    let order = format!("VEDETTE FOLLOW g 2 127.0.0.1 {} {option}", new.port);
    assert!(to_old.line(&order).is_ok());
    let mut to_old = old.connect();
    eventually("INFO reports the divergent writes", || info(&mut to_old, "vedette_diverged").is_some());
    let report = info(&mut to_old, "vedette_diverged").unwrap();
    assert!(report.contains(&format!("replid={replid},from={fork},")), "{report}");
    assert!(report.contains(",commands=1,"), "replication control messages are not counted: {report}");
    let file = report.rsplit_once("file=").unwrap().1;
    let kept = std::fs::read_to_string(old.dir().join(file)).unwrap();
    assert!(kept.contains("only-here") && kept.contains("42"), "{kept}");
    assert!(!kept.contains("GETACK") && !kept.contains("shared"), "{kept}");
    eventually("it holds what the new master holds", || to_old.line("GET elsewhere").as_str() == Some("1"));
    assert_eq!(to_old.line("GET only-here"), Reply::Null, "gone from the data, kept in the file");
    assert!(
        to_old.line(&format!("{order} FORK x")).error().is_some(),
        "an incomplete FORK option is rejected"
    );
}

/// The script's writes are not in the replication stream, so a partial resync would keep them on the old
/// master only.
#[test]
fn writes_of_script_running_at_fence_are_discarded() {
    let (old, new) = (Process::vedette(&["--busy-reply-threshold", "50"]), Process::vedette(&[]));
    let (mut to_old, mut to_new, mut caller) = (old.connect(), new.connect(), old.connect());
    lease(&mut to_old, 1, 60_000, 0, 1, &new.address());
    assert!(to_new.line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {}", old.port)).is_ok());
    assert!(to_old.line("SET shared 1").is_ok());
    assert_eq!(to_old.line("WAIT 1 20000"), Reply::Integer(1));
    let script = format!(
        "local function wait() {WAIT_FOR_CLIENTS_SCRIPT} end wait() redis.call('append', KEYS[1], 'y')"
    );
    caller.send(&["EVAL", &script, "1", "ghost", "20"]);
    let mut other = old.connect();
    eventually("the server replies BUSY", || {
        other.line("PING").error().is_some_and(|text| text.starts_with("BUSY"))
    });
    assert!(to_old.line("VEDETTE FENCE g 2").as_array().is_some());
    assert!(to_new.line("VEDETTE PROMOTE g 2").is_ok());
    let (stamp, _) = lease(&mut to_new, 2, 60_000, 0, 0, "");
    assert!(lease(&mut to_new, 2, 60_000, stamp, 0, "").1);
    let order = format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", new.port);
    let _awaited = [(); 20].map(|()| old.connect());
    eventually("the script is over", || old.connect().line(&order).is_ok());
    assert!(to_new.line("SET elsewhere 1").is_ok());
    eventually("it follows", || old.connect().line("GET elsewhere").as_str() == Some("1"));
    same_content(&new, &old);
    assert_eq!(old.connect().line("GET ghost"), Reply::Null);
}

/// Only one replica has the newest writes. It is fenced and must not be promoted.
#[test]
fn fenced_replica_serves_only_partial_resyncs_in_its_own_epoch() {
    let (mut master, holder, candidate) =
        (Process::vedette(&[]), Process::vedette(&[]), Process::vedette(&[]));
    let (mut to_master, mut to_holder, mut to_candidate) =
        (master.connect(), holder.connect(), candidate.connect());
    lease(&mut to_master, 1, 60_000, 0, 1, &holder.address());
    for wire in [&mut to_holder, &mut to_candidate] {
        assert!(wire.line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {}", master.port)).is_ok());
    }
    assert!(to_master.line("SET both 1").is_ok());
    eventually("both follow", || to_candidate.line("GET both").as_str() == Some("1"));
    assert!(to_candidate.line("VEDETTE FENCE g 2").as_array().is_some());
    assert!(to_master.line("SET tail 1").is_ok());
    eventually("only one replica has the write", || to_holder.line("GET tail").as_str() == Some("1"));
    master.kill();
    let fence_reply = to_holder.line("VEDETTE FENCE g 2");
    let offset = fence_reply.as_array().unwrap()[2].clone();

    // A client that no sentinel sent, and a server that does not know the replication ID.
    let foreign = Process::vedette(&[]);
    let mut to_foreign = foreign.connect();
    let mut raw = holder.connect();
    let refused = raw.line("PSYNC ? -1");
    assert!(refused.error().is_some_and(|text| text.starts_with("NOMASTERLINK")), "{refused:?}");
    assert!(to_foreign.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", holder.port)).is_ok());

    assert!(to_candidate.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", holder.port)).is_ok());
    // Includes the master's last message, which is not a write.
    let end = offset.as_integer().map(|end| end.to_string());
    eventually("the candidate has caught up", || info(&mut to_candidate, "master_repl_offset") == end);
    assert_eq!(to_candidate.line("GET tail").as_str(), Some("1"));
    // The supplier's offset is unchanged and both servers report it.
    for wire in [&mut to_holder, &mut to_candidate] {
        let fence_reply = wire.line("VEDETTE FENCE g 3");
        assert_eq!(fence_reply.as_array().unwrap()[2], offset, "{fence_reply:?}");
    }
    assert_eq!(to_foreign.line("DBSIZE"), Reply::Integer(0), "the full sync was refused");
    assert!(to_candidate.line("VEDETTE PROMOTE g 3").is_ok());
}

/// Sentinel commands are served while a script runs; client commands are not.
#[test]
fn lease_is_renewed_during_a_long_script() {
    let master = Process::vedette(&["--busy-reply-threshold", "100"]);
    let (mut sentinel, mut client, mut other) = (master.connect(), master.connect(), master.connect());
    let (mut stamp, _) = lease(&mut sentinel, 1, 60_000, 0, 0, "");
    client.send(&["EVAL", WAIT_FOR_CLIENTS_SCRIPT, "1", "key", "20"]);
    eventually("clients get BUSY", || {
        stamp = lease(&mut sentinel, 1, 60_000, stamp, 0, "").0;
        other.line("PING").error().is_some_and(|error| error.starts_with("BUSY"))
    });
    // Several renewals, each echoing the stamp from the previous reply.
    for _ in 0..3 {
        let (next, has_lease) = lease(&mut sentinel, 1, 60_000, stamp, 0, "");
        assert!(has_lease && next >= stamp);
        stamp = next;
    }
    assert_eq!(info(&mut sentinel, "vedette_vouched_by").as_deref(), Some("lease"));
    assert!(other.line("INFO").error().is_some_and(|error| error.starts_with("BUSY")));
    let follow = sentinel.line("VEDETTE FOLLOW g 2 127.0.0.1 1");
    assert!(
        follow.error().is_some_and(|error| error.starts_with("BUSY")),
        "FOLLOW must not replace the data during a script: {follow:?}"
    );
    let _first: Vec<Wire> = (0..20).map(|_| master.connect()).collect();
    assert_eq!(client.next().expect("an answer").as_str(), Some("over"));
    assert!(client.line("SET key after").is_ok());

    // If the master is fenced during the script, its writes are not acknowledged.
    client.send(&["EVAL", WAIT_FOR_CLIENTS_SCRIPT, "1", "key", "60"]);
    eventually("clients get BUSY again", || {
        other.line("PING").error().is_some_and(|error| error.starts_with("BUSY"))
    });
    let report = sentinel.line("VEDETTE FENCE g 2");
    assert_eq!(report.as_array().map(<[Reply]>::len), Some(7), "{report:?}");
    let _second: Vec<Wire> = (0..60).map(|_| master.connect()).collect();
    let answer = client.next();
    assert_ne!(answer.as_ref().and_then(|reply| reply.as_str()), Some("over"), "{answer:?}");
    eventually("the script is over", || master.connect().line("PING").error().is_none());
    master.connect().assert_closed_by("SET key more");
}

/// The old connection may be broken only on the replica's side and must not count as a second replica.
#[test]
fn reconnected_replica_counts_once() {
    let master = Process::vedette(&[]);
    let (mut sentinel, mut client) = (master.connect(), master.connect());
    let (stamp, _) = lease(&mut sentinel, 1, 60_000, 0, 0, "");
    assert!(lease(&mut sentinel, 1, 60_000, stamp, 0, "127.0.0.1:7001,127.0.0.1:7002").1);
    let connect_replica = |port: u16| {
        let mut replica = master.connect();
        assert!(replica.line("REPLCONF vedette-epoch 1").error().is_none());
        assert!(replica.line(&format!("REPLCONF listening-port {port} capa eof capa psync2")).is_ok());
        replica.send(&["PSYNC", "?", "-1"]);
        replica
    };
    let mut twice = [connect_replica(7001), connect_replica(7001)];
    assert!(client.line("SET a 1").is_ok());
    let mut ack_and_wait = |replicas: &mut [Wire]| {
        for replica in replicas {
            replica.send(&["REPLCONF", "ACK", "1000000"]);
        }
        client.line("WAIT 2 300")
    };
    eventually("WAIT counts one replica", || ack_and_wait(&mut twice) == Reply::Integer(1));
    assert_eq!(ack_and_wait(&mut twice), Reply::Integer(1));
    let mut other = [connect_replica(7002)];
    eventually("WAIT counts two replicas", || ack_and_wait(&mut other) == Reply::Integer(2));
}

/// Otherwise replica readers would stay on the new master indefinitely.
#[test]
fn promoted_replica_disconnects_readers_if_another_replica_exists() {
    let (old, new) = (Process::vedette(&[]), Process::vedette(&[]));
    let (mut to_old, mut to_new) = (old.connect(), new.connect());
    lease(&mut to_old, 1, 60_000, 0, 0, "");
    assert!(to_new.line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {}", old.port)).is_ok());
    eventually("the link comes up", || follows(&new));
    let (mut reader, mut writer, mut idle) = (new.connect(), new.connect(), new.connect());
    for client in [&mut reader, &mut writer] {
        assert_eq!(client.line("GET a"), Reply::Null);
    }
    assert_eq!(idle.line("PING").as_str(), Some("PONG"));
    assert!(to_old.line("VEDETTE FENCE g 2").error().is_none());
    assert!(to_new.line("VEDETTE PROMOTE g 2").error().is_none());
    let (stamp, _) = lease(&mut to_new, 2, 60_000, 0, 0, "");
    lease(&mut to_new, 2, 60_000, stamp, 0, "");
    assert!(writer.line("SET a 1").is_ok());
    assert_eq!(reader.line("GET a").as_str(), Some("1"), "the reader stays while there is no other replica");
    assert!(to_old.line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", new.port)).is_ok());
    assert!(reader.rest().is_empty(), "its connection ends");
    assert!(writer.line("SET a 2").is_ok());
    assert_eq!(idle.line("PING").as_str(), Some("PONG"));
    assert!(to_new.line("PING").error().is_none());
}
