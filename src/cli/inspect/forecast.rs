//! `vedette explain --lose`: what the loss of hosts or zones would do.

use crate::base::model::loss::{Confirmed, Loss};
use crate::base::model::tolerance::{AtRisk, Forecast, GroupForecast, Outcome, enumerate};
use crate::base::stdx::tally::majority;
use crate::client::dataset::groups_named;
use crate::client::output::wrap;
use crate::client::sentinel::client::Client;
use crate::client::sentinel::forecast::{ask, names_in_fleet, other_leader};
use crate::client::{Failure, SentinelOptions, print_result};

pub(in crate::cli) fn run(
    options: &SentinelOptions,
    name: Option<&str>,
    lost: &[String],
    json: bool,
) -> Result<(), Failure> {
    let target = options.resolve()?;
    let mut client = Client::connect_any(&target)?;
    let status = client.status_if_permitted()?.unwrap_or_default();
    let mut client = other_leader(&target, &status).unwrap_or(client);
    let mut forecast = ask(&mut client, lost.iter().flat_map(|name| names_in_fleet(&status, name)))?;
    if name.is_some() {
        let selected = groups_named(&status, name)?;
        forecast.groups.retain(|it| selected.iter().any(|group| group.name == it.group));
        forecast.survives = forecast.groups.iter().all(|it| it.outcome.survives());
    }
    print_result(json, &forecast, wrap::to_terminal(text(&forecast, name.unwrap_or("The fleet"))))?;
    if forecast.survives { Ok(()) } else { Err(Failure::silent(1)) }
}

fn text(forecast: &Forecast, subject: &str) -> String {
    let Forecast { voters, voters_left, .. } = forecast;
    let verdict = match forecast.groups.iter().map(|group| group.outcome).max() {
        _ if forecast.survives => "survives",
        Some(Outcome::Unknown) => "is not known to survive",
        _ => "does not survive",
    };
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
        (Outcome::Unknown, _) => "not known yet".to_owned(),
        (Outcome::HarmfulFailover, _) => {
            "automatic failover, which may lose data or refuse clients".to_owned()
        }
        (Outcome::Unsupervised, _) => "the master takes writes, but new clients cannot find it".to_owned(),
        _ => "no writes until a process returns or an operator acts".to_owned(),
    };
    let loss = match group.at_risk {
        AtRisk::None => Loss::None,
        AtRisk::Unconfirmed => Loss::Possibly(Confirmed::Kept),
        AtRisk::Confirmed => Loss::Possibly(Confirmed::AtRisk(None)),
        AtRisk::All => {
            Loss::Amount("all data, unless a lost server returns with it".into(), Confirmed::Unknown)
        }
    };
    let loss = loss.to_string();
    let rows = [
        ("Data loss", Some(loss.as_str())),
        ("Reason", group.reason.as_deref()),
        ("Remedy", group.remedy.as_deref()),
    ];
    let details = rows.into_iter().filter_map(|(label, value)| Some(format!("  {label}: {}\n", value?)));
    format!("{}: {outcome}\n{}{}", group.group, String::from_iter(details), unchecked_text(&group.unchecked))
}

fn unchecked_text(unchecked: &[String]) -> String {
    String::from_iter(unchecked.iter().map(|what| format!("  Not checked: {what}\n")))
}
