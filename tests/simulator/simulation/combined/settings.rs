//! Draws the settings of a combined world that decide when its groups wait, and the incidents that test them.

use super::CombinedPlan;
use super::draw::pick;
use crate::simulation::cluster::draw::fault;
use crate::simulation::process::Persistence;
use crate::simulation::schedule::{Fault, Kind, Plan, Who};
use vedette::base::config::policy::Policy;
use vedette::base::config::sentinel::defaults;
use vedette::base::stdx::Rng;

/// The other worlds have short timeouts, so that more failovers fit into the same time.
const DEFAULTS_PERCENT: u32 = 55;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timeouts {
    MostlyDefault,
    /// For worlds that are long already.
    Short,
}

impl Plan {
    pub fn has_default_timeouts(&self) -> bool {
        self.combined.is_some() && self.down_after_ms == defaults::down_after_ms()
    }

    /// A separate generator leaves the other choices of a seed unchanged.
    pub(super) fn with_drawn_settings(mut self, timeouts: Timeouts) -> Self {
        let rng = &mut Rng::with_seed(self.seed ^ 0x6a09_e667_f3bc_c908);
        let combined = self.combined.as_mut().expect("this is a combined world");
        if !self.bundled && combined.persistence != Persistence::None && rng.bool() {
            combined.persistence = Persistence::AppendOnly;
        }
        if rng.u32(0..100) >= DEFAULTS_PERCENT {
            self.safe = !combined.mode.is_async() || rng.u32(0..4) > 0;
        } else if timeouts == Timeouts::MostlyDefault {
            (self.down_after_ms, self.lease_ms) = (defaults::down_after_ms(), defaults::lease_ms());
            self.host_timeout_ms = if self.bundled { 1000 } else { 0 };
            combined.failovers_max = Policy::default().failovers_max;
            self.chaos_ms += self.down_after_ms;
        }
        self
    }
}

/// Near the end of the schedule, all servers stop together. One may return with damaged files, and one may stay away.
/// In a disaster world, the sentinels may return without their logs.
pub(super) fn draw_total_outage(plan: &Plan, combined: &CombinedPlan) -> Vec<Fault> {
    let rng = &mut Rng::with_seed(plan.seed ^ 0xbb67_ae85_84ca_a73b);
    if rng.u32(0..6) > 0 {
        return Vec::new();
    }
    let (at_ms, for_ms) = (plan.chaos_ms.saturating_sub(1_000), 2_000);
    let mut faults = match plan.bundled && rng.bool() {
        true => Vec::from_iter(
            (0..plan.nodes)
                .map(|node| fault(at_ms + rng.u64(..50), for_ms, Kind::Terminate, Who::Node(node), 0)),
        ),
        false => vec![fault(at_ms, for_ms, Kind::PowerCut, Who::Nobody, 0)],
    };
    let has_files = plan.bundled && combined.persistence != Persistence::None;
    for (kind, happens) in [(Kind::CorruptFile, has_files && rng.u32(0..3) == 0), (Kind::Destroy, rng.bool())]
    {
        let node = Who::Node(rng.usize(..plan.nodes));
        faults.extend(
            happens.then(|| fault(at_ms + 900, for_ms, kind, pick(rng, &[Who::Node(0), node, node]), 0)),
        );
    }
    if combined.is_disaster && rng.bool() {
        faults.push(fault(at_ms + 100, rng.u64(1..for_ms), Kind::Reinstall, Who::Nobody, 0));
    }
    faults
}
