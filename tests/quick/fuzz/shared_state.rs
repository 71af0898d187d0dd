//! Fuzzes the messages that carry shared users and settings, and the ledger that takes them.

use super::Verdict;
use vedette::base::model::Address;
use vedette::base::model::shared_state::{RequestOutcome, SharedState, UserRequest};
use vedette::base::stdx::Rng;
use vedette::sentinel::Command;
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::{Decision, Entry};
use vedette::sentinel::ledger::shared_state::{Scope, SharedChange};

pub(super) fn shared_message(bytes: &[u8], rng: &mut Rng) -> Verdict {
    let mut ledger = Ledger::default();
    let monitor = Command::Monitor { name: "orders".into(), address: Address::new("10.0.0.1", 1), quorum: 1 };
    let mut decisions = monitor.decisions(&ledger)?;
    decisions.push(Decision::FeatureLevel { level: rng.u16(8..=9) });
    for line in bytes.split(|byte| *byte == b'\n') {
        let words =
            ["SENTINEL", "SHARED"].map(str::as_bytes).into_iter().chain(line.split(|byte| *byte == b' '));
        if let Some(command) = Command::from_client(&Vec::from_iter(words)) {
            if Command::parse(&command.words()).as_ref() != Some(&command) {
                return Err(format!("{command:?} changes when it is forwarded"));
            }
            decisions.extend(command.decisions(&ledger).unwrap_or_default());
        }
        if RequestOutcome::decode(line)
            .is_some_and(|it| RequestOutcome::decode(it.encode().as_bytes()) != Some(it))
        {
            return Err("an outcome changes when it is encoded".to_owned());
        }
        let merge = SharedState::decode(line).ok().map(SharedChange::Merge);
        let change = merge.or(UserRequest::decode(line).map(SharedChange::Users));
        decisions
            .extend(change.map(|change| Decision::Shared { scope: Scope::Group("orders".into()), change }));
        let entry = Entry { at_ms: 10, by: 1, decisions: std::mem::take(&mut decisions) };
        if ledger
            .apply(ledger.applied + 1, &entry)
            .iter()
            .any(|event| event.payload.contains(char::is_control))
        {
            return Err("an event has a control character".to_owned());
        }
        if let Some(state) = ledger.shared_state(&ledger.groups["orders"])
            && SharedState::decode(&state.encode())? != *state
        {
            return Err("servers would get another state than the ledger's".to_owned());
        }
    }
    Ok(())
}
