//! Cluster mode on real processes.
