//! `vedette pause`, `resume` and `acknowledge`: maintenance and failover holds, committed through Raft.

use crate::base::model::Address;
use crate::cli::inspect::explain;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, print_result};
use serde_json::json;
use std::time::{Duration, Instant};

const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Sentinels reject longer pauses.
const PAUSE_S_MAX: u64 = 366 * 86_400;
const POLL: Duration = Duration::from_millis(50);

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct PauseOptions {
    /// Group name, for example `mymaster`
    name: String,
    #[command(flatten)]
    to: SentinelOptions,
    /// Pause only this replica: it is never promoted, and raises no alert when it is down
    #[arg(long, value_name = "HOST:PORT")]
    instance: Option<Address>,
    /// End maintenance after this long, for example 90, 90s, 30m, 2h or 1d; by default it lasts until resumed
    #[arg(long = "for", value_name = "TIME", value_parser = seconds)]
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
    /// Group name, for example `mymaster`
    name: String,
    #[command(flatten)]
    to: SentinelOptions,
    /// Resume only this replica
    #[arg(long, value_name = "HOST:PORT")]
    instance: Option<Address>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct AcknowledgeOptions {
    /// The group whose recent failovers no longer count towards its flapping limit
    #[arg(required_unless_present = "fleet", conflicts_with = "fleet")]
    name: Option<String>,
    #[command(flatten)]
    to: SentinelOptions,
    /// Release the fleet-wide hold that starts when too many groups lose their master at once
    #[arg(long)]
    fleet: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(in crate::cli) fn pause(options: &PauseOptions) -> Result<(), Failure> {
    let mut args = vec!["SENTINEL".to_owned(), "PAUSE".to_owned(), options.name.clone()];
    let instance = options.instance.as_ref().map(Address::to_string);
    let length = options.length.map(|seconds| seconds.to_string());
    let optional = [
        ("INSTANCE", instance.as_ref()),
        ("FOR", length.as_ref()),
        ("OWNER", options.owner.as_ref()),
        ("REASON", options.reason.as_ref()),
    ];
    for (keyword, value) in optional {
        if let Some(value) = value {
            args.extend([keyword.to_owned(), value.clone()]);
        }
    }
    call(&mut Client::connect(&options.to)?, &args)?;
    let about = instance.as_ref().map_or(options.name.clone(), |i| format!("{i} of {}", options.name));
    let end = match (&length, &instance) {
        (Some(seconds), _) => format!("for {seconds} s"),
        (None, None) => format!("until you run: vedette resume {}", options.name),
        (None, Some(instance)) => {
            format!("until you run: vedette resume {} --instance {instance}", options.name)
        }
    };
    let result =
        json!({ "group": options.name, "instance": instance, "paused": true, "for_seconds": options.length });
    print_result(options.json, &result, format!("{about} is in maintenance {end}\n"))
}

pub(in crate::cli) fn resume(options: &ResumeOptions) -> Result<(), Failure> {
    let mut args = vec!["SENTINEL".to_owned(), "RESUME".to_owned(), options.name.clone()];
    if let Some(instance) = &options.instance {
        args.extend(["INSTANCE".to_owned(), instance.to_string()]);
    }
    let mut client = Client::connect(&options.to)?;
    call(&mut client, &args)?;
    if let Some(instance) = &options.instance {
        let result = json!({ "group": options.name, "instance": instance, "paused": false });
        return print_result(
            options.json,
            &result,
            format!("{instance} of {}: maintenance is over, it can be promoted again\n", options.name),
        );
    }
    let left = remaining_blockers(&mut client, &options.name, "pause");
    let result =
        json!({ "group": options.name, "instance": null, "paused": false, "blockers": left.as_ref().ok() });
    print_result(
        options.json,
        &result,
        format!("{}: maintenance is over{}\n", options.name, describe_blockers(&options.name, left)),
    )
}

pub(in crate::cli) fn acknowledge(options: &AcknowledgeOptions) -> Result<(), Failure> {
    let name = options.name.clone().filter(|_| !options.fleet);
    let asked = name.clone().unwrap_or_else(|| "*".to_owned());
    let mut client = Client::connect(&options.to)?;
    call(&mut client, &["SENTINEL".to_owned(), "ACKNOWLEDGE".to_owned(), asked])?;
    let left = match &name {
        Some(name) => remaining_blockers(&mut client, name, "anti-flap"),
        None => held_groups(&mut client),
    };
    let result = json!({ "group": name, "acknowledged": true, "blockers": left.as_ref().ok() });
    print_result(
        options.json,
        &result,
        format!("acknowledged{}\n", describe_blockers(name.as_deref().unwrap_or("NAME"), left)),
    )
}

fn call(client: &mut Client, args: &[String]) -> Result<(), Failure> {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    client.call(&args).map(|_| ())
}

/// Ends the confirmation message with the remaining failover blockers, one per line. The command has already
/// succeeded, so a failed lookup is not an error.
fn describe_blockers(name: &str, left: Result<Vec<String>, Failure>) -> String {
    match left {
        Ok(left) if left.is_empty() => ", automatic failovers are enabled again".to_owned(),
        Ok(left) => format!(", but automatic failovers are still held back\n  {}", left.join("\n  ")),
        Err(_) => format!("; to see whether anything else blocks failovers, run: vedette explain {name}"),
    }
}

/// Returns what still blocks automatic failover of this group after the blocker `lifted` is removed.
fn remaining_blockers(client: &mut Client, name: &str, lifted: &str) -> Result<Vec<String>, Failure> {
    let explanation = poll_until(
        || explain::fetch_explanation(client, name),
        |e| e.blockers.iter().all(|blocker| blocker.what != lifted),
    )?;
    let blockers = explanation.blockers.iter().filter(|blocker| blocker.what != "failing-over");
    Ok(blockers.map(|blocker| format!("{}: {}", blocker.what, blocker.reason)).collect())
}

/// Returns the holds that remain after the fleet-wide hold is released.
fn held_groups(client: &mut Client) -> Result<Vec<String>, Failure> {
    let status = poll_until(|| client.status(), |status| status.held.is_none())?;
    let fleet = status.held.iter().map(|held| format!("the whole fleet: {}", held.reason));
    let groups = status.groups.iter().filter_map(|group| {
        let (name, policy) = (&group.name, &group.policy);
        match (&policy.paused, policy.flapping) {
            (Some(_), _) => Some(format!("{name}: in maintenance; vedette resume {name} ends it")),
            (None, true) => Some(format!("{name}: flapping; vedette acknowledge {name} clears it")),
            (None, false) => None,
        }
    });
    Ok(fleet.chain(groups).collect())
}

/// Polls until the change is visible, because a follower may apply it slightly later than the leader.
fn poll_until<T>(
    mut ask: impl FnMut() -> Result<T, Failure>,
    is_applied: impl Fn(&T) -> bool,
) -> Result<T, Failure> {
    let started = Instant::now();
    loop {
        let answer = ask()?;
        if is_applied(&answer) || started.elapsed() > APPLY_TIMEOUT {
            return Ok(answer);
        }
        std::thread::sleep(POLL);
    }
}

/// Rounds up, because sentinels take whole seconds.
fn seconds(text: &str) -> Result<u64, &'static str> {
    let length = crate::client::duration::parse(text)
        .ok_or("expected a number followed by s, m, h or d, for example 30m")?;
    match length.as_secs_f64().ceil() as u64 {
        0 => Err("the duration must be greater than 0"),
        seconds @ 1..=PAUSE_S_MAX => Ok(seconds),
        _ => Err("the duration is more than a year; omit --for to keep maintenance on until vedette resume"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_with_units() {
        for (text, wanted) in
            [("90", 90), ("90s", 90), ("30m", 1800), ("1.1h", 3960), ("0.5", 1), ("1d", 86_400)]
        {
            assert_eq!(seconds(text), Ok(wanted), "{text}");
        }
        for text in ["", "m", "0", "-1", "5w", "367d", "99999999999999999999d", "9999999999999999999d"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn remaining_blockers_are_listed() {
        assert_eq!(describe_blockers("m", Ok(Vec::new())), ", automatic failovers are enabled again");
        let text = describe_blockers("m", Ok(vec!["pause: the group is in maintenance".to_owned()]));
        assert!(text.contains("still held back") && text.contains("in maintenance"), "{text}");
        assert!(describe_blockers("m", Err(Failure::silent(1))).contains("vedette explain m"));
    }
}
