//! After servers swap addresses, or DNS is stale or down, every group recovers without an operator.

use super::combined::CombinedPlan;
use super::schedule::{Plan, read};
use super::world::{MS, World};
use super::{heal, outcome, report};
use vedette::base::model::safeguard::Safeguard;

const SEEDS: u64 = 3;

/// Returns the trace, or a report if an invariant fails or a group does not recover.
fn run(
    seed: u64,
    (groups, size): (usize, usize),
    schedule: &str,
    disabled: Option<Safeguard>,
) -> Result<String, String> {
    let (nodes, shards) = (groups * size, if groups > 1 { groups } else { 0 });
    let (plan, faults) = read(&format!(
        "plan seed={seed} sentinels=3 spares=0 nodes={nodes} bundled=true safe=true down-after=500 lease=300 chaos=3000 \
         core=false dense=false group-size={size} shards={shards} keys=6 real-servers=true persistence=aof\n{schedule}\n"
    ))?;
    let plan = Plan { combined: plan.combined.map(|combined| CombinedPlan { disabled, ..combined }), ..plan };
    Safeguard::disable_on_this_thread(disabled);
    let mut world = World::new(plan.clone(), faults);
    world.play_combined();
    heal(&mut world);
    world.run_until(world.now_us + 500 * MS);
    if let Some(reason) = world.cluster_blocker() {
        world.checkers.fail(violation!(I11, "{reason}"));
    }
    let outcome = outcome(world);
    match outcome.failure {
        Some(_) => Err(report(&plan, &outcome)),
        None => Ok(outcome.trace.into_iter().map(|(_, line)| line + "\n").collect()),
    }
}

fn assert_recovers(shape: (usize, usize), schedule: &str) -> String {
    let traces = (1..=SEEDS).map(|seed| run(seed, shape, schedule, None));
    traces.map(|trace| trace.unwrap_or_else(|report| panic!("{shape:?} {schedule}\n{report}"))).collect()
}

#[test]
fn masters_of_two_shards_swap_addresses() {
    let schedule = "at 100 for 200 swap-addresses n1 - 1";
    assert_recovers((2, 1), schedule);
    assert_recovers((2, 2), schedule);
    assert!(run(1, (2, 1), schedule, Some(Safeguard::FleetWideIds)).is_err());
}

#[test]
fn an_empty_server_does_not_replace_a_master_that_moved() {
    // The second server is back first. The first one loses its directory while it is down.
    assert_recovers((2, 1), "at 100 for 2000 swap-addresses n1 - 1\nat 200 for 1900 kill n1 - 2");
    assert_recovers((2, 1), "at 100 for 200 swap-addresses n1 - 1\nat 150 for 200 kill n1 - 2");
}

#[test]
fn three_servers_rotate_their_addresses() {
    assert_recovers((3, 1), "at 100 for 1500 swap-addresses n1 - 2");
    assert_recovers((2, 2), "at 100 for 200 swap-addresses n2 - 2");
}

#[test]
fn stale_dns_leads_to_other_servers() {
    let schedule = "at 100 for 30000 stale-dns n1 - 2";
    assert!(assert_recovers((1, 3), schedule).contains("is out of date"));
    assert!(!assert_recovers((3, 1), schedule).contains("+switch-master"), "names stay with their shards");
}

#[test]
fn dns_outage_breaks_no_link() {
    assert!(!assert_recovers((1, 3), "at 0 for 3000 dns-down - - 0").contains("+sdown"));
}
