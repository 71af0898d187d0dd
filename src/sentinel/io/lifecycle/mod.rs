//! Start-up, planned stop, and the advice for a sentinel that must rejoin.

pub(super) mod identity;
pub(super) mod rejoin;
pub(super) mod restart;
pub(super) mod start;
pub(super) mod stopping;
