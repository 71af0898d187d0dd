//! Directives of cluster mode. The `cluster-*` directives that tune gossip have no effect and are in `stock`.

use super::ServerConfig;
use super::directives::{Directive, live, renamed, start};
use super::values::{choice, maybe, number, size, yes_no, yes_no_text};
use crate::base::model::Address;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterConfig {
    pub enabled: bool,
    /// The host that clients are given. `None`: the one at which the sentinels reach this server.
    pub announce_ip: Option<String>,
    pub announce_hostname: Option<String>,
    /// 0: the port that the server listens on.
    pub announce_port: u16,
    /// 0: the TLS port that the server listens on.
    pub announce_tls_port: u16,
    /// Only displayed. 0: the client port plus 10,000.
    pub announce_bus_port: u16,
    pub endpoint_type: EndpointType,
    /// Limit on the pub/sub messages queued for one other server. 0: the default.
    pub link_buffer_bytes_max: u64,
}

/// How `MOVED`, `CLUSTER SLOTS` and `CLUSTER SHARDS` name a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndpointType {
    #[default]
    Ip,
    Hostname,
    /// No host: the client keeps the one that it already uses.
    Unknown,
}

impl EndpointType {
    const ALL: [EndpointType; 3] = [EndpointType::Ip, EndpointType::Hostname, EndpointType::Unknown];

    fn name(self) -> &'static str {
        match self {
            EndpointType::Ip => "ip",
            EndpointType::Hostname => "hostname",
            EndpointType::Unknown => "unknown-endpoint",
        }
    }
}

fn set_endpoint_type(config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
    let name = choice(args, &EndpointType::ALL.map(EndpointType::name))?;
    config.cluster.endpoint_type =
        EndpointType::ALL.into_iter().find(|known| known.name() == name).unwrap_or_default();
    Ok(())
}

/// Hosts appear unquoted in `MOVED` and `CLUSTER NODES`.
fn host(args: &[String]) -> Result<Option<String>, String> {
    match maybe(args)? {
        Some(host) if !Address::is_valid_host(&host) => {
            Err("expected a host name or an IP address, without port or brackets".into())
        }
        host => Ok(host),
    }
}

/// A standalone server never uses the address, so any text is accepted and existing configurations load.
fn check_announce_ip(is_enabled: bool, ip: Option<&str>) -> Result<(), String> {
    match ip {
        Some(ip) if is_enabled && !Address::is_valid_host(ip) => {
            Err("cluster-announce-ip must be a host name or an IP address, without port or brackets".into())
        }
        _ => Ok(()),
    }
}

fn set_enabled(config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
    let is_enabled = yes_no(args)?;
    check_announce_ip(is_enabled, config.cluster.announce_ip.as_deref())?;
    config.cluster.enabled = is_enabled;
    Ok(())
}

fn set_announce_ip(config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
    let ip = maybe(args)?;
    check_announce_ip(config.cluster.enabled, ip.as_deref())?;
    config.cluster.announce_ip = ip;
    Ok(())
}

fn hostname(args: &[String]) -> Result<Option<String>, String> {
    match args.join(" ").bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.')) {
        true => host(args),
        false => Err("Hostnames may only contain alphanumeric characters, hyphens or dots".into()),
    }
}

fn port(args: &[String]) -> Result<u16, String> {
    number(args, 0, 65_535).map(|port| port as u16)
}

pub(super) const ROWS: &[Directive] = &[
    start("cluster-enabled", |c| yes_no_text(c.cluster.enabled), set_enabled),
    live(
        "cluster-allow-reads-when-down",
        |c| yes_no_text(c.allow_reads_when_down),
        |c, w| yes_no(w).map(|v| c.allow_reads_when_down = v),
    ),
    renamed(
        live(
            "cluster-replica-no-failover",
            |c| yes_no_text(c.replica_no_failover),
            |c, w| yes_no(w).map(|v| c.replica_no_failover = v),
        ),
        "cluster-slave-no-failover",
    ),
    live("cluster-announce-ip", |c| c.cluster.announce_ip.clone().unwrap_or_default(), set_announce_ip),
    live(
        "cluster-announce-hostname",
        |c| c.cluster.announce_hostname.clone().unwrap_or_default(),
        |c, w| hostname(w).map(|v| c.cluster.announce_hostname = v),
    ),
    live(
        "cluster-announce-port",
        |c| c.cluster.announce_port.to_string(),
        |c, w| port(w).map(|v| c.cluster.announce_port = v),
    ),
    live(
        "cluster-announce-tls-port",
        |c| c.cluster.announce_tls_port.to_string(),
        |c, w| port(w).map(|v| c.cluster.announce_tls_port = v),
    ),
    live(
        "cluster-announce-bus-port",
        |c| c.cluster.announce_bus_port.to_string(),
        |c, w| port(w).map(|v| c.cluster.announce_bus_port = v),
    ),
    live(
        "cluster-link-sendbuf-limit",
        |c| c.cluster.link_buffer_bytes_max.to_string(),
        |c, w| size(w, 0, u64::MAX).map(|v| c.cluster.link_buffer_bytes_max = v),
    ),
    live("cluster-preferred-endpoint-type", |c| c.cluster.endpoint_type.name().to_owned(), set_endpoint_type),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announce_ip_is_checked_only_in_cluster_mode_in_either_order() {
        let (yes, with_port) = (["yes".to_owned()], ["10.0.0.1:6379".to_owned()]);
        let mut standalone = ServerConfig::default();
        assert_eq!(set_announce_ip(&mut standalone, &with_port), Ok(()));
        assert!(set_enabled(&mut standalone, &yes).is_err());
        let mut cluster = ServerConfig::default();
        assert_eq!(set_enabled(&mut cluster, &yes), Ok(()));
        assert!(set_announce_ip(&mut cluster, &with_port).is_err());
    }
}
