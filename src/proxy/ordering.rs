//! The order that a pipeline keeps across shards. A full order would cost a round trip for each request, so only the
//! commands that wake other clients wait for earlier writes: a job's data is stored before its name is pushed.

use super::commands::{Class, Signal};
use super::replies::Sequence;
use super::request::{Effect, Request};
use crate::base::resp::spec::{DENYOOM, RUNS_SCRIPT};

/// For each kind of request, the last position that a link may send now.
#[derive(Clone, Copy)]
pub(super) struct SendLimits {
    any: Sequence,
    element: Sequence,
    message: Sequence,
}

impl SendLimits {
    pub(super) fn up_to(any: Sequence) -> Self {
        SendLimits { any, element: any, message: any }
    }

    /// The limits that a link's unanswered requests put on the other links. Commands of one kind do not wait for each
    /// other, and elements do not wait for deletions or expiries, so that bulk loads stay parallel.
    pub(super) fn behind<'a>(requests: impl Iterator<Item = &'a Request>) -> Self {
        let mut limits = Self::up_to(Sequence::MAX);
        for Request { command, sequence, .. } in requests.filter(|request| request.effect == Effect::Recorded)
        {
            if command.signal() != Some(Signal::Message) {
                limits.message = limits.message.min(*sequence);
            }
            if command.signal().is_none()
                && (command.has_flag(DENYOOM | RUNS_SCRIPT) || command.class == Class::Exec)
            {
                limits.element = *sequence;
                break;
            }
        }
        limits
    }

    pub(super) fn min(self, other: Self) -> Self {
        SendLimits {
            any: self.any.min(other.any),
            element: self.element.min(other.element),
            message: self.message.min(other.message),
        }
    }

    #[inline]
    pub(super) fn allow(&self, request: &Request) -> bool {
        let limit = match request.command.signal() {
            None => self.any,
            Some(Signal::Element) => self.element,
            Some(Signal::Message) => self.message,
        };
        request.sequence <= limit
    }
}
