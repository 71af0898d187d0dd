//! A condition of a guarantee that a group does not meet.

use super::Address;
use serde::{Deserialize, Serialize};

/// The state of an otherwise healthy group that lacks a critical condition.
pub(crate) const PROTECTION_REDUCED: &str = "protection-reduced";
/// The condition that names the servers that a verification found different.
pub(crate) const IDENTICAL_DATA: &str = "identical-data";
/// The condition that a master lacks while an operator may choose its modified data.
pub(crate) const UNMODIFIED_MASTER: &str = "unmodified-master";
const SERVERS_NAMED_MAX: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MissingCondition {
    /// A stable name, such as `require-supervision`. A group lists each name at most once.
    pub name: String,
    /// Such as `P12`.
    pub guarantee: String,
    /// Empty if the condition is about the group as a whole.
    pub servers: Vec<Address>,
    pub problem: String,
    pub remedy: String,
    /// The group is unhealthy because of it. Otherwise it is a warning.
    pub critical: bool,
}

impl MissingCondition {
    /// The text for the command line and the status page.
    pub(crate) fn sentence(&self, group: &str) -> String {
        let mut servers: Vec<String> =
            self.servers.iter().take(SERVERS_NAMED_MAX).map(Address::to_string).collect();
        if self.servers.len() > servers.len() {
            servers.push(format!("and {} more", self.servers.len() - servers.len()));
        }
        let place = if servers.is_empty() { String::new() } else { format!(" at {}", servers.join(", ")) };
        format!("{group}{place}: {} (guarantee {}); {}.", self.problem, self.guarantee, self.remedy)
    }
}
