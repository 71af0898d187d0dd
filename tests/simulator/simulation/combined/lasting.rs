//! Draws the combined worlds that end with faults which stay until the operator acts.

use super::draw::{DISASTER_SEEDS, pick};
use super::settings::Timeouts;
use super::{CombinedPlan, Preference};
use crate::simulation::cluster::ClusterPlan;
use crate::simulation::cluster::draw::fault;
use crate::simulation::schedule::{Fault, Kind, Plan, When, Who};
use vedette::base::model::Durability;
use vedette::base::stdx::Rng;

const FOR_SERVERS: &[Kind] = &[
    Kind::Destroy,
    Kind::Destroy,
    Kind::Destroy,
    Kind::Kill,
    Kind::Pause,
    Kind::CutSentinels,
    Kind::CutReplication,
    Kind::IsolateWithClients,
    Kind::LossyHost,
];
const FOR_BUNDLED_SERVERS: &[Kind] = &[Kind::DiskFull, Kind::DiskFull, Kind::Maxmemory, Kind::SwapAddresses];
const FOR_SENTINELS: &[Kind] = &[Kind::Destroy, Kind::Destroy, Kind::Kill, Kind::IsolateWithClients];
/// Late enough for a group to have recovered from the earlier faults, and to have a stable sync set.
const POWER_CUT_AT_MS: u64 = 6_000;

impl Plan {
    pub fn disaster_lasting(seed: u64) -> Self {
        Plan::promised_lasting(seed ^ DISASTER_SEEDS).into_disaster(seed)
    }

    pub fn promised_lasting(seed: u64) -> Self {
        let (plan, rng) =
            (Plan::combined_with(seed, Timeouts::Short), &mut Rng::with_seed(seed ^ 0x1f83_d9ab_fb41_bd6b));
        let operator = Some(pick(rng, &[Preference::Repairs, Preference::Commands]));
        // The operator knows no remedy for a stalled restore, and these long worlds would make the features costly.
        let features = Default::default();
        // A simulated cache frees memory only after a command, so it refuses some writes without any fault.
        let combined = plan.combined.clone().map(|combined| CombinedPlan {
            operator,
            features,
            is_cache: false,
            ..combined
        });
        Plan { chaos_ms: plan.chaos_ms / 2, combined, ..plan }
    }
}

pub(super) fn draw(plan: &Plan, cluster: &ClusterPlan, combined: &CombinedPlan, rng: &mut Rng) -> Vec<Fault> {
    if let Some(power_cut) = draw_power_cut(plan, combined) {
        return vec![power_cut];
    }
    let mut faults = Vec::new();
    // The earlier faults may or may not have been overcome.
    let mut at_ms = pick(rng, &[100, 2_000, 3_000]);
    for _ in 0..pick(rng, &[1, 1, 2, 2, 3]) {
        let (kind, targets) = if rng.u32(0..if combined.is_disaster { 3 } else { 4 }) == 0 {
            draw_for_sentinels(plan, rng)
        } else {
            draw_for_servers(plan, cluster, rng)
        };
        // A lost majority needs `vedette recover`.
        let is_majority = matches!(targets[..], [Who::Sentinel(_), _, ..]);
        let is_disaster = kind == Kind::SwapAddresses || (kind == Kind::Destroy && is_majority);
        let kind = if is_disaster && !combined.is_disaster { Kind::Kill } else { kind };
        let size = match kind {
            Kind::LossyHost => pick(rng, &[10, 30, 60]),
            Kind::Kill => 0,
            _ => rng.i64(0..2),
        };
        let for_ms = if kind == Kind::SwapAddresses { rng.u64(1..1_000) } else { 0 };
        faults.extend(
            targets
                .into_iter()
                .map(|who| Fault { when: When::Lasting, ..fault(at_ms, for_ms, kind, who, size) }),
        );
        at_ms += pick(rng, &[0, 1, 3]) * rng.u64(..plan.down_after_ms);
    }
    faults
}

/// All machines lose power, and one server stays away. A separate generator leaves the other seeds unchanged.
fn draw_power_cut(plan: &Plan, combined: &CombinedPlan) -> Option<Fault> {
    let rng = &mut Rng::with_seed(plan.seed ^ 0xcbbb_9d5d_c105_9ed8);
    let percent = if combined.mode == Durability::SyncDisk { 75 } else { 6 };
    if rng.u32(0..100) >= percent {
        return None;
    }
    let (node, for_ms) = (Who::Node(rng.usize(..plan.nodes)), rng.u64(100..1_000));
    let absent = pick(rng, &[Who::Master, node, node]);
    Some(Fault { when: When::Lasting, ..fault(POWER_CUT_AT_MS, for_ms, Kind::PowerCut, absent, 0) })
}

fn draw_for_sentinels(plan: &Plan, rng: &mut Rng) -> (Kind, Vec<Who>) {
    let spared = rng.usize(..plan.sentinels);
    let majority = (0..plan.sentinels).filter(|index| *index != spared).map(Who::Sentinel).collect();
    (pick(rng, FOR_SENTINELS), if rng.u32(0..4) == 0 { vec![Who::Leader] } else { majority })
}

fn draw_for_servers(plan: &Plan, cluster: &ClusterPlan, rng: &mut Rng) -> (Kind, Vec<Who>) {
    let kind = pick(rng, &[FOR_SERVERS, if plan.bundled { FOR_BUNDLED_SERVERS } else { &[] }].concat());
    let node = rng.usize(..plan.nodes);
    let group = cluster.nodes_of(cluster.group_of(node));
    let targets = match rng.u32(0..4) {
        _ if matches!(kind, Kind::SwapAddresses | Kind::LossyHost) => {
            vec![pick(rng, &[Who::Master, Who::Node(node)])]
        }
        0 => vec![Who::Master],
        1 => vec![Who::Node(node)],
        2 if group.len() > 1 => group.filter(|other| *other != node).map(Who::Node).collect(),
        _ => group.map(Who::Node).collect(),
    };
    (kind, targets)
}
