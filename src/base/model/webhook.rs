//! Webhook delivery state. The delivering node replicates its progress so that the next owner resumes where
//! it stopped.

use crate::base::model::event::Event;
use serde::{Deserialize, Serialize};

/// Dead letters kept per webhook; the oldest go first.
pub(crate) const DEAD_LETTERS_MAX: usize = 100;
/// Maximum stored length of a failure reason.
pub(crate) const REASON_BYTES_MAX: usize = 256;

/// An event that could not be delivered, with the reason. It can be replayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    pub event: Event,
    pub why: String,
}

/// A webhook's delivery progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub webhook: String,
    /// Every event up to this ID was delivered, filtered out or abandoned.
    pub up_to: u64,
    /// Events abandoned since the last progress report.
    pub dead: Vec<DeadLetter>,
    /// Number of further abandoned events that are no longer stored.
    pub lost: u64,
    /// Replayed events that need no further delivery.
    pub replayed: Vec<u64>,
    /// Set, with the reason, if the receiver asked for no more deliveries.
    pub disabled: Option<String>,
}

/// Truncates a reason to the maximum stored length.
pub(crate) fn shorten(reason: &str) -> String {
    let mut end = reason.len().min(REASON_BYTES_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    reason[..end].to_owned()
}

/// The state sent to the node that delivers a webhook, on assignment and after every change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookAssignment {
    /// Events from this id on are still to be delivered.
    pub from: u64,
    /// Set if the receiver asked for no more deliveries and no operator has re-enabled the webhook.
    pub disabled: Option<String>,
    /// Events to be delivered again, under their old ids.
    pub replay: Vec<Event>,
    /// An operator just made a request, so pending retries run immediately.
    pub wake: bool,
}
