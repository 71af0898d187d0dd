//! Per-group settings that operators can change at run time, with one table row each. They are replicated, so
//! all sentinels use the same values. Passwords are stored only in encrypted form (see `ledger::seal`).

use crate::base::config::ignored_replicas::{self, IGNORE_REPLICAS};
use crate::base::config::policy::{self, Policy};
use crate::base::config::renames::Renames;
use crate::base::config::sentinel::MasterConfig;
use crate::base::model::named::Name;
use crate::base::model::policy::Mode;
use crate::base::model::{Durability, WhenDegraded};
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::seal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub quorum: usize,
    pub down_after_ms: u64,
    pub crash_grace_ms: u64,
    pub failover_timeout_ms: u64,
    pub parallel_syncs: usize,
    pub mode: Mode,
    /// Set at run time: a path, or empty for no script. If unset, the file of the sentinel that runs it
    /// applies.
    #[serde(default)]
    pub notification_script: Option<String>,
    #[serde(default)]
    pub client_reconfig_script: Option<String>,
    /// Set at run time. If unset, each sentinel's file applies.
    #[serde(default)]
    pub auth_user: Option<String>,
    /// Encrypted by the vault, never plaintext.
    #[serde(default)]
    pub sealed_pass: Option<String>,
    /// Failover limits and preferences.
    #[serde(default)]
    pub policy: Policy,
    /// `min-replicas-to-write` of a stock master follows the sync set.
    #[serde(default = "crate::base::config::sentinel::defaults::yes")]
    pub manage_min_replicas: bool,
    /// Commands that are renamed on this group's servers.
    #[serde(default)]
    pub renames: Renames,
    /// How long a master that rebooted may load its data; 0: no longer than down-after.
    #[serde(default)]
    pub reboot_down_after_ms: u64,
    /// The mode that the operator wants. `Group::durability_in_force` is the one that protects writes.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub durability: Durability,
    #[serde(default, skip_serializing_if = "WhenDegraded::is_refuse")]
    pub when_degraded: WhenDegraded,
    #[serde(
        default = "crate::base::config::sentinel::defaults::yes",
        skip_serializing_if = "crate::base::config::sentinel::defaults::is_yes"
    )]
    pub switchover_when_slow: bool,
    /// Hosts and addresses of replicas that are not part of the group. See `Group::ignores`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ignore_replicas: BTreeSet<String>,
    /// See `Group::is_standby`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_zone: Option<String>,
    #[serde(default, skip_serializing_if = "crate::base::config::sentinel::defaults::is_zero")]
    pub return_to_zone_after_ms: u64,
    #[serde(default, skip_serializing_if = "crate::base::config::sentinel::defaults::is_zero")]
    pub host_timeout_ms: u64,
}

pub(crate) const DURABILITY: &str = "durability";
pub(crate) const WHEN_DEGRADED: &str = "when-degraded";
pub(crate) const SWITCHOVER_WHEN_SLOW: &str = "switchover-when-slow";
pub(crate) const STANDBY_ZONE: &str = "standby-zone";
pub(crate) const RETURN_TO_ZONE_AFTER: &str = "return-to-zone-after";

impl Settings {
    /// The settings that SENTINEL MONITOR gives a new group.
    pub fn with_quorum(quorum: usize) -> Self {
        use crate::base::config::sentinel::defaults;
        Settings {
            quorum,
            down_after_ms: defaults::down_after_ms(),
            crash_grace_ms: defaults::crash_grace_ms(),
            failover_timeout_ms: defaults::failover_timeout_ms(),
            parallel_syncs: defaults::parallel_syncs(),
            mode: Mode::default(),
            notification_script: None,
            client_reconfig_script: None,
            auth_user: None,
            sealed_pass: None,
            policy: Policy::default(),
            manage_min_replicas: defaults::yes(),
            renames: Renames::default(),
            reboot_down_after_ms: 0,
            durability: Durability::default(),
            when_degraded: WhenDegraded::default(),
            switchover_when_slow: defaults::yes(),
            ignore_replicas: BTreeSet::new(),
            standby_zone: None,
            return_to_zone_after_ms: 0,
            host_timeout_ms: 0,
        }
    }

    pub(crate) fn from_config(config: &MasterConfig) -> Self {
        Settings {
            quorum: config.quorum,
            down_after_ms: config.down_after_milliseconds,
            crash_grace_ms: config.crash_grace_milliseconds,
            failover_timeout_ms: config.failover_timeout,
            parallel_syncs: config.parallel_syncs,
            mode: config.mode,
            notification_script: None,
            client_reconfig_script: None,
            auth_user: None,
            sealed_pass: None,
            policy: config.policy(),
            manage_min_replicas: config.manage_min_replicas,
            renames: Renames::from_file(&config.rename_commands),
            reboot_down_after_ms: config.master_reboot_down_after_period,
            durability: config.durability,
            when_degraded: config.when_degraded,
            switchover_when_slow: config.switchover_when_slow,
            ignore_replicas: config.ignore_replicas.clone(),
            standby_zone: config.standby_zone.clone(),
            return_to_zone_after_ms: config.return_to_zone_after,
            host_timeout_ms: config.host_timeout_milliseconds,
        }
    }

    /// The options about zones that differ from their defaults.
    pub(crate) fn zone_options(&self) -> Vec<(String, String)> {
        let return_after = Some(self.return_to_zone_after_ms).filter(|ms| *ms > 0).map(|ms| ms.to_string());
        let options = [(STANDBY_ZONE, self.standby_zone.clone()), (RETURN_TO_ZONE_AFTER, return_after)];
        options.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// Whether a durability setting differs from its default.
    pub(crate) fn uses_durability(&self) -> bool {
        !self.durability.is_async() || !self.when_degraded.is_refuse()
    }

    /// The settings of a group that becomes a shard. It keeps a durability that is stronger than the cluster's.
    pub(crate) fn inheriting(&self, durability: Durability, when_degraded: WhenDegraded) -> Settings {
        let when_degraded = if when_degraded.is_refuse() { self.when_degraded } else { when_degraded };
        Settings { durability: self.durability.max(durability), when_degraded, ..self.clone() }
    }

    pub fn down_after(&self) -> Duration {
        Duration::from_millis(self.down_after_ms)
    }

    /// Zero disables fast crash detection. A down-after above 60 s disables it too: as with Redis Sentinel,
    /// such a value is meant to allow restarts without a failover, or to prevent failovers entirely.
    pub(crate) fn crash_grace(&self) -> Duration {
        let disabled = self.down_after_ms > CRASH_DETECTION_DOWN_AFTER_MAX_MS;
        if disabled { Duration::ZERO } else { Duration::from_millis(self.crash_grace_ms) }
    }

    /// `None` if only down-after applies to a lost host. A down-after that disables crash detection disables this too.
    pub(crate) fn host_timeout(&self) -> Option<Duration> {
        let is_shorter = (1..self.down_after_ms).contains(&self.host_timeout_ms);
        (is_shorter && self.down_after_ms <= CRASH_DETECTION_DOWN_AFTER_MAX_MS)
            .then(|| Duration::from_millis(self.host_timeout_ms))
    }

    /// A down-after that disables crash detection disables this too, for the same reason.
    pub(crate) fn replaces_slow_master(&self) -> bool {
        self.switchover_when_slow && self.down_after_ms <= CRASH_DETECTION_DOWN_AFTER_MAX_MS
    }

    pub(crate) fn failover_timeout(&self) -> Duration {
        Duration::from_millis(self.failover_timeout_ms)
    }

    pub(crate) fn safe(&self) -> bool {
        self.mode == Mode::Safe
    }

    /// Changes one setting by its name.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), SettingError> {
        let row = ROWS
            .iter()
            .find(|row| row.name.eq_ignore_ascii_case(name))
            .ok_or_else(|| SettingError::Unknown(printable(name)))?;
        (row.set)(self, value).ok_or_else(|| SettingError::Value {
            name: row.name,
            value: if row.secret { "(redacted)".to_owned() } else { printable(value) },
            expected: row.expected,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettingError {
    #[error("Unknown option or number of arguments for SENTINEL SET '{0}'")]
    Unknown(String),
    #[error("Invalid argument '{value}' for SENTINEL SET '{name}': expected {expected}")]
    Value { name: &'static str, value: String, expected: &'static str },
}

const CRASH_DETECTION_DOWN_AFTER_MAX_MS: u64 = 60_000;

/// One setting: how it is named, set and shown.
pub(crate) struct Row {
    pub name: &'static str,
    pub expected: &'static str,
    set: fn(&mut Settings, &str) -> Option<()>,
    pub get: fn(&Settings) -> String,
    /// The value is redacted in all output.
    pub secret: bool,
}

/// Formats a name and value for an event payload, with secrets redacted.
pub(crate) fn event_text(name: &str, value: &str) -> String {
    let secret = ROWS.iter().any(|row| row.secret && row.name.eq_ignore_ascii_case(name));
    format!("{name} {}", if secret { "******" } else { value })
}

pub(crate) const ROWS: &[Row] = &[
    Row {
        name: "quorum",
        expected: "a number from 1 to 1000",
        set: |s, v| within(v, 1, 1000).map(|v| s.quorum = v as usize),
        get: |s| s.quorum.to_string(),
        secret: false,
    },
    Row {
        name: "down-after-milliseconds",
        expected: "milliseconds from 1 to 86400000",
        set: |s, v| within(v, 1, 86_400_000).map(|v| s.down_after_ms = v),
        get: |s| s.down_after_ms.to_string(),
        secret: false,
    },
    Row {
        name: "crash-grace-milliseconds",
        expected: "milliseconds from 0 (off) to 86400000",
        set: |s, v| within(v, 0, 86_400_000).map(|v| s.crash_grace_ms = v),
        get: |s| s.crash_grace_ms.to_string(),
        secret: false,
    },
    Row {
        name: policy::HOST_TIMEOUT,
        expected: policy::HOST_TIMEOUT_EXPECTED,
        set: |s, v| v.parse().ok().filter(|ms| policy::is_host_timeout(*ms)).map(|v| s.host_timeout_ms = v),
        get: |s| s.host_timeout_ms.to_string(),
        secret: false,
    },
    Row {
        name: "failover-timeout",
        expected: "milliseconds from 1 to 86400000",
        set: |s, v| within(v, 1, 86_400_000).map(|v| s.failover_timeout_ms = v),
        get: |s| s.failover_timeout_ms.to_string(),
        secret: false,
    },
    Row {
        name: "parallel-syncs",
        expected: "a number from 1 to 1000",
        set: |s, v| within(v, 1, 1000).map(|v| s.parallel_syncs = v as usize),
        get: |s| s.parallel_syncs.to_string(),
        secret: false,
    },
    Row {
        name: "mode",
        expected: "safe or available",
        set: |s, v| {
            s.mode = match v.to_ascii_lowercase().as_str() {
                "safe" => Mode::Safe,
                "available" => Mode::Available,
                _ => return None,
            };
            Some(())
        },
        get: |s| s.mode.name().to_owned(),
        secret: false,
    },
    Row {
        name: "notification-script",
        expected: PATH,
        set: |s, v| path(v).map(|v| s.notification_script = Some(v)),
        get: |s| s.notification_script.clone().unwrap_or_default(),
        secret: false,
    },
    Row {
        name: "client-reconfig-script",
        expected: PATH,
        set: |s, v| path(v).map(|v| s.client_reconfig_script = Some(v)),
        get: |s| s.client_reconfig_script.clone().unwrap_or_default(),
        secret: false,
    },
    Row {
        name: "failovers-max",
        expected: "automatic failovers per window, 1 to 100, or 0 for no limit",
        set: |s, v| within(v, 0, policy::FAILOVERS_MAX).map(|v| s.policy.failovers_max = v),
        get: |s| s.policy.failovers_max.to_string(),
        secret: false,
    },
    Row {
        name: "failovers-window",
        expected: "milliseconds from 1000 to 604800000",
        set: |s, v| {
            within(v, policy::WINDOW_MS_MIN, policy::WINDOW_MS_MAX).map(|v| s.policy.failovers_window_ms = v)
        },
        get: |s| s.policy.failovers_window_ms.to_string(),
        secret: false,
    },
    Row {
        name: "max-loss-bytes",
        expected: "off or bytes",
        set: |s, v| limit(v).map(|v| s.policy.max_loss_bytes = v),
        get: |s| s.policy.max_loss_bytes.map_or("off".to_owned(), |v| v.to_string()),
        secret: false,
    },
    Row {
        name: "max-loss-seconds",
        expected: "off or seconds",
        set: |s, v| limit(v).map(|v| s.policy.max_loss_seconds = v),
        get: |s| s.policy.max_loss_seconds.map_or("off".to_owned(), |v| v.to_string()),
        secret: false,
    },
    Row {
        name: "sync-quorum",
        expected: "auto or a number from 1 to 128",
        set: |s, v| {
            s.policy.sync_quorum = match v.eq_ignore_ascii_case("auto") {
                true => None,
                false => Some(within(v, 1, policy::SYNC_QUORUM_MAX as u64)? as usize),
            };
            Some(())
        },
        get: |s| s.policy.sync_quorum.map_or("auto".to_owned(), |v| v.to_string()),
        secret: false,
    },
    Row {
        name: "zones",
        expected: "HOST:PORT=ZONE pairs with commas between them, or an empty text",
        set: |s, v| policy::zones_from_text(v).map(|v| s.policy.zones = v),
        get: |s| s.policy.zones_text(),
        secret: false,
    },
    Row {
        name: "prefer-zone",
        expected: "a zone, or an empty text for none",
        set: |s, v| optional_zone(v).map(|v| s.policy.prefer_zone = v),
        get: |s| s.policy.prefer_zone.clone().unwrap_or_default(),
        secret: false,
    },
    Row {
        name: "prefer-handover",
        expected: "yes or no",
        set: |s, v| yes_or_no(v).map(|v| s.policy.prefer_handover = v),
        get: |s| if s.policy.prefer_handover { "yes" } else { "no" }.to_owned(),
        secret: false,
    },
    Row {
        name: "auth-user",
        expected: "a user name, or nothing for the default user",
        set: |s, v| {
            if v.len() > 128 || !v.bytes().all(|b| b.is_ascii_graphic()) {
                return None;
            }
            s.auth_user = (!v.is_empty()).then(|| v.to_owned());
            Some(())
        },
        get: |s| s.auth_user.clone().unwrap_or_default(),
        secret: false,
    },
    Row {
        name: "auth-pass",
        expected: "a password (encrypted before it is stored), or an empty string to use auth-pass-file",
        set: |s, v| {
            if !v.is_empty() && !seal::is_sealed(v) {
                return None;
            }
            s.sealed_pass = (!v.is_empty()).then(|| v.to_owned());
            Some(())
        },
        get: |s| match &s.sealed_pass {
            Some(sealed) if seal::is_empty(sealed) => "(none)".to_owned(),
            Some(_) => "(set)".to_owned(),
            None => String::new(),
        },
        secret: true,
    },
    Row {
        name: "manage-min-replicas",
        expected: "yes or no",
        set: |s, v| yes_or_no(v).map(|v| s.manage_min_replicas = v),
        get: |s| if s.manage_min_replicas { "yes" } else { "no" }.to_owned(),
        secret: false,
    },
    Row {
        name: "rename-command",
        expected: "a command name and its new name on these servers",
        set: |s, v| s.renames.take_text(v),
        get: |s| s.renames.text(),
        // Commands are renamed to hide them, so the new name is a secret.
        secret: true,
    },
    Row {
        name: "master-reboot-down-after-period",
        expected: "milliseconds from 0 (off) to 86400000",
        set: |s, v| within(v, 0, 86_400_000).map(|v| s.reboot_down_after_ms = v),
        get: |s| s.reboot_down_after_ms.to_string(),
        secret: false,
    },
    Row {
        name: "forget-replicas-after",
        expected: "0 (never) or milliseconds from 60000 to 31536000000",
        set: |s, v| {
            let ms = v.parse().ok().filter(|ms| policy::is_forget_after(*ms))?;
            s.policy.forget_replicas_after_ms = ms;
            Some(())
        },
        get: |s| s.policy.forget_replicas_after_ms.to_string(),
        secret: false,
    },
    Row {
        name: DURABILITY,
        expected: "async, sync or sync-disk",
        set: |s, v| v.parse().ok().map(|v| s.durability = v),
        get: |s| s.durability.to_string(),
        secret: false,
    },
    Row {
        name: WHEN_DEGRADED,
        expected: "refuse or continue",
        set: |s, v| v.parse().ok().map(|v| s.when_degraded = v),
        get: |s| s.when_degraded.to_string(),
        secret: false,
    },
    Row {
        name: SWITCHOVER_WHEN_SLOW,
        expected: "yes or no",
        set: |s, v| yes_or_no(v).map(|v| s.switchover_when_slow = v),
        get: |s| if s.switchover_when_slow { "yes" } else { "no" }.to_owned(),
        secret: false,
    },
    Row {
        name: IGNORE_REPLICAS,
        expected: "up to 64 of HOST or HOST:PORT with commas between them, or an empty text",
        set: |s, v| ignored_replicas::from_text(v).map(|v| s.ignore_replicas = v),
        get: |s| ignored_replicas::to_text(&s.ignore_replicas),
        secret: false,
    },
    Row {
        name: STANDBY_ZONE,
        expected: "a zone, or an empty text for none",
        set: |s, v| optional_zone(v).map(|v| s.standby_zone = v),
        get: |s| s.standby_zone.clone().unwrap_or_default(),
        secret: false,
    },
    Row {
        name: RETURN_TO_ZONE_AFTER,
        expected: policy::RETURN_AFTER_EXPECTED,
        set: |s, v| {
            v.parse().ok().filter(|ms| policy::is_return_after(*ms)).map(|v| s.return_to_zone_after_ms = v)
        },
        get: |s| s.return_to_zone_after_ms.to_string(),
        secret: false,
    },
];

fn optional_zone(value: &str) -> Option<Option<String>> {
    if value.is_empty() { Some(None) } else { policy::is_zone(value).then(|| Some(value.to_owned())) }
}

fn yes_or_no(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

fn limit(value: &str) -> Option<Option<u64>> {
    if value.eq_ignore_ascii_case("off") { Some(None) } else { value.parse().ok().map(Some) }
}

const PATH: &str = "an absolute path of at most 1024 characters, or nothing for no script";

fn path(value: &str) -> Option<String> {
    let fits = value.len() <= 1024 && !value.chars().any(char::is_control);
    (value.is_empty() || (fits && value.starts_with('/'))).then(|| value.to_owned())
}

fn within(value: &str, min: u64, max: u64) -> Option<u64> {
    value.parse().ok().filter(|value| (min..=max).contains(value))
}

/// The first 64 printable characters of client input, for quoting in errors.
pub(crate) fn printable(value: &str) -> String {
    value.chars().filter(|c| !c.is_control()).take(64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_round_trips() {
        let mut settings = Settings::with_quorum(2);
        for row in ROWS.iter() {
            let shown = (row.get)(&settings);
            settings.set(row.name, &shown).unwrap();
            assert_eq!((row.get)(&settings), shown, "{}", row.name);
        }
    }

    #[test]
    fn bad_values_name_the_remedy() {
        let mut settings = Settings::with_quorum(2);
        let before = settings.clone();
        for (name, value) in [("quorum", "0"), ("down-after-milliseconds", "-1"), ("mode", "brave")] {
            let error = settings.set(name, value).unwrap_err().to_string();
            assert!(error.contains("expected"), "{error}");
        }
        assert!(settings.set("colour", "red").is_err());
        assert_eq!(settings, before);
    }
}
