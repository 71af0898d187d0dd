//! Tests of slot copies that are replayed into a second keyspace.
