//! Runs the commands of the AOF at startup.
