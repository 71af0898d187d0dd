//! SENTINEL CLUSTER: queries and changes clusters. Changes are parsed here and decided by the leader.

use super::family::Call;
use super::{NO_MAJORITY, Outcome, quoted};
use crate::sentinel::fleet::command::{ClusterCommand, Command};

pub(super) const HELP: &[&str] = &[
    "CLUSTER STATUS [<name>]",
    "    Return the shards, slots, moves and warnings of the clusters as JSON.",
    "CLUSTER CREATE <name> <shard>[=<slots>] ... [REBALANCE auto|manual] [DRYRUN]",
    "    Form a cluster from monitored groups. With DRYRUN, a change only returns its plan as JSON.",
    "CLUSTER ADD-SHARD <name> <shard> [WEIGHT <n>] [DRYRUN]",
    "    Add a group as a shard. It gets slots at once only with rebalance auto.",
    "CLUSTER DRAIN-SHARD <name> <shard> [DRYRUN]",
    "    Set the shard's weight to 0 and move its slots to the other shards.",
    "CLUSTER REMOVE-SHARD <name> <shard> [FORCE] [DRYRUN]",
    "    Remove a shard without slots. FORCE removes the only shard, and with it the cluster.",
    "CLUSTER ABANDON-SHARD <name> <shard>",
    "    Remove a shard whose servers are all down. Other shards get its slots, without their keys.",
    "CLUSTER MOVE <name> <slots> <shard> [DRYRUN]",
    "    Move slots, such as 0-99,200, to the shard.",
    "CLUSTER REBALANCE <name> [<shard>=<weight> ...] [DRYRUN]",
    "    Move slots until each shard has its share by weight.",
    "CLUSTER CANCEL <name> [<move-id>] [DRYRUN]",
    "    Cancel one open move, or all of them.",
    "CLUSTER SET <name> rebalance auto|manual | move-rate <bytes-per-second> | durability <mode> | when-degraded <policy>",
    "    Change a setting of the cluster.",
];

/// A query about clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterQuery {
    /// The status of one cluster or of all.
    Status(Option<String>),
    /// What this command would do.
    Plan(ClusterCommand),
}

pub(super) fn cluster(call: &mut Call<'_, '_>) -> Outcome {
    let args: Option<Vec<&str>> = call.argv[2..].iter().map(|word| std::str::from_utf8(word).ok()).collect();
    let Some(args) = args else { return call.error("ERR the arguments are not valid UTF-8") };
    match Command::abandon_shard(&args) {
        Some(Ok(command)) => return Outcome::Submit { command, count: None },
        Some(Err(error)) => return call.error(&error),
        None => {}
    }
    match args.as_slice() {
        [verb, names @ ..] if verb.eq_ignore_ascii_case("STATUS") => match names {
            [] => Outcome::Cluster(ClusterQuery::Status(None)),
            [name] => Outcome::Cluster(ClusterQuery::Status(Some(quoted(name.as_bytes())))),
            _ => call.error("ERR syntax error; expected SENTINEL CLUSTER STATUS [<name>]"),
        },
        args => match ClusterCommand::from_client(args) {
            Ok((_, true)) if !call.facts.fresh => call.error(NO_MAJORITY),
            Ok((command, true)) => Outcome::Cluster(ClusterQuery::Plan(command)),
            Ok((command, false)) => Outcome::Submit { command: Command::Cluster(command), count: None },
            Err(error) => call.error(&error),
        },
    }
}
