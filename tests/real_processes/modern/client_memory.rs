//! `maxmemory-clients`: what counts as a client's memory, and that clients are evicted before keys.

use super::clients::info_number;
use crate::support::{Process, eventually};
use vedette::base::resp::Reply;

#[test]
fn slow_readers_lose_their_connections_and_no_key_is_evicted() {
    let server = Process::vedette(&["--maxmemory-policy", "allkeys-lru", "--maxmemory-clients", "3mb"]);
    let mut admin = server.connect();
    let value = "x".repeat(100_000);
    for key in 0..50 {
        assert!(admin.ask(&["SET", &key.to_string(), &value]).is_ok());
    }
    let limit = info_number(&mut admin, "used_memory") + (6 << 20);
    assert!(admin.line(&format!("CONFIG SET maxmemory {limit}")).is_ok());
    let mut readers: Vec<_> = (0..20).map(|_| server.connect()).collect();
    eventually("slow readers are evicted", || {
        for reader in &mut readers {
            // The write fails once the reader has been evicted.
            let _ = reader.try_send_raw(&b"GET 0\r\n".repeat(10));
        }
        info_number(&mut admin, "evicted_clients") >= 15
    });
    assert_eq!(info_number(&mut admin, "evicted_keys"), 0);
}

#[test]
fn invalidations_of_evicted_keys_do_not_empty_the_cache() {
    let server = Process::vedette(&["--maxmemory-policy", "allkeys-lru"]);
    let mut admin = server.connect();
    let mut writer = server.connect();
    let mut write_pipelines = |pipelines: std::ops::Range<usize>| {
        for pipeline in pipelines {
            let set = |key| format!("SET {:0100} {key:0100}\r\n", pipeline * 100 + key);
            writer.send_raw(String::from_iter((0..100).map(set)).as_bytes());
            assert!((0..100).all(|_| writer.next().unwrap().is_ok()));
        }
    };
    write_pipelines(0..200);
    for _ in 0..10 {
        let mut tracker = server.connect();
        tracker.line("HELLO 3");
        assert!(tracker.line("CLIENT TRACKING ON BCAST").is_ok());
        std::thread::spawn(move || while tracker.next().is_some() {});
    }
    let limit = info_number(&mut admin, "used_memory");
    assert!(admin.line(&format!("CONFIG SET maxmemory {limit}")).is_ok());
    write_pipelines(200..220);
    let evicted = info_number(&mut admin, "evicted_keys");
    assert!((1..10_000).contains(&evicted), "{evicted} keys were evicted for 2,000 new ones");
}

#[test]
fn watched_keys_subscriptions_and_prefixes_count() {
    let server = Process::vedette(&["--maxmemory-clients", "200kb"]);
    let commands: [&[&str]; 5] = [
        &["WATCH"],
        &["SUBSCRIBE"],
        &["PSUBSCRIBE"],
        &["SSUBSCRIBE"],
        &["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX"],
    ];
    for command in commands {
        let mut wire = server.connect();
        let is_answered =
            |number: &usize| wire.try_ask(&[command, &[&format!("{number:01000}")]].concat()).is_some();
        let answered = (0..200).take_while(is_answered).count();
        assert!((50..200).contains(&answered), "{command:?}: {answered}");
    }
    let mut wire = server.connect();
    let name = "x".repeat(1000);
    for _ in 0..120 {
        for command in ["WATCH", "UNWATCH", "SUBSCRIBE", "UNSUBSCRIBE"] {
            let argv = [command, name.as_str()];
            assert!(
                wire.try_ask(&argv[..if command == "UNWATCH" { 1 } else { 2 }]).is_some(),
                "memory is released"
            );
        }
    }
    assert_eq!(info_number(&mut wire, "evicted_clients"), 5);
}

#[test]
fn large_requests_and_transactions_do_not_run() {
    let server = Process::vedette(&["--maxmemory-clients", "3000000"]);
    let large = "x".repeat(3_500_000);
    assert_eq!(server.connect().try_ask(&["SET", "k", &large]), None);
    let mut wire = server.connect();
    wire.line("MULTI");
    let queued = (0..5).take_while(|_| wire.try_ask(&["SET", "k", &large[..750_000]]).is_some()).count();
    assert_eq!(queued, 3);
    let mut exempt = server.connect();
    assert_eq!(exempt.line("DBSIZE"), Reply::Integer(0));
    exempt.line("CLIENT NO-EVICT ON");
    assert!(exempt.ask(&["SET", "k", &large]).is_ok());
}
