//! Tests of the limits, backoff and accounting of outgoing links.

use super::outbound::{Audience, Counters, FAILED_LINK_BYTES_MAX, LinkContext, Outbound, PeerStatus};
use crate::base::model::Address;
use crate::base::stdx::buffer::BufferCounter;
use crate::base::stdx::time::Instant;
use crate::server::Action;
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkId, LinkIds};
use bytes::Bytes;

const HANDSHAKE: Bytes = Bytes::from_static(b"hello");
const LINK_BYTES_MAX: usize = 100;

#[derive(Default)]
struct Sender {
    outbound: Outbound,
    link_ids: LinkIds,
    now_ms: u64,
    link_bytes_max: Option<usize>,
    is_failed: bool,
}

impl Sender {
    /// Peers listen on ports 1 to `count`. The first is in the sender's shard.
    fn with_peers(count: u16) -> Self {
        let mut sender = Sender::default();
        sender.set_peers(count);
        sender
    }

    fn run(&mut self, step: impl FnOnce(&mut Outbound, &mut LinkContext<'_>)) -> Vec<LinkAction> {
        let (now, mut actions) = (Instant::from_millis(self.now_ms), Vec::new());
        let (buffers, link_ids) = (&BufferCounter::default(), &mut self.link_ids);
        let link_bytes_max = self.link_bytes_max.unwrap_or(LINK_BYTES_MAX);
        step(
            &mut self.outbound,
            &mut LinkContext { now, link_bytes_max, buffers, link_ids, actions: &mut actions },
        );
        let link = |action| if let Action::Link(action) = action { Some(action) } else { None };
        actions.into_iter().filter_map(link).collect()
    }

    fn set_peers(&mut self, count: u16) -> Vec<LinkAction> {
        let status = |port| PeerStatus { is_in_own_shard: port == 1, is_failed: self.is_failed };
        let peers = (1..=count).map(|port| (Address::new("127.0.0.1", port), status(port))).collect();
        self.run(|outbound, context| outbound.set_peers(context, HANDSHAKE, peers))
    }

    fn send(&mut self, audience: Audience, bytes: usize) -> Vec<LinkAction> {
        self.run(|outbound, context| outbound.send(context, audience, vec![b'x'; bytes].into(), 1))
    }

    fn event(&mut self, event: LinkEvent) -> Vec<LinkAction> {
        self.run(|outbound, context| outbound.on_event(context, &event))
    }

    fn receive(&mut self, link: LinkId, bytes: &[u8]) -> Vec<LinkAction> {
        self.event(LinkEvent::Received { link, bytes: Bytes::copy_from_slice(bytes) })
    }

    fn written(&mut self, link: LinkId, bytes: usize) {
        self.event(LinkEvent::Written { link, bytes });
    }

    fn accept(&mut self, link: LinkId) -> Vec<LinkAction> {
        self.written(link, HANDSHAKE.len());
        self.receive(link, b"+OK\r\n")
    }
}

#[test]
fn link_opens_on_demand_and_messages_wait_for_the_handshake() {
    let mut sender = Sender::with_peers(2);
    let open = LinkAction::Open { link: 1, address: Address::new("127.0.0.1", 1) };
    assert_eq!(sender.send(Audience::OwnShard, 3), [open, LinkAction::Send { link: 1, bytes: HANDSHAKE }]);
    assert_eq!(sender.receive(1, b"+O"), []);
    assert_eq!(sender.receive(1, b"K\r\n"), [LinkAction::Send { link: 1, bytes: "xxx".into() }]);
    sender.written(1, HANDSHAKE.len() + 2);
    assert_eq!((sender.outbound.counters().sent, sender.outbound.buffered_bytes()), (0, 3));
    sender.written(1, 1);
    assert_eq!((sender.outbound.counters().sent, sender.outbound.buffered_bytes()), (1, 0));
}

#[test]
fn full_link_drops_new_messages_until_it_has_room() {
    let mut sender = Sender::with_peers(1);
    sender.send(Audience::All, 150);
    assert_eq!(sender.accept(1).len(), 1, "a message larger than the limit is sent");
    assert_eq!(sender.send(Audience::All, 1), []);
    assert_eq!(sender.send(Audience::All, 1), []);
    sender.written(1, 150);
    assert_eq!(sender.send(Audience::All, 1).len(), 1);
    assert_eq!(sender.outbound.counters(), Counters { sent: 1, dropped: 2, limit_exceeded: 1 });
}

#[test]
fn shared_batch_counts_once_and_total_limit_closes_the_longest_queue() {
    let mut sender = Sender::with_peers(9);
    sender.send(Audience::OtherShards, 90);
    assert_eq!(sender.outbound.buffered_bytes(), 90);
    sender.send(Audience::OwnShard, 350);
    assert_eq!(sender.send(Audience::OtherShards, 1), [LinkAction::Close { link: 9 }]);
    assert_eq!(sender.outbound.buffered_bytes(), 91);
    assert_eq!(sender.outbound.counters(), Counters { sent: 0, dropped: 1, limit_exceeded: 1 });
}

#[test]
fn failed_server_loses_its_queue_and_gets_messages_only_while_it_reads() {
    let mut sender = Sender { link_bytes_max: Some(usize::MAX), ..Sender::with_peers(1) };
    sender.send(Audience::All, 2 * FAILED_LINK_BYTES_MAX);
    sender.is_failed = true;
    assert_eq!(sender.set_peers(1), [LinkAction::Close { link: 1 }]);
    assert_eq!(sender.outbound.buffered_bytes(), 0);
    sender.now_ms += 1000;
    (0..10).for_each(|_| drop(sender.send(Audience::All, FAILED_LINK_BYTES_MAX / 2)));
    assert_eq!((sender.set_peers(1), sender.outbound.buffered_bytes()), (vec![], FAILED_LINK_BYTES_MAX));
    assert_eq!(sender.accept(2).len(), 2);
    sender.written(2, FAILED_LINK_BYTES_MAX);
    assert_eq!(sender.send(Audience::All, 1).len(), 1);
    assert_eq!(sender.outbound.counters(), Counters { sent: 2, dropped: 9, limit_exceeded: 0 });
}

#[test]
fn backoff_doubles_up_to_one_second() {
    let mut sender = Sender::with_peers(1);
    sender.send(Audience::All, 1);
    for (link, backoff_ms) in (1..).zip([50, 100, 200, 400, 800, 1000, 1000]) {
        sender.event(LinkEvent::Closed { link, reason: "refused".into() });
        sender.now_ms += backoff_ms - 1;
        assert_eq!(sender.send(Audience::All, 1), []);
        sender.now_ms += 1;
        assert_eq!(sender.run(|outbound, context| outbound.retry(context)).len(), 2);
    }
    assert_eq!(sender.accept(8).len(), 1, "only the message since the last failure is left");
}

#[test]
fn link_closes_when_its_server_leaves_the_map() {
    let mut sender = Sender::with_peers(2);
    sender.send(Audience::All, 1);
    assert_eq!(sender.set_peers(1), [LinkAction::Close { link: 2 }]);
    assert_eq!(sender.accept(2), [], "late events are ignored");
    assert_eq!(sender.accept(1).len(), 1);
}

#[test]
fn any_reply_but_the_first_ok_closes_the_link() {
    let mut rng = crate::base::stdx::Rng::with_seed(1);
    let random = (0..200).map(|_| (0..600).map(|_| rng.u8(..)).collect());
    let replies = [b"-WRONGCLUSTER no\r\n".to_vec(), b"+OK\r\n+OK\r\n".to_vec(), vec![b'x'; 100_000]];
    for reply in replies.into_iter().chain(random) {
        let mut sender = Sender::with_peers(1);
        sender.send(Audience::All, 1);
        assert_eq!(sender.receive(1, &reply), [LinkAction::Close { link: 1 }]);
        assert_eq!(sender.outbound.buffered_bytes(), 0);
    }
}
