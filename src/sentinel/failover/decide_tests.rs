//! How long an attempt waits, and what it does then. `group::failover_tests` draws whole groups.

use super::*;
use crate::base::model::policy::Mode;
use crate::sentinel::failover::copies::{Observed, Source, complete_copy};
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::rule::fixture::{FROZEN, Fixture, MASTER, REPLICA, at};

const OTHER: u16 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Other {
    Frozen,
    /// Connected, but its freeze is not confirmed.
    Pending,
    Down,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    cause: Cause,
    mode: Mode,
    /// The offset of a restarted master. The replicas have 100.
    master: Option<Offset>,
    /// The second replica.
    other: Other,
    is_other_member: bool,
    waited_ms: u64,
}

fn answer(case: Case) -> &'static str {
    let mut fixture = Fixture::new();
    let frozen = |offset| format!("{FROZEN}\nmaster_repl_offset:{offset}\ndb0:keys=3");
    fixture.group().settings.mode = case.mode;
    // Only a stock master counts replicas outside the sync set for `WAIT`.
    fixture.group().bundled = case.master.is_none();
    fixture.show(REPLICA, &frozen(100));
    fixture.show(OTHER, &frozen(100));
    fixture.add_replica(OTHER, case.is_other_member);
    match case.master {
        Some(offset) => fixture.show_process(MASTER, "b", &frozen(offset)),
        None => fixture.disconnect(MASTER),
    }
    if case.other == Other::Down {
        fixture.disconnect(OTHER);
    }
    let step = fixture.with_view(|view| {
        let offsets = OffsetHistory::default();
        let observed = Observed::of(view, &offsets);
        let read = |port| Some((at(port), complete_copy(view.info(&at(port))?)?));
        let replicas = read(REPLICA).into_iter().chain(read(OTHER).filter(|_| case.other == Other::Frozen));
        let master = Master { copy: read(MASTER).map(|(_, copy)| copy), ..observed.master() };
        let copies = GroupCopies::new(observed, Source::Frozen, master, replicas.collect());
        let time = Duration::from_millis(case.waited_ms);
        let times = AttemptTimes {
            since_start: time,
            since_freeze: time,
            since_rule_met: time,
            ..Default::default()
        };
        decide(view.group, &copies, Request::new(case.cause), Waited::InAttempt(times))
    });
    match step {
        Wait(_) => "wait",
        Keep(Kept::BestCopy { risk: Some(_) }) => "keep at risk",
        Keep(_) => "keep",
        Promote(Promotion { risk: Some(_), .. }) => "promote at risk",
        Promote(_) => "promote",
        CatchUp { .. } => "catch up",
        Refuse(_) => "refuse",
    }
}

#[test]
fn an_attempt_waits_only_for_servers_that_can_change_its_choice() {
    let met = Case {
        cause: Cause::Crashed,
        mode: Mode::Safe,
        master: None,
        other: Other::Frozen,
        is_other_member: true,
        waited_ms: 0,
    };
    let unneeded = Case { other: Other::Pending, is_other_member: false, ..met };
    let pending = Case { other: Other::Pending, ..met };
    let down = Case { other: Other::Down, ..met };
    let restarted = |offset, case| Case { cause: Cause::Restarted, master: Some(offset), ..case };
    let forced = |case| Case { cause: Cause::Forced, ..case };
    let after = |waited_ms, case| Case { waited_ms, ..case };
    let table = [
        (met, "promote"),
        (after(499, unneeded), "wait"),
        (after(500, unneeded), "promote"),
        (after(499, down), "wait"),
        (after(500, down), "refuse"),
        (after(2999, pending), "wait"),
        (after(3000, pending), "refuse"),
        (Case { mode: Mode::Available, ..down }, "promote at risk"),
        (forced(down), "promote at risk"),
        (after(499, forced(pending)), "wait"),
        (after(500, forced(pending)), "promote at risk"),
        (restarted(100, met), "keep"),
        (restarted(99, met), "promote"),
        // It has restarted during an attempt that began while it was silent.
        (Case { cause: Cause::Silent, mode: Mode::Available, ..restarted(200, down) }, "keep at risk"),
        (Case { cause: Cause::Crashed, ..restarted(200, met) }, "keep"),
        (Case { cause: Cause::Crashed, ..restarted(100, met) }, "promote"),
        (after(3000, restarted(100, down)), "refuse"),
        (after(2999, forced(restarted(100, down))), "wait"),
        (after(3000, forced(restarted(100, down))), "keep at risk"),
    ];
    for (case, expected) in table {
        assert_eq!(answer(case), expected, "{case:?}");
    }
}

#[test]
fn an_empty_replica_does_not_replace_a_master_that_has_returned_during_the_attempt() {
    for has_returned in [false, true] {
        let mut fixture = Fixture::new();
        fixture.group().settings.mode = Mode::Available;
        fixture.group().down.insert(at(MASTER));
        fixture.show(REPLICA, &format!("{FROZEN}\nmaster_repl_offset:1"));
        match has_returned {
            true => fixture.show_process(MASTER, "b", "role:master\ndb0:keys=3"),
            false => fixture.disconnect(MASTER),
        }
        let step = fixture.with_view(|view| {
            let offsets = OffsetHistory::default();
            let observed = Observed::of(view, &offsets);
            let replica = view.info(&at(REPLICA)).and_then(complete_copy).unwrap();
            let copies = GroupCopies::new(
                observed,
                Source::Frozen,
                observed.master(),
                [(at(REPLICA), replica)].into(),
            );
            decide(view.group, &copies, Request::new(Cause::Silent), Waited::Fully)
        });
        assert_eq!(matches!(step, Promote(_)), !has_returned, "{step:?}");
    }
}
