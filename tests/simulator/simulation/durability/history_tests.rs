//! Tests the history checker with good and bad histories, and compares its search with an exhaustive one.

use super::history::{Exemption, Invariant, Operation, Outcome, check};
use super::model::Command::{self, Acquire, Increment, Pop, Push, Read, Release, Set, Swap};
use super::model::{KeyType, State};
use vedette::base::stdx::Rng;

/// An operation on a connection of its own. Times are in milliseconds.
fn operation(start_ms: u64, end_ms: u64, command: Command, outcome: Outcome) -> Operation {
    let (start_us, end_us) = (start_ms * 1_000, end_ms * 1_000);
    Operation { connection: start_ms, start_us, end_us, command, outcome, published_us: None }
}

fn replied(start_ms: u64, end_ms: u64, command: Command, output: &[u64]) -> Operation {
    operation(start_ms, end_ms, command, Outcome::Replied(output.to_vec()))
}

fn unknown(start_ms: u64, end_ms: u64, command: Command) -> Operation {
    operation(start_ms, end_ms, command, Outcome::Unknown)
}

fn violated(key_type: KeyType, operations: &[Operation]) -> Option<Invariant> {
    check(key_type, operations, &[]).violations.first().map(|violation| violation.invariant)
}

#[test]
fn concurrent_writes_take_effect_in_one_order() {
    let history = |first, second| {
        let writes = [replied(0, 10, Set(1), &[1]), replied(1, 10, Set(2), &[1])];
        [writes, [replied(20, 21, Read, &[first]), replied(22, 23, Read, &[second])]].concat()
    };
    assert_eq!(violated(KeyType::Register, &history(1, 1)), None);
    assert_eq!(violated(KeyType::Register, &history(2, 2)), None);
    assert!(violated(KeyType::Register, &history(1, 2)).is_some());
}

#[test]
fn pipelined_commands_keep_their_order() {
    let second = Operation { connection: 0, ..replied(1, 10, Set(2), &[1]) };
    let history = |value| [replied(0, 10, Set(1), &[1]), second.clone(), replied(20, 21, Read, &[value])];
    assert_eq!(violated(KeyType::Register, &history(2)), None);
    assert_eq!(violated(KeyType::Register, &history(1)), Some(Invariant::StaleRead));
}

#[test]
fn lost_writes_are_found() {
    let histories = [
        (KeyType::Counter, [replied(0, 1, Increment, &[1]), replied(2, 3, Increment, &[1])]),
        (KeyType::List, [replied(0, 1, Push(7), &[1]), replied(2, 3, Push(8), &[1])]),
        (KeyType::Queue, [replied(0, 1, Push(7), &[1]), replied(2, 3, Pop, &[])]),
        (KeyType::Register, [replied(0, 1, Set(7), &[1]), replied(2, 3, Swap(8), &[])]),
    ];
    for (key_type, history) in histories {
        assert_eq!(violated(key_type, &history), Some(Invariant::LostWrite), "{key_type:?}");
    }
    let popped_twice = [replied(0, 1, Push(7), &[1]), replied(2, 3, Pop, &[7]), replied(4, 5, Pop, &[7])];
    assert_eq!(violated(KeyType::Queue, &popped_twice), Some(Invariant::LostWrite));
}

#[test]
fn read_is_stale_only_if_it_starts_after_the_acknowledgement() {
    let history = |start_ms| [replied(0, 10, Set(1), &[1]), replied(start_ms, 20, Read, &[])];
    assert_eq!(violated(KeyType::Register, &history(10)), None);
    assert_eq!(violated(KeyType::Register, &history(11)), Some(Invariant::StaleRead));
}

#[test]
fn unknown_write_takes_effect_at_most_once_and_stays() {
    let history = |first: &[u64], second: &[u64]| {
        [unknown(0, 50, Increment), replied(10, 11, Read, first), replied(20, 21, Read, second)]
    };
    assert_eq!(violated(KeyType::Counter, &history(&[], &[])), None);
    assert_eq!(violated(KeyType::Counter, &history(&[], &[1])), None);
    assert_eq!(violated(KeyType::Counter, &history(&[1], &[])), Some(Invariant::DirtyRead));
    assert!(violated(KeyType::Counter, &history(&[1], &[2])).is_some());
}

#[test]
fn unknown_write_cannot_take_effect_after_its_connection_is_closed() {
    let history = [unknown(0, 5, Set(1)), replied(10, 11, Read, &[]), replied(20, 21, Read, &[1])];
    assert!(violated(KeyType::Register, &history).is_some());
}

#[test]
fn many_unknown_writes_do_not_exhaust_the_search() {
    let history = |last| {
        let mut history = Vec::from_iter((1..=40).map(|value| unknown(value, 900, Set(value))));
        history.push(replied(100, 101, Swap(41), &[7]));
        history.extend([replied(102, 103, Read, &[9]), replied(104, 105, Read, &[last])]);
        history
    };
    assert_eq!(violated(KeyType::Register, &history(8)), None);
    assert!(violated(KeyType::Register, &history(7)).is_some());
}

#[test]
fn many_unknown_pushes_do_not_exhaust_the_search() {
    let history = |length| {
        let pushes = (1..=40).map(|value| unknown(value, 900, Push(value)));
        Vec::from_iter(
            pushes.chain([replied(100, 101, Push(41), &[20]), replied(102, 103, Push(42), &[length])]),
        )
    };
    assert_eq!(violated(KeyType::List, &history(42)), None);
    assert!(violated(KeyType::List, &history(43)).is_some());
}

#[test]
fn error_reply_means_not_executed() {
    let history = |values: &[u64]| [operation(0, 1, Push(7), Outcome::Refused), replied(2, 3, Read, values)];
    assert_eq!(violated(KeyType::List, &history(&[])), None);
    assert_eq!(violated(KeyType::List, &history(&[7])), Some(Invariant::ExecutedDespiteError));
}

#[test]
fn message_confirms_a_write_without_a_reply() {
    let published = Operation { published_us: Some(1_000), ..unknown(0, 50, Push(7)) };
    let history = |values: &[u64]| [published.clone(), replied(2, 3, Read, values)];
    assert_eq!(violated(KeyType::List, &history(&[7])), None);
    assert_eq!(violated(KeyType::List, &history(&[])), Some(Invariant::MessageAboutLostWrite));
    let refused = Operation { outcome: Outcome::Refused, ..published };
    assert_eq!(violated(KeyType::List, &[refused]), Some(Invariant::ExecutedDespiteError));
}

#[test]
fn lock_is_free_only_after_release_or_expiry() {
    let (first, second) =
        (replied(0, 1, Acquire(1), &[1]), |at_ms| replied(at_ms, at_ms + 1, Acquire(2), &[1]));
    let verdict =
        |rest: &[Operation]| violated(KeyType::Lock, &[std::slice::from_ref(&first), rest].concat());
    assert_eq!(verdict(&[second(1_400)]), Some(Invariant::LockHeldTwice));
    assert_eq!(verdict(&[second(1_500)]), None);
    assert_eq!(verdict(&[replied(5, 6, Release(1), &[1]), second(10)]), None);
    assert_eq!(verdict(&[unknown(5, 6, Release(1)), second(10)]), None);
    assert_eq!(verdict(&[unknown(5, 6, Release(9)), second(10)]), Some(Invariant::LockHeldTwice));
    // The late end of an unknown operation must not let the lock expire early.
    assert_eq!(verdict(&[unknown(5, 9_000, Release(9)), second(10)]), Some(Invariant::LockHeldTwice));
}

#[test]
fn key_expires_on_time_and_does_not_return() {
    let verdict = |reads: &[Operation]| {
        violated(KeyType::ExpiringRegister, &[&[replied(0, 50, Set(1), &[1])], reads].concat())
    };
    assert_eq!(verdict(&[replied(130, 131, Read, &[1]), replied(140, 141, Read, &[])]), None);
    assert!(verdict(&[replied(130, 131, Read, &[]), replied(140, 141, Read, &[1])]).is_some());
    assert!(verdict(&[replied(100, 101, Read, &[])]).is_some());
    assert!(verdict(&[replied(180, 181, Read, &[1])]).is_some());
}

#[test]
fn check_resumes_at_the_first_read_after_an_exemption() {
    let exemption = [Exemption { from_us: 10_000, until_us: 20_000 }];
    let verdict = |before, after| {
        let history = [
            replied(0, 1, Increment, &[1]),
            replied(2, 3, Increment, &[before]),
            replied(12, 13, Increment, &[1]),
            replied(30, 31, Read, &[1]),
            replied(40, 41, Increment, &[after]),
        ];
        let verdict = check(KeyType::Counter, &history, &exemption);
        (verdict.checked, verdict.violations.len())
    };
    assert_eq!([verdict(2, 2), verdict(1, 2), verdict(2, 3)], [(3, 0), (3, 1), (3, 1)]);
}

/// Tries every order of every subset of the unknown operations.
fn has_valid_order(key_type: KeyType, state: &State, remaining: &[Operation]) -> bool {
    let without = |index: usize| [&remaining[..index], &remaining[index + 1..]].concat();
    remaining.is_empty()
        || remaining.iter().enumerate().any(|(index, next)| {
            let mut after = state.clone();
            let output = after.apply(key_type, next.command, next.start_us, next.end_us);
            let is_unknown = next.outcome == Outcome::Unknown;
            let can_be_first = remaining.iter().all(|other| next.start_us <= other.end_us)
                && remaining[..index].iter().all(|earlier| earlier.connection != next.connection);
            let is_consistent = is_unknown || next.outcome == Outcome::Replied(output);
            (can_be_first && is_consistent && has_valid_order(key_type, &after, &without(index)))
                || (is_unknown && has_valid_order(key_type, state, &without(index)))
        })
}

fn compare_with_every_order(key_type: KeyType, commands: fn(u64) -> [Command; 4]) {
    let mut rng = Rng::with_seed(1);
    let mut counts = [0, 0];
    for _ in 0..2_000 {
        let (mut state, mut history) = (State::default(), Vec::new());
        let (connections, unknown_one_in) = (rng.u64(3..=6), rng.u32(2..=4));
        // The operations run in a valid order at times that need not match it.
        for index in 0..6 {
            let command = commands(index)[rng.usize(0..4)];
            let output = state.apply(key_type, command, 0, 0);
            let is_unknown = rng.u32(0..unknown_one_in) == 0;
            let outcome = if is_unknown { Outcome::Unknown } else { Outcome::Replied(output) };
            let start_ms = index * 2 + rng.u64(0..10);
            // Operations without a reply often end together, when their connection is closed.
            let end_ms = if is_unknown && rng.bool() { 20 } else { start_ms + rng.u64(0..6) };
            let drawn = operation(start_ms, end_ms, command, outcome);
            history.push(Operation { connection: index % connections, ..drawn });
        }
        history.sort_by_key(|operation| operation.start_us);
        let is_valid = has_valid_order(key_type, &State::default(), &history);
        assert_eq!(violated(key_type, &history).is_none(), is_valid, "{history:#?}");
        counts[usize::from(is_valid)] += 1;
    }
    assert!(counts.iter().all(|count| *count > 200), "too few bad or good histories: {counts:?}");
}

#[test]
fn search_agrees_with_trying_every_order() {
    compare_with_every_order(KeyType::Queue, |value| [Push(value), Push(value), Pop, Read]);
    compare_with_every_order(KeyType::Register, |value| [Set(value), Swap(value), Swap(value), Read]);
    compare_with_every_order(KeyType::Counter, |_| [Increment, Increment, Increment, Read]);
}
