//! The transparent proxy of a local fleet.

use super::plan::{self, HOST, Node, Plan};
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::client::Failure;
use crate::io::net::blocking::BlockingClient;
use crate::proxy::io::HEALTH_REQUEST;
use std::time::Duration;

pub(in crate::deploy) const PROCESS: &str = "proxy";
/// Offset from the first data port, as from 6379 to 6390.
const PORT_OFFSET: u16 = 11;
/// How long a request waits for a master after a failure can have been detected.
const FAILOVER_SECONDS: u64 = 30;
/// The highest `--wait` that the proxy accepts.
const WAIT_SECONDS_MAX: u64 = 3600;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(in crate::deploy) fn usual_port(port_base: u16) -> u16 {
    port_base.saturating_add(PORT_OFFSET)
}

/// Gives the plan a proxy. Returns a message if its usual port is in use.
pub(crate) fn add(plan: &mut Plan, port_base: u16) -> Result<Option<String>, Failure> {
    let wanted = usual_port(port_base);
    let is_usable = |port: &u16| plan.ports().all(|used| used != *port) && plan::is_free(*port);
    let port = (wanted..=u16::MAX).find(is_usable).ok_or_else(|| {
        Failure::usage(format!("no free port at or above {wanted} for the proxy; use a lower --port-base"))
    })?;
    plan.proxy = Some(port);
    Ok((port != wanted).then(|| format!("port {wanted} is taken, so the proxy listens on {port}")))
}

pub(crate) fn address(plan: &Plan) -> Option<Address> {
    plan.proxy.map(|port| Address::new(HOST, port))
}

pub(crate) fn node(plan: &Plan) -> Option<Node> {
    let address = address(plan)?;
    let wait = (plan.down_after_ms / 1000 + FAILOVER_SECONDS).min(WAIT_SECONDS_MAX);
    // The short drain keeps a blocked client from delaying Ctrl-C.
    let mut argv = Vec::from(["proxy", plan.name(), "--mode=transparent", "--drain=1"].map(str::to_owned));
    argv.extend([format!("--listen={address}"), format!("--wait={wait}")]);
    argv.extend(plan.sentinels.iter().map(|ports| format!("--sentinel={HOST}:{}", ports.port)));
    Some(Node { name: PROCESS.to_owned(), port: address.port, argv })
}

/// True for a fleet without a proxy.
pub(crate) async fn is_ready(plan: &Plan) -> bool {
    let Some(address) = address(plan) else { return true };
    let probe = move || {
        let mut client = BlockingClient::connect(&address, PROBE_TIMEOUT).ok()?;
        client.send_bytes(HEALTH_REQUEST).and_then(|()| client.read()).ok()
    };
    matches!(tokio::task::spawn_blocking(probe).await, Ok(Some(Reply::Simple(_))))
}
