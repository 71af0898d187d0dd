//! Finds replicas that are connected to their master but do not acknowledge its writes in the group's mode.

use crate::base::model::restore::ServerPhase;
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// A working replica acknowledges at least once a second.
const STALLED_AFTER: Duration = Duration::from_millis(1500);
/// The master's usual INFO interval can exceed down-after, within which the end of a stall must be seen.
const STALLED_POLL_PACE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Acknowledgements {
    /// For each replica that is behind: its acknowledged offset, and when the master first reported that offset.
    behind: BTreeMap<Address, (Offset, Instant)>,
}

impl Acknowledgements {
    pub(super) fn observe(&mut self, view: &GroupView, out: &mut Output) {
        let Some(master) = view.master_info() else { return };
        let lagging_offset = |address: &Address| {
            let listed = view.group.listed_address(address, view.info(address)?.run_id.as_ref()?);
            master.offset_acknowledged_by(listed).filter(|offset| *offset < master.offset)
        };
        self.behind.retain(|address, known| {
            let Some(offset) = lagging_offset(address) else { return false };
            if offset != known.0 {
                *known = (offset, master.asked_at);
            }
            true
        });
        for address in &view.group.replicas {
            if !self.behind.contains_key(address)
                && let Some(offset) = lagging_offset(address)
            {
                self.behind.insert(address.clone(), (offset, master.asked_at));
            }
        }
        if view.group.sync_set().members.keys().any(|member| self.is_stalled(view, member)) {
            if view.now.since(master.asked_at) >= STALLED_POLL_PACE {
                out.ensure_info_requested(view, &view.group.master);
            }
            out.check_again_at(view.now + STALLED_POLL_PACE);
        }
    }

    pub(super) fn are_missing(&self, view: &GroupView, address: &Address) -> bool {
        // A member has no valid AOF while it loads a restore, but no write waits for it: clients are held.
        let restore = view.info(address).and_then(|info| info.bundled.as_ref()?.restore.as_ref());
        if restore.is_some_and(|restore| restore.phase == ServerPhase::Loading)
            && view.group.restore_status().is_some_and(|restore| restore.phase.is_open())
            && view.group.sync_set().members.contains_key(address)
        {
            return false;
        }
        let lacks_fsync =
            view.registry.get(address).is_some_and(|replica| replica.lacks_required_fsync(view.group));
        // If the master's disk fails too, removing a member resumes no write and could block the failover.
        let is_kept = || {
            view.master().is_some_and(Instance::disk_refuses_writes)
                && view.group.sync_set().members.contains_key(address)
        };
        (lacks_fsync && !is_kept()) || self.is_stalled(view, address)
    }

    /// Like [`Self::are_missing`], except for a replica that is completing a full sync.
    pub(super) fn have_failed(&self, view: &GroupView, address: &Address) -> bool {
        self.are_missing(view, address)
            && view.info(address).is_some_and(|info| {
                info.aof_fails || !(info.aof_awaits_rewrite || info.syncing || info.loading)
            })
    }

    fn is_stalled(&self, view: &GroupView, address: &Address) -> bool {
        self.behind.get(address).is_some_and(|(_, since)| {
            view.master_info().is_some_and(|master| master.asked_at.since(*since) >= STALLED_AFTER)
        })
    }
}
