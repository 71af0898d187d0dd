//! Defers the reply to a command that sets a synchronous mode until the mode is in force, because a client takes
//! OK to mean that its next write is protected.

use crate::base::model::Durability;
use crate::base::model::safeguard::Safeguard;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::group::DURABILITY;
use crate::sentinel::ledger::{ClusterDecision, Group, Ledger};

/// A follower waits 5 s for the leader's reply, and a cluster command can take 1 s before it is proposed.
const WAIT_LIMIT: Duration = Duration::from_millis(3500);
/// Further commands get their error without waiting.
const WAITING_MAX: usize = 1024;

/// The mode that a command asks for, and the groups that must apply it.
#[derive(Debug)]
pub(crate) struct ModeChange {
    groups: Vec<String>,
    mode: Durability,
}

impl ModeChange {
    pub(crate) fn from_options(group: &str, options: &[(String, String)]) -> Option<Self> {
        let (_, mode) = options.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(DURABILITY))?;
        Some(ModeChange { groups: vec![group.to_owned()], mode: mode.parse().ok()? })
    }

    pub(crate) fn from_decisions(ledger: &Ledger, decisions: &[Decision]) -> Option<Self> {
        decisions.iter().find_map(|decision| match decision {
            Decision::Set { group, options } => Self::from_options(group, options),
            Decision::Cluster(ClusterDecision::SetDurability { cluster, durability: Some(mode), .. }) => {
                let shards = ledger.clusters.get(cluster)?.map.shards.iter();
                Some(ModeChange { groups: shards.map(|shard| shard.name.clone()).collect(), mode: *mode })
            }
            _ => None,
        })
    }

    /// The reply, or `None` while it is too early for one.
    fn outcome(&self, ledger: &Ledger, is_overdue: bool) -> Option<Result<(), String>> {
        let mode = self.mode;
        let mut pending = None;
        for name in &self.groups {
            let Some(group) = ledger.group(name) else {
                return Some(Err(format!("ERR '{name}' was removed before durability {mode} was in force")));
            };
            if group.settings.durability < mode {
                return Some(Err(format!(
                    "ERR another command set the durability of '{name}' to {} before {mode} was in force",
                    group.settings.durability
                )));
            }
            if group.certain_durability() < mode && Safeguard::DurabilityInForce.is_enabled() {
                pending.get_or_insert(group);
            }
        }
        match pending {
            None => Some(Ok(())),
            Some(group) => is_overdue.then(|| Err(not_in_force(group, mode))),
        }
    }
}

fn not_in_force(group: &Group, mode: Durability) -> String {
    let unconfirmed = || format!("{} and its replicas have not confirmed it", group.master);
    format!(
        "TRYAGAIN durability {mode} is stored for '{}' but not in force yet, so writes may still be {}; it takes effect \
         as soon as possible, and the same command then answers OK: {}",
        group.name,
        group.certain_durability(),
        group.durability_refusal.clone().unwrap_or_else(unconfirmed)
    )
}

/// The outcome depends only on the ledger, so a reply stays correct if this sentinel stops leading.
#[derive(Debug, Default)]
pub(crate) struct DurabilityReplies {
    waiting: Vec<(ModeChange, ReplyTo, Instant)>,
}

impl DurabilityReplies {
    pub(crate) fn answer_when_in_force(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        change: ModeChange,
        reply_to: ReplyTo,
        commit_latency: Duration,
        actions: &mut Vec<Action>,
    ) {
        match change.outcome(ledger, self.waiting.len() >= WAITING_MAX) {
            Some(outcome) => reply_to.answer(outcome.err().as_deref(), actions),
            // The follower's timeout also covers the commit and a round trip.
            None => {
                self.waiting.push((change, reply_to, now + WAIT_LIMIT.saturating_sub(commit_latency * 2)))
            }
        }
    }

    pub(crate) fn answer_due(&mut self, now: Instant, ledger: &Ledger, actions: &mut Vec<Action>) {
        self.waiting.retain(|(change, reply_to, until)| {
            let Some(outcome) = change.outcome(ledger, now >= *until) else { return true };
            reply_to.answer(outcome.err().as_deref(), actions);
            false
        });
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.waiting.iter().map(|(_, _, until)| *until).min()
    }
}
