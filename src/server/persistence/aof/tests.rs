//! Tests of how the engine handles AOF writer events, without a disk.

use super::*;
use crate::config::server::ServerConfig;
use crate::server::{Action, Input};
use crate::session::GateDecision;
use crate::stdx::time::Wall;
use queue::Item;
use std::task::Waker;

fn at(ms: u64) -> Now {
    Now { mono: Instant::from_millis(ms), wall: Wall(1_700_000_000_000 + ms) }
}

#[test]
fn failed_fsync_blocks_writes_and_replies_until_rewrite() {
    let mut config = ServerConfig::default();
    config.aof.enabled = true;
    config.aof.fsync = Fsync::Always;
    let mut server = Server::new(config, 7, at(1));
    server.log_opened(100);
    let mut actions = Vec::new();
    server.feed(0, &[b"DEL", b"a"]);
    let hold = server.hold();
    let gate = server.gate();
    let passes = || gate.passage(hold, || Instant::ZERO) == GateDecision::Open;
    server.handle(at(2), Input::Log(AofWriterEvent::Poisoned("input/output error".into())), &mut actions);
    assert!(server.persistence.aof.refuse_write().is_some_and(|why| why.to_string().starts_with("MISCONF")));
    // The rewrite starts after a delay, with a new incremental file.
    let mut now = 2;
    let mut ended = false;
    while !ended {
        now += 100;
        assert!(now < 10_000, "no base was begun");
        actions.clear();
        server.handle(at(now), Input::Tick, &mut actions);
        let parts = actions.iter().filter(|action| matches!(action, Action::SnapshotPart { .. })).count();
        ended = actions.iter().any(|action| matches!(action, Action::SnapshotEnd));
        for _ in 0..parts {
            server.handle(at(now), Input::SnapshotPartWritten, &mut actions);
        }
    }
    server.handle(at(now), Input::SnapshotEnded { result: Ok(()) }, &mut actions);
    let (items, _) = server.log_queue().take(Waker::noop());
    assert!(items.iter().any(|item| matches!(item, Item::Rotate { fresh: true, .. })), "{items:?}");
    assert_eq!(items.back(), Some(&Item::BaseReady));
    server.handle(at(now), Input::Log(AofWriterEvent::Recovered), &mut actions);
    assert!(
        server.persistence.aof.refuse_write().is_some() && !passes(),
        "a successful write must not clear an fsync failure"
    );
    server.handle(at(now), Input::Log(AofWriterEvent::Rewritten(Ok(50))), &mut actions);
    assert!(server.persistence.aof.is_on() && server.persistence.aof.refuse_write().is_none());
    gate.disk_reached(hold.logged);
    assert!(passes());
}

/// One large value (33 MB, for example) must not make concurrent writes fail.
#[test]
fn queue_limit_is_lower_for_a_stalled_disk() {
    let mut config = ServerConfig::default();
    config.aof.enabled = true;
    let mut server = Server::new(config, 7, at(1));
    server.log_opened(100);
    let large = vec![b'x'; 70 << 20];
    let mut now = 1;
    let mut tick = |server: &mut Server, ms: u64| {
        for _ in 0..ms / 100 {
            now += 100;
            server.handle(at(now), Input::Tick, &mut Vec::new());
        }
    };
    tick(&mut server, 5_000);
    server.feed(0, &[b"SET", b"a", &large]);
    tick(&mut server, 1_000);
    assert!(server.persistence.aof.refuse_write().is_none());
    tick(&mut server, 3_000);
    assert!(server.persistence.aof.refuse_write().is_some_and(|why| why.to_string().starts_with("MISCONF")));
    let queue = server.log_queue();
    while let Some(Item::Bytes { bytes, .. }) = queue.take_bytes() {
        queue.done(bytes);
    }
    assert!(server.persistence.aof.refuse_write().is_none());
}

#[test]
fn paused_fsync_releases_replies_without_marking_them_durable() {
    let mut config = ServerConfig::default();
    config.aof.enabled = true;
    config.aof.fsync = Fsync::Always;
    config.aof.no_fsync_on_rewrite = true;
    let mut server = Server::new(config, 7, at(1));
    server.log_opened(100);
    server.feed(0, &[b"DEL", b"a"]);
    let (hold, gate, queue) = (server.hold(), server.gate(), server.log_queue());
    let passes = || gate.passage(hold, || Instant::ZERO) == GateDecision::Open;
    gate.kernel_reached(hold.logged);
    assert!(!passes());
    server.persistence.aof.rewrite.scheduled = true;
    server.consider_rewrite(at(2));
    assert!(queue.policy().paused && passes() && gate.durable() < hold.logged);
    let ended = Input::SnapshotEnded { result: Err("no space left on device".into()) };
    server.handle(at(3), ended, &mut Vec::new());
    assert!(!queue.policy().paused && !passes(), "it waits for the disk again");
}

#[test]
fn rewrite_is_discarded_if_the_data_set_was_replaced() {
    let mut config = ServerConfig::default();
    config.aof.enabled = true;
    let mut server = Server::new(config, 7, at(1));
    server.log_opened(100);
    server.persistence.aof.rewrite.scheduled = true;
    server.consider_rewrite(at(2));
    assert!(server.persistence.aof.rewrite.is_valid());
    server.invalidate_aof(at(3));
    server.base_written(at(4), Ok(()));
    let (items, _) = server.log_queue().take(Waker::noop());
    assert!(!items.contains(&Item::BaseReady), "{items:?}");
    assert!(!server.persistence.aof.is_on(), "another one is needed");
}

/// Otherwise clients get no replies while the sentinels see a healthy master.
#[test]
fn hung_disk_is_treated_as_failed() {
    for fsync in [Fsync::Always, Fsync::EverySecond] {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        config.aof.fsync = fsync;
        let mut server = Server::new(config, 7, at(1));
        server.log_opened(100);
        let gate = server.gate();
        let mut now = 1;
        let mut pass = |server: &mut Server, seconds: u64| {
            for _ in 0..seconds * 10 {
                now += 100;
                server.handle(at(now), Input::Tick, &mut Vec::new());
            }
        };
        pass(&mut server, 20);
        server.feed(0, &[b"DEL", b"a"]);
        let logged = server.hold().logged;
        gate.kernel_reached(logged);
        pass(&mut server, 3);
        assert!(server.persistence.aof.refuse_write().is_none(), "a slow disk is tolerated");
        pass(&mut server, 5);
        assert!(
            server.persistence.aof.refuse_write().is_some_and(|why| why.to_string().starts_with("MISCONF"))
        );
        gate.disk_reached(logged);
        pass(&mut server, 1);
        assert!(server.persistence.aof.refuse_write().is_none());
    }
}
