//! Converts commands to and from argument lists, both as clients send them and as sentinels forward them to
//! the leader.
//!
//! Encoding and parsing round-trip. Unknown commands from another version parse as `None`. Whether a command
//! can be executed is checked elsewhere.

use super::Command;
use super::archive::ArchiveCommand;
use super::failover_args::FailoverRequest;
use super::restore::RestoreCommand;
use super::shared_state::SharedCommand;
use super::{ClusterCommand, DrillCommand};
use crate::base::model::Address;
use crate::base::model::upgrade::{HOLD_TIMER, HOLD_TIMER_MS};
use crate::base::model::verify::VerifyReport;
use crate::sentinel::fleet::membership::PeerCommand;
use crate::sentinel::ledger::decision::WebhookRequest;
use crate::sentinel::ledger::policy::PolicyCommand;

impl Command {
    /// Encodes the command as arguments for forwarding to the leader.
    pub fn words(&self) -> Vec<Vec<u8>> {
        let mut args: Vec<String> = Vec::new();
        match self {
            Command::Monitor { name, address, quorum } => {
                args.extend(["MONITOR".into(), name.clone(), address.to_string(), quorum.to_string()]);
            }
            Command::Set { name, options } => {
                args.extend(["SET".into(), name.clone()]);
                args.extend(options.iter().flat_map(|(name, value)| [name.clone(), value.clone()]));
            }
            Command::Remove { name } => args.extend(["REMOVE".into(), name.clone()]),
            Command::Failover { name, request } => {
                args.extend(["FAILOVER".into(), name.clone()]);
                args.extend(request.words());
            }
            Command::Reset { pattern } => args.extend(["RESET".into(), pattern.clone()]),
            Command::Forget { name, replica } => {
                args.extend(["FORGET".into(), name.clone(), replica.to_string()])
            }
            Command::BackedUp { name } => args.extend(["BACKED-UP".into(), name.clone()]),
            Command::Verified { name, report } => {
                args.extend(["VERIFIED".into(), name.clone(), report.to_json()])
            }
            Command::Retire { name, address } => {
                args.extend(["RETIRE".into(), name.clone(), address.to_string()])
            }
            Command::Configure { options } => {
                args.push("CONFIGURE".into());
                args.extend(options.iter().flat_map(|(name, value)| [name.clone(), value.clone()]));
            }
            Command::Own { node, options, address } => {
                let address = address.as_ref().map_or_else(|| "-".to_owned(), Address::to_string);
                args.extend(["OWN".to_owned(), node.to_string(), address]);
                args.extend(options.iter().flat_map(|(name, value)| [name.clone(), value.clone()]));
            }
            Command::ConfirmUpgrade => args.extend(["UPGRADE".into(), "CONFIRM".into()]),
            Command::Policy(command) => args.extend(command.words()),
            Command::Webhook { name, request } => {
                args.extend(["WEBHOOKS".into()]);
                args.extend(webhook_args(name, *request));
            }
            Command::Restore(command) => {
                args.push("RESTORE".into());
                args.extend_from_slice(&command.words);
            }
            Command::Shared(command) => {
                args.push("SHARED".into());
                args.extend_from_slice(&command.words);
            }
            Command::Drill(command) => {
                args.push("DRILL".into());
                args.extend(command.words());
            }
            Command::Cluster(command) => {
                args.push("CLUSTER".into());
                args.extend(command.words());
            }
            Command::AbandonShard { cluster, shard } => {
                args.extend(["ABANDON-SHARD".into(), cluster.clone(), shard.clone()]);
            }
            Command::Archive(command) => {
                args.push("ARCHIVE".into());
                args.extend(command.words());
            }
            Command::Peer(command) => {
                args.push("PEER".into());
                args.extend(command.words());
            }
        }
        args.into_iter().map(String::into_bytes).collect()
    }

    /// Parses the output of `words`. Returns `None` for unknown commands, which a peer of another version may
    /// send.
    pub fn parse(args: &[Vec<u8>]) -> Option<Self> {
        let args: Option<Vec<&str>> = args.iter().map(|word| std::str::from_utf8(word).ok()).collect();
        Some(match args?.as_slice() {
            ["MONITOR", name, address, quorum] => Command::Monitor {
                name: (*name).to_owned(),
                address: address.parse().ok()?,
                quorum: quorum.parse().ok()?,
            },
            ["SET", name, options @ ..] if options.len() % 2 == 0 => Command::Set {
                name: (*name).to_owned(),
                options: options.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect(),
            },
            ["UPGRADE", verb] => upgrade(verb)?,
            ["REMOVE", name] => Command::Remove { name: (*name).to_owned() },
            ["FAILOVER", name, options @ ..] => {
                let options: Vec<&[u8]> = options.iter().map(|word| word.as_bytes()).collect();
                Command::Failover {
                    name: (*name).to_owned(),
                    request: FailoverRequest::parse(&options).ok()?,
                }
            }
            ["CONFIGURE", options @ ..] if options.len() % 2 == 0 => Command::Configure {
                options: options.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect(),
            },
            ["OWN", node, address, options @ ..] if options.len() % 2 == 0 => Command::Own {
                node: node.parse().ok()?,
                options: options.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect(),
                address: if *address == "-" { None } else { Some(address.parse().ok()?) },
            },
            ["RESTORE", args @ ..] => Command::Restore(Box::new(RestoreCommand::parse(args).ok()?)),
            ["SHARED", args @ ..] => Command::Shared(Box::new(SharedCommand::parse(args).ok()?)),
            ["DRILL", args @ ..] => Command::Drill(DrillCommand::parse(args)?),
            ["CLUSTER", args @ ..] => Command::Cluster(ClusterCommand::parse(args)?),
            args @ ["ABANDON-SHARD", ..] => Command::abandon_shard(args)?.ok()?,
            ["PEER", args @ ..] => Command::Peer(PeerCommand::parse(args)?),
            ["FORGET", name, replica] => {
                Command::Forget { name: (*name).to_owned(), replica: replica.parse().ok()? }
            }
            ["RETIRE", name, address] => {
                Command::Retire { name: (*name).to_owned(), address: address.parse().ok()? }
            }
            ["BACKED-UP", name] => Command::BackedUp { name: (*name).to_owned() },
            ["VERIFIED", name, report] => Command::Verified {
                name: (*name).to_owned(),
                report: VerifyReport::parse(report.as_bytes())?,
            },
            ["ARCHIVE", args @ ..] => Command::Archive(ArchiveCommand::parse(args).ok()?),
            ["RESET", pattern] => Command::Reset { pattern: (*pattern).to_owned() },
            ["WEBHOOKS", args @ ..] => webhook(args)?,
            other => Command::Policy(PolicyCommand::parse(other)?),
        })
    }

    /// Parses a client's arguments, starting with `SENTINEL`. `api` has already validated them and reported
    /// errors.
    pub fn from_client(argv: &[&[u8]]) -> Option<Self> {
        let args: Option<Vec<&str>> = argv.iter().map(|word| std::str::from_utf8(word).ok()).collect();
        let args = args?;
        let subcommand = args.get(1)?.to_ascii_uppercase();
        let address =
            |host: &str, port: &str| Address::new(host, port.parse().ok()?).to_string().parse().ok();
        Some(match (subcommand.as_str(), &args[2..]) {
            ("MONITOR", [name, host, port, quorum]) => Command::Monitor {
                name: (*name).to_owned(),
                address: address(host, port)?,
                quorum: quorum.parse().ok()?,
            },
            ("SET", [name, options @ ..]) if options.len() % 2 == 0 => Command::Set {
                name: (*name).to_owned(),
                options: options.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect(),
            },
            ("RESTORE", args) => Command::Restore(Box::new(RestoreCommand::parse(args).ok()?)),
            ("SHARED", args) => Command::Shared(Box::new(SharedCommand::parse(args).ok()?)),
            ("DRILL", args) => Command::Drill(DrillCommand::from_client(args).ok()?),
            ("CLUSTER", args) => match Command::abandon_shard(args) {
                Some(parsed) => parsed.ok()?,
                None => Command::Cluster(ClusterCommand::without_dry_run(args)?),
            },
            ("UPGRADE", [verb]) => upgrade(verb)?,
            ("REMOVE", [name]) => Command::Remove { name: (*name).to_owned() },
            ("PEER", args) => Command::Peer(PeerCommand::parse(args)?),
            ("FORGET", [name, replica]) => {
                Command::Forget { name: (*name).to_owned(), replica: replica.parse().ok()? }
            }
            ("RETIRE", [name, address]) => {
                Command::Retire { name: (*name).to_owned(), address: address.parse().ok()? }
            }
            ("BACKED-UP", [name]) => Command::BackedUp { name: (*name).to_owned() },
            ("VERIFIED", [name, report]) => Command::Verified {
                name: (*name).to_owned(),
                report: VerifyReport::parse(report.as_bytes())?,
            },
            ("ARCHIVE", args) => Command::Archive(ArchiveCommand::parse(args).ok()?),
            ("RESET", [pattern]) => Command::Reset { pattern: (*pattern).to_owned() },
            ("WEBHOOKS", args) => webhook(args)?,
            ("FAILOVER", [name, ..]) => Command::Failover {
                name: (*name).to_owned(),
                request: FailoverRequest::parse(&argv[3..]).ok()?,
            },
            _ => Command::Policy(PolicyCommand::from_client(&args[1..]).ok()?),
        })
    }
}

/// `HOLD` or `CONFIRM`. A hold becomes a command that a leader of any release accepts.
fn upgrade(verb: &str) -> Option<Command> {
    match verb.to_ascii_uppercase().as_str() {
        "HOLD" => {
            Some(Command::Configure { options: vec![(HOLD_TIMER.to_owned(), HOLD_TIMER_MS.to_string())] })
        }
        "CONFIRM" => Some(Command::ConfirmUpgrade),
        _ => None,
    }
}

/// `TEST name`, `ENABLE name`, `REPLAY name [FROM id]`.
pub(crate) fn webhook(args: &[&str]) -> Option<Command> {
    let (request, name) = match args {
        [verb, name] if verb.eq_ignore_ascii_case("TEST") => (WebhookRequest::Test, name),
        [verb, name] if verb.eq_ignore_ascii_case("ENABLE") => (WebhookRequest::Enable, name),
        [verb, name] if verb.eq_ignore_ascii_case("REPLAY") => (WebhookRequest::Replay { from: None }, name),
        [verb, name, from, id]
            if verb.eq_ignore_ascii_case("REPLAY") && from.eq_ignore_ascii_case("FROM") =>
        {
            (WebhookRequest::Replay { from: Some(id.parse().ok()?) }, name)
        }
        _ => return None,
    };
    Some(Command::Webhook { name: (*name).to_owned(), request })
}

fn webhook_args(name: &str, request: WebhookRequest) -> Vec<String> {
    let mut args = vec![
        match request {
            WebhookRequest::Test => "TEST",
            WebhookRequest::Enable => "ENABLE",
            WebhookRequest::Replay { .. } => "REPLAY",
        }
        .to_owned(),
        name.to_owned(),
    ];
    if let WebhookRequest::Replay { from: Some(id) } = request {
        args.extend(["FROM".to_owned(), id.to_string()]);
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::fleet::command::failover_args::Switchover;

    #[test]
    fn commands_round_trip() {
        let address = Address::new("10.0.0.1", 6379);
        for command in [
            Command::Monitor { name: "m".into(), address: address.clone(), quorum: 2 },
            Command::Set { name: "m".into(), options: vec![("quorum".into(), "3".into())] },
            Command::Remove { name: "m".into() },
            Command::AbandonShard { cluster: "c".into(), shard: "m".into() },
            Command::Failover {
                name: "m".into(),
                request: FailoverRequest::Now(Switchover {
                    to: Some(address.clone()),
                    ..Switchover::default()
                }),
            },
            Command::Failover {
                name: "m".into(),
                request: FailoverRequest::At {
                    at_ms: 1_800_000_000_500,
                    how: Switchover { to: Some(address), ..Switchover::default() },
                },
            },
            Command::Failover { name: "m".into(), request: FailoverRequest::Cancel },
            Command::ConfirmUpgrade,
            Command::Reset { pattern: "*".into() },
            Command::Forget { name: "m".into(), replica: Address::new("::1", 7) },
            Command::Retire { name: "m".into(), address: Address::new("::1", 7) },
            Command::Configure { options: vec![("ping-period".into(), "70".into())] },
            Command::Own {
                node: 2,
                options: vec![("announce-port".into(), "70".into())],
                address: Some("10.0.0.1:70".parse().unwrap()),
            },
            Command::Own {
                node: 2,
                options: vec![("announce-hostnames".into(), "no".into())],
                address: None,
            },
            Command::Webhook { name: "ops".into(), request: WebhookRequest::Test },
            Command::Webhook { name: "ops".into(), request: WebhookRequest::Replay { from: Some(7) } },
        ] {
            assert_eq!(Command::parse(&command.words()), Some(command));
        }
        let typed: [&[u8]; 7] = [b"SENTINEL", b"failover", b"m", b"to", b"::1", b"7", b"FORCE"];
        let to = Some(Address::new("::1", 7));
        assert_eq!(
            Command::from_client(&typed),
            Some(Command::Failover {
                name: "m".into(),
                request: FailoverRequest::Now(Switchover { to, force: true, ..Switchover::default() })
            })
        );
        assert_eq!(Command::parse(&[b"DANCE".to_vec()]), None);
        assert_eq!(Command::parse(&[vec![0xff]]), None);
    }
}
