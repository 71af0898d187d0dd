//! `vedette group`: lists, adds and removes monitored groups.

use crate::base::config::policy::HOST_TIMEOUT;
use crate::base::config::validate::is_group_name;
use crate::base::model::Address;
use crate::base::model::problems::ProblemKind;
use crate::base::model::settings::Scope;
use crate::base::model::status::ReportedRole;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::stdx::tally;
use crate::cli::config::change::{self, Assignment};
use crate::client::dataset::{cluster_of, find_group};
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::output::{render, summary};
use crate::client::progress::warn;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, confirm, duration, print_result};
use crate::deploy::comparison::Comparison;
use std::path::PathBuf;
use std::time::Duration;

/// How long a follower may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
const DOWN_AFTER: &str = "down-after-milliseconds";

#[derive(clap::Args)]
pub(in crate::cli) struct GroupOptions {
    #[command(subcommand)]
    action: Action,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten, next_help_heading = "Connection options")]
    to: SentinelOptions,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List the monitored groups
    List,
    /// Monitor a master and its replicas, and wait until the master is seen
    Add(AddOptions),
    /// Stop monitoring a group; its servers keep running, with their data and roles
    Remove {
        /// Group name, for example `mymaster`
        name: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(clap::Args)]
struct AddOptions {
    /// Name of the new group
    name: String,
    /// Address of its master; the replicas are discovered
    #[arg(value_name = "HOST:PORT")]
    address: Address,
    /// Sentinels that must agree that the master is down [default: a majority]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    quorum: Option<u16>,
    /// A setting of the group, such as down-after-milliseconds=2000; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// File with the servers' password, which is stored encrypted [default: the sentinels' auth-pass-file, on the fleet's hosts]
    #[arg(long, value_name = "FILE")]
    auth_pass_file: Option<PathBuf>,
    /// Return as soon as the group is committed
    #[arg(long)]
    no_wait: bool,
    /// Stop waiting for the master after this long; the group stays
    #[arg(long, default_value_t = 15, value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
    timeout: u64,
}

pub(in crate::cli) fn run(GroupOptions { action, json, to }: &GroupOptions) -> Result<(), Failure> {
    match action {
        Action::List => list(to, *json),
        Action::Add(options) => add(to, options, *json),
        Action::Remove { name, yes } => remove(to, name, *yes, *json),
    }
}

fn list(to: &SentinelOptions, json: bool) -> Result<(), Failure> {
    let status = Client::connect(to)?.status()?;
    if !status.fresh {
        return Err(Failure::new(summary::fleet(&status)));
    }
    let problems = crate::base::model::problems::of(&status);
    let overview = crate::monitoring::status::overview::GroupProblems::new(&status, &problems);
    let mut table = render::table(&["name", "master", "replicas", "quorum", "state", "cluster"]);
    for group in &status.groups {
        table.add_row([
            group.name.clone(),
            group.master.address.to_string(),
            format!("{} of {} in sync", group.sync_set.len(), group.local_replicas().count()),
            group.quorum.to_string(),
            overview.state(&group.name).to_owned(),
            cluster_of(&status, &group.name).map_or("-", |cluster| cluster.name.as_str()).to_owned(),
        ]);
    }
    let text = match status.groups.is_empty() {
        true => format!("{}\n", render::NO_GROUPS),
        false => render::indent(&table),
    };
    print_result(json, &status.groups, text)
}

fn add(to: &SentinelOptions, options: &AddOptions, json: bool) -> Result<(), Failure> {
    let AddOptions { name, address, .. } = options;
    let assignments = assignments(options)?;
    let mut session = FleetClient::open(to, None, Interrupt::default())?;
    let status = session.status()?;
    let voters = 1 + status.peers.iter().filter(|peer| peer.id != status.node && !peer.learner).count();
    change::check_quorum(&assignments, voters)?;
    change::warnings(&assignments, None, None).iter().for_each(|text| warn(text));
    let is_new = match find_group(&status, name) {
        // Repeating the command is not an error, even after a failover.
        Ok(group) if group.servers().any(|server| server.address == *address) => false,
        Ok(group) => {
            let master = &group.master.address;
            return Err(Failure::usage(format!("the group {name} already exists, with master {master}")));
        }
        Err(_) => true,
    };
    if is_new {
        let quorum = options.quorum.map_or(tally::majority(voters), usize::from);
        change::monitor(&mut session, name, address, &quorum.to_string())?;
        session.poll(APPLY_TIMEOUT, |status| find_group(status, name).is_ok())?;
    }
    let undo = to.command(&["group", "remove", name]);
    change::commit(&mut session, Scope::Group, name, &assignments).map_err(|failure| {
        Failure::new(format!(
            "{name} is monitored, but its settings did not take effect: {}. Repeat the command, or run: {undo}",
            failure.message
        ))
    })?;

    let limit = Duration::from_secs(if options.no_wait { 0 } else { options.timeout });
    let (status, is_seen) =
        session.poll(limit, |status| find_group(status, name).is_ok_and(has_working_master))?;
    let group = find_group(&status, name)?;
    if !is_seen && !options.no_wait {
        return Err(Failure::new(not_seen(group, options.timeout, &undo)));
    }
    let verb = if is_new { "added" } else { "already monitored" };
    let mut text =
        format!("{name}: {verb}, with master {} and quorum {}\n", group.master.address, group.quorum);
    if is_seen {
        text.push_str("The master is up. Its replicas appear in vedette status as they are discovered.\n");
    }
    let states_timing = assignments.iter().any(|(key, _)| [HOST_TIMEOUT, DOWN_AFTER].contains(&key.as_str()));
    if is_new
        && group.master.bundled
        && !states_timing
        && let Some(ms) = usual_host_timeout(&session, &status, name)
    {
        change::commit(&mut session, Scope::Group, name, &[(HOST_TIMEOUT.to_owned(), ms.to_string())])?;
        text.push_str(&format!("Like the other groups, it has a {HOST_TIMEOUT} of {ms}.\n"));
    }
    print_result(json, group, text)
}

/// The longest host timeout of the other groups of bundled servers, if all have one.
fn usual_host_timeout(session: &FleetClient, status: &Status, new: &str) -> Option<u64> {
    let groups = Comparison::fetch(session.target()).ok()?.settings.replicated.groups;
    let others =
        status.groups.iter().filter(|group| group.name != new && group.servers().any(|it| it.bundled));
    let of = |group: &GroupStatus| {
        groups.get(&group.name)?.values.get(HOST_TIMEOUT)?.parse().ok().filter(|ms| *ms > 0)
    };
    others.map(of).collect::<Option<Vec<u64>>>()?.into_iter().max()
}

fn assignments(options: &AddOptions) -> Result<Vec<Assignment>, Failure> {
    if !is_group_name(&options.name) {
        return Err(Failure::usage("a group name has up to 128 letters, digits, '.', '-' and '_'"));
    }
    let mut assignments = Vec::new();
    for setting in &options.set {
        let (key, value) = setting.split_once('=').ok_or_else(|| Failure::usage("--set takes KEY=VALUE"))?;
        assignments.push(change::group_assignment(key, value)?);
    }
    assignments.extend(options.quorum.map(|quorum| ("quorum".to_owned(), quorum.to_string())));
    assignments.extend(options.auth_pass_file.as_deref().map(change::password_assignment).transpose()?);
    Ok(assignments)
}

fn has_working_master(group: &GroupStatus) -> bool {
    use ProblemKind::*;
    let is_in_doubt = matches!(
        group.problem_kind(),
        Some(
            Unknown
                | Confirming
                | MasterSuspect
                | MasterUnreachable
                | MasterDown
                | MasterCrashed
                | MasterRestarted
                | MasterRestartedEmpty
                | MasterWrongRole
                | MasterLoading
                | MasterBusy
                | MasterCannotPersist
                | MasterRefusesUs
                | MasterOfOtherGroup
                | MasterTls
        )
    );
    group.master.reachable
        && group.master.role == ReportedRole::Master
        && group.why_not_served().is_none()
        && !is_in_doubt
}

fn not_seen(group: &GroupStatus, seconds: u64, undo: &str) -> String {
    let GroupStatus { name, master, summary, .. } = group;
    let reason = match group.problem_kind() {
        Some(ProblemKind::MasterRefusesUs) => {
            format!(
                "{summary}\nThe sentinels send their data password only to the fleet's hosts. If the group runs \
                 elsewhere or has its own password, repeat the command with --auth-pass-file FILE."
            )
        }
        // The summary would be about a failover, which means nothing for a master that was never seen.
        kind if !master.reachable && kind != Some(ProblemKind::MasterTls) => {
            "It does not answer. Check that it runs and that the sentinels can connect to it; they use TLS if \
             their files say tls-replication: yes."
                .to_owned()
        }
        _ => summary.clone(),
    };
    format!(
        "{name} is monitored, but {} is not a working master after {seconds} s.\n{reason}\nThe sentinels keep \
         trying. To give up, run: {undo}",
        master.address
    )
}

fn remove(to: &SentinelOptions, name: &str, is_confirmed: bool, json: bool) -> Result<(), Failure> {
    let mut session = FleetClient::open(to, None, Interrupt::default())?;
    let status = session.status()?;
    let group = find_group(&status, name)?;
    if let Some(cluster) = cluster_of(&status, name) {
        let cluster = cluster.name.as_str();
        let [drain, remove] =
            ["drain-shard", "remove-shard"].map(|action| to.command(&["cluster", action, cluster, name]));
        return Err(Failure::new(format!(
            "{name} is a shard of {cluster}; first run:\n  {drain}\n  {remove}"
        )));
    }
    let servers: Vec<String> = group.servers().map(|server| server.address.to_string()).collect();
    if !is_confirmed {
        eprintln!(
            "Clients will no longer find {name} through the sentinels, and it will not fail over. Its servers keep \
             running: {}",
            servers.join(", ")
        );
        confirm::ask(&format!("remove {name}"), "remove the group")?;
    }
    session.request(&["SENTINEL", "REMOVE", name])?;
    if !session.poll(APPLY_TIMEOUT, |status| find_group(status, name).is_err())?.1 {
        return Err(Failure::new(format!(
            "{name} changed while it was being removed, and is still monitored; try again"
        )));
    }
    let mut text = format!("{name}: removed. Its servers are no longer supervised: {}\n", servers.join(", "));
    if group.master.bundled && !status.observing {
        text.push_str("To use them without sentinels, they need: CONFIG SET require-supervision no\n");
    }
    // The group is removed, so a sentinel that cannot report its file is no reason to fail.
    // An observer's file may be that of the Redis Sentinel that still supervises the group.
    let comparison = Comparison::fetch(session.target()).ok().filter(|_| !status.observing);
    let files = comparison.and_then(|found| found.labels(|file| file.values.groups.contains_key(name)));
    if let Some(files) = &files {
        text.push_str(&format!("Also delete it from {files}. No restart is needed.\n"));
    }
    print_result(
        json,
        &serde_json::json!({ "removed": name, "servers": servers, "in_files": files.is_some() }),
        text,
    )
}
