//! The steps of the sentinel loop: collects inputs, passes them to the core, and executes its actions.

mod actions;
pub(super) mod batch;
pub(super) mod drills;
mod hooks;
mod housekeeping;
mod links;
pub(super) mod log_writer;
pub(super) mod sources;
pub(super) mod verify;
