//! Shows that combined worlds notice the absence of each safeguard. Each has a schedule in
//! `tests/simulator/simulation/safeguards`, which must pass as it is and violate the expected invariant without the
//! safeguard.

use super::CombinedPlan;
use crate::simulation::schedule::{Plan, read};
use crate::simulation::{report, run};
use vedette::base::model::safeguard::Safeguard;

/// A schedule also runs with the seeds after its own, so that a small change of timing does not make it harmless.
const SEEDS_MAX: u64 = 60;

macro_rules! safeguard_tests {
    ($($name:ident: $safeguard:ident, $invariant:literal;)*) => {
        const SAFEGUARDS: &[(&str, Safeguard)] = &[$((stringify!($name), Safeguard::$safeguard)),*];
        $(
            #[test]
            fn $name() {
                assert_is_caught(stringify!($name), Safeguard::$safeguard, $invariant);
            }
        )*
    };
}

safeguard_tests! {
    stock_acknowledgers: StockAcknowledgers, "I32";
    settled_members: SettledMembers, "I32";
    await_better_copy: AwaitBetterCopy, "I32";
    durability_in_force: DurabilityInForce, "I32";
    save_moved_keys: SaveMovedKeys, "I33";
    verified_position: VerifiedPosition, "I34";
    switchover_replies: SwitchoverReplies, "I35";
    installation_name: InstallationName, "I36";
    unique_node: UniqueNode, "I36";
    watch_retired: WatchRetired, "I37";
}

fn without(disabled: Option<Safeguard>, plan: Plan) -> Plan {
    Plan { combined: plan.combined.map(|combined| CombinedPlan { disabled, ..combined }), ..plan }
}

/// Turns off the safeguard that `VEDETTE_DISABLE` names, if any.
pub fn apply_environment(plan: Plan) -> Plan {
    let Ok(name) = std::env::var("VEDETTE_DISABLE") else { return plan };
    let found = SAFEGUARDS.iter().find(|(known, _)| *known == name);
    let (_, safeguard) =
        found.unwrap_or_else(|| panic!("VEDETTE_DISABLE={name}: expected one of {SAFEGUARDS:?}"));
    without(Some(*safeguard), plan)
}

fn assert_is_caught(name: &str, safeguard: Safeguard, invariant: &str) {
    let file =
        format!("{}/tests/simulator/simulation/safeguards/{name}.schedule", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{file}: {error}"));
    let (plan, faults) = read(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
    let is_caught = |plan: &Plan| {
        let outcome = run(without(Some(safeguard), plan.clone()), faults.clone());
        outcome.failure.is_some_and(|failure| failure.starts_with(invariant))
    };
    let mut plans = (plan.seed..plan.seed + SEEDS_MAX).map(|seed| Plan { seed, ..plan.clone() });
    let Some(plan) = plans.find(is_caught) else {
        panic!(
            "{file} does not violate {invariant} without the safeguard; sweep with VEDETTE_DISABLE={name} for another"
        );
    };
    let outcome = run(plan.clone(), faults);
    assert!(outcome.failure.is_none(), "{file} fails with the safeguard too\n{}", report(&plan, &outcome));
}
