//! The event catalogue, with one row per event kind. An event gets its sequential ID from the Raft log before
//! it is published, and every notification (pub/sub, webhook, metric, log line, status page) derives from it.
//!
//! Events that Redis Sentinel also has use its names, payload formats and severities (`sentinelEvent`).
//! Vedette's own events follow the same style.

use crate::base::model::{Address, Epoch};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Verbose,
    Notice,
    Warning,
}

macro_rules! catalogue {
    ($($kind:ident $name:literal $severity:ident $summary:literal $($reason:literal)?;)*) => {
        /// What happened. The wire name is the pub/sub channel.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum EventKind { $($kind,)* }

        /// One row per kind, in the order of the enum.
        pub const CATALOGUE: &[Row] = &[
            $(Row {
                kind: EventKind::$kind,
                name: $name,
                severity: Severity::$severity,
                summary: concat!($summary $(, "; the text says ", $reason)?),
            },)*
        ];

        /// The summaries without their reference to the payload.
        const SHORT_SUMMARIES: &[&str] = &[$($summary,)*];
    };
}

/// An entry in the catalogue.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub kind: EventKind,
    pub name: &'static str,
    pub severity: Severity,
    pub summary: &'static str,
}

// A second string after the summary says what the payload explains.
catalogue! {
    Monitor            "+monitor"                       Warning "a group is being watched";
    MonitorEnd         "-monitor"                       Warning "a group is no longer watched";
    Set                "+set"                           Warning "a setting of a group was changed";
    ResetMaster        "+reset-master"                  Warning "a group was reset";
    SDown              "+sdown"                         Warning "a sentinel cannot reach an instance";
    SDownEnd           "-sdown"                         Warning "the instance answers again";
    ODown              "+odown"                         Warning "a quorum agrees that the master is down";
    ODownEnd           "-odown"                         Warning "the master is no longer considered down";
    Unreachable        "+unreachable"                   Warning "the master is unreachable, but its replicas still replicate from it: no failover";
    UnreachableEnd     "-unreachable"                   Warning "the master can be reached again";
    NewEpoch           "+new-epoch"                     Warning "a new epoch was assigned to a failover";
    TryFailover        "+try-failover"                  Warning "a failover begins";
    VoteForLeader      "+vote-for-leader"               Warning "the Raft leader is reported as the vote for this epoch";
    ElectedLeader      "+elected-leader"                Warning "the Raft leader runs the failover";
    SelectReplica      "+failover-state-select-slave"   Warning "selecting the replica to promote";
    SelectedReplica    "+selected-slave"                Warning "a replica was selected for promotion";
    SendReplicaOfNoOne "+failover-state-send-slaveof-noone" Notice "REPLICAOF NO ONE is being sent to the selected replica";
    WaitPromotion      "+failover-state-wait-promotion" Notice  "waiting for the selected replica to report the master role";
    PromotedReplica    "+promoted-slave"                Warning "the selected replica was promoted";
    ReconfReplicas     "+failover-state-reconf-slaves"  Warning "the other replicas are being reconfigured";
    SwitchMaster       "+switch-master"                 Warning "clients are to use the new master";
    FailoverEnd        "+failover-end"                  Warning "the failover is complete";
    FailoverEndTimeout "+failover-end-for-timeout"      Warning "the failover ended before all replicas were reconfigured";
    AbortNoGoodReplica "-failover-abort-no-good-slave"  Warning "no replica may be promoted" "why";
    AbortReplicaTimeout "-failover-abort-slave-timeout" Warning "the selected replica did not become master in time";
    AbortMasterBack    "-failover-abort-master-back"    Warning "the master came back before a replica was promoted";
    MinReplicas        "+min-replicas"                  Notice  "a stock master accepts writes only while this many replicas are connected";
    MinReplicasLow     "-min-replicas"                  Warning "replicas were lost: a stock master now accepts writes with fewer replicas, or none";
    Scheduled          "+switchover-scheduled"          Notice  "a switchover is scheduled for the given time";
    ScheduledEnd       "-switchover-scheduled"          Notice  "the scheduled switchover begins now, or was cancelled";
    ScheduledRefused   "-switchover-refused"            Warning "a scheduled switchover was not started" "why";
    RolledBack         "-switchover-rolled-back"        Warning "a planned switchover was undone: the old master takes writes as before";
    AbortVetoed        "-failover-abort-vetoed"         Warning "the pre-failover hook refused" "why";
    AbortCaughtUp      "-failover-abort-caught-up"      Notice  "a replica caught up with one that cannot be promoted; the failover restarts";
    ScriptError        "-script-error"                  Warning "a script failed permanently";
    ScriptTimeout      "-script-timeout"                Warning "a script timed out and was killed";
    Replica            "+slave"                         Notice  "a replica was found";
    ReplicaGone        "-slave"                         Notice  "a replica was forgotten";
    Sentinel           "+sentinel"                      Notice  "a sentinel joined";
    SentinelJoining    "+sentinel-joining"              Notice  "a new sentinel was announced and is being brought up to date";
    SentinelVotes      "+sentinel-voter"                Notice  "a new sentinel became a voter";
    SentinelGone       "-sentinel"                      Warning "a sentinel was removed from the fleet";
    SentinelMoved      "+sentinel-address-switch"       Notice  "a sentinel changed its address";
    SentinelDuplicate  "+sentinel-duplicate-id"         Warning "a second process claimed the id of a running sentinel and was rejected";
    SentinelDisk       "+sentinel-disk-failed"          Warning "a sentinel could not write its log: it stopped voting and exited";
    ScriptKill         "+script-kill"                   Warning "a kill was requested for a script that exceeded its time limit";
    Reboot             "+reboot"                        Notice  "an instance restarted";
    RebootEmpty        "+master-rebooted-empty"         Warning "the master restarted without its data; replicas will not sync from it";
    ReconfSent         "+slave-reconf-sent"             Notice  "a replica was sent its new master's address";
    ReconfInProgress   "+slave-reconf-inprog"           Notice  "a replica is syncing with its new master";
    ReconfDone         "+slave-reconf-done"             Notice  "a replica follows its new master";
    ConvertToReplica   "+convert-to-slave"              Notice  "a returned or rogue master is made a replica";
    FixReplicaConfig   "+fix-slave-config"              Notice  "a replica of the wrong master is being reconfigured";
    RoleChange         "+role-change"                   Verbose "an instance reports the role it should have";
    RoleMismatch       "-role-change"                   Verbose "an instance reports a role it should not have";
    ForeignData        "+foreign-data"                  Warning "a server with unrelated data answers at an address of the group: its data is left unchanged";
    ForeignDataEnd     "-foreign-data"                  Notice  "the server with unrelated data is no longer at that address";
    OtherSentinels     "+other-sentinels"               Warning "sentinels outside this fleet also monitor the master and could run a conflicting failover";
    OtherSentinelsEnd  "-other-sentinels"               Notice  "no other sentinels watch the master any more";
    CommandRefused     "+command-refused"               Warning "a data server refuses a command that the sentinels need" "which, and the remedy";
    CommandObeyed      "-command-refused"               Notice  "the data server accepts that command now";
    SyncSet            "+sync-set"                      Notice  "the replicas that count for WAIT and promotion changed";
    LeaseLost          "+lease-lost"                    Warning "the master's lease expired";
    LeaseBack          "-lease-lost"                    Notice  "the master holds a lease again";
    Reconfirmed        "+master-reconfirmed"            Warning "a restarted master keeps its role: no replica has more data";
    DataLossRisk       "+data-loss-risk"                Warning "a promotion may have lost acknowledged writes";
    DrillStart         "+drill-start"                   Notice  "a failover drill begins on this group";
    DrillEnd           "+drill-end"                     Notice  "the drill is over" "how it ended";
    DrillSloMissed     "+drill-slo-missed"              Warning "a drill met every guarantee, but clients had no master for longer than the SLO";
    DrillFailed        "+drill-failed"                  Warning "a drill found a violated guarantee, or the fleet did not stabilize";
    DrillSkipped       "-drill-skipped"                 Notice  "a scheduled drill was due but not safe to run" "why";
    DivergentWrites    "+divergent-writes"              Warning "a returned master had writes that no other server has";
    DivergentSaved     "+divergent-saved"               Warning "a returned master saved its divergent writes before it was resynced";
    WebhookDropped     "-webhook-dropped"               Warning "a webhook gave up on an event";
    Pause              "+pause"                         Warning "a group or an instance is in maintenance";
    PauseEnd           "-pause"                         Warning "the maintenance is over";
    Acknowledged       "+acknowledge"                   Notice  "an operator acknowledged the recent failovers; they no longer count toward the limit";
    FailoverHeld       "+failover-held"                 Warning "an automatic action in a group is on hold" "why";
    FailoverReleased   "-failover-held"                 Warning "no action in the group is on hold any more";
    FailoversHeld      "+failovers-held"                Warning "too many groups lost their master together: all automatic failovers are held";
    FailoversReleased  "-failovers-held"                Warning "automatic failovers have resumed";
    HandoverLater      "+handover-later"                Notice  "a preferred replica was behind at the failover; it becomes master once it catches up";
    HandoverBegins     "+handover"                      Notice  "the preferred replica caught up: a switchover to it begins";
    HandoverDropped    "-handover"                      Warning "the preferred replica does not become master after all" "why";
    WebhookTest        "+webhook-test"                  Notice  "an operator tests a webhook";
    WebhookDisabled    "+webhook-disabled"              Warning "a receiver reported that it is gone: the webhook is disabled until an operator enables it";
    WebhookEnabled     "-webhook-disabled"              Warning "a webhook was enabled again";
    SyncQuorumRaised   "+sync-quorum-raised"            Warning "more replicas are in sync, so the sync quorum rose; reported only below feature level 11";
    ApplyError         "+replica-apply-error"           Warning "a replica cannot apply what its master sends: it acknowledges nothing until it has resynced";
    ApplyErrorEnd      "-replica-apply-error"           Notice  "the replica applies its master's stream again";
    FleetRecovered     "+fleet-recovered"               Warning "the fleet was rebuilt from one sentinel with vedette recover";
    ClusterCreated     "+cluster-created"               Notice  "a cluster was created, or its slot map was taken over from its servers";
    ClusterRemoved     "+cluster-removed"               Warning "a cluster was removed with its last shard";
    ShardAdded         "+shard-added"                   Notice  "a group became a shard of a cluster";
    ShardRemoved       "+shard-removed"                 Notice  "a shard without slots left its cluster";
    RebalanceStarted   "+rebalance-started"             Notice  "slot moves were queued to balance or drain shards";
    RebalanceDone      "+rebalance-done"                Notice  "the last move of a rebalance has ended";
    MoveStarted        "+move-started"                  Notice  "an attempt to move slots begins";
    MoveCommitted      "+move-committed"                Notice  "slots have a new owner";
    MoveAborted        "+move-aborted"                  Warning "an attempt to move slots was aborted and will be repeated" "why";
    MoveFailed         "+move-failed"                   Warning "a slot move was given up" "why";
    MoveCancelled      "+move-cancelled"                Notice  "an operator cancelled a slot move";
    WouldFailover      "+would-failover"                Warning "an observing fleet would have started a failover";
    WouldRefuse        "+would-refuse-failover"         Warning "an observing fleet would have refused a failover";
    WouldReconfigure   "+would-reconfigure"             Notice  "an observing fleet would have reconfigured a server";
    ObservedOutcome    "+observed-outcome"              Warning "an observing fleet saw what the other supervisor did";
    Durability         "+durability"                    Notice  "the durability mode in force changed";
    Degraded           "+degraded"                      Warning "a synchronous group has too few replicas in sync: writes are refused or unprotected";
    DegradedEnd        "-degraded"                      Notice  "the group is no longer short of replicas for synchronous writes";
    DurabilityRefused  "+durability-refused"            Warning "the configured durability is not in force, or a server cannot provide it" "why";
    DurabilityRefusedEnd "-durability-refused"          Notice  "nothing prevents the configured durability any more";
    RetiredMaster      "+retired-master"                Warning "a master runs at the address of an old master that has left the group";
    RetiredMasterEnd   "-retired-master"                Notice  "the master at a retired address has stopped, or the address is no longer watched";
    DataDiffers        "+data-differs"                  Warning "a verification found that a replica's data differs from its master's";
    DataDiffersEnd     "-data-differs"                  Notice  "the servers that differed were found identical, or have left the group";
    VerifyFailed       "+verify-failed"                 Warning "a scheduled verification could not compare every replica";
    VerifyFailedEnd    "-verify-failed"                 Notice  "a verification compared every replica again";
    Problem            "+problem"                       Warning "a problem has lasted long enough for an alert";
    ProblemEnd         "-problem"                       Warning "the problem has ended";
    Heartbeat          "+heartbeat"                     Verbose "the sentinels have a leader";
    RestoreBegin       "+restore-begin"                 Notice  "a restore has begun";
    RestoreCommit      "+restore-commit"                Warning "the servers are switching to the restored data";
    RestoreDone        "+restore-done"                  Warning "the restored data is served";
    RestoreAborted     "+restore-aborted"               Warning "a restore ended with the data unchanged";
    RestoreIncomplete  "+restore-incomplete"            Warning "a restore may have left partial data";
    SharedState        "+shared-state"                  Notice  "the shared users or settings have changed";
}

impl EventKind {
    pub fn row(self) -> &'static Row {
        &CATALOGUE[self as usize]
    }

    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The summary to show beside the reason, for a kind whose full summary refers to the payload for it.
    pub(crate) fn short_summary(self) -> Option<&'static str> {
        Some(SHORT_SUMMARIES[self as usize]).filter(|short| *short != self.row().summary)
    }

    /// Whether only a fleet in observe mode emits this event.
    pub(crate) fn is_observation(self) -> bool {
        use EventKind::{ObservedOutcome, WouldFailover, WouldReconfigure, WouldRefuse};
        matches!(self, WouldFailover | WouldRefuse | WouldReconfigure | ObservedOutcome)
    }

    /// Whether this event ends a failover attempt without changing the master.
    pub fn ends_attempt(self) -> bool {
        self == EventKind::RolledBack || self.name().starts_with("-failover-abort-")
    }

    /// The kind with this wire name.
    pub fn parse(name: &str) -> Option<Self> {
        CATALOGUE.iter().find(|row| row.name == name).map(|row| row.kind)
    }
}

impl Serialize for EventKind {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for EventKind {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::parse(&name).ok_or_else(|| serde::de::Error::custom(format!("unknown event {name}")))
    }
}

/// An event committed to the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Sequential across the fleet, without gaps: 1, 2, 3, ...
    pub id: u64,
    /// Milliseconds since the Unix epoch on the clock of the leader that proposed it.
    pub at_ms: u64,
    pub kind: EventKind,
    /// The group it concerns; empty when it concerns the fleet.
    pub group: String,
    /// The group's epoch when it happened.
    pub epoch: Epoch,
    /// The instance it concerns.
    pub instance: Option<Address>,
    /// The pub/sub payload, exactly as Redis Sentinel would publish it.
    pub payload: String,
    /// Structured fields. Webhook bodies include them as an object.
    pub details: Vec<(String, String)>,
}

impl Event {
    /// An event that goes only to a webhook. It is not committed, so it has no id.
    pub(crate) fn local(kind: EventKind, at_ms: u64) -> Event {
        let (group, payload, details) = Default::default();
        Event { id: 0, at_ms, kind, group, epoch: 0, instance: None, payload, details }
    }

    pub fn detail(&self, name: &str) -> Option<&str> {
        self.details.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// What an event is about, written as Redis Sentinel writes `%@`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject<'a> {
    Master { group: &'a str, address: &'a Address },
    Replica { address: &'a Address, group: &'a str, master: &'a Address },
    Sentinel { run_id: &'a str, address: &'a Address, group: &'a str, master: &'a Address },
}

impl std::fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Subject::Master { group, address } => {
                write!(f, "master {group} {} {}", address.host, address.port)
            }
            Subject::Replica { address, group, master } => write!(
                f,
                "slave {address} {} {} @ {group} {} {}",
                address.host, address.port, master.host, master.port
            ),
            Subject::Sentinel { run_id, address, group, master } => write!(
                f,
                "sentinel {run_id} {} {} @ {group} {} {}",
                address.host, address.port, master.host, master.port
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_in_enum_order_and_names_are_unique() {
        for (index, row) in CATALOGUE.iter().enumerate() {
            assert_eq!(row.kind as usize, index);
            assert_eq!(EventKind::parse(row.name), Some(row.kind));
        }
    }

    #[test]
    fn subjects_use_redis_format() {
        let master = Address::new("10.0.0.1", 6379);
        let replica = Address::new("10.0.0.2", 6380);
        let subject = Subject::Replica { address: &replica, group: "m", master: &master };
        assert_eq!(subject.to_string(), "slave 10.0.0.2:6380 10.0.0.2 6380 @ m 10.0.0.1 6379");
    }
}
