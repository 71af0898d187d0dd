//! `vedette pause`, `resume` and `acknowledge`: maintenance and failover holds, committed through Raft.

use crate::base::model::Address;
use crate::base::model::status::GroupStatus;
use crate::cli::inspect::explain;
use crate::client::dataset::Selection;
use crate::client::fleet::{FleetClient, with_note};
use crate::client::interrupt::Interrupt;
use crate::client::{Failure, SentinelOptions, duration, print_result};
use crate::monitoring::status::holds::{self, APPLY_TIMEOUT};
use serde_json::json;

/// Sentinels reject longer pauses.
const PAUSE_S_MAX: u64 = 366 * 86_400;

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct PauseOptions {
    /// A group, or a cluster for all its shards [default: the only one]
    name: Option<String>,
    #[command(flatten)]
    to: SentinelOptions,
    /// Pause only this replica: it is never promoted, and raises no alert when it is down. With --for, nor does the
    /// sentinel on its host. For a host without a server, name its sentinel
    #[arg(long, visible_alias = "server", value_name = "HOST:PORT")]
    instance: Option<Address>,
    /// End maintenance after this long, for example 90, 90s, 30m, 2h or 1d; by default it lasts until resumed
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::seconds(1..=PAUSE_S_MAX))]
    length: Option<u64>,
    /// Person responsible for the maintenance
    #[arg(long, env = "USER", value_name = "WHO")]
    owner: Option<String>,
    /// Reason for the maintenance, shown to other operators
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct ResumeOptions {
    /// A group, or a cluster for all its shards [default: the only one]
    name: Option<String>,
    #[command(flatten)]
    to: SentinelOptions,
    /// Resume only this replica or sentinel
    #[arg(long, visible_alias = "server", value_name = "HOST:PORT")]
    instance: Option<Address>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct AcknowledgeOptions {
    /// The group or cluster whose recent failovers no longer count towards the flapping limit, and whose smaller size is
    /// intended [default: the only one]
    #[arg(conflicts_with = "fleet")]
    name: Option<String>,
    #[command(flatten)]
    to: SentinelOptions,
    /// Release the fleet-wide hold that starts when too many groups lose their master at once. Without a hold,
    /// accept the smaller size of every group
    #[arg(long)]
    fleet: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(in crate::cli) fn pause(options: &PauseOptions) -> Result<(), Failure> {
    let instance = options.instance.as_ref().map(Address::to_string);
    let length = options.length.map(|seconds| seconds.to_string());
    let optional =
        [("INSTANCE", &instance), ("FOR", &length), ("OWNER", &options.owner), ("REASON", &options.reason)];
    let given = optional.into_iter().filter_map(|(keyword, value)| Some([keyword, value.as_deref()?]));
    let (mut session, selection) = open(&options.to, options.name.as_deref(), options.instance.as_ref())?;
    commit(&mut session, &selection, "PAUSE", &Vec::from_iter(given.flatten()))?;

    let name = selection.name.as_str();
    let (about, resume) = match &instance {
        Some(instance) => (format!("{instance} of {name}"), vec!["resume", name, "--server", instance]),
        None => (name.to_owned(), vec!["resume", name]),
    };
    let end = match options.length {
        Some(seconds) => format!("for {seconds} s"),
        None => format!("until you run: {}", session.command(&resume)),
    };
    let results = Vec::from_iter(selection.groups.iter().map(|group| {
        json!({ "group": group, "instance": instance, "paused": true, "for_seconds": options.length })
    }));
    selection.print(options.json, &results, &(holds::paused(&about, &end) + "\n"))
}

pub(in crate::cli) fn resume(options: &ResumeOptions) -> Result<(), Failure> {
    let (mut session, selection) = open(&options.to, options.name.as_deref(), options.instance.as_ref())?;
    if let Some(instance) = &options.instance {
        let status = session.status_if_permitted()?.filter(|status| status.fresh);
        commit(&mut session, &selection, "RESUME", &["INSTANCE", &instance.to_string()])?;
        let result = json!({ "group": selection.name, "instance": instance, "paused": false });
        let group =
            status.iter().flat_map(|it| &it.groups).find(|group| selection.groups.contains(&group.name));
        let mut text = format!(
            "{instance} of {}: {}\n",
            selection.name,
            describe_resume(group, instance, selection.is_about_sentinel)
        );
        if let Some(group) = group.filter(|group| group.policy.paused.is_some()) {
            let command = session.command(&["resume", &group.name]);
            text.push_str(&format!("{} is in maintenance until you run: {command}\n", group.name));
        }
        return print_result(options.json, &result, text);
    }
    let before = session.status_if_permitted()?.filter(|status| status.fresh);
    commit(&mut session, &selection, "RESUME", &[])?;
    let (mut results, mut text) = (Vec::new(), String::new());
    for group in &selection.groups {
        let left = remaining_blockers(&mut session, group, "pause");
        results.push(json!({ "group": group, "instance": null, "paused": false, "blockers": left }));
        let status = before.iter().flat_map(|status| &status.groups).find(|it| it.name == *group);
        let unpaused = status.filter(|status| status.policy.paused.is_none());
        let explain = session.command(&["explain", group]);
        text.push_str(&(holds::resumed(group, unpaused.is_none(), left, &explain) + "\n"));
        let Some(status) = unpaused else { continue };
        for address in
            status.replicas.iter().filter(|it| it.paused.is_some()).map(|it| it.address.to_string())
        {
            let command = session.command(&["resume", group, "--server", &address]);
            text.push_str(&format!("{address} is in maintenance until you run: {command}\n"));
        }
    }
    selection.print(options.json, &results, &text)
}

/// `group` is the status from before the command, if the user may read it.
fn describe_resume(group: Option<&GroupStatus>, instance: &Address, is_sentinel: bool) -> &'static str {
    let server =
        group.map(|group| group.replicas.iter().chain([&group.master]).find(|it| it.address == *instance));
    match server {
        // The status does not show the maintenance of a sentinel that is up.
        _ if is_sentinel => "maintenance is over",
        Some(None) => "nothing changed, the group has no such server",
        Some(Some(server)) if server.paused.is_none() => "nothing changed, it was not in maintenance",
        _ => "maintenance is over, it can be promoted again",
    }
}

pub(in crate::cli) fn acknowledge(options: &AcknowledgeOptions) -> Result<(), Failure> {
    if options.fleet {
        let mut session = FleetClient::open(&options.to, None, Interrupt::default())?;
        session.request(&["SENTINEL", "ACKNOWLEDGE", "*"])?;
        let left = held_groups(&mut session);
        let result = json!({ "group": null, "acknowledged": true, "blockers": left });
        let text = holds::acknowledged(left, &session.command(&["status"]));
        return print_result(options.json, &result, text + "\n");
    }
    let (mut session, selection) = open(&options.to, options.name.as_deref(), None)?;
    commit(&mut session, &selection, "ACKNOWLEDGE", &[])?;
    let (mut results, mut text) = (Vec::new(), String::new());
    for group in &selection.groups {
        let left = remaining_blockers(&mut session, group, "anti-flap");
        results.push(json!({ "group": group, "acknowledged": true, "blockers": left }));
        let outcome = holds::acknowledged(left, &session.command(&["explain", group]));
        text.push_str(&format!("{group}: {outcome}\n"));
    }
    selection.print(options.json, &results, &text)
}

fn open(
    to: &SentinelOptions,
    name: Option<&str>,
    server: Option<&Address>,
) -> Result<(FleetClient, Selection), Failure> {
    let mut session = FleetClient::open(to, None, Interrupt::default())?;
    let selection = Selection::find(session.status_if_permitted()?.as_ref(), name, server)?;
    Ok((session, selection))
}

/// Sends the subcommand for each group. All three subcommands are safe to repeat.
fn commit(
    session: &mut FleetClient,
    selection: &Selection,
    verb: &str,
    args: &[&str],
) -> Result<(), Failure> {
    for (index, group) in selection.groups.iter().enumerate() {
        let command = [&["SENTINEL", verb, group.as_str()], args].concat();
        session.request(&command).map_err(|failure| match &selection.groups[..index] {
            [] => failure,
            done => with_note(failure, &format!("it took effect for {}, so repeat it", done.join(", "))),
        })?;
    }
    Ok(())
}

/// Returns what still blocks automatic failover of this group after the blocker `lifted` is removed.
fn remaining_blockers(session: &mut FleetClient, name: &str, lifted: &str) -> Option<Vec<String>> {
    let polled = session.poll_with(
        APPLY_TIMEOUT,
        |session| session.with_client(|client| explain::fetch_explanation(client, name)),
        |explanation| !explanation.is_blocked_by(lifted),
    );
    Some(holds::blockers(&polled.ok()?.0))
}

/// Returns the holds that remain after the fleet-wide hold is released.
fn held_groups(session: &mut FleetClient) -> Option<Vec<String>> {
    let (status, _) = session.poll(APPLY_TIMEOUT, |status| status.held.is_none()).ok()?;
    Some(holds::of_fleet(&status, |args| session.command(args)))
}
