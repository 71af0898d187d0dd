//! Compatibility with Redis 8.8 and Valkey 9.1. Recorded replies and files are always checked. Comparisons
//! with the running servers are reported as skipped where those are not installed.

mod access_rules;
mod client_memory;
mod clients;
mod commands;
mod config;
mod hash_fields;
mod rdb;
pub mod streams;
mod transcript;
