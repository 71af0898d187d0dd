//! Tests of the summaries. The records and events have the form that a real fleet produces.

use super::*;
use crate::base::model::Address;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::incident::{Copy, Incident, LossReport, Outcome, Step, StepKind};
use crate::client::output::render::tests::healthy;
use std::sync::Arc;

const SWITCH_MS: u64 = 5000;

fn at(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

/// 6379 crashed, and 6380 was promoted under the promotion rule.
fn crash() -> Incident {
    Incident {
        id: "mymaster-2".into(),
        group: "mymaster".into(),
        epoch: 2,
        cause: "crashed".into(),
        planned: false,
        old_master: at(6379),
        target: None,
        successor: Some(at(6380)),
        outcome: Outcome::Ended,
        reason: None,
        leaders: vec![2],
        earlier_attempts: 0,
        evidence: None,
        copies: vec![Copy { address: at(6380), at_ms: SWITCH_MS, offset: 900, counts: true }],
        receipt: LossReport { waits_kept: Some(true), bytes_at_least: Some(0), ..LossReport::default() },
        steps: vec![Step {
            at_ms: SWITCH_MS,
            step: StepKind::Published,
            instance: None,
            by: 2,
            text: String::new(),
        }],
        steps_dropped: 0,
        outage_ms: Some(412),
        repair_ms: None,
    }
}

fn switchover() -> Incident {
    let mut incident = Incident { cause: "manual".into(), planned: true, outage_ms: Some(58), ..crash() };
    incident.receipt.master_stopped = true;
    incident
}

fn line(incident: &Incident, status: &Status) -> String {
    outcome(incident, status, Naming::Port).unwrap()
}

fn event(kind: EventKind, role: &str, port: u16, details: &[(&str, &str)]) -> Event {
    Event {
        id: 0,
        at_ms: SWITCH_MS,
        kind,
        group: "mymaster".into(),
        epoch: 2,
        instance: Some(at(port)),
        payload: format!("{role} {}", at(port)),
        details: details.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
    }
}

fn with_events(events: Vec<Event>) -> Status {
    Status {
        events: events.into_iter().zip(1..).map(|(event, id)| Event { id, ..event }).collect(),
        ..healthy()
    }
}

fn lines(events: Vec<Event>) -> Vec<String> {
    changes(&healthy(), &with_events(events), Naming::Port)
}

#[test]
fn failover_line_has_cause_duration_and_loss() {
    assert_eq!(
        line(&crash(), &healthy()),
        "6379 died; 6380 took over after 0.4 s; data loss: possibly, but nothing that WAIT confirmed"
    );
    let hung = Incident { cause: "silent".into(), outage_ms: None, outcome: Outcome::EndedLate, ..crash() };
    assert_eq!(
        outcome(&hung, &healthy(), Naming::HostAndPort).unwrap(),
        "127.0.0.1:6379 stopped responding; 127.0.0.1:6380 took over; data loss: possibly, but nothing that WAIT confirmed; some replicas \
         were not reconfigured in time"
    );
    assert_eq!(outcome(&Incident { outcome: Outcome::Open, ..crash() }, &healthy(), Naming::Port), None);
}

#[test]
fn no_loss_is_claimed_only_where_the_guarantee_applies() {
    let unproven = "; data loss: possibly";
    let mut available = healthy();
    available.groups[0].mode = "available".into();
    assert!(line(&crash(), &available).ends_with(unproven));
    let external = Incident { copies: Vec::new(), ..crash() };
    assert!(line(&external, &healthy()).ends_with(unproven));
    let forced = Incident { cause: "forced".into(), planned: true, ..crash() };
    assert!(line(&forced, &healthy()).ends_with(unproven));

    for mut risky in [crash(), switchover()] {
        risky.receipt.risk = Some("only 1 was frozen".into());
        assert!(
            line(&risky, &healthy())
                .ends_with("; data loss: possibly, even of confirmed writes: only 1 was frozen")
        );
    }
    let mut behind = crash();
    behind.receipt.divergent_bytes = Some(140);
    let text = line(&behind, &healthy());
    assert!(text.ends_with("at least 140 bytes of writes, but nothing that WAIT confirmed"), "{text}");
}

#[test]
fn loss_is_none_possibly_or_an_amount() {
    use crate::base::model::loss::Loss;
    type Change = fn(&mut Incident);
    let cases: [(Change, &str); 10] = [
        (|_| (), "possibly"),
        (|it| it.outcome = Outcome::Aborted, "none"),
        (|it| it.receipt.divergent_bytes = Some(0), "none"),
        (|it| (it.receipt.divergent_bytes, it.cause) = (Some(0), "restarted".into()), "possibly"),
        (|it| it.receipt.bytes_at_least = Some(3 << 20), "at least 3.0 MiB of writes"),
        (|it| (it.receipt.synchronous, it.receipt.divergent_bytes) = (true, Some(9)), "none"),
        (|it| (it.receipt.synchronous, it.copies) = (true, Vec::new()), "possibly"),
        (
            |it| (it.receipt.risk, it.receipt.divergent_bytes) = (Some("why".into()), Some(0)),
            "possibly, even of confirmed writes",
        ),
        (
            |it| (it.receipt.risk, it.receipt.bytes_at_least) = (Some("why".into()), Some(1)),
            "at least 1 byte of writes, possibly even of confirmed writes",
        ),
        (
            |it| {
                (it.outcome, it.receipt.verdict) = (Outcome::Kept, "at least 70 bytes of writes: why".into())
            },
            "at least 70 bytes of writes",
        ),
    ];
    for (change, expected) in cases {
        let mut incident = crash();
        change(&mut incident);
        assert_eq!(Loss::of_record(&incident).unwrap().brief(), expected, "{incident:?}");
    }
    assert_eq!(Loss::of_record(&Incident { outcome: Outcome::Open, ..crash() }), None);
}

#[test]
fn only_a_clean_switchover_claims_all_acknowledged_writes() {
    assert_eq!(line(&switchover(), &healthy()), "switched over from 6379 to 6380 in 58 ms; data loss: none");
    let mut restarted = Incident { cause: "restarted".into(), ..crash() };
    restarted.receipt.master_stopped = true;
    assert_eq!(
        line(&restarted, &healthy()),
        "6379 restarted; 6380 took over after 0.4 s; data loss: possibly, but nothing that WAIT confirmed"
    );
}

#[test]
fn switchover_from_a_paused_stock_master_loses_no_acknowledged_write() {
    let mut stock = Incident { copies: Vec::new(), ..switchover() };
    stock.receipt.master_stopped = false;
    assert!(line(&stock, &healthy()).ends_with("; data loss: none"));
    stock.receipt.divergent_bytes = Some(9);
    assert!(line(&stock, &healthy()).ends_with("data loss: at least 9 bytes of writes"));
}

#[test]
fn aborted_attempt_gives_its_reason() {
    let abort =
        |incident| Incident { outcome: Outcome::Aborted, reason: Some("not before noon".into()), ..incident };
    assert_eq!(line(&abort(crash()), &healthy()), "6379 died, but the failover was aborted: not before noon");
    assert_eq!(
        line(&abort(switchover()), &healthy()),
        "the switchover was aborted: not before noon; the master did not change"
    );
}

#[test]
fn refusal_is_reported_once_with_or_without_an_incident() {
    let mut now = with_events(vec![event(
        EventKind::AbortNoGoodReplica,
        "master",
        6379,
        &[("reason", "6381 is down")],
    )]);
    assert_eq!(
        changes(&healthy(), &now, Naming::Port),
        ["6379 needs a failover, but the sentinels refuse it: 6381 is down"]
    );
    let mut aborted = Incident { outcome: Outcome::Aborted, reason: Some("6381 is down".into()), ..crash() };
    aborted.steps[0].step = StepKind::Aborted;
    now.incidents = vec![Arc::new(aborted)];
    assert_eq!(
        changes(&healthy(), &now, Naming::Port),
        ["6379 died, but the failover was aborted: 6381 is down"]
    );
}

#[test]
fn kept_master_reports_the_risk_from_its_event() {
    let mut kept = Incident { cause: "restarted".into(), outcome: Outcome::Kept, successor: None, ..crash() };
    kept.receipt.verdict = "none known: restarted with offset 813".into();
    assert_eq!(
        line(&kept, &healthy()),
        "6379 restarted and was confirmed as master after 0.4 s; data loss: possibly"
    );
    let risk = event(EventKind::DataLossRisk, "master", 6379, &[("reason", "6381 is down")]);
    let status = with_events(vec![Event { epoch: kept.epoch + 2, ..risk }]);
    assert!(line(&kept, &status).ends_with("; data loss: possibly, even of confirmed writes: 6381 is down"));
}

#[test]
fn failover_and_return_of_the_old_master_are_reported_once() {
    let later = |event| Event { at_ms: SWITCH_MS + 700, ..event };
    let mut now = with_events(vec![
        event(EventKind::SDown, "master", 6379, &[]),
        event(EventKind::ODown, "master", 6379, &[]),
        event(EventKind::TryFailover, "master", 6379, &[]),
        event(EventKind::SwitchMaster, "mymaster", 6380, &[("from", "127.0.0.1:6379")]),
        event(EventKind::SDown, "slave", 6379, &[]),
        later(event(EventKind::SDownEnd, "slave", 6379, &[])),
        later(event(EventKind::DivergentWrites, "slave", 6379, &[("bytes", "27")])),
        later(event(EventKind::SyncSet, "master", 6380, &[("members", "127.0.0.1:6379,127.0.0.1:6381")])),
        later(event(EventKind::SyncSet, "master", 6380, &[("members", "127.0.0.1:6379")])),
    ]);
    now.incidents = vec![Arc::new(crash())];
    let mut before = healthy();
    before.groups[0].sync_set = vec![at(6380), at(6381)];
    before.incidents = vec![Arc::new(Incident { outcome: Outcome::Open, ..crash() })];
    let expected = [
        "6379 died; 6380 took over after 0.4 s; data loss: possibly, but nothing that WAIT confirmed",
        "6379 is back",
        "6379 came back with 27 bytes that the new master does not have",
        "6379 is in sync as a replica of 6380",
    ];
    assert_eq!(changes(&before, &now, Naming::Port), expected);
    assert!(changes(&now, &now, Naming::Port).is_empty());
}

#[test]
fn holds_maintenance_and_other_problems_get_a_line() {
    let events = vec![
        event(EventKind::SDown, "slave", 6381, &[]),
        event(EventKind::Pause, "master", 6380, &[]),
        event(EventKind::FailoverHeld, "master", 6380, &[("reason", "a failover is due")]),
        event(EventKind::FailoverReleased, "master", 6380, &[]),
        event(EventKind::ScheduledRefused, "master", 6380, &[("reason", "6381 does not answer")]),
    ];
    let expected = [
        "replica 6381 is down",
        "mymaster is in maintenance",
        "mymaster is on hold: a failover is due",
        "mymaster is no longer on hold",
        "6380: a scheduled switchover was not started (6381 does not answer)",
    ];
    assert_eq!(lines(events), expected);
}

#[test]
fn lost_sentinel_is_reported_once_for_all_groups() {
    let mut now = with_events(vec![
        event(EventKind::SDown, "sentinel", 26579, &[("sentinel", "3")]),
        event(EventKind::SDown, "sentinel", 26579, &[("sentinel", "3"), ("same_as", "1")]),
    ]);
    now.peers[2].down = true;
    assert_eq!(changes(&healthy(), &now, Naming::Port), ["sentinel 3 is down; 2 of 3 sentinels reachable"]);
    assert_eq!(
        lines(vec![event(EventKind::SDownEnd, "sentinel", 26579, &[("sentinel", "3")])]),
        ["sentinel 3 is back"]
    );
}

#[test]
fn lost_majority_and_new_leader_are_reported() {
    let (stale, elected) =
        (Status { fresh: false, ..healthy() }, Status { raft_leader: Some(1), ..healthy() });
    assert_eq!(leadership_change(&healthy(), &healthy()), None);
    assert_eq!(leadership_change(&stale, &stale), None);
    assert_eq!(leadership_change(&healthy(), &elected).unwrap(), "sentinel 1 is the leader");
    assert!(leadership_change(&healthy(), &stale).unwrap().contains("no contact with a majority"));
    assert!(leadership_change(&stale, &elected).unwrap().contains("a majority again"));
}

#[test]
fn fleet_line_summarizes_groups_and_sentinels() {
    let mut status = healthy();
    assert_eq!(
        fleet(&status),
        "Healthy: mymaster has master 127.0.0.1:6380 and 2 of 2 replicas in sync; 3 of 3 sentinels reachable."
    );
    status.groups[0].situation = "replica-away".into();
    assert_eq!(
        fleet(&status),
        "Unhealthy: mymaster needs attention (replica-away); 3 of 3 sentinels reachable."
    );

    let group = healthy().groups.remove(0);
    status.groups =
        ["a", "b", "c", "d", "e"].map(|name| GroupStatus { name: name.into(), ..group.clone() }).into();
    status.peers[2].down = true;
    assert_eq!(fleet(&status), "Unhealthy: all 5 groups are ok; 2 of 3 sentinels reachable.");
    status.groups[1..].iter_mut().for_each(|group| group.situation = "held".into());
    status.held = Some(Default::default());
    assert_eq!(
        fleet(&status),
        "Unhealthy: 4 of 5 groups need attention (b: held, c: held, d: held, and 1 more); 2 of 3 sentinels \
         reachable; all automatic failovers are on hold."
    );
    status.fresh = false;
    assert_eq!(fleet(&status), "Unknown: sentinel 1 has no contact with a majority of the sentinels.");
}
