//! Finds a group that no longer survives the loss of a host because servers or sentinels were removed.

use super::layout::Layout;
use super::outcome::Votes;
use super::remedy::Case;
use super::{Forecaster, places_of};
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::tolerance::{GroupTolerance, Place, PlaceKind, SentinelPlace};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;

impl Forecaster<'_> {
    /// Records the present size, if it is new and the group survives the loss of any host.
    pub(crate) fn size_decision(&self, group: &Group, tolerance: &GroupTolerance) -> Option<Decision> {
        let ledger = self.node.ledger;
        let size = Some(ledger.size_for(group)).filter(|size| group.policy.tolerant_size != Some(*size))?;
        let is_forecast = !group.is_abandoned() && !self.node.config.observe && !tolerance.is_down;
        let survives = is_forecast
            && tolerance.critical.iter().all(|place| place.kind != PlaceKind::Host)
            && self.sentinel_hosts().all(|host| self.can_elect(&[host]));
        survives.then(|| Decision::TolerantSize { group: group.name.clone(), size: Some(size) })
    }

    /// It assumes that every process runs, because one that is down has a problem of its own.
    pub(super) fn shrinkage(&self, group: &Group) -> Option<Finding> {
        let ledger = self.node.ledger;
        let (before, now) = (ledger.size_before_shrinking(group)?, ledger.size_for(group));
        let layout = &Layout::of(group, self.registry, self.now);
        let running = self.sentinels.iter().map(|it| SentinelPlace { reachable: true, ..it.clone() });
        let sentinels = &Vec::from_iter(running);
        let servers = places_of(group).into_iter().filter(|place| place.kind == PlaceKind::Host);
        servers.chain(self.sentinel_hosts()).find_map(|host| {
            let lost = std::slice::from_ref(&host);
            let votes = Votes::after(sentinels, lost);
            let obstacle = layout.survivors(lost).predict(layout.group(), votes, false).obstacle?;
            let case = Case { group, layout, sentinels, lost };
            let size = match now.servers < before.servers || now.sentinels < before.sentinels {
                true => format!(
                    "{} server(s) and {} sentinel(s) instead of {} and {}",
                    now.servers, now.sentinels, before.servers, before.sentinels
                ),
                false => format!("servers on {} host(s) instead of {}", now.hosts, before.hosts),
            };
            let lead = format!("the group has {size}, and no longer survives the loss of {host}");
            let accept = Step::new(Action::Configure, "If this is intended, run")
                .command(&["acknowledge", &group.name]);
            Some(Finding::new(case.reason(&obstacle)).after(&lead).step(case.remedy(&obstacle)).step(accept))
        })
    }

    fn sentinel_hosts(&self) -> impl Iterator<Item = Place> {
        self.sentinels.iter().flat_map(|it| Place::of(&it.address, None))
    }
}
