//! Listen addresses in Redis `bind` syntax: `*` is every IPv4 address, `::*` is every IPv6 address, and a
//! leading `-` marks an address that may be unavailable on this machine.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind(pub Vec<String>);

impl Bind {
    /// The Redis default: all IPv4 and IPv6 addresses.
    pub(crate) fn everywhere() -> Self {
        Bind(vec!["*".to_owned(), "-::*".to_owned()])
    }

    fn hosts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|host| host.strip_prefix('-').unwrap_or(host))
    }

    /// The first invalid entry, or an empty string if the list is empty.
    pub(crate) fn fault(&self) -> Option<&str> {
        let is_well_formed = |host: &str| !host.is_empty() && host.bytes().all(|b| b.is_ascii_graphic());
        let none = self.0.is_empty().then_some("");
        none.or_else(|| self.hosts().find(|host| !is_well_formed(host) || is_malformed_ip(host)))
    }

    /// The entries that are host names and need DNS resolution.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.hosts()
            .filter(|host| !is_wildcard(host) && *host != "localhost" && host.parse::<IpAddr>().is_err())
    }

    /// The first address. A sentinel uses it as its own until it knows a better one.
    pub(crate) fn first(&self) -> &str {
        match self.hosts().next() {
            Some("*") | None => "0.0.0.0",
            Some("::*") => "::",
            Some(host) => host,
        }
    }

    /// The only listen address. `None` if there are several or it is a wildcard.
    pub(crate) fn only(&self) -> Option<&str> {
        let mut hosts = self.hosts();
        hosts.next().filter(|host| !is_wildcard(host) && hosts.next().is_none())
    }

    /// Whether all listen addresses are loopback, so that no remote client can connect.
    pub(crate) fn is_loopback(&self) -> bool {
        let is_local =
            |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        self.hosts().all(is_local)
    }

    /// Whether connections to the local address `ip` are accepted.
    pub(crate) fn covers(&self, ip: IpAddr) -> bool {
        self.hosts().any(|host| match host {
            "*" => ip.is_ipv4(),
            "::*" => ip.is_ipv6(),
            host => host.parse().is_ok_and(|bound: IpAddr| {
                bound == ip || (bound.is_unspecified() && bound.is_ipv4() == ip.is_ipv4())
            }),
        })
    }

    /// The address to announce when this machine connects to a master from `local`: `local` if it is covered,
    /// otherwise the first specific listen address.
    pub(crate) fn reached_by(&self, local: IpAddr) -> String {
        let named = self.hosts().find(|host| !is_wildcard(host)).filter(|_| !self.covers(local));
        named.map_or_else(|| local.to_string(), str::to_owned)
    }
}

fn is_wildcard(host: &str) -> bool {
    matches!(host, "*" | "::*") || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

/// Whether `host` looks like an IP address but is not one, such as `300.1.1.1`. It cannot be a host name
/// either.
fn is_malformed_ip(host: &str) -> bool {
    let is_four_numbers =
        host.split('.').count() == 4 && host.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    // A `%` introduces the interface of a link-local address.
    let has_colons = host.contains(':') && host != "::*" && !host.contains('%');
    (is_four_numbers || has_colons) && host.parse::<IpAddr>().is_err()
}

/// Parses space-separated addresses, as in the `bind` directive of Redis.
impl From<&str> for Bind {
    fn from(text: &str) -> Self {
        Bind(text.split_whitespace().map(str::to_owned).collect())
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an address to listen on, or a list of them")]
enum Either {
    Text(String),
    List(Vec<String>),
}

impl<'de> Deserialize<'de> for Bind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Either::deserialize(deserializer)? {
            Either::Text(text) => Bind::from(text.as_str()),
            Either::List(list) => Bind(list),
        })
    }
}

impl Serialize for Bind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.as_slice() {
            [one] => serializer.serialize_str(one),
            several => serializer.collect_seq(several),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn parses_single_address_list_and_redis_syntax() {
        let read = |text: &str| serde_yaml::from_str::<Bind>(text).unwrap().0;
        assert_eq!(read("127.0.0.1"), ["127.0.0.1"]);
        assert_eq!(read("127.0.0.1 -::1"), ["127.0.0.1", "-::1"]);
        assert_eq!(read("[\"*\", \"-::*\"]"), Bind::everywhere().0);
        let wrong = serde_yaml::from_str::<Bind>("{ a: 1 }").unwrap_err().to_string();
        assert!(wrong.contains("an address to listen on"), "{wrong}");
        for wrong in [Bind::from(""), Bind(vec!["-".into()]), Bind(vec!["a b".into()])] {
            assert!(wrong.fault().is_some(), "{wrong:?}");
        }
    }

    #[test]
    fn malformed_ip_addresses_are_rejected() {
        for (bind, fault) in [
            ("127.0.0.1 300.1.1.1", Some("300.1.1.1")),
            ("-1.2.3.256", Some("1.2.3.256")),
            ("fe80:::1", Some("fe80:::1")),
            ("* -::* ::1 fe80::1%eth0 10.0.0.1 db-1.example 1.2.3.4.example", None),
        ] {
            assert_eq!(Bind::from(bind).fault(), fault, "{bind}");
        }
        let names = Bind::from("* ::* 0.0.0.0 localhost 10.0.0.1 -db-1.example");
        assert_eq!(names.names().collect::<Vec<_>>(), ["db-1.example"]);
    }

    #[test]
    fn announced_address_is_a_listen_address() {
        assert_eq!(Bind::from("10.0.0.1").only(), Some("10.0.0.1"));
        assert_eq!(Bind::from("0.0.0.0").only(), None);
        assert_eq!(Bind::from("10.0.0.1 127.0.0.1").only(), None);
        for (bind, local, announced) in [
            ("* -::*", "10.0.0.7", "10.0.0.7"),
            ("* -::*", "fd00::7", "fd00::7"),
            ("127.0.0.1 10.0.0.1", "10.0.0.1", "10.0.0.1"),
            ("10.0.0.1 10.0.0.2", "10.0.0.7", "10.0.0.1"),
            ("* fd00::1", "fd00::7", "fd00::1"),
        ] {
            assert_eq!(Bind::from(bind).reached_by(ip(local)), announced, "{bind}");
        }
        assert!(!Bind::from("*").covers(ip("::1")) && Bind::from("::").covers(ip("::1")));
    }
}
