//! `vedette verify`: the servers' checksums, and the command on real processes.

mod checksums;
mod command;
