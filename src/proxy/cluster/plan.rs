//! Decides where a request runs. Keys are found as a server finds them, so that it never redirects a request which
//! went to the owner of its slot.

use super::fanout::{Fanout, Target};
use super::merge::Merge;
use super::split;
use crate::base::model::cluster::{Slot, SlotSet, key_slot};
use crate::base::resp::Argv;
use crate::base::resp::command::Command;
use crate::base::resp::command::keys::flags::NOT_KEY;
use crate::base::resp::proxy::scan_slot;
use crate::base::resp::spec::KEY_1;
use crate::base::session::client_ids;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::parse_scan_cursor;
use crate::proxy::commands::{Request, has_keyword};

/// The owner of this slot checks new functions against the existing ones.
const FUNCTIONS_SLOT: Slot = 0;

/// The entries that SLOWLOG GET and ACL LOG return without a count.
const LOG_ENTRIES_DEFAULT: usize = 10;

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlanOptions {
    /// Whether MGET, MSET, DEL, UNLINK, EXISTS and TOUCH may have keys in several slots.
    pub(crate) splits: bool,
    pub(crate) in_multi: bool,
    pub(crate) is_authenticated: bool,
}

#[derive(Debug)]
pub(crate) enum Plan {
    /// Send the request unchanged to the owner of this slot.
    Slot(Slot),
    /// Any shard can answer.
    Home,
    /// Any shard that owns a slot can answer. A shard gets the functions only with its first slot.
    AnyOwner,
    /// Answer with this error.
    Reply(Vec<u8>),
    Fanout(Box<Fanout>),
}

#[inline]
pub(crate) fn plan(request: Request, argv: &[&[u8]], options: PlanOptions) -> Plan {
    // Without a row or a login, the server's reply is an error.
    let Some(command) = request.command().filter(|_| options.is_authenticated) else { return Plan::Home };
    if command.spec.keys == KEY_1 {
        return Plan::Slot(key_slot(argv[1]));
    }
    let Some(slot) = first_slot(command, argv) else {
        return plan_without_keys(command.spec.name, argv, options.in_multi);
    };
    // A server answers CROSSSLOT for what is not split.
    let may_split = options.splits && !options.in_multi;
    match split::args_per_key(command.spec.name).filter(|_| may_split) {
        Some(step) if !(argv.len() - 1).is_multiple_of(step) => {
            error(&format!("wrong number of arguments for '{}' command", command.spec.name))
        }
        Some(step) if argv[1..].iter().step_by(step).skip(1).any(|key| key_slot(key) != slot) => {
            Plan::Fanout(Box::new(split::by_slot(command.spec.name, argv, step)))
        }
        _ => Plan::Slot(slot),
    }
}

fn first_slot(command: &Command, argv: &[&[u8]]) -> Option<Slot> {
    let channels = command.key_specs.first().filter(|spec| spec.has(NOT_KEY));
    let positions = channels.and_then(|spec| spec.positions(argv));
    let first = positions.unwrap_or_else(|| command.key_positions(argv)).next()?;
    argv.get(first).map(|key| key_slot(key))
}

fn plan_without_keys(name: &str, argv: &[&[u8]], in_multi: bool) -> Plan {
    if name.starts_with("cluster|") || matches!(name, "asking" | "readonly" | "readwrite") {
        return error("This instance has cluster support disabled");
    }
    let refuse = |reason: &str| error(&format!("{} {reason}", name.replace('|', " ").to_uppercase()));
    let on_any_shard = |ignored| Plan::Fanout(Box::new(Fanout::on_any_shard(argv, ignored)));
    match name {
        "shutdown" => refuse("would reach only one shard of the cluster; connect to a server"),
        _ if in_multi && needs_all_shards(name) => {
            refuse("needs all shards of the cluster, so it cannot be part of a transaction")
        }
        _ if in_multi => Plan::Home,
        "scan" => {
            let cursor = parse_scan_cursor(argv[1].trim_ascii_start(), false);
            Plan::Slot(scan_slot(cursor.unwrap_or_default()))
        }
        "fcall" | "fcall_ro" | "function|list" | "function|dump" | "function|stats" => Plan::AnyOwner,
        "function|load" => install_functions(argv, &[argv[0], argv[1], b"REPLACE", argv[argv.len() - 1]]),
        "function|restore" => {
            let mut replacing = Argv::from(&argv[..3]);
            replacing.push(if has_keyword(argv, 3, "flush") { b"FLUSH" } else { b"REPLACE" });
            install_functions(argv, &replacing)
        }
        "script|show" => on_any_shard("NOSCRIPT"),
        "script|kill" | "function|kill" => on_any_shard("NOTBUSY"),
        "client|kill" if argv.len() == 3 => on_any_shard("ERR No such client"),
        _ => match fanout_rule(name, argv) {
            Some((target, merge)) => Plan::Fanout(Box::new(Fanout::unchanged(target, argv, merge))),
            None => Plan::Home,
        },
    }
}

/// One shard checks the request, so that an error changes nothing. The others replace what they have, which a slot
/// move may just have copied to them.
fn install_functions(argv: &[&[u8]], replacing: &[&[u8]]) -> Plan {
    let first = Fanout::unchanged(Target::Slot(FUNCTIONS_SLOT), argv, Merge::Applied);
    Plan::Fanout(Box::new(first.followed_by(Target::AllShards, replacing, "; repeat it with REPLACE")))
}

/// Whether the result on a single shard would be wrong, and not merely a partial report.
fn needs_all_shards(name: &str) -> bool {
    matches!(name, "scan" | "keys" | "dbsize" | "randomkey" | "flushall" | "flushdb" | "config|set")
        || matches!(name, "function|load" | "function|restore" | "function|delete" | "function|flush")
        || name == "script|flush"
}

fn fanout_rule(name: &str, argv: &[&[u8]]) -> Option<(Target, Merge)> {
    let owners = |merge| Some((Target::Owners(SlotSet::all()), merge));
    let all = |merge| Some((Target::AllShards, merge));
    let available = |merge| Some((Target::Available, merge));
    let log_entries = || match argv.get(2).and_then(|count| parse_i64(count)) {
        Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
        None => LOG_ENTRIES_DEFAULT,
    };
    match name {
        "dbsize" => owners(Merge::Sum),
        "keys" => owners(Merge::Concatenate),
        "randomkey" => owners(Merge::Random),
        "flushall" | "flushdb" => owners(Merge::Applied),
        "wait" | "waitaof" => Some((Target::Written, Merge::Min)),
        "info" => available(Merge::Info { missing_shards: 0 }),
        // The proxy loads the script on any other shard ahead of its EVALSHA.
        "script|load" => available(Merge::Applied),
        "config|get" => Some((Target::Home, Merge::Config)),
        "config|set" | "config|resetstat" | "config|rewrite" | "script|flush" | "function|flush"
        | "client|pause" | "client|unpause" | "save" | "bgsave" | "bgrewriteaof" | "memory|purge"
        | "slowlog|reset" | "commandlog|reset" => all(Merge::Applied),
        "script|exists" => {
            available(Merge::ScriptsExist(argv[2..].iter().map(|&digest| digest.into()).collect()))
        }
        "function|delete" => all(Merge::Any { ignored: "ERR Library not found" }),
        "pubsub|channels" | "pubsub|shardchannels" => available(Merge::Union),
        "pubsub|numsub" => available(Merge::Subscribers),
        "pubsub|shardnumsub" | "slowlog|len" | "commandlog|len" => available(Merge::Sum),
        // The proxy subscribes to a pattern on every shard if it can match keyspace notifications.
        "pubsub|numpat" => available(Merge::Max),
        "lastsave" => all(Merge::Min),
        "slowlog|get" | "commandlog|get" => available(Merge::CommandLog(log_entries())),
        "acl|log" if has_keyword(argv, 2, "reset") => all(Merge::Applied),
        "acl|log" => available(Merge::AclLog(log_entries())),
        "client|list" => available(Merge::ClientList),
        "client|unblock" if !is_local_id(argv[2]) => all(Merge::AffectedClients),
        // A client has connections to several shards, so a sum would count it several times.
        "client|kill" if !argv.windows(2).any(|pair| has_keyword(pair, 0, "id") && is_local_id(pair[1])) => {
            all(Merge::AffectedClients)
        }
        _ => None,
    }
}

/// Whether this client ID names a different connection on each server.
pub(super) fn is_local_id(id: &[u8]) -> bool {
    !parse_i64(id).and_then(|id| u64::try_from(id).ok()).is_some_and(client_ids::is_stable)
}

fn error(text: &str) -> Plan {
    Plan::Reply(format!("-ERR {text}\r\n").into_bytes())
}
