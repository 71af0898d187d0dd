//! Starts a sentinel from its stored state.
//!
//! Invariant: a sentinel whose past votes are uncertain does not start. It must rejoin under a new id.

use super::{Identity, Peer, Sentinel};
use crate::config::sentinel::SentinelConfig;
use crate::consensus::{self, Consensus};
use crate::model::{Address, NodeId};
use crate::sentinel::drill::Preflight;
use crate::sentinel::failover::limits::FleetGuard;
use crate::sentinel::fleet::heartbeat::HeartbeatTracker;
use crate::sentinel::fleet::membership::MembershipJobState;
use crate::sentinel::fleet::proposals::latency::CommitLatency;
use crate::sentinel::hooks::queue::Done;
use crate::sentinel::hooks::webhooks::Reports;
use crate::sentinel::injected_bugs::InjectedBugs;
use crate::sentinel::ledger::{BadSnapshot, Ledger};
use crate::sentinel::monitor::credentials::Credentials;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::timers::Schedule;
use crate::sentinel::{Action, Auth};
use crate::stdx::time::Now;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Consensus(#[from] consensus::StartError),
    #[error(transparent)]
    Snapshot(#[from] BadSnapshot),
    #[error("`peers` does not name this sentinel's own id {0}")]
    NotAPeer(NodeId),
    #[error("{0}")]
    Fatal(String),
    /// Its past votes are no longer certain.
    #[error("{0}")]
    LostLog(String),
}

impl StartError {
    /// Whether the sentinel must rejoin under a new id.
    pub fn must_rejoin(&self) -> bool {
        use consensus::StartError::Contradiction;
        matches!(self, StartError::LostLog(_) | StartError::Consensus(Contradiction { .. }))
    }
}

impl Sentinel {
    /// Restores a sentinel from its stored state, and returns the initial actions to execute. `auth` gives
    /// the credentials read from files, by group.
    pub fn new(
        config: &SentinelConfig,
        identity: Identity,
        stored: consensus::Stored,
        seed: u64,
        now: Now,
        auth: BTreeMap<String, Auth>,
    ) -> Result<(Self, Vec<Action>), StartError> {
        let address = match config.announced() {
            Some(own) => own,
            // A fallback: the fleet's membership has the real address.
            None if config.joins() || stored.snapshot.is_some() => {
                Address::new(config.bind.first(), config.port)
            }
            None => return Err(StartError::NotAPeer(config.id)),
        };
        let initial_voters = config.peers.iter().filter(|_| !config.joins()).map(|peer| peer.id);
        let settings = consensus::Settings {
            id: config.id,
            voters: initial_voters.collect(),
            heartbeat_ms: config.raft.heartbeat_milliseconds,
            election_ms_min: config.raft.election_milliseconds_min,
            election_ms_max: config.raft.election_milliseconds_max,
            compact_after_entries: 4096,
        };
        let (consensus, first) = Consensus::new(settings, stored, seed, now)?;
        let peers = config.peers.iter().filter(|peer| peer.id != config.id);
        let mut this = Sentinel {
            config: config.clone(),
            identity,
            address,
            credentials: Credentials::new(auth),
            bugs: InjectedBugs::default(),
            releases: Default::default(),
            started_at: now.mono,
            consensus,
            ledger: Ledger::default(),
            last_emitted_event: 0,
            heartbeats: HeartbeatTracker::default(),
            next_heartbeat: now.mono,
            next_digest: now.mono,
            leader_since: None,
            announced_term: 0,
            leadership_offered_at: None,
            peers: peers
                .map(|peer| (peer.id, Peer { address: Some(peer.address.clone()), ..Peer::default() }))
                .collect(),
            registry: Registry::default(),
            groups: BTreeMap::new(),
            proposal_batch: Vec::new(),
            schedule: Schedule::default(),
            next_request: 1,
            pending: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            next_forward: 1,
            failover_replies: Default::default(),
            queued_commands: VecDeque::new(),
            unreadable: None,
            webhooks: Reports::default(),
            hook_progress: Done::default(),
            pending_hook_events: Vec::new(),
            next_hook_commit: None,
            simulated_failures: 0,
            guard: FleetGuard::default(),
            commits: CommitLatency::default(),
            membership_jobs: MembershipJobState::default(),
            removed: false,
            ended: false,
            snapshot_too_large: None,
            next_peer_check: now.mono,
            next_drill_check: now.mono,
            drill_card: None,
            drill_preflight: Preflight::default(),
        };
        let mut actions = Vec::new();
        this.handle_consensus_actions(now, first, true, &mut actions);
        let fatal = actions.iter().find_map(|action| match action {
            Action::Fatal { message, rejoin } => Some((message.clone(), *rejoin)),
            _ => None,
        });
        match fatal {
            Some((message, true)) => Err(StartError::LostLog(message)),
            Some((message, false)) => Err(StartError::Fatal(message)),
            None => Ok((this, actions)),
        }
    }
}
