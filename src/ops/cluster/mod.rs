//! Changes a cluster. `FleetClient::dry_run` and `submit` take a [`change::Change`], and `wait_until_serving` and
//! `wait_for_moves` wait for its effects.

pub(crate) mod change;
mod progress;
pub(crate) mod submit;
mod wait;
