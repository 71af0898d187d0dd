//! [`MapDistributor`]: sends the slot map to the servers that lack it.
//!
//! The queues hold groups, not maps, and a server gets the newest map when its group's turn comes. Many changes
//! in a short time therefore cost few maps. Shards that wait for a map go first, and a byte budget keeps a large
//! cluster from starving the sentinel's other work. Nothing is scheduled while all servers are up to date: the
//! regular INFO replies reveal a server that falls behind.

use super::Context;
use super::view::{ClusterView, is_foreign};
use crate::base::model::cluster::{MapVersion, ServerReport};
use crate::base::model::{Address, GroupId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::cluster::Cluster;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::timers::Schedule;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

const BUDGET_PERIOD: Duration = Duration::from_millis(10);
/// Bytes per period for shards that wait for the map.
const URGENT_BUDGET: usize = 4 << 20;
/// Bytes per period for all other shards.
const BACKGROUND_BUDGET: usize = 1 << 20;
/// What an INFO request is charged, so that a follower polls at most 64 servers per period.
const INFO_COST: usize = 16 << 10;
/// The approximate size of a node in an encoded map.
const NODE_BYTES: usize = 160;
/// How long a follower leaves a server to the leader.
const FOLLOWER_DELAY: Duration = Duration::from_secs(1);
const RETRY_AFTER_ERROR: Duration = Duration::from_millis(500);
const RETRY_WITHOUT_QUORUM: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct MapDistributor {
    /// By cluster name.
    maps: BTreeMap<String, KnownMap>,
    urgent: GroupQueue,
    background: GroupQueue,
    /// Groups to queue again later.
    retries: Schedule<String>,
    /// Servers that are known to lack the map.
    lagging: BTreeMap<Address, Lag>,
    period_start: Option<Instant>,
    spent_bytes: usize,
    due: Option<Instant>,
}

#[derive(Debug)]
struct KnownMap {
    id: GroupId,
    version: MapVersion,
    /// Encoded when it is first sent.
    encoded: Option<Arc<[u8]>>,
}

#[derive(Debug)]
struct Lag {
    /// The version that the server has reported since `since`.
    version: MapVersion,
    since: Instant,
    /// The server's last refusal of a map, and its time.
    error: Option<(String, Instant)>,
}

/// A FIFO queue without duplicates.
#[derive(Debug, Default)]
struct GroupQueue {
    order: VecDeque<String>,
    members: BTreeSet<String>,
}

impl GroupQueue {
    fn push(&mut self, name: &str) {
        if !self.members.contains(name) {
            self.members.insert(name.to_owned());
            self.order.push_back(name.to_owned());
        }
    }

    fn pop(&mut self) -> Option<String> {
        self.order.pop_front().inspect(|name| _ = self.members.remove(name))
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

impl MapDistributor {
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.retries.next()).min()
    }

    pub(super) fn wake(&mut self, now: Instant) {
        self.due = Some(self.due.map_or(now, |due| due.min(now)));
    }

    /// Makes the next run treat every map as new.
    pub(super) fn restart(&mut self) {
        self.maps.clear();
    }

    /// The error with which this server last refused the map.
    pub(super) fn refusal(&self, address: &Address) -> Option<&str> {
        self.lagging.get(address)?.error.as_ref().map(|(error, _)| error.as_str())
    }

    /// Queues the server's group if the server lacks the map. Called when its report has changed.
    pub(super) fn check_server(&mut self, view: ClusterView<'_>, group: &Group, address: &Address) {
        let Some(cluster) = cluster_to_send(view.ledger, view, group) else { return };
        let Some(report) = lagging_report(view, cluster, group, address) else {
            self.lagging.remove(address);
            return;
        };
        let required = cluster.state_of(group).map_or(0, |state| state.required_revision);
        if !report.confirmed || report.version.revision < required {
            self.urgent.push(&group.name);
        } else {
            self.background.push(&group.name);
        }
        self.wake(view.now);
    }

    pub(super) fn on_refusal(&mut self, now: Instant, address: &Address, reply: &Reply) {
        if let Some(lag) = self.lagging.get_mut(address) {
            lag.error = Some((super::printable(reply.error().unwrap_or_default()), now));
        }
    }

    pub(super) fn run(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        self.due = None;
        while let Some(name) = self.retries.pop_due(now) {
            self.background.push(&name);
        }
        self.queue_changed_maps(context.ledger);
        self.lagging.retain(|address, _| context.monitor.registry().get(address).is_some());
        if self.urgent.is_empty() && self.background.is_empty() {
            return;
        }
        // A sentinel that may be out of date must not confirm a map that a restarted server has read from disk.
        if !context.is_fresh {
            self.due = Some(now + RETRY_WITHOUT_QUORUM);
            return;
        }
        let period_start =
            self.period_start.filter(|start| now.since(*start) < BUDGET_PERIOD).unwrap_or_else(|| {
                self.spent_bytes = 0;
                now
            });
        self.period_start = Some(period_start);
        let urgent_budget = if context.is_leader { URGENT_BUDGET } else { BACKGROUND_BUDGET };
        while self.spent_bytes < urgent_budget
            && let Some(name) = self.urgent.pop()
        {
            self.update_group(context, &name);
        }
        while self.spent_bytes < BACKGROUND_BUDGET
            && let Some(name) = self.background.pop()
        {
            self.update_group(context, &name);
        }
        if !self.urgent.is_empty() || !self.background.is_empty() {
            self.due = Some(period_start + BUDGET_PERIOD);
        }
    }

    fn queue_changed_maps(&mut self, ledger: &Ledger) {
        self.maps.retain(|name, known| {
            ledger.clusters.get(name).is_some_and(|cluster| cluster.map.id == known.id)
        });
        for (name, cluster) in ledger.clusters.iter().filter(|(_, cluster)| !cluster.unverified) {
            let (map, previous) = (&cluster.map, self.maps.get(name).map(|known| known.version));
            if previous == Some(map.version) {
                continue;
            }
            self.maps
                .insert(name.clone(), KnownMap { id: map.id.clone(), version: map.version, encoded: None });
            for (shard, state) in map.shards.iter().zip(&cluster.shards) {
                if previous.is_none_or(|previous| previous.revision < state.required_revision) {
                    self.urgent.push(&shard.name);
                } else {
                    self.background.push(&shard.name);
                }
            }
            cluster.former_shards.iter().for_each(|former| self.background.push(former));
        }
    }

    /// Sends the map to the group's servers that lack it, the master first.
    fn update_group(&mut self, context: &mut Context<'_>, name: &str) {
        let (ledger, now) = (context.ledger, context.now);
        let Some(group) = ledger.group(name) else { return };
        let Some(cluster) = cluster_to_send(ledger, context.view(), group) else { return };
        for address in group.instances() {
            let view = context.view();
            let Some(version) = lagging_report(view, cluster, group, address).map(|report| report.version)
            else {
                self.lagging.remove(address);
                continue;
            };
            let (Some(instance), Some(info)) = (view.registry.get(address), view.info(address)) else {
                continue;
            };
            // The reply queues the group again if the map has changed meanwhile.
            if instance.awaits(|request| matches!(request, Request::Map { .. })) {
                continue;
            }
            let lag = self.lagging.entry(address.clone()).or_insert(Lag { version, since: now, error: None });
            if lag.version != version {
                *lag = Lag { version, since: now, error: None };
            }
            let retry_at = lag.error.as_ref().map_or(now, |(_, at)| *at + RETRY_AFTER_ERROR);
            let delay = follower_delay(cluster, group);
            if retry_at > now {
                self.retries.sooner(&group.name, retry_at);
            } else if context.is_leader || info.asked_at >= lag.since + delay {
                self.send_map(context, cluster, group, address);
                // The status and later plans need the key counts for the new slots.
                if *address == group.master && version.layout != cluster.map.version.layout {
                    context.send(group, address, Request::Info);
                }
            } else if info.asked_at + delay / 20 > now {
                self.retries.sooner(&group.name, info.asked_at + delay / 20);
            } else {
                // Polling also keeps this follower's status current.
                context.ensure_info_requested(group, address);
                self.spent_bytes += INFO_COST;
            }
        }
    }

    fn send_map(&mut self, context: &mut Context<'_>, cluster: &Cluster, group: &Group, address: &Address) {
        let Some(known) = self.maps.get_mut(cluster.name()) else { return };
        let encoded = Arc::clone(known.encoded.get_or_insert_with(|| {
            let targets =
                cluster.map.moves.iter().filter_map(|attempt| context.ledger.group(&attempt.target));
            cluster.map.encode_with_standby(targets.flat_map(Group::awaited_standby_nodes).collect()).into()
        }));
        self.spent_bytes += encoded.len();
        let (id, version) = (known.id.clone(), known.version);
        context.send(group, address, Request::Map { group: group.name.clone(), id, version, encoded });
    }
}

/// The cluster whose map the group's servers may get now.
fn cluster_to_send<'a>(ledger: &'a Ledger, view: ClusterView<'_>, group: &Group) -> Option<&'a Cluster> {
    // Reinstalled sentinels have no record of a removed shard, whose old map may still give it slots.
    let reported = || {
        let id = group.instances().find_map(|address| view.report(address)?.cluster_id.as_ref())?;
        ledger.clusters.values().find(|cluster| cluster.map.id == *id && cluster.comparison.is_none())
    };
    // Until the shard's master is found, the map names a guess and would stop the real one.
    let lacks_master = group.shard_of().is_some() && group.run_id.is_none();
    let cluster = ledger.cluster_of(group).or_else(reported)?;
    (!cluster.unverified && !cluster.is_pending(&group.name) && !lacks_master).then_some(cluster)
}

/// The report of a server that would accept the cluster's map and does not have it.
fn lagging_report<'a>(
    view: ClusterView<'a>,
    cluster: &Cluster,
    group: &Group,
    address: &Address,
) -> Option<&'a ServerReport> {
    let report = view.info(address).filter(|info| info.supervised().is_some())?.cluster()?;
    // A map would tie a new server of a removed shard to the cluster.
    let belongs = !is_foreign(report, cluster) && (group.shard_of().is_some() || report.cluster_id.is_some());
    let lags =
        report.version < cluster.map.version || (report.version == cluster.map.version && !report.confirmed);
    (belongs && lags).then_some(report)
}

/// A second, plus the time in which the leader sends the map twice to every server.
fn follower_delay(cluster: &Cluster, typical_shard: &Group) -> Duration {
    let servers = cluster.shards.len() * (typical_shard.replicas.len() + 1);
    let periods = 2 * servers * servers * NODE_BYTES / BACKGROUND_BUDGET;
    FOLLOWER_DELAY + BUDGET_PERIOD * periods.min(1000) as u32
}
