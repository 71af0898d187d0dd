//! Parses the trailing options of `VEDETTE` commands. Their order is fixed.

use super::CommitRule;
use super::record::parse_list;
use crate::base::model::address::STORED_SERVERS_MAX;
use crate::base::model::{Address, Durability};
use crate::base::stdx::time::Duration;
use crate::data::commands::CommandError;

type Args<'a, 'b> = &'a [&'b [u8]];

/// Splits a trailing `<name> <value>` off a command of at least four arguments.
pub(crate) fn split_option<'a, 'b>(argv: Args<'a, 'b>, name: &[u8]) -> (Args<'a, 'b>, Option<&'b str>) {
    // The argument before the port of FOLLOW is always a host, even if it looks like an option.
    let fixed_args = if argv[1].eq_ignore_ascii_case(b"FOLLOW") { 6 } else { 4 };
    match argv {
        [rest @ .., keyword, value] if rest.len() >= fixed_args && keyword.eq_ignore_ascii_case(name) => {
            (rest, Some(std::str::from_utf8(value).unwrap_or_default()))
        }
        _ => (argv, None),
    }
}

pub(crate) fn parse_down_after(arg: &str) -> Result<Duration, CommandError> {
    let ms = arg
        .parse()
        .ok()
        .filter(|ms| *ms > 0)
        .ok_or("ERR DOWNAFTER must be a positive number of milliseconds")?;
    Ok(Duration::from_millis(ms))
}

/// Parses a comma-separated list of addresses that can be written to INFO and to the state file.
pub(super) fn parse_addresses(arg: &str) -> Option<Vec<Address>> {
    parse_list(arg).filter(|addresses| addresses.iter().all(|address| Address::is_valid_host(&address.host)))
}

pub(crate) fn parse_servers(arg: &str) -> Result<Vec<Address>, CommandError> {
    parse_addresses(arg).filter(|servers| servers.len() <= STORED_SERVERS_MAX).ok_or_else(|| {
        CommandError::Text(format!(
            "ERR SERVERS must be a comma-separated list of at most {STORED_SERVERS_MAX} host:port"
        ))
    })
}

/// Splits `DURABILITY <mode> ACKS <count>` off a LEASE, or `DURABILITY <mode>` off a PROMOTE.
pub(crate) fn split_commit_rule<'a, 'b>(
    argv: Args<'a, 'b>,
) -> Result<(Args<'a, 'b>, CommitRule), CommandError> {
    let is_lease = argv[1].eq_ignore_ascii_case(b"LEASE");
    if !is_lease && !argv[1].eq_ignore_ascii_case(b"PROMOTE") {
        return Ok((argv, CommitRule::default()));
    }
    let (argv, acks) = if is_lease { split_option(argv, b"ACKS") } else { (argv, None) };
    let acks = acks.map(str::parse).transpose().map_err(|_| "ERR ACKS must be a number of replicas")?;
    let (argv, mode) = split_option(argv, b"DURABILITY");
    let mode =
        mode.map(str::parse).transpose().map_err(|_| "ERR DURABILITY must be async, sync or sync-disk")?;
    let durability: Durability = mode.unwrap_or_default();
    if is_lease && !durability.is_async() && acks.is_none() {
        return Err("ERR DURABILITY must be followed by ACKS and a number of replicas".into());
    }
    Ok((argv, CommitRule { durability, acks }))
}
