//! What the process reports about itself: the status snapshot and warnings in the log.

pub(super) mod capacity;
pub(super) mod config_file;
pub(super) mod majority_warning;
pub(super) mod publisher;
pub(super) mod readiness;
