//! Checks what the clients of one key have seen, and names the invariant that a bad history violates.
//!
//! The guarantee does not cover some periods. The history before such a period is checked completely. After it,
//! the check resumes from the value that the next read returns.
//!
//! P12 does not cover `INFO`, `SLOWLOG`, `DEBUG`, snapshot files, `MIGRATE` in a transaction or script, and a backup of
//! a master that cannot commit, which can all show uncommitted writes. During `CLIENT PAUSE WRITE`, a read can hide an
//! expired key without deleting it, so a successor with a slower clock can show it again.

use super::model::{Command, KeyType, Output, State};
use super::search::{Call, Conflict, Expected, find_conflict};
use crate::simulation::check;
use std::fmt;

/// The number of operations that a report shows before the conflict.
const CONTEXT_OPERATIONS: usize = 12;
/// A report shows only the end of a long list.
const SHOWN_VALUES: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Replied(Output),
    /// An error reply, which promises that the command was not executed.
    Refused,
    /// The connection was closed, or the client stopped waiting.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub connection: u64,
    pub start_us: u64,
    /// When the reply arrived. Without a reply, the latest time at which the command can take effect.
    pub end_us: u64,
    pub command: Command,
    pub outcome: Outcome,
    /// When a subscriber first received a message that this operation caused.
    pub published_us: Option<u64>,
}

/// A period in which the guarantee does not cover a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exemption {
    pub from_us: u64,
    pub until_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    LostWrite,
    StaleRead,
    DirtyRead,
    LockHeldTwice,
    MessageAboutLostWrite,
    ExecutedDespiteError,
}

impl Invariant {
    pub fn violation(self) -> check::Violation {
        match self {
            Invariant::LostWrite => violation!(I26, "an acknowledged write is lost"),
            Invariant::StaleRead => violation!(I27, "a read misses an acknowledged write"),
            Invariant::DirtyRead => violation!(I28, "a read returned a write that was lost afterwards"),
            Invariant::LockHeldTwice => violation!(I29, "a lock is held twice"),
            Invariant::MessageAboutLostWrite => {
                violation!(I30, "a subscriber was told of a write that is lost")
            }
            Invariant::ExecutedDespiteError => {
                violation!(I31, "a command was executed despite its error reply")
            }
        }
    }
}

#[derive(Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub time_us: u64,
    /// The conflicting operation and those before it.
    pub details: String,
}

#[derive(Debug, Default)]
pub struct Verdict {
    /// The number of replies that were compared with the specification.
    pub checked: u64,
    pub checked_messages: u64,
    pub violations: Vec<Violation>,
}

/// `operations` must be in the order in which they were sent. The key is absent at first.
pub fn check(key_type: KeyType, operations: &[Operation], exemptions: &[Exemption]) -> Verdict {
    let mut exemptions = exemptions.to_vec();
    exemptions.sort_unstable();
    exemptions.push(Exemption { from_us: u64::MAX, until_us: u64::MAX });
    let mut verdict = Verdict::default();
    let mut exempt_until_us = None;
    for exemption in exemptions {
        if let Some(period) = Period::between(key_type, operations, exempt_until_us, exemption.from_us) {
            period.check(&mut verdict);
        }
        exempt_until_us = exempt_until_us.max(Some(exemption.until_us));
    }
    verdict
}

/// The part of a history between two exemptions.
struct Period<'a> {
    key_type: KeyType,
    initial: State,
    /// Operations that start earlier may already be part of `initial`.
    from_us: u64,
    until_us: u64,
    operations: Vec<&'a Operation>,
}

/// Which observations a search has to explain.
#[derive(Clone, Copy)]
struct Evidence {
    reads: Reads,
    messages: bool,
    errors: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    All,
    Only(usize),
    Ignored,
}

impl<'a> Period<'a> {
    /// `None` if no read shows the state in that period.
    fn between(
        key_type: KeyType,
        all: &'a [Operation],
        after_us: Option<u64>,
        until_us: u64,
    ) -> Option<Self> {
        let (mut initial, mut read_start_us, mut from_us) = (State::default(), 0, 0);
        if let Some(after_us) = after_us {
            let (read, values) =
                all.iter().find_map(|operation| match (operation.command, &operation.outcome) {
                    (Command::Read, Outcome::Replied(values)) if operation.start_us > after_us => {
                        Some((operation, values))
                    }
                    _ => None,
                })?;
            (initial, read_start_us, from_us) =
                (State::observed(key_type, values), read.start_us, read.end_us + 1);
        }
        let overlaps =
            |operation: &&Operation| operation.end_us >= read_start_us && operation.start_us < until_us;
        let operations = all.iter().filter(overlaps).collect();
        (from_us < until_us).then_some(Period { key_type, initial, from_us, until_us, operations })
    }

    fn covers(&self, operation: &Operation, end_us: u64) -> bool {
        self.from_us <= operation.start_us && end_us < self.until_us
    }

    fn check(&self, verdict: &mut Verdict) {
        for operation in &self.operations {
            let has_output = matches!(operation.outcome, Outcome::Replied(_));
            verdict.checked += u64::from(has_output && self.covers(operation, operation.end_us));
            verdict.checked_messages +=
                u64::from(operation.published_us.is_some_and(|at_us| self.covers(operation, at_us)));
        }
        verdict.violations.extend(self.find_violation());
    }

    /// The first search decides. The others leave out some evidence, only to find out which invariant is violated.
    fn find_violation(&self) -> Option<Violation> {
        let all = Evidence { reads: Reads::All, messages: true, errors: true };
        let is_published = |operation: &&Operation| {
            operation.outcome == Outcome::Refused && operation.published_us.is_some()
        };
        if let Some(index) = self.operations.iter().position(is_published) {
            return Some(
                self.report(Invariant::ExecutedDespiteError, Conflict { index, state: State::default() }),
            );
        }
        let first = self.search(all)?;
        let without_messages = Evidence { messages: false, ..all };
        let Some(conflict) = self.search(without_messages) else {
            return Some(self.report(Invariant::MessageAboutLostWrite, first));
        };
        if self.search(Evidence { errors: false, ..without_messages }).is_none() {
            return Some(self.report(Invariant::ExecutedDespiteError, conflict));
        }
        if let Some(conflict) = self.search(Evidence { reads: Reads::Ignored, ..without_messages }) {
            let operation = self.operations[conflict.index];
            let has_acquired = matches!(operation.command, Command::Acquire(_))
                && operation.outcome == Outcome::Replied(vec![1]);
            let invariant = if has_acquired { Invariant::LockHeldTwice } else { Invariant::LostWrite };
            return Some(self.report(invariant, conflict));
        }
        let with_one_read = self.search(Evidence { reads: Reads::Only(conflict.index), ..without_messages });
        let is_stale = with_one_read.is_some_and(|alone| alone.index == conflict.index);
        Some(self.report(if is_stale { Invariant::StaleRead } else { Invariant::DirtyRead }, conflict))
    }

    /// The index in the result refers to `operations`.
    fn search(&self, evidence: Evidence) -> Option<Conflict> {
        let (indexes, calls): (Vec<usize>, Vec<Call<'_>>) =
            (0..self.operations.len()).filter_map(|index| Some((index, self.call(index, evidence)?))).unzip();
        let conflict = find_conflict(self.key_type, &self.initial, &calls)?;
        Some(Conflict { index: indexes[conflict.index], ..conflict })
    }

    /// `None` if the operation neither changes the key nor has an output to explain.
    fn call(&self, index: usize, evidence: Evidence) -> Option<Call<'a>> {
        let operation = self.operations[index];
        let Operation { connection, start_us, mut end_us, command, .. } = *operation;
        let published_us =
            operation.published_us.filter(|at_us| evidence.messages && self.covers(operation, *at_us));
        end_us = end_us.min(published_us.unwrap_or(u64::MAX));
        let expected = match &operation.outcome {
            Outcome::Refused if evidence.errors => return None,
            Outcome::Replied(output) if self.covers(operation, operation.end_us) => Expected::Output(output),
            _ if published_us.is_some() => Expected::Executed,
            _ => Expected::Optional,
        };
        let is_wanted_read = evidence.reads == Reads::All || evidence.reads == Reads::Only(index);
        let is_relevant = command != Command::Read || (is_wanted_read && expected != Expected::Optional);
        // A request that was sent after the server had closed the connection cannot have been executed.
        (is_relevant && start_us <= end_us).then_some(Call {
            connection,
            start_us,
            end_us,
            command,
            expected,
        })
    }

    fn report(&self, invariant: Invariant, Conflict { index, state }: Conflict) -> Violation {
        let conflicting = self.operations[index];
        let mut details =
            format!("{conflicting} is impossible after the state {}", last_values(&state.values));
        let end = self.operations.partition_point(|operation| operation.start_us <= conflicting.end_us);
        let shown = index.saturating_sub(CONTEXT_OPERATIONS)..end.min(index + CONTEXT_OPERATIONS).max(index);
        for operation in &self.operations[shown] {
            details.push_str(&format!("\n    {operation}"));
        }
        Violation { invariant, time_us: conflicting.end_us, details }
    }
}

fn last_values(values: &[u64]) -> String {
    match values.len().checked_sub(SHOWN_VALUES) {
        Some(omitted @ 1..) => format!("{omitted} values and {:?}", &values[omitted..]),
        _ => format!("{values:?}"),
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time_us: u64| time_us as f64 / 1e6;
        let Operation { connection, start_us, end_us, command, .. } = *self;
        write!(f, "{:.4}..{:.4} connection {connection} {command:?}", seconds(start_us), seconds(end_us))?;
        match &self.outcome {
            Outcome::Replied(output) => write!(f, " -> {}", last_values(output))?,
            other => write!(f, " -> {other:?}")?,
        }
        self.published_us.map_or(Ok(()), |at_us| write!(f, ", published at {:.4}", seconds(at_us)))
    }
}
