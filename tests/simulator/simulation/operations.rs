//! Operations worlds simulate routine operational events. Servers return at new addresses, another
//! installation gets the old ones, an operator runs Redis' own FAILOVER, a replica cannot apply a command, or
//! the only up-to-date replica has priority 0. Half of these worlds also get the usual faults.

use super::data_node::DataNode;
use super::schedule::{Fault, Kind, Plan, When, Who, draw_timed};
use super::seeds::seeds;
use super::sweep::sweep;
use std::fmt;
use vedette::base::stdx::Rng;

/// How the servers of an operations world are set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    /// The first master is bundled and the other servers are stock.
    pub mixed: bool,
    /// The last server has replica priority 0, if there are at least three.
    pub priority_zero: bool,
    /// Entries in the replication backlog; 0: unlimited.
    pub backlog: u64,
    pub other: Option<Other>,
}

/// A second installation with the same group name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Other {
    pub bundled: bool,
    pub epoch: u64,
}

impl Deployment {
    pub fn configure(&self, node: &mut DataNode, index: usize, nodes: usize) {
        node.detailed = true;
        node.bundled |= self.mixed && index == 0;
        node.backlog_size = Some(self.backlog).filter(|size| *size > 0);
        if self.priority_zero && nodes >= 3 && index == nodes - 1 {
            node.priority = 0;
        }
    }

    /// Reads one `NAME=VALUE` of a schedule's plan line.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = |text: &str| text.parse::<u64>().map_err(|_| format!("`{name}={value}`: no number"));
        let truth = || value.parse::<bool>().map_err(|_| format!("`{name}={value}`: true or false"));
        match name {
            "mixed" => self.mixed = truth()?,
            "priority-zero" => self.priority_zero = truth()?,
            "backlog" => self.backlog = number(value)?,
            "other" => {
                self.other = match (value, value.strip_prefix("bundled@")) {
                    ("none", _) => None,
                    ("stock", _) => Some(Other { bundled: false, epoch: 0 }),
                    (_, Some(epoch)) => Some(Other { bundled: true, epoch: number(epoch)? }),
                    _ => return Err(format!("`other={value}`: none, stock or bundled@EPOCH")),
                }
            }
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "mixed={} priority-zero={} backlog={} other=",
            self.mixed, self.priority_zero, self.backlog
        )?;
        match self.other {
            None => f.write_str("none"),
            Some(Other { bundled: false, .. }) => f.write_str("stock"),
            Some(Other { epoch, .. }) => write!(f, "bundled@{epoch}"),
        }
    }
}

impl Plan {
    pub fn operations(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0xd6e8_feb8_6659_fd93);
        let (bundled, nodes) = (rng.bool(), [2, 3, 3, 3, 3, 4, 5][rng.usize(0..7)]);
        let other = match (bundled, rng.u32(0..8)) {
            (_, 0..=2) => None,
            (true, 3) | (false, 3..=6) => Some(Other { bundled: false, epoch: 0 }),
            // Below and above every epoch that the group reaches.
            _ => Some(Other { bundled: true, epoch: [1, 1000][rng.usize(0..2)] }),
        };
        let deployment = Deployment {
            mixed: !bundled && rng.u32(0..4) == 0,
            priority_zero: nodes >= 3 && rng.u32(0..3) == 0,
            backlog: [0, 8, 100][rng.usize(0..3)],
            other,
        };
        Plan {
            nodes,
            bundled,
            safe: rng.u32(0..8) != 0,
            down_after_ms: [500, 1000, 2000, 5000][rng.usize(0..4)],
            chaos_ms: rng.u64(10_000..30_000),
            deployment: Some(deployment),
            ..Plan::calm(seed)
        }
    }
}

pub fn draw(plan: &Plan, deployment: &Deployment) -> Vec<Fault> {
    let rng = Rng::with_seed(plan.seed ^ 0xa076_1d64_78bd_642f);
    let mut draw = Draw { plan, deployment, rng, faults: Vec::new() };
    if draw.rng.bool() {
        draw.faults = draw_timed(plan, &mut draw.rng, 2_000, 9_000);
        // A disk that fakes syncs suspends the checks, and a server removed by SENTINEL RESET need not be
        // found again.
        draw.faults.retain(|fault| !matches!(fault.kind, Kind::DiskLies | Kind::Reset));
    }
    let mut at_ms = draw.rng.u64(500..3_000);
    while at_ms < plan.chaos_ms {
        at_ms += draw.episode(at_ms) + draw.rng.u64(1_000..9_000);
    }
    draw.faults.retain(|fault| fault.at_ms < plan.chaos_ms);
    draw.faults.sort_by_key(|fault| fault.at_ms);
    draw.faults
}

struct Draw<'a> {
    plan: &'a Plan,
    deployment: &'a Deployment,
    rng: Rng,
    faults: Vec<Fault>,
}

impl Draw<'_> {
    /// Adds one operation with the faults that make it dangerous. Returns roughly how long it takes.
    fn episode(&mut self, at_ms: u64) -> u64 {
        let nodes = self.plan.nodes;
        let node = self.rng.usize(0..nodes);
        let who = if self.rng.bool() { Who::Master } else { Who::Node(node) };
        let (options, down_ms) = (self.rng.i64(0..8), self.rng.u64(50..1_500));
        match self.rng.u32(0..12) {
            0..=3 if self.deployment.priority_zero => self.priority_zero_ahead(at_ms),
            0..=1 | 4..=6 => {
                self.add(at_ms, down_ms, Kind::Move, who, options);
                self.reuse(at_ms, who);
                down_ms
            }
            2 | 7 => {
                self.add(at_ms, down_ms, Kind::Rollout, Who::Nobody, options);
                let takes_ms = nodes as u64 * (down_ms + 1_500) + 2_000;
                let reuse_ms = at_ms + self.rng.u64(0..takes_ms);
                self.reuse(reuse_ms, Who::Nobody);
                takes_ms
            }
            8 => {
                // The servers keep their directories, or no data would be left to protect.
                self.add(at_ms, down_ms, Kind::MoveAll, who, options & !1);
                self.reuse(at_ms, Who::Nobody);
                2 * down_ms
            }
            _ if self.plan.bundled => {
                let (for_ms, partial) = (self.rng.u64(200..6_000), self.rng.i64(0..2));
                self.add(at_ms, for_ms, Kind::ApplyError, Who::Node(node), partial);
                if self.rng.bool() {
                    let kill_ms = at_ms + self.rng.u64(0..for_ms);
                    self.kill_master(kill_ms);
                }
                for_ms
            }
            _ => {
                // A third server is cut off just before or just after the role swap.
                let (third, lag_ms) =
                    (Who::Node((node + self.rng.usize(1..nodes)) % nodes), self.rng.u64(500..8_000));
                let cut_ms = if self.rng.bool() { at_ms + 310 } else { at_ms + self.rng.u64(0..300) };
                if nodes >= 3 && self.rng.bool() {
                    for other in (0..nodes).map(Who::Node).filter(|other| *other != third) {
                        self.cut(cut_ms, lag_ms, third, other);
                    }
                }
                self.add(at_ms + 300, 0, Kind::FailoverTo, Who::Node(node), 0);
                lag_ms
            }
        }
    }

    /// The master dies while only the replica with priority 0 receives its stream.
    fn priority_zero_ahead(&mut self, at_ms: u64) -> u64 {
        let lead_ms = self.rng.u64(100..1_500);
        for node in 0..self.plan.nodes - 1 {
            self.cut(at_ms, lead_ms + 50, Who::Master, Who::Node(node));
        }
        lead_ms + self.kill_master(at_ms + lead_ms)
    }

    fn kill_master(&mut self, at_ms: u64) -> u64 {
        let (down_ms, empty) = (self.rng.u64(500..8_000), self.rng.i64(0..2));
        self.add(at_ms, down_ms, Kind::Kill, Who::Master, empty);
        down_ms
    }

    /// The other installation takes an address some time after `after_ms`, sometimes while no sentinel is
    /// running.
    fn reuse(&mut self, after_ms: u64, of: Who) {
        if self.deployment.other.is_none() {
            return;
        }
        let most_ms = [300, 3_000, 8_000][self.rng.usize(0..3)];
        let (at_ms, options) = (after_ms + self.rng.u64(1..most_ms), self.rng.i64(0..4));
        if self.rng.u32(0..3) == 0 {
            for sentinel in 0..self.plan.sentinels {
                let down_ms = self.rng.u64(300..1_500);
                self.add(at_ms.saturating_sub(200), down_ms, Kind::Kill, Who::Sentinel(sentinel), 0);
            }
        }
        self.add(at_ms, 0, Kind::Reuse, of, options);
    }

    fn cut(&mut self, at_ms: u64, for_ms: u64, who: Who, with: Who) {
        self.faults.push(Fault { when: When::At, at_ms, for_ms, kind: Kind::Cut, who, with, size: 1 });
    }

    fn add(&mut self, at_ms: u64, for_ms: u64, kind: Kind, who: Who, size: i64) {
        self.faults.push(Fault { when: When::At, at_ms, for_ms, kind, who, with: Who::Nobody, size });
    }
}

#[test]
fn guarantees_hold_in_ordinary_operation() {
    let totals = sweep("operations", seeds(1..101));
    let left = totals.left_to_operator;
    assert!(left * 3 < totals.seeds, "convergence was waived in {left} of {} seeds", totals.seeds);
}
