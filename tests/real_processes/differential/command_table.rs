//! Compares `COMMAND` under `redis-compatibility latest` with Redis 8.8, for every command and subcommand that both
//! have. Clients route their requests by it.

use super::served::start_latest;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::resp::Reply;

/// The fields of a row between its name and its key specs.
const FIELDS: [&str; 7] = ["arity", "flags", "first-key", "last-key", "key-step", "categories", "tips"];

fn is_intended(name: &str, fact: &str) -> bool {
    match name {
        // Here it is accepted only from the replication stream and the AOF.
        "trimslots" => fact.starts_with("flags ") || fact.starts_with("categories "),
        // A user with `-@blocking` would lose these commands in an upgrade.
        "wait" | "waitaof" => fact == "categories @blocking",
        // A full server still accepts subscribers.
        "subscribe" | "psubscribe" | "ssubscribe" => fact == "flags denyoom",
        // They are served while data loads, but keep the flags of Redis 7.0.
        _ => name.starts_with("cluster|") && fact == "flags loading",
    }
}

/// Adds each command's facts, such as `flags write`.
fn collect(rows: &Reply, commands: &mut BTreeMap<String, BTreeSet<String>>) {
    for row in rows.as_array().unwrap().iter().map(|row| row.as_array().unwrap()) {
        let facts = commands.entry(row[0].as_str().unwrap().to_owned()).or_default();
        for (field, value) in FIELDS.iter().zip(&row[1..]) {
            match value.as_array() {
                Some(names) => {
                    facts.extend(names.iter().map(|name| format!("{field} {}", name.as_str().unwrap())))
                }
                None => facts.extend([format!("{field} {}", value.as_integer().unwrap())]),
            }
        }
        collect(&row[9], commands);
    }
}

#[test]
fn command_rows_match_redis_8() {
    let Some(servers) = start_latest() else { return };
    let [ours, theirs] = servers.each_ref().map(|server| {
        let mut commands = BTreeMap::new();
        collect(&server.connect().line("COMMAND"), &mut commands);
        commands
    });
    let (mut compared, mut differences) = (0, Vec::new());
    for (name, facts) in &ours {
        let Some(other) = theirs.get(name) else { continue };
        compared += 1;
        let different = facts.symmetric_difference(other).filter(|fact| !is_intended(name, fact));
        differences.extend(different.map(|fact| format!("{name}: {fact}, ours: {}", facts.contains(fact))));
    }
    assert!(differences.is_empty(), "{differences:#?}");
    assert!(compared > 350, "only {compared} commands were compared");
}
