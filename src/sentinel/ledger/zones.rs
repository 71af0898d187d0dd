//! The zones of servers and sentinels, and the two sites of a group with a `standby-zone`.
//!
//! The standby is the site without the master. It is not stored, so a switchover to the other site exchanges the roles
//! of all servers in the same log entry.

use super::{Group, Ledger};
use crate::base::model::tolerance::host_of;
use crate::base::model::{Address, NodeId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Site {
    Main,
    Standby,
}

impl Group {
    pub(crate) fn zone(&self, server: &Address) -> Option<&str> {
        self.settings.policy.zone(server).or_else(|| self.servers.get(server)?.zone.as_deref())
    }

    pub(crate) fn site(&self, zone: Option<&str>) -> Site {
        let is_other_site =
            |remote: &str| (zone == Some(remote)) != (self.zone(&self.master) == Some(remote));
        if self.settings.standby_zone.as_deref().is_some_and(is_other_site) {
            Site::Standby
        } else {
            Site::Main
        }
    }

    /// Such a replica is in no sync set, and is promoted only if an operator names it.
    pub(crate) fn is_standby(&self, server: &Address) -> bool {
        self.settings.standby_zone.is_some() && self.site(self.zone(server)) == Site::Standby
    }

    /// The replicas outside the standby site.
    pub(crate) fn local_replicas(&self) -> impl Iterator<Item = &Address> {
        self.replicas.iter().filter(|replica| !self.is_standby(replica))
    }
}

impl Ledger {
    pub(crate) fn sentinel_zone(&self, id: NodeId) -> Option<&str> {
        self.zones.get(&id).map(String::as_str)
    }

    /// The zone of the sentinels on this server's host, if they agree. Redis cannot report a zone itself.
    pub(crate) fn host_zone(&self, server: &Address) -> Option<&str> {
        let is_local =
            |id: NodeId| self.membership.address(id).is_some_and(|at| host_of(at) == host_of(server));
        let mut zones = self.zones.iter().filter(|(id, _)| is_local(**id)).map(|(_, zone)| zone.as_str());
        zones.next().filter(|first| zones.all(|zone| zone == *first))
    }

    fn groups_with_sites(&self) -> impl Iterator<Item = &Group> {
        self.groups.values().filter(|group| group.settings.standby_zone.is_some() && !group.is_abandoned())
    }

    pub(crate) fn has_standby_zone(&self) -> bool {
        self.groups_with_sites().next().is_some()
    }

    /// The standby zone of the other groups, if this group has servers in both sites but lacks the setting.
    pub(crate) fn missing_standby_zone(&self, group: &Group) -> Option<&str> {
        if group.settings.standby_zone.is_some() || self.admissions.standby.is_empty() {
            return None;
        }
        let zone = self.groups_with_sites().next()?.settings.standby_zone.as_deref();
        let is_there = |server: &Address| group.zone(server) == zone;
        zone.filter(|_| group.instances().any(is_there) && !group.instances().all(is_there))
    }

    /// `None` while the masters are in both sites, or one is unknown.
    pub(crate) fn sentinel_site(&self, id: NodeId) -> Option<Site> {
        let zone = self.sentinel_zone(id);
        let mut sites = self.groups_with_sites().map(|group| group.id.as_ref().map(|_| group.site(zone)));
        let first = sites.next().unwrap_or(Some(Site::Main));
        first.filter(|_| sites.all(|site| site == first))
    }

    pub(super) fn set_sentinel_zone(&mut self, id: NodeId, zone: Option<&String>) {
        match zone.filter(|_| self.membership.members.contains_key(&id)) {
            Some(zone) => self.zones.insert(id, zone.clone()),
            None => self.zones.remove(&id),
        };
    }
}
