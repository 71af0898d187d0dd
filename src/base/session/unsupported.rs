//! Commands and ACL categories that Redis or Valkey have and Vedette lacks. ACL rules may name them, so that the
//! files of those servers load. They have no command rows, because clients detect features with COMMAND INFO.

/// Pairs of a feature, as named in error messages, and its commands.
#[rustfmt::skip]
const FEATURES: &[(&str, &[&str])] = &[
    ("arrays", &[
        "arcount", "ardel", "ardelrange", "arget", "argetrange", "argrep", "arinfo", "arinsert", "arlastitems",
        "arlen", "armget", "armset", "arnext", "arop", "arring", "arscan", "arseek", "arset",
    ]),
    ("vector sets", &[
        "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks", "vrandmember", "vrange",
        "vrem", "vsetattr", "vsim",
    ]),
    ("hot key tracking", &["hotkeys"]),
    ("import mode", &["client|import-source"]),
    ("scans across shards; run SCAN on each master", &["clusterscan"]),
    ("this way of managing slots; use `vedette cluster`", &[
        "cluster|cancelslotmigrations", "cluster|flushslot", "cluster|getslotmigrations",
        "cluster|migrateslots", "cluster|migration", "cluster|syncslots", "sflush",
    ]),
];

/// Commands of Redis 6 that Redis 7 removed. ACL SAVE of Redis 6 writes them by itself.
const REMOVED_COMMANDS: &[&str] = &["host:", "post", "stralgo"];

/// The part before the dot in the commands of the modules that Redis and Valkey distribute.
#[rustfmt::skip]
const MODULE_PREFIXES: &[&str] = &[
    "_ft", "bf", "cf", "cms", "ft", "graph", "json", "ldap", "redisgears_2", "rg", "search", "tdigest",
    "timeseries", "topk", "ts",
];

const CATEGORIES: &[&str] =
    &["array", "bloom", "cms", "cuckoo", "json", "search", "tdigest", "timeseries", "topk"];

fn feature_of(name: &str) -> Option<&'static str> {
    FEATURES.iter().find(|(_, commands)| commands.contains(&name)).map(|(feature, _)| *feature)
}

/// Whether the name in an ACL rule (`@category`, `command` or `command|subcommand`, in lower case) is one of these.
pub(super) fn is_rule_name(name: &str) -> bool {
    if let Some(category) = name.strip_prefix('@') {
        return CATEGORIES.contains(&category);
    }
    let command = name.split_once('|').map_or(name, |(command, _)| command);
    let is_from_module = command.split_once('.').is_some_and(|(prefix, _)| MODULE_PREFIXES.contains(&prefix));
    // The rule is written back to ACL files, where spaces and parentheses are syntax.
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"|.-_:".contains(&byte))
        && (is_from_module
            || REMOVED_COMMANDS.contains(&command)
            || feature_of(name).or_else(|| feature_of(command)).is_some())
}

/// The error for an unsupported command. It begins like the error for an unknown one, because clients test for
/// that text before they fall back.
pub(crate) fn command_error(command: &str) -> Option<String> {
    let feature = feature_of(&command.to_ascii_lowercase()).filter(|_| !command.contains('|'))?;
    Some(format!("ERR unknown command '{command}': Vedette does not support {feature}"))
}

pub(super) fn subcommand_error(command: &str, subcommand: &str) -> Option<String> {
    let feature = feature_of(&format!("{command}|{subcommand}").to_ascii_lowercase())?;
    Some(format!("ERR unknown subcommand '{subcommand}': Vedette does not support {feature}"))
}
