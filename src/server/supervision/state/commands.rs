//! Parses the orders that sentinels send, as specified in `docs/internals/formats.md`.

use super::Grant;
use super::options::parse_addresses;
use super::orders::Order;
use crate::base::model::{Address, ReplId};
use crate::base::resp::command::prelude::*;
use crate::base::stdx::time::Duration;
use crate::data::commands::CommandError;
use crate::server::common::master::{Fork, master_host};

/// Maximum lease duration. A failover may have to wait for the lease to expire.
const TTL_MAX: Duration = Duration::from_secs(60);

pub(crate) const MEMBERS_MAX: usize = 128;

/// Whether this VEDETTE request is MAP or GETMAP, which take no epoch.
pub(crate) fn is_map_command(argv: &[&[u8]]) -> bool {
    argv[1].eq_ignore_ascii_case(b"MAP") || argv[1].eq_ignore_ascii_case(b"GETMAP")
}

pub(crate) fn arg_at<'a>(argv: &[&'a [u8]], index: usize) -> Result<&'a str, CommandError> {
    std::str::from_utf8(argv[index]).map_err(|_| CommandError::Syntax)
}

pub(crate) fn number_at(argv: &[&[u8]], index: usize) -> Result<u64, CommandError> {
    arg_at(argv, index)?.parse().map_err(|_| CommandError::NotInteger)
}

/// `argv` is without its trailing options.
pub(crate) fn parse_order(argv: &[&[u8]]) -> Result<Order, CommandError> {
    let order = match (argv[1].to_ascii_uppercase().as_slice(), argv.len()) {
        (b"LEASE", words @ (9 | 10)) => {
            let on_call = words == 10;
            if on_call && !argv[9].eq_ignore_ascii_case(b"CALL") {
                return Err(CommandError::Syntax);
            }
            let members = parse_addresses(arg_at(argv, 8)?)
                .ok_or("ERR the sync set must be a comma-separated list of host:port")?;
            if members.len() > MEMBERS_MAX {
                return Err("ERR the sync set has too many members".into());
            }
            let ttl = Duration::from_millis(number_at(argv, 4)?).min(TTL_MAX);
            let quorum = usize::try_from(number_at(argv, 6)?).unwrap_or(usize::MAX);
            let grant =
                Grant { ttl, echo_ms: number_at(argv, 5)?, quorum, version: number_at(argv, 7)?, members };
            Order::Lease { grant, on_call }
        }
        (b"FENCE", 4) => Order::Fence,
        (b"SUPPLY", 4) => Order::Supply,
        (b"PROMOTE", 4) => Order::Promote,
        (b"FOLLOW", 6..=10) => {
            let (mut stock, mut fork) = (false, None);
            let mut rest = 6;
            while rest < argv.len() {
                match argv[rest].to_ascii_uppercase().as_slice() {
                    b"STOCK" => {
                        stock = true;
                        rest += 1;
                    }
                    b"FORK" if rest + 2 < argv.len() => {
                        let history = ReplId::parse(arg_at(argv, rest + 1)?).ok_or(CommandError::Syntax)?;
                        fork = Some(Fork { history, offset: number_at(argv, rest + 2)? });
                        rest += 3;
                    }
                    _ => return Err(CommandError::Syntax),
                }
            }
            let port = u16::try_from(number_at(argv, 5)?).ok().filter(|&port| port != 0);
            let master = Address::new(master_host(argv[4])?, port.ok_or("ERR Invalid master port")?);
            Order::Follow { master, stock, fork }
        }
        (b"LEASE" | b"FENCE" | b"SUPPLY" | b"PROMOTE" | b"FOLLOW" | b"RELEASE" | b"NOSWITCHOVER", _) => {
            return Err(CommandError::Arity("vedette".into()));
        }
        _ => {
            return Err(
                "ERR unknown subcommand of VEDETTE; expected LEASE, FENCE, PROMOTE, FOLLOW, SUPPLY, DRILL, \
                 NOSWITCHOVER, MAP, GETMAP, FLEET, TAKEOVER or RELEASE"
                    .into(),
            );
        }
    };
    Ok(order)
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("vedette|check", AtLeast(3), ADMIN, "Tries what this server will need after a failover."),
    Command::new("vedette|checksettings", AtLeast(5), ADMIN, "Validates group settings without applying them."),
    Command::new("vedette|checkusers", AtLeast(4), ADMIN, "Checks that an ACL change lets this server replicate."),
    Command::new("vedette|drill", AtLeast(4), ADMIN, "Injects a fault for a drill."),
    Command::new("vedette|endrequest", AtLeast(5), ADMIN, "Reports the outcome of an ACL change."),
    Command::new("vedette|endrestore", AtLeast(5), ADMIN, "Ends a restore and removes its staged data."),
    Command::new("vedette|fence", AtLeast(4), ADMIN,
        "Stops the server from accepting writes and from replicating."),
    Command::new("vedette|fleet", AtLeast(5), ADMIN, "Names the sentinel's fleet and renews its claim."),
    Command::new("vedette|follow", AtLeast(4), ADMIN, "Makes the server a replica."),
    Command::new("vedette|getmap", AtLeast(3), ADMIN, "Returns the server's slot map."),
    Command::new("vedette|getrequest", AtLeast(3), ADMIN, "Returns the ACL change that awaits a commit."),
    Command::new("vedette|getshared", AtLeast(3), ADMIN, "Returns the group's users and settings."),
    Command::new("vedette|lease", AtLeast(4), ADMIN, "Grants or renews the write lease."),
    Command::new("vedette|map", AtLeast(4), ADMIN, "Gives the server the slot map of its cluster."),
    Command::new("vedette|noswitchover", AtLeast(4), ADMIN,
        "Declines the switchover that a stopping master asked for."),
    Command::new("vedette|promote", AtLeast(4), ADMIN, "Makes the server the master."),
    Command::new("vedette|proxy", Exactly(2), ADMIN, "Tests the right to pass on the addresses of a proxy's clients."),
    Command::new("vedette|release", AtLeast(3), ADMIN, "Ends supervision."),
    Command::new("vedette|restore", AtLeast(3), ADMIN, "Stages the data of a restore."),
    Command::new("vedette|setshared", AtLeast(4), ADMIN, "Gives the server its group's users and settings."),
    Command::new("vedette|shareusers", AtLeast(3), ADMIN, "Gives this server's users to its whole group."),
    Command::new("vedette|supply", AtLeast(4), ADMIN,
        "Lets a replica synchronize from a server that is not the master."),
    Command::new("vedette|switch", AtLeast(5), ADMIN, "Switches to the staged data of a restore."),
    Command::new("vedette|takeover", AtLeast(4), ADMIN, "Makes the server obey another fleet."),
    Command::new("vedette|verify", AtLeast(3), ADMIN, "Computes checksums of the data at one offset."),
];

#[rustfmt::skip]
pub(crate) const VEDETTE: Command =
    Command::new("vedette", AtLeast(2), ADMIN | NO_SCRIPT | STALE | NO_MULTI | SUPERVISOR,
        "Commands that sentinels send to the servers they supervise.")
        .extension("@dangerous")
        .subcommands(SUBCOMMANDS);
