//! `vedette explain --lose`: what the loss of hosts or zones would do.

use crate::base::model::status::{GroupStatus, Status};
use crate::base::model::tolerance::{AtRisk, Forecast, GroupForecast, Outcome, enumerate, host_of};
use crate::base::resp::Reply;
use crate::base::resp::redis_error::{self, RedisError};
use crate::base::stdx::tally::majority;
use crate::client::dataset::groups_named;
use crate::client::output::wrap;
use crate::client::sentinel::client::{Client, parse_json};
use crate::client::{Failure, SentinelOptions, print_result};
use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};

pub(in crate::cli) fn run(
    options: &SentinelOptions,
    name: Option<&str>,
    lost: &[String],
    json: bool,
) -> Result<(), Failure> {
    let target = options.resolve()?;
    let mut client = Client::connect_any(&target)?;
    let status = client.status_if_permitted()?.unwrap_or_default();
    // The leader is the first to notice a silent sentinel.
    let leader =
        status.peers.iter().find(|peer| Some(peer.id) == status.raft_leader && peer.id != status.node);
    if let Some(Ok(leader)) = leader.map(|leader| Client::connect_to(&target, &leader.address)) {
        client = leader;
    }
    let mut args = vec!["SENTINEL", "FORECAST"];
    args.extend(lost.iter().flat_map(|name| names_in_fleet(&status, name)));
    let mut forecast: Forecast = match client.call_raw(&args)? {
        Reply::Error(error)
            if error.starts_with("ERR ") && RedisError::of(&error) != RedisError::UnknownSubcommand =>
        {
            return Err(Failure::usage(redis_error::without_code(&error)));
        }
        Reply::Error(error) => return Err(client.error_reply(&error, &args)),
        reply => parse_json(client.address(), &reply, "a forecast")?,
    };
    if name.is_some() {
        let selected = groups_named(&status, name)?;
        forecast.groups.retain(|it| selected.iter().any(|group| group.name == it.group));
        forecast.survives = forecast.groups.iter().all(|it| it.outcome.survives());
    }
    print_result(json, &forecast, wrap::to_terminal(text(&forecast, name.unwrap_or("The fleet"))))?;
    if forecast.survives { Ok(()) } else { Err(Failure::silent(1)) }
}

/// The fleet may know a machine's sentinel by a host name, and its servers by an IP address.
fn names_in_fleet<'a>(status: &'a Status, name: &'a str) -> BTreeSet<&'a str> {
    let sentinels = status.tolerance.iter().flat_map(|it| &it.sentinels).map(|it| (&it.address, &it.zone));
    let servers = status.groups.iter().flat_map(GroupStatus::servers).map(|it| (&it.address, &it.zone));
    let (mut hosts, zones): (BTreeSet<&str>, BTreeSet<Option<&str>>) =
        sentinels.chain(servers).map(|(at, zone)| (host_of(at), zone.as_deref())).unzip();
    if zones.contains(&Some(name)) || hosts.len() < 2 {
        return BTreeSet::from([name]);
    }
    let resolve = |host: &str| -> BTreeSet<IpAddr> {
        (host, 0).to_socket_addrs().into_iter().flatten().map(|at| at.ip()).collect()
    };
    let addresses = resolve(name);
    hosts.retain(|host| *host == name || (!addresses.is_empty() && !resolve(host).is_disjoint(&addresses)));
    if hosts.is_empty() { BTreeSet::from([name]) } else { hosts }
}

fn text(forecast: &Forecast, subject: &str) -> String {
    let Forecast { voters, voters_left, .. } = forecast;
    let verdict = if forecast.survives { "survives" } else { "does not survive" };
    let unchecked = unchecked_text(&forecast.unchecked);
    let mut groups = Vec::from_iter(&forecast.groups);
    groups.sort_by_key(|group| std::cmp::Reverse(group.outcome));
    format!(
        "{subject} {verdict} the loss of {}.\n\nsentinels: {voters_left} of {voters} voters left, {} needed\n{unchecked}{}",
        enumerate(&forecast.lost, "and"),
        majority(*voters),
        String::from_iter(groups.into_iter().map(group_text))
    )
}

fn group_text(group: &GroupForecast) -> String {
    let outcome = match (group.outcome, &group.successor) {
        (Outcome::NoEffect, _) => {
            return format!("{}: no effect\n{}", group.group, unchecked_text(&group.unchecked));
        }
        (Outcome::Pause, _) => "the master stays; writes stop for up to down-after".to_owned(),
        (Outcome::Failover, Some(successor)) => format!("automatic failover, probably to {successor}"),
        (Outcome::Unsupervised, _) => "the master takes writes, but new clients cannot find it".to_owned(),
        _ => "no writes until a process returns or an operator acts".to_owned(),
    };
    let at_risk = match group.at_risk {
        AtRisk::None => "none",
        AtRisk::Unconfirmed => "the newest, unless WAIT has confirmed them",
        AtRisk::Confirmed => "the newest, even if confirmed",
        AtRisk::All => "all, unless a lost server returns with its data",
    };
    let rows = [
        ("Writes at risk", Some(at_risk)),
        ("Reason", group.reason.as_deref()),
        ("Remedy", group.remedy.as_deref()),
    ];
    let details = rows.into_iter().filter_map(|(label, value)| Some(format!("  {label}: {}\n", value?)));
    format!("{}: {outcome}\n{}{}", group.group, String::from_iter(details), unchecked_text(&group.unchecked))
}

fn unchecked_text(unchecked: &[String]) -> String {
    String::from_iter(unchecked.iter().map(|what| format!("  Not checked: {what}\n")))
}
