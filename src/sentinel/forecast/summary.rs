//! Combines the forecasts for each single host and zone.

use super::layout::{Layout, PlannedGroup};
use super::machines::Machines;
use super::outcome::Votes;
use super::remedy::Case;
use crate::base::model::Address;
use crate::base::model::tolerance::{Place, PlaceKind, SentinelPlace, Tolerance, enumerate};
use crate::sentinel::ledger::{Group, Site};
use std::collections::BTreeSet;

/// The hosts and zones of a fleet.
#[derive(Default)]
pub(super) struct Places {
    pub all: BTreeSet<Place>,
    /// The first voter or server without a zone.
    without_zone: Option<Address>,
}

impl Places {
    pub(crate) fn new<'a>(sentinels: &'a [SentinelPlace], groups: impl Iterator<Item = &'a Group>) -> Places {
        let mut places = Places::default();
        let servers =
            groups.flat_map(|group| group.instances().map(|at| (at, group.zone(at), !group.is_replaced(at))));
        for (address, zone, counts) in
            sentinels.iter().map(|it| (&it.address, it.zone.as_deref(), it.voter)).chain(servers)
        {
            places.all.extend(Place::of(address, zone));
            if zone.is_none() && counts {
                places.without_zone.get_or_insert_with(|| address.clone());
            }
        }
        places
    }

    /// Lists the machines instead of their containers.
    pub(crate) fn on_machines(mut self, machines: &Machines) -> Places {
        machines.containers().for_each(|container| _ = self.all.remove(container));
        self.all.extend(machines.names().cloned());
        self
    }

    pub(crate) fn summarize(
        &self,
        sentinels: Vec<SentinelPlace>,
        is_critical: impl Fn(&Place) -> bool,
    ) -> Tolerance {
        let has_majority =
            |place: &Place| Votes::after(&sentinels, std::slice::from_ref(place)).has_majority();
        let critical =
            Vec::from_iter(self.all.iter().filter(|it| is_critical(it) || !has_majority(it)).cloned());
        let count = |kind: PlaceKind| self.all.iter().filter(|place| place.kind == kind).count();
        let survives_any = |kind: PlaceKind| critical.iter().all(|place| place.kind != kind);
        let any_host = survives_any(PlaceKind::Host);
        let any_zone =
            Some(survives_any(PlaceKind::Zone)).filter(|survives| !survives || self.without_zone.is_none());
        let named = enumerate(&critical, "or");
        let mut summary = match (any_host, any_zone) {
            (true, Some(true)) => "Survives the loss of any one host or zone.".to_owned(),
            (true, None) => "Survives the loss of any one host.".to_owned(),
            (true, Some(false)) => format!("Survives the loss of any one host, but not of {named}."),
            (false, Some(true)) => format!("Survives the loss of any one zone, but not of {named}."),
            (false, None) if count(PlaceKind::Host) == 1 => {
                "Runs on one host, and does not survive its loss.".to_owned()
            }
            (false, _) => format!("Does not survive the loss of {named}."),
        };
        if let Some(address) = self.without_zone.as_ref().filter(|_| count(PlaceKind::Zone) > 0) {
            summary += &format!(" {address} has no zone.");
        }
        Tolerance { summary, any_host, any_zone, critical, sentinels }
    }
}

/// The summary for a fleet that does not run yet, and a remedy for the first host and zone that it would not survive.
pub(crate) fn describe_layout(sentinels: &[(Address, Option<String>)], groups: &[PlannedGroup]) -> String {
    let layouts = Vec::from_iter(groups.iter().filter_map(Layout::planned));
    let sentinels = Vec::from_iter((1..).zip(sentinels).map(|(id, (address, zone))| {
        let standby = layouts.iter().any(|it| it.group().site(zone.as_deref()) == Site::Standby);
        SentinelPlace {
            id,
            address: address.clone(),
            zone: zone.clone(),
            voter: !standby,
            standby,
            reachable: true,
        }
    }));
    let advice = |place: &Place| {
        let lost = std::slice::from_ref(place);
        layouts.iter().find_map(|layout| {
            let case = Case { group: layout.group(), layout, sentinels: &sentinels, lost };
            let obstacle =
                layout.survivors(lost).predict(case.group, Votes::after(&sentinels, lost), false).obstacle?;
            Some(format!(
                "Without {place}, {}. {}\n",
                case.reason(&obstacle),
                case.remedy(&obstacle).sentence()
            ))
        })
    };
    let places = Places::new(&sentinels, layouts.iter().map(Layout::group));
    let tolerance = places.summarize(sentinels.clone(), |place| advice(place).is_some());
    let first_of_each_kind =
        tolerance.critical.chunk_by(|a, b| a.kind == b.kind).filter_map(|it| advice(it.first()?));
    format!("{}\n{}", tolerance.summary, String::from_iter(first_of_each_kind))
}
