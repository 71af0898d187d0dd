//! Directives of cluster mode. The `cluster-*` directives that tune gossip have no effect and are in `stock`.

use super::ServerConfig;
use super::directives::{Directive, live, start};
use super::values::{choice, maybe, number, size, yes_no, yes_no_text};
use crate::model::Address;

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
    start(
        "cluster-enabled",
        |c| yes_no_text(c.cluster.enabled),
        |c, w| yes_no(w).map(|v| c.cluster.enabled = v),
    ),
    live(
        "cluster-announce-ip",
        |c| c.cluster.announce_ip.clone().unwrap_or_default(),
        |c, w| host(w).map(|v| c.cluster.announce_ip = v),
    ),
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
