//! Per-sentinel settings that SENTINEL CONFIG SET changes at run time: the announced address,
//! `announce-hostnames`, and the credentials for other sentinels. They are committed to the log, so they
//! survive restarts and peers learn the new address. Passwords are stored only in encrypted form (see `ledger::seal`).

use super::fleet::yes_no;
use crate::base::model::{Address, NodeId};
use crate::sentinel::ledger::{Ledger, seal};
use serde::{Deserialize, Serialize};

/// An unset field falls back to this sentinel's configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnSettings {
    pub announce_ip: Option<String>,
    pub announce_port: Option<u16>,
    /// The address from before an announce override, restored when the override is cleared. It must be stored
    /// because a sentinel added at run time is in no configuration file.
    pub found_at: Option<Address>,
    pub announce_hostnames: Option<bool>,
    pub sentinel_user: Option<String>,
    /// Encrypted by the vault, never plaintext.
    pub sealed_pass: Option<String>,
}

impl OwnSettings {
    /// Sets a value by name. Returns `None` if the name or the value is invalid.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Option<()> {
        match name {
            "announce-ip" => {
                let is_accepted = value.is_empty() || is_host(value);
                self.announce_ip = is_accepted.then(|| text(value))?;
            }
            "announce-port" => {
                let port: u16 = if value.is_empty() { 0 } else { value.parse().ok()? };
                self.announce_port = (port != 0).then_some(port);
            }
            "announce-hostnames" => self.announce_hostnames = Some(yes_no(value)?),
            "sentinel-user" => {
                let is_accepted = value.len() <= 128 && value.bytes().all(|b| b.is_ascii_graphic());
                self.sentinel_user = is_accepted.then(|| text(value))?;
            }
            "sentinel-pass" => {
                let is_accepted = value.is_empty() || seal::is_sealed(value);
                self.sealed_pass = is_accepted.then(|| text(value))?;
            }
            _ => return None,
        }
        Some(())
    }

    /// Whether an address override is set. It takes precedence over the address that the process reports.
    pub(crate) fn announces(&self) -> bool {
        self.announce_ip.is_some() || self.announce_port.is_some()
    }

    /// Applies the address overrides to `base`.
    pub(crate) fn apply_overrides(&self, base: Address) -> Address {
        let host = self.announce_ip.clone().unwrap_or(base.host);
        Address::new(host, self.announce_port.unwrap_or(base.port))
    }
}

/// Validates a value as the client sent it, before encryption.
pub(crate) fn is_valid(name: &str, value: &str) -> bool {
    match name {
        "sentinel-pass" => value.len() <= seal::BYTES_MAX,
        _ => OwnSettings::default().set(name, value).is_some(),
    }
}

fn text(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

fn is_host(value: &str) -> bool {
    let whole = if value.contains(':') { format!("[{value}]:1") } else { format!("{value}:1") };
    value.len() <= 255 && whole.parse::<Address>().is_ok()
}

impl Ledger {
    /// The committed address of a sentinel, if it has an address override.
    pub(crate) fn address_override(&self, id: NodeId) -> Option<Address> {
        self.own.get(&id).filter(|own| own.announces())?;
        self.voters.get(&id)?.address.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_override_the_file_and_empty_values_clear_them() {
        let base = || Address::new("10.0.0.1", 26379);
        let mut own = OwnSettings::default();
        assert!(!own.announces() && own.apply_overrides(base()) == base());
        own.set("announce-ip", "203.0.113.5").unwrap();
        own.set("announce-port", "7000").unwrap();
        assert_eq!(own.apply_overrides(base()), Address::new("203.0.113.5", 7000));
        own.set("announce-ip", "").unwrap();
        own.set("announce-port", "0").unwrap();
        assert_eq!((own.apply_overrides(base()), own.announces()), (base(), false));
        for (name, value) in [
            ("announce-ip", "a b"),
            ("announce-port", "70000"),
            ("announce-hostnames", "maybe"),
            ("sentinel-user", "a b"),
            ("sentinel-pass", "not sealed"),
            ("colour", "red"),
        ] {
            assert_eq!(own.set(name, value), None, "{name} {value}");
        }
        // Older logs have none of these fields.
        assert_eq!(serde_json::from_str::<OwnSettings>("{}").unwrap(), OwnSettings::default());
    }
}
