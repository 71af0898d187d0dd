//! Table tests of the objective verdict on a master.

use super::*;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::{Decision, Entry};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Link;

/// Group `m`, down-after 5 s, quorum 2; master h:1, replica h:2; one peer.
struct Fixture {
    ledger: Ledger,
    registry: Registry,
    peers: BTreeMap<NodeId, Peer>,
}

const NOW: Instant = Instant::from_millis(100_000);

fn ago(ms: u64) -> Instant {
    Instant::from_millis(100_000 - ms)
}

fn fixture() -> Fixture {
    let mut ledger = Ledger::default();
    let group = "m".to_owned();
    let settings = Settings::with_quorum(2);
    let decisions = vec![
        Decision::Monitor {
            group: group.clone(),
            address: Address::new("h", 1),
            settings,
            configured: false,
        },
        Decision::AddReplica { group, address: Address::new("h", 2) },
    ];
    ledger.apply(1, &Entry { at_ms: 0, by: 1, decisions });
    let mut registry = Registry::default();
    for port in [1, 2] {
        let mut instance = Instance::new("m", NOW);
        instance.link = Link::Up;
        registry.insert(Address::new("h", port), instance);
    }
    Fixture { ledger, registry, peers: BTreeMap::from([(2, Peer::default())]) }
}

impl Fixture {
    fn master(&mut self) -> &mut Instance {
        self.registry.get_mut(&Address::new("h", 1)).unwrap()
    }

    fn set_replica_info(&mut self, asked_ms_ago: u64, link: &str, streamed_ms_ago: u64) {
        let text = format!("role:slave\nmaster_host:h\nmaster_port:1\nmaster_link_status:{link}\n");
        let replica = self.registry.get_mut(&Address::new("h", 2)).unwrap();
        replica.last_known_info = InstanceInfo::read(&text, ago(asked_ms_ago), 0);
        replica.streamed_at = Some(ago(streamed_ms_ago));
    }

    fn set_peer_view(&mut self, sdown: bool, absent_ms: Option<u64>) {
        let peer = self.peers.get_mut(&2).unwrap();
        peer.views_at = Some(ago(50));
        peer.views = vec![View {
            group: "m".into(),
            instance: Address::new("h", 1),
            silent_ms: 0,
            sdown,
            absent_ms,
            restarted: false,
            streamed_ms: None,
            link_up: None,
        }];
    }

    fn verdict(&self) -> Verdict {
        evaluate(&self.ledger.groups["m"], &self.registry, &self.peers, NOW)
    }
}

#[test]
fn silence_needs_down_after_and_a_quorum() {
    let mut fixture = fixture();
    assert_eq!(fixture.verdict(), Verdict::Well);
    fixture.set_replica_info(100, "down", 20_000);
    fixture.master().valid_at = ago(4000);
    fixture.set_peer_view(true, None);
    assert_eq!(fixture.verdict(), Verdict::Suspect);
    fixture.master().valid_at = ago(5001);
    assert_eq!(fixture.verdict(), Verdict::Down { votes: 2 });
    fixture.set_peer_view(false, None);
    assert_eq!(fixture.verdict(), Verdict::Suspect);
}

#[test]
fn streaming_replica_makes_master_unreachable_not_down() {
    let mut fixture = fixture();
    fixture.master().valid_at = ago(9000);
    fixture.set_peer_view(true, None);
    fixture.set_replica_info(100, "up", 200);
    assert_eq!(fixture.verdict(), Verdict::Unreachable);
    fixture.set_replica_info(100, "up", 5001);
    assert_eq!(fixture.verdict(), Verdict::Down { votes: 2 });
}

#[test]
fn crash_verdict_needs_replica_confirmation() {
    let mut fixture = fixture();
    fixture.master().refused_since = Some(ago(400));
    fixture.set_peer_view(false, Some(350));
    // A replica report from before the refusal does not count.
    fixture.set_replica_info(500, "down", 600);
    assert_eq!(fixture.verdict(), Verdict::Suspect);
    fixture.set_replica_info(100, "up", 100);
    assert_eq!(fixture.verdict(), Verdict::Suspect);
    fixture.set_replica_info(100, "down", 600);
    assert_eq!(fixture.verdict(), Verdict::Crashed { votes: 2 });
    // One sentinel alone, or one that only just saw it, is not enough.
    fixture.set_peer_view(false, Some(299));
    assert_eq!(fixture.verdict(), Verdict::Suspect);
}
