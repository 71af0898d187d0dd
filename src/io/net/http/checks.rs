//! Health checks for load balancers. They wait for an election, match host names with IP addresses, and
//! say in a header whether the answer is certain. The answers themselves come from `monitoring::status::health`.

use super::Live;
use super::routes::{Parameters, Shared, answer};
use crate::base::model::Address;
use crate::base::model::status::Status;
use crate::monitoring::status::health::{self, Answer, Question};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

/// Polling keeps the sentinel loop from having to wake each waiting request.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Repeats `certain` of the body, because proxies match headers more easily than JSON.
const CERTAIN: HeaderName = HeaderName::from_static("x-vedette-certain");

pub(super) async fn alive(State(shared): State<Shared>) -> Response {
    answer(health::alive(&shared.snapshots.current()))
}

pub(super) async fn ready(State(shared): State<Shared>) -> Response {
    answer(after_election(&shared, health::ready).await)
}

pub(super) async fn master(
    State(shared): State<Shared>,
    Path(group): Path<String>,
    Query(parameters): Parameters,
    headers: HeaderMap,
) -> Response {
    check(&shared, &group, &parameters, &headers, health::master).await
}

pub(super) async fn replica(
    State(shared): State<Shared>,
    Path(group): Path<String>,
    Query(parameters): Parameters,
    headers: HeaderMap,
) -> Response {
    check(&shared, &group, &parameters, &headers, health::replica).await
}

async fn check(
    shared: &Shared,
    group: &str,
    parameters: &BTreeMap<String, String>,
    headers: &HeaderMap,
    evaluate: fn(&Status, &Question<'_>) -> Answer,
) -> Response {
    let stated = headers.get("x-haproxy-server-state").and_then(|value| value.to_str().ok());
    let address = parameters.get("address").cloned().or_else(|| stated.and_then(health::haproxy_server));
    let lag = parameters.get("lag").map(String::as_str);
    let question = Question { group, address: address.as_deref(), lag };
    let requested =
        question.address.and_then(|text| text.parse::<Address>().ok()?.host.parse::<IpAddr>().ok());
    let resolved = |host: &str| {
        let mut known = shared.live.as_ref().map(|live| live.names.all_known(host)).unwrap_or_default();
        // Debian and Ubuntu resolve a machine's own name to 127.0.1.1, but a load balancer uses its network address.
        if known.iter().any(IpAddr::is_loopback) {
            known.extend(requested.filter(|ip| !ip.is_loopback() && is_own_address(*ip)));
        }
        known
    };
    let result =
        after_election(shared, |status| health::with_host_names(status, &question, &resolved, evaluate))
            .await;
    let certain = result.body["certain"].as_bool();
    let mut response = answer(result);
    if let Some(certain) = certain {
        response.headers_mut().insert(CERTAIN, HeaderValue::from_static(if certain { "yes" } else { "no" }));
    }
    response
}

/// Connecting a UDP socket only looks up the route. Binding to `ip` would prove nothing with `ip_nonlocal_bind`,
/// which is common on hosts that run a load balancer.
fn is_own_address(ip: IpAddr) -> bool {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((ip, 1))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == ip)
}

/// Delays a 503 that is only due to a lost majority for as long as an election may take.
async fn after_election(shared: &Shared, evaluate: impl Fn(&Status) -> Answer) -> Answer {
    let Some(Live { freshness, .. }) = &shared.live else { return evaluate(&shared.snapshots.current()) };
    loop {
        // Check the deadline before reading the snapshot, because the sentinel loop publishes a snapshot
        // before it renews the deadline.
        let valid = freshness.is_valid();
        let status = if valid { shared.snapshots.current() } else { shared.snapshots.stale() };
        let answer = evaluate(&status);
        if answer.code != 503 || status.fresh || status.removed || !freshness.may_soon_be_renewed() {
            return answer;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
