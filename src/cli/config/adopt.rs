//! `vedette config adopt`: makes the users of one server those of its whole group or cluster.

use super::data::{self, servers_line, unchanged};
use crate::base::model::Address;
use crate::base::model::shared_state::{ServerReport, UserSharing};
use crate::base::resp::Reply;
use crate::base::stdx::text::one_line;
use crate::client::data::access::ServerAccessOptions;
use crate::client::data::connection::Connection;
use crate::client::fleet::{FleetClient, list};
use crate::client::{Failure, SentinelOptions, confirm, print_result};
use std::collections::BTreeSet;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The group or cluster [default: the only one]
    name: Option<String>,
    /// The server whose users all servers get
    #[arg(long, value_name = "HOST:PORT")]
    from: Address,
    /// Print the users that would be shared and deleted, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Delete the users that only other servers have, without asking
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    access: ServerAccessOptions,
}

pub(crate) fn run(
    session: &mut FleetClient,
    options: &Options,
    to: &SentinelOptions,
    json: bool,
) -> Result<(), Failure> {
    let Options { from, dry_run, .. } = options;
    let dataset = data::find(session, options.name.as_deref())?;
    let name = &dataset.name;
    let groups = || dataset.shards.iter().map(|shard| &shard.group);
    let Some(group) = groups().find(|group| group.servers().any(|server| server.address == *from)) else {
        let status = session.command(&["status"]);
        return Err(unchanged(format!("{from} is not a server of {name}; `{status}` lists them")));
    };
    let access = options.access.load(to)?;
    let mut source = Connection::new(from, &access);
    let Some(users) = shareable_users(&mut source)? else {
        return Err(unchanged(format!("{from} has share-users no; change that, or choose another server")));
    };
    let (mut deleted, mut pending, mut opted_out) = (BTreeSet::new(), Vec::new(), Vec::new());
    for server in groups().flat_map(|group| group.servers()).filter(|server| server.address != *from) {
        if !server.reachable {
            pending.push(&server.address);
        } else if let Some(theirs) = shareable_users(&mut Connection::new(&server.address, &access))? {
            deleted.extend(theirs.difference(&users).cloned());
        } else {
            opted_out.push(&server.address);
        }
    }
    let [user_names, deleted_names] =
        [&users, &deleted].map(|it| one_line(&list(it.iter().map(String::as_str))).into_owned());
    if !dry_run {
        if !deleted.is_empty() && !options.yes {
            let action = format!("delete the users that {from} lacks ({deleted_names})");
            confirm::ask(&action, &action)?;
        }
        let mut command = vec!["VEDETTE", "SHAREUSERS", &group.name];
        command.extend(deleted.iter().map(String::as_str));
        source.call(&command).map_err(|error| Failure::new(error.to_string()))?;
    }
    let (shares, deletes) =
        if *dry_run { ("would share", "Would delete") } else { ("now shares", "Deleted") };
    let mut text = format!("{name} {shares} the users of {from}: {user_names}\n");
    if !deleted.is_empty() {
        text.push_str(&format!("{deletes}: {deleted_names}\n"));
    }
    text.push_str(&servers_line(
        "Not reachable, so they get these users later and keep any others",
        &pending,
    ));
    text.push_str(&servers_line("Unchanged because of share-users no", &opted_out));
    let result = serde_json::json!({
        "name": name, "from": from, "dry_run": dry_run, "users": users, "deleted_users": deleted, "pending": pending,
        "opted_out": opted_out,
    });
    print_result(json, &result, text)
}

/// `None` if the server has opted out.
fn shareable_users(server: &mut Connection) -> Result<Option<BTreeSet<String>>, Failure> {
    let info = server.info_section("vedette").map_err(|error| Failure::new(error.to_string()))?;
    let Ok(report) = serde_json::from_str::<ServerReport>(info.text("vedette_shared")) else {
        return Err(unchanged(format!(
            "{} is a stock server, and cannot share users; use ACL SETUSER on each server",
            server.address
        )));
    };
    if report.sharing == UserSharing::No {
        return Ok(None);
    }
    let reply = server.call(&["ACL", "USERS"]).map_err(|error| Failure::new(error.to_string()))?;
    Ok(Some(
        reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_str).map(str::to_owned).collect(),
    ))
}
