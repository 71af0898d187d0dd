//! Examples and properties of rebalance plans.

use super::super::view::apply_moves;
use super::*;
use proptest::prelude::*;

fn shard(index: usize, slots: SlotSet, weight: u32) -> PlanShard {
    PlanShard { name: index.to_string(), slots, incoming: SlotSet::default(), weight }
}

fn even(count: usize) -> Vec<PlanShard> {
    even_split(count).enumerate().map(|(index, slots)| shard(index, slots, 100)).collect()
}

fn after(shards: &[PlanShard], moves: &[NewMove]) -> Vec<PlanShard> {
    let mut shards = shards.to_vec();
    apply_moves(&mut shards, moves.iter().map(|new| (&new.slots, &new.source, &new.target)));
    shards.iter_mut().for_each(|shard| shard.incoming = SlotSet::default());
    shards
}

fn layout(shards: &[PlanShard]) -> Vec<String> {
    shards.iter().map(|shard| shard.slots.to_string()).collect()
}

fn full_plan(shards: &[PlanShard]) -> Vec<NewMove> {
    plan(shards, |_| true, |_| true)
}

#[test]
fn an_even_split_is_balanced() {
    assert_eq!(layout(&even(3)), ["0-5460", "5461-10922", "10923-16383"]);
    for count in [1, 2, 3, 7, 500, 1024] {
        assert_eq!(full_plan(&even(count)), [], "{count} shards");
    }
}

#[test]
fn a_drained_shard_extends_the_ranges_of_its_neighbours() {
    let mut shards = even(3);
    shards[1].weight = 0;
    assert_eq!(layout(&after(&shards, &full_plan(&shards))), ["0-8191", "", "8192-16383"]);
}

#[test]
fn a_new_shard_takes_one_range_from_each_other() {
    for count in [3, 499] {
        let mut shards = even(count);
        shards.push(shard(count, SlotSet::default(), 100));
        let result = after(&shards, &full_plan(&shards));
        assert!(result[..count].iter().all(|shard| shard.slots.ranges().len() == 1));
        assert_eq!(result[count].slots.len(), SLOT_COUNT / (count + 1));
    }
}

#[test]
fn filling_a_new_shard_does_not_undo_a_manual_move() {
    let mut shards =
        vec![shard(0, SlotSet::range(0, 15_999), 100), shard(1, SlotSet::range(16_000, 16_383), 100)];
    shards.push(shard(2, SlotSet::default(), 100));
    let result = after(&shards, &plan(&shards, |_| true, |shard| shard.name == "2"));
    assert_eq!(result.iter().map(|shard| shard.slots.len()).collect::<Vec<_>>(), [10_539, 384, 5461]);
}

/// Shards with arbitrary weights and fragmented slots.
fn clusters() -> impl Strategy<Value = Vec<PlanShard>> {
    let weights = prop::collection::vec(prop_oneof![Just(0u32), Just(100), 1..1_000_000u32], 1..12);
    let cuts = prop::collection::btree_map(1..SLOT_COUNT as Slot, 0..12usize, 0..400);
    (weights, cuts).prop_map(|(mut weights, cuts)| {
        weights[0] = weights[0].max(1);
        let mut ranges = vec![Vec::new(); weights.len()];
        let mut first = 0;
        for (next, owner) in cuts.into_iter().chain([(SLOT_COUNT as Slot, 0)]) {
            ranges[owner % weights.len()].push((first, next - 1));
            first = next;
        }
        let shards = ranges.into_iter().zip(weights).enumerate();
        shards.map(|(index, (ranges, weight))| shard(index, SlotSet::from_ranges(ranges), weight)).collect()
    })
}

/// Checks that the moves are disjoint, within the limits, and take only slots that can move. Returns those slots.
fn check_moves(shards: &[PlanShard], moves: &[NewMove]) -> SlotSet {
    let mut moved = SlotSet::default();
    for new in moves {
        let source = shards.iter().find(|shard| shard.name == new.source).unwrap();
        assert!(new.slots.is_subset(&source.slots.difference(&source.incoming).difference(&moved)));
        assert!(
            (1..=MOVE_SLOTS_MAX).contains(&new.slots.len()) && new.slots.ranges().len() <= MOVE_RANGES_MAX
        );
        assert!(moves.iter().all(|other| other.target != new.source), "a shard both gives and takes");
        moved = moved.union(&new.slots);
    }
    moved
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_plan_balances_with_the_fewest_slots(shards in clusters()) {
        let moves = full_plan(&shards);
        let moved = check_moves(&shards, &moves).len();
        let result = after(&shards, &moves);
        let total: usize = shards.iter().map(|shard| shard.weight as usize).sum();
        let bounds = |shard: &PlanShard| {
            let scaled = shard.weight as usize * SLOT_COUNT;
            (scaled / total, scaled.div_ceil(total))
        };
        for shard in &result {
            prop_assert!((bounds(shard).0..=bounds(shard).1).contains(&shard.slots.len()));
        }
        // Any balanced result removes all slots above the upper bounds and adds all below the lower bounds.
        let above: usize = shards.iter().map(|shard| shard.slots.len().saturating_sub(bounds(shard).1)).sum();
        let below: usize = shards.iter().map(|shard| bounds(shard).0.saturating_sub(shard.slots.len())).sum();
        prop_assert_eq!(moved, above.max(below));
        prop_assert_eq!(moved, unbalanced_slots(&shards));
        prop_assert_eq!(full_plan(&result), []);
        let ranges = |shards: &[PlanShard]| shards.iter().map(|shard| shard.slots.ranges().len()).sum::<usize>();
        prop_assert!(ranges(&result) <= ranges(&shards) + shards.len());
    }

    #[test]
    fn a_drain_moves_all_slots_of_one_shard_and_no_others(mut shards in clusters()) {
        prop_assume!(shards.len() > 1);
        shards[1].weight = 0;
        let moves = plan(&shards, |shard| shard.name == "1", |_| true);
        prop_assert_eq!(&check_moves(&shards, &moves), &shards[1].slots);
    }

    #[test]
    fn slots_of_open_moves_stay_where_they_go(mut shards in clusters(), last in 0..SLOT_COUNT as Slot) {
        let moving = SlotSet::range(0, last);
        shards.iter_mut().for_each(|shard| shard.incoming = shard.slots.intersection(&moving));
        let moves = full_plan(&shards);
        let moved = check_moves(&shards, &moves).len();
        prop_assert_eq!(unbalanced_slots(&after(&shards, &moves)), unbalanced_slots(&shards) - moved);
    }
}
