//! Applies the master's stream and snapshots.
