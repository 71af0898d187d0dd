//! A simulation plan and its faults as data: generated from a seed, minimized on failure and saved as a file.
//!
//! A file has a `plan` line that describes the world, and then one line per fault:
//! `WHEN MS for MS KIND TARGET SECOND-TARGET SIZE`. `fault_kind.rs` defines each kind and its size.
//!
//! | `WHEN` | The fault occurs |
//! |---|---|
//! | `at` | That long after the initial period without faults |
//! | `whole` | That long after the group became healthy |
//! | `then` | That long after the previous fault |
//! | `lasting` | That long after all other faults have ended |
//! | `queued`, `connecting`, `copying`, `streaming`, `frozen`, `sealed`, `committed`, `trim` | When a slot move first reaches this step after that time. The targets `source`, `target`, `source-replica` and `target-replica` refer to that move. |

use super::cluster::{ClusterPlan, STEPS, Step};
use super::combined::CombinedPlan;
use super::durability::DurabilityPlan;
use super::fault_kind::kind_names;
pub use super::fault_kind::{KINDS, Kind};
use super::operations::Deployment;
use super::proxy::ProxyPlan;
use std::fmt;
use std::str::FromStr;
use vedette::base::stdx::Rng;
use vedette::sentinel::InjectedBugs;

/// The target of a fault, resolved when it is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    Nobody,
    Master,
    Leader,
    Node(usize),
    Sentinel(usize),
    /// In cluster worlds: the masters of the move that reached a step last, and one replica of each.
    Source,
    Target,
    SourceReplica,
    TargetReplica,
}

/// The reference point for a fault's `at_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// Relative to the end of the initial fault-free period.
    At,
    /// Relative to the group's recovery, even if earlier faults are still active.
    Whole,
    /// Relative to the previous fault.
    Then,
    /// In cluster worlds: the first time after `at_ms` that a slot move reaches this step.
    Step(Step),
    /// In combined worlds: relative to the end of all other faults. With a duration of 0, only a repair ends it.
    Lasting,
}

const WHENS: [(When, &str); 4] =
    [(When::At, "at"), (When::Lasting, "lasting"), (When::Whole, "whole"), (When::Then, "then")];

fn when_names() -> impl Iterator<Item = (When, &'static str)> {
    WHENS.into_iter().chain(STEPS.map(|(step, name)| (When::Step(step), name)))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub when: When,
    pub at_ms: u64,
    pub for_ms: u64,
    pub kind: Kind,
    pub who: Who,
    pub with: Who,
    pub size: i64,
}

/// The parameters of a run, derived from its seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    pub sentinels: usize,
    /// Sentinels that may join. With 0, membership never changes.
    pub spares: usize,
    pub nodes: usize,
    pub bundled: bool,
    pub safe: bool,
    pub down_after_ms: u64,
    pub host_timeout_ms: u64,
    pub lease_ms: u64,
    pub chaos_ms: u64,
    /// Heal only as many hosts as the guarantees require.
    pub core: bool,
    /// Back-to-back failovers.
    pub dense: bool,
    /// Set only in operations worlds.
    pub deployment: Option<Deployment>,
    /// Set only in cluster worlds, where `nodes` counts the servers of all groups.
    pub cluster: Option<ClusterPlan>,
    /// Set only in durability worlds, which also have `cluster`.
    pub durability: Option<DurabilityPlan>,
    /// Set only in combined worlds, which also have `cluster`.
    pub combined: Option<CombinedPlan>,
    /// Set only in proxy worlds, which also have `durability`.
    pub proxy: Option<ProxyPlan>,
    /// Set only in restore worlds, which also have `cluster`.
    pub restore: Option<(vedette::base::model::Durability, super::process::Persistence)>,
    /// Set only in zone worlds, which also have `cluster`.
    pub layout: Option<super::layout::Layout>,
    pub bugs: InjectedBugs,
    pub node_bugs: super::data_node::Bugs,
    pub shell_bugs: super::adapter::Bugs,
}

impl Plan {
    /// Most plans have 3 sentinels and 3 servers. Some are larger, and some use stock servers.
    pub fn from_seed(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x9e37_79b9_7f4a_7c15);
        Plan {
            seed,
            sentinels: if rng.u32(0..5) == 0 { 5 } else { 3 },
            nodes: [2, 3, 3, 3, 4, 5][rng.usize(0..6)],
            bundled: rng.u32(0..8) != 0,
            down_after_ms: [500, 1000, 1000, 2000][rng.usize(0..4)],
            spares: if rng.u32(0..4) == 0 { 3 } else { 0 },
            safe: rng.u32(0..8) != 0,
            chaos_ms: rng.u64(10_000..30_000),
            core: rng.bool(),
            ..Plan::calm(seed)
        }
    }

    /// 3 sentinels and 3 bundled servers in safe mode.
    pub fn calm(seed: u64) -> Self {
        Plan {
            seed,
            sentinels: 3,
            spares: 0,
            nodes: 3,
            bundled: true,
            safe: true,
            down_after_ms: 1000,
            host_timeout_ms: 0,
            lease_ms: 2000,
            chaos_ms: 10_000,
            core: false,
            dense: false,
            deployment: None,
            cluster: None,
            durability: None,
            combined: None,
            proxy: None,
            restore: None,
            layout: None,
            bugs: InjectedBugs::default(),
            node_bugs: Default::default(),
            shell_bugs: Default::default(),
        }
    }

    /// The automatic sync quorum while all servers run. Clients call WAIT, so it is 1 on stock servers.
    pub fn sync_quorum(&self) -> usize {
        let servers = self.cluster.as_ref().map_or(self.nodes, |cluster| cluster.group_size);
        if self.bundled { (servers / 2).max(1) } else { 1 }
    }
}

/// Draws the faults of one world. Each seed enables a random subset of the kinds, each with its own rate.
pub fn draw(plan: &Plan) -> Vec<Fault> {
    if let (Some(cluster), Some(combined)) = (&plan.cluster, &plan.combined) {
        return super::combined::draw::draw(plan, cluster, combined);
    }
    if let (Some(cluster), Some(durability)) = (&plan.cluster, &plan.durability) {
        let draw =
            if plan.proxy.is_some() { super::proxy::draw::draw } else { super::durability::draw::draw };
        return draw(plan, cluster, durability);
    }
    if let Some(cluster) = &plan.cluster {
        return super::cluster::draw::draw(plan, cluster);
    }
    if plan.dense {
        return super::dense::draw(plan);
    }
    if let Some(deployment) = &plan.deployment {
        return super::operations::draw(plan, deployment);
    }
    let mut rng = Rng::with_seed(plan.seed ^ 0x5851_f42d_4c95_7f2d);
    let rates = rates(plan, &mut rng);
    let (least, most) = [(300, 2_000), (1_000, 5_000), (3_000, 8_000)][rng.usize(0..3)];
    draw_of(plan, &mut rng, &rates, least, most)
}

/// Draws timed faults, spaced `least` to `most` ms apart.
pub fn draw_timed(plan: &Plan, rng: &mut Rng, least: u64, most: u64) -> Vec<Fault> {
    let rates = rates(plan, rng);
    draw_of(plan, rng, &rates, least, most)
}

fn rates(plan: &Plan, rng: &mut Rng) -> Vec<(Kind, u32)> {
    KINDS
        .iter()
        .map(|(kind, _)| (*kind, if rng.bool() { [1, 2, 4, 8][rng.usize(0..4)] } else { 0 }))
        .map(|(kind, rate)| match kind {
            Kind::Add | Kind::Replace | Kind::Remove if plan.spares == 0 => (kind, 0),
            // Stock servers only: a supervised bundled server refuses manual promotion.
            Kind::Rogue if plan.bundled => (kind, 0),
            Kind::Kill => (kind, rate + 1),
            _ => (kind, rate),
        })
        .collect()
}

fn draw_of(plan: &Plan, rng: &mut Rng, rates: &[(Kind, u32)], least: u64, most: u64) -> Vec<Fault> {
    let total: u32 = rates.iter().map(|(_, rate)| rate).sum();
    // Whether killed servers keep their data, and the one sentinel whose disk may fake syncs.
    let (persistent, liar) = (rng.bool(), Who::Sentinel(rng.usize(0..plan.sentinels)));
    let mut faults = Vec::new();
    let mut at_ms = 0;
    loop {
        at_ms += rng.u64(least..most);
        if at_ms >= plan.chaos_ms {
            return faults;
        }
        let mut ticket = rng.u32(0..total);
        let drawn = rates.iter().find(|(_, rate)| {
            let found = ticket < *rate;
            ticket = ticket.saturating_sub(*rate);
            found
        });
        let kind = drawn.map_or(Kind::Kill, |(kind, _)| *kind);
        faults.push(draw_one(plan, rng, at_ms, kind, persistent, liar));
    }
}

fn draw_one(plan: &Plan, rng: &mut Rng, at_ms: u64, kind: Kind, persistent: bool, liar: Who) -> Fault {
    let sentinel = Who::Sentinel(rng.usize(0..plan.sentinels));
    let node = Who::Node(rng.usize(0..plan.nodes));
    let other = match rng.u32(0..2) {
        0 => Who::Sentinel(rng.usize(0..plan.sentinels)),
        _ => Who::Node(rng.usize(0..plan.nodes)),
    };
    let any_host = [sentinel, node, Who::Master, Who::Master, Who::Leader][rng.usize(0..5)];
    let lose = i64::from(rng.u32(0..3) == 0);
    let for_ms = rng.u64(50..6_000);
    let of = |list: &[i64], rng: &mut Rng| list[rng.usize(0..list.len())];
    let (who, with, size) = match kind {
        Kind::Kill if persistent => (any_host, Who::Nobody, of(&[0, 0, 0, 3], rng)),
        Kind::Kill => (any_host, Who::Nobody, of(&[1, 1, 1, 2], rng)),
        Kind::Bounce => (any_host, Who::Nobody, of(&[0, 1, 1, 2, 3, 4], rng)),
        Kind::Pause | Kind::DiskFull => (any_host, Who::Nobody, 0),
        Kind::Isolate => (any_host, Who::Nobody, lose),
        Kind::Split => (Who::Nobody, Who::Nobody, rng.i64(0..1 << 16)),
        Kind::OneWay if rng.bool() => (other, any_host, lose),
        Kind::OneWay | Kind::Cut => (any_host, other, lose),
        Kind::Slow => (any_host, other, rng.i64(50..600)),
        Kind::Delay => (Who::Nobody, Who::Nobody, rng.i64(5..150)),
        Kind::Loss => (Who::Nobody, Who::Nobody, of(&[1, 5, 10, 30], rng)),
        Kind::Duplicate | Kind::Reorder => (Who::Nobody, Who::Nobody, of(&[1, 10, 40], rng)),
        Kind::WallJump => (sentinel, Who::Nobody, of(&[-86_400_000, -3_000, 2_000, 3_600_000], rng)),
        Kind::Drift => (any_host, Who::Nobody, rng.i64(-4_000..4_000)),
        Kind::DiskSlow => (any_host, Who::Nobody, of(&[20, 100, 500], rng)),
        Kind::DiskTorn => (if rng.bool() { Who::Leader } else { sentinel }, Who::Nobody, rng.i64(0..2)),
        Kind::DiskLies => (liar, Who::Nobody, 0),
        Kind::Add | Kind::Reset => (Who::Nobody, Who::Nobody, 0),
        Kind::Replace | Kind::Remove => {
            (Who::Sentinel(rng.usize(0..plan.sentinels + plan.spares)), Who::Nobody, 0)
        }
        Kind::Switchover => {
            (if rng.bool() { Who::Nobody } else { node }, Who::Nobody, of(&[0, 0, 1, 2], rng))
        }
        Kind::Set => (Who::Nobody, Who::Nobody, rng.i64(0..4)),
        Kind::Maintenance => (if rng.bool() { Who::Nobody } else { node }, Who::Nobody, 0),
        Kind::Rogue => (node, Who::Nobody, 0),
        _ => unreachable!("{kind:?} is not in `KINDS`"),
    };
    let for_ms = if kind == Kind::Bounce { for_ms % 400 + 1 } else { for_ms };
    // Size 1 is SENTINEL FORGET for each server. It is derived, not drawn, so that seeds keep their other faults.
    let size = if kind == Kind::Reset { (at_ms % 2) as i64 } else { size };
    Fault { when: When::At, at_ms, for_ms, kind, who, with, size }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Who::Nobody => f.write_str("-"),
            Who::Master => f.write_str("master"),
            Who::Leader => f.write_str("leader"),
            Who::Source => f.write_str("source"),
            Who::Target => f.write_str("target"),
            Who::SourceReplica => f.write_str("source-replica"),
            Who::TargetReplica => f.write_str("target-replica"),
            Who::Node(index) => write!(f, "n{}", index + 1),
            Who::Sentinel(index) => write!(f, "s{}", index + 1),
        }
    }
}

impl FromStr for Who {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.parse::<usize>().ok().filter(|n| *n > 0).map(|n| n - 1);
        let found = match text {
            "-" => Some(Who::Nobody),
            "master" => Some(Who::Master),
            "leader" => Some(Who::Leader),
            "source" => Some(Who::Source),
            "target" => Some(Who::Target),
            "source-replica" => Some(Who::SourceReplica),
            "target-replica" => Some(Who::TargetReplica),
            other => match other.split_at_checked(1) {
                Some(("n", index)) => number(index).map(Who::Node),
                Some(("s", index)) => number(index).map(Who::Sentinel),
                _ => None,
            },
        };
        found.ok_or_else(|| {
            format!("`{text}` is not a valid target: use -, master, leader, n1, s1 or a side of a move")
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = kind_names().find(|(kind, _)| *kind == self.kind).map_or("?", |(_, name)| name);
        let when = when_names().find(|(when, _)| *when == self.when).map_or("?", |(_, name)| name);
        write!(f, "{when} {} for {} {name} {} {} {}", self.at_ms, self.for_ms, self.who, self.with, self.size)
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [when, at, "for", long, name, who, with, size] = words.as_slice() else {
            return Err(format!("`{line}` is not a valid fault: expected at MS for MS KIND WHO WITH SIZE"));
        };
        let when = when_names().find(|(_, known)| known == when).map(|(when, _)| when);
        let number =
            |text: &str| text.parse::<i64>().map_err(|_| format!("`{text}` is not a number in `{line}`"));
        let kind = kind_names().find(|(_, known)| known == name).map(|(kind, _)| *kind);
        Ok(Fault {
            when: when.ok_or_else(|| {
                format!("`{line}` begins with none of at, whole, then, lasting or a move step")
            })?,
            at_ms: number(at)? as u64,
            for_ms: number(long)? as u64,
            kind: kind.ok_or_else(|| format!("no fault is called `{name}`"))?,
            who: who.parse()?,
            with: with.parse()?,
            size: number(size)?,
        })
    }
}

/// Formats a plan and its faults as a file for `regressions`: one plan line, then one line per fault.
pub fn write(plan: &Plan, faults: &[Fault]) -> String {
    let mut text = format!(
        "plan seed={} sentinels={} spares={} nodes={} bundled={} safe={} down-after={} lease={} chaos={} core={} dense={}",
        plan.seed,
        plan.sentinels,
        plan.spares,
        plan.nodes,
        plan.bundled,
        plan.safe,
        plan.down_after_ms,
        plan.lease_ms,
        plan.chaos_ms,
        plan.core,
        plan.dense
    );
    if plan.host_timeout_ms > 0 {
        text.push_str(&format!(" host-timeout={}", plan.host_timeout_ms));
    }
    if let Some(deployment) = &plan.deployment {
        text.push_str(&format!(" {deployment}"));
    }
    if let Some(cluster) = &plan.cluster {
        text.push_str(&format!(" {cluster}"));
    }
    if let Some(durability) = &plan.durability {
        text.push_str(&format!(" {durability}"));
    }
    if let Some(combined) = &plan.combined {
        text.push_str(&format!(" {combined}"));
    }
    if let Some(proxy) = &plan.proxy {
        text.push_str(&format!(" {proxy}"));
    }
    text.push('\n');
    for fault in faults {
        text.push_str(&format!("{fault}\n"));
    }
    text
}

pub fn read(text: &str) -> Result<(Plan, Vec<Fault>), String> {
    let mut plan = Plan::calm(0);
    let mut faults = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(words) = line.strip_prefix("plan ") else {
            faults.push(line.parse()?);
            continue;
        };
        for word in words.split_whitespace() {
            let (name, value) = word.split_once('=').ok_or_else(|| format!("`{word}` is not NAME=VALUE"))?;
            let number = || value.parse::<u64>().map_err(|_| format!("`{word}`: expected a number"));
            let truth = || value.parse::<bool>().map_err(|_| format!("`{word}`: true or false"));
            match name {
                "seed" => plan.seed = number()?,
                "sentinels" => plan.sentinels = number()? as usize,
                "spares" => plan.spares = number()? as usize,
                "nodes" => plan.nodes = number()? as usize,
                "bundled" => plan.bundled = truth()?,
                "safe" => plan.safe = truth()?,
                "down-after" => plan.down_after_ms = number()?,
                "host-timeout" => plan.host_timeout_ms = number()?,
                "chaos" => plan.chaos_ms = number()?,
                "lease" => plan.lease_ms = number()?,
                "core" => plan.core = truth()?,
                "dense" => plan.dense = truth()?,
                _ if ClusterPlan::OPTIONS.contains(&name) => {
                    plan.cluster.get_or_insert_default().set(name, value)?
                }
                _ if DurabilityPlan::OPTIONS.contains(&name) => {
                    plan.durability.get_or_insert_default().set(name, value)?
                }
                _ if CombinedPlan::OPTIONS.contains(&name) => {
                    plan.combined.get_or_insert_default().set(name, value)?
                }
                _ if ProxyPlan::OPTIONS.contains(&name) => {
                    plan.proxy.get_or_insert_default().set(name, value)?
                }
                _ => plan.deployment.get_or_insert_default().set(name, value)?,
            }
        }
    }
    Ok((plan, faults))
}

#[test]
fn schedule_round_trips() {
    for plan in (1..200).flat_map(|seed| [Plan::mixed(seed), Plan::operations(seed)]) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
