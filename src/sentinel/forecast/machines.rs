//! Containers have addresses of their own, so each counts as a host. Those that name the same machine are lost together.

use super::Forecaster;
use crate::base::model::Address;
use crate::base::model::tolerance::{Place, PlaceKind};
use crate::sentinel::ledger::Group;
use std::collections::{BTreeMap, BTreeSet};

/// The containers of each named machine. A machine is a host too.
#[derive(Default)]
pub(super) struct Machines(BTreeMap<Place, BTreeSet<Place>>);

impl Machines {
    fn add(&mut self, machine: Option<&str>, address: &Address) {
        if let Some(name) = machine {
            let machine = Place { kind: PlaceKind::Host, name: name.to_owned() };
            self.0.entry(machine).or_default().extend(Place::of(address, None));
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Place> {
        self.0.keys()
    }

    pub(super) fn containers(&self) -> impl Iterator<Item = &Place> {
        self.0.values().flatten()
    }

    /// The place itself, followed by its containers.
    pub(super) fn lost_with(&self, place: &Place) -> Vec<Place> {
        let containers = self.0.get(place).into_iter().flatten().filter(|it| *it != place);
        std::iter::once(place).chain(containers).cloned().collect()
    }
}

impl Forecaster<'_> {
    /// The machines of the sentinels, and of the servers of these groups.
    pub(super) fn machines<'a>(&self, groups: impl IntoIterator<Item = &'a Group>) -> Machines {
        let mut machines = Machines::default();
        for sentinel in &self.sentinels {
            machines.add(self.node.readiness.machine(sentinel.id), &sentinel.address);
        }
        for address in groups.into_iter().flat_map(Group::instances) {
            let info = self.registry.get(address).and_then(|it| it.last_known_info.as_ref());
            machines.add(info.and_then(|info| info.bundled.as_ref()?.machine.as_deref()), address);
        }
        machines
    }
}
