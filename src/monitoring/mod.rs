//! What operators see of a fleet: alerts, metrics and the status page. It does no I/O.

pub mod alerts;
pub mod status;
