//! The named states of a group, each with its evidence and remedy. Derived from observations and the ledger.
//! No decision depends on them.

use super::instances::PingError;
use crate::base::model::problems::ProblemKind;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::status::REPLICA_AWAY;
use crate::base::model::{Address, TlsFault};
use crate::base::resp::link::Rejection;
use crate::base::stdx::tally;
use crate::sentinel::ledger::decision::Cause;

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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Situation {
    /// The master has not been seen yet.
    #[default]
    Unknown,
    Ok,
    NoReplicas,
    /// The master is healthy, but no replica is in sync.
    NoneInSync,
    /// `sync-quorum` exceeds the number of replicas in sync.
    SyncQuorumShort {
        wanted: usize,
        in_sync: usize,
    },
    /// The master is healthy and a failover is possible, but these replicas are unavailable.
    ReplicaAway(Vec<(Address, ReplicaProblem)>),
    /// These addresses answer with data that is not the group's.
    ForeignData(Vec<Address>),
    /// A master accepts writes at an address that has left the group.
    RetiredMaster,
    /// The quorum exceeds the number of sentinels.
    QuorumTooLarge {
        quorum: usize,
        sentinels: usize,
    },
    /// Sentinels outside this fleet also monitor this master.
    OtherSentinels(Address),
    MasterSuspect,
    MasterUnreachable,
    MasterDown,
    MasterCrashed,
    MasterRestarted,
    MasterRestartedEmpty,
    /// A restarted stock master serves without being confirmed, for this reason.
    MasterUnconfirmed(Finding),
    /// The master reports the replica role.
    MasterIsReplica(Finding),
    /// It is unknown which server was the last master.
    MasterUncertain(Finding),
    MasterLoading,
    MasterBusy,
    MasterCannotPersist,
    MasterRefusesUs,
    MasterRejects(Rejection),
    /// The master is supervised as part of this other group.
    MasterOfOtherGroup(String),
    /// A server of another installation answers at the master's address, for this reason.
    MasterForeign(String),
    /// The TLS connection to the master failed.
    MasterTls(TlsFault),
    MasterClosesConnections,
    /// A promotion is needed but was refused, for this reason.
    Refused(Finding),
    FailingOver(Cause),
    /// A due action is held back by maintenance or by a guard.
    Held(String),
    /// The master has not adopted its new epoch yet.
    Confirming,
    LeaseLost,
    /// A server refuses a command that is needed to supervise or promote it. The group's notes say which.
    CommandRefused,
}

impl Situation {
    /// All names, so that metrics can report 0 for the inactive ones.
    pub(crate) const NAMES: &'static [&'static str] = &[
        "unknown",
        "ok",
        "no-replicas",
        "none-in-sync",
        "sync-quorum-short",
        REPLICA_AWAY,
        "quorum-too-large",
        "foreign-data",
        "other-sentinels",
        "retired-master",
        "master-suspect",
        "master-unreachable",
        "master-down",
        "master-crashed",
        "master-restarted",
        "master-restarted-empty",
        "master-wrong-role",
        "master-loading",
        "master-busy",
        "master-cannot-persist",
        "master-refuses-us",
        "master-of-other-group",
        "master-tls",
        "failover-refused",
        "failing-over",
        "held",
        "confirming",
        "lease-lost",
        "command-refused",
    ];

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Situation::Unknown => "unknown",
            Situation::Ok => "ok",
            Situation::NoReplicas => "no-replicas",
            Situation::NoneInSync => "none-in-sync",
            Situation::SyncQuorumShort { .. } => "sync-quorum-short",
            Situation::ReplicaAway(_) => REPLICA_AWAY,
            Situation::QuorumTooLarge { .. } => "quorum-too-large",
            Situation::ForeignData(_) => "foreign-data",
            Situation::OtherSentinels(_) => "other-sentinels",
            Situation::RetiredMaster => "retired-master",
            Situation::MasterSuspect => "master-suspect",
            Situation::MasterUnreachable => "master-unreachable",
            Situation::MasterDown => "master-down",
            Situation::MasterCrashed => "master-crashed",
            Situation::MasterRestarted | Situation::MasterUnconfirmed(_) => "master-restarted",
            Situation::MasterRestartedEmpty => "master-restarted-empty",
            Situation::MasterIsReplica(_) | Situation::MasterUncertain(_) => "master-wrong-role",
            Situation::MasterLoading => "master-loading",
            Situation::MasterBusy => "master-busy",
            Situation::MasterCannotPersist => "master-cannot-persist",
            Situation::MasterRefusesUs | Situation::MasterRejects(_) => "master-refuses-us",
            Situation::MasterOfOtherGroup(_) | Situation::MasterForeign(_) => "master-of-other-group",
            Situation::MasterTls(_) | Situation::MasterClosesConnections => "master-tls",
            Situation::Refused(_) => "failover-refused",
            Situation::FailingOver(_) => "failing-over",
            Situation::Held(_) => "held",
            Situation::Confirming => "confirming",
            Situation::LeaseLost => "lease-lost",
            Situation::CommandRefused => "command-refused",
        }
    }

    /// Without steps if the usual remedy of its kind applies.
    pub(crate) fn finding(&self, name: &str, master: &Address) -> Finding {
        let of_master = |evidence: &str| Finding::new(evidence).about([master]);
        let configure = |text: &str| Step::new(Action::Configure, text);
        match self {
            Situation::Unknown => Finding::new("The master has not been seen yet"),
            Situation::Ok => Finding::new("The master is up and its replicas are in sync"),
            Situation::NoReplicas => Finding::new("The master is up, but it has no replica to fail over to"),
            Situation::NoneInSync => {
                Finding::new("The master is up, but no replica is in sync: a failover would be refused or lose writes")
            }
            Situation::SyncQuorumShort { wanted, in_sync } => Finding::new(format!(
                "The master is up, but sync-quorum is {wanted} and the number of replicas in sync is {in_sync}: WAIT \
                 {wanted} cannot be satisfied"
            )),
            Situation::ReplicaAway(away) => {
                let each = away.iter().map(|(address, problem)| problem.finding(name, address).evidence);
                Finding::new(format!("The master is up, but {}", Vec::from_iter(each).join(", ")))
            }
            Situation::QuorumTooLarge { quorum, sentinels } => Finding::new(format!(
                "The master is up, but its quorum is {quorum} and the number of sentinels is {sentinels}: no automatic \
                 failover is possible"
            ))
            .step(configure("Add sentinels, or lower the quorum with").command(&[
                "config",
                "set",
                name,
                "quorum",
                &tally::majority(*sentinels).to_string(),
            ])),
            Situation::ForeignData(addresses) => foreign_data(name, master, addresses),
            Situation::OtherSentinels(master) => of_master(&format!(
                "The master is up, but sentinels outside this fleet also monitor it (CLIENT LIST TYPE pubsub at \
                 {master} shows them)"
            ))
            .step(Step::new(Action::Stop, "Stop them, or each fleet will promote a replica at the next failure")),
            Situation::RetiredMaster => {
                Finding::new("The master is up, but clients with an old address may write elsewhere")
            }
            Situation::MasterSuspect => {
                of_master("The master is not responding normally; waiting for the other sentinels' reports")
            }
            Situation::MasterUnreachable => of_master(
                "The sentinels cannot reach the master, but replicas still receive data from it: no failover",
            ),
            Situation::MasterDown => {
                of_master("A quorum of sentinels gets no reply from the master")
            }
            Situation::MasterCrashed => {
                of_master("The master's port refuses connections, and its replicas have lost their links to it")
            }
            Situation::MasterRestarted => {
                of_master("The process at the master's address is new or has no role assigned")
            }
            Situation::MasterRestartedEmpty => {
                of_master("The master restarted without its data; no replica will be pointed at it")
            }
            Situation::MasterUnconfirmed(refusal) => {
                refusal.clone().after("The master restarted and accepts clients, but is not confirmed")
            }
            Situation::MasterIsReplica(finding) | Situation::MasterUncertain(finding) => finding.clone(),
            Situation::MasterLoading => of_master("The master is loading its dataset"),
            Situation::MasterBusy => of_master("The master is busy with a script and cannot serve other clients"),
            Situation::MasterCannotPersist => {
                of_master("The master refuses writes because it cannot save to its disk")
            }
            Situation::MasterRefusesUs => of_master("The master rejects the sentinel's credentials").step(configure(
                "Set auth-pass-file (and auth-user) for this group, or correct the password in that file",
            )).step(configure(
                "A group that was added outside the fleet's hosts needs its own password: vedette config set NAME \
                 --auth-pass-file FILE",
            )),
            Situation::MasterOfOtherGroup(other) => of_master(&format!("The master belongs to the group '{other}'"))
                .step(configure("Monitor it under that name"))
                .step(configure(&format!(
                    "To rename a group, send VEDETTE RELEASE {other} to each of its servers, or stop each and remove \
                     its vedette-PORT.state"
                ))),
            Situation::MasterForeign(reason) => of_master(&format!(
                "The server at the master's address does not belong to this group, so clients are not sent there: \
                 {reason}"
            )),
            Situation::MasterRejects(why) => {
                of_master(&format!("The master is alive and rejects new connections: {why}"))
            }
            Situation::MasterTls(fault) => of_master(&format!("The TLS connection to the master failed: {fault}")),
            Situation::MasterClosesConnections => of_master(
                "The master's port accepts connections and closes them without a reply: it may require TLS",
            ),
            Situation::Refused(refusal) => refusal.clone().after("A failover is needed but was refused"),
            Situation::FailingOver(cause) => {
                Finding::new(format!("A failover is in progress (cause: {})", cause.name()))
            }
            Situation::Held(reason) => Finding::new(format!("Held back: {reason}")),
            Situation::CommandRefused => Finding::new("A server refuses a command that a failover needs"),
            Situation::Confirming => Finding::new("The master keeps its role and is being assigned a new epoch"),
            Situation::LeaseLost => Finding::new(
                "The master has no write lease: it blocks writes, and refuses them after down-after-milliseconds",
            ),
        }
    }
}

fn foreign_data(name: &str, master: &Address, addresses: &[Address]) -> Finding {
    let servers = Vec::from_iter(addresses.iter().map(Address::to_string)).join(", ");
    let evidence = format!("{servers} holds data that does not belong to this group and is not overwritten");
    let keep = addresses.iter().take(1).map(|address| {
        let forget = ["replica", "forget", name, &address.to_string()];
        let text = "To keep its data, stop it (if it was made read-only, a restart or REPLICAOF NO ONE undoes that) \
                    and run";
        Step::new(Action::Configure, text).command(&forget)
    });
    let discard = format!(
        "To make it a replica, start it with an empty directory, or send a stock server REPLICAOF {} {}",
        master.host, master.port
    );
    let discard = Step::new(Action::Wipe, discard).losing(format!("the data of {servers}"));
    Finding { steps: keep.chain([discard]).collect(), ..Finding::new(evidence).about(addresses) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_replicas_are_listed_with_their_problems() {
        let at = |port| Address::new("10.0.0.1", port);
        let away = vec![
            (at(1), ReplicaProblem::Answer),
            (at(2), ReplicaProblem::Stream),
            (at(3), ReplicaProblem::Sync),
        ];
        assert_eq!(
            Situation::ReplicaAway(away).finding("m", &at(0)).evidence,
            "The master is up, but 10.0.0.1:1 does not answer, 10.0.0.1:2 is not replicating, \
             10.0.0.1:3 is not in sync yet"
        );
    }
}
