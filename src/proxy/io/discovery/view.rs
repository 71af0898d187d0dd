//! Combines the reports of all sentinels into one layout, with a master for each of its groups.

use super::choice::{Answer, Choice, OLDER_EPOCH_DELAY, Route};
use super::query::{Layout, Report};
use super::replicas::InSyncReplicas;
use crate::base::model::Address;
use crate::proxy::topology::Downtime;
use crate::proxy::{Shard, Topology};
use slog::{Logger, info, warn};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long the home shard's master may be down, be unreachable or refuse writes before another shard takes over.
/// Most failovers end sooner.
const HOME_CHANGE_DELAY: Duration = Duration::from_secs(2);
/// A refusal can end by itself, as when a replica reconnects or a service manager restarts the master.
const REFUSAL_DELAY: Duration = Duration::from_secs(2);
/// A sentinel may name a new master before it has seen that server's new role.
const REPLICA_ROLE_DELAY: Duration = Duration::from_secs(1);

pub(in crate::proxy::io) struct View {
    name: String,
    logger: Logger,
    /// The last report of each sentinel.
    reports: Vec<Report>,
    layout: Option<Layout>,
    /// Since when sentinels have reported only layouts that are older than `layout`.
    only_older_since: Option<Instant>,
    /// One for each group of the layout.
    choices: BTreeMap<String, Choice>,
    replicas: InSyncReplicas,
    /// The groups whose master is down, and since when.
    down_since: BTreeMap<String, Instant>,
    /// Of those, the groups whose failover is refused, and since when.
    refused_since: BTreeMap<String, Instant>,
    downtimes: BTreeMap<String, Downtime>,
    /// The group's master, if it has the replica role, and since when.
    replica_role_since: Option<(Address, Instant)>,
    is_master_replica: bool,
    /// The groups to whose master this proxy cannot connect.
    unreachable: BTreeSet<String>,
    wait: Duration,
    /// The shard for requests without keys. It does not change back, because subscribers can miss messages in a change.
    home: Option<String>,
    home_failing_since: Option<Instant>,
    /// Rises whenever the topology changes.
    version: u64,
    master_changes: u64,
}

impl View {
    pub(super) fn new(name: &str, sentinels: usize, wait: Duration, logger: &Logger) -> Self {
        View {
            name: name.to_owned(),
            logger: logger.clone(),
            reports: vec![Report::default(); sentinels],
            layout: None,
            only_older_since: None,
            choices: BTreeMap::from([(name.to_owned(), Choice::new(sentinels))]),
            replicas: InSyncReplicas::default(),
            down_since: BTreeMap::new(),
            refused_since: BTreeMap::new(),
            downtimes: BTreeMap::new(),
            replica_role_since: None,
            is_master_replica: false,
            unreachable: BTreeSet::new(),
            wait,
            home: None,
            home_failing_since: None,
            version: 0,
            master_changes: 0,
        }
    }

    pub(in crate::proxy::io) fn group_route(&self) -> Route {
        self.choices.get(&self.name).map(|choice| choice.route().clone()).unwrap_or_default()
    }

    /// Whether the group's master has the replica role, as it has between a restart and its promotion.
    pub(in crate::proxy::io) fn is_master_replica(&self) -> bool {
        self.is_master_replica
    }

    /// Each with its zone.
    pub(in crate::proxy::io) fn in_sync_replicas(&self) -> impl Iterator<Item = (&Address, Option<&str>)> {
        self.replicas.with_zones()
    }

    pub(in crate::proxy::io) fn topology(&self) -> Topology {
        let master = |group: &str| self.choices[group].route().for_new_connections().cloned();
        match &self.layout {
            None => Topology::unknown(),
            Some(Layout::Group) => Topology::group(master(&self.name), self.choices[&self.name].epoch())
                .with_downtimes(|_| self.downtimes.get(&self.name).copied())
                // The shard of a group has no name.
                .with_unreachable_masters(self.unreachable.iter().map(|_| String::new()).collect()),
            Some(Layout::Cluster { shards, .. }) => {
                let shards = shards.iter().map(|(name, slots)| Shard {
                    name: name.clone(),
                    master: master(name),
                    epoch: self.choices[name].epoch(),
                    slots: slots.clone(),
                });
                let mut shards = Vec::from_iter(shards);
                shards.sort_by_key(|shard| self.home.as_ref() != Some(&shard.name));
                Topology::cluster(shards)
                    .with_downtimes(|shard| self.downtimes.get(&shard.name).copied())
                    .with_unreachable_masters(self.unreachable.clone())
            }
        }
    }

    pub(super) fn live_masters(&self) -> Vec<Option<Address>> {
        let live = self.choices.iter().filter(|(group, _)| !self.down_since.contains_key(*group));
        live.map(|(_, choice)| choice.route().for_new_connections().cloned()).collect()
    }

    /// Whether this proxy cannot connect to any of the masters that are not down.
    pub(in crate::proxy::io) fn reaches_no_master(&self) -> bool {
        let mut live = self.choices.keys().filter(|group| !self.down_since.contains_key(*group)).peekable();
        live.peek().is_some() && live.all(|group| self.unreachable.contains(group))
    }

    pub(in crate::proxy::io) fn version(&self) -> u64 {
        self.version
    }

    pub(in crate::proxy::io) fn master_changes(&self) -> u64 {
        self.master_changes
    }

    pub(in crate::proxy::io) fn sentinels_reachable(&self) -> usize {
        self.reports.iter().filter(|report| !report.masters.is_empty()).count()
    }

    pub(super) fn add_sentinel(&mut self) {
        self.reports.push(Report::default());
        self.choices.values_mut().for_each(Choice::add_sentinel);
    }

    pub(super) fn set_unreachable(&mut self, masters: &[Address]) {
        let is_listed =
            |choice: &Choice| choice.route().master.as_ref().is_some_and(|it| masters.contains(it));
        let groups = self.choices.iter().filter(|(_, choice)| is_listed(choice));
        let groups = BTreeSet::from_iter(groups.map(|(group, _)| group.clone()));
        self.version += u64::from(self.unreachable != groups);
        self.unreachable = groups;
    }

    pub(super) fn update(&mut self, sentinel: usize, report: Report, now: Instant) {
        self.reports[sentinel] = report;
        self.update_layout(sentinel, now);
        let masters = &self.reports[sentinel].masters;
        // A sentinel reports a removed cluster as an unknown group. One that lags may only lack a new shard.
        let is_removed = masters.len() == 1 && masters.get(&self.name) == Some(&Answer::NoMaster);
        let unlisted = if is_removed { Answer::NoMaster } else { Answer::Unknown };
        for (group, choice) in &mut self.choices {
            let (old, old_epoch) = (choice.route().clone(), choice.epoch());
            let new = choice.update(sentinel, masters.get(group).unwrap_or(&unlisted).clone(), now).clone();
            self.version += u64::from(new != old || choice.epoch() != old_epoch);
            if new == old {
                continue;
            }
            self.master_changes += u64::from(old.master.is_some() && new.master != old.master);
            let of = if *group == self.name { String::new() } else { format!(" of {group}") };
            match new.for_new_connections() {
                Some(master) => info!(self.logger, "the master{of} is {master}"),
                None => warn!(self.logger, "the sentinels name no master{of}; new connections wait"),
            }
        }
        self.update_down_masters(now);
        self.update_home(now);
        self.update_replicas(now);
        self.update_master_role(now);
    }

    /// The last role stays valid while no sentinel reaches the master. It also outlasts a change of the epoch, which
    /// precedes the promotion of a restarted master.
    fn update_master_role(&mut self, now: Instant) {
        let master = self.group_route().master;
        let roles = self.reports.iter().filter_map(|report| match report.masters.get(&self.name)? {
            Answer::Master(named, _) if Some(named) == master.as_ref() => {
                report.has_replica_role.get(&self.name)
            }
            _ => None,
        });
        let has_replica_role = roles.copied().reduce(|all, is_replica| all && is_replica);
        let known = self.replica_role_since.take().filter(|(known, _)| Some(known) == master.as_ref());
        self.replica_role_since = match has_replica_role {
            Some(true) => known.or(master.map(|master| (master, now))),
            Some(false) => None,
            None => known,
        };
        let is_replica =
            self.replica_role_since.as_ref().is_some_and(|(_, since)| now - *since >= REPLICA_ROLE_DELAY);
        if is_replica && !self.is_master_replica {
            warn!(self.logger, "the master has the replica role; new connections wait");
        }
        self.is_master_replica = is_replica;
    }

    fn update_replicas(&mut self, now: Instant) {
        let Some(choice) = self.choices.get(&self.name) else { return };
        let current = self.reports.iter().filter(|report| match report.masters.get(&self.name) {
            Some(Answer::Master(_, epoch)) => *epoch == choice.epoch(),
            _ => false,
        });
        self.replicas.update(&Vec::from_iter(current.filter_map(|report| report.replicas.as_deref())), now);
    }

    /// A sentinel that lags or lacks a quorum does not count.
    fn update_down_masters(&mut self, now: Instant) {
        let old = std::mem::take(&mut self.down_since);
        let old_refusals = std::mem::take(&mut self.refused_since);
        for (group, choice) in &self.choices {
            let reports_down = |report: &Report| match report.masters.get(group) {
                Some(Answer::Master(_, epoch)) => *epoch == choice.epoch() && report.down.contains(group),
                Some(Answer::NoMaster) => report.down.contains(group),
                _ => false,
            };
            if self.reports.iter().any(reports_down) {
                self.down_since.insert(group.clone(), old.get(group).copied().unwrap_or(now));
            }
            if self.reports.iter().any(|it| reports_down(it) && it.failover_refused.contains(group)) {
                self.refused_since.insert(group.clone(), old_refusals.get(group).copied().unwrap_or(now));
            }
        }
        let downtimes = BTreeMap::from_iter(self.down_since.iter().map(|(group, since)| {
            let downtime = match self.refused_since.get(group) {
                _ if now - *since >= self.wait => Downtime::Overdue,
                Some(refused_at) if now - *refused_at >= REFUSAL_DELAY => Downtime::FailoverRefused,
                _ => Downtime::Recent,
            };
            (group.clone(), downtime)
        }));
        self.version += u64::from(self.downtimes != downtimes);
        self.downtimes = downtimes;
    }

    fn update_home(&mut self, now: Instant) {
        let Some(Layout::Cluster { shards, .. }) = &self.layout else { return };
        let names = || shards.iter().map(|(name, _)| name);
        let home = names().find(|name| self.home.as_ref() == Some(name)).or(names().next());
        let is_down = |name: &String| self.down_since.contains_key(name) || self.unreachable.contains(name);
        let is_failing = |name: &String| {
            is_down(name)
                || self.reports.iter().any(|report| {
                    report.refusing.contains(name)
                        && matches!(report.masters.get(name), Some(Answer::Master(..)))
                })
        };
        let next = names().find(|name| !is_failing(name));
        let next = next.or_else(|| names().find(|name| home.is_some_and(is_down) && !is_down(name)));
        let since = home.is_some_and(is_failing).then(|| self.home_failing_since.unwrap_or(now));
        self.home_failing_since = since;
        if since.is_some_and(|since| now - since >= HOME_CHANGE_DELAY)
            && let Some(next) = next
        {
            info!(self.logger, "requests without keys now go to {next}");
            (self.home, self.home_failing_since) = (Some(next.clone()), None);
            self.version += 1;
        }
    }

    /// Accepts a newer layout at once. An older one must persist, as it does after a cluster was created again.
    fn update_layout(&mut self, sentinel: usize, now: Instant) {
        let reported = || self.reports.iter().filter(|report| report.layout.is_some());
        let all_differ = reported().count() > 0 && reported().all(|report| report.layout != self.layout);
        self.only_older_since = all_differ.then(|| self.only_older_since.unwrap_or(now));
        let Some(new) = &self.reports[sentinel].layout else { return };
        let is_newer = self.layout.as_ref().is_none_or(|old| revision(new) > revision(old));
        if !is_newer && self.only_older_since.is_none_or(|since| now - since < OLDER_EPOCH_DELAY) {
            return;
        }
        let mut known = std::mem::take(&mut self.choices);
        for group in new.groups(&self.name) {
            let choice = known.remove(&group).unwrap_or_else(|| Choice::new(self.reports.len()));
            self.choices.insert(group, choice);
        }
        (self.layout, self.only_older_since) = (Some(new.clone()), None);
        self.version += 1;
    }
}

fn revision(layout: &Layout) -> Option<u64> {
    match layout {
        Layout::Group => None,
        Layout::Cluster { revision, .. } => Some(*revision),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster in which the shard `owner` has all slots.
    fn cluster(revision: u64, owner: &str) -> Report {
        let shards = vec![(owner.to_owned(), "0-16383".parse().unwrap())];
        Report {
            layout: Some(Layout::Cluster { revision, shards }),
            masters: BTreeMap::from([(owner.to_owned(), Answer::Master(Address::new(owner, 1), 1))]),
            ..Report::default()
        }
    }

    /// Each step is a second, a sentinel, its report, and the host that new connections then go to.
    fn check(steps: &[(u64, usize, Report, Option<&str>)]) {
        let (mut view, start) =
            (View::new("c", 2, Duration::MAX, &Logger::root(slog::Discard, slog::o!())), Instant::now());
        for (second, sentinel, report, host) in steps {
            view.update(*sentinel, report.clone(), start + Duration::from_secs(*second));
            let master = view.topology().shards()[0].master.clone();
            assert_eq!(master.as_ref().map(|master| master.host.as_str()), *host, "second {second}");
        }
    }

    #[test]
    fn a_lagging_sentinel_does_not_undo_a_move() {
        check(&[
            (0, 0, cluster(1, "a"), Some("a")),
            (1, 0, cluster(2, "b"), Some("b")),
            (2, 1, cluster(1, "a"), Some("b")),
            (60, 1, cluster(1, "a"), Some("b")),
        ]);
    }

    #[test]
    fn requests_without_keys_leave_a_shard_that_refuses_writes() {
        let report = |refusing: &str, down: &str| {
            let names = |letters: &str| BTreeSet::from_iter(letters.chars().map(String::from));
            let shards = names("ab").into_iter().zip(["0", "1"].map(|it| it.parse().unwrap())).collect();
            Report {
                layout: Some(Layout::Cluster { revision: 1, shards }),
                masters: ["a", "b"].into_iter().flat_map(|name| cluster(1, name).masters).collect(),
                refusing: names(refusing),
                down: names(down),
                ..Report::default()
            }
        };
        check(&[
            (0, 0, report("a", ""), Some("a")),
            (2, 0, report("a", ""), Some("b")),
            (3, 0, report("ab", ""), Some("b")),
            (9, 0, report("ab", ""), Some("b")),
            (20, 0, report("a", "b"), Some("a")),
        ]);
    }

    #[test]
    fn requests_without_keys_leave_a_shard_that_only_the_sentinels_reach() {
        let shards = Vec::from(
            [("a", "0"), ("b", "1")].map(|(name, slots)| (name.to_owned(), slots.parse().unwrap())),
        );
        let report = Report {
            layout: Some(Layout::Cluster { revision: 1, shards }),
            masters: ["a", "b"].into_iter().flat_map(|name| cluster(1, name).masters).collect(),
            ..Report::default()
        };
        let mut view = View::new("c", 1, Duration::MAX, &Logger::root(slog::Discard, slog::o!()));
        let start = Instant::now();
        for (second, hosts, home) in
            [(0, "", "a"), (1, "a b", "a"), (9, "a b", "a"), (10, "a", "b"), (20, "", "b")]
        {
            view.set_unreachable(&Vec::from_iter(hosts.split_whitespace().map(|host| Address::new(host, 1))));
            view.update(0, report.clone(), start + Duration::from_secs(second));
            let topology = view.topology();
            assert_eq!(topology.shards()[0].name, home, "second {second}");
            assert_eq!(topology.is_master_available("a"), hosts.is_empty());
            assert!(!topology.is_master_down("a"), "links that still work must be kept");
        }
    }

    #[test]
    fn a_refused_failover_counts_once_it_has_lasted() {
        let mut view = View::new("c", 1, Duration::from_secs(30), &Logger::root(slog::Discard, slog::o!()));
        let start = Instant::now();
        for (second, is_down, is_refused, expected) in [
            (0, false, true, None),
            (5, true, true, Some(Downtime::Recent)),
            (6, true, false, Some(Downtime::Recent)),
            (7, true, true, Some(Downtime::Recent)),
            (9, true, true, Some(Downtime::FailoverRefused)),
            (35, true, true, Some(Downtime::Overdue)),
            (36, false, true, None),
        ] {
            let [down, failover_refused] =
                [is_down, is_refused].map(|is_set| BTreeSet::from_iter(is_set.then(|| "a".to_owned())));
            let report = Report { down, failover_refused, ..cluster(1, "a") };
            view.update(0, report, start + Duration::from_secs(second));
            assert_eq!(view.topology().downtime("a"), expected, "second {second}");
        }
    }

    #[test]
    fn a_master_counts_as_a_replica_once_all_sentinels_that_reach_it_have_said_so_for_a_while() {
        let mut view = View::new("g", 2, Duration::MAX, &Logger::root(slog::Discard, slog::o!()));
        let start = Instant::now();
        for (second, sentinel, (host, epoch), has_replica_role, expected) in [
            (0, 0, ("a", 1), Some(false), false),
            (1, 1, ("a", 1), Some(true), false),
            (3, 1, ("a", 1), Some(true), false),
            (4, 0, ("a", 1), None, false),
            (5, 1, ("a", 1), Some(true), true),
            (6, 1, ("a", 1), None, true),
            (7, 0, ("a", 2), Some(true), true),
            (8, 0, ("b", 3), Some(true), false),
            (9, 1, ("a", 2), Some(false), true),
            (10, 1, ("b", 3), Some(false), false),
        ] {
            let report = Report {
                layout: Some(Layout::Group),
                masters: BTreeMap::from([("g".to_owned(), Answer::Master(Address::new(host, 1), epoch))]),
                has_replica_role: BTreeMap::from_iter(has_replica_role.map(|it| ("g".to_owned(), it))),
                ..Report::default()
            };
            view.update(sentinel, report, start + Duration::from_secs(second));
            assert_eq!(view.is_master_replica(), expected, "second {second}");
        }
    }

    #[test]
    fn the_map_outlasts_the_sentinels_but_not_the_cluster() {
        let removed =
            Report { masters: BTreeMap::from([("c".to_owned(), Answer::NoMaster)]), ..Report::default() };
        check(&[
            (0, 0, cluster(9, "a"), Some("a")),
            (1, 0, Report::default(), Some("a")),
            (60, 0, removed, None),
            (61, 0, cluster(1, "b"), None),
            (71, 0, cluster(1, "b"), Some("b")),
        ]);
    }
}
