//! Cluster mode: sends slot maps to the servers, runs slot moves, and decides `SENTINEL CLUSTER` commands.
//! [`Clusters`] holds only queues and timers. Everything durable is in `ledger::cluster`.
//!
//! | file | job |
//! |---|---|
//! | `view` | the ledger and the servers' reports; whether a move can start |
//! | `announcements` | commits the node IDs and addresses that servers announce |
//! | `distribution` | sends the map to servers that lack it |
//! | `driver` | starts, commits and aborts move attempts |
//! | `adoption` | takes over a map that the servers have and the ledger lacks |
//! | `comparison`, `discovery` | verify the map shard by shard after a recovery; monitor the shards that it names |
//! | `abandon` | gives up a lost shard |
//! | `planner` | chooses the slots that a rebalance moves |
//! | `commands`, `admission` | turn a command into a decision and a plan; check new shards |
//! | `durability` | refuses commands that would weaken synchronous durability |
//! | `status`, `warnings` | what operators see |

pub(crate) mod abandon;
mod admission;
mod adoption;
mod announcements;
mod commands;
mod comparison;
mod discovery;
mod distribution;
mod driver;
mod durability;
mod pending_maps;
mod planner;
mod protection;
mod status;
mod view;
mod warnings;

pub(crate) use announcements::commit_announcements;
pub(crate) use view::ClusterView;

use super::Action;
use super::fleet::command::{ClusterCommand, ClusterOperation};
use super::fleet::proposals::ReplyTo;
use super::ledger::cluster::{Cluster, ClusterDecision};
use super::ledger::decision::Decision;
use super::ledger::{Group, Ledger};
use super::monitor::Monitor;
use super::monitor::request::Request;
use crate::base::config::clusters::ClusterConfig;
use crate::base::model::Address;
use crate::base::model::cluster::ExportPhase;
use crate::base::model::cluster::status::Plan;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::time::{Duration, Instant};
use adoption::ServerMaps;
use commands::Commands;
use distribution::MapDistributor;
use driver::{MoveDriver, POLL_INTERVAL};
use std::collections::{BTreeMap, VecDeque};

/// Pushed by the source of a move when its export is sealed or has failed.
const MOVE_CHANGED: &str = "vedette-move-changed";
/// A proposal that is not applied within this time is repeated. Applying one twice is harmless.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);
/// How long a command waits for INFO replies, or for a condition that passes by itself.
const COMMAND_WAIT: Duration = Duration::from_secs(1);
const COMMAND_POLL: Duration = Duration::from_millis(5);
const COMMANDS_MAX: usize = 128;
/// Collects the replies of many servers into one attempt to create a configured cluster.
const IMPORT_DELAY: Duration = Duration::from_millis(50);
/// Limits a server's error text, because it is copied into the log and into events.
const ERROR_CHARS_MAX: usize = 300;

/// What the cluster rules read, and the links on which they send.
pub(crate) struct Context<'a> {
    pub now: Instant,
    pub ledger: &'a Ledger,
    pub configured: &'a [ClusterConfig],
    pub monitor: &'a mut Monitor,
    pub actions: &'a mut Vec<Action>,
    pub is_leader: bool,
    /// This sentinel has quorum contact, and its ledger is up to date.
    pub is_fresh: bool,
}

impl Context<'_> {
    fn view(&self) -> ClusterView<'_> {
        ClusterView { now: self.now, ledger: self.ledger, registry: self.monitor.registry() }
    }

    fn send(&mut self, group: &Group, address: &Address, request: Request) {
        self.monitor.send(self.now, group, address, request, self.actions);
    }

    fn ensure_info_requested(&mut self, group: &Group, address: &Address) {
        let instance = self.monitor.registry().get(address);
        if instance.is_some_and(|instance| !instance.awaits(|request| *request == Request::Info)) {
            self.send(group, address, Request::Info);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Clusters {
    distributor: MapDistributor,
    server_maps: ServerMaps,
    /// By cluster name.
    drivers: BTreeMap<String, MoveDriver>,
    /// Commands are decided one at a time, so that each plan includes the effect of the previous command.
    commands: VecDeque<WaitingCommand>,
    /// The log index and time of the last proposal, until it is applied.
    in_flight: Option<(u64, Instant)>,
    /// Time of the next run of the rules.
    due: Option<Instant>,
}

#[derive(Debug)]
struct WaitingCommand {
    reply_to: ReplyTo,
    command: ClusterCommand,
    since: Instant,
}

/// What one run asks the node to propose.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub decisions: Vec<ClusterDecision>,
    /// Lists of decisions that must each be applied as one entry.
    pub entries: Vec<Vec<Decision>>,
    /// A client's decision, which needs an entry of its own.
    pub command: Option<(ReplyTo, ClusterDecision)>,
}

impl Clusters {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.distributor.next_deadline()).min()
    }

    fn wake(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Called after an entry or a snapshot was applied.
    pub(crate) fn on_ledger_changed(&mut self, now: Instant, ledger: &Ledger, configured: &[ClusterConfig]) {
        self.in_flight.take_if(|(index, _)| *index <= ledger.applied);
        if !ledger.clusters.is_empty() || !self.commands.is_empty() {
            self.distributor.wake(now);
            self.wake(now);
        } else if awaiting_import(ledger, configured).next().is_some() {
            self.wake(now + IMPORT_DELAY);
        }
    }

    pub(crate) fn on_role_changed(&mut self, actions: &mut Vec<Action>) {
        self.distributor.restart();
        self.drivers.clear();
        self.in_flight = None;
        for waiting in self.commands.drain(..) {
            waiting.reply_to.answer(Some("TRYAGAIN the leader changed; nothing was changed"), actions);
        }
    }

    /// Records a proposal. No attempt is started and no command is decided until it is applied or times out.
    pub(crate) fn proposed(&mut self, index: u64, now: Instant) {
        self.in_flight = Some((index, now));
        self.wake(now + POLL_INTERVAL);
    }

    pub(crate) fn on_push_message(
        context: &mut Context<'_>,
        group: &Group,
        address: &Address,
        message: &[Reply],
    ) {
        if message.first().and_then(Reply::as_str) == Some(MOVE_CHANGED) {
            context.ensure_info_requested(group, address);
        }
    }

    /// Handles the reply to INFO, which the monitor has already recorded, to `MAP` or to `GETMAP`.
    pub(crate) fn on_reply(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        address: &Address,
        request: &Request,
        reply: &Reply,
    ) {
        let now = context.now;
        match request {
            Request::Map { id, version, .. } if reply.error().is_none() => {
                context.monitor.note_map_accepted(address, id, *version);
            }
            Request::Map { .. } => {
                self.distributor.on_refusal(now, address, reply);
                // The report shows whether the server has a newer map or belongs to another cluster.
                return context.ensure_info_requested(group, address);
            }
            Request::GetMap { .. } => {
                self.server_maps.on_reply(group, reply);
                return self.wake(now);
            }
            _ => self.server_maps.fetch_if_newer(context, group, address),
        }
        let view = context.view();
        self.distributor.check_server(view, group, address);
        let Some(cluster) = view.ledger.cluster_of(group) else {
            if context.is_leader && awaiting_import(view.ledger, context.configured).next().is_some() {
                self.wake(now + IMPORT_DELAY);
            }
            return;
        };
        if context.is_leader && *address == group.master && !cluster.open_moves.is_empty() {
            let export = cluster.map.move_of(&group.name).and_then(|attempt| view.export(attempt));
            let has_ended = export.is_some_and(|export| {
                matches!(export.phase, ExportPhase::Sealed | ExportPhase::Failed | ExportPhase::Refused)
            });
            // A master that has taken the map may be all that the next move waits for.
            if has_ended || *request != Request::Info {
                self.wake(now);
            }
        }
    }

    /// As leader, queues a client's command.
    pub(crate) fn submit(&mut self, context: &mut Context<'_>, reply_to: ReplyTo, command: ClusterCommand) {
        if self.commands.len() >= COMMANDS_MAX {
            return reply_to.answer(Some("TRYAGAIN too many cluster commands are waiting"), context.actions);
        }
        for group in groups_to_inspect(context.ledger, &command) {
            group.instances().for_each(|address| context.send(group, address, Request::Info));
        }
        self.commands.push_back(WaitingCommand { reply_to, command, since: context.now });
        self.wake(context.now);
    }

    /// The reply to `DRYRUN`.
    pub(crate) fn plan(
        &self,
        view: ClusterView<'_>,
        configured: &[ClusterConfig],
        command: &ClusterCommand,
    ) -> Result<Plan, String> {
        self.commands(view, configured).prepare(command).map(|prepared| prepared.plan)
    }

    fn commands<'a>(&'a self, view: ClusterView<'a>, configured: &'a [ClusterConfig]) -> Commands<'a> {
        Commands { view, server_maps: &self.server_maps, configured }
    }

    /// Does the work that is due.
    pub(crate) fn run(&mut self, context: &mut Context<'_>) -> Proposal {
        let (now, ledger) = (context.now, context.ledger);
        if self.distributor.next_deadline().is_some_and(|at| at <= now) {
            self.distributor.run(context);
        }
        let mut proposal = Proposal::default();
        if self.due.take_if(|at| *at <= now).is_none() {
            return proposal;
        }
        self.server_maps.prune(ledger);
        self.drivers.retain(|name, _| {
            ledger.clusters.get(name).is_some_and(|cluster| !cluster.open_moves.is_empty())
        });
        self.in_flight.take_if(|(_, at)| now.since(*at) > PROPOSAL_LIMIT);
        if context.is_leader && self.in_flight.is_none() {
            proposal.entries.extend(self.monitor_unlisted_shards(context));
        }
        if self.in_flight.is_none() && proposal.entries.is_empty() {
            proposal.command = self.decide_command(context);
        }
        let is_idle = self.in_flight.is_none() && proposal.command.is_none() && proposal.entries.is_empty();
        for cluster in ledger.clusters.values() {
            driver::poll_servers(context, cluster);
            if context.is_leader {
                match self.reconcile(context.view(), cluster) {
                    Some(entry) => proposal.entries.extend((is_idle && !entry.is_empty()).then_some(entry)),
                    None => proposal.decisions.extend(self.lead(context.view(), cluster, is_idle)),
                }
            }
            let has_work =
                !cluster.open_moves.is_empty() || cluster.unverified || cluster.comparison.is_some();
            if !cluster.map.moves.is_empty() || (context.is_leader && has_work) {
                self.wake(now + POLL_INTERVAL);
            }
        }
        if context.is_leader && is_idle {
            let commands = self.commands(context.view(), context.configured);
            let mut waiting = awaiting_import(ledger, context.configured);
            proposal.decisions.extend(waiting.find_map(|config| commands.create_configured(config).ok()?));
        }
        if !self.commands.is_empty() {
            self.wake(now + COMMAND_POLL);
        } else if self.in_flight.is_some() {
            self.wake(now + POLL_INTERVAL);
        }
        proposal
    }

    /// The entry that monitors the remaining shards of a cluster that is about to be created from the servers' map.
    fn monitor_unlisted_shards(&self, context: &Context<'_>) -> Option<Vec<Decision>> {
        let (view, ledger) = (context.view(), context.ledger);
        let requested = self.commands.front().map(|waiting| &waiting.command);
        let requested =
            requested.filter(|command| matches!(command.operation, ClusterOperation::Create { .. }));
        let requested = requested.map(|command| (&command.cluster, groups_to_inspect(ledger, command)));
        let commands = self.commands(view, context.configured);
        let configured = awaiting_import(ledger, context.configured)
            .map(|config| (&config.name, commands.configured_groups(config)));
        requested.into_iter().chain(configured).find_map(|(name, groups)| {
            let map = commands.stored_map(name, &groups).ok()??;
            discovery::monitor_shards(view, map, |_| true)
        })
    }

    /// The next entry that brings the ledger up to date with the servers' maps. It is empty if moves must wait for
    /// such an entry.
    fn reconcile(&self, view: ClusterView<'_>, cluster: &Cluster) -> Option<Vec<Decision>> {
        if let Some(newer) = self.server_maps.newer_than(cluster) {
            return discovery::monitor_shards(view, newer, |shard| !shard.slots.is_empty()).or_else(|| {
                let mut decisions = Vec::from_iter(self.server_maps.adoption(view, cluster)?);
                if cluster.unverified && !decisions.is_empty() {
                    decisions.extend(adoption::missed_removals(cluster, newer));
                }
                Some(decisions.into_iter().map(Decision::Cluster).collect())
            });
        }
        let stored = self.server_maps.get(&cluster.map.id);
        if !cluster.unverified {
            return comparison::resume(view, cluster, stored, &self.server_maps.pending);
        }
        Some(comparison::begin(view, cluster, stored))
    }

    /// The leader's decisions for one cluster. The end of an attempt does not wait for other proposals, because
    /// clients wait for it.
    fn lead(&mut self, view: ClusterView<'_>, cluster: &Cluster, is_idle: bool) -> Vec<ClusterDecision> {
        if cluster.open_moves.is_empty() {
            let is_due = is_idle
                && !cluster.pending_rebalance.is_empty()
                && !view.groups(cluster).any(|group| view.is_lost(group));
            let decision = is_due.then(|| self.commands(view, &[]).finish_automatic_rebalance(cluster));
            return decision
                .into_iter()
                .filter(|decision| view.ledger.check_cluster_decision(decision).is_ok())
                .collect();
        }
        let driver = self.drivers.entry(cluster.name().to_owned()).or_default();
        let mut decisions = driver.end_attempts(view, cluster);
        if is_idle {
            decisions.extend(driver.start_attempts(view, cluster));
        }
        decisions
    }

    /// Answers waiting commands in order, up to the first that has a decision to commit or must wait longer.
    fn decide_command(&mut self, context: &mut Context<'_>) -> Option<(ReplyTo, ClusterDecision)> {
        loop {
            let WaitingCommand { reply_to, command, since } = self.commands.front()?;
            let (view, reply_to) = (context.view(), *reply_to);
            let may_wait = context.now.since(*since) < COMMAND_WAIT;
            let is_outdated =
                |address: &Address| view.info(address).is_some_and(|info| info.asked_at < *since);
            let groups = groups_to_inspect(view.ledger, command);
            if may_wait && groups.iter().any(|group| group.instances().any(is_outdated)) {
                return None;
            }
            let result =
                self.commands(view, context.configured).prepare(command).map(|prepared| prepared.decision);
            if may_wait && result.as_ref().is_err_and(|error| RedisError::of(error) == RedisError::TryAgain) {
                return None;
            }
            self.commands.pop_front();
            match result {
                Ok(Some(decision)) => return Some((reply_to, decision)),
                other => reply_to.answer(other.err().as_deref(), context.actions),
            }
        }
    }
}

/// The groups whose servers must be read again before this command is decided, because their keys or their
/// configuration matter.
fn groups_to_inspect<'a>(ledger: &'a Ledger, command: &ClusterCommand) -> Vec<&'a Group> {
    match &command.operation {
        ClusterOperation::Create { shards, .. } => {
            shards.iter().filter_map(|(name, _)| ledger.group(name)).collect()
        }
        ClusterOperation::AddShard { shard, .. } => ledger.group(shard).into_iter().collect(),
        ClusterOperation::SetDurability(_) => {
            let shards =
                ledger.clusters.get(&command.cluster).into_iter().flat_map(|cluster| &cluster.map.shards);
            shards.filter_map(|shard| ledger.group(&shard.name)).collect()
        }
        _ => Vec::new(),
    }
}

/// The clusters of the configuration file that were never created.
fn awaiting_import<'a>(
    ledger: &'a Ledger,
    configured: &'a [ClusterConfig],
) -> impl Iterator<Item = &'a ClusterConfig> {
    let is_known =
        |name: &String| ledger.configured_clusters.contains(name) || ledger.clusters.contains_key(name);
    configured.iter().filter(move |config| !is_known(&config.name))
}

fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(ERROR_CHARS_MAX).collect()
}
