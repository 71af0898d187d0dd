//! One failover, from its trigger to the switch. `group` decides the order in which these rules run.
//!
//! | stage | file | job |
//! |---|---|---|
//! | before | `trigger` | decides that a failover is due, or why it is refused |
//! | | `retry` | backoff, and attempts that would fail again |
//! | | `limits`, `maintenance` | the failover limit and the blast-radius guard; expiry of maintenance |
//! | | `hold_replicas` | protects the data while a failover is held back |
//! | | `preview`, `loss` | what a failover would choose and lose |
//! | | `lossless` | whether restarted servers have every write of a synchronous group |
//! | | `external`, `unknown_master` | a role change made by someone else; a master that was never seen |
//! | | `modified_master` | a master whose data files changed while it was stopped |
//! | during | `attempt` | runs the phases of the open failover |
//! | | `pre_hook` | calls the pre-failover hook |
//! | | `freeze` | stops the old master and the replicas |
//! | | `selection`, `successor` | when to choose, and which replica |
//! | | `catch_up` | copies writes that only an ineligible replica holds |
//! | | `differing_replica` | avoids promoting a replica that failed its verification or cannot write |
//! | | `forced` | the choice and the retries of a forced failover |
//! | planned | `switchover/` | moves the role of a working master |

pub(crate) mod attempt;
mod catch_up;
pub(crate) mod differing_replica;
mod external;
mod forced;
mod freeze;
pub(crate) mod hold_replicas;
pub(crate) mod limits;
pub(crate) mod loss;
mod lossless;
pub(crate) mod maintenance;
pub(crate) mod modified_master;
pub(crate) mod pre_hook;
pub(crate) mod preview;
pub(crate) mod refusal;
mod restarted_master;
pub(crate) mod retry;
mod selection;
pub(crate) mod successor;
pub(crate) mod switchover;
pub(crate) mod trigger;
pub(crate) mod unknown_master;
