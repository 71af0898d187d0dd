//! One failover, from its trigger to the switch. `group` decides the order in which these rules run, and `roles` sends
//! their commands.
//!
//! | stage | file | job |
//! |---|---|---|
//! | before | `trigger` | decides that a failover is due, or why it is refused |
//! | | `retry` | backoff, and attempts that would fail again |
//! | | `limits`, `maintenance` | the blast-radius guard; expiry of maintenance |
//! | | `preview`, `loss` | what a failover would choose and lose |
//! | | `refusal` | why a failover does not happen, and what an operator can do |
//! | | `external`, `unknown_master` | a role change made by someone else; a master that was never seen |
//! | | `modified_master` | a master whose data files changed while it was stopped |
//! | | `aof_restart` | a stock master that keeps its role after a restart from its append-only file |
//! | during | `attempt` | runs the phases of the open failover |
//! | | `pre_hook` | calls the pre-failover hook |
//! | | `freeze` | stops the old master and the replicas |
//! | | `selection`, `next_step` | whether to wait, keep the master, promote or refuse |
//! | | `successor`, `promotion` | which replica, and the last checks before it is proposed |
//! | | `catch_up` | copies writes that only an ineligible replica holds |
//! | | `differing_replica` | avoids promoting a replica that failed its verification or cannot write |
//! | | `forced` | the choice and the retries of a forced failover |
//! | planned | `switchover/` | moves the role of a working master |

pub(crate) mod aof_restart;
pub(crate) mod attempt;
mod catch_up;
pub(crate) mod differing_replica;
mod external;
mod forced;
mod freeze;
pub(crate) mod limits;
pub(crate) mod loss;
pub(crate) mod maintenance;
pub(crate) mod modified_master;
mod next_step;
pub(crate) mod pre_hook;
pub(crate) mod preview;
mod promotion;
pub(crate) mod refusal;
pub(crate) mod restarted_master;
pub(crate) mod retry;
mod selection;
pub(crate) mod successor;
pub(crate) mod switchover;
pub(crate) mod trigger;
pub(crate) mod unknown_master;
