//! The rules for a master that is running out of memory. Both are notices, because no failure is any worse for it.

use super::{Problem, ProblemKind};
use crate::base::model::server_stats::NEAR_LIMIT_PERCENT;
use crate::base::model::status::GroupStatus;

/// Without a limit. A snapshot or a full sync can need as much again.
const MACHINE_PERCENT_MAX: u128 = 40;

pub(super) fn problem(group: &GroupStatus) -> Option<Problem> {
    let (address, stats) = (&group.master.address, group.master.stats.as_ref()?);
    let memory = &stats.memory;
    let used = u128::from(memory.used_bytes?);
    // The evidence names no exact figure, which would change the problem at every reading.
    let (kind, state) = match memory.limit_bytes {
        Some(_) if !stats.evicts() && stats.is_near_memory_limit() => (
            ProblemKind::MemoryNearLimit,
            format!("uses over {NEAR_LIMIT_PERCENT}% of its maxmemory, and will refuse writes at that limit"),
        ),
        None if used * 100 > MACHINE_PERCENT_MAX * u128::from(memory.machine_bytes?) => (
            ProblemKind::NoMemoryLimit,
            format!("has no maxmemory, and uses over {MACHINE_PERCENT_MAX}% of its machine's memory"),
        ),
        _ => return None,
    };
    let problem = Problem::new(kind, &group.name, format!("The master {address} {state}."));
    Some(Problem { servers: vec![address.clone()], ..problem })
}
