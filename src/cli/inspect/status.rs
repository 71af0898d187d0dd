//! `vedette status`: prints the fleet's status once, as text or JSON.

use crate::base::model::problems;
use crate::base::model::status::Status;
use crate::client::dataset::groups_named;
use crate::client::output::{render, summary, wrap};
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, print, print_json};
use crate::deploy::comparison::refresh_file_reports;
use crate::monitoring::status::json::Document;
use std::collections::BTreeSet;

pub(in crate::cli) fn run(
    options: &SentinelOptions,
    name: Option<&str>,
    json: bool,
    verbose: bool,
) -> Result<(), Failure> {
    let mut target = options.resolve()?;
    let mut client = Client::connect_any(&target)?;
    let mut status = client.status()?;
    target.update_members(&mut client, &status);
    refresh_file_reports(&target, &mut status);
    problems::refresh(&mut status);
    if let Some(name) = name {
        restrict(&mut status, name)?;
    }
    if json {
        print_json(&Document::of(&status))?;
    } else {
        let arguments = options.arguments();
        status.problems.iter_mut().for_each(|problem| problem.add_connection_arguments(&arguments));
        print(wrap::to_terminal(render::status(&status, verbose)))?;
    }
    if summary::is_healthy(&status) { Ok(()) } else { Err(Failure::silent(1)) }
}

/// Keeps one group or cluster. The problems of the sentinels stay, because they concern every group.
fn restrict(status: &mut Status, name: &str) -> Result<(), Failure> {
    let groups: BTreeSet<String> =
        groups_named(status, Some(name))?.into_iter().map(|group| group.name.clone()).collect();
    status.groups.retain(|group| groups.contains(&group.name));
    status.clusters.retain(|cluster| cluster.name == name);
    status.archives.retain(|archive| archive.name == name);
    for other in status.proxies.extract_if(.., |proxy| proxy.name != name) {
        let key = problems::of_proxy(&other).map(|problem| problem.key);
        status.problems.retain(|problem| Some(&problem.key) != key.as_ref());
    }
    status.incidents.retain(|incident| groups.contains(&incident.group));
    status.events.retain(|event| event.group.is_empty() || groups.contains(&event.group));
    status.problems.retain(|problem| match (&problem.group, &problem.cluster) {
        (Some(group), _) => groups.contains(group),
        (None, cluster) => cluster.as_deref().is_none_or(|cluster| cluster == name),
    });
    Ok(())
}
