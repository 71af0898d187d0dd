//! Commands that read the state of a running fleet.

pub(super) mod explain;
pub(super) mod forecast;
pub(super) mod incidents;
pub(super) mod status;
pub(super) mod watch;
