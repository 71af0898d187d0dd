//! Pairs events into problems: `+name` opens a problem and `-name` resolves it. Receivers that keep alerts
//! open (PagerDuty, Alertmanager) need this pairing. Also selects the events that are sent to chats.

pub(crate) mod id;

use crate::base::model::event::{CATALOGUE, Event, EventKind, Severity};

/// `+`/`-` pairs that are not problems.
const NOT_PROBLEMS: &[EventKind] =
    &[EventKind::Monitor, EventKind::Replica, EventKind::Sentinel, EventKind::RoleChange, EventKind::Pause];

/// One-off events that should page an operator.
const ALARMS: &[EventKind] = &[
    EventKind::AbortNoGoodReplica,
    EventKind::AbortReplicaTimeout,
    EventKind::DataLossRisk,
    EventKind::FailoverEndTimeout,
    EventKind::FleetRecovered,
    EventKind::MoveFailed,
    EventKind::RebootEmpty,
    EventKind::SentinelDisk,
    EventKind::WebhookDropped,
];

/// Events sent to chats in addition to alerts.
const CHAT_EVENTS: &[EventKind] = &[
    EventKind::AbortVetoed,
    EventKind::ClusterCreated,
    EventKind::ClusterRemoved,
    EventKind::DivergentSaved,
    EventKind::DivergentWrites,
    EventKind::DrillFailed,
    EventKind::DrillSkipped,
    EventKind::DrillSloMissed,
    EventKind::Durability,
    EventKind::ObservedOutcome,
    EventKind::Pause,
    EventKind::PauseEnd,
    EventKind::RebalanceDone,
    EventKind::RebalanceStarted,
    EventKind::Reconfirmed,
    EventKind::RolledBack,
    EventKind::ScheduledRefused,
    EventKind::ScriptError,
    EventKind::ScriptTimeout,
    EventKind::SentinelDuplicate,
    EventKind::SentinelGone,
    EventKind::ShardAdded,
    EventKind::ShardRemoved,
    EventKind::SyncQuorumRaised,
    EventKind::WouldFailover,
    EventKind::WouldRefuse,
];

/// Problems that a master switch also resolves, because the failed server is no longer the master.
const ENDED_BY_SWITCH: &[EventKind] =
    &[EventKind::ODown, EventKind::Unreachable, EventKind::LeaseLost, EventKind::AbortNoGoodReplica];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProblemTransition {
    /// This kind opens a problem of its own name.
    Begins,
    /// Resolves the problem opened by the given kind.
    Ends(EventKind),
    /// Neither opens nor resolves a problem.
    Moment,
}

impl EventKind {
    /// Whether it reports an entry of the list of problems.
    pub(crate) fn is_listed(self) -> bool {
        matches!(self, EventKind::Problem | EventKind::ProblemEnd)
    }

    pub(crate) fn turn(self) -> ProblemTransition {
        let (sign, rest) = self.name().split_at(1);
        let other = |sign: &str| {
            let partner =
                CATALOGUE.iter().find(|row| row.name.split_at(1) == (sign, rest)).map(|row| row.kind)?;
            let problem = if sign == "-" { self } else { partner };
            let real = problem.row().severity == Severity::Warning && !NOT_PROBLEMS.contains(&problem);
            real.then_some(partner)
        };
        match sign {
            "+" if other("-").is_some() => ProblemTransition::Begins,
            "-" => other("+").map_or(ProblemTransition::Moment, ProblemTransition::Ends),
            _ => ProblemTransition::Moment,
        }
    }

    /// The group's problems that this event resolves even though it is not their `-name` counterpart.
    pub(crate) fn also_ends(self) -> &'static [EventKind] {
        match self {
            // A group that is no longer monitored has no problems left to fix.
            EventKind::SwitchMaster | EventKind::MonitorEnd => ENDED_BY_SWITCH,
            EventKind::ReplicaGone => &[EventKind::SDown],
            _ => &[],
        }
    }

    /// Whether an event of this kind can end a problem of the kind `problem`.
    pub(crate) fn can_end(self, problem: EventKind) -> bool {
        match self {
            EventKind::MonitorEnd if problem.turn() == ProblemTransition::Begins => {
                !matches!(problem, EventKind::FailoversHeld | EventKind::WebhookDisabled | EventKind::Problem)
            }
            EventKind::ReplicaGone => problem.per_instance() && problem.turn() == ProblemTransition::Begins,
            kind => kind.turn() == ProblemTransition::Ends(problem) || kind.also_ends().contains(&problem),
        }
    }

    /// Whether paging receivers get this event: it opens or resolves a problem, or is a one-off alert.
    pub(crate) fn alarms(self) -> bool {
        self.turn() != ProblemTransition::Moment || !self.also_ends().is_empty() || self.is_one_off_alarm()
    }

    pub(crate) fn is_one_off_alarm(self) -> bool {
        ALARMS.contains(&self)
    }

    /// Whether it is a one-off alarm that is critical at receivers. Clients are served regardless of the others.
    pub(crate) fn is_critical_alarm(self) -> bool {
        self.is_one_off_alarm() && !matches!(self, EventKind::MoveFailed | EventKind::WebhookDropped)
    }

    /// The problem concerns one instance, not the group's mastership.
    pub(crate) fn per_instance(self) -> bool {
        matches!(
            self,
            EventKind::SDown
                | EventKind::SDownEnd
                | EventKind::ApplyError
                | EventKind::ApplyErrorEnd
                | EventKind::ForeignData
                | EventKind::ForeignDataEnd
                | EventKind::RetiredMaster
                | EventKind::RetiredMasterEnd
                | EventKind::CommandRefused
                | EventKind::CommandObeyed
        )
    }
}

impl Event {
    /// The ID of the sentinel that this problem is about. It is one problem, although an event is emitted for
    /// every group.
    pub(crate) fn affected_sentinel(&self) -> Option<&str> {
        self.detail("sentinel").filter(|_| self.kind.per_instance())
    }

    /// Reads the instance type, which is the first field of a payload in Redis Sentinel's format.
    pub(crate) fn is_about_master(&self) -> bool {
        self.payload.split(' ').next() == Some("master")
    }

    /// Whether chats get this event. For a failover they get only the master going down and the new master,
    /// without intermediate steps or duplicates.
    pub(crate) fn is_news(&self) -> bool {
        match self.kind {
            // For a master, `+odown` or `+unreachable` follows.
            EventKind::SDown => !self.is_about_master(),
            // Either the master answers again (-sdown) or there is another one (+switch-master).
            EventKind::ODownEnd => false,
            // These describe a state, not a change. The filter adds them for chats.
            kind if kind.is_listed() => false,
            EventKind::LeaseBack => !self.payload.ends_with("#switched"),
            kind => kind.alarms() || CHAT_EVENTS.contains(&kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plus_and_minus_events_pair_up_except_for_non_problems() {
        for (begins, ends) in [
            (EventKind::SDown, EventKind::SDownEnd),
            (EventKind::ODown, EventKind::ODownEnd),
            (EventKind::Unreachable, EventKind::UnreachableEnd),
            (EventKind::LeaseLost, EventKind::LeaseBack),
        ] {
            assert_eq!(begins.turn(), ProblemTransition::Begins);
            assert_eq!(ends.turn(), ProblemTransition::Ends(begins));
            assert!(begins.alarms() && ends.alarms());
        }
        for moment in [
            EventKind::Monitor,
            EventKind::MonitorEnd,
            EventKind::Replica,
            EventKind::ReplicaGone,
            EventKind::RoleMismatch,
            EventKind::TryFailover,
            EventKind::AbortNoGoodReplica,
        ] {
            assert_eq!(moment.turn(), ProblemTransition::Moment, "{}", moment.name());
        }
        assert!(EventKind::SwitchMaster.alarms() && !EventKind::TryFailover.alarms());
    }
}
