//! Services that every daemon process needs: logging, signals, clocks, systemd and memory accounting.

pub mod allocator;
pub(crate) mod closer;
pub(crate) mod log_lines;
pub(crate) mod logging;
pub(crate) mod machine;
mod mappings;
pub mod memory_meter;
pub(crate) mod memory_room;
pub(crate) mod panics;
pub(crate) mod pid_file;
pub(crate) mod program_pages;
pub(crate) mod reload;
pub(crate) mod shutdown;
pub(crate) mod stored_listener;
pub(crate) mod systemd;
pub(crate) mod timer;

/// Defined in `io::net`, so that `lock` does not depend on this module.
pub mod clock {
    pub(crate) use crate::io::net::clock::wall_micros;
    pub use crate::io::net::clock::{mono, now};
}
