//! A fleet of child processes on this machine, for `vedette up` and for drills.

pub(crate) mod plan;
pub(crate) mod proxy;
pub(crate) mod supervisor;
