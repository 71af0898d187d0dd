//! Typed requests from a sentinel to a data server, and their encoding as commands.
//!
//! Bundled servers understand the `VEDETTE` commands. Stock Redis and Valkey are reconfigured with SLAVEOF,
//! the name that the documented Redis Sentinel ACL allows, and the result is verified through INFO.

use super::shared_state::SharedRequest;
use crate::base::model::cluster::MapVersion;
use crate::base::model::restore::RestoreId;
use crate::base::model::{Address, Durability, Epoch, GroupId, NodeId, Offset, ReplId};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Ping,
    Info,
    /// Publishes our line on `__sentinel__:hello`.
    Hello {
        payload: String,
    },
    /// Counts the subscribers of the hello channel.
    CountListeners,
    Lease {
        group: String,
        epoch: Epoch,
        ttl_ms: u64,
        echo: u64,
        quorum: usize,
        version: u64,
        members: Vec<Address>,
        /// The master may push a lease request on this link.
        on_call: bool,
        durability: Durability,
        /// The members that must acknowledge a write in a synchronous mode.
        acks: usize,
    },
    /// The leader's LEASE, forwarded unchanged.
    RelayedLease {
        to: NodeId,
        argv: Vec<Vec<u8>>,
    },
    Fence {
        group: String,
        epoch: Epoch,
    },
    Promote {
        group: String,
        epoch: Epoch,
        durability: Durability,
    },
    Follow {
        group: String,
        epoch: Epoch,
        master: Address,
        stock_master: bool,
        /// The replication ID and offset at which the server diverged. It saves its writes beyond that point
        /// before it resyncs.
        fork: Option<(ReplId, Offset)>,
    },
    /// Stock: stop replicating but keep the replication ID and offset, by following a closed port.
    Freeze,
    /// Stock: pause writes for `ms` milliseconds during a switchover.
    PauseWrites {
        ms: u64,
    },
    ResumeWrites,
    /// Kills a script that has exceeded its time limit without writing.
    KillScript,
    /// Stock: become master.
    ReplicaOfNoOne,
    /// Stock: follow this master.
    ReplicaOf {
        master: Address,
    },
    /// Stock: CONFIG REWRITE, which persists the role and all settings changed at run time.
    RewriteConfig,
    /// Stock: close the connections of ordinary clients, or of subscribers, so that they ask for the master again.
    Disconnect {
        subscribers: bool,
    },
    /// Stock: reads `min-replicas-to-write`, `min-replicas-max-lag` and the replica ping period. It uses a
    /// single pattern, because servers before Redis 7 accept only one.
    ReadMinReplicas,
    SetMinReplicas {
        count: usize,
    },
    SetMinReplicasLag {
        lag_s: u64,
    },
    /// Shows whether sentinels of another fleet are connected.
    ListClients,
    /// Lets a fenced server serve partial and full syncs.
    Supply {
        group: String,
        epoch: Epoch,
    },
    /// Stock: ping the replicas every second.
    SetPingPeriod,
    /// A command that needs the ACL permission `right` and changes nothing. Its reply shows whether the
    /// permission is granted.
    CheckRight {
        right: &'static str,
        words: &'static [&'static str],
    },
    /// Ends the supervision of a server whose group was removed.
    Release {
        group: String,
        epoch: Epoch,
    },
    /// Tells a master that is shutting down not to wait for a switchover.
    NoSwitchover {
        group: String,
        epoch: Epoch,
    },
    /// Sends the slot map that has this cluster ID and version.
    Map {
        group: String,
        id: GroupId,
        version: MapVersion,
        encoded: Arc<[u8]>,
    },
    /// Reads the server's slot map.
    GetMap {
        group: String,
    },
    /// Names this sentinel's fleet and, unless `ttl_ms` is 0, claims the server for it.
    Fleet {
        group: String,
        fleet: String,
        ttl_ms: u64,
    },
    /// Stock: shows which clients have not received all their replies.
    ListClientOutput,
    /// Stock: close one client's connection.
    KillClient {
        id: u64,
    },
    /// A PING that measures the delay and has no part in failure detection.
    SampleDelay,
    /// Reads the counters that show what the server spends its time on.
    SampleUsage {
        /// The server accepts several sections in one INFO.
        by_section: bool,
    },
    /// Makes a server hold its clients for a committed restore, and the master of `epoch` switch to its data.
    Switch {
        group: String,
        epoch: Epoch,
        id: RestoreId,
    },
    /// Releases the clients and removes the staged data.
    EndRestore {
        group: String,
        epoch: Epoch,
        id: RestoreId,
    },
    /// Concerns the shared users and settings.
    Shared {
        group: String,
        request: SharedRequest,
    },
    /// CONFIG GET. A server that takes only one pattern is asked for all settings instead of `by_name`.
    ReadSettings {
        names: Vec<String>,
        by_name: bool,
    },
    /// ACL LIST.
    ReadUsers,
    /// Stock: applies a shared setting.
    SetSetting {
        name: String,
        value: String,
    },
    /// Stock: a CONFIG SET that validates `pairs`, and then fails on the setting `invalid`.
    CheckSettings {
        pairs: Vec<(String, String)>,
        invalid: &'static str,
    },
    /// Stock: shows whether clients call WAIT.
    ReadCommandStats,
    /// Stock: shows the commands in which clients are blocked.
    ListBlockedClients,
    /// Like `SampleDelay`, but the reply has the server's time.
    SampleClock,
    /// Stock: ping the replicas only once an hour, until `SetPingPeriod`.
    SuspendPings,
    /// Asks a bundled server to try its login on `peers`, and for the results of its checks.
    CheckReadiness {
        group: String,
        peers: Vec<Address>,
    },
    /// A command that changes a role, with invalid arguments. Its error shows whether it is permitted.
    TestPermission {
        words: &'static [&'static str],
    },
    /// Stock: lists the master's replicas.
    CountReplicas,
    /// Like `KillScript`, for a function.
    KillFunction,
    /// Stock: follows `RewriteConfig`, and shows which role that has written and how often the file was rewritten.
    ReadWrittenRole {
        /// The server accepts several sections in one INFO.
        by_section: bool,
    },
}

impl Request {
    /// The address that a frozen stock replica follows. Port 1 (tcpmux) is closed on any host that runs a
    /// data server, so the replica's own loopback answers at once with a reset.
    pub(crate) fn frozen_master() -> Address {
        Address::new("127.0.0.1", 1)
    }

    /// The ACL permission that this request needs, if it is tracked.
    pub(crate) fn right(&self) -> Option<&'static str> {
        Some(match self {
            Request::Freeze | Request::ReplicaOf { .. } | Request::ReplicaOfNoOne => "slaveof",
            Request::RewriteConfig => "config|rewrite",
            Request::Disconnect { .. } | Request::KillClient { .. } => "client|kill",
            Request::PauseWrites { .. } => "client|pause",
            Request::ResumeWrites => "client|unpause",
            Request::KillScript => "script|kill",
            Request::KillFunction => "function|kill",
            Request::ReadMinReplicas => "config|get",
            Request::SetMinReplicas { .. }
            | Request::SetMinReplicasLag { .. }
            | Request::SetPingPeriod
            | Request::SuspendPings => "config|set",
            Request::Info => "info",
            Request::Hello { .. } => "publish",
            Request::CheckRight { right, .. } => right,
            // Their errors concern the map, and the cluster status reports them.
            Request::Map { .. } | Request::GetMap { .. } => return None,
            // Its success does not show that the server can execute orders.
            Request::Fleet { .. } => return None,
            // The status of the restore reports a server that does not follow them.
            Request::Switch { .. } | Request::EndRestore { .. } => return None,
            // The status of the shared state reports their errors.
            Request::Shared { .. } => return None,
            order if order.is_vedette_command() => "vedette",
            _ => return None,
        })
    }

    /// It changes nothing, so it may be sent to a server that is not known to belong to the group.
    pub(crate) fn is_probe(&self) -> bool {
        matches!(
            self,
            Request::Ping
                | Request::Info
                | Request::ListClients
                | Request::ReadCommandStats
                | Request::ListBlockedClients
        )
    }

    /// A `VEDETTE` command.
    pub(crate) fn is_vedette_command(&self) -> bool {
        matches!(
            self,
            Request::Lease { .. }
                | Request::RelayedLease { .. }
                | Request::Fence { .. }
                | Request::Promote { .. }
                | Request::Follow { .. }
                | Request::Supply { .. }
                | Request::Release { .. }
                | Request::Switch { .. }
                | Request::EndRestore { .. }
                | Request::NoSwitchover { .. }
                | Request::Map { .. }
                | Request::GetMap { .. }
                | Request::Fleet { .. }
                | Request::Shared { .. }
        )
    }

    /// The command name and arguments.
    pub(crate) fn words(&self) -> Vec<Vec<u8>> {
        let args: Vec<String> = match self {
            Request::RelayedLease { argv, .. } => return argv.clone(),
            Request::Shared { group, request } => return request.words(group),
            Request::Map { group, encoded, .. } => {
                return vec![
                    b"VEDETTE".to_vec(),
                    b"MAP".to_vec(),
                    group.as_bytes().to_vec(),
                    encoded.to_vec(),
                ];
            }
            Request::GetMap { group } => vec!["VEDETTE".into(), "GETMAP".into(), group.clone()],
            Request::Fleet { group, fleet, ttl_ms } => {
                vec!["VEDETTE".into(), "FLEET".into(), group.clone(), fleet.clone(), ttl_ms.to_string()]
            }
            Request::Ping | Request::SampleDelay => vec!["PING".into()],
            Request::SampleUsage { by_section: true } => {
                ["INFO", "cpu", "persistence", "stats", "commandstats"].map(String::from).into()
            }
            Request::ReadWrittenRole { by_section: true } => {
                ["INFO", "replication", "commandstats"].map(String::from).into()
            }
            Request::SampleUsage { by_section: false } | Request::ReadWrittenRole { by_section: false } => {
                vec!["INFO".into(), "all".into()]
            }
            Request::SampleClock => vec!["INFO".into(), "server".into()],
            Request::Info => vec!["INFO".into()],
            Request::ReadCommandStats => vec!["INFO".into(), "commandstats".into()],
            Request::CountReplicas => vec!["INFO".into(), "replication".into()],
            Request::Hello { payload } => {
                vec!["PUBLISH".into(), "__sentinel__:hello".into(), payload.clone()]
            }
            Request::CountListeners => {
                vec!["PUBSUB".into(), "NUMSUB".into(), "__sentinel__:hello".into()]
            }
            Request::Lease {
                group,
                epoch,
                ttl_ms,
                echo,
                quorum,
                version,
                members,
                on_call,
                durability,
                acks,
            } => {
                let members: Vec<String> = members.iter().map(Address::to_string).collect();
                let mut args = vec![
                    "VEDETTE".into(),
                    "LEASE".into(),
                    group.clone(),
                    epoch.to_string(),
                    ttl_ms.to_string(),
                    echo.to_string(),
                    quorum.to_string(),
                    version.to_string(),
                    members.join(","),
                ];
                args.extend(on_call.then(|| "CALL".to_owned()));
                if !durability.is_async() || *acks > 1 {
                    args.extend([
                        "DURABILITY".into(),
                        durability.to_string(),
                        "ACKS".into(),
                        acks.to_string(),
                    ]);
                }
                args
            }
            Request::Fence { group, epoch } => {
                vec!["VEDETTE".into(), "FENCE".into(), group.clone(), epoch.to_string()]
            }
            Request::KillClient { id } => vec!["CLIENT".into(), "KILL".into(), "ID".into(), id.to_string()],
            Request::ListClients | Request::ListClientOutput | Request::ListBlockedClients => {
                vec!["CLIENT".into(), "LIST".into(), "TYPE".into(), "normal".into()]
            }
            Request::Supply { group, epoch } => {
                vec!["VEDETTE".into(), "SUPPLY".into(), group.clone(), epoch.to_string()]
            }
            Request::Release { group, epoch } => {
                vec!["VEDETTE".into(), "RELEASE".into(), group.clone(), epoch.to_string()]
            }
            Request::Switch { group, epoch, id } => {
                vec!["VEDETTE".into(), "SWITCH".into(), group.clone(), epoch.to_string(), id.to_string()]
            }
            Request::EndRestore { group, epoch, id } => {
                vec!["VEDETTE".into(), "ENDRESTORE".into(), group.clone(), epoch.to_string(), id.to_string()]
            }
            Request::NoSwitchover { group, epoch } => {
                vec!["VEDETTE".into(), "NOSWITCHOVER".into(), group.clone(), epoch.to_string()]
            }
            Request::Promote { group, epoch, durability } => {
                let mut args = vec!["VEDETTE".into(), "PROMOTE".into(), group.clone(), epoch.to_string()];
                if !durability.is_async() {
                    args.extend(["DURABILITY".into(), durability.to_string()]);
                }
                args
            }
            Request::Follow { group, epoch, master, stock_master, fork } => {
                let mut args = vec![
                    "VEDETTE".into(),
                    "FOLLOW".into(),
                    group.clone(),
                    epoch.to_string(),
                    master.host.clone(),
                    master.port.to_string(),
                ];
                if *stock_master {
                    args.push("STOCK".into());
                }
                if let Some((history, offset)) = fork {
                    args.extend(["FORK".into(), history.to_string(), offset.to_string()]);
                }
                args
            }
            Request::Freeze => {
                let Address { host, port } = Request::frozen_master();
                vec!["SLAVEOF".into(), host, port.to_string()]
            }
            Request::PauseWrites { ms } => {
                vec!["CLIENT".into(), "PAUSE".into(), ms.to_string(), "WRITE".into()]
            }
            Request::ResumeWrites => vec!["CLIENT".into(), "UNPAUSE".into()],
            Request::KillScript => vec!["SCRIPT".into(), "KILL".into()],
            Request::KillFunction => vec!["FUNCTION".into(), "KILL".into()],
            Request::ReplicaOfNoOne => vec!["SLAVEOF".into(), "NO".into(), "ONE".into()],
            Request::ReplicaOf { master } => {
                vec!["SLAVEOF".into(), master.host.clone(), master.port.to_string()]
            }
            Request::RewriteConfig => vec!["CONFIG".into(), "REWRITE".into()],
            Request::Disconnect { subscribers } => {
                let kind = if *subscribers { "pubsub" } else { "normal" };
                vec!["CLIENT".into(), "KILL".into(), "TYPE".into(), kind.into()]
            }
            Request::ReadSettings { names, by_name: true } => {
                ["CONFIG".into(), "GET".into()].into_iter().chain(names.iter().cloned()).collect()
            }
            Request::ReadSettings { by_name: false, .. } => ["CONFIG", "GET", "*"].map(String::from).into(),
            Request::ReadUsers => vec!["ACL".into(), "LIST".into()],
            Request::SetSetting { name, value } => {
                vec!["CONFIG".into(), "SET".into(), name.clone(), value.clone()]
            }
            Request::CheckSettings { pairs, invalid } => {
                let pairs = pairs.iter().flat_map(|(name, value)| [name.as_str(), value.as_str()]);
                ["CONFIG", "SET"]
                    .into_iter()
                    .chain(pairs)
                    .chain([*invalid, "dry-run"])
                    .map(String::from)
                    .collect()
            }
            Request::ReadMinReplicas => vec!["CONFIG".into(), "GET".into(), "*-replica*".into()],
            Request::SetPingPeriod => {
                ["CONFIG", "SET", "repl-ping-replica-period", "1"].map(String::from).into()
            }
            Request::SuspendPings => {
                ["CONFIG", "SET", "repl-ping-replica-period", "3600"].map(String::from).into()
            }
            Request::CheckReadiness { group, peers } => {
                let head = ["VEDETTE", "CHECK", group].map(String::from);
                head.into_iter().chain(peers.iter().map(Address::to_string)).collect()
            }
            Request::CheckRight { words: args, .. } | Request::TestPermission { words: args } => {
                args.iter().map(|word| (*word).to_owned()).collect()
            }
            Request::SetMinReplicas { count } => {
                vec!["CONFIG".into(), "SET".into(), "min-replicas-to-write".into(), count.to_string()]
            }
            Request::SetMinReplicasLag { lag_s } => {
                vec!["CONFIG".into(), "SET".into(), "min-replicas-max-lag".into(), lag_s.to_string()]
            }
        };
        args.into_iter().map(String::into_bytes).collect()
    }
}
