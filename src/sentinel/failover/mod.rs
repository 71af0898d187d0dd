//! One failover, from its trigger to the switch. `group` decides the order in which these rules run, and `roles` sends
//! their commands.
//!
//! | stage | file | job |
//! |---|---|---|
//! | choice | `decide` | whether to wait, keep the master, promote a replica, catch up or refuse |
//! | | `copies`, `next_step` | its input and its output |
//! | | `successor`, `differing_replica` | rank the replicas |
//! | | `restarted_master`, `aof_restart`, `modified_master`, `unknown_master` | what is known of the master |
//! | | `loss`, `risk` | what a choice would lose |
//! | | `preview` | the choice with the last INFO, for the trigger, the forecast, `EXPLAIN` and the remedies |
//! | | `refusal` | explains a refusal, and what an operator can do |
//! | before | `trigger` | begins a failover that is due |
//! | | `retry` | backoff, and attempts that would fail again |
//! | | `limits`, `maintenance` | the blast-radius guard; expiry of maintenance |
//! | | `external` | a role change made by someone else |
//! | during | `attempt` | the states of the open failover |
//! | | `pre_hook` | calls the pre-failover hook |
//! | | `freeze` | stops the old master and the replicas |
//! | | `kept_master`, `promotion`, `catch_up` | carry out the choice |
//! | | `injected_bugs` | falsifies the choice for the simulator |
//! | planned | `switchover/` | moves the role of a working master |

pub(crate) mod aof_restart;
pub(crate) mod attempt;
mod catch_up;
pub(crate) mod copies;
mod decide;
pub(crate) mod differing_replica;
mod external;
mod freeze;
mod injected_bugs;
mod kept_master;
pub(crate) mod limits;
pub(crate) mod loss;
pub(crate) mod maintenance;
pub(crate) mod modified_master;
pub(crate) mod next_step;
pub(crate) mod pre_hook;
pub(crate) mod preview;
mod promotion;
pub(crate) mod refusal;
pub(crate) mod restarted_master;
pub(crate) mod retry;
mod risk;
pub(crate) mod successor;
pub(crate) mod switchover;
pub(crate) mod trigger;
pub(crate) mod unknown_master;
