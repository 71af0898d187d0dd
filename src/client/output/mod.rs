//! Text and terminal output that several commands share.

pub(crate) mod cluster;
mod cluster_screen;
pub(crate) mod events;
mod problems;
pub(crate) mod render;
pub(crate) mod screen;
pub(crate) mod summary;
pub(crate) mod wrap;
