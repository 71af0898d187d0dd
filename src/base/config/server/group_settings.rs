//! Which directives a group can set for all of its servers, and the validation of their values.

use super::directives::{self, Directive};
use super::{ClientsMemory, ServerConfig};

/// Directives that describe one host or one server's place in its group.
const PER_SERVER: [&str; 12] = [
    "availability-zone",
    "bind",
    "bind-source-addr",
    "cluster-replica-no-failover",
    "port",
    "rdma-bind",
    "replica-announce-ip",
    "replica-announce-port",
    "replica-announced",
    "replica-priority",
    "require-supervision",
    "share-users",
];

/// Leaves room for the sentinels, the replicas and the operator. With fewer, the setting could not be undone.
const CLIENTS_MIN: usize = 32;
/// Holds the largest reply to a sentinel. A lower limit would close the links over which it could be undone.
const CLIENT_BYTES_MIN: u64 = 1 << 20;

/// Why a setting cannot apply to a whole group. The messages never contain the value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettingError {
    #[error("'{}' is not a setting of the data server; CONFIG GET * lists them", .0.escape_debug())]
    Unknown(String),
    #[error(
        "'{0}' is read only at startup; change it in each server's file and restart the servers one by one"
    )]
    StartupOnly(&'static str),
    #[error("'{0}' belongs to one server; change it in that server's file, or there with CONFIG SET")]
    PerServer(&'static str),
    #[error(
        "'{0}' controls access to the servers; use `vedette rotate` for passwords and TLS, or change each \
         server's file"
    )]
    Access(&'static str),
    #[error("invalid value for '{name}': {reason}")]
    Invalid { name: &'static str, reason: String },
}

/// Finds a directive that a group can set, by its name or alias in any case.
pub(crate) fn find(name: &str) -> Result<&'static Directive, SettingError> {
    let row = directives::find(name).ok_or_else(|| SettingError::Unknown(name.chars().take(64).collect()))?;
    check_scope(row).map(|()| row)
}

/// Returns the directive's main name and the value as CONFIG GET shows it, such as `1073741824` for `1gb`.
pub(crate) fn validate(name: &str, value: &str) -> Result<(&'static str, String), SettingError> {
    let mut config = ServerConfig::default();
    let row = apply(&mut config, name, value)?;
    if config.clients_max < CLIENTS_MIN {
        let reason = format!("fewer than {CLIENTS_MIN} connections could lock out sentinels and replicas");
        return Err(SettingError::Invalid { name: row.name, reason });
    }
    let [normal, ..] = config.output_limits;
    let is_too_low = |bytes: u64| (1..CLIENT_BYTES_MIN).contains(&bytes);
    if is_too_low(normal.hard_bytes)
        || is_too_low(normal.soft_bytes)
        || matches!(config.clients_max_memory, ClientsMemory::Bytes(bytes) if is_too_low(bytes))
    {
        let reason =
            "a limit below 1mb could lock out the sentinels; give a unit, or 0 for no limit".to_owned();
        return Err(SettingError::Invalid { name: row.name, reason });
    }
    // The stored value covers every class, so one that is omitted would lose its limit from the servers' files.
    if row.name == "client-output-buffer-limit" && !names_every_client_class(value) {
        let reason =
            "name all three classes (normal, replica and pubsub), as CONFIG GET shows them".to_owned();
        return Err(SettingError::Invalid { name: row.name, reason });
    }
    Ok((row.name, (row.get)(&config)))
}

fn names_every_client_class(limits: &str) -> bool {
    let names = |class: &str| limits.split_whitespace().any(|word| word.eq_ignore_ascii_case(class));
    names("normal") && (names("replica") || names("slave")) && names("pubsub")
}

/// Sets one group setting in `config`.
pub(crate) fn apply(
    config: &mut ServerConfig,
    name: &str,
    value: &str,
) -> Result<&'static Directive, SettingError> {
    let row = find(name)?;
    let invalid = |reason: String| SettingError::Invalid { name: row.name, reason };
    if value.contains(char::is_control) {
        return Err(invalid("it contains a control character".to_owned()));
    }
    row.apply(config, &directives::split_value(row.name, value)).map_err(invalid)?;
    Ok(row)
}

fn check_scope(row: &Directive) -> Result<(), SettingError> {
    let name = row.name;
    let is_secret = directives::is_secret(name.trim_end_matches("-file").as_bytes());
    if is_secret || name.starts_with("tls-") || name == "protected-mode" {
        Err(SettingError::Access(name))
    } else if !row.at_runtime {
        Err(SettingError::StartupOnly(name))
    } else if PER_SERVER.contains(&name) || name.starts_with("cluster-announce-") {
        Err(SettingError::PerServer(name))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_normalized() {
        assert_eq!(validate("MAXMEMORY", "1gb"), Ok(("maxmemory", "1073741824".to_owned())));
        assert_eq!(validate("lua-time-limit", "7"), Ok(("busy-reply-threshold", "7".to_owned())));
        assert_eq!(validate("save", ""), Ok(("save", String::new())));
    }

    #[test]
    fn unsuitable_settings_are_refused() {
        assert_eq!(validate("slave-priority", "1"), Err(SettingError::PerServer("replica-priority")));
        assert!(matches!(validate("require-supervision", "no"), Err(SettingError::PerServer(_))));
        assert_eq!(validate("primaryauth", "x"), Err(SettingError::Access("masterauth")));
        assert_eq!(validate("databases", "1"), Err(SettingError::StartupOnly("databases")));
        assert!(matches!(validate("maxmemroy", "1"), Err(SettingError::Unknown(_))));
        for (name, value) in [
            ("maxmemory", "lots"),
            ("maxclients", "1"),
            ("maxmemory-clients", "256"),
            ("client-output-buffer-limit", "normal 256 64 60 replica 0 0 0 pubsub 0 0 0"),
            ("debug-context", "a\nb"),
            ("client-output-buffer-limit", "pubsub 1mb 0 0"),
        ] {
            assert!(matches!(validate(name, value), Err(SettingError::Invalid { .. })), "{name}");
        }
    }

    /// Removing a group setting restores the server's own value from its text.
    #[test]
    fn every_default_can_be_set_from_its_text() {
        for row in directives::DIRECTIVES.iter().filter(|row| check_scope(row).is_ok()) {
            let default = (row.get)(&ServerConfig::default());
            assert_eq!(validate(row.name, &default), Ok((row.name, default)));
        }
    }
}
