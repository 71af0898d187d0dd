//! The arguments of the `SENTINEL CLUSTER` commands that change a cluster.

use super::Command;
use crate::base::config::clusters::{WEIGHT_MAX, parse_rate};
use crate::base::config::validate::is_group_name;
use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::{Durability, WhenDegraded};
use crate::sentinel::ledger::cluster::DEFAULT_WEIGHT;

/// A forwarded command has at most 256 arguments of 64 KiB, and a cluster can have more shards than that. Its
/// arguments are therefore joined, and the text is cut into pieces of this size.
const PIECE_BYTES: usize = 60 * 1024;

/// Each verb with its arguments, and the number of those that are required.
const VERBS: &[(&str, &str, usize)] = &[
    ("CREATE", "<name> <shard>[=<slots>] ... [REBALANCE auto|manual]", 2),
    ("ADD-SHARD", "<name> <shard> [WEIGHT <n>]", 2),
    ("DRAIN-SHARD", "<name> <shard>", 2),
    ("REMOVE-SHARD", "<name> <shard> [FORCE]", 2),
    ("MOVE", "<name> <slots> <shard>", 3),
    ("REBALANCE", "<name> [<shard>=<weight> ...]", 1),
    ("CANCEL", "<name> [<move-id>]", 1),
    (
        "SET",
        "<name> rebalance auto|manual | move-rate <bytes-per-second> | durability async|sync|sync-disk | when-degraded refuse|continue",
        3,
    ),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterCommand {
    pub cluster: String,
    pub operation: ClusterOperation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterOperation {
    /// Either every shard has slots, or none has and the slots are split evenly.
    Create {
        shards: Vec<(String, Option<SlotSet>)>,
        rebalance: RebalanceMode,
    },
    AddShard {
        shard: String,
        weight: u32,
    },
    DrainShard {
        shard: String,
    },
    RemoveShard {
        shard: String,
        force: bool,
    },
    Move {
        slots: SlotSet,
        target: String,
    },
    Rebalance {
        weights: Vec<(String, u32)>,
    },
    Cancel {
        id: Option<u64>,
    },
    SetRebalance(RebalanceMode),
    SetMoveRate(u64),
    SetDurability(Durability),
    SetWhenDegraded(WhenDegraded),
}

impl ClusterCommand {
    /// Parses the arguments after `SENTINEL CLUSTER`. Returns the command and whether it ends with `DRYRUN`, or
    /// the error reply.
    pub fn from_client(args: &[&str]) -> Result<(Self, bool), String> {
        let (verb, mut args) = args.split_first().map_or(("", args), |(verb, rest)| (*verb, rest));
        let Some(&(verb, usage, required)) = VERBS.iter().find(|(known, ..)| is(verb, known)) else {
            return Err(format!(
                "ERR unknown SENTINEL CLUSTER subcommand '{}'. Try SENTINEL HELP.",
                shown(verb)
            ));
        };
        let dry_run = args.len() > required && args.last().is_some_and(|last| is(last, "DRYRUN"));
        if dry_run {
            args = &args[..args.len() - 1];
        }
        let syntax = || format!("ERR syntax error; expected SENTINEL CLUSTER {verb} {usage} [DRYRUN]");
        let (cluster, args) = args.split_first().ok_or_else(syntax)?;
        let operation = match (verb, args) {
            ("CREATE", [shards @ .., key, value]) if !shards.is_empty() && is(key, "REBALANCE") => {
                create(shards, mode(value)?)?
            }
            ("CREATE", [_, ..]) => create(args, RebalanceMode::Manual)?,
            ("ADD-SHARD", [shard]) => {
                ClusterOperation::AddShard { shard: name(shard)?, weight: DEFAULT_WEIGHT }
            }
            ("ADD-SHARD", [shard, key, value]) if is(key, "WEIGHT") => {
                ClusterOperation::AddShard { shard: name(shard)?, weight: weight(value)? }
            }
            ("DRAIN-SHARD", [shard]) => ClusterOperation::DrainShard { shard: name(shard)? },
            ("REMOVE-SHARD", [shard]) => ClusterOperation::RemoveShard { shard: name(shard)?, force: false },
            ("REMOVE-SHARD", [shard, flag]) if is(flag, "FORCE") => {
                ClusterOperation::RemoveShard { shard: name(shard)?, force: true }
            }
            ("MOVE", ["", _]) => {
                return Err("ERR no slots were given; name them, as in 0-5460,6000".to_owned());
            }
            ("MOVE", [text, target]) => ClusterOperation::Move { slots: slots(text)?, target: name(target)? },
            ("REBALANCE", pairs) => {
                let pair = |text: &&str| {
                    let (shard, value) = text.split_once('=').ok_or_else(syntax)?;
                    Ok((name(shard)?, weight(value)?))
                };
                ClusterOperation::Rebalance {
                    weights: pairs.iter().map(pair).collect::<Result<_, String>>()?,
                }
            }
            ("CANCEL", []) => ClusterOperation::Cancel { id: None },
            ("CANCEL", [id]) => ClusterOperation::Cancel { id: Some(id.parse().map_err(|_| syntax())?) },
            ("SET", [key, value]) if is(key, "rebalance") => ClusterOperation::SetRebalance(mode(value)?),
            ("SET", [key, value]) if is(key, "move-rate") => ClusterOperation::SetMoveRate(
                parse_rate(value).map_err(|why| format!("ERR move-rate: {why}"))?,
            ),
            ("SET", [key, value]) if is(key, "durability") => ClusterOperation::SetDurability(
                value.parse().map_err(|why| format!("ERR durability: {why}"))?,
            ),
            ("SET", [key, value]) if is(key, "when-degraded") => ClusterOperation::SetWhenDegraded(
                value.parse().map_err(|why| format!("ERR when-degraded: {why}"))?,
            ),
            _ => return Err(syntax()),
        };
        Ok((ClusterCommand { cluster: name(cluster)?, operation }, dry_run))
    }

    /// The arguments with which the command is forwarded to the leader.
    pub(super) fn words(&self) -> Vec<String> {
        let mode = |mode: &RebalanceMode| if *mode == RebalanceMode::Auto { "auto" } else { "manual" };
        let (verb, args) = match &self.operation {
            ClusterOperation::Create { shards, rebalance } => {
                let shard = |(name, slots): &(String, Option<SlotSet>)| match slots {
                    Some(slots) => format!("{name}={slots} "),
                    None => format!("{name} "),
                };
                (
                    "CREATE",
                    format!("{}REBALANCE {}", shards.iter().map(shard).collect::<String>(), mode(rebalance)),
                )
            }
            ClusterOperation::AddShard { shard, weight } => ("ADD-SHARD", format!("{shard} WEIGHT {weight}")),
            ClusterOperation::DrainShard { shard } => ("DRAIN-SHARD", shard.clone()),
            ClusterOperation::RemoveShard { shard, force } => {
                ("REMOVE-SHARD", format!("{shard}{}", if *force { " FORCE" } else { "" }))
            }
            ClusterOperation::Move { slots, target } => ("MOVE", format!("{slots} {target}")),
            ClusterOperation::Rebalance { weights } => {
                ("REBALANCE", weights.iter().map(|(shard, weight)| format!("{shard}={weight} ")).collect())
            }
            ClusterOperation::Cancel { id } => ("CANCEL", id.map(|id| id.to_string()).unwrap_or_default()),
            ClusterOperation::SetRebalance(rebalance) => ("SET", format!("rebalance {}", mode(rebalance))),
            ClusterOperation::SetMoveRate(rate) => ("SET", format!("move-rate {rate}")),
            ClusterOperation::SetDurability(mode) => ("SET", format!("durability {mode}")),
            ClusterOperation::SetWhenDegraded(policy) => ("SET", format!("when-degraded {policy}")),
        };
        let text = format!("{verb} {} {args}", self.cluster);
        text.as_bytes().chunks(PIECE_BYTES).map(|piece| String::from_utf8_lossy(piece).into_owned()).collect()
    }

    /// Parses the output of `words`.
    pub(super) fn parse(pieces: &[&str]) -> Option<Self> {
        Self::without_dry_run(&pieces.concat().split_ascii_whitespace().collect::<Vec<_>>())
    }

    pub(super) fn without_dry_run(args: &[&str]) -> Option<Self> {
        Self::from_client(args).ok().filter(|(_, dry_run)| !dry_run).map(|(command, _)| command)
    }
}

impl Command {
    /// Parses the arguments after `SENTINEL CLUSTER`, if they begin with `ABANDON-SHARD`.
    pub(crate) fn abandon_shard(args: &[&str]) -> Option<Result<Command, String>> {
        let (_, args) = args.split_first().filter(|(verb, _)| is(verb, "ABANDON-SHARD"))?;
        Some(match args {
            [cluster, shard] => {
                name(cluster).and_then(|cluster| Ok(Command::AbandonShard { cluster, shard: name(shard)? }))
            }
            _ => Err("ERR syntax error; expected SENTINEL CLUSTER ABANDON-SHARD <name> <shard>".to_owned()),
        })
    }
}

fn create(args: &[&str], rebalance: RebalanceMode) -> Result<ClusterOperation, String> {
    let shard = |text: &&str| match text.split_once('=') {
        Some((shard, text)) => Ok((name(shard)?, Some(slots(text)?))),
        None => Ok((name(text)?, None)),
    };
    let shards = args.iter().map(shard).collect::<Result<Vec<_>, String>>()?;
    let with_slots = shards.iter().filter(|(_, slots)| slots.is_some()).count();
    if with_slots != 0 && with_slots != shards.len() {
        return Err("ERR give slots for every shard, or for none to split the slots evenly".to_owned());
    }
    Ok(ClusterOperation::Create { shards, rebalance })
}

fn is(arg: &str, keyword: &str) -> bool {
    arg.eq_ignore_ascii_case(keyword)
}

/// An argument as it appears in an error message.
fn shown(arg: &str) -> String {
    arg.chars().filter(|c| !c.is_control()).take(128).collect()
}

fn name(text: &str) -> Result<String, String> {
    if is_group_name(text) {
        return Ok(text.to_owned());
    }
    Err(format!("ERR '{}' is not a valid name; use up to 128 letters, digits, '.', '-' and '_'", shown(text)))
}

fn slots(text: &str) -> Result<SlotSet, String> {
    text.parse().map_err(|error| format!("ERR {error}"))
}

fn weight(text: &str) -> Result<u32, String> {
    text.parse().ok().filter(|weight| *weight <= WEIGHT_MAX).ok_or_else(|| {
        format!("ERR '{}' is not a weight; use a whole number from 0 to {WEIGHT_MAX}", shown(text))
    })
}

fn mode(text: &str) -> Result<RebalanceMode, String> {
    match text {
        _ if is(text, "auto") => Ok(RebalanceMode::Auto),
        _ if is(text, "manual") => Ok(RebalanceMode::Manual),
        _ => Err(format!("ERR '{}' is not a rebalance mode; use auto or manual", shown(text))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::fleet::peer::codec;

    #[test]
    fn the_largest_cluster_can_be_forwarded() {
        let shards =
            (0..1024).map(|index| (format!("{index:0128}"), Some(SlotSet::range(index, index)))).collect();
        let operation = ClusterOperation::Create { shards, rebalance: RebalanceMode::Auto };
        let command = Command::Cluster(ClusterCommand { cluster: "c".into(), operation });
        assert!(codec::fits(&command.words()));
        assert_eq!(Command::parse(&command.words()), Some(command));
    }
}
