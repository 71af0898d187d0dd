//! Describes what a choice of `decide` may lose. The texts are those of `+data-loss-risk`.

use super::copies::GroupCopies;
use super::next_step::Request;
use super::{differing_replica, successor};
use crate::base::model::incident::format_byte_count;
use crate::base::model::{Address, Offset};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;

/// The writes that another replica has beyond a successor at `offset`.
pub(super) fn better_replica(copies: &GroupCopies, offset: Offset) -> Option<String> {
    let group = copies.observed.group;
    let held = copies.replicas.iter().filter_map(|(address, copy)| Some((copy.holds(group)?, address)));
    let (most, address) = held.max().filter(|(most, _)| *most > offset)?;
    let more = format!("{address} holds {} more", format_byte_count(most - offset));
    Some(match successor::ineligible_reason(group, address, &copies.replicas[address]) {
        Some(why) => format!("{more} but is ineligible for promotion ({why})"),
        None => more,
    })
}

/// A copy that will be overwritten although it holds writes that `chosen` lacks. `master` is the old master's copy, if it
/// was compared.
pub(super) fn newer_copy(
    copies: &GroupCopies,
    master: Option<&FrozenReplica>,
    chosen: &FrozenReplica,
) -> Option<String> {
    let group = copies.observed.group;
    let (had, has) = (master.and_then(|master| master.holds(group)), chosen.holds(group));
    if let Some((had, has)) = had.zip(has).filter(|(had, has)| had > has) {
        return Some(format!("{} holds {} more", group.master, format_byte_count(had - has)));
    }
    // Skip copies with the restarted master's replication ID: their writes are reported as divergent
    // writes when the master is resynced.
    let restarted = master.filter(|master| Some(&master.run_id) != group.run_id.as_ref());
    let mut all = copies.replicas.iter().chain(master.map(|master| (&group.master, master)));
    let (address, copy) = all.find(|(_, copy)| {
        restarted.is_none_or(|restarted| restarted.history != copy.history)
            && copy.beyond(group) > 0
            && copy.history != chosen.history
    })?;
    Some(format!(
        "{address} holds {} that were written under an externally promoted master",
        format_byte_count(copy.beyond(group))
    ))
}

/// Completes `risk`, which comes from the comparison with the other copies, with the risks of the successor itself.
pub(super) fn of_successor(
    group: &Group,
    request: Request,
    address: &Address,
    chosen: &FrozenReplica,
    risk: Option<String>,
) -> Option<String> {
    let missed_resync = || {
        chosen.recency_before_restart(group).map(|_| {
            format!(
                "{address} had not resynced since the master's restart, so the writes since then are lost"
            )
        })
    };
    // After a recovery, the sync set may lack changes that the lost majority committed. The promotion rule then does not
    // guarantee that writes confirmed by `WAIT` survive.
    let stale_sync_set = || {
        group
            .has_recovered_sync_set()
            .then(|| "the sync set is from before the recovery and may be out of date".to_owned())
    };
    let differs = (group.differs(address) && request.target != Some(address))
        .then(|| format!("{address} {}, and no other replica could take over", differing_replica::REASON));
    let loss = risk.or_else(missed_resync).or_else(stale_sync_set);
    loss.into_iter().chain(differs).reduce(|first, second| format!("{first}; {second}"))
}
