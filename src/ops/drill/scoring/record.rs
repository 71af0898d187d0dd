//! Data collected during a drill. Times are microseconds since the start of the record.

use super::LossRule;
use crate::base::model::Address;
use crate::base::model::drill::Scenario;
use crate::base::model::durability::Durability;
use crate::base::model::event::Event;
use std::collections::BTreeSet;

/// One write of the canary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// The written value, unique within the drill. 0 if no server was available.
    pub number: u64,
    pub sent_us: u64,
    /// When the success reply arrived.
    pub acknowledged_us: Option<u64>,
    /// Index in `Record::servers` of the server that received the write.
    pub server: usize,
    /// The replica count that WAIT returned, and the time of its reply.
    pub replicas: Option<(usize, u64)>,
    /// The error code, or the reason why there was no reply.
    pub error: Option<String>,
}

/// The contents of one data server after the drill.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holding {
    pub server: usize,
    /// The canary's write numbers that the server holds. `None` if it could not be read.
    pub numbers: Option<BTreeSet<u64>>,
    /// How many members of the baseline set the server holds. The set is written before the drill and must
    /// survive it.
    pub baseline: Option<u64>,
    /// The server reports the master role.
    pub is_master: bool,
}

/// The input of a drill's evaluation.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub id: u64,
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    pub live: bool,
    pub slo_gap_ms: Option<u64>,
    pub down_after_ms: u64,
    /// Number of replicas that must have a write for it to survive a failover.
    pub sync_quorum: usize,
    /// The mode in force when the drill began.
    pub durability: Durability,
    pub replicas: usize,
    pub sentinels: usize,
    /// Milliseconds since the Unix epoch when the record began.
    pub started_ms: u64,
    pub fault_us: Option<u64>,
    pub ended_us: u64,
    /// Every data server seen during the drill.
    pub servers: Vec<Address>,
    pub old_master: Address,
    pub attempts: Vec<Attempt>,
    /// The group's committed events since the record began, with the leader's wall-clock timestamps.
    pub events: Vec<Event>,
    /// When the fleet had fully recovered.
    pub in_sync_us: Option<u64>,
    /// Reasons why the fleet has not recovered.
    pub doubts: Vec<String>,
    /// The master that each sentinel reports at the end.
    pub named: Vec<(Address, Option<Address>)>,
    pub holdings: Vec<Holding>,
    /// Number of members written to the baseline set before the drill.
    pub baseline: u64,
    /// Writes that the old master acknowledged after its successor was published. `None` if no client kept
    /// writing to it.
    pub late_acknowledged: Option<u64>,
    /// Result of switching back to the old master, if requested.
    pub returned: Option<Result<(), String>>,
    /// Why the drill did not finish.
    pub error: Option<String>,
    pub version: String,
}

impl Record {
    pub(crate) fn loss_rule(&self) -> LossRule {
        LossRule::new(self.durability, self.sync_quorum)
    }
}
