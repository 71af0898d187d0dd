//! One sentinel's path to the receiver of one webhook: what it has tried, and with which result.

use super::NodeId;
use serde::{Deserialize, Serialize};

/// The detail of a `+webhook-test` that names the sentinel. Every sentinel sends a test that has it.
pub(crate) const TEST_SENDER: &str = "sender";

/// Part of the readiness report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhookPath {
    pub(crate) format: String,
    /// Of the URL in its `url-file`, to compare it with those of the other sentinels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) url_digest: Option<u32>,
    pub(crate) activity: Activity,
    /// Why the last connection check failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) connect_error: Option<String>,
    /// Why the last request failed. Only a later request clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request_error: Option<String>,
    /// The receiver refused that request in a way that does not pass by itself, as with status 403.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_refused: bool,
    /// Why the sender's events are waiting. Unlike `request_error`, this includes a receiver that asks for a pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sender_error: Option<String>,
    pub(crate) failures: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) test: Option<TestResult>,
}

impl WebhookPath {
    /// Why a request would fail now, as far as that is known.
    pub(crate) fn fault(&self) -> Option<&String> {
        self.connect_error.as_ref().or(self.request_error.as_ref().filter(|_| self.is_refused))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Activity {
    /// It is the sender, or still waits for the response to a request that it sent as the sender.
    Sending,
    /// It is the sender, and the receiver has rejected its message as invalid.
    Rejected,
    /// It is the sender, and its last request has failed.
    Failing,
    #[default]
    #[serde(other)]
    Standby,
}

/// The outcome of a sentinel's last attempt to send a `+webhook-test`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestResult {
    pub event: u64,
    pub error: Option<String>,
}

/// A path, as the status shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhookPathStatus {
    pub webhook: String,
    pub sentinel: NodeId,
    /// This sentinel delivers the webhook's events.
    pub is_sender: bool,
    /// Why it cannot connect, or else why its last request failed.
    pub error: Option<String>,
    pub test: Option<TestResult>,
}
