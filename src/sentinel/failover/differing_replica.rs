//! A replica that `vedette verify` found different has the newest writes. They may be confirmed, so another replica
//! can be promoted only after copying them. That must be a partial sync: a full sync would copy the difference too.
//!
//! A replica whose disk refuses writes is avoided in the same way.

use super::copies::GroupCopies;
use super::successor::{self, Choice};
use crate::base::model::Address;
use crate::base::model::condition::DIFFERENT_DATA;

pub(crate) const REASON: &str = DIFFERENT_DATA;

pub(super) fn is_avoided(copies: &GroupCopies, address: &Address) -> bool {
    // A stock server that answers MISCONF serves no sync.
    let can_supply = copies.observed.info(address).is_some_and(|info| info.bundled.is_some());
    copies.observed.group.differs(address) || (can_supply && copies.disk_refuses_writes(address))
}

/// The best other replica that can catch up from the backlog of `avoided`.
pub(super) fn replacement(copies: &GroupCopies, avoided: &Address) -> Option<Address> {
    let group = copies.observed.group;
    let source = copies.replicas.get(avoided)?;
    let backlog_start = copies.observed.registry.get(avoided)?.last_known_info.as_ref()?.backlog_start?;
    let mut candidates = copies.replicas.clone();
    candidates.retain(|address, copy| {
        !group.differs(address)
            && (group.differs(avoided) || !copies.disk_refuses_writes(address))
            && !copy.apply_failed
            && copy.history == source.history
            && copy.offset >= backlog_start
            && copy.holds(group) < source.holds(group)
    });
    match successor::choose(group, &candidates, None, true) {
        Choice::Promote(address, _) => Some(address),
        Choice::NoCandidate(_) => None,
    }
}
