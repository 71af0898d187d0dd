//! The list of problems: every reason for which clients cannot write or protection is not in force. The health
//! verdict, the status page, the metrics and the alerts all derive from it.

mod tracker;

pub(crate) use tracker::Tracker;

use super::Address;
use super::status::Status;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Ordered from the least to the most severe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    /// Advice, or a deliberate choice. The status stays healthy and nobody is paged.
    Notice,
    /// Promised protection is not in force.
    #[default]
    Warning,
    /// Clients cannot write, or data is at risk.
    Critical,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Problem {
    /// `KIND` or `KIND/SUBJECT`. The same on every sentinel.
    pub key: String,
    /// A stable name from the catalogue.
    pub kind: String,
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Address>,
    /// When this sentinel first saw it, in milliseconds since the Unix epoch. 0 if that is unknown.
    pub since_ms: u64,
    /// Full sentences.
    pub evidence: String,
    /// Full sentences, with the safe step first.
    pub remedy: String,
    /// The complete command lines that the remedy prints, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
}

impl Problem {
    /// Whether it makes the status unhealthy and raises an alert.
    pub fn is_unhealthy(&self) -> bool {
        self.severity > Severity::Notice
    }
}

/// The problems of a snapshot, most severe first.
pub fn of(status: &Status) -> Cow<'_, [Problem]> {
    Cow::Borrowed(&status.problems)
}
