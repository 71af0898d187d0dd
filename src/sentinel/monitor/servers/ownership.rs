//! The ownership verdict for the server at one address, and the per-process state needed to update it.

use crate::base::model::RunId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::fleet_claim::FleetClaim;
use crate::sentinel::monitor::info::InstanceInfo;

/// A process that started empty this recently holds only writes that were meant for its predecessor at the address.
const NEW_FOR: Duration = Duration::from_secs(10);
/// CLIENT LIST is repeated this often for as long as a verdict rests on it.
const CLIENTS_VALID_FOR: Duration = Duration::from_secs(10);
/// With more clients a periodic CLIENT LIST would delay the requests of a serving server.
pub(crate) const CLIENTS_LISTED_MAX: u64 = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    #[default]
    Ours,
    /// More evidence has been requested.
    Pending,
    /// The same process answers at another address of the group, which is the one that is used.
    Alias,
    /// It belongs to another installation, for this reason.
    Foreign(String),
    /// It ran at the same time as another server with its node uuid. It is treated as foreign.
    Duplicate,
}

#[derive(Clone, Debug, Default)]
pub struct Ownership {
    verdict: Verdict,
    /// The process that the remaining fields describe.
    run_id: Option<RunId>,
    first_seen: Option<Instant>,
    /// It once showed the group's id or one of its replication IDs.
    proven: bool,
    /// It was once seen without keys, or just after an empty start.
    seen_empty: bool,
    too_many_clients: bool,
    /// Whether sentinels of another fleet were connected, and when that was asked.
    other_fleet: Option<(bool, Instant)>,
    pub(in crate::sentinel::monitor) claim: FleetClaim,
}

impl Ownership {
    #[cfg(test)]
    pub(crate) fn pending() -> Self {
        Ownership { verdict: Verdict::Pending, ..Self::default() }
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.verdict == Verdict::Ours
    }

    pub(crate) fn is_alias(&self) -> bool {
        self.verdict == Verdict::Alias
    }

    pub(crate) fn is_duplicate(&self) -> bool {
        self.verdict == Verdict::Duplicate
    }

    pub(crate) fn counts_as_alive(&self) -> bool {
        matches!(self.verdict, Verdict::Ours | Verdict::Alias)
    }

    /// Why the server that answered last is not the group's.
    pub(crate) fn foreign(&self) -> Option<&str> {
        match &self.verdict {
            Verdict::Foreign(reason) => Some(reason),
            Verdict::Duplicate => Some(super::duplicates::REASON),
            _ => None,
        }
    }

    /// Set while the server's group obeys another fleet: the problem and its remedy.
    pub(crate) fn fleet_conflict(&self) -> Option<&str> {
        self.claim.conflict.as_deref()
    }

    fn describes(&self, facts: &InstanceInfo) -> bool {
        self.run_id.is_some() && self.run_id == facts.run_id
    }

    pub(super) fn was_proven(&self, facts: &InstanceInfo) -> bool {
        self.describes(facts) && self.proven
    }

    pub(super) fn was_foreign(&self, facts: &InstanceInfo) -> bool {
        self.describes(facts) && self.foreign().is_some()
    }

    pub(super) fn was_duplicate(&self, facts: &InstanceInfo) -> bool {
        self.describes(facts) && self.is_duplicate()
    }

    /// When the first INFO that this process answered was sent.
    pub(super) fn first_seen(&self, facts: &InstanceInfo) -> Instant {
        self.first_seen.filter(|_| self.describes(facts)).unwrap_or(facts.asked_at)
    }

    pub(super) fn began_empty(&self, facts: &InstanceInfo) -> bool {
        let now_empty = facts.keys == 0 && !facts.loading;
        let is_new = facts.began_empty.is_some_and(|age| age < NEW_FOR);
        now_empty || is_new || (self.describes(facts) && self.seen_empty)
    }

    /// How long this process has been answering here.
    pub(super) fn observed_for(&self, facts: &InstanceInfo, now: Instant) -> Duration {
        self.first_seen.filter(|_| self.describes(facts)).map_or(Duration::ZERO, |at| now.since(at))
    }

    /// Whether sentinels of another fleet are connected (`None`: not known yet), and whether to ask now.
    pub(super) fn other_fleet(&self, facts: &InstanceInfo, now: Instant) -> (Option<bool>, bool) {
        let known = self.describes(facts);
        let too_many = facts.connected_clients.map(|clients| clients > CLIENTS_LISTED_MAX);
        if facts.run_id.is_none() || too_many.unwrap_or(known && self.too_many_clients) {
            return (Some(known && self.other_fleet.is_some_and(|(seen, _)| seen)), false);
        }
        match self.other_fleet.filter(|_| known) {
            Some((seen, at)) => (Some(seen), now.since(at) >= CLIENTS_VALID_FOR),
            None => (None, true),
        }
    }

    /// Whether the last CLIENT LIST showed sentinels of another fleet.
    pub(crate) fn has_other_fleet(&self) -> bool {
        self.other_fleet.is_some_and(|(seen, _)| seen)
    }

    pub(super) fn note_other_fleet(&mut self, now: Instant, seen: bool) {
        self.other_fleet = Some((seen, now));
    }

    /// Stores a new verdict and returns whether it changed. `facts` is `None` while the server does not
    /// answer.
    pub(super) fn update(&mut self, facts: Option<&InstanceInfo>, verdict: Verdict, proven: bool) -> bool {
        let changed = std::mem::discriminant(&self.verdict) != std::mem::discriminant(&verdict);
        if let Some(facts) = facts {
            if !self.describes(facts) {
                let (run_id, first_seen) = (facts.run_id.clone(), Some(facts.asked_at));
                *self = Ownership { run_id, first_seen, ..Ownership::default() };
            }
            self.seen_empty = self.began_empty(facts);
            self.proven |= proven;
            if let Some(clients) = facts.connected_clients {
                self.too_many_clients = clients > CLIENTS_LISTED_MAX;
            }
        }
        self.verdict = verdict;
        changed
    }
}
