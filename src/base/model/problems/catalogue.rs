//! Every kind of problem. A test requires an entry in `docs/troubleshooting.md` for each.

use super::Severity::{self, Critical, Notice, Warning};

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Kind {
    pub name: &'static str,
    /// The usual severity. A rule may choose another.
    pub severity: Severity,
    /// Used unless the rule has a more exact one. `{}` stands for the group, cluster or webhook.
    pub remedy: &'static str,
}

const fn kind(name: &'static str, severity: Severity, remedy: &'static str) -> Kind {
    Kind { name, severity, remedy }
}

const AWAIT_FAILOVER: &str = "Wait for the failover. If this lasts, start the missing servers or repair the network; \
                              `vedette explain {}` shows what blocks it.";
const ADD_REPLICA: &str = "Start or add a replica, and wait for its sync.";

pub const KINDS: &[Kind] = &[
    // The sentinels
    kind(
        "no-majority",
        Critical,
        "Start the missing sentinels, or repair the network. If they are lost for good, stop this one and \
         run `vedette recover FILE` on its host, which may lose recent changes.",
    ),
    kind("sentinel-removed", Warning, "Stop it and query another one."),
    kind(
        "sentinel-down",
        Warning,
        "Start it, with an empty directory if its own is lost, or repair the network.",
    ),
    kind(
        "sentinel-max-clients",
        Critical,
        "Stop the application that holds too many connections. If the limit is below 10,000, raise the sentinel's \
         file descriptor limit and restart it.",
    ),
    kind("failovers-held", Warning, "Check the network, then run `vedette acknowledge --fleet`."),
    kind("config-file", Notice, "Correct the file."),
    kind(
        "upgrade-held",
        Notice,
        "Once every sentinel is upgraded and you no longer need to downgrade, run `vedette upgrade confirm`.",
    ),
    kind("webhook-disabled", Warning, "Correct its URL, and run `vedette webhooks enable {}`."),
    kind(
        "webhook-failing",
        Warning,
        "Repair the receiver or its settings, and run `vedette webhooks test {}`.",
    ),
    kind(
        "webhook-dead-letters",
        Notice,
        "See them with `vedette webhooks dead {}`, and resend them with `vedette webhooks replay {}`.",
    ),
    kind("too-many-problems", Critical, "Run `vedette status` to list all problems."),
    kind("certificate-expiring", Notice, "Renew it."),
    kind("certificate-invalid", Warning, "Renew it."),
    // The master
    kind(
        "unknown",
        Critical,
        "Start it. If it runs, check its address, the network, and that both sides or neither use TLS.",
    ),
    kind(
        "master-suspect",
        Warning,
        "If this lasts, start the master or repair the network to it. If its clients are paused, send it CLIENT UNPAUSE.",
    ),
    kind(
        "master-unreachable",
        Critical,
        "Repair the network between the sentinels and the master. If its clients are paused, send it CLIENT \
         UNPAUSE.",
    ),
    kind("master-down", Critical, AWAIT_FAILOVER),
    kind("master-crashed", Critical, AWAIT_FAILOVER),
    kind("master-restarted", Critical, AWAIT_FAILOVER),
    kind("master-restarted-empty", Critical, AWAIT_FAILOVER),
    kind("failing-over", Critical, AWAIT_FAILOVER),
    kind("confirming", Critical, "If this lasts, start the master or repair the network to it."),
    kind("master-wrong-role", Critical, AWAIT_FAILOVER),
    kind("master-loading", Critical, "Wait; INFO persistence shows the progress."),
    kind(
        "master-busy",
        Critical,
        "Send it SCRIPT KILL. If the script has written, only SHUTDOWN NOSAVE ends it, which loses unsaved \
         data.",
    ),
    kind(
        "master-cannot-persist",
        Critical,
        "Free space on its disk, or repair the disk. Then send a stock server BGSAVE; no restart is needed.",
    ),
    kind("master-refuses-us", Critical, "Correct the server's settings."),
    kind("master-of-other-group", Critical, "Start the group's own server at that address."),
    kind(
        "master-tls",
        Critical,
        "Match the sentinels' tls-replication and certificates to the server's port. Behind a port \
         forwarder, start the server.",
    ),
    kind(
        "failover-refused",
        Critical,
        "Start the missing servers with their data, or repair the network. `vedette explain {}` shows what \
         blocks the failover.",
    ),
    kind("held", Critical, "Remove the cause, then run `vedette acknowledge {}`."),
    kind("lease-lost", Critical, "Repair the network between the master and the sentinels or its replicas."),
    kind(
        "out-of-memory",
        Critical,
        "Raise maxmemory on every server, with vedette config set. Deleting keys or a maxmemory-policy that evicts \
         also helps, but loses data.",
    ),
    kind("writes-paused", Critical, "Unless the pause is intended, send it CLIENT UNPAUSE."),
    kind(
        "max-clients",
        Critical,
        "Stop the application that holds too many connections, or raise maxclients on every server.",
    ),
    // The replicas
    kind("no-candidate", Warning, "Set replica-priority above 0 on a replica, or add a replica."),
    kind("writes-refused", Critical, ADD_REPLICA),
    kind("degraded", Warning, ADD_REPLICA),
    kind("none-in-sync", Warning, ADD_REPLICA),
    kind("sync-quorum-short", Warning, "Start or add a replica, or lower sync-quorum."),
    kind("no-replicas", Warning, ADD_REPLICA),
    kind(
        "replica-away",
        Warning,
        "Wait while the replica syncs. If it does not, read its log, and check masterauth and the network.",
    ),
    kind(
        "persistence-failing",
        Warning,
        "Free space on its disk, or repair the disk; its log has the error. Then send a stock server BGSAVE.",
    ),
    // The group
    kind("durability-refused", Warning, "Meet that requirement, or lower durability."),
    kind("quorum-too-large", Warning, "Add sentinels, or lower the quorum."),
    kind("command-refused", Warning, "Allow the command, or set rename-commands."),
    kind("other-sentinels", Warning, "Stop them."),
    kind("retired-master", Critical, "Stop that server."),
    kind("foreign-data", Warning, "Stop that server."),
    kind(
        "flapping",
        Warning,
        "Fix the cause, which `vedette incidents {}` shows, then run `vedette acknowledge {}`.",
    ),
    kind("maintenance", Notice, "When the work is done, run `vedette resume {}`."),
    // Users and data settings
    kind(
        "users-differ",
        Notice,
        "Make them equal with ACL SETUSER or ACL DELUSER on each server, and in its files.",
    ),
    kind(
        "users-overridden",
        Notice,
        "Send the server ACL SAVE to write the group's users into its file, or ACL LOAD to give the file's \
         users to the group.",
    ),
    kind(
        "no-password",
        Warning,
        "Give the default user its password with requirepass or requirepass-file, and in the aclfile if \
         there is one. If an ACL command has removed it, use ACL SETUSER. \
         If no password is intended, remove the group's password from the sentinels.",
    ),
    kind("settings-differ", Notice, "Set one value for all servers with vedette config set."),
    kind(
        "shared-state-not-applied",
        Warning,
        "Remove that cause, and repeat the change if the problem stays.",
    ),
    // Restores
    kind("restoring", Warning, "Wait for the restore to finish."),
    kind("restore-stalled", Critical, "Remove that cause; the restore then finishes by itself."),
    kind("restore-incomplete", Critical, "Repeat the restore."),
    // Archives
    kind(
        "archive-missing",
        Warning,
        "Start the archiver, or read its log. If no archive is wanted, remove expect-archives from the sentinels' files.",
    ),
    kind("archive-starting", Warning, "Wait for the first snapshot; the archiver's log shows the progress."),
    kind("archive-late", Warning, "Read the archiver's log, and check its bandwidth to the store."),
    kind("archive-failing", Warning, "Remove that cause; the archiver keeps trying."),
    kind("archive-stopped", Warning, "Start the archiver, or repair its access to the sentinels."),
    kind(
        "archive-gap",
        Warning,
        "Find the cause in the archiver's log; a larger repl-backlog-size covers longer outages. This is a warning for \
         5 minutes after the gap, and a notice for a day.",
    ),
    // Clusters
    kind("shard-lost", Critical, "Start its servers, or repair the network."),
    kind(
        "shard-abandoned",
        Notice,
        "Once its machines cannot return, run `vedette group remove {}`, and delete it from the sentinels' files.",
    ),
    kind(
        "shard-not-serving",
        Critical,
        "Start the missing servers of the cluster, or repair the network, so that the sentinels can send \
         the slot map.",
    ),
    kind(
        "cluster-not-created",
        Critical,
        "Start a server of each shard, or correct the clusters entry in the sentinels' files.",
    ),
    kind("move-stuck", Warning, "Remove that cause."),
    kind("cluster-warning", Notice, "Check the servers with `vedette cluster status {}`."),
];

/// Missing conditions are kinds too. Each brings its own severity and remedy.
pub const CONDITIONS: &[&str] = &[
    "slow-master",
    "identical-data",
    "scheduled-verify",
    "durability-committed",
    "durability-in-force",
    "durability-supported",
    "append-only",
    "persistence",
    "full-quorum",
    "require-supervision",
    "supervision-reported",
    "unmodified-master",
    "unmodified-replicas",
    "one-fleet",
    "safe-mode",
    "sync-quorum",
    "current-sync-set",
    "identified-master",
    "reachable-replicas",
    "min-replicas",
    "stock-down-after",
    "config-rewrite",
    "supervised-servers",
    "supervised-cluster",
];

/// A sentinel of another release may report a situation that is not listed.
pub(crate) fn find(name: &str) -> Kind {
    let listed = KINDS.iter().find(|kind| kind.name == name);
    listed.copied().unwrap_or(kind("", Warning, "See `vedette explain {}`."))
}

pub(crate) fn is_about_archive(kind: &str) -> bool {
    kind.starts_with("archive-")
}
