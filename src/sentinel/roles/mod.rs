//! The one owner of the servers' roles. A [`Wanted`] state says what a server should be, and [`RoleSender`] sends the
//! commands that make it so. No code outside this folder builds a request that changes a role, pauses writes or
//! disconnects clients, which `tests/quick/layers` checks.
//!
//! Outside a failover attempt, [`RoleTable`] gives each server's wanted state, and the leader sends the difference from
//! the server's INFO. Nothing has to be undone explicitly: once a row no longer matches, a later one does. During an
//! attempt, its current step names the wanted states instead.
//!
//! | file | job |
//! |---|---|
//! | `wanted` | the states, and the commands for each on a bundled and on a stock server |
//! | `table` | the wanted state of each server outside an attempt |
//! | `outage` | the table's rows for stock servers while a failover is held or refused |
//! | `sender` | sends and repeats the commands |
//! | `repoint` | lets replicas follow the master, limits their full syncs, and ends the failover |
//! | `pause` | the write pause of a switchover |
//! | `demotion`, `client_drain` | spares the slow readers of a demoted stock master, and disconnects the clients that are left |
//! | `persist_role`, `min_replicas` | a stock server's configuration file and its `min-replicas-to-write` |
//! | `start_role` | makes a stock master start as a replica |
//! | `retired` | old masters that run again after they have left the group |
//! | `release` | ends the supervision of a removed group's servers |

mod client_drain;
mod demotion;
pub(crate) mod min_replicas;
mod outage;
mod pause;
mod persist_role;
pub(crate) mod release;
mod repoint;
pub(crate) mod retired;
mod sender;
mod start_role;
mod table;
#[cfg(test)]
mod tests;
mod wanted;

pub(crate) use outage::OutageWatch;
pub(crate) use pause::WritePause;
pub(crate) use persist_role::persist_role;
pub(crate) use repoint::Repointer;
pub(crate) use sender::{CORRECTION_INTERVAL, Delivery, RoleSender};
pub(crate) use table::RoleTable;
pub(crate) use wanted::Wanted;
