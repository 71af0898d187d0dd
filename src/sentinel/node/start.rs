//! Starts a sentinel from its stored state.
//!
//! Invariant: a sentinel whose past votes are uncertain does not start. It must rejoin under a new id.

use super::Sentinel;
use super::apply::ApplyState;
use super::durability::DurabilityChanges;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::auth::Auth;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::Now;
use crate::sentinel::Action;
use crate::sentinel::cluster::Clusters;
use crate::sentinel::consensus::{self, Consensus};
use crate::sentinel::drill::DrillCoordinator;
use crate::sentinel::failover::limits::FleetGuard;
use crate::sentinel::failover::switchover::replies::FailoverReplies;
use crate::sentinel::fleet::leadership::Leadership;
use crate::sentinel::fleet::local::{Identity, LocalNode};
use crate::sentinel::fleet::membership::{FirstElection, MembershipManager};
use crate::sentinel::fleet::peers::Peers;
use crate::sentinel::fleet::proposals::Proposals;
use crate::sentinel::hooks::Hooks;
use crate::sentinel::injected_bugs::InjectedBugs;
use crate::sentinel::ledger::settings::file::FileSettings;
use crate::sentinel::ledger::{BadSnapshot, Ledger};
use crate::sentinel::monitor::Monitor;
use crate::sentinel::roles::release::Releases;
use std::collections::BTreeMap;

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
    /// The Raft log is not reliable, so this sentinel's past votes are uncertain.
    #[error("{0}")]
    LostLog(String),
}

impl StartError {
    /// Whether the sentinel must rejoin under a new id.
    pub(crate) fn must_rejoin(&self) -> bool {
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
        let mut this = Sentinel {
            config: config.clone(),
            file: FileSettings::new(config),
            local: LocalNode::new(identity, address, now.mono),
            first_election: FirstElection::new(now.mono, &consensus),
            consensus,
            ledger: Ledger::default(),
            applying: ApplyState::default(),
            recent_switches: Default::default(),
            leadership: Leadership::new(now.mono),
            peers: Peers::new(config),
            membership: MembershipManager::default(),
            proposals: Proposals::default(),
            monitor: Monitor::new(auth, config.observe),
            groups: BTreeMap::new(),
            guard: FleetGuard::default(),
            releases: Releases::default(),
            failover_replies: FailoverReplies::default(),
            durability: DurabilityChanges::new(config),
            hooks: Hooks::default(),
            drills: DrillCoordinator::new(now.mono),
            clusters: Clusters::default(),
            shared_states: Default::default(),
            archives: Default::default(),
            setting_checks: Default::default(),
            readiness: Default::default(),
            problems: Default::default(),
            problem_inputs: Default::default(),
            simulated_failures: 0,
            bugs: InjectedBugs::default(),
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
