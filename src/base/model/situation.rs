//! The documented `situation` of a group: the kind of the first problem that the rules for its master and replicas find.

use super::named::Name;
use super::problems::ProblemKind::{self, *};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Situation {
    Ok,
    Problem(ProblemKind),
}

impl Name for Situation {
    /// Metrics report 0 for the inactive ones.
    const ALL: &'static [Self] = &[
        Self::Ok,
        Self::Problem(Unknown),
        Self::Problem(NoReplicas),
        Self::Problem(NoneInSync),
        Self::Problem(SyncQuorumShort),
        Self::Problem(ReplicaAway),
        Self::Problem(QuorumTooLarge),
        Self::Problem(ForeignData),
        Self::Problem(OtherSentinels),
        Self::Problem(RetiredMaster),
        Self::Problem(MasterSuspect),
        Self::Problem(MasterUnreachable),
        Self::Problem(MasterDown),
        Self::Problem(MasterCrashed),
        Self::Problem(MasterRestarted),
        Self::Problem(MasterRestartedEmpty),
        Self::Problem(MasterWrongRole),
        Self::Problem(MasterLoading),
        Self::Problem(MasterBusy),
        Self::Problem(MasterCannotPersist),
        Self::Problem(MasterRefusesUs),
        Self::Problem(MasterOfOtherGroup),
        Self::Problem(MasterTls),
        Self::Problem(FailoverRefused),
        Self::Problem(FailingOver),
        Self::Problem(Held),
        Self::Problem(Confirming),
        Self::Problem(LeaseLost),
        Self::Problem(CommandRefused),
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Problem(kind) => kind.name(),
        }
    }

    fn named(name: &str) -> Option<Self> {
        ProblemKind::named(name).map(Self::Problem).or((name == "ok").then_some(Self::Ok))
    }
}
