//! Tests mutual exclusion and fencing tokens in a simulation, and `vedette lock` on real servers.

mod processes;
mod simulation;
mod world;
