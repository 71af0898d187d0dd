//! Every kind of problem, with its usual severity and remedy. A test generates `docs/reference/problems.md`
//! from it.

use super::Severity;
use crate::base::model::named::Name;
use crate::base::model::remedy::{Action, Step};

#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub name: &'static str,
    /// The usual severity. A rule may choose another.
    pub severity: Severity,
    /// Used unless the rule has a more exact one. `{}` stands for the group, cluster or webhook.
    pub remedy: &'static str,
}

/// A step is `[Action "text" ("argument" ...) loses "data"]`, where the command and the loss are optional.
macro_rules! kinds {
    ($($id:ident $name:literal $severity:ident
        $([$action:ident $text:literal $(($($argument:literal)+))? $(loses $data:literal)?])+;)*
        @conditions $($condition:ident $condition_name:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ProblemKind {
            $($id,)*
            $($condition,)*
        }

        pub const CONDITIONS: &[&str] = &[$($condition_name,)*];

        pub const KINDS: &[Kind] = &[$(Kind {
            name: $name,
            severity: Severity::$severity,
            remedy: concat!($(
                $text, $(" `vedette", $(" ", $argument,)+ "`",)? ". ", $("That can lose ", $data, ". ",)?
            )+).trim_ascii_end(),
        },)*];

        impl Name for ProblemKind {
            const ALL: &'static [Self] = &[$(Self::$id,)* $(Self::$condition,)*];

            fn name(self) -> &'static str {
                const NAMES: &[&str] = &[$($name,)* $($condition_name,)*];
                NAMES[self as usize]
            }
        }

        impl ProblemKind {
            /// The usual remedy, for the group, cluster or webhook `subject`.
            pub(crate) fn steps(self, subject: &str) -> Vec<Step> {
                let fill = |argument: &'static str| if argument == "{}" { subject } else { argument };
                match self {
                    $(Self::$id => vec![$(
                        Step::new(Action::$action, $text)$(.command(&[$(fill($argument)),+]))?$(.losing($data))?
                    ),+],)*
                    $(Self::$condition)|* => Vec::new(),
                }
            }
        }
    };
}

impl ProblemKind {
    /// `None` for a condition.
    pub(crate) fn listed(self) -> Option<&'static Kind> {
        KINDS.get(self as usize)
    }

    pub(crate) fn is_about_archive(self) -> bool {
        use ProblemKind::*;
        matches!(
            self,
            ArchiveMissing
                | ArchiveStarting
                | ArchiveLate
                | ArchiveFailing
                | ArchiveStopped
                | ArchiveGap
                | ArchiveUnrestorable
                | ArchiveOptions
        )
    }
}

kinds! {
    // The sentinels
    NoMajority "no-majority" Critical
        [Start "Start the missing sentinels"] [RepairNetwork "If they run, repair the network"];
    SentinelRemoved "sentinel-removed" Warning [Stop "Stop it and query another one"];
    SentinelDown "sentinel-down" Warning
        [Start "Start the sentinel"]
        [RepairDisk "If it exits with a disk error, free space on its disk or repair the disk"]
        [Replace "If its directory is lost, start it with an empty one"]
        [RepairNetwork "If it runs, repair the network"];
    SentinelLink "sentinel-link" Warning
        [RepairNetwork "Repair the network between the sentinels"]
        [Configure "Compare their cluster secrets and certificates"];
    SentinelAccess "sentinel-access" Warning
        [Configure "Correct the sentinel's credentials, certificates or permissions for those servers"]
        [RepairNetwork "If they do not answer it, repair the network"];
    SentinelDisk "sentinel-disk" Warning [RepairDisk "Free space on the sentinel's disk, or repair the disk"];
    SentinelUnchecked "sentinel-unchecked" Warning [Other "Check the load of its host, or restart that sentinel"];
    SentinelsNotReplaced "sentinels-not-replaced" Warning
        [Start "Start them"]
        [Replace "If one exits or its host is lost, start it with its old configuration and an empty directory"];
    SentinelMaxClients "sentinel-max-clients" Critical
        [Other "Stop the application that holds too many connections"]
        [Configure "If the limit is below 10,000, raise the sentinel's file descriptor limit and restart it"];
    SentinelsDiffer "sentinels-differ" Notice
        [Configure "Make the sentinels' files equal, and restart each sentinel whose file you change"]
        [Inspect "To list the differences, run" ("config" "diff")];
    FailoversHeld "failovers-held" Warning
        [RepairNetwork "Check the network"] [Configure "Then run" ("acknowledge" "--fleet")];
    ScheduledDrill "scheduled-drill" Notice [Inspect "Remove the cause, which is also shown by" ("drill" "list")];
    ConfigFile "config-file" Notice [Configure "Correct the file"];
    UpgradeHeld "upgrade-held" Notice
        [Configure "Once every sentinel is upgraded and you no longer need to downgrade, run" ("upgrade" "confirm")];
    WebhookDisabled "webhook-disabled" Warning [Configure "Correct its URL, and run" ("webhooks" "enable" "{}")];
    WebhookFailing "webhook-failing" Warning
        [Configure "Repair the receiver or its settings, and run" ("webhooks" "test" "{}")];
    WebhookUnreachable "webhook-unreachable" Notice
        [Configure "Let every sentinel's host reach the receiver, compare their URLs and secrets, and run" ("webhooks" "test" "{}")];
    WebhookDeadLetters "webhook-dead-letters" Notice
        [Inspect "See them with" ("webhooks" "dead" "{}")] [Other "Resend them with" ("webhooks" "replay" "{}")];
    TooManyProblems "too-many-problems" Critical [Inspect "Run `vedette status` to list all problems"];
    CertificateExpiring "certificate-expiring" Notice [Configure "Renew it"];
    CertificateInvalid "certificate-invalid" Warning [Configure "Renew it"];
    RotationUnfinished "rotation-unfinished" Notice
        [Configure "Run the remaining steps of the rotation on every host, the last one after the applications have switched"]
        [Inspect "To see the clients that still use an old password or plaintext, run" ("rotate" "status")];

    // The master
    Unknown "unknown" Critical
        [Start "Start it"]
        [RepairNetwork "If it runs, check its address, the network, and that both sides or neither use TLS"];
    MasterSuspect "master-suspect" Warning
        [Start "If this lasts, start the master"]
        [RepairNetwork "If it runs, repair the network to it"]
        [Other "If its clients are paused, send it CLIENT UNPAUSE"];
    MasterUnreachable "master-unreachable" Critical
        [RepairNetwork "Repair the network between the sentinels and the master"]
        [Other "If its clients are paused, send it CLIENT UNPAUSE"];
    MasterDown "master-down" Critical
        [Wait "Wait for the failover"]
        [Start "If this lasts, start the missing servers"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks it, run" ("explain" "{}")];
    MasterCrashed "master-crashed" Critical
        [Wait "Wait for the failover"]
        [Start "If this lasts, start the missing servers"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks it, run" ("explain" "{}")];
    MasterRestarted "master-restarted" Critical
        [Wait "Wait for the failover"]
        [Start "If this lasts, start the missing servers"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks it, run" ("explain" "{}")];
    MasterRestartedEmpty "master-restarted-empty" Critical
        [Wait "Wait for the failover"]
        [Start "If this lasts, start the missing servers"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks it, run" ("explain" "{}")];
    SwitchingOver "switching-over" Notice [Wait "Wait for the switchover"];
    FailingOver "failing-over" Critical
        [Wait "Wait for the failover"]
        [Start "If this lasts, start the missing servers"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks it, run" ("explain" "{}")];
    Confirming "confirming" Critical
        [Start "If this lasts, start the master"] [RepairNetwork "If it runs, repair the network to it"];
    MasterWrongRole "master-wrong-role" Critical
        [Wait "Wait for the failover"]
        [Start "If this lasts, start the missing servers"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks it, run" ("explain" "{}")];
    MasterLoading "master-loading" Critical [Wait "Wait; INFO persistence shows the progress"];
    MasterBusy "master-busy" Critical
        [Other "Send it SCRIPT KILL, or FUNCTION KILL if it runs a function"]
        [Stop "If the script has written, only SHUTDOWN NOSAVE ends it" loses "the writes that only this server holds in memory"];
    MasterCannotPersist "master-cannot-persist" Critical
        [RepairDisk "Free space on its disk, or repair the disk"]
        [Other "Then send a stock server BGSAVE; no restart is needed"];
    MasterRefusesUs "master-refuses-us" Critical [Configure "Correct the server's settings"];
    MasterOfOtherGroup "master-of-other-group" Critical [Start "Start the group's own server at that address"];
    MasterTls "master-tls" Critical
        [Configure "Match the sentinels' tls-replication and certificates to the server's port"]
        [Start "Behind a port forwarder, start the server"];
    FailoverRefused "failover-refused" Critical
        [Start "Start the missing servers with their data"]
        [RepairNetwork "If they run, repair the network"]
        [Inspect "To see what blocks the failover, run" ("explain" "{}")];
    Held "held" Critical [Configure "Remove the cause, then run" ("acknowledge" "{}")];
    LeaseLost "lease-lost" Critical
        [RepairNetwork "Repair the network between the master and the sentinels or its replicas"];
    OutOfMemory "out-of-memory" Critical
        [RaiseMemory "Raise maxmemory on every server, with vedette config set"]
        [Other "You can also delete keys, or set a maxmemory-policy that evicts" loses "the deleted or evicted keys"];
    MemoryNearLimit "memory-near-limit" Notice
        [RaiseMemory "Raise maxmemory on every server, with vedette config set"]
        [Other "You can also delete keys, or set a maxmemory-policy that evicts" loses "the deleted or evicted keys"];
    NoMemoryLimit "no-memory-limit" Notice
        [Configure "Set maxmemory with vedette config set, so that the server refuses writes before the kernel kills it"];
    WritesPaused "writes-paused" Critical [Other "Unless the pause is intended, send it CLIENT UNPAUSE"];
    MaxClients "max-clients" Critical
        [Other "Stop the application that holds too many connections, or raise maxclients on every server"];

    // The replicas
    NoCandidate "no-candidate" Warning [Configure "Set replica-priority above 0 on a replica, or add a replica"];
    WritesRefused "writes-refused" Critical
        [Start "Start a replica, and wait for its sync"] [Replace "If none is left, add a replica"];
    Degraded "degraded" Warning
        [Start "Start a replica, and wait for its sync"] [Replace "If none is left, add a replica"];
    NoneInSync "none-in-sync" Warning
        [Start "Start a replica, and wait for its sync"] [Replace "If none is left, add a replica"];
    SyncQuorumShort "sync-quorum-short" Warning
        [Start "Start a replica"] [Replace "If none is left, add a replica or lower sync-quorum"];
    NoReplicas "no-replicas" Warning
        [Start "Start a replica, and wait for its sync"] [Replace "If none is left, add a replica"];
    ReplicaAway "replica-away" Warning
        [Wait "Wait while the replica syncs"]
        [RepairNetwork "If it does not, read its log, and check masterauth and the network"];
    ReplicaBehind "replica-behind" Warning
        [RepairNetwork "Check the bandwidth from the master, and the load of that server"];
    ReplicationLogin "replication-login" Warning
        [Configure "Give every server a masteruser and masterauth that all the others accept"]
        [RepairNetwork "If the connection fails, repair the network or the certificates between the servers"];
    PersistenceFailing "persistence-failing" Warning
        [RepairDisk "Free space on its disk, or repair the disk; its log has the error"]
        [Other "Then send a stock server BGSAVE"];

    // The group
    DurabilityRefused "durability-refused" Warning [Configure "Meet that requirement, or lower durability"];
    QuorumTooLarge "quorum-too-large" Warning [Configure "Add sentinels, or lower the quorum"];
    CommandRefused "command-refused" Warning [Configure "Allow the command, or set rename-commands"];
    OtherSentinels "other-sentinels" Warning [Stop "Stop them"];
    RetiredMaster "retired-master" Critical [Stop "Stop that server"];
    ForeignData "foreign-data" Warning [Stop "Stop that server"];
    Flapping "flapping" Warning
        [Inspect "Find the cause with" ("incidents" "{}")] [Configure "Fix it, then run" ("acknowledge" "{}")];
    Maintenance "maintenance" Notice [Configure "When the work is done, run" ("resume" "{}")];

    // Hosts and zones
    ToleranceLost "tolerance-lost" Warning
        [Inspect "To see what would block a failover, run" ("explain" "{}")];
    ToleranceReduced "tolerance-reduced" Warning
        [Replace "Add servers or sentinels again"] [Configure "If the smaller size is intended, run" ("acknowledge" "{}")];
    StandbyBehind "standby-behind" Warning
        [RepairNetwork "Check the bandwidth to the standby site, and the load of that server"];
    ZoneEmpty "zone-empty" Warning
        [Configure "Correct the name, or set availability-zone on the servers of that zone"];

    // Users and data settings
    UsersDiffer "users-differ" Notice
        [Configure "Make them equal with ACL SETUSER or ACL DELUSER on each server, and in its files"];
    UsersOverridden "users-overridden" Notice
        [Configure "Copy those users' lines from ACL LIST into each server's file and restart it, or change the \
                    group's users with ACL SETUSER or ACL DELUSER"];
    NoPassword "no-password" Warning
        [Configure "Give the default user its password with requirepass or requirepass-file, and in the aclfile if \
                    there is one"]
        [Configure "If an ACL command has removed it, use ACL SETUSER"]
        [Configure "If no password is intended, remove the group's password from the sentinels"];
    SettingsDiffer "settings-differ" Notice [Configure "Set one value for all servers with vedette config set"];
    ServerFileEdited "server-file-edited" Notice
        [Configure "Correct any invalid line first"]
        [Configure "Restart those servers one at a time, apply the values with CONFIG SET, or undo the edits"]
        [Configure "A value from vedette config set overrides the files until you unset it"];
    SharedStateNotApplied "shared-state-not-applied" Warning
        [Other "Remove that cause, and repeat the change if the problem stays"];

    // Backups and restores
    BackupOverdue "backup-overdue" Notice
        [Inspect "Read the log of the job that runs vedette backup"] [Other "Then run that job again"];
    Restoring "restoring" Warning [Wait "Wait for the restore to finish"];
    RestoreStalled "restore-stalled" Critical [Other "Remove that cause; the restore then finishes by itself"];
    RestoreIncomplete "restore-incomplete" Critical [Other "Repeat the restore"];

    // Archives
    ArchiveMissing "archive-missing" Warning
        [Start "Start the archiver, or read its log"]
        [Configure "If no archive is wanted, remove expect-archives from the sentinels' files"];
    ArchiveStarting "archive-starting" Warning
        [Wait "Wait for the first snapshot; the archiver's log shows the progress"];
    ArchiveLate "archive-late" Warning [Inspect "Read the archiver's log, and check its bandwidth to the store"];
    ArchiveFailing "archive-failing" Warning [Other "Remove that cause; the archiver keeps trying"];
    ArchiveStopped "archive-stopped" Warning [Start "Start the archiver, or repair its access to the sentinels"];
    ArchiveGap "archive-gap" Warning
        [Inspect "If a stock master did not answer for over 3 s, look for the command in its SLOWLOG; later moments include the writes of such a gap"]
        [Inspect "Otherwise find the outage in the archiver's log; a second archiver and a larger repl-backlog-size cover longer ones"]
        [Wait "This is a warning for 5 minutes after the gap, and a notice for a day"];
    ArchiveUnrestorable "archive-unrestorable" Warning
        [Other "Upgrade the servers to Redis 7.0 or later; what is archived so far can then be restored"];
    ArchiveOptions "archive-options" Notice
        [Configure "Correct that option on each host, and restart its archiver"]
        [Other "If a stopped host is retired, delete its objects from the archive's directory archivers.state"];

    // Proxies
    ProxyHangs "proxy-hangs" Warning [Other "Restart that proxy, or check its machine"];
    ProxyWithoutMaster "proxy-without-master" Warning
        [RepairNetwork "Check the network between the proxy and the master"]
        [Configure "Check the proxy's group name and TLS options"];

    // Clusters
    ShardLost "shard-lost" Critical [Start "Start its servers"] [RepairNetwork "If they run, repair the network"];
    ShardAbandoned "shard-abandoned" Notice
        [Configure "Once its machines cannot return, delete it from the sentinels' files, and run" ("group" "remove" "{}")];
    ShardNotServing "shard-not-serving" Critical
        [Start "Start the missing servers of the cluster, so that the sentinels can send the slot map"]
        [RepairNetwork "If they run, repair the network"]
        [Configure "Every server needs `cluster-enabled yes`"];
    ClusterNotCreated "cluster-not-created" Critical
        [Start "Start a server of each shard"] [Configure "If they run, correct the clusters entry in the sentinels' files"];
    MoveStuck "move-stuck" Warning [Other "Remove that cause"];
    ClusterWarning "cluster-warning" Notice [Inspect "Check the servers with" ("cluster" "status" "{}")];

    // The conditions of the guarantees. Each brings its own severity and remedy.
    @conditions
    SlowMaster "slow-master";
    IdenticalData "identical-data";
    ScheduledVerify "scheduled-verify";
    DurabilityCommitted "durability-committed";
    DurabilityInForce "durability-in-force";
    DurabilitySupported "durability-supported";
    AppendOnly "append-only";
    Persistence "persistence";
    FullQuorum "full-quorum";
    RequireSupervision "require-supervision";
    ServerVersion "server-version";
    UnmodifiedMaster "unmodified-master";
    UnmodifiedReplicas "unmodified-replicas";
    OneFleet "one-fleet";
    SafeMode "safe-mode";
    SyncQuorum "sync-quorum";
    CurrentSyncSet "current-sync-set";
    IdentifiedMaster "identified-master";
    ReachableReplicas "reachable-replicas";
    MinReplicas "min-replicas";
    StockDownAfter "stock-down-after";
    ConfigRewrite "config-rewrite";
    StartsAsReplica "starts-as-replica";
    CurrentInfo "current-info";
    StockVersion "stock-version";
    StockStandalone "stock-standalone";
    ReadOnlyReplicas "read-only-replicas";
    ReplicasKeepKeys "replicas-keep-keys";
    EnoughDatabases "enough-databases";
    ReplicasApplyWrites "replicas-apply-writes";
    SupervisedServers "supervised-servers";
    SupervisedCluster "supervised-cluster";
}
