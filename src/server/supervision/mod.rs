//! Supervision by the sentinels: the state that they assign, and the orders that change it.

pub(crate) mod orders;
pub(crate) mod readiness;
pub mod state;
