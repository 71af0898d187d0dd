//! Rewrites the replies that describe a server. A client that saw cluster mode in them would bypass the proxy.

use super::plan::is_local_id;
use crate::base::resp::{Protocol, Writer};
use crate::proxy::framing::{elements, string};
use crate::server::admin::memory;
use std::collections::BTreeMap;

/// The fields of INFO that are totals of the shards. The others describe the home shard.
const SUMMED_FIELDS: &[&str] = &[
    "blocked_clients",
    "evicted_keys",
    "expired_keys",
    "instantaneous_ops_per_sec",
    "keyspace_hits",
    "keyspace_misses",
    "maxmemory",
    "rdb_changes_since_last_save",
    "total_commands_processed",
    "total_error_replies",
    "total_net_input_bytes",
    "total_net_output_bytes",
    "used_memory",
    "used_memory_dataset",
    "used_memory_overhead",
    "used_memory_peak",
    "used_memory_rss",
];

/// Flags that clients poll after BGSAVE or BGREWRITEAOF, which run on every shard.
const PROGRESS_FIELDS: &[&str] =
    &["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"];

/// These are `ok` only if they are on every shard.
const STATUS_FIELDS: &[&str] =
    &["rdb_last_bgsave_status", "aof_last_bgrewrite_status", "aof_last_write_status"];

/// The fields of CLIENT LIST that show whether a client is in use.
const ACTIVITY_FIELDS: &[&str] = &["idle", "flags", "cmd"];

type Fields<'a> = BTreeMap<&'a str, &'a str>;

/// Copies the reply to a login. That of HELLO then reports standalone mode.
pub(crate) fn rewrite_hello(reply: &[u8], out: &mut Vec<u8>) {
    replace_values(reply, &[("mode", "standalone")], &mut Writer::new(out, Protocol::Resp2));
}

pub(super) fn write_config(reply: &[u8], out: &mut Writer<'_>) {
    replace_values(reply, &[("cluster-enabled", "no"), ("databases", "1")], out);
}

pub(super) fn write_info(replies: &[&[u8]], missing_shards: usize, out: &mut Writer<'_>) -> Option<()> {
    let texts = texts(replies)?;
    let shards: Vec<Fields<'_>> =
        texts.iter().map(|text| text.lines().filter_map(|line| line.split_once(':')).collect()).collect();
    let mut merged = String::new();
    for line in texts.first()?.lines().filter(|line| !line.starts_with("db0:")) {
        match line.split_once(':').and_then(|(name, _)| Some((name, merged_field(name, &shards)?))) {
            Some((name, value)) => merged.extend([name, ":", &value, "\r\n"]),
            None => merged.extend([line, "\r\n"]),
        }
        // A shard without keys has no line for the database.
        if line == "# Keyspace" {
            merged.extend(keyspace_line(&shards));
        }
    }
    if missing_shards > 0 {
        merged += &format!("\r\n# Proxy\r\nproxy_missing_shards:{missing_shards}\r\n");
    }
    write_text_like(replies[0], &merged, out);
    Some(())
}

/// Lists the connections of the home shard, and the proxies' clients that use only other shards.
pub(super) fn write_client_list(replies: &[&[u8]], out: &mut Writer<'_>) -> Option<()> {
    let (mut ids, mut lines) = (Vec::new(), BTreeMap::<&str, Vec<&str>>::new());
    for (shard, text) in texts(replies)?.into_iter().enumerate() {
        for line in text.lines() {
            let id = client_field(line, "id")?;
            if shard == 0 || !is_local_id(id.as_bytes()) {
                ids.push(id);
                lines.entry(id).or_default().push(line);
            }
        }
    }
    let clients = ids.into_iter().filter_map(|id| lines.remove(id));
    let merged = clients.map(|lines| client_line(&lines)).collect::<Option<String>>()?;
    write_text_like(replies.first()?, &merged, out);
    Some(())
}

/// Combines the lines of one client's links. A client that is blocked or busy on any shard must not look idle.
fn client_line(lines: &[&str]) -> Option<String> {
    let active = lines.iter().min_by_key(|line| {
        let is_waiting = client_field(line, "flags").is_some_and(|flags| flags.contains(['b', 'P']));
        (!is_waiting, client_field(line, "idle").and_then(|idle| idle.parse::<u64>().ok()))
    })?;
    let fields = lines.first()?.split(' ').map(|field| {
        let name = field.split('=').next().filter(|name| ACTIVITY_FIELDS.contains(name));
        name.and_then(|name| active.split(' ').find(|it| it.split('=').next() == Some(name))).unwrap_or(field)
    });
    Some(Vec::from_iter(fields).join(" ") + "\n")
}

fn client_field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

/// The first line of a frame.
pub(super) fn header(frame: &[u8]) -> &[u8] {
    frame.split_inclusive(|&byte| byte == b'\n').next().unwrap_or_default()
}

fn replace_values(map: &[u8], replacements: &[(&str, &str)], out: &mut Writer<'_>) {
    let Some(mut fields) = elements(map) else { return out.raw(map) };
    out.raw(header(map));
    while let Some(field) = fields.next() {
        out.raw(field);
        let Some(value) = fields.next() else { break };
        let name = string(field).unwrap_or_default();
        match replacements.iter().find(|(replaced, _)| name.eq_ignore_ascii_case(replaced.as_bytes())) {
            Some((_, text)) => out.bulk(text.as_bytes()),
            None => out.raw(value),
        }
    }
}

fn merged_field(name: &str, shards: &[Fields<'_>]) -> Option<String> {
    let base = name.strip_suffix("_human").unwrap_or(name);
    let values = || shards.iter().filter_map(|fields| fields.get(base)?.parse::<u64>().ok());
    match name {
        "redis_mode" => Some("standalone".to_owned()),
        "cluster_enabled" => Some("0".to_owned()),
        "rdb_last_save_time" => Some(values().min()?.to_string()),
        _ if STATUS_FIELDS.contains(&name) => shards
            .iter()
            .filter_map(|fields| fields.get(name).copied())
            .find(|&it| it != "ok")
            .map(String::from),
        _ if PROGRESS_FIELDS.contains(&name) => Some(values().max()?.to_string()),
        _ if SUMMED_FIELDS.contains(&base) => {
            let is_unlimited = base == "maxmemory" && values().any(|limit| limit == 0);
            let total = if is_unlimited { 0 } else { values().fold(0, u64::saturating_add) };
            Some(if base == name { total.to_string() } else { memory::human(total) })
        }
        _ => None,
    }
}

fn keyspace_line(shards: &[Fields<'_>]) -> Option<String> {
    let lines: Vec<&str> = shards.iter().filter_map(|fields| fields.get("db0").copied()).collect();
    let value = |line: &str, name: &str| {
        let text = line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        u128::from(text.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0))
    };
    let sum = |name: &str| lines.iter().map(|line| value(line, name)).sum::<u128>();
    let ttls = lines.iter().map(|line| value(line, "avg_ttl") * value(line, "expires"));
    let avg_ttl = ttls.fold(0, u128::saturating_add) / sum("expires").max(1);
    let names = lines.first()?.split(',').filter_map(|pair| Some(pair.split_once('=')?.0));
    let pairs: Vec<String> =
        names.map(|name| format!("{name}={}", if name == "avg_ttl" { avg_ttl } else { sum(name) })).collect();
    Some(format!("db0:{}\r\n", pairs.join(",")))
}

fn texts<'a>(replies: &[&'a [u8]]) -> Option<Vec<&'a str>> {
    replies.iter().map(|reply| std::str::from_utf8(string(reply)?).ok()).collect()
}

/// Writes a verbatim string if `original` is one, and otherwise a bulk string.
fn write_text_like(original: &[u8], text: &str, out: &mut Writer<'_>) {
    out.set_protocol(if original.starts_with(b"=") { Protocol::Resp3 } else { Protocol::Resp2 });
    out.verbatim("txt", text);
}
