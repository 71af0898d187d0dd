//! `vedette replica forget`: removes one replica that is gone from its group. The leader decides whether that
//! is safe.

use crate::base::model::Address;
use crate::base::model::status::Status;
use crate::client::dataset::find_group;
use crate::client::fleet::{FleetClient, Sent};
use crate::client::interrupt::Interrupt;
use crate::client::{Failure, SentinelOptions, print_result};
use std::time::{Duration, Instant};

/// How long a follower may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Subcommand)]
pub(in crate::cli) enum ReplicaAction {
    /// Remove a replica that was stopped for good from its group
    Forget {
        /// Group name, for example `mymaster`
        group: String,
        /// Address of the replica, as vedette status shows it
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        /// How long to wait for the replica to leave the sync set
        #[arg(long, default_value_t = 90, value_name = "SECONDS")]
        timeout: u64,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten, next_help_heading = "Connection options")]
        to: SentinelOptions,
    },
}

pub(in crate::cli) fn run(action: &ReplicaAction) -> Result<(), Failure> {
    let ReplicaAction::Forget { group, address, timeout, json, to } = action;
    let mut session = FleetClient::open(to, None, Interrupt::default())?;
    let status = session.status()?;
    if find_group(&status, group)?.master.address == *address {
        return Err(Failure::usage(format!(
            "{address} is the master of {group}; first run: vedette failover {group}"
        )));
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
