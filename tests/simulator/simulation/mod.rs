//! Deterministic simulation of sentinel cores, Raft and modelled data nodes in virtual time. Each seed
//! injects faults while checking safety, heals at least a majority, and then requires convergence.
//!
//! docs/internals/simulator.md describes the kinds of world, and what to do with a failure.

#[macro_use]
mod check;

mod accepted_loss;
mod adapter;
mod archive;
mod archive_health;
mod checkers;
mod client;
mod clock;
mod cluster;
mod combined;
mod data_node;
mod dense;
mod durability;
mod explore;
mod fault_kind;
mod grid;
mod host_loss;
mod kinds;
mod latency;
mod layout;
mod membership;
mod network;
mod newest_copy;
mod open_failures;
mod operations;
mod planted;
mod process;
mod proxy;
mod recorded;
mod regressions;
mod saved;
mod schedule;
mod seeds;
mod shrink;
mod swapped_addresses;
mod sweep;
mod tally;
mod values;
mod world;

use check::Violation;
use saved::SavedWorld;
use schedule::{Fault, Plan, When};
use vedette::base::model::safeguard::Safeguard;
use world::{MS, World};

const SECOND: u64 = 1_000_000;
/// Initial fault-free period, in which the group and its replicas are discovered.
const QUIET_US: u64 = 4 * SECOND;
/// I11: the deadline for convergence after the last fault.
const CONVERGE_US: u64 = 40 * SECOND;
/// How much of a trace the report of a failed test shows.
const TRACE_LINES: usize = 400;

#[derive(Default)]
pub struct Outcome {
    /// The worst violation, even if it is only a missed deadline.
    pub failure: Option<Violation>,
    pub violations: Vec<Violation>,
    pub trace: Vec<(u64, String)>,
    pub failovers: u64,
    pub switchovers: u64,
    pub unchecked: u64,
    /// Failovers of stock servers, which have no data guarantee.
    pub stock: u64,
    pub virtual_us: u64,
    /// Convergence was not demanded, because only an operator could restore the group.
    pub left_to_operator: bool,
    /// A hash of the run, used to check determinism.
    pub digest: u64,
    pub cluster: cluster::Counts,
    pub durability: durability::Counts,
    pub combined: combined::Counts,
    pub proxy: proxy::Counts,
}

impl Outcome {
    pub fn of(violations: Vec<Violation>) -> Self {
        Outcome { failure: check::worst(&violations).cloned(), violations, ..Outcome::default() }
    }
}

pub fn run(plan: Plan, faults: Vec<Fault>) -> Outcome {
    Safeguard::disable_on_this_thread(plan.combined.as_ref().and_then(|combined| combined.disabled));
    let mut world = World::new(plan, faults);
    if world.plan.proxy.is_some() {
        let proxy = proxy::play(&mut world);
        return Outcome { proxy, ..outcome(world) };
    }
    play(&mut world);
    outcome(world)
}

fn play(world: &mut World) {
    if world.is_combined() {
        return world.play_combined();
    }
    if world.cluster.is_some() {
        world.start_cluster();
        world.run_until(world.now_us + world.plan.chaos_ms * MS);
    } else {
        inject_group_faults(world);
    }
    heal(world);
    converge(world);
    // All sentinels of such a world belong to one fleet, whatever directories they have lost.
    if world.joining.enabled && world.trace.iter().any(|(_, line)| line.contains("another fleet")) {
        world.checkers.fail(violation!(I12, "a sentinel has met another fleet"));
    }
    if world.has_workload() {
        world.check_history();
    }
}

fn inject_group_faults(world: &mut World) {
    for index in 0..world.faults.len() {
        if world.faults[index].when == When::At {
            let at = QUIET_US + world.faults[index].at_ms * MS;
            world.schedule(at, world::Event::InjectFault { index });
        }
    }
    world.run_until(QUIET_US);
    world.begin_chained_faults();
    world.run_until(QUIET_US + world.plan.chaos_ms * MS);
}

fn outcome(world: World) -> Outcome {
    Outcome {
        failovers: world.checkers.failovers,
        switchovers: world.checkers.switchovers,
        unchecked: world.checkers.unchecked,
        stock: if world.plan.bundled { 0 } else { world.checkers.failovers },
        virtual_us: world.now_us,
        left_to_operator: world.left_to_operator,
        digest: world.digest,
        cluster: world.cluster.as_ref().map(|cluster| cluster.checker.counts).unwrap_or_default(),
        durability: world.durability_counts(),
        combined: world.combined_counts(),
        trace: world.trace,
        ..Outcome::of(world.checkers.violations)
    }
}

/// Ends the faults. Half of the runs heal only a majority of the sentinels, and leave one replica down if the
/// guarantees allow it. The other hosts stay unreachable.
fn heal(world: &mut World) {
    world.note("--- faults stop ---".into());
    world.chained_faults = dense::ChainedFaults::over();
    if world.plan.core {
        abandon(world);
    }
    world.heal_network();
    for host in (0..world.client_host()).filter(|host| !world.abandoned.contains(host)).collect::<Vec<_>>() {
        match host.checked_sub(world.sentinels.len()) {
            None => world.repair_disk(host),
            Some(node) => {
                world.nodes[node].node.disk_full = false;
                world.nodes[node].node.apply_fault = None;
                world.nodes[node].calm_disk();
            }
        }
        world.resume(host);
        let at = world.now_us + 10 * MS;
        world.schedule(at, world::Event::Restart { host, keep_data: true, keep_dir: true });
    }
    world.heal_dns();
}

fn abandon(world: &mut World) {
    let sentinels = world.plan.sentinels;
    // With membership changes, the majority is not fixed.
    if world.plan.spares > 0 {
        return;
    }
    // Repairing a disk that faked its syncs loses data, which may break another sentinel.
    let lies = world.sentinels.iter().any(|host| host.disk.fakes_syncs()) || world.checkers.may_give_up();
    let lost = world.sentinels.iter().filter(|host| host.lost).count() + usize::from(lies);
    let spared = world.rng.usize(0..=((sentinels - 1) / 2).saturating_sub(lost));
    let first = world.rng.usize(0..sentinels);
    let candidates = (0..sentinels).map(|at| (first + at) % sentinels);
    let chosen: Vec<usize> = candidates
        .filter(|at| !world.sentinels[*at].lost && !world.sentinels[*at].disk.fakes_syncs())
        .take(spared)
        .collect();
    world.abandoned.extend(chosen);
    // A process that is not yet in the committed state may need a reply from every server.
    let known = |node: usize| {
        let run_id = world.nodes[node].node.run_id();
        let groups =
            world.sentinels.iter().filter_map(|host| host.core.as_ref()?.ledger().group(world::GROUP));
        let newest = groups.max_by_key(|group| group.epoch);
        newest.and_then(|group| group.run_id.as_ref()).is_some_and(|known| known.to_string() == run_id)
    };
    let settled = world.sentinels.iter().filter_map(|host| host.core.as_ref()).all(|core| {
        core.ledger().group(world::GROUP).is_some_and(|group| group.failover.is_none() && !group.confirm)
    });
    let master = world.newest_master().filter(|master| {
        let host = &world.nodes[*master];
        let epoch = (0..sentinels).filter_map(|at| world.committed_master(at)).map(|(_, epoch)| epoch).max();
        let serves = host.node.alive && !host.paused && host.node.role == data_node::Role::Master;
        settled && serves && known(*master) && (!host.node.bundled || Some(host.node.epoch) == epoch)
    });
    if let Some(master) = master.filter(|_| world.nodes.len() >= 3 && world.rng.bool()) {
        let replica = (master + 1) % world.nodes.len();
        let host = world.node_host(replica);
        world.abandoned.insert(host);
    }
    let names: Vec<String> = world.abandoned.iter().map(|host| world.host_name(*host)).collect();
    world.note(format!("nobody heals {}", names.join(" ")));
}

fn converge(world: &mut World) {
    let deadline = world.now_us + CONVERGE_US;
    let mut calm_us = 0;
    let is_cluster = world.cluster.is_some();
    let needs_operator =
        |world: &mut World| if is_cluster { world.cluster_needs_operator() } else { world.needs_operator() };
    while !world.checkers.failed() && calm_us < SECOND {
        let reason = if is_cluster { world.cluster_blocker() } else { convergence_blocker(world) };
        if reason.is_some() && world.now_us + CONVERGE_US / 2 > deadline && needs_operator(world) {
            world.note("the group needs an operator".into());
            world.left_to_operator = true;
            return;
        }
        calm_us = if reason.is_some() { 0 } else { calm_us + 100 * MS };
        if world.now_us > deadline {
            if let Some(reason) = reason {
                world.note_logs();
                world.checkers.fail(violation!(
                    I11,
                    "not converged {} s after the last fault: {reason}",
                    CONVERGE_US / SECOND
                ));
            }
            break;
        }
        let next = world.now_us + 100 * MS;
        world.run_until(next);
    }
    if is_cluster {
        world.check_final_keys();
    } else if !world.checkers.failed()
        && let Some(first) = world.voters().ok().and_then(|voters| voters.first().copied())
        && let Some(master) = world.committed_master(first).and_then(|(address, _)| world.node_at(&address))
    {
        world.compare();
        let data = world.nodes[master].node.data.clone();
        let held = world.held_anywhere();
        world.checkers.at_rest(&data, &held);
    }
}

/// The reason the world has not converged, if any.
fn convergence_blocker(world: &World) -> Option<String> {
    let mut named = None;
    if world.has_lost_majority() {
        return None;
    }
    let voters = match world.voters() {
        Ok(voters) => voters,
        Err(reason) => return Some(reason),
    };
    for index in voters {
        let Some((address, epoch)) = world.answer(index) else {
            return Some(format!("s{} is silent", index + 1));
        };
        if *named.get_or_insert((address.clone(), epoch)) != (address.clone(), epoch) {
            return Some(format!("s{} names {address} at epoch {epoch}, another names {named:?}", index + 1));
        }
        // A manually promoted server has more data than the elected master, so an operator must decide.
        let group = world.sentinels[index].core.as_ref().and_then(|core| core.ledger().group(world::GROUP));
        if group.is_some_and(|group| group.policy.held.is_some()) && !world.plan.bundled {
            return None;
        }
    }
    let (address, _) = named?;
    let Some(master) = world.node_at(&address) else {
        return Some(format!("{address} is to be master, and no server of the group is there"));
    };
    // An operator may have removed a server from the group while it was down.
    let first = world.voters().ok()?.first().copied()?;
    let group = world.sentinels[first].core.as_ref()?.ledger().group(world::GROUP)?;
    // Operations worlds never run SENTINEL RESET, and every server can be found at its new address.
    let all_known = world.plan.deployment.is_some();
    for (index, host) in world.own_nodes().iter().enumerate() {
        let role = &host.node.role;
        if index == master {
            if *role != data_node::Role::Master {
                return Some(format!("{address} is to be master and is {role:?}"));
            }
            if !host.node.has_lease(world.node_clock(index)) {
                return Some(format!("{address} is master and not vouched for"));
            }
        } else if all_known && !group.knows(&host.node.address) {
            // Stock servers do not list a bundled one that waits for a role.
            if *role == data_node::Role::Awaiting && !world.nodes[master].node.bundled {
                continue;
            }
            return Some(format!("{} is {role:?} and unknown to the sentinels", host.node.address));
        } else if group.knows(&host.node.address)
            && !host.node.follows(&address)
            && !world.abandoned.contains(&world.node_host(index))
        {
            return Some(format!("{} is {role:?} instead of following {address}", host.node.address));
        }
    }
    world.replaced_address_counts(group)
}

fn workers() -> usize {
    let asked = std::env::var("VEDETTE_WORKERS").ok().and_then(|text| text.parse().ok());
    asked.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, |n| n.get())).max(1)
}

fn report(plan: &Plan, outcome: &Outcome) -> String {
    format!("seed {}: {}", plan.seed, describe(outcome))
}

/// The violations, and the end of the trace.
fn describe(outcome: &Outcome) -> String {
    let mut text = if outcome.violations.is_empty() { "passes\n".to_owned() } else { String::new() };
    for violation in outcome.violations.iter().rev() {
        text.push_str(&format!("{violation} ({})\n", violation.class));
    }
    for (at, line) in &outcome.trace[outcome.trace.len().saturating_sub(TRACE_LINES)..] {
        text.push_str(&format!("{:>10.3} {line}\n", *at as f64 / 1e6));
    }
    text.push_str(&format!("digest {:016x}\n", outcome.digest));
    text
}

/// Replays one seed or one saved world, and prints its whole trace.
#[test]
#[ignore = "debugging tool: set VEDETTE_SEED or VEDETTE_SCHEDULE and pass --ignored"]
fn replay() {
    let file = std::env::var_os("VEDETTE_SCHEDULE");
    let (origin, schedule) = if let Some(file) = &file {
        let SavedWorld { origin, schedule, .. } = SavedWorld::read(file.as_ref());
        (origin, schedule)
    } else {
        let seed = sweep::number("VEDETTE_SEED")
            .expect("set VEDETTE_SEED to a number, or VEDETTE_SCHEDULE to a file");
        let kind = kinds::from_environment().unwrap_or_else(|| kinds::named("mixed"));
        (Some((kind, seed)), kind.schedule(seed))
    };
    let outcome = match (schedule, origin) {
        (Some((plan, faults)), _) => replay_schedule(plan, faults, file.is_some()),
        (None, origin) => {
            origin.map(|(kind, seed)| kind.run(seed)).expect("a saved world has a schedule or a seed")
        }
    };
    for (at, line) in &outcome.trace {
        println!("{:>10.3} {line}", *at as f64 / 1e6);
    }
    let outcome = Outcome { trace: Vec::new(), ..outcome };
    println!("{}", describe(&outcome));
    assert!(outcome.failure.is_none());
}

fn replay_schedule(drawn: Plan, mut faults: Vec<Fault>, is_from_file: bool) -> Outcome {
    let mut plan = combined::safeguards::apply_environment(drawn.clone());
    planted::from_environment(&mut plan, is_from_file);
    if !is_from_file && plan != drawn {
        // A planted bug needs a plan that can expose it.
        faults = schedule::draw(&plan);
    }
    if sweep::number("VEDETTE_MINIMIZE") == Some(1) {
        (plan, faults) = shrink::shrink(&plan, &faults).unwrap_or((plan, faults));
    }
    println!("{}", schedule::write(&plan, &faults));
    run(plan, faults)
}
