//! Health responses for probes and load balancers: a status code and a small JSON body.
//!
//! As with Patroni's REST API, a load balancer asks a *sentinel* about a *data node* and routes to nodes that
//! get 200. `/master/NAME` without an address returns the current master.
//!
//! | request | 200 | otherwise |
//! |---|---|---|
//! | `/healthz` | the process responds | |
//! | `/readyz` | has quorum contact and knows the leader | 503 |
//! | `/master/G` | the master of G is known and the status is fresh | 503 |
//! | `/master/G?address=H:P` | also, it is H:P, reports that role, is not down and has not lost its lease | 503 |
//! | `/replica/G?address=H:P&lag=BYTES` | H:P is a streaming replica of G within the lag | 503 |
//! | `/replica/G` | at least one such replica; all are listed | 503 |
//!
//! An unknown group gives 404 and a malformed request 400. A stale status gives 503 in `safe` mode;
//! `available` mode answers from the last committed state with `"fresh": false`. `"certain": false`
//! distinguishes "this sentinel does not know" from "the node is unhealthy": a load balancer should close
//! connections only for the latter.

use crate::base::model::Address;
use crate::base::model::policy::Mode;
use crate::base::model::status::ReportedRole;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use serde_json::{Value, json};
use std::net::IpAddr;

const RECOVER: &str = "If that majority is permanently lost, use `vedette recover`.";

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Answer {
    pub code: u16,
    pub body: Value,
}

impl Answer {
    pub(crate) fn new(code: u16, text: impl Into<String>) -> Answer {
        Answer { code, body: json!({ "ok": code == 200, "text": text.into() }) }
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Answer {
        self.body[key] = value.into();
        self
    }
}

/// The unparsed parameters of a health request for one group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Question<'a> {
    pub group: &'a str,
    pub address: Option<&'a str>,
    /// The largest acceptable lag in bytes: `1048576`, `512k`, `1mb`.
    pub lag: Option<&'a str>,
}

pub(crate) fn alive(status: &Status) -> Answer {
    Answer::new(200, format!("Sentinel {} is running.", status.node))
}

pub(crate) fn ready(status: &Status) -> Answer {
    let (code, text) = match (status.fresh, status.raft_leader) {
        (true, Some(leader)) => {
            (200, format!("This sentinel has quorum contact; sentinel {leader} is the leader."))
        }
        (false, _) if status.removed => {
            (503, "This sentinel was removed from the fleet; stop it.".to_owned())
        }
        (false, _) => (503, format!("No contact with a majority of the sentinels. {RECOVER}")),
        (true, None) => (503, "No leader is known.".to_owned()),
    };
    Answer::new(code, text).with("fresh", status.fresh).with("leader", status.raft_leader)
}

pub(crate) fn master(status: &Status, question: &Question<'_>) -> Answer {
    let (group, requested) = match group_and_address(status, question) {
        Ok(found) => found,
        Err(answer) => return answer,
    };
    let name = &group.name;
    let master = &group.master.address;
    let is_master = requested.as_ref() == Some(master);
    let answer = match (requested, group.why_not_served()) {
        (None, _) => Answer::new(200, format!("The master of '{name}' is {master}.")),
        (Some(requested), _) if requested != *master => {
            Answer::new(503, format!("{requested} is not the master of '{name}'; the master is {master}."))
        }
        (Some(_), Some(why)) => {
            Answer::new(503, format!("{master} is the designated master of '{name}', but {why}."))
        }
        (Some(_), None) => Answer::new(200, format!("{master} is the master of '{name}'.")),
    };
    let answer = with_group_fields(answer.with("address", master.to_string()), status, group);
    // A sentinel that cannot reach the master may still remember its role from before the promotion.
    let role_is_old =
        group.master.role == ReportedRole::Replica && !group.master.reachable && !group.master.odown;
    if role_is_old && is_master && answer.code == 503 { answer.with("certain", false) } else { answer }
}

pub(crate) fn replica(status: &Status, question: &Question<'_>) -> Answer {
    let (group, requested) = match group_and_address(status, question) {
        Ok(found) => found,
        Err(answer) => return answer,
    };
    let lag_max = match question.lag.map(parse_bytes) {
        Some(None) => {
            return Answer::new(400, "'lag' must be a number of bytes, such as 1048576, 512k or 1mb.");
        }
        Some(lag) => lag,
        None => None,
    };
    let name = &group.name;
    let answer = match requested {
        Some(requested) => match group.replicas.iter().find(|replica| replica.address == requested) {
            None if requested == group.master.address => {
                Answer::new(503, format!("{requested} is the master of '{name}', not a replica."))
            }
            None => Answer::new(503, format!("{requested} is not a replica of '{name}'.")),
            Some(replica) => match replica_problem(replica, lag_max) {
                None => Answer::new(200, format!("{requested} is a healthy replica of '{name}'.")),
                Some(why) => Answer::new(503, format!("{requested} is a replica of '{name}', but {why}.")),
            }
            .with("lag_bytes", replica.lag_bytes),
        },
        None => {
            let healthy = group.replicas.iter().filter(|replica| replica_problem(replica, lag_max).is_none());
            let healthy: Vec<String> = healthy.map(|replica| replica.address.to_string()).collect();
            let text =
                format!("{} of {} replicas of '{name}' are healthy.", healthy.len(), group.replicas.len());
            Answer::new(if healthy.is_empty() { 503 } else { 200 }, text).with("addresses", healthy)
        }
    };
    with_group_fields(answer, status, group)
}

/// Calls `handler` after replacing an IP address in the request with the host name under which the
/// group knows that server. Load balancers ask by IP address. `resolved` gives the known addresses of a name.
pub(crate) fn with_host_names(
    status: &Status,
    question: &Question<'_>,
    resolved: &impl Fn(&str) -> Vec<IpAddr>,
    handler: fn(&Status, &Question<'_>) -> Answer,
) -> Answer {
    let Ok((group, Some(requested))) = group_and_address(status, question) else {
        return handler(status, question);
    };
    let ip = requested
        .host
        .parse::<IpAddr>()
        .ok()
        .filter(|_| group.servers().all(|member| member.address != requested));
    let Some(ip) = ip else { return handler(status, question) };
    let named =
        || group.servers().filter(|member| member.address.port == requested.port && !member.address.is_ip());
    let mut matching: Vec<_> =
        named().filter(|member| resolved(&member.address.host).contains(&ip)).collect();
    if matching.len() > 1 {
        // The last known IP address of an unreachable server may have been reassigned to another server.
        matching.retain(|member| member.reachable);
    }
    let answer_for = |member: &InstanceStatus| {
        let address = member.address.to_string();
        handler(status, &Question { address: Some(&address), ..*question })
    };
    if let [member] = matching[..] {
        return answer_for(member);
    }
    let answer = handler(status, question);
    // A name may not have been looked up yet. A loopback address does not tell how other machines reach a server.
    let is_unknown = |host: &str| resolved(host).iter().all(|known| known.is_loopback() && !ip.is_loopback());
    if answer.code == 503
        && let Some(member) =
            named().find(|member| is_unknown(&member.address.host) && answer_for(member).code == 200)
    {
        let role = if member.address == group.master.address { "master" } else { "replica" };
        let text =
            format!("The IP address of the {role} {} is not known; ask another sentinel.", member.address);
        return with_group_fields(Answer::new(503, text), status, group).with("certain", false);
    }
    answer
}

/// Returns the group and the address, or an error response.
fn group_and_address<'a>(
    status: &'a Status,
    question: &Question<'_>,
) -> Result<(&'a GroupStatus, Option<Address>), Answer> {
    let requested = match question.address.map(str::parse::<Address>) {
        Some(Err(error)) => return Err(Answer::new(400, format!("'address': {error}."))),
        Some(Ok(address)) => Some(address),
        None => None,
    };
    let Some(group) = status.groups.iter().find(|group| group.name == question.group) else {
        let text = if status.fresh {
            "No group with this name is monitored.".to_owned()
        } else {
            format!(
                "No group with this name is known, and this sentinel has no contact with the majority. {RECOVER}"
            )
        };
        return Err(Answer::new(if status.fresh { 404 } else { 503 }, text).with("certain", status.fresh));
    };
    if !status.fresh && group.mode != Mode::Available {
        let text = format!("No contact with a majority of the sentinels; use another sentinel. {RECOVER}");
        return Err(with_group_fields(Answer::new(503, text), status, group));
    }
    Ok((group, requested))
}

/// Adds the fields that every response about a group has.
fn with_group_fields(answer: Answer, status: &Status, group: &GroupStatus) -> Answer {
    let answer = answer.with("group", group.name.as_str()).with("epoch", group.epoch);
    answer.with("fresh", status.fresh).with("certain", status.fresh)
}

/// Why reads should not go to this replica.
fn replica_problem(replica: &InstanceStatus, lag_max: Option<u64>) -> Option<&'static str> {
    if replica.sdown || !replica.reachable {
        return Some("this sentinel cannot reach it");
    }
    if replica.role != ReportedRole::Replica {
        return Some("it does not report the replica role");
    }
    if replica.link_up != Some(true) {
        return Some("its link to the master is not up");
    }
    match (lag_max, replica.lag_bytes) {
        (None, _) => None,
        (Some(_), None) => Some("its lag is unknown"),
        (Some(limit), Some(lag)) if lag > limit => Some("its lag exceeds the limit"),
        _ => None,
    }
}

/// Parses a size such as `1024`, `512k` or `1mb`. `k`, `m` and `g` are powers of 1024, and a trailing `b` is
/// optional.
fn parse_bytes(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let bare = lower.strip_suffix('b').unwrap_or(&lower);
    let (digits, unit) = match bare.as_bytes().last()? {
        b'k' => (&bare[..bare.len() - 1], 1 << 10),
        b'm' => (&bare[..bare.len() - 1], 1 << 20),
        b'g' => (&bare[..bare.len() - 1], 1 << 30),
        _ => (bare, 1_u64),
    };
    let plain = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    if plain { digits.parse::<u64>().ok()?.checked_mul(unit) } else { None }
}

/// The data node that HAProxy checks, from the header that `http-check send-state` adds:
/// `UP 2/3; address=10.0.0.1; port=6379; name=redis/r1; ...`.
pub(crate) fn haproxy_server(header: &str) -> Option<String> {
    let field = |wanted: &str| {
        header
            .split(';')
            .filter_map(|field| field.trim().split_once('='))
            .find_map(|(name, value)| (name == wanted).then_some(value))
    };
    let port = field("port")?.parse().ok()?;
    Some(Address::new(field("address")?, port).to_string())
}

#[cfg(test)]
#[path = "health_tests.rs"]
mod tests;
