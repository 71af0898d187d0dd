//! The named states of a group, each with a sentence for operators. Derived from observations and the ledger.
//! No decision depends on them.

use super::instances::PingError;
use crate::base::model::message::Message;
use crate::base::model::status::REPLICA_AWAY;
use crate::base::model::{Address, TlsFault};
use crate::sentinel::Rejection;
use crate::sentinel::ledger::decision::Cause;

/// Why a replica cannot currently back up its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaProblem {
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
            ReplicaProblem::Disk => Message::ReplicaCannotSave.template(),
            ReplicaProblem::Loads => "is loading its data set",
            ReplicaProblem::Busy => {
                "is busy with a script (SCRIPT KILL, or SHUTDOWN NOSAVE if the script has written data)"
            }
            ReplicaProblem::RefusesUs => "rejects the sentinel's credentials",
            ReplicaProblem::Apply => "cannot apply the replication stream",
            ReplicaProblem::Rejects(Rejection::MaxClients) => {
                "rejects connections (max number of clients reached)"
            }
            ReplicaProblem::Rejects(Rejection::ProtectedMode) => "rejects connections (protected mode)",
        }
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
pub enum Situation {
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
    MasterUnconfirmed(String),
    /// The master reports the replica role. Holds the description.
    MasterWrongRole(String),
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
    Refused(String),
    FailingOver(Cause),
    /// A due action is held back by maintenance or by a guard.
    Held(String),
    /// The master has not adopted its new epoch yet.
    Confirming,
    LeaseLost,
    /// A server refuses a command that is needed to supervise or promote it. Holds the description in full
    /// sentences.
    CommandRefused(String),
}

impl Situation {
    /// All names, so that metrics can report 0 for the inactive ones.
    pub const NAMES: &'static [&'static str] = &[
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

    pub fn name(&self) -> &'static str {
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
            Situation::MasterWrongRole(_) => "master-wrong-role",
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
            Situation::CommandRefused(_) => "command-refused",
        }
    }

    pub fn sentence(&self) -> String {
        match self {
            Situation::Unknown => "The master has not been seen yet.".into(),
            Situation::Ok => "The master is up and its replicas are in sync.".into(),
            Situation::NoReplicas => "The master is up, but it has no replica to fail over to.".into(),
            Situation::NoneInSync => "The master is up, but no replica is in sync: a failover would be refused.".into(),
            Situation::SyncQuorumShort { wanted, in_sync } => format!(
                "The master is up, but sync-quorum is {wanted} and the number of replicas in sync is {in_sync}: WAIT {wanted} cannot be satisfied."
            ),
            Situation::ReplicaAway(away) => {
                let each: Vec<String> =
                    away.iter().map(|(address, lack)| format!("{address} {}", lack.description())).collect();
                format!("The master is up, but {}.", each.join(", "))
            }
            Situation::QuorumTooLarge { quorum, sentinels } => format!(
                "The master is up, but its quorum is {quorum} and the number of sentinels is {sentinels}: no automatic failover is \
                 possible. Lower the quorum with vedette config set."
            ),
            Situation::ForeignData(addresses) => {
                let who: Vec<String> = addresses.iter().map(Address::to_string).collect();
                format!(
                    "{} holds data that does not belong to this group and is not reconfigured. To discard that data and make \
                     the server a replica, run REPLICAOF on it.",
                    who.join(", ")
                )
            }
            Situation::OtherSentinels(master) => format!(
                "The master is up, but sentinels outside this fleet also monitor it (CLIENT LIST TYPE pubsub at {master} \
                 shows them). Stop them, or each fleet will promote a replica at the next failure."
            ),
            Situation::RetiredMaster => "The master is up, but clients with an old address may write elsewhere.".into(),
            Situation::MasterSuspect => "The master is not responding normally; waiting for the other sentinels' reports.".into(),
            Situation::MasterUnreachable => {
                "The sentinels cannot reach the master, but replicas still receive data from it: no failover.".into()
            }
            Situation::MasterDown => "A quorum of sentinels has had no reply from the master for down-after-milliseconds.".into(),
            Situation::MasterCrashed => "The master's port refuses connections, and its replicas have lost their links to it.".into(),
            Situation::MasterRestarted => {
                "The process at the master's address is new or has no role assigned.".into()
            }
            Situation::MasterRestartedEmpty => {
                "The master restarted without its data; no replica will be pointed at it.".into()
            }
            Situation::MasterUnconfirmed(reason) => {
                format!("The master restarted and accepts clients, but is not confirmed: {reason}.")
            }
            Situation::MasterWrongRole(said) => format!("{said}."),
            Situation::MasterLoading => "The master is loading its dataset.".into(),
            Situation::MasterBusy => "The master is busy with a script and cannot serve other clients.".into(),
            Situation::MasterCannotPersist => {
                "The master refuses writes because it cannot save to its disk.".into()
            }
            Situation::MasterRefusesUs => {
                "The master rejects the sentinel's credentials; set auth-pass-file (and auth-user) for this group, or \
                 correct the password in that file."
                    .into()
            }
            Situation::MasterOfOtherGroup(other) => format!(
                "The master belongs to the group '{other}': monitor it under that name. To rename a group, send \
                 VEDETTE RELEASE {other} to each of its servers, or stop each and remove its vedette-PORT.state."
            ),
            Situation::MasterForeign(reason) => format!(
                "The server at the master's address does not belong to this group, so clients are not sent there: {reason}."
            ),
            Situation::MasterRejects(why) => format!("The master is alive and rejects new connections: {why}."),
            Situation::MasterTls(fault) => format!("The TLS connection to the master failed: {fault}."),
            Situation::MasterClosesConnections => {
                "The master's port accepts connections and closes them without a reply: it may require TLS.".into()
            }
            Situation::Refused(reason) => format!("A failover is needed but was refused: {reason}."),
            Situation::FailingOver(cause) => format!("A failover is in progress (cause: {}).", cause.name()),
            Situation::Held(reason) => format!("Held back: {reason}."),
            Situation::CommandRefused(sentences) => {
                format!("A server refuses a command that a failover needs. {sentences}")
            }
            Situation::Confirming => "The master keeps its role and is being assigned a new epoch.".into(),
            Situation::LeaseLost => "The master has no write lease: it blocks writes, and refuses them after down-after-milliseconds.".into(),
        }
    }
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
            Situation::ReplicaAway(away).sentence(),
            "The master is up, but 10.0.0.1:1 does not answer, 10.0.0.1:2 is not replicating, \
             10.0.0.1:3 is not in sync yet."
        );
    }
}
