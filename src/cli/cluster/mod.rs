//! `vedette cluster`: the command line for creating, inspecting and changing clusters.

mod run;
mod status;

use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::cluster::{BadSlots, SlotSet};
use crate::cli::config;
use crate::client::fleet::{FleetClient, list};
use crate::client::interrupt::Interrupt;
use crate::client::{Failure, SentinelOptions, duration};
use crate::ops::cluster::change::Change;
use std::time::Duration;

#[derive(clap::Subcommand, Clone, Debug)]
pub(super) enum ClusterAction {
    /// Create a cluster from monitored groups, each of which becomes a shard
    Create {
        /// Name of the new cluster
        #[arg(value_name = "NAME")]
        cluster: String,
        /// The groups; the slots are split evenly unless every group has them, as in shard-1=0-8191
        #[arg(required = true, value_name = "GROUP[=SLOTS]", value_parser = shard_and_slots)]
        shards: Vec<(String, Option<SlotSet>)>,
        /// auto moves slots to an added shard without a further command [default: manual]
        #[arg(long, value_name = "auto|manual", value_parser = rebalance_mode)]
        rebalance: Option<RebalanceMode>,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Take over a live Redis or Valkey cluster, with a short write pause and without data loss
    ///
    /// The new servers replicate from the old masters. Then writes are paused on all old nodes, and the new
    /// cluster is created with the same slots. The old cluster stays paused. A failure or Ctrl-C before that
    /// undoes everything.
    Import(Box<crate::ops::import::ImportOptions>),
    /// Show shards, slots, moves and warnings; exit status 1 if a shard is unhealthy
    Status {
        /// Show only this cluster
        #[arg(value_name = "NAME")]
        cluster: Option<String>,
        /// Print JSON: one object for a named cluster, otherwise an array
        #[arg(long)]
        json: bool,
    },
    /// Add a monitored, empty group as a shard
    #[command(override_usage = "vedette cluster add-shard [OPTIONS] [NAME] <SHARD>")]
    AddShard {
        #[command(flatten)]
        shard: ShardName,
        /// Its share of the slots, relative to the other shards [default: 100]
        #[arg(long, value_name = "N")]
        weight: Option<u32>,
        /// Succeed without a change if the group is already a shard of this cluster
        #[arg(long, conflicts_with = "dry_run")]
        if_absent: bool,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Move all slots of a shard to the other shards, and set its weight to 0
    #[command(override_usage = "vedette cluster drain-shard [OPTIONS] [NAME] <SHARD>")]
    DrainShard {
        #[command(flatten)]
        shard: ShardName,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Remove a shard that has no slots; its group stays monitored
    #[command(override_usage = "vedette cluster remove-shard [OPTIONS] [NAME] <SHARD>")]
    RemoveShard {
        #[command(flatten)]
        shard: ShardName,
        /// Remove the only shard, and with it the cluster
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Give up a shard whose servers are gone for good; the cluster loses its keys
    ///
    /// The working shards get its slots, empty. Refused while one of its servers answers. Make sure that they are
    /// stopped: a master and replica that are only cut off from the sentinels keep accepting writes. The group stays
    /// monitored, so a server that returns redirects its clients and keeps its data.
    AbandonShard {
        /// Cluster name, for example `mycluster`
        #[arg(value_name = "NAME")]
        cluster: String,
        /// The lost shard
        shard: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        /// Print the outcome as JSON
        #[arg(long)]
        json: bool,
        /// Stop waiting after this long
        #[arg(long, value_name = "DURATION", value_parser = duration::seconds(1..=u64::MAX))]
        timeout: Option<u64>,
    },
    /// Move slots to a shard; exit status 0 once the shard owns all of them
    Move {
        /// The cluster [default: the only one]
        #[arg(value_name = "NAME")]
        cluster: Option<String>,
        /// The slots, for example 0-999 or 0-99,200
        #[arg(long, value_name = "RANGES", value_parser = slots)]
        slots: SlotSet,
        /// The shard that gets the slots
        #[arg(long = "to", value_name = "SHARD")]
        target: String,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Move as few slots as possible so that each shard's share matches its weight
    Rebalance {
        /// The cluster [default: the only one]
        #[arg(value_name = "NAME")]
        cluster: Option<String>,
        /// New weights; the other shards keep theirs
        #[arg(value_name = "SHARD=WEIGHT", value_parser = shard_and_weight)]
        weights: Vec<(String, u32)>,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Cancel moves that are not committed yet; their slots stay with the source
    Cancel {
        /// The cluster [default: the only one]
        #[arg(value_name = "NAME")]
        cluster: Option<String>,
        /// A move ID from `vedette cluster status`; it needs NAME [default: all open moves]
        #[arg(value_name = "MOVE")]
        id: Option<u64>,
        #[command(flatten)]
        options: WaitOptions,
    },
    /// Change a setting: `rebalance auto|manual`, or `move-rate` in bytes per second (64mb; 0 for no limit)
    ///
    /// `durability async|sync|sync-disk` and `when-degraded refuse|continue` apply to every shard.
    Set {
        /// Cluster name, for example `mycluster`
        #[arg(value_name = "NAME")]
        cluster: String,
        /// The setting to change
        setting: Setting,
        /// Its new value
        value: String,
        #[command(flatten)]
        options: WaitOptions,
    },
}

/// `[NAME] SHARD`. Both are optional for clap, whose `allow_missing_positional` would refuse a flag between them.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct ShardName {
    /// The cluster [default: the only one]
    name: Option<String>,
    /// The shard's group
    shard: Option<String>,
}

impl ShardName {
    fn split(self) -> Result<(Option<String>, String), Failure> {
        match (self.name, self.shard) {
            (cluster, Some(shard)) => Ok((cluster, shard)),
            (Some(shard), None) => Ok((None, shard)),
            (None, None) => Err(Failure::usage("the name of the shard is missing")),
        }
    }
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(super) enum Setting {
    Rebalance,
    MoveRate,
    Durability,
    WhenDegraded,
}

/// Options of every subcommand that changes a cluster.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct WaitOptions {
    /// Check the change and show what it would do, without making it
    #[arg(long)]
    dry_run: bool,
    /// Print the outcome, or the plan of a dry run, as JSON
    #[arg(long)]
    json: bool,
    /// Return once the change is committed, without waiting for its moves
    #[arg(long)]
    no_wait: bool,
    /// Stop waiting after this long; the moves continue [default: wait until they end]
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(1..=u64::MAX))]
    timeout: Option<u64>,
}

pub(super) fn run(to: &SentinelOptions, action: ClusterAction) -> Result<(), Failure> {
    let (cluster, change, options) = match action {
        ClusterAction::Status { cluster, json } => return status::run(to, cluster.as_deref(), json),
        ClusterAction::Import(options) => return crate::ops::import::run(to, &options),
        ClusterAction::Create { cluster, shards, rebalance, options } => {
            (Some(cluster), Change::Create { shards, rebalance }, options)
        }
        ClusterAction::AddShard { shard, weight, if_absent, options } => {
            let (cluster, shard) = shard.split()?;
            (cluster, Change::AddShard { shard, weight, if_absent }, options)
        }
        ClusterAction::DrainShard { shard, options } => {
            let (cluster, shard) = shard.split()?;
            (cluster, Change::DrainShard { shard }, options)
        }
        ClusterAction::RemoveShard { shard, force, options } => {
            let (cluster, shard) = shard.split()?;
            (cluster, Change::RemoveShard { shard, force }, options)
        }
        ClusterAction::AbandonShard { cluster, shard, yes, json, timeout } => {
            if !yes {
                crate::client::confirm::ask(
                    &format!("give up all keys of {shard}"),
                    "give up the shard's keys",
                )?;
            }
            (
                Some(cluster),
                Change::AbandonShard { shard },
                WaitOptions { dry_run: false, json, no_wait: false, timeout },
            )
        }
        ClusterAction::Move { cluster, slots, target, options } => {
            (cluster, Change::Move { slots, target }, options)
        }
        ClusterAction::Rebalance { mut cluster, mut weights, options } => {
            // No name contains `=`, so such a first word is a weight.
            if let Some(word) = cluster.take_if(|word| word.contains('=')) {
                weights.insert(0, shard_and_weight(&word).map_err(Failure::usage)?);
            }
            (cluster, Change::Rebalance { weights }, options)
        }
        ClusterAction::Cancel { cluster, id, options } => (cluster, Change::Cancel { id }, options),
        ClusterAction::Set { cluster, setting, value, options } => {
            let change = match setting {
                Setting::Rebalance => rebalance_mode(&value).map(Change::SetRebalance),
                Setting::MoveRate => move_rate(&value).map(Change::SetMoveRate),
                Setting::Durability => {
                    return set_on_shards(to, [cluster, "durability".into(), value], &options);
                }
                Setting::WhenDegraded => {
                    return set_on_shards(to, [cluster, "when-degraded".into(), value], &options);
                }
            };
            let change =
                change.map_err(|error| Failure::usage(format!("invalid value '{value}': {error}")))?;
            (Some(cluster), change, options)
        }
    };
    let mut session = FleetClient::open(to, options.timeout.map(Duration::from_secs), Interrupt::listen()?)?;
    let cluster = cluster.map_or_else(|| only_cluster(&mut session), Ok)?;
    run::run(&mut session, &cluster, &change, &options)
}

fn only_cluster(session: &mut FleetClient) -> Result<String, Failure> {
    match session.status()?.clusters.as_slice() {
        [only] => Ok(only.name.clone()),
        [] => Err(Failure::usage("there is no cluster yet; see vedette cluster create --help")),
        several => {
            let names = list(several.iter().map(|cluster| cluster.name.as_str()));
            Err(Failure::usage(format!("there are several clusters; name one of: {names}")))
        }
    }
}

/// Runs `vedette config set` with the cluster, the key and the value, because it waits for the shards' groups.
fn set_on_shards(to: &SentinelOptions, words: [String; 3], options: &WaitOptions) -> Result<(), Failure> {
    if options.dry_run || options.no_wait {
        return Err(Failure::usage(format!("--dry-run and --no-wait do not apply to {}", words[1])));
    }
    let mut session = FleetClient::open(to, options.timeout.map(Duration::from_secs), Interrupt::listen()?)?;
    let scope = Some(config::set::NamedScope::Cluster);
    config::set::run(
        &mut session,
        &words,
        None,
        config::set::Options { scope, json: options.json, ..Default::default() },
    )
}

fn slots(text: &str) -> Result<SlotSet, String> {
    if text.is_empty() {
        return Err("expected at least one slot, as in 0-999".to_owned());
    }
    text.parse().map_err(|error: BadSlots| error.to_string())
}

fn shard_and_slots(text: &str) -> Result<(String, Option<SlotSet>), String> {
    match text.rsplit_once('=') {
        Some((shard, ranges)) => Ok((shard.to_owned(), Some(slots(ranges)?))),
        None => Ok((text.to_owned(), None)),
    }
}

fn shard_and_weight(text: &str) -> Result<(String, u32), String> {
    text.rsplit_once('=')
        .and_then(|(shard, weight)| Some((shard.to_owned(), weight.parse().ok()?)))
        .ok_or_else(|| "expected a shard and a whole number, as in shard-1=200".to_owned())
}

fn rebalance_mode(text: &str) -> Result<RebalanceMode, String> {
    match text {
        "auto" => Ok(RebalanceMode::Auto),
        "manual" => Ok(RebalanceMode::Manual),
        _ => Err("expected auto or manual".to_owned()),
    }
}

fn move_rate(text: &str) -> Result<u64, String> {
    crate::base::config::server::values::bytes(&[text.to_owned()])
        .map_err(|_| "expected bytes per second, as in 500000 or 64mb, or 0 for no limit".to_owned())
}
