//! The records of observe mode: what the fleet would do to a group now, and what happened instead. They are
//! committed so that each is reported once, and so that a new leader can complete a comparison.

use super::Group;
use super::events::{EventWriter, detail};
use crate::base::model::event::EventKind;
use crate::base::model::{Address, Epoch};
use serde::{Deserialize, Serialize};

/// An action that the fleet would take if it were not observing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedAction {
    pub(crate) kind: EventKind,
    pub(crate) instance: Address,
    pub(crate) text: String,
    /// The replica that a failover would promote.
    pub(crate) successor: Option<Address>,
    /// When it was first committed. 0 in a proposal.
    pub(crate) since_ms: u64,
}

impl PlannedAction {
    pub(crate) fn is_about_failover(&self) -> bool {
        self.kind != EventKind::WouldReconfigure
    }

    /// The details of a failover change while the master is down, but it remains the same action.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.kind == other.kind
            && self.instance == other.instance
            && (self.is_about_failover() || self.text == other.text)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Observation {
    /// Replaces the group's planned actions.
    Planned(Vec<PlannedAction>),
    /// The process at this address is the master now. It may be a restarted one at the old address.
    Master(Address),
}

impl Group {
    /// `epoch` is the epoch of this log entry.
    pub(super) fn apply_observation(
        &mut self,
        epoch: Epoch,
        observation: &Observation,
        writer: &mut EventWriter<'_>,
    ) {
        match observation {
            Observation::Planned(actions) => self.replace_planned(actions, writer),
            Observation::Master(address) if self.knows(address) && epoch > self.last_epoch => {
                let outcome = match *address == self.master {
                    true => "the restarted server stays master".to_owned(),
                    false => format!("{address} was promoted"),
                };
                self.emit_outcome(&outcome, Some(address), writer);
                self.planned.clear();
                self.forget_master(writer.rules);
                if *address == self.master {
                    (self.epoch, self.last_epoch) = (epoch, epoch);
                } else {
                    self.relocate(epoch, address, writer);
                }
            }
            Observation::Master(_) => {}
        }
    }

    fn replace_planned(&mut self, actions: &[PlannedAction], writer: &mut EventWriter<'_>) {
        let has_failover = |actions: &[PlannedAction]| actions.iter().any(PlannedAction::is_about_failover);
        if has_failover(&self.planned) && !has_failover(actions) {
            self.emit_outcome("the master is back and was not replaced", None, writer);
        }
        let before = std::mem::take(&mut self.planned);
        for action in actions {
            let known = before.iter().find(|known| known.is_same(action));
            if known.is_none() {
                let event =
                    writer.instance(action.kind, self, &action.instance, &format!("#{}", action.text));
                if let Some(successor) = &action.successor {
                    detail(event, "successor", successor);
                }
            }
            let new = || PlannedAction { since_ms: writer.at_ms, ..action.clone() };
            self.planned.push(known.cloned().unwrap_or_else(new));
        }
    }

    /// Compares what happened with the failover that was planned or refused.
    fn emit_outcome(&self, outcome: &str, master: Option<&Address>, writer: &mut EventWriter<'_>) {
        let find = |kind| self.planned.iter().find(|action| action.kind == kind);
        let planned = find(EventKind::WouldFailover).or_else(|| find(EventKind::WouldRefuse));
        let earlier_ms = planned.map_or(0, |action| writer.at_ms.saturating_sub(action.since_ms));
        let comparison = match planned {
            None => "Vedette saw no reason for a failover".to_owned(),
            Some(action) if action.kind == EventKind::WouldRefuse => {
                format!("Vedette would have refused a failover {earlier_ms} ms earlier")
            }
            Some(action) => {
                let choice = match &action.successor {
                    None => String::new(),
                    Some(successor) if Some(successor) == master => ", to the same replica".to_owned(),
                    Some(successor) => format!(", to {successor}"),
                };
                format!("Vedette would have started a failover {earlier_ms} ms earlier{choice}")
            }
        };
        let text = format!("{outcome}; {comparison}");
        let event = writer.master(EventKind::ObservedOutcome, self, &self.master, &format!("#{text}"));
        if planned.is_some() {
            detail(event, "earlier_ms", earlier_ms);
        }
    }
}
