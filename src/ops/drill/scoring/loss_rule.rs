//! Decides which of a drill's writes must survive the fault.

use super::Attempt;
use crate::base::model::durability::Durability;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LossRule {
    /// An asynchronous group must keep the writes that WAIT confirmed on this many replicas.
    Wait(usize),
    /// A synchronous group must keep every acknowledged write. The client sends no WAIT, which could hide an
    /// early reply.
    Acknowledged,
}

impl LossRule {
    pub(crate) fn new(durability: Durability, sync_quorum: usize) -> Self {
        if durability.is_async() { LossRule::Wait(sync_quorum.max(1)) } else { LossRule::Acknowledged }
    }

    /// The time from which the write must survive. `None` if it may be lost.
    pub(crate) fn confirmed_us(self, attempt: &Attempt) -> Option<u64> {
        let acknowledged_us = attempt.acknowledged_us?;
        match self {
            LossRule::Wait(quorum) => {
                attempt.replicas.filter(|(count, _)| *count >= quorum).map(|(_, at)| at)
            }
            LossRule::Acknowledged => Some(acknowledged_us),
        }
    }

    /// The word for the writes that must survive.
    pub(crate) fn adjective(self) -> &'static str {
        match self {
            LossRule::Wait(_) => "confirmed",
            LossRule::Acknowledged => "acknowledged",
        }
    }

    /// `confirmed by WAIT` or `acknowledged without WAIT`.
    pub(crate) fn criterion(self) -> &'static str {
        match self {
            LossRule::Wait(_) => "confirmed by WAIT",
            LossRule::Acknowledged => "acknowledged without WAIT",
        }
    }

    pub(super) fn description(self) -> String {
        match self {
            LossRule::Wait(quorum) => format!("every write confirmed by WAIT {quorum} must survive"),
            LossRule::Acknowledged => "every acknowledged write must survive, without WAIT".to_owned(),
        }
    }
}
