//! Sockets, files, secrets and the process itself, for all daemons and commands.

pub mod disk;
pub mod net;
pub mod process;
pub mod secrets;
