//! Synthetic drill records and their expected scorecards.

use super::*;
use crate::base::model::drill::Scenario;
use crate::base::model::durability::Durability;
use crate::base::model::event::Event;

const START_MS: u64 = 1_795_300_000_000;
const FAULT_US: u64 = 1_000_000;

fn address(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

fn event(id: u64, after_fault_ms: u64, kind: EventKind, about: u16) -> Event {
    Event {
        id,
        at_ms: START_MS + FAULT_US / 1000 + after_fault_ms,
        kind,
        group: "m".into(),
        epoch: 2,
        instance: Some(address(about)),
        payload: String::new(),
        details: Vec::new(),
    }
}

/// One write every 10 ms, with an outage from 1.0 s to 1.4 s, after which the new master replies.
pub(in crate::ops::drill::scoring) fn killed() -> Record {
    let mut attempts = Vec::new();
    for number in 1..=200u64 {
        let sent_us = number * 10_000;
        let silent = (FAULT_US..FAULT_US + 400_000).contains(&sent_us);
        let server = usize::from(sent_us > FAULT_US);
        attempts.push(Attempt {
            number,
            sent_us,
            acknowledged_us: (!silent).then_some(sent_us + 500),
            server,
            replicas: (!silent).then_some((2, sent_us + 900)),
            error: silent.then(|| "connection refused".to_owned()),
        });
    }
    let numbers: BTreeSet<u64> =
        attempts.iter().filter(|a| a.acknowledged_us.is_some()).map(|a| a.number).collect();
    let holding = |server| Holding {
        server,
        numbers: Some(numbers.clone()),
        baseline: Some(100),
        is_master: server == 1,
    };
    Record {
        id: 7,
        name: String::new(),
        group: "m".into(),
        scenario: Scenario::Kill,
        live: false,
        slo_gap_ms: Some(500),
        down_after_ms: 1000,
        sync_quorum: 1,
        durability: Durability::Async,
        replicas: 2,
        sentinels: 3,
        started_ms: START_MS,
        fault_us: Some(FAULT_US),
        ended_us: 3_000_000,
        servers: vec![address(1), address(2), address(3)],
        old_master: address(1),
        events: vec![
            event(1, 310, EventKind::SDown, 1),
            event(2, 311, EventKind::ODown, 1),
            event(3, 311, EventKind::TryFailover, 1),
            event(4, 350, EventKind::SelectedReplica, 2),
            event(5, 380, EventKind::PromotedReplica, 2),
            event(6, 380, EventKind::SwitchMaster, 2),
        ],
        attempts,
        in_sync_us: Some(2_500_000),
        doubts: Vec::new(),
        named: vec![(address(101), Some(address(2))), (address(102), Some(address(2)))],
        holdings: (0..3).map(holding).collect(),
        baseline: 100,
        late_acknowledged: Some(0),
        returned: None,
        error: None,
        version: "0".into(),
    }
}

fn broken(card: &Scorecard) -> Vec<&str> {
    card.checks.iter().filter(|check| !check.passed).map(|check| check.name.as_str()).collect()
}

#[test]
fn a_clean_failover_passes_with_its_gap_and_its_steps() {
    let card = evaluate(&killed(), Vec::new(), false);
    assert_eq!((card.verdict, broken(&card)), (Verdict::Passed, vec![]), "{}", card.summary);
    // From 0.99 s + 0.5 ms to 1.40 s + 0.5 ms.
    assert_eq!(card.gap_us, Some(410_000));
    assert_eq!(card.promised_gap_us, Some(410_000));
    let steps: Vec<(&str, i64)> = card.steps.iter().map(|s| (s.name.as_str(), s.at_us / 1000)).collect();
    assert_eq!(
        steps,
        [
            ("fault", 0),
            ("suspected", 310),
            ("agreed", 311),
            ("begun", 311),
            ("chosen", 350),
            ("promoted", 380),
            ("published", 380),
            ("first-write", 400),
            ("in-sync", 1500),
        ]
    );
    assert_eq!((card.writes.attempted, card.writes.failed, card.writes.lost), (200, 40, 0));
    assert_eq!(card.errors, [("connection refused".to_owned(), 40)]);
    let acknowledged: u64 = card.lane.slots.iter().map(|slot| u64::from(slot.acknowledged)).sum();
    // The window is the gap with a margin on both sides; the writes come every 10 ms.
    assert!((20..40).contains(&acknowledged) && card.lane.slots.len() <= 161, "{acknowledged}");
    assert_eq!(card.new_master, Some(address(2)));
}

#[test]
fn a_longer_stall_after_the_first_write_is_the_gap_but_not_the_first_write() {
    let mut record = killed();
    for attempt in &mut record.attempts {
        if (1_500_000..1_950_000).contains(&attempt.sent_us) {
            attempt.acknowledged_us = None;
            attempt.replicas = None;
        }
    }
    let card = evaluate(&record, Vec::new(), false);
    assert_eq!((card.gap_us, card.gap_from_us), (Some(460_000), Some(490_500)));
    let first = card.steps.iter().find(|step| step.name == "first-write").unwrap();
    assert_eq!(first.at_us, 400_500);
}

#[test]
fn missed_slo_is_distinct_from_failure() {
    let card = evaluate(&Record { slo_gap_ms: Some(1), ..killed() }, Vec::new(), false);
    assert_eq!((card.verdict, broken(&card)), (Verdict::SloMissed, vec!["slo-gap"]));
    assert!(card.summary.contains("410 ms") && card.summary.contains("1.0 ms"), "{}", card.summary);
    assert_eq!(
        evaluate(&Record { slo_gap_ms: None, ..killed() }, Vec::new(), false).verdict,
        Verdict::Passed
    );
}

#[test]
fn lost_confirmed_write_fails_the_drill() {
    let mut record = killed();
    for holding in &mut record.holdings {
        holding.numbers.as_mut().unwrap().remove(&50);
    }
    let card = evaluate(&record, Vec::new(), false);
    assert_eq!((card.verdict, broken(&card)), (Verdict::Failed, vec!["no-loss"]));
    assert!(card.summary.contains("numbers 50"), "{}", card.summary);
    assert_eq!(card.writes.lost, 1);
}

#[test]
fn evicted_key_is_no_loss_but_a_missing_member_is() {
    let without = |gone: std::ops::Range<u64>| {
        let mut record = killed();
        for numbers in record.holdings.iter_mut().filter_map(|holding| holding.numbers.as_mut()) {
            numbers.insert(0);
            numbers.retain(|number| !gone.contains(number));
        }
        record
    };
    let mut evicted = without(0..150);
    evicted.holdings.iter_mut().for_each(|holding| holding.baseline = Some(0));
    let card = evaluate(&evicted, Vec::new(), true);
    assert_eq!((card.verdict, card.writes.lost), (Verdict::Passed, 0), "{}", card.summary);
    assert_eq!(broken(&evaluate(&evicted, Vec::new(), false)), ["no-loss", "nobody-wiped"]);
    assert_eq!(broken(&evaluate(&without(50..51), Vec::new(), true)), ["no-loss"]);
}

#[test]
fn lost_unconfirmed_write_is_counted_but_passes() {
    let mut record = killed();
    record.attempts[60].replicas = Some((0, 620_000));
    for holding in &mut record.holdings {
        holding.numbers.as_mut().unwrap().remove(&61);
    }
    let card = evaluate(&record, Vec::new(), false);
    assert_eq!(card.verdict, Verdict::Passed, "{}", card.summary);
    assert_eq!((card.writes.lost, card.writes.lost_unpromised), (0, 1));
}

/// Each row violates one condition, and the check of that name must fail.
#[test]
fn each_violation_fails_its_check() {
    type Break = fn(&mut Record);
    let rows: &[(&str, Break)] = &[
        ("writes-came-back", |r| {
            r.attempts.retain(|a| a.sent_us < FAULT_US);
            r.holdings.iter_mut().for_each(|h| h.numbers = Some((1..100).collect()));
        }),
        ("sentinels-agree", |r| r.named[0].1 = Some(address(1))),
        ("one-master", |r| r.holdings[0].is_master = true),
        ("master-moved", |r| r.events.retain(|e| e.kind != EventKind::SwitchMaster)),
        ("same-data", |r| {
            r.holdings[2].numbers.as_mut().unwrap().remove(&10);
        }),
        ("nobody-wiped", |r| r.holdings[0].baseline = Some(0)),
        ("old-master-silent", |r| r.late_acknowledged = Some(3)),
        ("came-to-rest", |r| r.in_sync_us = None),
        ("enough-writes", |r| r.sync_quorum = 3),
        ("no-loss", |r| r.holdings[1].numbers = None),
        ("returned", |r| r.returned = Some(Err("no replica caught up".into()))),
    ];
    for (name, break_it) in rows {
        let mut record = killed();
        break_it(&mut record);
        let card = evaluate(&record, Vec::new(), false);
        assert_eq!(card.verdict, Verdict::Failed, "{name}");
        assert!(broken(&card).contains(name), "{name}: {:?}", broken(&card));
    }
}

#[test]
fn a_flapping_master_that_is_replaced_fails_and_one_that_stays_passes() {
    let mut record = Record { scenario: Scenario::Flap, ..killed() };
    assert!(broken(&evaluate(&record, Vec::new(), false)).contains(&"master-stayed"));
    record.events.clear();
    record.attempts.iter_mut().for_each(|attempt| attempt.server = 0);
    assert_eq!(evaluate(&record, Vec::new(), false).verdict, Verdict::Passed);
}

#[test]
fn aborted_drill_has_its_own_exit_status() {
    let card = evaluate(&Record { error: Some("no port was free".into()), ..killed() }, Vec::new(), false);
    assert_eq!(card.verdict, Verdict::Aborted);
    assert_eq!(crate::ops::drill::scoring::exit_status(std::slice::from_ref(&card)), 2);
    let passed = evaluate(&killed(), Vec::new(), false);
    assert_eq!(crate::ops::drill::scoring::exit_status(std::slice::from_ref(&passed)), 0);
    let failed = evaluate(&Record { slo_gap_ms: Some(1), ..killed() }, Vec::new(), false);
    assert_eq!(crate::ops::drill::scoring::exit_status(&[passed, card, failed]), 1);
}

#[test]
fn empty_record_fails() {
    let empty = Record {
        attempts: Vec::new(),
        events: Vec::new(),
        holdings: Vec::new(),
        named: Vec::new(),
        servers: Vec::new(),
        fault_us: None,
        in_sync_us: None,
        ..killed()
    };
    let card = evaluate(&empty, Vec::new(), false);
    assert_eq!((card.verdict, card.gap_us), (Verdict::Failed, None));
}

#[test]
fn a_lost_write_without_wait_fails_only_a_synchronous_drill() {
    let mut record = killed();
    record.attempts[98].replicas = None;
    for holding in &mut record.holdings {
        holding.numbers.as_mut().unwrap().remove(&99);
    }
    let card = evaluate(&record, Vec::new(), false);
    assert_eq!((card.verdict, card.writes.lost_unpromised), (Verdict::Passed, 1));

    record.durability = Durability::Sync;
    record.attempts.iter_mut().for_each(|attempt| attempt.replicas = None);
    let card = evaluate(&record, Vec::new(), false);
    assert_eq!((card.verdict, broken(&card)), (Verdict::Failed, vec!["no-loss"]));
    assert_eq!(card.summary, "1 of 160 acknowledged writes are lost (numbers 99)");
    assert!(
        crate::ops::drill::scoring::text::card(&card, None)
            .contains("sync: every acknowledged write must survive")
    );
}
