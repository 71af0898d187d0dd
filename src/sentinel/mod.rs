//! The sentinel as a deterministic state machine: [`Sentinel`] takes an [`Input`] and returns [`Action`]s. The
//! shell in `io` owns all sockets, files, clocks and randomness.
//!
//! Every sentinel monitors the data servers. Only the Raft leader acts on them, and it commits a decision to the
//! log before it acts on it.
//!
//! A folder imports only the folders above it in this table, and the interface types in this file.
//!
//! | folder | main type | contents |
//! |---|---|---|
//! | `consensus` | | the `raft` crate as a state machine |
//! | `agent` | | the core of the agent process; it and the sentinel do not import each other |
//! | `injected_bugs` | [`InjectedBugs`] | deliberate faults that test the simulator's checks |
//! | `ledger` | `Ledger` | the replicated state, the decisions that change it, and the events that result |
//! | `monitor` | `Monitor` | probes, parsed INFO, server identity, SDOWN and ODOWN, credentials, timers |
//! | `fleet` | `Leadership`, `Peers`, `Proposals`, `MembershipManager` | the sentinels as a Raft cluster: heartbeats, operator commands, membership, bootstrap |
//! | `rule` | `GroupView`, `Output` | what a rule reads and writes in the check of one group |
//! | `shared_state` | `SharedStates` | shared users and settings: commits ACL changes and sends the state to the servers |
//! | `replicas` | `SyncSetTracker`, `LeaseTracker` | upkeep of a healthy group: sync set, leases, discovery |
//! | `roles` | `RoleTable`, `RoleSender` | the wanted state of each server, and all commands that change a role |
//! | `failover` | `FailoverAttempt` | one failover or switchover, from trigger to switch |
//! | `forecast` | `Forecaster` | what the loss of a host or zone would do, by the rules of `replicas` and `failover` |
//! | `cluster` | `Clusters` | cluster mode: sends slot maps, runs slot moves, plans rebalances |
//! | `group` | `GroupRuntime` | the check of one group, which runs the rules of `replicas`, `roles` and `failover` in order |
//! | `hooks` | `Hooks` | scripts, hooks and webhooks, and their committed progress |
//! | `drill` | `DrillCoordinator` | failover drills on a live fleet |
//! | `archives` | `Archives` | the reports of archivers, and the health of archives |
//! | `api` | `ApiSnapshot` | replies to clients, the status and EXPLAIN, built from read-only state |
//! | `node` | [`Sentinel`] | owns the components and routes inputs and decisions between them |
//! | `io` | | the processes of the sentinel and the agent: connections, the Raft log's file, webhooks and hooks |

pub mod agent;
pub mod api;
mod archives;
mod cluster;
pub mod consensus;
pub mod drill;
mod failover;
pub mod fleet;
pub(crate) mod forecast;
mod group;
pub(crate) mod hooks;
mod injected_bugs;
pub mod io;
pub mod ledger;
pub(crate) mod monitor;
mod node;
mod replicas;
mod roles;
mod rule;
mod shared_state;

use crate::base::config::Secret;
use crate::base::config::hooks::HookConfig;
use crate::base::model::auth::Auth;
use crate::base::model::drill::Scorecard;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::{Address, Epoch, NodeId};
use crate::base::resp::Reply;
use crate::base::resp::link::{LinkError, LoginResult, RequestId};
pub use failover::pre_hook::Verdict;
pub use fleet::command::Command;
pub use fleet::command::failover_args::{FailoverRequest, Switchover};
pub use fleet::local::Identity;
pub use fleet::peer::PeerMessage;
pub(crate) use fleet::proposals::REMOVED;
pub use injected_bugs::InjectedBugs;
pub use monitor::request::Request;
pub(crate) use node::ProcessReport;
pub use node::{Sentinel, StartError, recovery};
use std::collections::BTreeMap;

/// The id of an inbound client connection, assigned by the caller.
pub use crate::base::session::SessionId;

/// An input to the state machine.
#[derive(Debug)]
pub enum Input {
    /// The time returned by `next_wakeup` has come.
    Tick,
    /// A peer link has passed its handshake. `uuid` identifies the peer's data directory, `run_id` its
    /// process.
    PeerUp {
        id: NodeId,
        uuid: String,
        run_id: String,
        /// The address that the peer announces. `None`: use the known address.
        address: Option<Address>,
        /// See [`ledger::decision::LOG_VERSION`].
        log_version: u16,
    },
    /// A second live process that claims this id was rejected.
    PeerDuplicate {
        id: NodeId,
    },
    /// An authenticated member reports that this sentinel was removed from the fleet.
    Removed,
    PeerDown {
        id: NodeId,
    },
    Peer {
        from: NodeId,
        message: PeerMessage,
    },
    /// The command link to an instance is connected (and authenticated).
    LinkUp {
        instance: Address,
    },
    /// The link failed to connect, or broke. Unanswered requests are lost.
    LinkDown {
        instance: Address,
        why: LinkError,
    },
    /// The answer to [`Action::CheckAcks`]: the time since the host's last TCP acknowledgement, if a segment that was
    /// sent still lacks one. If the link was then closed, the next TCP connection reports `None`, even without a login.
    AcksChecked {
        instance: Address,
        unacknowledged: Option<crate::base::stdx::time::Duration>,
    },
    /// The answer to a request. Answers of one link come in the order of its requests.
    Replied {
        instance: Address,
        request: RequestId,
        reply: Reply,
    },
    /// A push message from an instance.
    Pushed {
        instance: Address,
        message: Vec<Reply>,
    },
    /// The current data server credentials from the password files, by group.
    Credentials {
        by_group: BTreeMap<String, Auth>,
        cluster: Option<Secret>,
    },
    /// Progress report: the scripts and hooks that have run.
    HookProgress(hooks::queue::Done),
    /// An event to emit for a failed script or hook.
    HookJobEvent {
        kind: EventKind,
        payload: String,
    },
    /// The pre-failover hook's verdict on the failover of this epoch.
    HookAnswered {
        group: String,
        epoch: Epoch,
        verdict: Verdict,
    },
    /// This node's webhook delivery progress.
    Webhook(crate::base::model::webhook::Progress),
    /// The drill that this node runs has ended, with any outcome.
    DrillEnded {
        card: Box<Scorecard>,
    },
    /// The result of the preflight check for this group's drill canary. `error` is the error, if any.
    PreflightChecked {
        group: String,
        error: Option<String>,
    },
    /// The first `count` [`Action::Persist`] since the start are on disk; see [`Sentinel::write_in_background`].
    Persisted {
        count: u64,
    },
    /// A login on a new connection had this result. The link is up.
    LoginChecked {
        instance: Address,
        result: LoginResult,
    },
}

/// An output of the state machine. Actions are executed in order.
#[derive(Debug)]
pub enum Action {
    /// One atomic, synced commit; if it fails the daemon must end. Later actions wait for it, unless
    /// [`Sentinel::write_in_background`] was called.
    Persist(consensus::Persist),
    /// Best effort: a message to a peer whose link is down is dropped.
    SendPeer { to: NodeId, message: PeerMessage },
    /// Keep a command link to this instance from now on. Idempotent.
    Watch { instance: Address, auth: Option<Auth> },
    /// Close the link to it.
    Unwatch { instance: Address },
    /// Connect now if the link is down. The state machine decides when to retry, and the caller limits the
    /// attempt to `timeout_ms`.
    Dial { instance: Address, timeout_ms: u64 },
    /// Close the command link, so that it comes back as `LinkDown` and can be dialled again.
    Hangup { instance: Address },
    /// Ask the kernel about the command link's TCP acknowledgements. A link that is down gives no answer.
    CheckAcks { instance: Address },
    /// Write this command to the instance's link. It is lost if the link is down.
    Send { instance: Address, request: RequestId, argv: Vec<Vec<u8>> },
    /// A committed event: publish it, log it, and pass it to metrics and webhooks. Emitted once per event and
    /// process start. `replayed` marks events committed before this process started.
    Emit { event: Event, replayed: bool },
    /// The deferred reply to a client's command, already encoded for its protocol.
    Respond { session: SessionId, bytes: Vec<u8> },
    /// Assigns this webhook's deliveries to this node (`None`: to another node). Repeated when an operator
    /// changes the webhook.
    Webhook { name: String, assignment: Option<crate::base::model::webhook::WebhookAssignment> },
    /// Assigns scripts and hooks to this node, except those in `done` (`None`: to another node).
    HookJobs { done: Option<hooks::queue::Done> },
    /// Ask this hook, within its deadline, whether the failover of this epoch may go on; the body is JSON.
    AskHook { group: String, epoch: Epoch, hook: HookConfig, body: Vec<u8> },
    /// Exit now with this status, as requested by SIMULATE-FAILURE.
    Exit { status: i32, why: &'static str },
    /// Check whether this group would accept a drill's canary client, and answer with [`Input::PreflightChecked`].
    CheckPreflight { group: String },
    /// Run this drill on this node, and answer with [`Input::DrillEnded`].
    Drill(Box<drill::Drill>),
    /// An operator aborted this drill.
    DrillAbort { id: u64, reason: String },
    /// The process cannot continue. `message` gives the cause and the fix. `rejoin`: this id must not vote
    /// again, so the sentinel has to rejoin as a new member.
    Fatal { message: String, rejoin: bool },
}
