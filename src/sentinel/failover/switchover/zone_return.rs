//! Moves the master back to the preferred zone once a replica there has stayed in sync for `return-to-zone-after`.

use super::admission::{Starter, admit};
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::successor;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct ZoneReturn {
    /// The replicas in the preferred zone that could take over, and since when.
    ready_since: BTreeMap<Address, Instant>,
}

impl ZoneReturn {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        let group = view.group;
        let wait = Duration::from_millis(group.settings.return_to_zone_after_ms);
        let preferred = group.settings.policy.prefer_zone.as_deref();
        if wait.is_zero() || preferred.is_none() || group.zone(&group.master) == preferred {
            return self.ready_since.clear();
        }
        let admitted = |at: &Address| admit(view, verdict, Starter::ZoneReturn, Some(at)).ok();
        let ready = group
            .replicas
            .iter()
            .filter(|at| group.zone(at) == preferred && !group.was_slow(at) && admitted(at).is_some());
        let since = |at: &Address| self.ready_since.get(at).copied().unwrap_or(view.now);
        self.ready_since = ready.map(|at| (at.clone(), since(at))).collect();
        let stable =
            self.ready_since.iter().filter(|(_, since)| view.now.since(**since) >= wait).map(|(at, _)| at);
        let target =
            stable.min_by_key(|at| view.info(at).map(|info| successor::preference(group, at, info.priority)));
        if let Some(admitted) = target.and_then(admitted) {
            // An attempt that is rolled back is repeated only after another whole wait.
            self.ready_since.clear();
            admitted.begin(view, out, 0);
        }
    }
}
