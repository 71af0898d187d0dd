//! The kinds of fault, and their names in a schedule.

/// The kind of fault. Each variant documents the meaning of the fault's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Kills and restarts the process. 0: data intact; 1: data lost; 2: directory lost too; 3: log tail torn;
    /// 4: log tail and last epoch lost despite a sync.
    Kill,
    /// Like `Kill`, but restarts before the failure is confirmed.
    Bounce,
    Pause,
    /// Isolates a host. 1: messages are dropped instead of delayed.
    Isolate,
    /// A partition, as a bit mask of the hosts on one side. Lowest bit: drop instead of delay.
    Split,
    /// Blocks one direction between two hosts. 1: messages are dropped.
    OneWay,
    /// Blocks both directions between two hosts. Others still reach both.
    Cut,
    /// Maximum delay between two hosts, in ms.
    Slow,
    /// Maximum delay on all links, in ms.
    Delay,
    /// Percent of all messages.
    Loss,
    Duplicate,
    Reorder,
    /// Wall clock jump, in ms.
    WallJump,
    /// Monotonic clock drift, in parts per million.
    Drift,
    /// Maximum duration of a sync, in ms.
    DiskSlow,
    DiskFull,
    /// Crashes during the next sync. 1: the write survives.
    DiskTorn,
    /// Reports syncs without doing them, then crashes when the fault ends.
    DiskLies,
    /// A spare sentinel joins.
    Add,
    /// A spare sentinel replaces the target.
    Replace,
    Remove,
    /// SENTINEL FAILOVER, to the target if there is one. 1: COORDINATED; 2: FORCE.
    Switchover,
    /// SENTINEL SET. The size selects the setting.
    Set,
    Reset,
    /// Maintenance of one instance, or of the group.
    Maintenance,
    /// Manually promotes this server.
    Rogue,
    /// The server stops and starts at a new address. Bits: 1, without its directory; 2, a clean shutdown; 4, connections
    /// to the old address time out instead of being refused.
    Move,
    /// Every server moves, one at a time and the master last. Same bits.
    Rollout,
    /// All servers stop at once. The named one starts at its old address and the others move. Same bits.
    MoveAll,
    /// A server of the other installation takes the address that the target vacated last. Bits: 1, its master
    /// instead of its replica; 2, its sentinels are not connected to it.
    Reuse,
    /// Redis' own FAILOVER TO this replica, on a stock master. The client then writes to the new master.
    FailoverTo,
    /// This bundled replica cannot apply writes. 1: it applies a part, so it needs a full sync.
    ApplyError,
    /// The sentinel restarts with an empty directory. Bits: 1, at a new address; 2, even if another one has
    /// not rejoined yet.
    Wipe,
    /// A spare sentinel starts without being announced. 1: an operator makes it a voter after `for_ms`.
    Join,
    /// All sentinels stop, and start at new addresses with their directories and new peer lists.
    Relocate,
    /// Moves slots to the group of this server. The size is 100 times the first key, plus the number of keys.
    MoveSlots,
    /// Rebalances the cluster. The size is the new weight of this server's group.
    Rebalance,
    AddShard,
    DrainShard,
    CancelMoves,
    /// The server answers `VEDETTE MAP` with an error, so its map becomes stale while all else works.
    RefuseMaps,
    /// Isolates a host from all servers and sentinels, while clients still reach it. 1: messages are dropped.
    IsolateWithClients,
    /// Cuts a server off from the other servers only. 1: messages are dropped.
    CutReplication,
    /// Maximum duration of an fsync of the append-only file, in ms. The server keeps running meanwhile.
    SlowFsync,
    /// All servers and sentinels stop at once, and lose what they have not fsynced. As a lasting fault, it leaves its
    /// target down.
    PowerCut,
    /// Changes `durability` or `when-degraded`. The size selects the setting.
    SetDurability,
    /// Cuts a server off from the sentinels only. 1: messages are dropped.
    CutSentinels,
    /// Cuts a set of servers off from all hosts but the clients. The size is a bit mask as for `Split`, of servers only.
    Partition,
    /// Maximum delay of replication to this server, in ms.
    Lag,
    /// The server restarts without the end of its append-only file, or with its previous snapshot.
    CutFile,
    /// The server restarts after one command was cut from its append-only file.
    EditFile,
    /// A replica restarts with files that it cannot load. They are repaired before its next start.
    CorruptFile,
    /// The server restarts with an earlier copy of its directory.
    OldDirectory,
    /// Another host starts with a copy of this server's directory.
    CloneServer,
    /// Servers restart at each other's addresses. 0: this one and the next of its group; 1: this one and one of the
    /// next group; 2: this one and the next two, of any group.
    SwapAddresses,
    /// Like `SwapAddresses`, but they keep their host names, and DNS has the old answers for up to the duration.
    StaleDns,
    DnsDown,
    /// The host and its disk are gone for good. 1, as a lasting fault: connections time out instead of being refused.
    Destroy,
    /// SIGTERM, and a restart after the exit.
    Terminate,
    /// BGSAVE or BGREWRITEAOF.
    Save,
    /// Replaces the keys of a master with those of a backup.
    Restore,
    /// Retires a stock replica as `vedette migrate --confirm` does. It restarts afterwards.
    Retire,
    /// `vedette recover` on this sentinel. The others lose their directories.
    Recover,
    /// All sentinels lose their directories.
    Reinstall,
    /// The server is at `maxmemory` and may not evict. Only as a lasting fault.
    Maxmemory,
    /// Percent of the messages to and from this host. Only as a lasting fault.
    LossyHost,
}

pub const KINDS: [(Kind, &str); 26] = [
    (Kind::Kill, "kill"),
    (Kind::Bounce, "bounce"),
    (Kind::Pause, "pause"),
    (Kind::Isolate, "isolate"),
    (Kind::Split, "split"),
    (Kind::OneWay, "one-way"),
    (Kind::Cut, "cut"),
    (Kind::Slow, "slow"),
    (Kind::Delay, "delay"),
    (Kind::Loss, "loss"),
    (Kind::Duplicate, "duplicate"),
    (Kind::Reorder, "reorder"),
    (Kind::WallJump, "wall-jump"),
    (Kind::Drift, "drift"),
    (Kind::DiskSlow, "disk-slow"),
    (Kind::DiskFull, "disk-full"),
    (Kind::DiskTorn, "disk-torn"),
    (Kind::DiskLies, "disk-lies"),
    (Kind::Add, "add"),
    (Kind::Replace, "replace"),
    (Kind::Remove, "remove"),
    (Kind::Switchover, "switchover"),
    (Kind::Set, "set"),
    (Kind::Reset, "reset"),
    (Kind::Maintenance, "maintenance"),
    (Kind::Rogue, "rogue"),
];

/// Drawn only in operations worlds. They are not in `KINDS`, whose length decides what every other seed draws.
const OPERATION_KINDS: [(Kind, &str); 6] = [
    (Kind::Move, "move"),
    (Kind::Rollout, "rollout"),
    (Kind::MoveAll, "move-all"),
    (Kind::Reuse, "reuse"),
    (Kind::FailoverTo, "failover-to"),
    (Kind::ApplyError, "apply-error"),
];

/// Drawn only by the membership simulation.
const MEMBERSHIP_KINDS: [(Kind, &str); 3] =
    [(Kind::Wipe, "wipe"), (Kind::Join, "join"), (Kind::Relocate, "relocate")];

/// Drawn only in cluster worlds.
const CLUSTER_KINDS: [(Kind, &str); 6] = [
    (Kind::MoveSlots, "move-slots"),
    (Kind::Rebalance, "rebalance"),
    (Kind::AddShard, "add-shard"),
    (Kind::DrainShard, "drain-shard"),
    (Kind::CancelMoves, "cancel-moves"),
    (Kind::RefuseMaps, "refuse-maps"),
];

/// Drawn only in durability worlds.
const DURABILITY_KINDS: [(Kind, &str); 5] = [
    (Kind::IsolateWithClients, "isolate-with-clients"),
    (Kind::CutReplication, "cut-replication"),
    (Kind::SlowFsync, "slow-fsync"),
    (Kind::PowerCut, "power-cut"),
    (Kind::SetDurability, "set-durability"),
];

/// Drawn only as lasting faults.
const LASTING_KINDS: [(Kind, &str); 2] = [(Kind::Maxmemory, "maxmemory"), (Kind::LossyHost, "lossy-host")];

/// Drawn only in combined worlds.
const COMBINED_KINDS: [(Kind, &str); 16] = [
    (Kind::CutSentinels, "cut-sentinels"),
    (Kind::Partition, "partition"),
    (Kind::Lag, "lag"),
    (Kind::CutFile, "cut-file"),
    (Kind::EditFile, "edit-file"),
    (Kind::CorruptFile, "corrupt-file"),
    (Kind::OldDirectory, "old-directory"),
    (Kind::CloneServer, "clone-server"),
    (Kind::SwapAddresses, "swap-addresses"),
    (Kind::Destroy, "destroy"),
    (Kind::Terminate, "terminate"),
    (Kind::Save, "save"),
    (Kind::Restore, "restore"),
    (Kind::Retire, "retire"),
    (Kind::Recover, "recover"),
    (Kind::Reinstall, "reinstall"),
];

/// The servers have host names in a schedule with one of these.
const DNS_KINDS: [(Kind, &str); 2] = [(Kind::StaleDns, "stale-dns"), (Kind::DnsDown, "dns-down")];

pub fn kind_names() -> impl Iterator<Item = &'static (Kind, &'static str)> {
    KINDS
        .iter()
        .chain(&OPERATION_KINDS)
        .chain(&MEMBERSHIP_KINDS)
        .chain(&CLUSTER_KINDS)
        .chain(&DURABILITY_KINDS)
        .chain(&COMBINED_KINDS)
        .chain(&DNS_KINDS)
        .chain(&LASTING_KINDS)
}
