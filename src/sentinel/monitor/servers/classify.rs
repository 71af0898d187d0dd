//! Decides whether the server at an address belongs to the group (guarantee P10: foreign servers are left
//! alone).
//!
//! Proof is the group's id or one of its replication IDs. A group name, an epoch and a key count prove
//! nothing. Without proof a server is classified by its connections: its master, its replicas, and the
//! sentinels that monitor it. The remaining case, a lone stock server with keys, is handled by
//! `holds_foreign_data`.

use super::ownership::Verdict;
use super::{aliases, duplicates, lost_data, misplaced};
use crate::base::model::{Address, GroupId, ReplId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::info::{Bundled, InstanceInfo};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;

/// How long to wait for a new server of another installation to connect to its master, replicas or sentinels.
const PROBATION: Duration = Duration::from_secs(10);

pub(super) struct Classification {
    pub verdict: Verdict,
    /// It shows the group's id or one of its replication IDs.
    pub proven: bool,
    /// The verdict needs a reply to CLIENT LIST.
    pub needs_clients: bool,
}

impl From<Verdict> for Classification {
    fn from(verdict: Verdict) -> Self {
        Classification { verdict, proven: false, needs_clients: false }
    }
}

fn foreign(reason: String) -> Classification {
    Verdict::Foreign(reason).into()
}

/// A verdict for each address of the group, the master first.
pub(super) fn classify<'a>(
    group: &'a Group,
    registry: &Registry,
    ledger: &Ledger,
    now: Instant,
) -> Vec<(&'a Address, Classification)> {
    let shown = || {
        let master = registry.get(&group.master)?.possibly_foreign_info()?;
        master
            .bundled
            .as_ref()?
            .group_id
            .as_ref()
            .filter(|_| misplaced::other_group(ledger, group, master).is_none())
    };
    let mut rules =
        Rules { ledger, group, registry, now, id: group.id.as_ref().or_else(shown), master: Verdict::Ours };
    let mut verdicts = Vec::new();
    for address in group.instances() {
        let Some(instance) = registry.get(address) else { continue };
        let mut classification = match (instance.possibly_foreign_info(), instance.ownership.foreign()) {
            (Some(facts), _) => rules.classify_server(address, instance, facts),
            // It stays foreign across a reconnect, until INFO shows another server.
            (None, _) if instance.ownership.is_duplicate() => Verdict::Duplicate.into(),
            (None, Some(reason)) => foreign(reason.to_owned()),
            (None, None) => Verdict::Ours.into(),
        };
        if classification.verdict == Verdict::Ours {
            classification.verdict = duplicates::verdict(group, registry, address).unwrap_or_default();
        }
        if *address == group.master {
            rules.master = classification.verdict.clone();
        } else if classification.verdict == Verdict::Ours && aliases::is_alias(group, registry, address) {
            classification.verdict = Verdict::Alias;
        }
        verdicts.push((address, classification));
    }
    verdicts
}

struct Rules<'a> {
    ledger: &'a Ledger,
    group: &'a Group,
    registry: &'a Registry,
    now: Instant,
    /// The group's id; until one is committed, the one that its master shows.
    id: Option<&'a GroupId>,
    /// The verdict on the master, once it has been classified.
    master: Verdict,
}

impl Rules<'_> {
    fn classify_server(
        &self,
        address: &Address,
        instance: &Instance,
        facts: &InstanceInfo,
    ) -> Classification {
        let proven = Classification { proven: true, ..Verdict::Ours.into() };
        if let Some(own) = misplaced::own_name(self.group, self.registry, address, facts) {
            return foreign(format!("it is {own}, so the DNS record of {} is out of date", address.host));
        }
        if let Some(at) = misplaced::moved_predecessor(self.group, self.registry, address, facts) {
            return foreign(format!("the server that had this address answers at {at}"));
        }
        let of_other_group = || {
            let own = misplaced::other_group(self.ledger, self.group, facts)?;
            Some(foreign(format!("it belongs to the group '{}'", own.name)))
        };
        let supervised = facts.supervised();
        if self.contradicts_slot_map(facts) {
            return foreign("it is not the server that the slot map names at this address".to_owned());
        }
        if let Some((ours, theirs)) = self.id.zip(supervised.and_then(|bundled| bundled.group_id.as_ref())) {
            return match ours == theirs {
                // At the master's address, a failover compares its data with the others'.
                true if *address == self.group.master => proven,
                true => lost_data::verdict(self.group, facts).map_or(proven, Classification::from),
                false => of_other_group()
                    .unwrap_or_else(|| foreign(format!("it has the group id {theirs}, not {ours}"))),
            };
        }
        if self.group.history.is_none() {
            // The operator named this master, and nothing is known yet to compare it with.
            return of_other_group().unwrap_or_else(|| Verdict::Ours.into());
        }
        if let Some(bundled) = supervised.filter(|bundled| bundled.group != self.group.name)
            && facts.run_id != self.group.run_id
        {
            return foreign(format!("it belongs to the group '{}'", bundled.group));
        }
        if self.has_our_history(address, facts) {
            return proven;
        }
        let known = instance.ownership.was_proven(facts) || self.is_committed(facts);
        match (known, supervised) {
            (true, _) => self.classify_known(address, instance, facts),
            (false, Some(bundled)) => self.classify_supervised(facts, bundled),
            (false, None) => {
                of_other_group().unwrap_or_else(|| self.classify_unsupervised(address, instance, facts))
            }
        }
    }

    /// An address from a stored slot map may have been reused. Until the master is known, only a server of that
    /// cluster and shard is accepted, or an empty replacement.
    fn contradicts_slot_map(&self, facts: &InstanceInfo) -> bool {
        let Some(id) = self.group.discovered_in.as_ref().filter(|_| self.group.history.is_none()) else {
            return false;
        };
        let fits = match (facts.cluster(), facts.supervised()) {
            (None, _) => false,
            (Some(_), Some(own)) if own.group != self.group.name => false,
            (Some(report), _) => report.cluster_id.as_ref().map_or(facts.keys == 0, |own| own == id),
        };
        !fits
    }

    fn has_our_history(&self, address: &Address, facts: &InstanceInfo) -> bool {
        let last = facts.bundled.as_ref().and_then(|bundled| bundled.last_history.as_ref());
        let mut own = facts.history.iter().chain(&facts.history2).chain(last);
        let master = self.registry.get(&self.group.master).and_then(Instance::possibly_foreign_info);
        let master = master.filter(|_| self.master == Verdict::Ours && *address != self.group.master);
        let of_master = |id: &ReplId| master.is_some_and(|master| master.history.as_ref() == Some(id));
        own.any(|id| self.group.has_had(id) || of_master(id))
    }

    /// Whether the ledger records this server's run id or node id.
    fn is_committed(&self, facts: &InstanceInfo) -> bool {
        let Some(run_id) = &facts.run_id else { return false };
        let mut members = self.group.sets.iter().flat_map(|set| set.members.values());
        let mut nodes = self.group.servers.values().filter_map(|record| record.node.as_deref());
        self.group.run_id.as_ref() == Some(run_id)
            || members.any(|member| member == run_id)
            || nodes.any(|node| Some(node) == facts.node())
    }

    /// Whether the group is one bundled master that was never seen with a state file. A restart changes all of
    /// its committed IDs, so only the address that the operator named identifies it.
    fn awaits_identity(&self) -> bool {
        self.group.bundled
            && self.group.replicas.is_empty()
            && self.group.servers.get(&self.group.master).is_none_or(|record| record.node.is_none())
    }

    /// Classifies one of our servers that now holds other data. A replica that was pointed elsewhere by
    /// mistake is reclaimed, as Redis Sentinel does. One that was moved to a group with its own sentinels is
    /// left alone.
    fn classify_known(&self, address: &Address, instance: &Instance, facts: &InstanceInfo) -> Classification {
        match self.outside_master(facts).filter(|_| facts.link_up && *address != self.group.master) {
            Some(_) => self.unless_other_fleet(instance, facts, Verdict::Ours),
            None => Verdict::Ours.into(),
        }
    }

    /// Classifies a bundled server with our group name whose group id cannot be compared, because the server
    /// or the fleet has none yet.
    fn classify_supervised(&self, facts: &InstanceInfo, bundled: &Bundled) -> Classification {
        if let Some(reason) = self.outside_link(facts) {
            return foreign(reason);
        }
        let listed = facts.replicas.iter().map(|listed| &listed.address);
        let mut peers = facts.master.iter().chain(listed).chain(&bundled.last_peers);
        match facts.keys == 0 || self.awaits_identity() || peers.any(|peer| self.is_inside(peer)) {
            true => Verdict::Ours.into(),
            false => foreign("it shares no replication ID and no peer with this group".to_owned()),
        }
    }

    /// A stock server, or a bundled one without a state file.
    fn classify_unsupervised(
        &self,
        address: &Address,
        instance: &Instance,
        facts: &InstanceInfo,
    ) -> Classification {
        if let Some(upstream) = facts.master.as_ref().filter(|master| self.is_inside(master)) {
            // It gets the same verdict as its upstream server, so that one is classified first.
            let unseen = facts.link_up
                && self.registry.get(upstream).is_some_and(|known| known.current_info().is_none())
                && instance.ownership.observed_for(facts, self.now) < PROBATION;
            let upstream_pending =
                if *upstream == self.group.master { self.master == Verdict::Pending } else { unseen };
            // The same address may lead to another master from this server's network.
            return self.unless_other_fleet(
                instance,
                facts,
                if upstream_pending { Verdict::Pending } else { Verdict::Ours },
            );
        }
        let mut verdict = Verdict::Ours;
        if let Some(reason) = self.outside_link(facts) {
            // A replica of ours that goes missing later does not make this process ours.
            let was_foreign = instance.ownership.was_foreign(facts);
            match if was_foreign { Some(false) } else { self.may_have_moved_replicas(address, facts) } {
                Some(true) => {}
                Some(false) => return foreign(reason),
                None => verdict = Verdict::Pending,
            }
        }
        if facts.loading {
            return verdict.into();
        }
        let replaced = self.group.is_replaced(address);
        // An old master that is not demoted accepts writes alongside the new one, so its keys do not make it
        // foreign.
        let was_master = self.group.servers.get(address).is_some_and(|record| record.was_master);
        // `vedette server` may have been started on the directory of a stock master.
        let migrated = *address == self.group.master && !self.group.bundled;
        let unexplained = match facts.bundled {
            Some(_) if replaced => facts.keys > 0,
            Some(_) => !migrated && !self.awaits_identity() && !instance.ownership.began_empty(facts),
            None => {
                !was_master
                    && facts.keys > 0
                    && (replaced || self.is_master_of_foreign_pair(address, instance, facts))
            }
        };
        if unexplained {
            return foreign("it holds keys and none of this group's replication IDs".to_owned());
        }
        let doubtful = replaced || self.outside_master(facts).is_some();
        if doubtful && instance.ownership.observed_for(facts, self.now) < PROBATION {
            verdict = Verdict::Pending;
        }
        self.unless_other_fleet(instance, facts, verdict)
    }

    /// Whether the server loaded data and has a replica at one of our addresses while our master is still
    /// running. A restarted replica of ours has no replicas, so another installation must have taken both
    /// addresses.
    fn is_master_of_foreign_pair(
        &self,
        address: &Address,
        instance: &Instance,
        facts: &InstanceInfo,
    ) -> bool {
        let master = self.registry.get(&self.group.master).and_then(Instance::possibly_foreign_info);
        *address != self.group.master
            && master.is_some_and(|master| master.run_id == self.group.run_id)
            && facts.replicas.iter().any(|listed| self.group.knows(&listed.address))
            && !instance.ownership.began_empty(facts)
    }

    /// Whether the unknown replicas of a restarted master may be ours at new addresses. An AOF stores no
    /// replication ID that could prove it.
    ///
    /// Applies only at the master's address or under a host name. True if there are no more unknown replicas
    /// than missing ones, or if every sync set member streams from this host name. `None`: undecided, because
    /// the old addresses may still answer.
    fn may_have_moved_replicas(&self, address: &Address, facts: &InstanceInfo) -> Option<bool> {
        // A previous replication ID comes from a snapshot, and this one is not ours.
        if !facts.is_master()
            || facts.history2.is_some()
            || (*address != self.group.master && address.is_ip())
        {
            return Some(false);
        }
        let unknown = facts.replicas.iter().filter(|listed| self.is_outside_replica(&listed.address)).count();
        let others =
            self.group.replicas.iter().filter(|other| *other != address && !self.group.is_replaced(other));
        let silent: Vec<&Instance> = others
            .filter_map(|other| self.registry.get(other))
            .filter(|other| other.possibly_foreign_info().is_none())
            .collect();
        let missing = silent.iter().filter(|other| sdown::suspect(other, self.group, self.now)).count();
        let members = &self.group.sync_set().members;
        let streams = |member: &Address| {
            let shown = self.registry.get(member).and_then(Instance::possibly_foreign_info);
            shown.is_some_and(|shown| shown.history == facts.history)
        };
        // Stock replicas resync from any server that takes over their master's IP address, so streaming is
        // evidence only under a host name.
        let all_stream = !address.is_ip() && !members.is_empty() && members.keys().all(streams);
        if unknown <= missing || all_stream {
            return Some(true);
        }
        (unknown > silent.len()).then_some(false)
    }

    fn unless_other_fleet(
        &self,
        instance: &Instance,
        facts: &InstanceInfo,
        verdict: Verdict,
    ) -> Classification {
        if self.group.other_sentinels || instance.read_only {
            // Other sentinels monitor this group's servers too, so their presence proves nothing.
            return verdict.into();
        }
        let (seen, needs_clients) = instance.ownership.other_fleet(facts, self.now);
        let verdict = match seen {
            Some(true) => Verdict::Foreign("sentinels of another fleet watch it".to_owned()),
            Some(false) => verdict,
            None => Verdict::Pending,
        };
        Classification { verdict, proven: false, needs_clients }
    }

    /// Describes a replication link between this server and a server outside the group, if there is one.
    fn outside_link(&self, facts: &InstanceInfo) -> Option<String> {
        if let Some(master) = self.outside_master(facts).filter(|_| facts.link_up) {
            return Some(format!("it follows {master}, which is not in this group"));
        }
        let outside =
            facts.replicas.iter().find(|listed| !listed.awaiting && self.is_outside_replica(&listed.address));
        outside.map(|listed| format!("it is followed by {}, which is not in this group", listed.address))
    }

    fn outside_master<'f>(&self, facts: &'f InstanceInfo) -> Option<&'f Address> {
        facts.master.as_ref().filter(|master| !self.is_inside(master) && **master != Request::frozen_master())
    }

    /// Whether the address is known and not foreign. A foreign verdict propagates only from a master to its
    /// replicas. Otherwise two of our own servers could keep each other marked as foreign.
    fn is_inside(&self, address: &Address) -> bool {
        let is_foreign = match *address == self.group.master {
            true => matches!(self.master, Verdict::Foreign(_)),
            false => self.registry.get(address).is_some_and(|known| known.ownership.foreign().is_some()),
        };
        self.is_known(address) && !is_foreign
    }

    /// An ignored replica is expected to follow our servers, so it does not make them foreign.
    fn is_outside_replica(&self, address: &Address) -> bool {
        !self.is_known(address) && !self.group.ignores(address)
    }

    fn is_known(&self, address: &Address) -> bool {
        let mut listed_as = self.group.servers.values().filter_map(|record| record.listed_as.as_ref());
        self.group.knows(address)
            || self.group.retired.watched.contains_key(address)
            || listed_as.any(|listed| listed == address)
    }
}
