//! Rewords the findings about the generated YAML, which the user never sees, in the terms of a `sentinel.conf`.

use super::directives::FLEET_KEYS;
use super::server_directives::KEYWORD_KEYS;
use crate::base::config::ConfigError;
use crate::base::config::environment::SENTINEL_PREFIX;

/// The keys that only a flag or a variable can give.
const FLAGS: [&str; 5] = ["id", "peers", "join", "bootstrap-expect", "cluster-secret-file"];

/// `groups` are the names of the file's groups, in order.
pub(super) fn reword(error: ConfigError, groups: &[String]) -> ConfigError {
    // The odd parts are the quoted ones.
    let parts = error.message.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 1 { setting(part) } else { part.to_owned() });
    ConfigError { at: None, key: place(&error.key, groups), message: Vec::from_iter(parts).join("`") }
}

/// Translates `KEY` or `KEY: VALUE`. Other text is unchanged.
fn setting(text: &str) -> String {
    let Some((key, value)) = text.split_once(": ") else { return name(text) };
    if key == "tls-peers" {
        // It is derived from this directive.
        format!("tls-replication {value}")
    } else if key == "port"
        || KEYWORD_KEYS.contains(&key)
        || FLEET_KEYS.contains(&key)
        || FLAGS.contains(&key)
    {
        format!("{} {value}", name(key))
    } else if key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-') {
        format!("{SENTINEL_PREFIX}{}={value}", key.to_ascii_uppercase().replace('-', "_"))
    } else {
        text.to_owned()
    }
}

fn name(key: &str) -> String {
    match key {
        "masters" => "sentinel monitor".to_owned(),
        key if FLAGS.contains(&key) => format!("--{key}"),
        key if FLEET_KEYS.contains(&key) => format!("sentinel {key}"),
        key => key.to_owned(),
    }
}

/// Translates a key path, such as `masters[1].quorum`.
fn place(path: &str, groups: &[String]) -> String {
    let of_group = path.strip_prefix("masters[").and_then(|rest| rest.split_once("]."));
    let of_group = of_group.and_then(|(index, key)| Some((groups.get(index.parse::<usize>().ok()?)?, key)));
    match of_group {
        Some((group, "name" | "address" | "quorum")) => format!("sentinel monitor {group}"),
        Some((_, "tls")) => "tls-replication".to_owned(),
        Some((group, key)) if super::directives::GROUP_KEYS.contains(&key) => {
            format!("sentinel {key} {group}")
        }
        _ if path.starts_with("peers[") => name("peers"),
        _ if path == "tls-peers" => "tls-replication".to_owned(),
        _ => name(path),
    }
}
