//! Text and terminal output that several commands share.

pub(super) mod cluster;
mod cluster_screen;
pub(super) mod events;
mod problems;
pub(super) mod render;
pub(super) mod screen;
pub(super) mod summary;
pub(super) mod wrap;
