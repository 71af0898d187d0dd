//! Upkeep of a group that has a working master. `group` decides the order in which these rules run.
//!
//! | file | job |
//! |---|---|
//! | `lease/` | grants the write lease of a bundled master |
//! | `sync_set`, `master_sample` | which replicas count for WAIT and promotion; when one has caught up |
//! | `acknowledgements` | connected replicas that do not acknowledge writes |
//! | `replica_count` | whether a stock master still has the replicas that it needs to take writes |
//! | `wait_usage` | whether clients call WAIT on a stock master |
//! | `durability`, `durability_replies` | the mode of the next sync set; the reply to a change of mode |
//! | `discovery`, `expiry`, `reset` | adds replicas; removes them; protects them from SENTINEL RESET |
//! | `foreign_data`, `rogue_master` | reports servers whose data must not be overwritten |
//! | `refusals/` | commands that a server refuses |
//! | `stock_settings`, `setting_checks` | applies shared settings to stock servers; lets them validate a change |
//! | `script_kill` | kills a script that blocks a server |

mod acknowledgements;
pub(crate) mod discovery;
pub(crate) mod durability;
pub(crate) mod durability_replies;
pub(crate) mod expiry;
pub(crate) mod foreign_data;
pub(crate) mod lag;
pub(crate) mod lease;
pub(crate) mod master_sample;
pub(crate) mod refusals;
pub(crate) mod replica_count;
pub(crate) mod reset;
pub(crate) mod rogue_master;
pub(crate) mod script_kill;
pub(crate) mod setting_checks;
pub(crate) mod stock_settings;
pub(crate) mod sync_set;
pub(crate) mod wait_usage;
