//! `vedette cluster import`: takes over a live Redis or Valkey cluster.
//!
//! Each new shard replicates from one old master. The cutover pauses writes on all old nodes, waits until the
//! new servers have applied everything, promotes them and creates the cluster. New servers accept no client
//! writes before that, so until then any failure can be undone by resuming the old cluster.

mod catch_up;
mod cutover;
mod options;
mod placement;
mod report;
mod sentinels;
mod shard;
mod source;

use crate::base::config::validate::is_group_name;
use crate::base::model::Address;
use crate::client::data::connection::{Access, Connection, in_parallel};
use crate::client::operator::Operator;
use crate::client::{Failure, SentinelOptions};
use crate::ops::persistence::{self, Setting};
use cutover::Cutover;
pub(crate) use options::ImportOptions;
use report::Report;
use sentinels::{Sentinels, retry_for};
use shard::{NewServer, NewShard};
use source::{Source, SourceState};
use std::sync::Arc;
use std::time::{Duration, Instant};

const CUTOVER_ATTEMPTS: usize = 3;
const REMOVE_TIMEOUT: Duration = Duration::from_secs(15);

struct Import<'a> {
    to: &'a SentinelOptions,
    options: &'a ImportOptions,
    operator: Operator,
    source: Source,
    sentinels: Sentinels,
    server_access: Arc<Access>,
    /// In the order of `SourceState::masters`.
    shards: Vec<NewShard>,
    quorum: usize,
    /// The old nodes' persistence, where that of the new servers is weaker.
    persistence: Vec<Setting>,
    /// The number of shards, from the first, for which SENTINEL MONITOR was sent.
    monitored: usize,
    /// SENTINEL CLUSTER CREATE was sent, so the cluster may exist even if no reply said so.
    is_create_sent: bool,
}

pub(crate) fn run(to: &SentinelOptions, options: &ImportOptions) -> Result<(), Failure> {
    let (mut import, state) = Import::check(to, options).map_err(|failure| Failure {
        message: format!("{}; nothing was changed", failure.message),
        ..failure
    })?;
    let mut report = Report::new(options, &import.shards, &state);
    if options.dry_run {
        return report.print(options.json);
    }
    import.operator.note(&report.plan());
    let (state, paused_at) = import.take_over().map_err(|reason| import.undo(&reason))?;

    // The cluster exists, so the old one stays paused whatever happens now.
    let serving = import.sentinels.wait_until_serving(&options.name);
    let pause = paused_at.elapsed();
    let not_paused = import.source.pause_failed_nodes(&state);
    let nodes = state.run_ids.keys().chain(state.failed.iter().filter(|node| !not_paused.contains(node)));
    let nodes: Vec<Address> = nodes.cloned().collect();
    if let Err(reason) = serving {
        import.retire_old_nodes(&state);
        return Err(Failure::new(format!("{reason}\n{}", report::paused_advice(&nodes))));
    }
    let stop_errors = options.stop_source.then(|| import.source.shut_down(&state, &nodes));
    import.retire_old_nodes(&state);
    report = Report::new(options, &import.shards, &state);
    report.complete(pause, nodes, not_paused, stop_errors.as_ref().is_some_and(Vec::is_empty));
    report.print(options.json)?;
    match stop_errors.filter(|errors| !errors.is_empty()) {
        Some(errors) => Err(Failure::new(format!(
            "the import is complete, but the old cluster was not stopped:\n  - {}",
            errors.join("\n  - ")
        ))),
        None => Ok(()),
    }
}

impl<'a> Import<'a> {
    /// Runs all checks and assigns the servers to shards. Changes nothing.
    fn check(to: &'a SentinelOptions, options: &'a ImportOptions) -> Result<(Self, SourceState), Failure> {
        if !is_group_name(&options.name) || !is_group_name(&shard_name(&options.name, options.servers.len()))
        {
            return Err(Failure::usage("--name must be a short name of letters, digits, '.', '-' and '_'"));
        }
        let server_access = options.server_access.load(to)?;
        let mut source = Source::new(&options.seed, options.source_access()?);
        let state = source.read_state().map_err(Failure::new)?;
        let mut shards = plan_shards(options, &server_access, &state)?;
        let mut sentinels = Sentinels::open(to)?;
        let voters = sentinels.check(&options.name, &shards).map_err(Failure::new)?;
        let quorum = options.quorum.map_or(voters / 2 + 1, usize::from);
        if quorum > voters {
            return Err(Failure::usage(format!(
                "--quorum is {quorum}, but the number of sentinels is {voters}"
            )));
        }
        // Last, because it may read every key.
        source.check_types(&state).map_err(Failure::new)?;
        let operator = Operator::new(options.yes)?;
        let old = source.read_persistence(&state).map_err(Failure::new)?;
        let new: Result<Vec<_>, _> =
            in_parallel(&mut shards, NewShard::read_persistence).into_iter().collect();
        let new = new.map_err(Failure::new)?.concat();
        if let Some(warning) = persistence::describe_unread(old.iter().chain(&new)) {
            operator.note(&format!("warning: {warning}"));
        }
        let persistence = persistence::to_carry_over(&old, &new);
        if !persistence.is_empty() {
            let lines = persistence::describe(&persistence);
            operator.note(&format!("the cluster gets these settings, to keep its persistence: {lines}"));
        }
        let import = Import {
            to,
            options,
            operator,
            source,
            sentinels,
            server_access,
            shards,
            quorum,
            persistence,
            monitored: 0,
            is_create_sent: false,
        };
        Ok((import, state))
    }

    /// Returns when the cluster is created: the old cluster's last state, and the time at which it was paused.
    fn take_over(&mut self) -> Result<(SourceState, Instant), String> {
        self.shards.iter_mut().try_for_each(|shard| shard.raise_persistence(&self.persistence))?;
        for _ in 0..CUTOVER_ATTEMPTS {
            let state = self.catch_up()?;
            match self.cut_over(&state)? {
                Cutover::Created { state, paused_at } => return Ok((state, paused_at)),
                Cutover::Postponed => {
                    self.operator.note("the old cluster has changed; its writes are resumed")
                }
            }
        }
        Err(format!(
            "the old cluster changed during each of {CUTOVER_ATTEMPTS} pauses; try again when it is stable"
        ))
    }

    /// Has the sentinels watch the old nodes, because a restart ends a node's pause.
    fn retire_old_nodes(&mut self, state: &SourceState) {
        let retired = self.shards.iter().zip(&state.masters).try_for_each(|(shard, master)| {
            state.nodes_of(master).try_for_each(|node| {
                let command = ["SENTINEL", "RETIRE", &shard.name, &node.to_string()];
                self.sentinels.request(&command, retry_for(REMOVE_TIMEOUT))
            })
        });
        if let Err(error) = retired {
            self.operator.note(&format!("warning: the old nodes are not watched for a restart: {error}"));
        }
    }

    /// Resumes the old cluster, removes the new groups and empties the new servers.
    fn undo(&mut self, reason: &str) -> Failure {
        self.operator.note("undoing the import");
        let mut problems = Vec::new();
        if self.is_create_sent
            && let Err(error) = self.rule_out_cluster()
        {
            return Failure::new(format!(
                "{reason}\nIt is unknown whether the cluster was created ({error}), so the old cluster stays paused.\n\
                 If `{}` lists '{}', use it and stop the old nodes. Otherwise run {}, and then send CLIENT UNPAUSE \
                 to every old node.",
                self.to.command(&["cluster", "status"]),
                self.options.name,
                self.removal_commands()
            ));
        }
        problems.extend(self.source.resume());
        match self.remove_groups() {
            Ok(()) => problems.extend(in_parallel(&mut self.shards, NewShard::reset).into_iter().flatten()),
            Err(error) => problems.push(format!(
                "run {}, and restart the new servers in empty directories ({error})",
                self.removal_commands()
            )),
        }
        if problems.is_empty() {
            return Failure::new(format!(
                "{reason}; the import was undone: the old cluster is not paused, and the new servers are empty"
            ));
        }
        Failure::new(format!(
            "{reason}; the import was undone, except for this:\n  - {}",
            problems.join("\n  - ")
        ))
    }

    /// Makes sure that a CREATE with an unknown outcome has not taken effect and never will. Sentinels refuse
    /// to remove a shard of a cluster, and to create a cluster from a removed group.
    fn rule_out_cluster(&mut self) -> Result<(), String> {
        self.remove_groups()?;
        if self.sentinels.has_cluster(&self.options.name, &self.shards) {
            return Err("the sentinels list it".to_owned());
        }
        Ok(())
    }

    /// The commands that remove the groups that may still be monitored.
    fn removal_commands(&self) -> String {
        let command = |shard: &NewShard| format!("`{}`", self.to.command(&["group", "remove", &shard.name]));
        Vec::from_iter(self.shards.iter().take(self.monitored.max(1)).map(command)).join(", ")
    }

    fn remove_groups(&mut self) -> Result<(), String> {
        while let Some(shard) = self.shards[..self.monitored].last() {
            if self.is_create_sent || self.sentinels.is_monitored(shard)? {
                self.sentinels.request(&["SENTINEL", "REMOVE", &shard.name], retry_for(REMOVE_TIMEOUT))?;
            }
            self.monitored -= 1;
        }
        Ok(())
    }
}

fn shard_name(cluster: &str, number: usize) -> String {
    format!("{cluster}-{number}")
}

fn plan_shards(
    options: &ImportOptions,
    access: &Arc<Access>,
    state: &SourceState,
) -> Result<Vec<NewShard>, Failure> {
    let (addresses, needed) = (&options.servers, state.masters.len());
    if addresses.len() < needed {
        return Err(Failure::usage(format!(
            "the old cluster has {needed} masters, but --servers lists only {}; give at least one server for each",
            addresses.len()
        )));
    }
    let checked = in_parallel(addresses, |address| NewServer::check(Connection::new(address, access)));
    let servers = checked.into_iter().collect::<Result<Vec<_>, _>>().map_err(Failure::new)?;
    for (index, server) in servers.iter().enumerate() {
        if let Some(same) = servers[..index].iter().find(|other| other.run_id == server.run_id) {
            let (first, second) = (same.address(), server.address());
            return Err(Failure::usage(format!("{first} and {second} in --servers are the same server")));
        }
    }
    let hosts: Vec<&str> = addresses.iter().map(|address| address.host.as_str()).collect();
    let mut servers: Vec<Option<NewServer>> = servers.into_iter().map(Some).collect();
    let mut shards = Vec::new();
    for (old, members) in state.masters.iter().zip(placement::assign(&hosts, needed)) {
        let mut members = members.into_iter().filter_map(|index| servers[index].take());
        let name = shard_name(&options.name, shards.len() + 1);
        shards.extend(
            members.next().map(|master| NewShard::new(name, old.slots.clone(), master, members.collect())),
        );
    }
    shards.iter_mut().try_for_each(NewShard::check_config_command).map_err(Failure::new)?;
    Ok(shards)
}
