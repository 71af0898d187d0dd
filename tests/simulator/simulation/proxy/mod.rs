//! Proxy worlds: the production core of the transparent proxy in front of a durability world. Its clients never
//! retry, and check every reply. This file has the plan and the totals.
//!
//! Besides the cases in docs/reference/guarantees.md, P20 lets the proxy close a connection if:
//!
//! - two masters in a row fail during its script or `KEYS`, or five during another request, which may be the cause;
//! - the client half-closes it while waiting for a master;
//! - it has subscriptions, and a master without an AOF restarts and keeps its role;
//! - it subscribed or published while the master refused writes, and the proxy then loses that link.
//!
//! A standalone server runs each answered request on private keys once, and must give the same bytes. Other clients
//! check counters, queues, subscriptions, tracking and scans. A client that has asked for maintenance notifications must get
//! them around each late reply, and no other client may get one.
//!
//! The checks allow only these deviations from a single server:
//!
//! | Deviation | Allowed when |
//! |---|---|
//! | `EXEC` returns nil. | A link of that client ended or refused a request, or the slot map changed, after its `WATCH` was sent. |
//! | A client is closed at the repeat limit. | One shard has had five new epochs since the client's oldest unfinished request, or two if a script or `KEYS` is unfinished. |
//! | A subscriber misses messages. | In a cluster |
//! | A subscriber gets a message twice. | In an `async` cluster with unplanned faults, where a `PUBLISH` can be lost with its record and run again |
//! | A subscriber is closed. | The master has restarted or had a full sync since about the subscriber's last message. In a cluster, a link has ended or the topology has changed. |
//! | `EVALSHA` returns `NOSCRIPT`. | With power cuts or a short `--wait`, or in `async` with unplanned faults |
//! | A request gets `MASTERDOWN` and must not have run, or its client is closed. | With a short `--wait` |
//! | A client with a write in doubt is closed. | With a short `--wait`, without `VPROXY`, or in an `async` cluster with cut links after a change of master |
//! | A client is closed after a change of master, and other clients see its writes disappear. | In `async` with unplanned faults. A client that stays connected must still get its true replies. |
//!
//! Stock servers, TLS and the proxy's sockets and threads are not simulated; tests with real processes cover them.
//!
//! | ID | Invariant |
//! |---|---|
//! | I44 | Through the transparent proxy, each request runs once, in order, and gets its true reply. |
//! | I45 | A fault causes no error reply and no closed connection. |
//! | I46 | Consumers and subscribers get each item once, in order. |
//! | I47 | A tracked key does not change unnoticed, and a scan misses no permanent element. |
//! | I48 | After the faults, every kind of client makes progress, and all clients finish. |
//! | I49 | The proxy's buffers and the servers' records stay bounded, and are freed when the clients have left. |

mod application;
mod connection;
pub mod draw;
mod every_byte;
pub mod link;
mod planted;
mod run;
mod stale_topology;
mod sweep;

use super::check::Verdict;
pub use run::play;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyPlan {
    /// The mean time between two cuts of the proxy's links. With 0, only faults of the schedule break them.
    pub cut_period_ms: u64,
    /// The proxy's buffers are so small that ordinary pipelines fill them.
    pub has_small_buffers: bool,
    /// One client sends pipelines that exceed the default limits, and reads slowly.
    pub has_bulk_client: bool,
    /// `--wait` is shorter than a failover, so requests time out.
    pub has_short_wait: bool,
    /// The servers do not know `VPROXY`, like stock servers.
    pub has_plain_links: bool,
    /// The clients with private keys ask for maintenance notifications.
    pub has_notifications: bool,
    pub bug: Option<planted::Bug>,
}

impl ProxyPlan {
    pub const OPTIONS: &[&str] =
        &["cut-period", "small-buffers", "bulk-client", "short-wait", "plain-links", "notifications"];

    /// Reads one `NAME=VALUE` of a schedule's plan line.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = || value.parse().map_err(|_| format!("`{name}={value}`: expected a number"));
        let truth = || value.parse().map_err(|_| format!("`{name}={value}`: true or false"));
        match name {
            "cut-period" => self.cut_period_ms = number()?,
            "small-buffers" => self.has_small_buffers = truth()?,
            "bulk-client" => self.has_bulk_client = truth()?,
            "short-wait" => self.has_short_wait = truth()?,
            "plain-links" => self.has_plain_links = truth()?,
            "notifications" => self.has_notifications = truth()?,
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }
}

impl fmt::Display for ProxyPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ProxyPlan {
            cut_period_ms,
            has_small_buffers,
            has_bulk_client,
            has_short_wait,
            has_plain_links,
            has_notifications,
            ..
        } = self;
        write!(
            f,
            "cut-period={cut_period_ms} small-buffers={has_small_buffers} bulk-client={has_bulk_client} \
             short-wait={has_short_wait} plain-links={has_plain_links} notifications={has_notifications}"
        )
    }
}

/// Totals that show whether a run tested what it was meant to test. They include the proxy's own counters and
/// its reasons for closing connections.
#[derive(Clone, Debug, Default)]
pub struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        other.0.iter().for_each(|(name, count)| self.increase(name, *count));
    }

    fn increase(&mut self, name: &'static str, by: u64) {
        *self.0.entry(name).or_default() += by;
    }

    fn count(&mut self, name: &'static str) {
        self.increase(name, 1);
    }

    fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

/// The start of `bytes`, for reports.
fn excerpt(bytes: &[u8]) -> String {
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(400)]).replace("\r\n", " ");
    if bytes.len() > 400 { format!("{start}... ({} bytes)", bytes.len()) } else { start }
}
