//! Tests of parsing and validation of membership commands.

use super::*;
use crate::sentinel::ledger::decision::Entry;

fn at(port: u16) -> Address {
    Address::new("10.0.0.1", port)
}

fn ledger() -> Ledger {
    let mut ledger = Ledger::default();
    let members = (1..=3).map(|id| (id, at(id as u16))).collect();
    decide(&mut ledger, Decision::Member(MemberDecision::Founded { members }));
    ledger
}

fn decide(ledger: &mut Ledger, decision: Decision) {
    let entry = Entry { at_ms: 1, by: 1, decisions: vec![decision] };
    ledger.apply(ledger.applied + 1, &entry);
}

fn refusal(ledger: &Ledger, args: &str) -> String {
    let args: Vec<&str> = args.split(' ').collect();
    match PeerCommand::parse(&args).expect("a command").decisions(ledger) {
        Ok(decisions) if decisions.is_empty() => "nothing to do".to_owned(),
        Ok(_) => "agreed".to_owned(),
        Err(error) => error,
    }
}

#[test]
fn commands_round_trip() {
    for command in [
        PeerCommand::Add { id: 4, address: at(4) },
        PeerCommand::Remove { id: 4 },
        PeerCommand::Replace { old: 3, new: 4, address: Address::new("::1", 4) },
        PeerCommand::Duplicate { id: 2 },
        PeerCommand::Failing { id: 2 },
    ] {
        let args = command.words();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        assert_eq!(PeerCommand::parse(&args), Some(command));
    }
    assert_eq!(PeerCommand::parse(&["ADD", "x", "h:1"]), None);
    assert_eq!(PeerCommand::parse(&["ADD", "4"]), None);
}

#[test]
fn refusals_give_reason_and_remedy() {
    let mut ledger = ledger();
    assert_eq!(refusal(&ledger, "ADD 4 10.0.0.1:4"), "agreed");
    assert_eq!(refusal(&ledger, "ADD 3 10.0.0.1:3"), "nothing to do");
    for (args, message) in [
        ("ADD 3 10.0.0.1:9", "used before, and ids are never reused; the next free one is 4"),
        ("ADD 0 10.0.0.1:9", "0 is not a valid id"),
        ("ADD 4 10.0.0.1:3", "10.0.0.1:3 is the address of sentinel 3"),
        ("REMOVE 9", "there is no sentinel 9; the fleet is 1, 2, 3"),
        ("REPLACE 9 10 10.0.0.1:9", "there is no sentinel 9"),
    ] {
        assert!(refusal(&ledger, args).contains(message), "{args}: {}", refusal(&ledger, args));
    }
    assert_eq!(refusal(&ledger, "REPLACE 3 4 10.0.0.1:3"), "agreed", "a replacement may reuse the address");

    let settings = crate::sentinel::ledger::settings::group::Settings::with_quorum(3);
    let monitor = Decision::Monitor { group: "m".into(), address: at(99), settings, configured: false };
    decide(&mut ledger, monitor);
    assert!(refusal(&ledger, "REMOVE 3").contains("vedette config set m quorum 2"));

    let begin = Decision::Begin {
        group: "m".into(),
        after: ledger.groups["m"].last_epoch,
        cause: crate::sentinel::ledger::decision::Cause::Silent,
        target: None,
        timeout_ms: 0,
    };
    decide(&mut ledger, begin);
    let message = refusal(&ledger, "ADD 4 10.0.0.1:4");
    assert!(message.contains("the failover of 'm' (epoch 3) is in progress"), "{message}");
}

#[test]
fn one_change_at_a_time_and_an_addition_can_be_undone() {
    let mut ledger = ledger();
    let job = Job::Add { id: 4, address: at(4), replaces: Some(3) };
    decide(&mut ledger, Decision::Member(MemberDecision::Begin { job }));
    assert_eq!(refusal(&ledger, "REPLACE 3 4 10.0.0.1:4"), "nothing to do");
    let message = refusal(&ledger, "REMOVE 2");
    assert!(message.contains("sentinel 3 is being replaced by 4"), "{message}");
    assert_eq!(refusal(&ledger, "REMOVE 4"), "agreed");
}
