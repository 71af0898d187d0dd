//! The states of a switchover, and the pure function that decides its next step. `facts` gathers the input, and
//! `SwitchoverAttempt::advance` carries out the result.
//!
//! ```text
//! Choosing -> Pausing -> CatchingUp -> Fencing -> Promoting -> the switch is committed
//! ```
//!
//! A paused stock master needs no fence. Every state can end in `RollingBack`, and every state before `Promoting` in
//! `Unplanned`. Neither leads back, so a late reply cannot revive a switchover whose master takes writes again.

use crate::base::model::Offset;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::AbortKind;

/// Where the master's writes have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stop {
    /// When this leader began to pause them. The pause limit counts from here.
    pub since: Instant,
    pub offset: Offset,
    pub read_at: Instant,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// No standby is committed yet, and the master takes writes.
    #[default]
    Choosing,
    /// The master's final offset is not known yet.
    Pausing { since: Instant },
    /// The standby lacks writes, or the master still owes replies to its clients.
    CatchingUp(Stop),
    /// The master was ordered to give up its role: a bundled one is fenced, and a stock one that refuses the pause is frozen.
    Fencing(Stop),
    /// The standby was ordered to become master.
    Promoting { stop: Stop, ordered_at: Instant },
    /// Writes resume before the abort is committed, so this is final even if the standby then answers.
    RollingBack { kind: AbortKind, reason: String, master_keeps_role: bool },
    /// The master was lost, or a forced switchover timed out. The attempt continues like any other failover.
    Unplanned(Option<Stop>),
}

impl State {
    pub(super) fn stop(&self) -> Option<Stop> {
        match *self {
            State::CatchingUp(stop) | State::Fencing(stop) | State::Promoting { stop, .. } => Some(stop),
            State::Unplanned(stop) => stop,
            State::Choosing | State::Pausing { .. } | State::RollingBack { .. } => None,
        }
    }

    /// Whether no server was sent a command whose effect outlasts the pause.
    pub(super) fn master_keeps_role(&self) -> bool {
        match *self {
            State::Choosing | State::Pausing { .. } | State::CatchingUp(_) => true,
            State::Fencing(_) | State::Promoting { .. } | State::Unplanned(_) => false,
            State::RollingBack { master_keeps_role, .. } => master_keeps_role,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    /// For all replicas to answer, before the standby is chosen among those that have.
    pub all_replicas: Duration,
    /// The longest write pause, and the longest search for a standby.
    pub pause: Duration,
    /// What `pause` is unless the request has a timeout.
    pub default_pause: Duration,
    pub promotion: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub now: Instant,
    /// When this leader began to run the attempt.
    pub began_at: Instant,
    pub limits: Limits,
    pub is_forced: bool,
    /// It replaces a slow master, and has a long pause limit.
    pub is_for_slow_master: bool,
    /// An earlier leader began it, and may have promoted the standby.
    pub is_inherited: bool,
    pub master: Master,
    /// `None` until one is committed.
    pub standby: Option<Standby>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Master {
    pub is_stock: bool,
    /// It is reachable and has its role.
    pub can_hand_over: bool,
    /// Some process answers at its address.
    pub answers: bool,
    /// Objectively down.
    pub is_down: bool,
    pub has_restarted: bool,
    /// Another client has paused all its commands.
    pub is_paused_entirely: bool,
    /// It refuses the pause, and would execute writes even when frozen.
    pub cannot_be_stopped: bool,
    /// Its offset, once it was read after the pause.
    pub final_offset: Option<Offset>,
    /// A fence would discard replies to executed requests (guarantee P18). A stock master is awaited only until its
    /// clients are listed, and those to which it owes nothing can be disconnected.
    pub owes_replies: bool,
    pub fence: Fence,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fence {
    /// The pause is all that stops a stock master.
    NotNeeded,
    #[default]
    Unconfirmed,
    Confirmed,
    /// A restarted process answered, so its offset says nothing about the master's last writes.
    ConfirmedByOtherProcess,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standby {
    pub is_down: bool,
    pub has_restarted: bool,
    pub refuses_role_changes: bool,
    /// It has everything up to the master's final offset.
    pub has_caught_up: bool,
    /// It is a master with all of the old master's writes, promoted by this leader or the previous one.
    pub is_promoted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Change the state, and decide again at once.
    Enter(State),
    Wait,
    /// Read the replicas, and continue with [`step_after_search`].
    SearchStandby,
    /// Keep the master paused, and read the offsets.
    HoldWrites,
    /// Like `HoldWrites`, and order the master to give up its role. The state is `Fencing` once that is sent.
    Fence(Stop),
    /// Like `HoldWrites`, and order the standby to become master. The state is `Promoting` once that is sent.
    Promote(Stop),
    RepeatPromotion,
    CommitSwitch,
    /// Close the blocked connection to the master. If a new one gets no reply either, the master counts as lost.
    Reconnect {
        then_fail_over: bool,
    },
    /// Enter `Unplanned`.
    FailOver,
    RollBack(Failure),
    RepeatRollback(AbortKind, String),
}

/// Why a switchover is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    MasterUnreachable,
    MasterDown,
    MasterRestarted,
    MasterCannotBeStopped,
    StandbyDown,
    StandbyRestarted,
    StandbyRefuses,
    PauseTimeout,
    PromotionTimeout,
}

pub(super) fn next_step(state: &State, facts: &Facts) -> Step {
    let master = facts.master;
    let may_be_promoted = facts.is_inherited || matches!(state, State::Promoting { .. });
    match (state, facts.standby) {
        (State::RollingBack { kind, reason, .. }, _) => Step::RepeatRollback(*kind, reason.clone()),
        // The long pause limit must not delay the failover of a master that has died meanwhile.
        _ if facts.is_for_slow_master && master.is_down && !may_be_promoted => {
            Step::RollBack(Failure::MasterDown)
        }
        _ if master.is_paused_entirely => Step::Reconnect { then_fail_over: !master.can_hand_over },
        (_, Some(standby)) if standby.is_promoted => Step::CommitSwitch,
        (State::Unplanned(_), _) => Step::FailOver,
        (_, None) => step_without_standby(facts),
        (State::Choosing, Some(_)) => Step::Enter(State::Pausing { since: facts.now }),
        (&State::Pausing { since }, Some(standby)) => {
            let stop = master.final_offset.map(|offset| Stop { since, offset, read_at: facts.now });
            let step = stop.map_or(Step::HoldWrites, |stop| Step::Enter(State::CatchingUp(stop)));
            end_of_pause(facts, standby, since, false).unwrap_or(step)
        }
        (&(State::CatchingUp(stop) | State::Fencing(stop)), Some(standby)) => {
            let step = match master.fence {
                _ if !standby.has_caught_up || master.owes_replies => Step::HoldWrites,
                Fence::Unconfirmed => Step::Fence(stop),
                Fence::ConfirmedByOtherProcess => Step::HoldWrites,
                Fence::NotNeeded | Fence::Confirmed => Step::Promote(stop),
            };
            let is_fenced = matches!(master.fence, Fence::Confirmed | Fence::ConfirmedByOtherProcess);
            end_of_pause(facts, standby, stop.since, master.is_stock || is_fenced).unwrap_or(step)
        }
        (&State::Promoting { ordered_at, .. }, Some(standby)) => match () {
            () if facts.now.since(ordered_at) > facts.limits.promotion => {
                Step::RollBack(Failure::PromotionTimeout)
            }
            () if standby.has_restarted => Step::RollBack(Failure::StandbyRestarted),
            () => Step::RepeatPromotion,
        },
    }
}

fn step_without_standby(facts: &Facts) -> Step {
    let master = facts.master;
    // A briefly unreachable master keeps serving and has writes that its replicas lack. A request for a switchover does
    // not permit losing them. One that answers but cannot hand over has restarted.
    let is_lost = master.is_down || master.answers;
    match () {
        () if master.can_hand_over => Step::SearchStandby,
        () if is_lost || facts.is_forced => Step::FailOver,
        () if facts.now.since(facts.began_at) > facts.limits.pause => {
            Step::RollBack(Failure::MasterUnreachable)
        }
        () => Step::Wait,
    }
}

/// The step that ends the write pause without a promotion, if one is due. `is_stopped`: the switchover can finish
/// without another reply from the master.
fn end_of_pause(facts: &Facts, standby: Standby, since: Instant, is_stopped: bool) -> Option<Step> {
    let (master, paused_for) = (facts.master, facts.now.since(since));
    let is_late = paused_for > facts.limits.pause;
    // A timeout above the default is for catching up. Waiting that long for a server that is down would only prolong the
    // pause, or delay the failover.
    let is_long = paused_for > facts.limits.default_pause;
    Some(match facts.is_forced {
        true if is_late || !(master.can_hand_over || is_stopped) => Step::FailOver,
        // Stock replicas would copy the restarted master while the switchover waits.
        false if master.is_stock && master.has_restarted => Step::RollBack(Failure::MasterRestarted),
        _ if master.is_stock && standby.refuses_role_changes => Step::RollBack(Failure::StandbyRefuses),
        false if is_late => Step::RollBack(Failure::PauseTimeout),
        false if is_long && master.is_down => Step::RollBack(Failure::MasterDown),
        false if is_long && standby.is_down => Step::RollBack(Failure::StandbyDown),
        false if master.cannot_be_stopped => Step::RollBack(Failure::MasterCannotBeStopped),
        _ => return None,
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchStep {
    Wait,
    ProposeStandby,
    FailOver,
    RollBack,
}

/// `has_silent_replica`: a connected replica has not answered yet, and may be better than the candidate.
pub(super) fn step_after_search(facts: &Facts, has_candidate: bool, has_silent_replica: bool) -> SearchStep {
    let waited = facts.now.since(facts.began_at);
    let has_waited_for_all = waited > facts.limits.all_replicas;
    match has_candidate {
        true if !has_silent_replica || has_waited_for_all => SearchStep::ProposeStandby,
        false if facts.is_forced && has_waited_for_all => SearchStep::FailOver,
        false if waited > facts.limits.pause => SearchStep::RollBack,
        _ => SearchStep::Wait,
    }
}
