//! Upkeep of a group that has a working master. `group` decides the order in which these rules run.
//!
//! | file | job |
//! |---|---|
//! | `lease/` | grants the write lease of a bundled master |
//! | `min_replicas` | manages `min-replicas-to-write` on a stock master |
//! | `sync_set`, `master_sample` | which replicas count for WAIT and promotion; when one has caught up |
//! | `acknowledgements` | connected replicas that do not acknowledge writes |
//! | `wait_usage` | whether clients call WAIT on a stock master |
//! | `durability`, `durability_replies` | the mode of the next sync set; the reply to a change of mode |
//! | `reconcile`, `persist_role` | repoints replicas and demotes old masters; CONFIG REWRITE |
//! | `discovery`, `expiry`, `reset` | adds replicas; removes them; protects them from SENTINEL RESET |
//! | `foreign_data`, `rogue_master` | reports servers whose data must not be overwritten |
//! | `retired` | old masters that run again after they have left the group |
//! | `refusals/` | commands that a server refuses |
//! | `stock_settings`, `setting_checks` | applies shared settings to stock servers; lets them validate a change |
//! | `script_kill` | kills a script that blocks a server |
//! | `release` | ends the supervision of a removed group's servers |

mod acknowledgements;
mod client_drain;
pub(crate) mod discovery;
pub(crate) mod durability;
pub(crate) mod durability_replies;
pub(crate) mod expiry;
pub(crate) mod foreign_data;
pub(crate) mod lease;
pub(crate) mod master_sample;
pub mod min_replicas;
pub(crate) mod persist_role;
pub(crate) mod reconcile;
pub(crate) mod refusals;
pub(crate) mod release;
pub(crate) mod reset;
pub(crate) mod retired;
pub(crate) mod rogue_master;
pub(crate) mod script_kill;
pub(crate) mod setting_checks;
pub(crate) mod standby_lag;
pub(crate) mod stock_settings;
pub(crate) mod sync_set;
pub(crate) mod wait_usage;
