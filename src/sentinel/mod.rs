//! The supervisor as a state machine: what it hears, what it asks for. Read this file first.
//!
//! Two halves: one watches and judges, one acts, and only what the Raft log has agreed makes the
//! second half move. Has never heard of a socket, a file, a clock or a random number it was not
//! handed.
//!
//! | file | one line |
//! |---|---|
//! | `node` | [`Sentinel`]: routes inputs |
//! | `propose`, `apply`, `office` | asking the fleet to agree, what happens when it has, and what a leader does for it |
//! | `api` | what clients are answered |
//! | `request`, `peer`, `peer_codec` | what it says to data servers and to other sentinels |
//! | `decision`, `ledger` | what is agreed, and the state that agreeing has made |
//! | `credentials`, `vault` | how it logs in at data servers; passwords sealed before they are agreed on |
//! | `settings`, `fleet_settings`, `command`, `wish` | what an operator may change, and ask for |
//! | `own_settings` | what an operator may change of one sentinel |
//! | `policy`, `guard`, `maintenance` | what holds back: agreed, judged, ended |
//! | `schedule`, `registry`, `facts`, `probe` | watching: deadlines, what was seen, INFO understood |
//! | `founding` | how a fleet comes to be from sentinels that see each other |
//! | `first_master`, `last_reign` | who is the master of a group that is new, or that no log remembers |
//! | `members` | the fleet itself: sentinels added, replaced, removed |
//! | `recovery` | a fleet rebuilt from one survivor, after its majority was lost |
//! | `last_words` | what one that cannot write its log leaves behind |
//! | `beat` | touch with the majority |
//! | `latency` | measured round trips, from which timeouts are derived |
//! | `rejection` | errors with which a running server closes new connections |
//! | `same_state` | whether those who read the same log came to the same state |
//! | `silence` | sentinels that the leader does not hear |
//! | `discovery`, `forgetting`, `resetting` | replicas that the master lists, that are gone for good, that are to be found anew |
//! | `changes` | restarts and roles of instances, told |
//! | `simulated`, `bugs` | crashing on demand, and faults that only the simulator plants |
//! | `scripts`, `errands` | which programs and hooks belong to an event, and the queue of them |
//! | `veto` | the pre-failover hook |
//! | `subjective`, `objective`, `situation` | judging: alone, together, by name |
//! | `lead`, `supervision` | what a leader does about one group: the order of judging and acting, and what it keeps in memory |
//! | `agenda` | what is to be agreed about many groups, proposed together |
//! | `health`, `need` | what is well is told, and whether a failover is due |
//! | `rebooting`, `script_kill` | a master that may take its time to load, and one that a script holds up |
//! | `diagnosis` | the name of what is the matter |
//! | `preference` | whom the operator would rather see as master |
//! | `prospect`, `loss`, `explain` | what a failover would find, lose, and say |
//! | `fruitless` | attempts that would find nobody again |
//! | `failover`, `switchover`, `successor`, `lease`, `sync_set`, `reconcile` | acting |
//! | `rogue` | masters that nobody elected and that have more |
//! | `standstill` | replicas of a lost stock master, while the limit of failovers holds |
//! | `tail` | what a replica alone has that may not be master |
//! | `lease_length`, `shutdown_switchover`, `release` | longer leases on slow networks; a master that shuts down; the servers of a removed group |
//! | `relay` | a lease by way of another sentinel |
//! | `servers`, `foreign` | which server answers at an address and whether it belongs to the group; unexplained data |
//! | `feature_level` | when the fleet may use a newer log version |
//! | `other_sentinels` | somebody else who watches a group too |
//! | `identity` | who the servers are, as the log is to know them |
//! | `min_replicas` | the bound on what a stock master acknowledges when it is cut off |
//! | `stock_role` | a role that a stock server keeps over a restart, and clients that learn of it |
//! | `refusals` | commands that a data server does not take from us |
//! | `scheduled` | switchovers that are to happen at a time |
//! | `testimony` | what a leader saw, for the incident records |
//! | `commits` | how long agreement takes |
//! | `webhooks` | how far deliveries are, and whose business they are |
//! | `drill` | practising all that on purpose: one lease, safe or not at all |
//! | `status` | the snapshot for people |

mod agenda;
pub mod api;
mod apply;
mod beat;
mod bugs;
mod changes;
pub mod command;
mod commits;
mod credentials;
pub mod decision;
mod diagnosis;
mod discovery;
pub mod drill;
pub mod errands;
mod explain;
mod facts;
mod failover;
mod feature_level;
mod first_master;
pub mod fleet_settings;
mod foreign;
mod forgetting;
pub mod founding;
mod fruitless;
mod guard;
mod health;
mod identity;
mod last_reign;
mod last_words;
mod latency;
mod lead;
mod lease;
mod lease_length;
pub mod ledger;
mod loss;
mod maintenance;
pub mod members;
pub mod min_replicas;
mod need;
mod node;
mod objective;
mod office;
mod other_sentinels;
pub mod own_settings;
pub mod peer;
pub mod peer_codec;
pub mod policy;
mod preference;
mod probe;
mod propose;
mod prospect;
mod rebooting;
mod reconcile;
pub mod recovery;
mod refusals;
pub mod registry;
mod rejection;
mod relay;
mod release;
pub mod request;
mod resetting;
mod rogue;
mod same_state;
mod schedule;
mod scheduled;
mod script_kill;
pub mod scripts;
mod servers;
pub mod settings;
mod shutdown_switchover;
mod silence;
mod simulated;
mod situation;
mod standstill;
mod status;
mod stock_role;
mod subjective;
mod successor;
mod supervision;
mod switchover;
mod sync_set;
mod tail;
mod testimony;
mod vault;
mod veto;
mod webhooks;
pub mod wish;

use crate::config::Secret;
use crate::config::hooks::HookConfig;
use crate::consensus;
use crate::model::drill::Scorecard;
use crate::model::event::{Event, EventKind};
use crate::model::{Address, Epoch, NodeId, TlsFault};
use crate::resp::Reply;
pub use bugs::Bugs;
pub use command::Command;
pub use node::{Identity, Sentinel, StartError};
pub use peer::PeerMessage;
pub use propose::REMOVED;
pub use rejection::Rejection;
pub use request::{Request, RequestId};
use std::collections::BTreeMap;
pub use veto::Verdict;
pub use wish::{Switchover, Wish};

/// An inbound client connection, numbered by the shell.
pub use crate::session::SessionId;

/// What can happen to it.
#[derive(Debug)]
pub enum Input {
    /// The moment named by `next_wakeup` has come.
    Tick,
    /// A peer link that passed its handshake is up. `uuid` names the peer's data directory, `run_id`
    /// its life.
    PeerUp {
        id: NodeId,
        uuid: String,
        run_id: String,
        /// Where it says that it is reached; `None`: where it was said to be.
        address: Option<Address>,
        /// See [`decision::LOG_VERSION`].
        log_version: u16,
    },
    /// Another living process was turned away that claims this id.
    PeerDuplicate {
        id: NodeId,
    },
    /// A proven member says that this sentinel was removed from the fleet.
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
    /// New credentials were tried beside a link that is up.
    LoginTried {
        instance: Address,
        accepted: bool,
    },
    /// It failed to connect, or broke. Requests without a reply are lost with it.
    LinkDown {
        instance: Address,
        why: LinkError,
    },
    /// The answer to a request. Answers of one link come in the order of its requests.
    Replied {
        instance: Address,
        request: RequestId,
        reply: Reply,
    },
    /// What an instance said unasked.
    Called {
        instance: Address,
        message: Vec<Reply>,
    },
    /// Credentials for data servers as the files hold them now, by group.
    Credentials {
        by_group: BTreeMap<String, Auth>,
        cluster: Option<Secret>,
    },
    /// Which scripts and hooks have been run.
    ErrandsProgress(errands::Done),
    /// What is to be told of one that failed.
    ErrandTold {
        kind: EventKind,
        payload: String,
    },
    /// What the pre-failover hook says of the failover of this epoch.
    HookAnswered {
        group: String,
        epoch: Epoch,
        verdict: Verdict,
    },
    /// How far the deliveries of this node are.
    Webhook(crate::model::webhook::Progress),
    /// The drill that this node conducts is over, in whatever way.
    DrillEnded {
        card: Box<Scorecard>,
    },
    /// What stands in the way of this group's canary, if anything does.
    Rehearsed {
        group: String,
        trouble: Option<String>,
    },
    /// The first `count` [`Action::Persist`] since the start are on disk; see [`Sentinel::write_in_background`].
    Persisted {
        count: u64,
    },
}

/// Why a link is down: the typed evidence that judgement rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkError {
    /// The host answered that nothing listens there.
    Refused,
    /// An established connection was closed or reset by the other side.
    Reset,
    /// No answer to the connection attempt within its deadline.
    Timeout,
    /// No route, name not known, or another error of this side.
    Unreachable,
    /// The server wants a password that we do not have, or refused ours.
    AuthRefused,
    /// It is there, and there is no TLS session with it.
    Tls(TlsFault),
    /// Bytes that are no RESP.
    Malformed,
    /// The server answered with an error and closed the connection.
    Rejected(Rejection),
}

/// What it asks for. Carried out in the order pushed.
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
    /// Dial now if the link is down (the core sets the pace; the shell bounds the attempt to
    /// `timeout_ms`).
    Dial { instance: Address, timeout_ms: u64 },
    /// Close the command link, so that it comes back as `LinkDown` and can be dialled again.
    Hangup { instance: Address },
    /// Write these words to the instance's command link; lost if the link is down.
    Send { instance: Address, request: RequestId, argv: Vec<Vec<u8>> },
    /// An agreed event: publish it on its channel, log it, hand it to metrics and webhooks. Comes once
    /// per start and event; `replayed` marks those that were agreed before this process started.
    Emit { event: Event, replayed: bool },
    /// The late answer to a client's command, already encoded for its protocol.
    Respond { session: SessionId, bytes: Vec<u8> },
    /// This webhook's deliveries are the business of this node (`None`: of another node). Comes again
    /// when an operator changed something.
    Webhook { name: String, office: Option<crate::model::webhook::Office> },
    /// Scripts and hooks are the business of this node, but for those that are done (`None`: of another node).
    Errands { done: Option<errands::Done> },
    /// Ask this hook, within its deadline, whether the failover of this epoch may go on; the body is JSON.
    AskHook { group: String, epoch: Epoch, hook: HookConfig, body: Vec<u8> },
    /// The process is to end at this moment with this status, as was asked of it (SIMULATE-FAILURE).
    Exit { status: i32, why: &'static str },
    /// Find out whether the canary of a drill of this group would be let in, and answer with [`Input::Rehearsed`].
    Rehearse { group: String },
    /// This node conducts the drill: run it, and answer with [`Input::DrillEnded`].
    Drill(Box<drill::Drill>),
    /// An operator wants that drill to stop where it is.
    DrillAbort { id: u64, reason: String },
    /// The process cannot go on; the text says why and what to do. `rejoin`: its id is lost for voting,
    /// and what is left is to come back as a new member.
    Fatal { message: String, rejoin: bool },
}

#[derive(Clone, PartialEq, Eq)]
pub struct Auth {
    pub user: Option<String>,
    pub password: String,
    /// The command to log in with, where it is not called AUTH.
    pub command: Option<String>,
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Auth(redacted)")
    }
}
