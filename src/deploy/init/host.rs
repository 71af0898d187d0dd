//! A host on the command line of `init` and `certs`.
//!
//! A host becomes a folder name and is written into YAML, redis.conf and a shell script. Only characters
//! that are plain text in all of them are accepted.

use crate::base::model::Address;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A DNS name or an IP address in canonical form, so that two spellings of one host are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::deploy) struct Host(String);

impl Host {
    pub(in crate::deploy) fn as_str(&self) -> &str {
        &self.0
    }

    pub(in crate::deploy) fn with_port(&self, port: u16) -> Address {
        Address::new(self.as_str(), port)
    }

    pub(in crate::deploy) fn is_ipv6(&self) -> bool {
        self.0.contains(':')
    }

    pub(in crate::deploy) fn is_loopback(&self) -> bool {
        self.with_port(0).is_loopback() || self.0.ends_with(".localhost") || self.0 == "localhost.localdomain"
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = unbracketed.parse::<IpAddr>() {
            return from_ip(ip.to_canonical());
        }
        if text.parse::<Address>().is_ok() {
            return Err("give the host without a port; the ports are fixed");
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        // Resolvers read a name such as `10.1` as an IP address.
        let ends_in_number =
            name.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
        if name.len() > NAME_BYTES_MAX || ends_in_number || !name.split('.').all(is_label) {
            return Err("expected a host name or an IP address, such as db1.example, 10.0.0.1 or fd00::1");
        }
        Ok(Host(name))
    }
}

fn from_ip(ip: IpAddr) -> Result<Host, &'static str> {
    if ip.is_unspecified() || ip.is_multicast() || matches!(ip, IpAddr::V4(ip) if ip.is_broadcast()) {
        return Err("this is not the address of one host; use the address at which the others reach it");
    }
    if matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()) {
        return Err(
            "a link-local address needs an interface name, which differs by host; use another address",
        );
    }
    Ok(Host(ip.to_string()))
}

fn is_label(label: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&label.len())
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Checks that each host can have a folder of its own.
pub(in crate::deploy) fn check_folders(hosts: &[Host]) -> Result<(), String> {
    for (index, host) in hosts.iter().enumerate() {
        if hosts[..index].contains(host) {
            return Err(format!("--hosts lists {host} twice; list each host once"));
        }
        if host.as_str() == "ca" {
            return Err("the folder `ca` is reserved for the CA; use that host's full name or address".into());
        }
    }
    Ok(())
}
