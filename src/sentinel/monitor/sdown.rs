//! Subjective failure detection: one sentinel's own assessment of one instance.

use super::instances::{Instance, PingError};
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;

/// Subjectively down: no valid reply for longer than down-after.
pub(crate) fn down(instance: &Instance, group: &Group, now: Instant) -> bool {
    instance.silence(now) > group.settings.down_after()
}

/// Refusing connections, or silent for longer than two replies or acknowledgements should take. Triggers closer
/// monitoring.
pub(crate) fn suspect(instance: &Instance, group: &Group, now: Instant) -> bool {
    instance.refused_since.is_some()
        || instance.silence(now) > suspect_after(group)
        || group.settings.host_timeout().is_some_and(|limit| instance.host_silence.is_suspect(limit))
}

/// Whether its host has stopped acknowledging, so that it is not merely slow.
pub(crate) fn is_host_lost(instance: &Instance, now: Instant) -> bool {
    instance.host_silence.lost_since(now).is_some()
}

/// Whether the instance answers but serves no clients: it is loading, busy, cannot write to disk, or is not a
/// master.
pub(crate) fn is_refusing_service(instance: &Instance) -> bool {
    service_refusal_reason(instance).is_some()
}

/// Why the instance serves no clients, if so.
pub(crate) fn service_refusal_reason(instance: &Instance) -> Option<&'static str> {
    match instance.complaint.filter(|_| instance.up())? {
        PingError::Loading => Some("it is loading its data set"),
        PingError::Busy => Some("it is busy running a script"),
        PingError::CannotPersist => Some("it cannot save to its disk and refuses writes"),
        PingError::NotMaster => Some("it is not a master"),
        PingError::AuthRefused | PingError::Tls(_) | PingError::Other | PingError::Rejected(_) => None,
    }
}

/// Whether this server's silence causes faster checks and a report to the leader. No write waits for a standby replica.
pub(crate) fn is_silence_reported(group: &Group, address: &Address) -> bool {
    !group.policy.instances.contains_key(address) && !group.is_replaced(address) && !group.is_standby(address)
}

/// The silence after which an instance is suspect.
pub(crate) fn suspect_after(group: &Group) -> Duration {
    (group.settings.down_after() / 2).min(Duration::from_secs(2))
}

/// Whether this replica certainly received data from the master within down-after. While such a replica is
/// reachable, the master is unreachable rather than down.
pub(crate) fn hears_master(instance: &Instance, group: &Group, now: Instant) -> bool {
    let follows = instance.current_info().is_some_and(|facts| facts.link_up && facts.follows(&group.master));
    follows && instance.streamed_at.is_some_and(|at| now.since(at) < group.settings.down_after())
}
