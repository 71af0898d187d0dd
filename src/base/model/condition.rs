//! A condition of a guarantee that a group does not meet.

use super::Address;
use super::named::Named;
use super::problems::ProblemKind;
use super::remedy::Step;
use serde::{Deserialize, Serialize};

/// Why the servers that `identical-data` names are not copied from.
pub(crate) const DIFFERENT_DATA: &str = "had different data in the last verification";
/// The text of that condition once an operator has decided which side is right.
pub(crate) const CHOSEN_DATA: &str =
    "an operator promoted the master, and replicas still hold different data";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingCondition {
    /// A stable name, such as `require-supervision`. A group lists each name at most once.
    pub name: Named<ProblemKind>,
    /// Such as `P12`.
    pub guarantee: String,
    /// Empty if the condition is about the group as a whole.
    pub servers: Vec<Address>,
    pub problem: String,
    pub remedy: String,
    /// The values behind `remedy`. Only within the sentinel.
    #[serde(skip)]
    pub(crate) steps: Vec<Step>,
    /// The group is unhealthy because of it. Otherwise it is a warning.
    pub critical: bool,
}

impl MissingCondition {
    pub(crate) fn with_steps(self, steps: Vec<Step>) -> Self {
        MissingCondition { remedy: Vec::from_iter(steps.iter().map(Step::clause)).join("; "), steps, ..self }
    }
}
