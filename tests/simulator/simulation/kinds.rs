//! Every kind of world that a seed can draw. Sweeps, the search, replays and saved failures name them.

use super::schedule::{Fault, Plan, draw};
use super::sweep::{catching_panics, run_catching_panics};
use super::world::zones;
use super::{Outcome, archive, combined, host_loss, latency, membership};

#[derive(Clone, Copy)]
enum Source {
    /// `schedule::draw` gives the faults for the plan.
    Plan(fn(u64) -> Plan),
    Schedule(fn(u64) -> (Plan, Vec<Fault>)),
    /// No schedule describes such a world, so it changes with the code that draws it.
    Seed(fn(u64) -> Outcome),
    Zones(&'static zones::Scenario),
}

#[derive(Clone, Copy)]
pub struct WorldKind {
    pub name: &'static str,
    /// Its part of a search's time, relative to the other kinds.
    pub weight: u32,
    source: Source,
}

const fn kind(name: &'static str, weight: u32, source: Source) -> WorldKind {
    WorldKind { name, weight, source }
}

const KINDS: &[WorldKind] = &[
    kind("ordinary", 4, Source::Plan(Plan::from_seed)),
    kind("dense", 4, Source::Plan(Plan::dense)),
    kind("mixed", 2, Source::Plan(Plan::mixed)),
    kind("operations", 6, Source::Plan(Plan::operations)),
    kind("membership", 3, Source::Schedule(membership::draw_world)),
    kind("latency", 3, Source::Seed(latency::run_with_faults)),
    kind("host-loss", 3, Source::Plan(host_loss::plan)),
    kind("cluster", 4, Source::Plan(Plan::cluster)),
    kind("real-cluster", 4, Source::Plan(Plan::real_cluster)),
    kind("sync", 4, Source::Plan(Plan::sync)),
    kind("sync-disk", 4, Source::Plan(Plan::sync_disk)),
    kind("sync-cluster", 4, Source::Plan(Plan::sync_cluster)),
    kind("promised", 20, Source::Plan(Plan::promised)),
    kind("promised-lasting", 20, Source::Plan(Plan::promised_lasting)),
    kind("disaster", 16, Source::Plan(Plan::disaster)),
    kind("disaster-lasting", 16, Source::Plan(Plan::disaster_lasting)),
    kind("large-syncs", 4, Source::Plan(Plan::with_large_syncs)),
    kind("agents", 2, Source::Plan(Plan::with_agents)),
    kind("proxy", 8, Source::Plan(Plan::proxy)),
    kind("archive-servers", 2, Source::Seed(archive::run_with_server_faults)),
    kind("archive-archivers", 2, Source::Seed(archive::run_with_archiver_faults)),
    kind("archive-loss", 2, Source::Seed(archive::run_with_loss)),
    kind("archive-past", 4, Source::Seed(archive::past::run)),
    kind("archive-hosts", 1, Source::Seed(archive::hosts::run)),
];

pub fn all() -> impl Iterator<Item = WorldKind> {
    let of_zones = zones::SCENARIOS.iter().map(|it| kind(it.name, it.weight, Source::Zones(it)));
    KINDS.iter().copied().chain(of_zones)
}

pub fn find(name: &str) -> Result<WorldKind, String> {
    all().find(|kind| kind.name == name).ok_or_else(|| {
        let names = Vec::from_iter(all().map(|kind| kind.name));
        format!("no kind of world is called `{name}`; there are: {}", names.join(", "))
    })
}

pub fn named(name: &str) -> WorldKind {
    find(name).unwrap_or_else(|reason| panic!("{reason}"))
}

/// The kind that `VEDETTE_SHAPE` names, if it is set.
pub fn from_environment() -> Option<WorldKind> {
    std::env::var("VEDETTE_SHAPE").ok().map(|name| named(&name))
}

impl WorldKind {
    pub fn schedule(&self, seed: u64) -> Option<(Plan, Vec<Fault>)> {
        match self.source {
            Source::Plan(plan) => {
                let plan = combined::safeguards::apply_environment(plan(seed));
                let faults = draw(&plan);
                Some((plan, faults))
            }
            Source::Schedule(schedule) => Some(schedule(seed)),
            Source::Seed(_) | Source::Zones(_) => None,
        }
    }

    /// Reports a panic as a violation.
    pub fn run(&self, seed: u64) -> Outcome {
        match self.source {
            Source::Seed(run) => catching_panics(|| run(seed)),
            Source::Zones(scenario) => catching_panics(|| (scenario.run)(seed)),
            Source::Plan(_) | Source::Schedule(_) => {
                let (plan, faults) = self.schedule(seed).expect("this kind has schedules");
                run_catching_panics(&plan, faults)
            }
        }
    }

    pub fn replay_command(&self, seed: u64) -> String {
        format!(
            "VEDETTE_SHAPE={} VEDETTE_SEED={seed} tests/run --only simulator --ignored --nocapture simulation::replay",
            self.name
        )
    }
}
