//! The modelled network: ordered channels with delay, one-way blocks, slow links and loss. Non-stream
//! messages can also be duplicated and reordered. Payloads are opaque.
//!
//! A block either drops messages or holds them until the partition heals, as TCP does. Late delivery is the
//! harder case, so it is the default.

use std::collections::BTreeMap;
use std::ops::Range;
use vedette::base::stdx::Rng;

/// A host: sentinels, data nodes and the client each have their own.
pub type Host = usize;
/// Initial delay before a lost segment is retransmitted.
const RETRANSMIT_US: u64 = 200_000;
/// Maximum wait for one segment. A real connection would be replaced by then; the model continues the old one
/// instead.
const RETRANSMIT_MAX_US: u64 = 2_000_000;

/// A network fault. The same value is used to end it.
#[derive(Clone, Debug)]
pub enum NetworkFault {
    Blocks { pairs: Vec<(Host, Host)>, lose: bool },
    Slow { pairs: Vec<(Host, Host)>, most_us: u64 },
    Delay { most_us: u64 },
    Loss { percent: u32 },
    HostLoss { host: Host, percent: u32 },
    Duplicate { percent: u32 },
    Reorder { percent: u32 },
}

pub struct Network {
    rng: Rng,
    hosts: usize,
    delay_us: (u64, u64),
    holds: Vec<u16>,
    loses: Vec<u16>,
    slow_us: Vec<u64>,
    /// A constant one-way delay. It does not count as a fault and never heals.
    distance_us: Vec<u64>,
    extra_us: u64,
    loss: u32,
    host_loss: Vec<u32>,
    duplicate: u32,
    reorder: u32,
    /// Latest delivery time per channel and direction: order is kept.
    last: BTreeMap<(u64, Host, Host), u64>,
    /// By link, from when until when its slowest recent stream segment is in transit.
    slowest_us: Vec<Range<u64>>,
}

pub enum Delivery {
    /// Arrives at this time.
    At(u64),
    Twice(u64, u64),
    Held,
    Lost,
}

impl Network {
    pub fn new(seed: u64, hosts: usize) -> Self {
        let mut rng = Rng::with_seed(seed);
        let delay_us = match rng.u32(0..4) {
            0 => (50, 200),
            1 => (100, 2_000),
            2 => (1_000, 10_000),
            _ => (200, 1_000),
        };
        Network {
            rng,
            hosts,
            delay_us,
            holds: vec![0; hosts * hosts],
            loses: vec![0; hosts * hosts],
            slow_us: vec![0; hosts * hosts],
            distance_us: vec![0; hosts * hosts],
            extra_us: 0,
            loss: 0,
            host_loss: vec![0; hosts],
            duplicate: 0,
            reorder: 0,
            last: BTreeMap::new(),
            slowest_us: vec![0..0; hosts * hosts],
        }
    }

    fn link_index(&self, from: Host, to: Host) -> usize {
        from * self.hosts + to
    }

    pub fn set_round_trip(&mut self, a: Host, b: Host, round_trip_us: u64) {
        for link in [self.link_index(a, b), self.link_index(b, a)] {
            self.distance_us[link] = round_trip_us / 2;
        }
    }

    pub fn distance_us(&self, from: Host, to: Host) -> u64 {
        self.distance_us[self.link_index(from, to)]
    }

    pub fn is_blocked(&self, from: Host, to: Host) -> bool {
        self.holds[self.link_index(from, to)] + self.loses[self.link_index(from, to)] > 0
    }

    pub fn reachable(&self, a: Host, b: Host) -> bool {
        !self.is_blocked(a, b) && !self.is_blocked(b, a)
    }

    /// Whether the path between `a` and `b` is free of faults.
    pub fn is_fault_free(&self, a: Host, b: Host) -> bool {
        self.reachable(a, b)
            && self.slow_us[self.link_index(a, b)] + self.slow_us[self.link_index(b, a)] + self.extra_us == 0
            && self.loss_between(a, b) + self.duplicate + self.reorder == 0
    }

    /// Whether streams between `a` and `b` get through, and no segment in transit takes longer than `most_us`.
    pub fn delivers_within(&self, a: Host, b: Host, most_us: u64, now_us: u64) -> bool {
        let is_stalled = |link: usize| {
            let transit = &self.slowest_us[link];
            transit.contains(&now_us) && transit.end - transit.start > most_us
        };
        self.reachable(a, b) && !is_stalled(self.link_index(a, b)) && !is_stalled(self.link_index(b, a))
    }

    fn record_transit(&mut self, from: Host, to: Host, transit: Range<u64>) {
        let link = self.link_index(from, to);
        let slowest = &mut self.slowest_us[link];
        if slowest.end <= transit.start || transit.end - transit.start >= slowest.end - slowest.start {
            *slowest = transit;
        }
    }

    fn loss_between(&self, a: Host, b: Host) -> u32 {
        self.loss + self.host_loss[a].max(self.host_loss[b])
    }

    pub fn begin(&mut self, fault: &NetworkFault) {
        self.change(fault, true);
    }

    pub fn end(&mut self, fault: &NetworkFault) {
        self.change(fault, false);
    }

    fn change(&mut self, fault: &NetworkFault, begins: bool) {
        let step = |value: &mut u32, by: u32| *value = if begins { *value + by } else { *value - by };
        match fault {
            NetworkFault::Blocks { pairs, lose } => {
                for &(from, to) in pairs {
                    let link = self.link_index(from, to);
                    let count = if *lose { &mut self.loses[link] } else { &mut self.holds[link] };
                    *count = if begins { *count + 1 } else { *count - 1 };
                }
            }
            // If two overlap on one link, ending the later one ends both.
            NetworkFault::Slow { pairs, most_us } => {
                for &(from, to) in pairs {
                    let link = self.link_index(from, to);
                    self.slow_us[link] = if begins { *most_us } else { 0 };
                }
            }
            NetworkFault::Delay { most_us } => self.extra_us = if begins { *most_us } else { 0 },
            NetworkFault::Loss { percent } => step(&mut self.loss, *percent),
            NetworkFault::HostLoss { host, percent } => step(&mut self.host_loss[*host], *percent),
            NetworkFault::Duplicate { percent } => step(&mut self.duplicate, *percent),
            NetworkFault::Reorder { percent } => step(&mut self.reorder, *percent),
        }
    }

    pub fn delay(&mut self, from: Host, to: Host) -> u64 {
        let (low, high) = self.delay_us;
        let mut delay = self.rng.u64(low..=high) + self.distance_us(from, to);
        let most = self.slow_us[self.link_index(from, to)] + self.extra_us;
        if most > 0 {
            delay += self.rng.u64(most / 8..=most);
        }
        delay
    }

    /// Decides the delivery of a message. Streams stay ordered, so a lost segment delays all later ones. Peer
    /// frames may also be lost, duplicated or reordered.
    pub fn send(&mut self, now_us: u64, channel: u64, from: Host, to: Host, stream: bool) -> Delivery {
        if self.loses[self.link_index(from, to)] > 0 {
            return Delivery::Lost;
        }
        if self.holds[self.link_index(from, to)] > 0 {
            return Delivery::Held;
        }
        let mut at = now_us + self.delay(from, to);
        let loss = self.loss_between(from, to);
        if loss > 0 {
            let (mut again_us, latest) = (RETRANSMIT_US, at + RETRANSMIT_MAX_US);
            while at < latest && self.rng.u32(0..100) < loss {
                if !stream {
                    return Delivery::Lost;
                }
                at += again_us;
                again_us = (again_us * 2).min(RETRANSMIT_US * 8);
            }
        }
        if !stream && self.reorder > 0 && self.rng.u32(0..100) < self.reorder {
            return Delivery::At(at + self.rng.u64(0..60_000));
        }
        let last = self.last.entry((channel, from, to)).or_insert(0);
        *last = at.max(*last + 1);
        if !stream && self.duplicate > 0 && self.rng.u32(0..100) < self.duplicate {
            return Delivery::Twice(*last, *last + self.rng.u64(0..400_000));
        }
        let at = *last;
        if stream {
            self.record_transit(from, to, now_us..at);
        }
        Delivery::At(at)
    }
}

#[test]
fn only_a_block_or_a_late_segment_makes_a_host_unreachable() {
    let delivers_during = |fault: NetworkFault, now_us| {
        let mut network = Network::new(1, 2);
        network.begin(&fault);
        network.send(0, 0, 0, 1, true);
        network.delivers_within(1, 0, 250_000, now_us)
    };
    assert!(delivers_during(NetworkFault::Reorder { percent: 100 }, 0));
    assert!(delivers_during(NetworkFault::Duplicate { percent: 100 }, 0));
    assert!(delivers_during(NetworkFault::Delay { most_us: 150_000 }, 0));
    assert!(delivers_during(NetworkFault::Loss { percent: 1 }, 0));
    assert!(!delivers_during(NetworkFault::Blocks { pairs: vec![(0, 1)], lose: false }, 0));
    assert!(!delivers_during(NetworkFault::Loss { percent: 100 }, RETRANSMIT_MAX_US));
    assert!(delivers_during(NetworkFault::Loss { percent: 100 }, 2 * RETRANSMIT_MAX_US), "it has arrived");
}
