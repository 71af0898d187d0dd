//! The `host:port` address of an instance, as configured and as announced to clients.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The longest DNS name.
const HOST_BYTES_MAX: usize = 253;

/// How many other servers of its group a bundled server stores. With more, its state file could exceed the size that
/// the previous release reads.
pub(crate) const STORED_SERVERS_MAX: usize = 64;

/// A host (name or IP address) and a port. Addresses are compared as text, without DNS resolution.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected host:port, as 127.0.0.1:6379 or [::1]:6379")]
pub struct BadAddress;

impl Address {
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Address { host: host.into(), port }
    }

    /// Whether `host` is an IP address or can be a host name. Hosts are written unquoted into INFO, logs and
    /// comma-separated lists, so none may contain a line break, a space or a delimiter of those formats.
    pub(crate) fn is_valid_host(host: &str) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b",=[]:".contains(&byte);
        let (address, zone) = host.split_once('%').unwrap_or((host, ""));
        let unchecked = if address.parse::<std::net::Ipv6Addr>().is_ok() { zone } else { host };
        (1..=HOST_BYTES_MAX).contains(&host.len()) && unchecked.bytes().all(is_plain)
    }

    /// Whether the host is an IP address rather than a name.
    pub fn is_ip(&self) -> bool {
        self.host.parse::<std::net::IpAddr>().is_ok()
    }

    pub(crate) fn is_on_host_of(&self, other: &Address) -> bool {
        self.host.eq_ignore_ascii_case(&other.host)
    }

    /// Whether the host names this machine only (127.0.0.0/8, ::1, localhost).
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Address {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Self, BadAddress> {
        let (host, port) = text.rsplit_once(':').ok_or(BadAddress)?;
        let host = match host.strip_prefix('[') {
            Some(inner) => inner.strip_suffix(']').ok_or(BadAddress)?,
            None if host.contains(':') => return Err(BadAddress),
            None => host,
        };
        let printable = host.bytes().all(|b| b.is_ascii_graphic());
        if host.is_empty() || host.len() > HOST_BYTES_MAX || !printable {
            return Err(BadAddress);
        }
        let port = port.parse().ok().filter(|&port| port != 0).ok_or(BadAddress)?;
        Ok(Address::new(host, port))
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_both_families() {
        for text in ["127.0.0.1:6379", "[::1]:6379", "redis-1.example:1"] {
            assert_eq!(text.parse::<Address>().map(|a| a.to_string()).as_deref(), Ok(text));
        }
        for bad in ["", "host", "host:", ":1", "host:0", "host:70000", "::1:6379", "a b:1"] {
            assert!(bad.parse::<Address>().is_err(), "{bad}");
        }
    }
}
