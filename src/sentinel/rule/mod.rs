//! The interface between a rule and the sentinel that runs it. A rule reads a [`GroupView`] and writes to an
//! [`Output`]. It changes nothing else except its own state and the components that are passed to it.
//!
//! | file | job |
//! |---|---|
//! | `view` | [`GroupView`]: the committed state and the observations of one group |
//! | `output` | [`Output`]: decisions to propose, requests to send, and the time of the next check |
//! | `hold` | the guards that hold back an automatic action |

#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod hold;
mod output;
mod view;

pub(crate) use output::{CheckResult, Effect, Output};
pub(crate) use view::{GroupView, LeaderAuthority};
