//! Writes a command's row in the formats of COMMAND INFO and COMMAND DOCS. Client libraries use them for routing
//! and completion, so they match Redis 7.0 for every command that it has, or Redis 8.8 with the latest forms.

use crate::base::resp::Writer;
use crate::base::resp::command::arguments::{self, Argument};
use crate::base::resp::command::keys::{self, Begin, Find, KeySpec};
use crate::base::resp::command::{Command, acl};
use crate::base::resp::spec::*;

/// Derived from the key specs, so no row has this flag.
const MOVABLE_KEYS: Flags = 1 << 31;

/// The flags that Redis reports, in its order.
const REPORTED_FLAGS: &[(Flags, &str)] = &[
    (WRITE, "write"),
    (READONLY, "readonly"),
    (DENYOOM, "denyoom"),
    (ADMIN, "admin"),
    (PUBSUB, "pubsub"),
    (NO_SCRIPT, "noscript"),
    (BLOCKING, "blocking"),
    (LOADING, "loading"),
    (STALE, "stale"),
    (SKIP_MONITOR, "skip_monitor"),
    (SKIP_SLOWLOG, "skip_slowlog"),
    (ASKING, "asking"),
    (FAST, "fast"),
    (NO_AUTH, "no_auth"),
    (NO_MANDATORY_KEYS, "no_mandatory_keys"),
    (NO_ASYNC_LOADING, "no_async_loading"),
    (NO_MULTI, "no_multi"),
    (MOVABLE_KEYS, "movablekeys"),
    (ALLOW_BUSY, "allow_busy"),
];

/// The tips that have changed since Redis 7.0.
fn latest_tips(name: &str) -> Option<&'static str> {
    Some(match name {
        "acl|deluser" | "acl|save" | "acl|setuser" | "client|setname" | "config|resetstat"
        | "config|rewrite" => "request_policy:all_nodes response_policy:all_succeeded",
        "cluster|myshardid" => "nondeterministic_output",
        "latency|reset" => "request_policy:all_nodes response_policy:agg_sum",
        // It is not atomic if a client splits it by shard.
        "msetnx" => "",
        "randomkey" => "request_policy:all_shards response_policy:special nondeterministic_output",
        "scan" => "nondeterministic_output request_policy:special response_policy:special",
        _ => return None,
    })
}

pub(super) fn write_names(names: impl Iterator<Item = impl AsRef<str>> + Clone, out: &mut Writer<'_>) {
    out.set(names.clone().count());
    names.for_each(|name| out.simple(name.as_ref()));
}

fn write_text(name: &str, value: &str, out: &mut Writer<'_>) {
    out.bulk(name.as_bytes());
    out.bulk(value.as_bytes());
}

fn write_number(name: &str, value: impl Into<i64>, out: &mut Writer<'_>) {
    out.bulk(name.as_bytes());
    out.integer(value.into());
}

/// The names of the ACL categories that COMMAND reports, without `@`.
pub(super) fn categories(command: &Command) -> Vec<&'static str> {
    match command.is_documented() {
        true => acl::names(command.categories()).collect(),
        false => vec![command.spec.category.trim_start_matches('@')],
    }
}

/// Writes one entry of COMMAND INFO.
pub(super) fn info(command: &Command, out: &mut Writer<'_>) {
    out.array(10);
    out.bulk(command.spec.name.as_bytes());
    let is_latest = out.has_latest_forms();
    out.integer(match command.spec.name {
        "command|getkeys" | "command|getkeysandflags" if !is_latest => Arity::AtLeast(4).as_redis(),
        _ => command.spec.arity.as_redis(),
    });
    let movable = if command.key_specs.iter().any(KeySpec::is_movable) { MOVABLE_KEYS } else { 0 };
    let mut flags = command.reported_flags() | movable;
    if is_latest && command.spec.has(BLOCKING) {
        // Redis 7.0 refused these commands in scripts, and did not flag WAIT as blocking.
        flags = (flags & !NO_SCRIPT) | BLOCKING;
    }
    let names = if command.is_documented() { REPORTED_FLAGS } else { FLAG_NAMES };
    write_names(names.iter().filter(|(flag, _)| flags & flag != 0).map(|(_, name)| name), out);
    let Keys { first, last, step } = keys::fixed_range(command.key_specs);
    [first as i64, last as i64, step as i64].into_iter().for_each(|number| out.integer(number));
    write_names(categories(command).iter().map(|name| format!("@{name}")), out);
    let tips =
        latest_tips(command.spec.name).filter(|_| is_latest).unwrap_or(command.docs.tips).split_whitespace();
    out.set(tips.clone().count());
    tips.for_each(|tip| out.bulk(tip.as_bytes()));
    out.set(command.key_specs.len());
    command.key_specs.iter().for_each(|spec| key_spec(spec, out));
    // Redis replies with an array if there are subcommands, and with an empty set otherwise.
    match command.documented_subcommands().count() {
        0 => out.set(0),
        count => out.array(count),
    }
    command.documented_subcommands().for_each(|subcommand| info(subcommand, out));
}

fn key_spec(spec: &KeySpec, out: &mut Writer<'_>) {
    let section = |title: &str, kind: &str, fields: usize, out: &mut Writer<'_>| {
        out.bulk(title.as_bytes());
        out.map(2);
        write_text("type", kind, out);
        out.bulk(b"spec");
        out.map(fields);
    };
    out.map(3);
    out.bulk(b"flags");
    write_names(keys::flag_names(spec.flags), out);
    match spec.begin {
        Begin::Index(index) => {
            section("begin_search", "index", 1, out);
            write_number("index", index, out);
        }
        Begin::Keyword(keyword, from) => {
            section("begin_search", "keyword", 2, out);
            write_text("keyword", keyword, out);
            write_number("startfrom", from, out);
        }
        Begin::Unknown => section("begin_search", "unknown", 0, out),
    }
    match spec.find {
        Find::Range { last, step, limit } => {
            section("find_keys", "range", 3, out);
            write_number("lastkey", last, out);
            write_number("keystep", step, out);
            write_number("limit", limit, out);
        }
        Find::Counted { step } => {
            section("find_keys", "keynum", 3, out);
            write_number("keynumidx", 0, out);
            write_number("firstkey", 1, out);
            write_number("keystep", step, out);
        }
        Find::Unknown => section("find_keys", "unknown", 0, out),
    }
}

/// Writes one entry of COMMAND DOCS: the name and its map.
pub(super) fn docs(command: &Command, out: &mut Writer<'_>) {
    let Command { spec, docs: page, .. } = command;
    out.bulk(spec.name.as_bytes());
    let Some(group) = page.group else {
        out.map(2);
        write_text("summary", spec.summary, out);
        write_text("group", spec.category.trim_start_matches('@'), out);
        return;
    };
    let arguments = arguments::parse(page.arguments);
    let subcommands = command.documented_subcommands().count();
    let doc_flags = [page.deprecated.map(|_| "deprecated"), page.is_internal.then_some("syscmd")];
    let has_doc_flags = doc_flags.iter().any(Option::is_some);
    let optional = [
        !page.complexity.is_empty(),
        has_doc_flags,
        !page.history.is_empty(),
        !arguments.is_empty(),
        subcommands > 0,
    ];
    let deprecation_fields = if page.deprecated.is_some() { 2 } else { 0 };
    out.map(3 + deprecation_fields + optional.into_iter().filter(|is_present| *is_present).count());
    write_text("summary", spec.summary, out);
    write_text("since", page.since, out);
    write_text("group", group.name(), out);
    if !page.complexity.is_empty() {
        write_text("complexity", page.complexity, out);
    }
    if has_doc_flags {
        out.bulk(b"doc_flags");
        write_names(doc_flags.iter().flatten(), out);
    }
    if let Some((since, replaced_by)) = page.deprecated {
        write_text("deprecated_since", since, out);
        write_text("replaced_by", replaced_by, out);
    }
    if !page.history.is_empty() {
        out.bulk(b"history");
        out.set(page.history.len());
        for (version, change) in page.history {
            out.array(2);
            write_text(version, change, out);
        }
    }
    write_arguments(&arguments, out);
    if subcommands > 0 {
        out.bulk(b"subcommands");
        out.map(subcommands);
        command.documented_subcommands().for_each(|subcommand| docs(subcommand, out));
    }
}

/// Writes the `arguments` field, unless there are none.
fn write_arguments(arguments: &[Argument], out: &mut Writer<'_>) {
    if arguments.is_empty() {
        return;
    }
    out.bulk(b"arguments");
    out.array(arguments.len());
    for argument in arguments {
        let texts = [
            ("token", argument.token),
            ("since", argument.since),
            ("deprecated_since", argument.deprecated_since),
        ];
        let texts = texts.iter().filter_map(|(name, value)| Some((*name, (*value)?)));
        let flags = [
            argument.is_optional.then_some("optional"),
            argument.is_multiple.then_some("multiple"),
            argument.repeats_token.then_some("multiple_token"),
        ];
        let has_flags = flags.iter().any(Option::is_some);
        let optional = [argument.key_spec_index.is_some(), has_flags, !argument.children.is_empty()];
        out.map(2 + texts.clone().count() + optional.into_iter().filter(|is_present| *is_present).count());
        write_text("name", &argument.name, out);
        write_text("type", argument.kind, out);
        if let Some(index) = argument.key_spec_index {
            write_number("key_spec_index", index, out);
        }
        texts.for_each(|(name, value)| write_text(name, value, out));
        if has_flags {
            out.bulk(b"flags");
            write_names(flags.iter().flatten(), out);
        }
        write_arguments(&argument.children, out);
    }
}
