//! Assembles and drives the other parts: the command table, startup, timers and connections. No other folder
//! of the server imports this one.

pub(super) mod command_list;
mod connections;
mod schedule;
mod startup;
