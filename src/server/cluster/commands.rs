//! CLUSTER, ASKING, READONLY and READWRITE. Subcommands that would change the slot map are refused, because only
//! the sentinels' log may change it.

use super::Cluster;
use super::replies::{ClusterView, LocalNode};
use crate::base::config::server::ServerConfig;
use crate::base::model::cluster::{SLOT_COUNT, Slot, key_slot};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::Session;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::context::Context;

type Done = Result<(), CommandError>;

pub(crate) fn require_cluster_mode(config: &ServerConfig) -> Done {
    if config.cluster.enabled { Ok(()) } else { Err("ERR This instance has cluster support disabled".into()) }
}

/// Whether this CLUSTER request reports the slot map.
pub(crate) fn reads_map(argv: &[&[u8]]) -> bool {
    let names = ["slots", "shards", "nodes", "info", "replicas", "slaves"];
    argv.get(1).is_some_and(|arg| names.iter().any(|name| arg.eq_ignore_ascii_case(name.as_bytes())))
}

impl Cluster {
    /// CLUSTER.
    pub(crate) fn command(
        &self,
        cx: &mut Context,
        local: LocalNode<'_>,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        require_cluster_mode(&cx.config)?;
        let name = String::from_utf8_lossy(argv[1]).to_ascii_lowercase();
        let view = || ClusterView::new(self, &cx.config, local, session, now);
        match (name.as_str(), &argv[2..]) {
            ("slots", []) => view().write_slots(out),
            ("shards", []) => view().write_shards(out),
            ("nodes", []) => out.verbatim("txt", view().nodes()),
            ("info", []) => out.verbatim("txt", view().info()),
            ("myid", []) => out.bulk(view().own_id().as_bytes()),
            ("myshardid", []) => out.bulk(view().own_shard_id().as_bytes()),
            ("replicas" | "slaves", [id]) => replicas(&view(), id, out)?,
            ("count-failure-reports", [id]) => {
                view().shard_of(id).ok_or_else(|| unknown_node(id))?;
                out.integer(0);
            }
            ("keyslot", [key]) => out.integer(i64::from(key_slot(key))),
            ("countkeysinslot", [slot]) => {
                let slot =
                    to_slot(parse_i64(slot).ok_or(CommandError::NotInteger)?).ok_or("ERR Invalid slot")?;
                out.integer(if self.is_hidden(slot) { 0 } else { cx.keyspace.slot_len(slot) as i64 });
            }
            ("getkeysinslot", [slot, count]) => self.keys_in_slot(cx, slot, count, out)?,
            ("slot-stats", _) => super::slot_stats::slot_stats(cx, self.own_shard(), argv, out)?,
            ("links", []) => out.array(0),
            ("saveconfig", []) => {
                self.store_map(cx);
                out.ok();
            }
            ("help", []) => help::write(out, "cluster", SUBCOMMANDS),
            _ => return Err(refusal(&local.replication.supervision().group, &name)),
        }
        Ok(())
    }

    /// Keys in another shard's slot are being imported or are about to be deleted.
    fn is_hidden(&self, slot: Slot) -> bool {
        self.own_shard().is_some_and(|shard| !shard.slots.contains(slot))
    }

    fn keys_in_slot(&self, cx: &Context, slot: &[u8], count: &[u8], out: &mut Writer<'_>) -> Done {
        let (slot, count) = parse_i64(slot).zip(parse_i64(count)).ok_or(CommandError::NotInteger)?;
        let (slot, count) =
            to_slot(slot).zip(usize::try_from(count).ok()).ok_or("ERR Invalid slot or number of keys")?;
        let count = if self.is_hidden(slot) { 0 } else { count.min(cx.keyspace.slot_len(slot)) };
        let keys = cx.keyspace.slot_keys(slot, count);
        out.array(keys.len());
        keys.iter().for_each(|key| out.bulk(key));
        Ok(())
    }
}

pub(super) fn to_slot(number: i64) -> Option<Slot> {
    Slot::try_from(number).ok().filter(|&slot| usize::from(slot) < SLOT_COUNT)
}

fn unknown_node(id: &[u8]) -> CommandError {
    let id = String::from_utf8_lossy(&id[..id.len().min(128)]);
    CommandError::Text(format!("ERR Unknown node {}", one_line(&id)))
}

fn replicas(view: &ClusterView<'_>, id: &[u8], out: &mut Writer<'_>) -> Done {
    let shard = view.shard_of(id).ok_or_else(|| unknown_node(id))?;
    if shard.master.announced.id.as_bytes() != id {
        return Err("ERR The specified node is not a master".into());
    }
    out.array(shard.replicas.len());
    shard.replicas.iter().for_each(|replica| out.bulk(view.node_line(shard, replica).as_bytes()));
    Ok(())
}

fn refusal(group: &str, subcommand: &str) -> CommandError {
    let group = if group.is_empty() { "GROUP" } else { group };
    let remedy = match subcommand {
        "failover" => format!("use `vedette failover {group}`"),
        "meet" => "use `vedette cluster create` or `vedette cluster add-shard`".to_owned(),
        "forget" | "reset" => "use `vedette cluster remove-shard`".to_owned(),
        "replicate" => {
            "start the server with `replicaof` and an empty `dir`; if it is a replica of another shard, \
                        first stop it and run `vedette replica forget`"
                .to_owned()
        }
        "addslots" | "addslotsrange" => "use `vedette cluster create` or `vedette cluster move`".to_owned(),
        "delslots" | "delslotsrange" | "setslot" => "use `vedette cluster move`".to_owned(),
        "flushslots" => "use `vedette cluster drain-shard`".to_owned(),
        _ => "epochs rise with `vedette failover` and `vedette cluster move`".to_owned(),
    };
    let name = subcommand.to_ascii_uppercase();
    CommandError::Text(format!(
        "ERR CLUSTER {name} is not supported, because the sentinels manage the cluster; {remedy}"
    ))
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("cluster|addslots", AtLeast(3), ADMIN | STALE | NO_ASYNC_LOADING,
        "Assigns hash slots to this node.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("slot:int..."),
    Command::new("cluster|addslotsrange", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING,
        "Assigns ranges of hash slots to this node.")
        .unsupported()
        .docs(DocGroup::Cluster, "7.0.0", "O(N)")
        .args("start-slot_end-slot(start-slot:int end-slot:int)..."),
    Command::new("cluster|bumpepoch", Exactly(2), ADMIN | STALE | NO_ASYNC_LOADING,
        "Increments the configuration epoch.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").tips("nondeterministic_output"),
    Command::new("cluster|count-failure-reports", Exactly(3), ADMIN | STALE,
        "Counts the failure reports about a node.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("node-id").tips("nondeterministic_output"),
    Command::new("cluster|countkeysinslot", Exactly(3), STALE, "Counts the keys in a hash slot.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("slot:int"),
    Command::new("cluster|delslots", AtLeast(3), ADMIN | STALE | NO_ASYNC_LOADING, "Unassigns hash slots.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("slot:int..."),
    Command::new("cluster|delslotsrange", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING,
        "Unassigns ranges of hash slots.")
        .unsupported()
        .docs(DocGroup::Cluster, "7.0.0", "O(N)")
        .args("start-slot_end-slot(start-slot:int end-slot:int)..."),
    Command::new("cluster|failover", AtLeast(2), ADMIN | STALE | NO_ASYNC_LOADING, "Promotes this replica.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("[options(FORCE|TAKEOVER)]"),
    Command::new("cluster|flushslots", Exactly(2), ADMIN | STALE | NO_ASYNC_LOADING,
        "Unassigns all hash slots of this node.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)"),
    Command::new("cluster|forget", Exactly(3), ADMIN | STALE | NO_ASYNC_LOADING, "Removes a node.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("node-id"),
    Command::new("cluster|getkeysinslot", Exactly(4), STALE, "Lists keys in a hash slot.")
        .docs(DocGroup::Cluster, "3.0.0", "O(log(N))").args("slot:int count:int")
        .tips("nondeterministic_output"),
    Command::new("cluster|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Cluster, "5.0.0", "O(1)"),
    Command::new("cluster|info", Exactly(2), STALE, "Describes the cluster.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").tips("nondeterministic_output"),
    Command::new("cluster|keyslot", Exactly(3), STALE, "Returns the hash slot of a key.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("key"),
    Command::new("cluster|links", Exactly(2), STALE, "Lists the connections to other nodes.")
        .docs(DocGroup::Cluster, "7.0.0", "O(N)").tips("nondeterministic_output"),
    Command::new("cluster|meet", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING, "Adds a node.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("ip port:int [cluster_bus_port:int@4.0.0]")
        .history(&[("4.0.0", "`cluster_bus_port`.")]),
    Command::new("cluster|myid", Exactly(2), STALE, "Returns the ID of this node.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)"),
    Command::new("cluster|myshardid", Exactly(2), STALE, "Returns the ID of this node's shard.")
        .docs(DocGroup::Cluster, "7.2.0", "O(1)"),
    Command::new("cluster|nodes", Exactly(2), STALE, "Lists the nodes.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").tips("nondeterministic_output"),
    Command::new("cluster|replicas", Exactly(3), ADMIN | STALE, "Lists the replicas of a node.")
        .docs(DocGroup::Cluster, "5.0.0", "O(1)").args("node-id").tips("nondeterministic_output"),
    Command::new("cluster|replicate", Exactly(3), ADMIN | STALE | NO_ASYNC_LOADING,
        "Makes this node a replica.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("node-id"),
    Command::new("cluster|reset", AtLeast(2), ADMIN | NO_SCRIPT | STALE,
        "Discards this node's cluster state.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("[hard_soft(HARD|SOFT)]"),
    Command::new("cluster|saveconfig", Exactly(2), ADMIN | STALE | NO_ASYNC_LOADING,
        "Writes the cluster state to disk.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)"),
    Command::new("cluster|set-config-epoch", Exactly(3), ADMIN | STALE | NO_ASYNC_LOADING,
        "Sets the configuration epoch of a new node.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("config-epoch:int"),
    Command::new("cluster|setslot", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING,
        "Changes the owner or migration state of a hash slot.")
        .unsupported()
        .docs(DocGroup::Cluster, "3.0.0", "O(1)")
        .args("slot:int subcommand(IMPORTING=node-id|MIGRATING=node-id|NODE=node-id|STABLE)"),
    Command::new("cluster|shards", Exactly(2), STALE, "Lists the shards with their slots and nodes.")
        .docs(DocGroup::Cluster, "7.0.0", "O(N)").tips("nondeterministic_output"),
    Command::new("cluster|slaves", Exactly(3), ADMIN | STALE, "The older name of CLUSTER REPLICAS.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("node-id").tips("nondeterministic_output")
        .deprecated("5.0.0", "`CLUSTER REPLICAS`"),
    Command::new("cluster|slot-stats", AtLeast(4), LOADING | STALE,
        "Returns usage statistics for the slots of this node's shard.")
        .docs(DocGroup::Cluster, "8.2.0", "O(N)")
        .args("filter(SLOTSRANGE=slotsrange(start-slot:int end-slot:int)|\
               ORDERBY=orderby(metric [LIMIT=limit:int] [order(ASC|DESC)]))")
        .tips("nondeterministic_output request_policy:all_shards"),
    Command::new("cluster|slots", Exactly(2), STALE, "Lists the slot ranges with their nodes.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").tips("nondeterministic_output")
        .history(&[("4.0.0", "Ids of nodes."), ("7.0.0", "Facts of the network.")])
        .deprecated("7.0.0", "`CLUSTER SHARDS`"),
];

#[rustfmt::skip]
pub(crate) const CLUSTER: Command =
    Command::new("cluster", AtLeast(2), LOADING | STALE, "Inspects the cluster.")
        .docs(DocGroup::Cluster, "3.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);

#[rustfmt::skip]
pub(crate) const ASKING: Command =
    Command::new("asking", Exactly(1), LOADING | STALE | FAST,
        "Accepted for cluster clients. Has no effect.")
        .report_without(LOADING | STALE).acl(acl::CONNECTION)
        .docs(DocGroup::Cluster, "3.0.0", "O(1)");

#[rustfmt::skip]
pub(crate) const READONLY: Command =
    Command::new("readonly", Exactly(1), LOADING | STALE | FAST,
        "Lets a cluster replica serve reads.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Cluster, "3.0.0", "O(1)");

#[rustfmt::skip]
pub(crate) const READWRITE: Command =
    Command::new("readwrite", Exactly(1), LOADING | STALE | FAST,
        "Ends READONLY.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Cluster, "3.0.0", "O(1)");
