//! The ACL categories of SENTINEL and its subcommands. A data server needs them too, because one ACL file may
//! serve both.
//!
//! A subcommand with both read-only and mutating verbs is classified as mutating, and each read-only verb has its
//! own entry (`sentinel|drill|status`), so that new verbs are restricted by default.

/// Entries in `@admin @dangerous @slow`: every subcommand that changes the fleet, and those that Redis
/// Sentinel restricts.
pub(super) const ADMIN: &[&str] = &[
    "sentinel|acknowledge",
    "sentinel|ckquorum",
    "sentinel|config",
    "sentinel|debug",
    "sentinel|drill",
    "sentinel|failover",
    "sentinel|flushconfig",
    "sentinel|get-master-addr-by-name",
    "sentinel|get-primary-addr-by-name",
    "sentinel|help",
    "sentinel|info-cache",
    "sentinel|is-master-down-by-addr",
    "sentinel|is-primary-down-by-addr",
    "sentinel|master",
    "sentinel|masters",
    "sentinel|monitor",
    "sentinel|myid",
    "sentinel|pause",
    "sentinel|peer",
    "sentinel|pending-scripts",
    "sentinel|primaries",
    "sentinel|primary",
    "sentinel|remove",
    "sentinel|replicas",
    "sentinel|reset",
    "sentinel|resume",
    "sentinel|sentinels",
    "sentinel|set",
    "sentinel|simulate-failure",
    "sentinel|slaves",
    "sentinel|status",
    "sentinel|webhooks",
];

/// `@slow` only.
pub(super) const UNRESTRICTED: &[&str] = &[
    "sentinel",
    "sentinel|drill|list",
    "sentinel|drill|report",
    "sentinel|drill|status",
    "sentinel|explain",
    "sentinel|get-master-addr",
    "sentinel|get-primary-addr",
    "sentinel|incident",
    "sentinel|incidents",
    "sentinel|peers",
    "sentinel|vouch",
];
