//! Decides whether the calls on one key are linearizable.
//!
//! The search goes through the history in time order and keeps every configuration that explains it so far. A
//! configuration is a state of the key and the set of open calls that have already taken effect. Calls are
//! ordered only when one of them ends, so the cost depends on the concurrency and grows linearly with the length.

use super::model::{Command, KeyType, State};
use std::collections::{BTreeMap, BTreeSet};

/// A search that needs more configurations is stopped, so that it fails instead of using up the memory.
const CONFIGURATIONS_MAX: usize = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected<'a> {
    /// The call took effect and returned this.
    Output(&'a [u64]),
    /// The call took effect, and its output is unknown.
    Executed,
    /// The call took effect by its end, or never.
    Optional,
}

#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The calls of one connection take effect in the order in which they are listed.
    pub connection: u64,
    pub start_us: u64,
    pub end_us: u64,
    pub command: Command,
    pub expected: Expected<'a>,
}

/// The first call that no order of the calls can explain.
#[derive(Debug)]
pub struct Conflict {
    pub index: usize,
    /// One of the states that the key could have before that call.
    pub state: State,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    /// The open calls that have taken effect or no longer can.
    decided: BTreeSet<usize>,
    state: State,
}

/// The configurations that the search has extended, by their state and their decided calls that are not optional.
/// Each value lists sets of decided optional calls, smallest first.
type Visited = BTreeMap<Configuration, Vec<BTreeSet<usize>>>;

struct Search<'a> {
    key_type: KeyType,
    calls: &'a [Call<'a>],
    open: BTreeSet<usize>,
    interchangeable: BTreeSet<usize>,
}

/// Gives one value to all pushes whose value no reply shows. No reply can tell them apart, and the search would
/// otherwise try every order of the unanswered pushes of a failed master.
fn merge_unseen_values<'a>(calls: &[Call<'a>]) -> Vec<Call<'a>> {
    let mut seen = BTreeSet::<u64>::new();
    for call in calls.iter().filter(|call| matches!(call.command, Command::Read | Command::Pop)) {
        if let Expected::Output(values) = call.expected {
            seen.extend(values);
        }
    }
    let merge = |call: &Call<'a>| match call.command {
        Command::Push(value) if !seen.contains(&value) => Call { command: Command::Push(u64::MAX), ..*call },
        _ => *call,
    };
    calls.iter().map(merge).collect()
}

/// The optional calls that only equal ones follow on their connection. Once such a call can take effect, it differs
/// from another with the same command only in its end. With expiry, its start would matter too.
fn find_interchangeable(key_type: KeyType, calls: &[Call<'_>]) -> BTreeSet<usize> {
    let (mut found, mut following) = (BTreeSet::new(), BTreeMap::<u64, usize>::new());
    for (index, call) in calls.iter().enumerate().rev() {
        let is_equal = |next: usize| {
            found.contains(&next) && (calls[next].command, calls[next].end_us) == (call.command, call.end_us)
        };
        let only_equal_follow = following.insert(call.connection, index).is_none_or(is_equal);
        if only_equal_follow && call.expected == Expected::Optional && key_type.ttl_ms().is_none() {
            found.insert(index);
        }
    }
    found
}

pub fn find_conflict(key_type: KeyType, initial: &State, calls: &[Call<'_>]) -> Option<Conflict> {
    let calls = &merge_unseen_values(calls)[..];
    // Starts sort before ends at the same time, so such calls count as concurrent.
    let events =
        |(index, call): (usize, &Call<'_>)| [(call.start_us, false, index), (call.end_us, true, index)];
    let mut events: Vec<_> = calls.iter().enumerate().flat_map(events).collect();
    events.sort_unstable();
    let interchangeable = find_interchangeable(key_type, calls);
    let mut search = Search { key_type, calls, open: BTreeSet::new(), interchangeable };
    let mut configurations =
        BTreeSet::from([Configuration { decided: BTreeSet::new(), state: initial.clone() }]);
    for (_, is_end, index) in events {
        if !is_end {
            search.open.insert(index);
            continue;
        }
        let remaining = search.end_call(index, &configurations);
        if remaining.is_empty() {
            return configurations.pop_first().map(|before| Conflict { index, state: before.state });
        }
        configurations = remaining;
    }
    None
}

impl Search<'_> {
    /// The configurations in which this call is decided.
    fn end_call(&mut self, index: usize, before: &BTreeSet<Configuration>) -> BTreeSet<Configuration> {
        let call = self.calls[index];
        let mut after = BTreeSet::new();
        if call.expected == Expected::Optional {
            after.extend(before.iter().filter(|skipped| !skipped.decided.contains(&index)).cloned());
        }
        let (mut visited, mut count) = (Visited::new(), 0);
        let by_size = |configuration: Configuration| (configuration.decided.len(), configuration);
        let mut queue: BTreeSet<_> = before.iter().cloned().map(by_size).collect();
        while let Some((_, mut configuration)) = queue.pop_first() {
            if !self.visit(&configuration, &mut visited) {
                continue;
            }
            if configuration.decided.remove(&index) {
                after.insert(configuration);
                continue;
            }
            for next in self.candidates(&configuration) {
                queue.extend(self.execute(next, call.end_us, &configuration).into_iter().map(by_size));
            }
            count += 1;
            assert!(count + queue.len() < CONFIGURATIONS_MAX, "too many concurrent calls at {call:?}");
        }
        self.open.remove(&index);
        after
    }

    /// The calls to try next. Of interchangeable calls, the one that ends first is enough, because the others can
    /// take its place later.
    fn candidates(&self, from: &Configuration) -> Vec<usize> {
        let mut connections = BTreeSet::new();
        let (mut interchangeable, mut candidates): (Vec<_>, Vec<_>) =
            self.open.difference(&from.decided).copied().partition(|index| {
                let is_first = connections.insert(self.calls[*index].connection);
                is_first && self.interchangeable.contains(index)
            });
        interchangeable.sort_by_key(|index| self.calls[*index].end_us);
        let mut commands = Vec::new();
        for index in interchangeable {
            if !commands.contains(&self.calls[index].command) {
                commands.push(self.calls[index].command);
                candidates.push(index);
            }
        }
        candidates
    }

    /// Returns false if a visited configuration differs only in leaving more optional calls undecided. That one can
    /// still skip them, so it explains every history that this one explains. Without this rule, the search would try
    /// every subset of the unanswered writes that a later write overwrites.
    fn visit(&self, configuration: &Configuration, visited: &mut Visited) -> bool {
        let is_optional = |index: &usize| self.calls[*index].expected == Expected::Optional;
        let (optional, decided): (BTreeSet<_>, _) =
            configuration.decided.iter().copied().partition(is_optional);
        let known = visited.entry(Configuration { decided, state: configuration.state.clone() }).or_default();
        let is_needed =
            !known.iter().take_while(|set| set.len() < optional.len()).any(|set| set.is_subset(&optional));
        known.extend(is_needed.then_some(optional));
        is_needed
    }

    /// The configurations after this call takes effect next, at `now_us` or earlier.
    fn execute(&self, index: usize, now_us: u64, from: &Configuration) -> Vec<Configuration> {
        let call = self.calls[index];
        let mut decided = from.decided.clone();
        for earlier in self.open.range(..index).filter(|earlier| !from.decided.contains(earlier)) {
            if self.calls[*earlier].connection == call.connection {
                if self.calls[*earlier].expected != Expected::Optional {
                    return Vec::new();
                }
                decided.insert(*earlier);
            }
        }
        decided.insert(index);
        let apply = |mut state: State| {
            let output = state.apply(self.key_type, call.command, call.start_us, call.end_us);
            let is_consistent = !matches!(call.expected, Expected::Output(expected) if expected != output);
            is_consistent.then(|| Configuration { decided: decided.clone(), state })
        };
        from.state.with_expiry(call.start_us, now_us).filter_map(apply).collect()
    }
}
