//! The request that `decide` answers, and its answers.

use crate::base::model::{Address, Offset, RunId};
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::ledger::{Failover, StandBy};
use std::collections::BTreeSet;

/// Why a master is to be chosen, and what is already settled about it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub cause: Cause,
    /// The server that an operator named.
    pub target: Option<&'a Address>,
    /// The only replica that may be promoted in this epoch.
    pub standby: Option<&'a StandBy>,
    /// The replicas that did not become master in earlier attempts of this forced failover.
    pub failed: Option<&'a BTreeSet<Address>>,
}

impl<'a> Request<'a> {
    pub(crate) fn new(cause: Cause) -> Self {
        Request { cause, target: None, standby: None, failed: None }
    }

    pub(super) fn of(failover: &'a Failover) -> Self {
        Request {
            cause: failover.cause,
            target: failover.target.as_ref(),
            standby: failover.standby.as_ref(),
            failed: failover.retry.as_ref().map(|retry| &retry.failed),
        }
    }

    pub(super) fn wanted(&self) -> Option<&'a Address> {
        self.standby.map(|standby| &standby.address).or(self.target)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Waited {
    /// No attempt has begun, and the master has been lost for this long.
    ForMaster(Duration),
    InAttempt(AttemptTimes),
    /// No further server will answer.
    Fully,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttemptTimes {
    pub since_start: Duration,
    pub since_freeze: Duration,
    pub since_rule_met: Duration,
    pub round_trip: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    Wait(Awaited),
    Keep(Kept),
    Promote(Promotion),
    /// `target` must first copy the writes that only `source` has.
    CatchUp {
        source: Address,
        target: Address,
    },
    Refuse(Refusal),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The master's restart. No attempt begins meanwhile.
    MasterReturn,
    /// The replies that show whether a silent master works again.
    MasterReply,
    /// The result of one more connection attempt.
    MasterConnection,
    /// The end of the master's load.
    MasterLoad,
    /// The data of a master that an operator has chosen.
    MasterCopy,
    /// The servers that have not confirmed their freeze.
    Freeze,
    ReplicaInfo(Address),
}

/// Why the master keeps its role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// The same process works again.
    Unchanged,
    /// This stock process has loaded the whole append-only file of its predecessor.
    WholeAof(RunId),
    /// Its files were modified, and an operator chose them.
    ChosenFiles,
    /// Its files were modified, and no replica has unmodified data.
    OnlyFiles,
    /// No replica that was read has more.
    BestCopy { risk: Option<String> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promotion {
    pub address: Address,
    pub offset: Offset,
    /// What may be lost beyond the unconfirmed writes of the last moment.
    pub risk: Option<String>,
}

/// `refusal` has the text and the remedy for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The ledger does not know which server was the master.
    UnknownMaster,
    /// The master's files were modified, and a replica has other data.
    ModifiedMaster,
    /// An operator chose the master's modified files, but it reports none.
    MasterNotModified,
    /// The master still answers, and no eligible replica can write to its disk.
    FullDisks,
    /// The master still answers, and this replica, which has the newest writes, cannot write to its disk.
    FullDisk(Address),
    /// This server has the most data, under a replication ID that no sentinel has seen.
    IncomparableCopy(Address),
    /// A server that was not read may have confirmed writes that all others lack.
    UnmetRule,
    /// A forced failover has stopped a working master, and no replica has caught up with it.
    RunningMasterHasMore,
    /// The risk of an unmet rule is accepted, but no replica that was read has the group's data.
    NoData,
    /// No replica that has the newest writes may be promoted, for this reason.
    NoCandidate(String),
    /// Promoting this replica would lose more than `max-loss-bytes` or `max-loss-seconds`.
    LossLimit {
        address: Address,
        reason: String,
    },
    StandbyRestarted(Address),
}

impl Refusal {
    /// Whether another attempt with the same copies would end in the same way.
    pub(super) fn depends_only_on_copies(&self) -> bool {
        matches!(
            self,
            Refusal::IncomparableCopy(_) | Refusal::UnmetRule | Refusal::NoData | Refusal::NoCandidate(_)
        )
    }
}
