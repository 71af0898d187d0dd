//! What the dialog of an action states before the operator confirms it.

use super::{fold, instance, policy};
use crate::base::model::explain::Explanation;
use crate::base::model::status::{GroupStatus, Status};
use crate::monitoring::status::usage::{size, with_sizes};
use serde::Serialize;

/// The blockers of an automatic failover that also stop a requested one.
const OBSTACLES: &[&str] = &["promotion-rule", "successor", "max-loss"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Switchover,
    Pause,
    Resume,
    Acknowledge,
}

impl Action {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "switchover" => Some(Action::Switchover),
            "pause" => Some(Action::Pause),
            "resume" => Some(Action::Resume),
            "acknowledge" => Some(Action::Acknowledge),
            _ => None,
        }
    }
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Confirmation {
    text: String,
    warnings: Vec<String>,
    /// The address and the label of each replica that a switchover can name.
    replicas: Vec<(String, String)>,
    /// A hash of the facts behind the text. The action is refused if it has changed.
    pub state: String,
}

impl Confirmation {
    pub(crate) fn of_fleet(status: &Status) -> Self {
        Confirmation {
            text: "Automatic failovers are held when many groups lose their masters together. Acknowledge when you \
                   know that the machines failed, not the network."
                .to_owned(),
            warnings: Vec::from_iter(status.held.as_ref().map(|held| format!("Held: {}.", held.reason))),
            state: fold::id(&format!("{:?}", status.held.as_ref().map(|held| held.since_ms))),
            ..Confirmation::default()
        }
    }

    pub(crate) fn of_group(action: Action, group: &GroupStatus, explanation: &Explanation) -> Self {
        let is_lost = explanation.master_lost;
        let text = match action {
            Action::Switchover if is_lost => "A replica replaces the master without a handover.",
            Action::Switchover => {
                "Writes pause briefly while the new master catches up and takes over. No acknowledged write is lost. \
                 On timeout, the old master continues."
            }
            Action::Pause => {
                "No automatic failover of this group until the period ends or an operator resumes it."
            }
            Action::Resume => "Automatic failovers are possible again at once.",
            Action::Acknowledge => {
                "Confirm that the cause is fixed. The next failure will trigger a failover without delay."
            }
        };
        Confirmation {
            text: text.to_owned(),
            warnings: warnings(action, group, explanation).iter().map(|text| with_sizes(text)).collect(),
            replicas: replicas(group, explanation),
            state: state(group, explanation),
        }
    }
}

fn warnings(action: Action, group: &GroupStatus, explanation: &Explanation) -> Vec<String> {
    let mut warnings = Vec::new();
    if !explanation.fresh {
        warnings
            .push("This sentinel has no contact with a majority, so its view may be outdated.".to_owned());
    }
    if let Some(pause) = group.policy.paused.as_ref().filter(|_| action == Action::Pause) {
        warnings.push(policy::describe("This replaces the maintenance that lasts", pause));
    }
    if !explanation.master_lost {
        return warnings;
    }
    let state = if group.master.reachable { "does not serve" } else { "is down" };
    let lost = format!("The master {} {state}", explanation.master);
    if action == Action::Pause {
        warnings.push(format!("{lost}, and nothing replaces it during the maintenance."));
        return warnings;
    }
    let loss = explanation.expected_loss();
    warnings.push(format!("{lost}. A failover loses the writes that no replica has. Expected loss: {loss}."));
    let obstacles = explanation.blockers.iter().filter(|blocker| OBSTACLES.contains(&blocker.what.as_str()));
    warnings.extend(obstacles.map(|blocker| format!("A failover would be refused: {}.", blocker.reason)));
    warnings
}

fn replicas(group: &GroupStatus, explanation: &Explanation) -> Vec<(String, String)> {
    let labelled = group.replicas.iter().map(|replica| {
        let address = &replica.address;
        let candidate = explanation.candidates.iter().find(|candidate| candidate.address == *address);
        // While the master writes, the offsets differ only because they were read at different times.
        let behind =
            candidate.and_then(|it| it.behind_bytes).filter(|bytes| explanation.master_lost && *bytes > 0);
        let behind = behind.map_or(String::new(), |bytes| format!(", {} behind", size(bytes)));
        (address.to_string(), format!("{address} ({}{behind})", instance::state(replica, "replica").1))
    });
    labelled.collect()
}

/// The explanation is newer than the snapshot, so both count.
fn state(group: &GroupStatus, explanation: &Explanation) -> String {
    let policy = &group.policy;
    // Replicas may still be reading the stream of a lost master. Only the magnitude of the loss has to be the same.
    let loss = explanation.master_lost.then_some(explanation.loss_bytes.map(u64::checked_ilog2));
    let master = (&explanation.master, explanation.epoch, loss);
    let holds = (&policy.paused, explanation.is_blocked_by("pause"), policy.flapping);
    fold::id(&format!("{master:?} {holds:?}"))
}
