//! `vedette replica forget`: removes one replica that is gone from its group. The leader decides whether that
//! is safe.

use crate::base::model::Address;
use crate::base::model::status::Status;
use crate::client::dataset::{Selection, find_group};
use crate::client::fleet::{FleetClient, Sent};
use crate::client::interrupt::Interrupt;
use crate::client::{Failure, SentinelOptions, duration, print_result};
use std::time::{Duration, Instant};

/// How long a follower may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Subcommand)]
pub(in crate::cli) enum ReplicaAction {
    /// Remove a replica that was stopped for good from its group
    #[command(override_usage = "vedette replica forget [OPTIONS] [NAME] <HOST:PORT>")]
    Forget {
        /// The replica's group or cluster [default: the only one]
        name: Option<String>,
        /// Address of the replica, as vedette status shows it
        #[arg(value_name = "HOST:PORT")]
        address: Option<Address>,
        /// How long to wait for the replica to leave the sync set
        #[arg(long, default_value_t = 90, value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
        timeout: u64,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten, next_help_heading = "Connection options")]
        to: SentinelOptions,
    },
}

pub(in crate::cli) fn run(action: &ReplicaAction) -> Result<(), Failure> {
    let ReplicaAction::Forget { name, address, timeout, json, to } = action;
    // A single word is the address. clap's `allow_missing_positional` would refuse a flag between the two words.
    let (name, address) = match address {
        Some(address) => (name.as_deref(), Some(address.clone())),
        None => (None, name.as_deref().and_then(|word| word.parse().ok())),
    };
    let address = &address.ok_or_else(|| Failure::usage("give the address of the replica as HOST:PORT"))?;
    let mut session = FleetClient::open(to, None, Interrupt::default())?;
    let status = session.status()?;
    let group = &Selection::find(Some(&status), name, Some(address))?.name;
    if find_group(&status, group)?.master.address == *address {
        let failover = session.command(&["failover", group]);
        return Err(Failure::usage(format!("{address} is the master of {group}; first run: {failover}")));
    }
    let is_gone = |status: &Status| {
        find_group(status, group)
            .is_ok_and(|group| group.replicas.iter().all(|replica| replica.address != *address))
    };
    let command = ["SENTINEL", "FORGET", group.as_str(), &address.to_string()].map(str::to_owned);
    let started = Instant::now();
    let (mut may_be_committed, mut shown) = (false, String::new());
    loop {
        let (reason, wait) = match session.send(&command) {
            // An earlier attempt succeeded, and the replica is therefore unknown now.
            Sent::Refused(_) if may_be_committed && session.poll(APPLY_TIMEOUT, is_gone)?.1 => break,
            Sent::Refused(failure) => return Err(failure),
            Sent::Retry(failure) => (failure.message, RETRY_INTERVAL),
            Sent::Unknown(failure) => {
                may_be_committed = true;
                (failure.message, RETRY_INTERVAL)
            }
            Sent::Accepted(_) => {
                may_be_committed = true;
                (format!("the group changed while {address} was being removed"), APPLY_TIMEOUT)
            }
        };
        if session.poll(wait, |status| may_be_committed && is_gone(status))?.1 {
            break;
        }
        if started.elapsed().as_secs() >= *timeout {
            return Err(Failure::new(format!("{address} was not forgotten within {timeout} s: {reason}")));
        }
        if reason != shown {
            eprintln!("waiting: {reason}");
            shown = reason;
        }
    }
    let status = session.status()?;
    let left: Vec<&Address> =
        find_group(&status, group)?.replicas.iter().map(|replica| &replica.address).collect();
    let result = serde_json::json!({ "group": group, "forgotten": address, "replicas": left });
    print_result(*json, &result, format!("{group}: {address} is forgotten; {} replica(s) left\n", left.len()))
}
