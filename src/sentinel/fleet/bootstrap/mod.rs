//! The state machine that bootstraps a fleet from sentinels that discover each other (`--bootstrap-expect
//! N`).
//!
//! Until the fleet exists, each sentinel learns peer addresses from its masters' hello channel and queries
//! each peer directly for its identity and the peers that it sees. The channel is only a hint: a sentinel
//! counts only after an authenticated direct reply.
//!
//! Three steps ensure that no two initial memberships share a sentinel, regardless of crashes:
//! 1. A sentinel that sees exactly N sentinels, including itself, reports that set (*agreed*).
//! 2. When all N report the same set, it persists a promise to that set (*promised*).
//! 3. When all N have promised, or one reports completion, bootstrap is complete (*founded*).
//!
//! A promise is made once and is never withdrawn automatically. Node IDs follow the sorted run IDs, so all
//! members derive the same voters. This module does not depend on Raft, sockets or group state.
//!
//! A promise does not expire, because a timeout would need a shared clock.

pub(crate) mod hello;
pub(crate) mod statement;
#[cfg(test)]
mod tests;

use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::MEMBERS_MAX;
use serde::{Deserialize, Serialize};
pub use statement::{Stage, Statement};
use std::collections::{BTreeMap, BTreeSet};

/// Interval between queries to each known sentinel.
pub(crate) const ASK_EVERY: Duration = Duration::from_millis(300);
/// How long a reply stays valid.
const ANSWER_TTL: Duration = Duration::from_secs(3);
/// A candidate that is silent for this long is dropped.
const CANDIDATE_TTL: Duration = Duration::from_secs(30);
/// Limits the addresses to query, because any client can publish on the channel.
const CANDIDATES_MAX: usize = 4 * MEMBERS_MAX;

/// A sentinel before it has an id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BootstrapPeer {
    /// Identifies its data directory.
    pub run_id: String,
    pub address: Address,
}

/// The bootstrap state that is persisted across restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapState {
    pub run_id: String,
    /// The set that this sentinel promised to join, sorted. Empty before the promise.
    #[serde(default)]
    pub promised: Vec<BootstrapPeer>,
    /// All of them have promised.
    #[serde(default)]
    pub founded: bool,
}

impl BootstrapState {
    /// This sentinel's ID and all voters, once bootstrap is complete.
    pub fn voters(&self) -> Option<(NodeId, Vec<(NodeId, Address)>)> {
        let at = self.promised.iter().position(|one| one.run_id == self.run_id).filter(|_| self.founded)?;
        let numbered = (1..).zip(self.promised.iter().map(|one| one.address.clone()));
        Some((at as NodeId + 1, numbered.collect()))
    }
}

#[derive(Debug)]
pub(crate) enum Input {
    Tick,
    /// A hello message announced a sentinel at this address.
    Hello {
        address: Address,
    },
    /// The reply to a query, or the error.
    Answered {
        address: Address,
        answer: Result<Statement, String>,
    },
}

/// Actions for the caller, which must run them in order.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Exchange statements with the sentinel at this address.
    Ask(Address),
    /// Persist this state before sending anything else.
    Keep(BootstrapState),
    /// A new progress message for the operator.
    Log(String),
    /// Bootstrap is complete. `BootstrapState::voters` returns the membership.
    Founded,
}

struct Candidate {
    last_seen: Instant,
    ask_at: Instant,
    asking: bool,
    /// The last answer and when it came.
    answer: Option<(Instant, Statement)>,
    error: Option<String>,
}

pub(crate) struct Bootstrap {
    own: BootstrapPeer,
    expect: usize,
    groups: Vec<String>,
    state: BootstrapState,
    /// The set that this sentinel reports before it makes a promise.
    agreed: Option<Vec<BootstrapPeer>>,
    candidates: BTreeMap<Address, Candidate>,
    promised_by: BTreeSet<String>,
    last_message: String,
}

impl Bootstrap {
    /// `kept` is the state loaded from disk, and holds this sentinel's run ID.
    pub(crate) fn new(
        address: Address,
        expect: usize,
        mut groups: Vec<String>,
        kept: BootstrapState,
        now: Instant,
    ) -> Self {
        // Keep the address that was promised to the peers.
        let before = kept.promised.iter().find(|one| one.run_id == kept.run_id);
        let own = BootstrapPeer {
            run_id: kept.run_id.clone(),
            address: before.map_or(address, |one| one.address.clone()),
        };
        groups.sort();
        let mut this = Bootstrap {
            own,
            expect,
            groups,
            agreed: None,
            candidates: BTreeMap::new(),
            promised_by: BTreeSet::new(),
            last_message: String::new(),
            state: kept,
        };
        for member in this.state.promised.clone() {
            this.add_candidate(now, member.address);
        }
        this
    }

    pub(crate) fn own(&self) -> &BootstrapPeer {
        &self.own
    }

    /// This sentinel's current statement.
    pub(crate) fn statement(&self) -> Statement {
        let set = self.state.promised.clone();
        let stage = match (&self.agreed, set.is_empty()) {
            _ if self.state.founded => Stage::Founded { set },
            (_, false) => Stage::Promised { set },
            (Some(set), true) => Stage::Agreed { set: set.clone() },
            (None, true) => Stage::Gathering,
        };
        Statement {
            version: statement::VERSION,
            who: self.own.clone(),
            expect: self.expect,
            groups: self.groups.clone(),
            stage,
            next_id: None,
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, input: Input, actions: &mut Vec<Action>) {
        if self.state.founded {
            return;
        }
        match input {
            Input::Tick => {}
            Input::Hello { address } => self.add_candidate(now, address),
            Input::Answered { address, answer } => self.answered(now, address, answer),
        }
        self.advance(now, actions);
        if self.state.founded {
            return;
        }
        let promised = &self.state.promised;
        self.candidates.retain(|address, candidate| {
            now.since(candidate.last_seen) < CANDIDATE_TTL
                || promised.iter().any(|one| one.address == *address)
        });
        for (address, candidate) in &mut self.candidates {
            if !candidate.asking && candidate.ask_at <= now {
                candidate.asking = true;
                candidate.ask_at = now + ASK_EVERY;
                actions.push(Action::Ask(address.clone()));
            }
        }
    }

    fn add_candidate(&mut self, now: Instant, address: Address) {
        if address == self.own.address {
            return;
        }
        if let Some(known) = self.candidates.get_mut(&address) {
            known.last_seen = now;
        } else if self.candidates.len() < CANDIDATES_MAX {
            let new = Candidate { last_seen: now, ask_at: now, asking: false, answer: None, error: None };
            self.candidates.insert(address, new);
        }
    }

    fn answered(&mut self, now: Instant, address: Address, answer: Result<Statement, String>) {
        let Some(candidate) = self.candidates.get_mut(&address) else { return };
        candidate.asking = false;
        match answer {
            Ok(statement) => {
                candidate.last_seen = now;
                candidate.error = None;
                let promised_too = match &statement.stage {
                    Stage::Promised { set } => !set.is_empty() && *set == self.state.promised,
                    _ => false,
                };
                if promised_too {
                    self.promised_by.insert(statement.who.run_id.clone());
                }
                candidate.answer = Some((now, statement));
            }
            Err(reason) => candidate.error = Some(reason),
        }
    }

    /// Advances the protocol using the replies that are still valid.
    fn advance(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let fresh: Vec<(Address, Statement)> = self
            .candidates
            .iter()
            .filter_map(|(address, candidate)| {
                let (at, statement) = candidate.answer.as_ref()?;
                (now.since(*at) < ANSWER_TTL).then(|| (address.clone(), statement.clone()))
            })
            .collect();
        let message = if self.state.promised.is_empty() {
            self.gather(now, &fresh, actions)
        } else {
            self.await_promises(&fresh, actions)
        };
        if let Some(message) = message
            && self.last_message != message
        {
            self.last_message.clone_from(&message);
            actions.push(Action::Log(message));
        }
    }

    /// Step 3: completes bootstrap once all members have promised. Returns a progress message while it waits.
    fn await_promises(
        &mut self,
        fresh: &[(Address, Statement)],
        actions: &mut Vec<Action>,
    ) -> Option<String> {
        let promised = &self.state.promised;
        let founded = fresh.iter().any(|(_, other)| match &other.stage {
            Stage::Founded { set } => set == promised,
            _ => false,
        });
        let missing: Vec<&BootstrapPeer> = promised
            .iter()
            .filter(|one| one.run_id != self.own.run_id && !self.promised_by.contains(&one.run_id))
            .collect();
        if founded || missing.is_empty() {
            self.state.founded = true;
            actions.push(Action::Keep(self.state.clone()));
            actions.push(Action::Founded);
            return None;
        }
        let missing: Vec<String> = missing.iter().map(|one| one.address.to_string()).collect();
        let set: Vec<String> = promised.iter().map(|one| one.address.to_string()).collect();
        Some(format!(
            "promised to bootstrap the fleet of {}; waiting for the same promise from {}. Start it with \
             its existing directory; if it is permanently lost, stop the others, remove {FILE} from the \
             directory of each, and start them again",
            set.join(", "),
            missing.join(", ")
        ))
    }

    /// Steps 1 and 2: agrees on the member set and promises to join it. Returns a progress message while it
    /// waits.
    fn gather(
        &mut self,
        now: Instant,
        fresh: &[(Address, Statement)],
        actions: &mut Vec<Action>,
    ) -> Option<String> {
        self.agreed = None;
        let bootstrapped = |other: &Statement| matches!(other.stage, Stage::Founded { .. } | Stage::Stands);
        if let Some((member, other)) = fresh.iter().find(|(_, other)| bootstrapped(other)) {
            return Some(self.join_instructions(member, other));
        }
        let (mut matching_peers, mut problems) = (BTreeMap::new(), Vec::new());
        for (address, other) in fresh {
            match self.mismatch(address, other) {
                Some(reason) => problems.push(reason),
                None => {
                    matching_peers.insert(other.who.clone(), other);
                }
            }
        }
        // If a peer has already promised, its set is binding even if more sentinels have appeared since.
        let bound = matching_peers.values().find_map(|other| match &other.stage {
            Stage::Promised { set } => Some(set.clone()),
            _ => None,
        });
        let present: BTreeSet<&BootstrapPeer> = matching_peers.keys().chain([&self.own]).collect();
        let set: Vec<BootstrapPeer> =
            bound.unwrap_or_else(|| present.iter().map(|one| (*one).clone()).collect());
        let here: Vec<String> = present.iter().map(|one| one.address.to_string()).collect();
        for (address, candidate) in &self.candidates {
            if let Some(reason) = &candidate.error
                && candidate.answer.as_ref().is_none_or(|(at, _)| now.since(*at) >= ANSWER_TTL)
            {
                problems.push(format!("{address} does not answer as a Vedette sentinel ({reason})"));
            }
        }
        let problems = if problems.is_empty() { String::new() } else { format!("; {}", problems.join("; ")) };
        let present_count = set.iter().filter(|one| present.contains(one)).count();
        if set.len() > self.expect {
            return Some(format!(
                "{} sentinels are here and {} are expected, so the initial membership is ambiguous: stop \
                 the extra sentinels, or correct --bootstrap-expect on all: {}{problems}",
                set.len(),
                self.expect,
                here.join(", ")
            ));
        }
        if present_count < self.expect {
            return Some(format!(
                "{present_count} of {} sentinels are here ({}); bootstrap starts when all are present{problems}",
                self.expect,
                here.join(", ")
            ));
        }
        let same = |one: &BootstrapPeer| {
            one.run_id == self.own.run_id
                || matching_peers.get(one).is_some_and(|other| match &other.stage {
                    Stage::Agreed { set: theirs } | Stage::Promised { set: theirs } => *theirs == set,
                    _ => false,
                })
        };
        if set.iter().all(same) {
            self.promised_by = set
                .iter()
                .filter(|one| {
                    matching_peers.get(one).is_some_and(|other| matches!(other.stage, Stage::Promised { .. }))
                })
                .map(|one| one.run_id.clone())
                .collect();
            self.state.promised = set;
            actions.push(Action::Keep(self.state.clone()));
            return None;
        }
        self.agreed = Some(set);
        Some(format!(
            "all {} sentinels are here ({}); waiting until each of them sees all the others{problems}",
            self.expect,
            here.join(", ")
        ))
    }

    /// Returns the reason if a peer that replied cannot be counted.
    fn mismatch(&self, address: &Address, other: &Statement) -> Option<String> {
        let who = &other.who;
        if who.run_id == self.own.run_id {
            return Some(format!(
                "{address} runs on a copy of this sentinel's directory: give it one of its own"
            ));
        }
        if who.address != *address {
            return Some(format!(
                "the sentinel at {address} says that it is at {}: set announce-ip and announce-port there",
                who.address
            ));
        }
        if other.expect != self.expect {
            return Some(format!(
                "{address} expects {} sentinels and this one {}: give --bootstrap-expect the same number on all",
                other.expect, self.expect
            ));
        }
        if other.groups != self.groups {
            return Some(format!(
                "{address} watches {} and this one {}: give all the same masters",
                other.groups.join(", "),
                self.groups.join(", ")
            ));
        }
        match &other.stage {
            Stage::Promised { set } if !set.contains(&self.own) => {
                let set: Vec<String> = set.iter().map(|one| one.address.to_string()).collect();
                Some(format!(
                    "{address} has promised to bootstrap with {}, without this sentinel",
                    set.join(", ")
                ))
            }
            _ => None,
        }
    }

    fn join_instructions(&self, member: &Address, other: &Statement) -> String {
        let id = other.next_id.unwrap_or(self.expect as NodeId + 1);
        let own = &self.own.address;
        format!(
            "{member} belongs to an existing fleet, and this sentinel is not one of its initial members. \
             It joins by itself when that fleet has a majority and all its members run this version. If the \
             majority is lost for good, run `vedette recover` on a survivor. To add it by hand, stop it, \
             run `vedette peer add {id} {own} --sentinel {member} --no-wait`, and start it with `--id {id} \
             --join {member}` in place of --bootstrap-expect; to replace a dead sentinel, `vedette peer \
             replace DEAD-ID {id} {own} --sentinel {member} --no-wait`"
        )
    }
}

/// The file in the sentinel's directory that stores the bootstrap state.
pub(crate) const FILE: &str = "founding.json";
