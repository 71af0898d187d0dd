//! Per-group failover policy: the keys of a `masters` entry that limit or hold failovers or influence replica
//! selection. `SENTINEL SET` uses the same names.
//!
//! This module only holds and validates the values.

use crate::base::model::Address;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

pub(crate) const HOST_TIMEOUT: &str = "host-timeout-milliseconds";
pub(crate) const HOST_TIMEOUT_EXPECTED: &str = "0 (off) or milliseconds from 500 to 60000";

/// TCP repeats a lost segment after 200 ms at the earliest, so a lower limit would take one loss for a lost host.
pub(crate) fn is_host_timeout(ms: u64) -> bool {
    ms == 0 || (500..=60_000).contains(&ms)
}

/// Maximum number of servers with a zone in one group.
pub(crate) const ZONES_MAX: usize = 128;
pub(crate) const ZONE_BYTES_MAX: usize = 64;
pub(crate) const RETURN_AFTER_EXPECTED: &str = "0 (never) or milliseconds from 1000 to 86400000";
pub(crate) const FAILOVERS_MAX: u64 = 100;
pub(crate) const WINDOW_MS_MIN: u64 = 1000;
pub(crate) const WINDOW_MS_MAX: u64 = 7 * 24 * 3600 * 1000;
pub(crate) const SYNC_QUORUM_MAX: usize = 128;
/// A lower value could forget a replica that is only restarting.
pub(crate) const FORGET_AFTER_MS_MIN: u64 = 60_000;
pub(crate) const FORGET_AFTER_MS_MAX: u64 = 365 * 24 * 3600 * 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Policy {
    /// Automatic failovers per window before the group counts as flapping; 0: no limit.
    pub failovers_max: u64,
    pub failovers_window_ms: u64,
    /// A promotion that would lose more than this is refused; `None`: no limit.
    pub max_loss_bytes: Option<u64>,
    pub max_loss_seconds: Option<u64>,
    /// Number of replicas that must acknowledge a write for it to survive a failover (the WAIT guarantee).
    /// `None`: derived from the number of data nodes.
    pub sync_quorum: Option<usize>,
    pub prefer_zone: Option<String>,
    pub zones: BTreeMap<Address, String>,
    /// If the preferred replica was behind during a failover, switch over to it afterwards.
    pub prefer_handover: bool,
    /// Forget a replica that has been down and unlisted by any master for this long; 0: never.
    pub forget_replicas_after_ms: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Policy {
            failovers_max: 3,
            failovers_window_ms: 1_800_000,
            max_loss_bytes: None,
            max_loss_seconds: None,
            sync_quorum: None,
            prefer_zone: None,
            zones: BTreeMap::new(),
            prefer_handover: true,
            forget_replicas_after_ms: 7 * 24 * 3600 * 1000,
        }
    }
}

impl Policy {
    /// Validation errors as (key, message) pairs.
    pub(crate) fn complaints(&self) -> Vec<(&'static str, String)> {
        let mut errors = Vec::new();
        if self.failovers_max > FAILOVERS_MAX {
            errors.push(("failovers-max", format!("give 0 (no limit) to {FAILOVERS_MAX}")));
        }
        if !(WINDOW_MS_MIN..=WINDOW_MS_MAX).contains(&self.failovers_window_ms) {
            errors.push((
                "failovers-window",
                format!("give milliseconds from {WINDOW_MS_MIN} to {WINDOW_MS_MAX}"),
            ));
        }
        if self.sync_quorum.is_some_and(|n| !(1..=SYNC_QUORUM_MAX).contains(&n)) {
            errors.push(("sync-quorum", format!("give auto or a number from 1 to {SYNC_QUORUM_MAX}")));
        }
        if !is_forget_after(self.forget_replicas_after_ms) {
            errors.push((
                "forget-replicas-after",
                format!("give 0 (never) or milliseconds from {FORGET_AFTER_MS_MIN} to {FORGET_AFTER_MS_MAX}"),
            ));
        }
        let zones = self.prefer_zone.iter().chain(self.zones.values());
        errors.extend(zones.into_iter().find_map(|zone| zone_error(zone)).map(|error| ("zones", error)));
        if self.zones.len() > ZONES_MAX {
            errors.push(("zones", format!("no more than {ZONES_MAX} servers can be given a zone")));
        }
        if let Some(wanted) = self.unknown_preferred_zone() {
            errors.push((
                "prefer-zone",
                format!(
                    "no server is in the zone '{wanted}'; assign one with zones: {{ \"HOST:PORT\": {wanted} }}"
                ),
            ));
        }
        errors
    }

    /// The preferred zone, if `zones` lacks it. Without `zones`, only the servers know their zones.
    pub(crate) fn unknown_preferred_zone(&self) -> Option<&str> {
        let is_unknown = |wanted: &&str| self.zones.values().all(|zone| zone.as_str() != *wanted);
        self.prefer_zone.as_deref().filter(is_unknown).filter(|_| !self.zones.is_empty())
    }

    /// The zone of a server, if it was given one.
    pub(crate) fn zone(&self, server: &Address) -> Option<&str> {
        self.zones.get(server).map(String::as_str)
    }

    /// `a:6379=east,b:6379=west`
    pub(crate) fn zones_text(&self) -> String {
        let pairs: Vec<String> = self.zones.iter().map(|(server, zone)| format!("{server}={zone}")).collect();
        pairs.join(",")
    }
}

pub(crate) fn is_forget_after(ms: u64) -> bool {
    ms == 0 || (FORGET_AFTER_MS_MIN..=FORGET_AFTER_MS_MAX).contains(&ms)
}

pub(crate) fn is_return_after(ms: u64) -> bool {
    ms == 0 || (1000..=86_400_000).contains(&ms)
}

pub(crate) fn zone_error(zone: &str) -> Option<String> {
    let shown: String = zone.chars().filter(|c| !c.is_control()).take(ZONE_BYTES_MAX).collect();
    (!is_zone(zone)).then(|| {
        format!("'{shown}' is not a valid zone name; use letters, digits, '.', '-' and '_' (at most 64)")
    })
}

pub(crate) fn is_zone(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    (1..=ZONE_BYTES_MAX).contains(&text.len()) && text.bytes().all(allowed)
}

/// Parses the output of [`Policy::zones_text`]. An empty string gives an empty map.
pub(crate) fn zones_from_text(text: &str) -> Option<BTreeMap<Address, String>> {
    let pair = |pair: &str| {
        let (server, zone) = pair.rsplit_once('=')?;
        is_zone(zone).then_some(())?;
        Some((server.parse().ok()?, zone.to_owned()))
    };
    let zones: Option<BTreeMap<_, _>> = text.split(',').filter(|p| !p.is_empty()).map(pair).collect();
    zones.filter(|zones| zones.len() <= ZONES_MAX)
}

/// `auto` or a number.
pub(crate) mod auto_or_number {
    use super::{Deserialize, Deserializer, Serializer};

    #[allow(clippy::ref_option)]
    pub(crate) fn serialize<S: Serializer>(value: &Option<usize>, serializer: S) -> Result<S::Ok, S::Error> {
        match value {
            None => serializer.serialize_str("auto"),
            Some(n) => serializer.serialize_u64(*n as u64),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<usize>, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected auto or a number")]
        enum Either {
            Number(usize),
            Text(String),
        }
        match Either::deserialize(deserializer)? {
            Either::Number(n) => Ok(Some(n)),
            Either::Text(text) if text.eq_ignore_ascii_case("auto") => Ok(None),
            Either::Text(text) => crate::base::config::yaml::quoted_number(&text)
                .and_then(|number| usize::deserialize(number).ok())
                .map(Some)
                .ok_or_else(|| serde::de::Error::custom(format!("expected auto or a number, not '{text}'"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_round_trip_and_invalid_ones_are_rejected() {
        let mut policy =
            Policy { zones: zones_from_text("10.0.0.1:1=east,[::1]:2=west").unwrap(), ..Policy::default() };
        assert_eq!(zones_from_text(&policy.zones_text()).as_ref(), Some(&policy.zones));
        assert_eq!(zones_from_text(""), Some(BTreeMap::new()));
        for bad in ["east", "10.0.0.1:1=", "10.0.0.1:1=a b", "10.0.0.1=east"] {
            assert_eq!(zones_from_text(bad), None, "{bad}");
        }
        policy.prefer_zone = Some("north".into());
        policy.sync_quorum = Some(0);
        let keys: Vec<&str> = policy.complaints().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["sync-quorum", "prefer-zone"]);
    }
}
