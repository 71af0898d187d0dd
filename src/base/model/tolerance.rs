//! What the loss of hosts or zones would do to a fleet (guarantee P21). Plain data, produced by the sentinel.

use super::problems::Problem;
use super::remedy::Finding;
use super::{Address, NodeId};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlaceKind {
    Host,
    Zone,
}

impl PlaceKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            PlaceKind::Host => "host",
            PlaceKind::Zone => "zone",
        }
    }
}

/// A host or a zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub kind: PlaceKind,
    pub name: String,
}

impl Place {
    /// The host and the zone of a process.
    pub(crate) fn of(address: &Address, zone: Option<&str>) -> impl Iterator<Item = Place> + use<> {
        let host = Place { kind: PlaceKind::Host, name: host_of(address).to_owned() };
        std::iter::once(host).chain(zone.map(|zone| Place { kind: PlaceKind::Zone, name: zone.to_owned() }))
    }

    pub(crate) fn contains(&self, address: &Address, zone: Option<&str>) -> bool {
        match self.kind {
            PlaceKind::Host => host_of(address) == self.name,
            PlaceKind::Zone => zone == Some(&self.name),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.name)
    }
}

/// All loopback addresses are one host.
pub(crate) fn host_of(address: &Address) -> &str {
    if address.is_loopback() { "localhost" } else { &address.host }
}

/// `a, b or c`, shortened if there are many.
pub(crate) fn enumerate<T: ToString>(items: impl IntoIterator<Item = T>, conjunction: &str) -> String {
    const SHOWN_MAX: usize = 6;
    let mut names = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    if names.len() > SHOWN_MAX {
        let more = names.drain(SHOWN_MAX - 1..).count();
        names.push(format!("{more} more"));
    }
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} {conjunction} {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// Ordered from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    NoEffect,
    /// The master stays. Writes may stop until the sync set has shrunk, or until a leader is elected.
    Pause,
    Failover,
    /// A failover, if the checks of the replicas pass. They have not finished.
    Unknown,
    /// A failover to a replica that would lose data or refuse clients.
    HarmfulFailover,
    /// The master keeps taking writes, but the sentinels have no majority and name no master.
    Unsupervised,
    /// No writes until a process returns or an operator acts.
    #[serde(other)]
    Outage,
}

impl Outcome {
    pub(crate) fn survives(self) -> bool {
        self <= Outcome::Failover
    }
}

/// The acknowledged writes that the remaining servers may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AtRisk {
    None,
    /// The newest ones that `WAIT` has not confirmed.
    Unconfirmed,
    /// The newest ones, even if `WAIT` or synchronous durability has confirmed them.
    Confirmed,
    #[serde(other)]
    All,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupForecast {
    pub group: String,
    pub outcome: Outcome,
    pub successor: Option<Address>,
    pub at_risk: AtRisk,
    /// Why the group does not survive.
    pub reason: Option<String>,
    /// The smallest change that removes that reason.
    pub remedy: Option<String>,
    /// What the forecast assumes about the servers without having checked it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
}

/// The effect of losing several places at once, in addition to what is down now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub lost: Vec<Place>,
    /// The sentinels keep their majority, and every group takes writes again without an operator.
    pub survives: bool,
    pub voters: usize,
    pub voters_left: usize,
    pub groups: Vec<GroupForecast>,
    /// What the forecast assumes about the sentinels without having checked it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentinelPlace {
    pub id: NodeId,
    pub address: Address,
    pub zone: Option<String>,
    pub voter: bool,
    pub standby: bool,
    pub reachable: bool,
}

/// The forecasts for each single host and zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tolerance {
    pub summary: String,
    pub any_host: bool,
    /// `None` if it is unknown, because a process has no zone.
    pub any_zone: Option<bool>,
    /// The places whose loss the fleet would not survive.
    pub critical: Vec<Place>,
    pub sentinels: Vec<SentinelPlace>,
}

/// One group's part of [`Tolerance`].
#[derive(Clone, Debug, Default)]
pub struct GroupTolerance {
    /// It waits for an operator even without a further loss.
    pub(crate) is_down: bool,
    /// The places whose loss needs a replica that is not checked yet.
    pub(crate) unchecked: Vec<Place>,
    /// Among the places of its own servers.
    pub(crate) critical: Vec<Place>,
    /// A loss that its layout should survive, but that it would not survive now.
    pub(crate) lost: Option<Finding>,
    /// The loss of a host that it survived before servers or sentinels were removed.
    pub(crate) reduced: Option<Finding>,
    /// What its servers have tried in advance without success.
    pub(crate) failed_checks: Vec<Problem>,
}
