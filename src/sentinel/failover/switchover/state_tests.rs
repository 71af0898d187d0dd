//! The transitions of a switchover as a table, and the properties that hold for all facts.

use super::state::Failure::*;
use super::state::*;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::AbortKind;

/// The pause limit is above the default, as with `--timeout`.
fn facts_at(ms: u64) -> Facts {
    let limits = Limits {
        all_replicas: Duration::from_millis(100),
        pause: Duration::from_secs(5),
        default_pause: Duration::from_secs(2),
        promotion: Duration::from_secs(2),
    };
    let master = Master { can_hand_over: true, answers: true, ..Master::default() };
    Facts {
        now: Instant::from_millis(ms),
        limits,
        master,
        standby: Some(Standby::default()),
        ..Facts::default()
    }
}

fn stop() -> Stop {
    Stop { since: Instant::ZERO, offset: 7, read_at: Instant::from_millis(10) }
}

fn states() -> [State; 7] {
    [
        State::Choosing,
        State::Pausing { since: Instant::ZERO },
        State::CatchingUp(stop()),
        State::Fencing(stop()),
        State::Promoting { stop: stop(), ordered_at: Instant::ZERO },
        State::RollingBack { kind: AbortKind::RolledBack, reason: "late".into(), master_keeps_role: true },
        State::Unplanned(None),
    ]
}

#[derive(Clone, Copy, Debug)]
enum Fact {
    Forced,
    Slow,
    Inherited,
    Stock,
    Unreachable,
    Down,
    Restarted,
    PausedEntirely,
    Unstoppable,
    OffsetRead,
    OwesReplies,
    Fenced,
    OtherProcessFenced,
    ReplicaDown,
    ReplicaRestarted,
    ReplicaRefuses,
    CaughtUp,
    Promoted,
    NoStandby,
}
use Fact::*;

fn facts(ms: u64, list: &[Fact]) -> Facts {
    let mut facts = facts_at(ms);
    let mut standby = Standby::default();
    for fact in list {
        let master = &mut facts.master;
        match fact {
            Forced => facts.is_forced = true,
            Slow => facts.is_for_slow_master = true,
            Inherited => facts.is_inherited = true,
            Stock => (master.is_stock, master.fence) = (true, Fence::NotNeeded),
            Unreachable => (master.can_hand_over, master.answers) = (false, false),
            Down => master.is_down = true,
            Restarted => (master.has_restarted, master.can_hand_over) = (true, false),
            PausedEntirely => master.is_paused_entirely = true,
            Unstoppable => master.cannot_be_stopped = true,
            OffsetRead => master.final_offset = Some(7),
            OwesReplies => master.owes_replies = true,
            Fenced => master.fence = Fence::Confirmed,
            OtherProcessFenced => master.fence = Fence::ConfirmedByOtherProcess,
            ReplicaDown => standby.is_down = true,
            ReplicaRestarted => standby.has_restarted = true,
            ReplicaRefuses => standby.refuses_role_changes = true,
            CaughtUp => standby.has_caught_up = true,
            Promoted => standby.is_promoted = true,
            NoStandby => facts.standby = None,
        }
    }
    Facts { standby: facts.standby.map(|_| standby), ..facts }
}

#[test]
fn each_state_of_a_switchover_has_one_next_step() {
    let [choosing, pausing, catching_up, fencing, promoting, rolling_back, unplanned] = &states();
    let table: &[(&State, u64, &[Fact], Step)] = &[
        // A switchover without a fault.
        (choosing, 0, &[NoStandby], Step::SearchStandby),
        (choosing, 0, &[], Step::Enter(pausing.clone())),
        (pausing, 5, &[], Step::HoldWrites),
        (pausing, 10, &[OffsetRead], Step::Enter(catching_up.clone())),
        (catching_up, 10, &[], Step::HoldWrites),
        (catching_up, 10, &[CaughtUp, OwesReplies], Step::HoldWrites),
        (catching_up, 10, &[CaughtUp], Step::Fence(stop())),
        (catching_up, 10, &[CaughtUp, Stock], Step::Promote(stop())),
        (fencing, 10, &[CaughtUp], Step::Fence(stop())),
        (fencing, 10, &[Fenced], Step::HoldWrites),
        (fencing, 10, &[Fenced, CaughtUp], Step::Promote(stop())),
        (promoting, 10, &[], Step::RepeatPromotion),
        (promoting, 10, &[Promoted], Step::CommitSwitch),
        (choosing, 0, &[Inherited, Promoted], Step::CommitSwitch),
        // The master fails.
        (choosing, 10, &[NoStandby, Unreachable], Step::Wait),
        (choosing, 5001, &[NoStandby, Unreachable], Step::RollBack(MasterUnreachable)),
        (choosing, 10, &[NoStandby, Unreachable, Down], Step::FailOver),
        (choosing, 10, &[NoStandby, Restarted], Step::FailOver),
        (choosing, 10, &[NoStandby, PausedEntirely], Step::Reconnect { then_fail_over: false }),
        (pausing, 10, &[PausedEntirely, Unreachable], Step::Reconnect { then_fail_over: true }),
        (pausing, 2000, &[Down], Step::HoldWrites),
        (pausing, 2001, &[Down], Step::RollBack(MasterDown)),
        (pausing, 10, &[Stock, Unstoppable], Step::RollBack(MasterCannotBeStopped)),
        (catching_up, 10, &[Stock, Restarted, CaughtUp], Step::RollBack(MasterRestarted)),
        (fencing, 10, &[OtherProcessFenced, CaughtUp], Step::HoldWrites),
        (pausing, 10, &[Slow, Down], Step::RollBack(MasterDown)),
        (pausing, 10, &[Slow, Down, Inherited], Step::HoldWrites),
        (promoting, 10, &[Slow, Down], Step::RepeatPromotion),
        // The standby fails.
        (catching_up, 5000, &[], Step::HoldWrites),
        (catching_up, 5001, &[CaughtUp, Stock], Step::RollBack(PauseTimeout)),
        (catching_up, 2001, &[ReplicaDown], Step::RollBack(StandbyDown)),
        (pausing, 10, &[Stock, ReplicaRefuses], Step::RollBack(StandbyRefuses)),
        (promoting, 10, &[ReplicaRestarted], Step::RollBack(StandbyRestarted)),
        (promoting, 2001, &[], Step::RollBack(PromotionTimeout)),
        (rolling_back, 10, &[Promoted], Step::RepeatRollback(AbortKind::RolledBack, "late".into())),
        // It is forced.
        (choosing, 10, &[Forced, NoStandby, Unreachable], Step::FailOver),
        (catching_up, 10, &[Forced, Unreachable, CaughtUp], Step::FailOver),
        (fencing, 10, &[Forced, Unreachable, Fenced, CaughtUp], Step::Promote(stop())),
        (catching_up, 2001, &[Forced, ReplicaDown], Step::HoldWrites),
        (catching_up, 5001, &[Forced], Step::FailOver),
        (pausing, 10, &[Forced, Stock, Unstoppable], Step::HoldWrites),
        (pausing, 10, &[Forced, Stock, ReplicaRefuses], Step::RollBack(StandbyRefuses)),
        (unplanned, 10, &[CaughtUp], Step::FailOver),
        (unplanned, 10, &[Promoted], Step::CommitSwitch),
    ];
    for (state, ms, list, expected) in table {
        assert_eq!(next_step(state, &facts(*ms, list)), *expected, "{state:?} at {ms} ms with {list:?}");
    }
}

#[test]
fn standby_is_chosen_once_all_replicas_have_had_time_to_answer() {
    for (ms, is_forced, has_candidate, has_silent_replica, expected) in [
        (0, false, true, false, SearchStep::ProposeStandby),
        (100, false, true, true, SearchStep::Wait),
        (101, false, true, true, SearchStep::ProposeStandby),
        (5000, false, false, false, SearchStep::Wait),
        (5001, false, false, false, SearchStep::RollBack),
        (100, true, false, false, SearchStep::Wait),
        (101, true, false, false, SearchStep::FailOver),
    ] {
        let facts = Facts { is_forced, ..facts_at(ms) };
        assert_eq!(step_after_search(&facts, has_candidate, has_silent_replica), expected, "at {ms} ms");
    }
}

#[test]
fn no_facts_lead_to_an_early_promotion_or_out_of_a_rollback() {
    let all = [
        Forced,
        Slow,
        Inherited,
        Stock,
        Unreachable,
        Down,
        Restarted,
        OffsetRead,
        OwesReplies,
        Fenced,
        OtherProcessFenced,
        CaughtUp,
        Promoted,
    ];
    for (bits, ms) in (0..1 << all.len()).flat_map(|bits| [(bits, 10), (bits, 5001)]) {
        let list = Vec::from_iter((0..all.len()).filter(|at| bits >> at & 1 == 1).map(|at| all[at]));
        let facts = facts(ms, &list);
        for (rank, state) in states().iter().enumerate() {
            let is_allowed = match (state, next_step(state, &facts)) {
                (State::RollingBack { .. }, step) => matches!(step, Step::RepeatRollback(..)),
                (_, Step::Promote(_)) => {
                    facts.standby.is_some_and(|standby| standby.has_caught_up)
                        && matches!(facts.master.fence, Fence::NotNeeded | Fence::Confirmed)
                        && !facts.master.owes_replies
                        && ms <= 5000
                }
                // Otherwise `advance` could loop for ever.
                (_, Step::Enter(next)) => {
                    std::mem::discriminant(&next) == std::mem::discriminant(&states()[rank + 1])
                }
                _ => true,
            };
            assert!(is_allowed, "{state:?} at {ms} ms with {list:?}");
        }
    }
}
