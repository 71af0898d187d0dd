//! What the rules in `group::diagnosis` have found about a group. No decision depends on it.

use super::instances::PingError;
use crate::base::model::Address;
use crate::base::model::problems::ProblemKind;
use crate::base::model::remedy::Finding;
use crate::base::model::situation::Situation;
use crate::base::resp::link::Rejection;

/// Why a replica cannot currently back up its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaProblem {
    Answer,
    Stream,
    Sync,
    Disk,
    Loads,
    Busy,
    RefusesUs,
    Apply,
    Rejects(Rejection),
}

impl ReplicaProblem {
    fn description(self) -> &'static str {
        match self {
            ReplicaProblem::Answer => "does not answer",
            ReplicaProblem::Stream => "is not replicating",
            ReplicaProblem::Sync => "is not in sync yet",
            ReplicaProblem::Disk => "cannot save to its disk",
            ReplicaProblem::Loads => "is loading its data set",
            ReplicaProblem::Busy => "is busy with a script",
            ReplicaProblem::RefusesUs => "rejects the sentinel's credentials",
            ReplicaProblem::Apply => "cannot apply the replication stream",
            ReplicaProblem::Rejects(Rejection::MaxClients) => {
                "rejects connections (max number of clients reached)"
            }
            ReplicaProblem::Rejects(Rejection::ProtectedMode) => "rejects connections (protected mode)",
        }
    }

    pub(crate) fn finding(self, group: &str, address: &Address) -> Finding {
        let steps = match self {
            ReplicaProblem::Disk => ProblemKind::PersistenceFailing.steps(group),
            ReplicaProblem::Busy => ProblemKind::MasterBusy.steps(group),
            _ => Vec::new(),
        };
        Finding { steps, ..Finding::new(format!("{address} {}", self.description())).about([address]) }
    }

    /// The problem that a PING error indicates, if it is more specific than not answering.
    pub(crate) fn from_ping_error(error: PingError) -> Option<Self> {
        match error {
            PingError::Loading => Some(ReplicaProblem::Loads),
            PingError::Busy => Some(ReplicaProblem::Busy),
            PingError::AuthRefused => Some(ReplicaProblem::RefusesUs),
            PingError::Rejected(why) => Some(ReplicaProblem::Rejects(why)),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Assessment {
    pub situation: Situation,
    /// Empty if the situation is `Ok`. Without steps if the usual remedy of its kind applies.
    pub finding: Finding,
    /// The replicas behind `replica-away`.
    pub unavailable: Vec<(Address, ReplicaProblem)>,
    /// The master reports the replica role.
    pub master_is_replica: bool,
    /// The finding says why clients are not sent to the master.
    pub explains_withheld_master: bool,
}

impl Assessment {
    pub(crate) fn ok() -> Self {
        Assessment {
            situation: Situation::Ok,
            finding: Finding::default(),
            unavailable: Vec::new(),
            master_is_replica: false,
            explains_withheld_master: false,
        }
    }

    pub(crate) fn problem(kind: ProblemKind, finding: Finding) -> Self {
        Assessment { situation: Situation::Problem(kind), finding, ..Assessment::ok() }
    }

    pub(crate) fn is(&self, kind: ProblemKind) -> bool {
        self.situation == Situation::Problem(kind)
    }
}

impl Default for Assessment {
    fn default() -> Self {
        Assessment::problem(ProblemKind::Unknown, Finding::new("The master has not been seen yet"))
    }
}
