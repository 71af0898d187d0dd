//! Commands for features that this server lacks. Cluster commands reply as Redis does with cluster mode off,
//! and MODULE as Redis does with no modules loaded. Their subcommands have rows so that existing ACL
//! rules parse. Also LOLWUT.

use super::super::{REDIS_VERSION, Server};
use crate::commands::CommandError;
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::ServerRow;
use crate::session::Session;
use crate::stdx::time::Now;

type Done = Result<(), CommandError>;

const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

/// CLUSTER, ASKING, READONLY and READWRITE.
fn without_cluster(_: &mut Server, _: &mut Session, _: Now, _: &[&[u8]], _: &mut Writer<'_>) -> Done {
    Err(NO_CLUSTER.into())
}

fn module(_: &mut Server, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"list" => out.array(0),
        b"help" => help::write(out, "module", MODULE_SUBCOMMANDS),
        _ => return Err("ERR MODULE is not supported: this server does not load modules".into()),
    }
    Ok(())
}

fn lolwut(_: &mut Server, _: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    // A watchtower. Clients look for the version line below it.
    let tower = "    |>\n    |\n   _|_\n  |o o|\n  |___|\n  |   |\n__|___|__\n";
    out.verbatim("txt", format!("{tower}Redis ver. {REDIS_VERSION}\n"));
    Ok(())
}

#[rustfmt::skip]
const CLUSTER_SUBCOMMANDS: &[Command] = &[
    Command::new("cluster|addslots", AtLeast(3), ADMIN | STALE | NO_ASYNC_LOADING,
        "Assigns hash slots to this node.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("slot:int..."),
    Command::new("cluster|addslotsrange", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING,
        "Assigns ranges of hash slots to this node.")
        .docs(DocGroup::Cluster, "7.0.0", "O(N)")
        .args("start-slot_end-slot(start-slot:int end-slot:int)..."),
    Command::new("cluster|bumpepoch", Exactly(2), ADMIN | STALE | NO_ASYNC_LOADING,
        "Increments the configuration epoch.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").tips("nondeterministic_output"),
    Command::new("cluster|count-failure-reports", Exactly(3), ADMIN | STALE,
        "Counts the failure reports about a node.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("node-id").tips("nondeterministic_output"),
    Command::new("cluster|countkeysinslot", Exactly(3), STALE, "Counts the keys in a hash slot.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("slot:int"),
    Command::new("cluster|delslots", AtLeast(3), ADMIN | STALE | NO_ASYNC_LOADING, "Unassigns hash slots.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("slot:int..."),
    Command::new("cluster|delslotsrange", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING,
        "Unassigns ranges of hash slots.")
        .docs(DocGroup::Cluster, "7.0.0", "O(N)")
        .args("start-slot_end-slot(start-slot:int end-slot:int)..."),
    Command::new("cluster|failover", AtLeast(2), ADMIN | STALE | NO_ASYNC_LOADING, "Promotes this replica.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("[options(FORCE|TAKEOVER)]"),
    Command::new("cluster|flushslots", Exactly(2), ADMIN | STALE | NO_ASYNC_LOADING,
        "Unassigns all hash slots of this node.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)"),
    Command::new("cluster|forget", Exactly(3), ADMIN | STALE | NO_ASYNC_LOADING, "Removes a node.")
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
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("node-id"),
    Command::new("cluster|reset", AtLeast(2), ADMIN | NO_SCRIPT | STALE,
        "Discards this node's cluster state.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").args("[hard_soft(HARD|SOFT)]"),
    Command::new("cluster|saveconfig", Exactly(2), ADMIN | STALE | NO_ASYNC_LOADING,
        "Writes the cluster state to disk.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)"),
    Command::new("cluster|set-config-epoch", Exactly(3), ADMIN | STALE | NO_ASYNC_LOADING,
        "Sets the configuration epoch of a new node.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("config-epoch:int"),
    Command::new("cluster|setslot", AtLeast(4), ADMIN | STALE | NO_ASYNC_LOADING,
        "Changes the owner or migration state of a hash slot.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)")
        .args("slot:int subcommand(IMPORTING=node-id|MIGRATING=node-id|NODE=node-id|STABLE)"),
    Command::new("cluster|shards", Exactly(2), STALE, "Lists the shards with their slots and nodes.")
        .docs(DocGroup::Cluster, "7.0.0", "O(N)").tips("nondeterministic_output"),
    Command::new("cluster|slaves", Exactly(3), ADMIN | STALE, "The older name of CLUSTER REPLICAS.")
        .docs(DocGroup::Cluster, "3.0.0", "O(1)").args("node-id").tips("nondeterministic_output")
        .deprecated("5.0.0", "`CLUSTER REPLICAS`"),
    Command::new("cluster|slots", Exactly(2), STALE, "Lists the slot ranges with their nodes.")
        .docs(DocGroup::Cluster, "3.0.0", "O(N)").tips("nondeterministic_output")
        .history(&[("4.0.0", "Ids of nodes."), ("7.0.0", "Facts of the network.")])
        .deprecated("7.0.0", "`CLUSTER SHARDS`"),
];

#[rustfmt::skip]
const MODULE_SUBCOMMANDS: &[Command] = &[
    Command::new("module|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "5.0.0", "O(1)"),
    Command::new("module|list", Exactly(2), ADMIN | NO_SCRIPT,
        "Returns an empty list, because this server does not load modules.")
        .docs(DocGroup::Server, "4.0.0", "O(N)").tips("nondeterministic_output_order"),
    Command::new("module|load", AtLeast(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Loads a module.")
        .unsupported()
        .docs(DocGroup::Server, "4.0.0", "O(1)").args("path [arg...]"),
    Command::new("module|loadex", AtLeast(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING,
        "Loads a module with configuration.")
        .unsupported()
        .docs(DocGroup::Server, "7.0.0", "O(1)")
        .args("path [CONFIG=configs(name value)]... [ARGS=args(arg)...]"),
    Command::new("module|unload", Exactly(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Unloads a module.")
        .unsupported()
        .docs(DocGroup::Server, "4.0.0", "O(1)").args("name"),
];

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("cluster", AtLeast(2), LOADING | STALE, "Cluster mode is not supported.")
        .docs(DocGroup::Cluster, "3.0.0", "Depends on the subcommand.")
        .subcommands(CLUSTER_SUBCOMMANDS).run(without_cluster),
    Command::new("asking", Exactly(1), LOADING | STALE | FAST, "For clusters only.")
        .report_without(LOADING | STALE).acl(acl::CONNECTION)
        .docs(DocGroup::Cluster, "3.0.0", "O(1)")
        .run(without_cluster),
    Command::new("readonly", Exactly(1), LOADING | STALE | FAST, "For clusters only.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Cluster, "3.0.0", "O(1)")
        .run(without_cluster),
    Command::new("readwrite", Exactly(1), LOADING | STALE | FAST, "For clusters only.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Cluster, "3.0.0", "O(1)")
        .run(without_cluster),
    Command::new("module", AtLeast(2), LOADING | STALE, "Modules are not supported.")
        .docs(DocGroup::Server, "4.0.0", "Depends on the subcommand.")
        .subcommands(MODULE_SUBCOMMANDS).run(module),
    Command::new("lolwut", AtLeast(1), READONLY | FAST, "Shows art and the version.")
        .docs(DocGroup::Server, "5.0.0", "").args("[VERSION=version:int]")
        .run(lolwut),
];
