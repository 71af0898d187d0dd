//! Tests of the component alone.

use super::*;
use crate::base::config::server::compatibility::Compatibility;
use crate::base::resp::Argv;
use crate::base::stdx::time::Duration;
use crate::data::store::stream::group::Group;
use crate::data::store::stream::node::NodeLimits;
use crate::data::store::{Stream, StreamId, Value};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

const POP: Kind = Kind::Pop("RPOP");
const READ: Kind = Kind::Read { group: false };
const READ_GROUP: Kind = Kind::Read { group: true };

fn block(blocking: &mut Blocking, cx: &mut Context, kind: Kind, line: &str) -> SessionId {
    let (now, address) = (cx.started, SocketAddr::from((Ipv4Addr::LOCALHOST, 5)));
    let id = cx.hub.open(now, address, address, Arc::default()).unwrap();
    let mut session = cx.hub.take(id).unwrap();
    let argv: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    blocking.block(
        cx,
        &mut session,
        now,
        now.mono + Duration::from_millis(100),
        Request::parse(kind, &argv).unwrap().unwrap(),
    );
    cx.hub.put_back(session);
    id
}

#[test]
fn timeout_releases_only_the_keys_of_its_client() {
    let (mut blocking, mut cx) = (Blocking::default(), Context::for_test());
    let ids = ["BRPOP a b a 1", "BRPOP b 2"].map(|line| block(&mut blocking, &mut cx, POP, line));
    let later = Now { mono: cx.started.mono + Duration::from_secs(1), ..cx.started };
    blocking.expire(&mut cx, later);
    assert_eq!(ids.map(|id| cx.hub.session(id).unwrap().outbox.take().0), ["*-1\r\n", ""]);
    assert_eq!((blocking.len(), blocking.keys(), blocking.with_timeout()), (1, 1, 1));
}

#[test]
fn missing_key_retries_only_consumers_of_groups() {
    let (mut blocking, mut cx) = (Blocking::default(), Context::for_test());
    let first = block(&mut blocking, &mut cx, READ_GROUP, "XREADGROUP GROUP g c BLOCK 0 STREAMS a >");
    block(&mut blocking, &mut cx, READ, "XREAD BLOCK 0 STREAMS a $");
    block(&mut blocking, &mut cx, POP, "BRPOP a 0");
    let second = block(&mut blocking, &mut cx, READ_GROUP, "XREADGROUP GROUP g c BLOCK 0 STREAMS a a > >");
    for db in [0, 0, 1] {
        blocking.signal(db, b"a");
    }
    let mut ready = blocking.next_ready().unwrap();
    let retries = std::iter::from_fn(|| blocking.next_retry(&cx.keyspace, &mut ready));
    assert_eq!(retries.map(|retry| retry.id).collect::<Vec<_>>(), [first, second]);
    assert!(!blocking.has_ready());
}

#[test]
fn consumer_reads_all_its_streams_only_if_it_may_get_a_reply() {
    let (whole, narrow) =
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >", "XREADGROUP GROUP g c BLOCK 0 STREAMS b >");
    let entry = StreamId::new(1, 0);
    for (compatibility, group, last_id, changed, want) in [
        (Compatibility::Default, "g", entry, "b", narrow),
        (Compatibility::Default, "g", entry, "ba", narrow),
        (Compatibility::Latest, "g", entry, "b", narrow),
        (Compatibility::Latest, "g", entry, "ba", whole),
        (Compatibility::Default, "g", StreamId::ZERO, "b", whole),
        (Compatibility::Default, "other", entry, "b", whole),
    ] {
        let (mut blocking, mut cx, mut stream) =
            (Blocking::default(), Context::for_test(), Stream::default());
        cx.config.compatibility = compatibility;
        stream.push(entry, &[b"f", b"v"], NodeLimits { bytes: 0, entries: 4 });
        stream.add_group(group.as_bytes(), Group::new(last_id, None));
        cx.keyspace.insert(0, b"b", Value::Stream(Box::new(stream)), None);
        block(&mut blocking, &mut cx, READ_GROUP, whole);
        changed.bytes().for_each(|key| blocking.signal(0, &[key]));
        let ready = blocking.next_ready().unwrap();
        let mut argv: Argv<'_> = whole.split(' ').map(str::as_bytes).collect();
        blocking.narrow_group_read(&cx, cx.started, &ready, &mut argv);
        assert_eq!(argv.join(&b' '), want.as_bytes(), "{compatibility:?}, {group}, {last_id}, {changed}");
    }
}

#[test]
fn only_an_earlier_deadline_wakes_the_event_loop() {
    let (mut blocking, mut cx) = (Blocking::default(), Context::for_test());
    for (timeout, wakes) in [("0", false), ("2", false), ("0.05", true), ("0.06", false), ("0.04", true)] {
        block(&mut blocking, &mut cx, POP, &format!("BRPOP a {timeout}"));
        assert_eq!(std::mem::take(&mut blocking.needs_wakeup), wakes, "{timeout}");
    }
}

#[test]
fn close_timeouts_share_a_wakeup() {
    let (mut blocking, mut cx) = (Blocking::default(), Context::for_test());
    for ms in 0..10 {
        block(&mut blocking, &mut cx, POP, &format!("BRPOP a 1.00{ms}"));
    }
    for (after_ms, still_blocked) in [(1000, 9), (1020, 0)] {
        let now = Now { mono: cx.started.mono + Duration::from_millis(after_ms), ..cx.started };
        assert_eq!(blocking.next_wakeup(), Some(now.mono));
        blocking.expire(&mut cx, now);
        assert_eq!(blocking.len(), still_blocked);
    }
}
